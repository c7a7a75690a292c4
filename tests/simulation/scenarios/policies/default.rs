//! The default policy of an earlier release, which an upgrade leaves in place.

use crate::harness::operator::{expect_on, start};
use crate::scenarios::scenario;
use anyhow::ensure;
use bytes::Bytes;
use headwater_node_policy::digest_of;

const RELEASED: &[u8] = include_bytes!("../../../../host/policy/tests/released/least-ratio-0.2.0.wasm");

#[test]
fn the_released_default_policy_stays_exempt_and_portable() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.api(1).put_policy("least-ratio", Bytes::from_static(RELEASED)).await?.expect(201)?;
        expect_on(cluster, 1, &format!("policy activate {}", digest_of(RELEASED)), 0, &[]).await?;
        ensure!(!cluster.parts(1).metadata.view().is_enforced());

        let exported = expect_on(cluster, 1, "export", 0, &[r#"path = "builtin:least-ratio""#]).await?;
        cluster.write_operator_file("settings.toml", &exported.stdout)?;
        for command in ["apply settings.toml", "policy deploy builtin"] {
            expect_on(cluster, 1, command, 0, &[]).await?;
            assert_eq!(
                cluster.parts(1).metadata.view().active_policy().policy,
                digest_of(RELEASED),
                "{command}"
            );
        }
        Ok(())
    });
}
