//! A volume with a default ACL, under which the kernel ignores the umask.

use super::{Container, TOKEN};
use crate::cluster::file_modes::expect_private;
use anyhow::{Result, ensure};
use headwater_harness::{eventually, run};
use rustix::fs::{XattrFlags, setxattr};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// As `setfacl --default --modify u::rwx,g::rwx,o::rwx` does.
fn share_new_files(directory: &str) -> Result<()> {
    const VERSION: u32 = 2;
    const OWNER_GROUP_AND_OTHERS: [u16; 3] = [0x01, 0x04, 0x20];
    const ALL_PERMISSIONS: u16 = 7;
    const NO_ID: u32 = u32::MAX;

    let mut acl = VERSION.to_le_bytes().to_vec();
    for tag in OWNER_GROUP_AND_OTHERS {
        acl.extend(tag.to_le_bytes());
        acl.extend(ALL_PERMISSIONS.to_le_bytes());
        acl.extend(NO_ID.to_le_bytes());
    }
    Ok(setxattr(directory, "system.posix_acl_default", &acl, XattrFlags::empty())?)
}

#[test]
fn other_users_have_no_access_to_what_is_created() {
    run(async {
        let mut container = Container::new()?;
        let volume = container.path("volume");
        share_new_files(&volume)?;

        // Only the modes of its contents protect a store whose directory exists.
        let store = Path::new(&volume).join("store");
        fs::create_dir(&store)?;
        ensure!(store.metadata()?.permissions().mode() & 0o777 == 0o777, "the ACL has no effect");

        container.set("HEADWATER_STORE", "./store");
        container.set("HEADWATER_WAL_STORE", "./wal");
        container.set("HEADWATER_URL", format!("127.0.0.1:{}", container.variables["PORT"]));
        container.set("HEADWATER_TOKEN", TOKEN);
        let mut node = container.start("").await?;
        container.exec("create /a", 0).await?;
        container.exec("append /a 1", 0).await?;
        container.exec("backup --to ./backup", 0).await?;
        // These objects are overwritten, unlike the others.
        eventually("a record of the start", || async { Ok(store.join("starts").metadata()?) }).await?;
        node.kill().await?;

        for name in ["wal", "backup", "headwater-data"] {
            expect_private(&Path::new(&volume).join(name)).await?;
        }
        for entry in fs::read_dir(store)? {
            expect_private(&entry?.path()).await?;
        }
        Ok(())
    });
}
