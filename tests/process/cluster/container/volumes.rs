//! Data directories that the node cannot write.

use super::{Container, expect_text};
use anyhow::{Result, ensure};
use headwater_harness::run;
use rustix::process::geteuid;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

fn with_unwritable_volume() -> Result<Container> {
    let mut container = Container::new()?;
    // Permissions bind root only without its capabilities.
    if geteuid().is_root() {
        container
            .entrypoint
            .splice(..0, ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"]);
    }
    fs::set_permissions(container.path("volume"), Permissions::from_mode(0o555))?;
    Ok(container)
}

#[test]
fn an_unwritable_volume_is_a_warning_in_the_log_and_in_doctor() {
    run(async {
        let mut container = with_unwritable_volume()?;
        let data = container.path("tmp/headwater-data");
        let warning = format!("{} is not writable by uid {}", container.path("volume"), geteuid().as_raw());

        let mut node = container.start("").await?;
        expect_text(&container.log(), &format!("using the data directory path={data}"))?;
        expect_text(&container.log(), &warning)?;
        let problems = container.wait_for("doctor --json").await?;
        expect_text(&problems, "data_directory_temporary")?;
        expect_text(&problems, &warning)?;
        // This closes its stdin, which stops it.
        node.wait().await?;

        container.set("HEADWATER_DATA", data);
        let _node = container.start("").await?;
        ensure!(!container.log().contains(&warning), "{}", container.log());
        Ok(())
    });
}

#[test]
fn an_unwritable_data_directory_is_an_error_that_names_the_uid() {
    run(async {
        let container = with_unwritable_volume()?;
        fs::set_permissions(container.path("tmp"), Permissions::from_mode(0o555))?;

        let remedy =
            format!("{} is the node's volume, make uid {} ", container.path("volume"), geteuid().as_raw());
        for line in ["serve", "serve --data data"] {
            expect_text(&container.exec(line, 1).await?, &remedy)?;
        }
        Ok(())
    });
}

/// Mounts an overlay at `../layer`, in a namespace of its own, and runs the rest of its arguments.
const WITH_LAYER: [&str; 7] = [
    "unshare",
    "--map-root-user",
    "--mount",
    "sh",
    "-c",
    r#"mount -t overlay -o lowerdir=../image:../tmp overlay ../layer && exec "$@""#,
    "sh",
];

#[test]
fn a_new_store_on_the_layer_of_a_container_is_refused() {
    run(async {
        let mut container = Container::new()?;
        container.entrypoint.splice(..0, WITH_LAYER);
        for name in ["layer", "image", "image/old"] {
            fs::create_dir(container.path(name))?;
        }
        fs::write(container.path("image/old/cluster"), format!("{:032x}\n", 7))?;

        for flag in ["--store", "--wal-store"] {
            let refusal = container.exec(&format!("serve {flag} ../layer/new/store"), 2).await?;
            expect_text(&refusal, "the container's own file system")?;
        }
        for store in ["../layer/old", "./store"] {
            container.exec(&format!("serve --dump-config --store {store}"), 0).await?;
        }
        Ok(())
    });
}

#[test]
fn the_refusal_names_flags_that_work_in_a_development_container() {
    run(async {
        let mut container = Container::new()?;
        // This overlay is writable.
        let mount = r#"mount -t overlay -o lowerdir=../image,upperdir=../upper,workdir=../work overlay ../layer \
            && cd ../layer && exec "$@""#;
        let mut with_layer = WITH_LAYER;
        with_layer[5] = mount;
        let binary = container.entrypoint.clone();
        container.entrypoint.splice(..0, with_layer);
        for name in ["layer", "image", "upper", "work"] {
            fs::create_dir(container.path(name))?;
        }
        container.variables.remove("HEADWATER_SINGLE");
        container.set("HEADWATER_STORE", "./store");
        container.set("HEADWATER_LISTEN", format!("127.0.0.1:{}", container.variables["PORT"]));

        let refusal = container.exec("serve --single", 2).await?;
        let flags = refusal.split('`').nth(1).unwrap_or_default();
        let _node = container.spawn(flags)?;

        container.entrypoint = binary;
        container.set("HEADWATER_URL", container.variables["HEADWATER_LISTEN"].clone());
        container.set("HEADWATER_TOKEN", super::TOKEN);
        container.wait_for("create /hello").await?;
        container.exec("append /hello first", 0).await?;
        expect_text(&container.exec("read /hello", 0).await?, "first")
    });
}
