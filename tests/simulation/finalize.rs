//! Finalizing an upgrade through the admin API while the store fails.

use crate::harness::{Cluster, run};
use headwater_metadata::version::{LATEST, V14};
use headwater_store::testing::{Fault, Op};
use http::{Method, StatusCode};
use std::time::Duration;

#[test]
fn finalize_succeeds_only_once_the_switch_is_archived() {
    run(async {
        let mut cluster = Cluster::new(61);
        cluster.fail_point(1, "raft.bootstrap.v14", "error");
        cluster.bootstrap(1).await;
        let view = || cluster.parts(1).metadata.view();
        let finalize = || cluster.admin(1, Method::POST, "/admin/upgrade/finalize", "");
        assert_eq!(view().version(), V14);

        cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
        let response = finalize().await;
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{response:?}");
        assert!(response.json()["detail"].as_str().unwrap().contains("finalize` again"), "{response:?}");
        assert_eq!(view().version(), LATEST);

        let index = view().index();
        let (response, ()) = tokio::join!(finalize(), async {
            // Longer than a single wait for the archive.
            tokio::time::sleep(Duration::from_secs(12)).await;
            cluster.faults.clear();
        });
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
        assert!(response.json()["archived_index"].as_u64() >= Some(index), "{response:?}");
    });
}
