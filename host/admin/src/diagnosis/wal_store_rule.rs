//! Finds the WAL stores of other sessions that this node could not recover from.

use super::text::{error, warning};
use crate::wal_stores::needed;
use futures_util::future::join_all;
use headwater_node_metadata::View;
use headwater_node_peer::Finding;
use headwater_node_store::Stores;
use std::collections::BTreeMap;

/// Why WAL stores cannot be opened, by id.
pub(crate) type Failures = BTreeMap<u128, String>;

/// Opens the WAL stores that are in use. Sends no request if this node's own is the only one.
pub(crate) async fn test(stores: &Stores, view: &View) -> Failures {
    let mut tests = Vec::new();
    for it in needed(view).into_iter().filter(|it| !it.nodes.is_empty() || it.recoveries > 0) {
        let location = it.location;
        tests.push(
            async move { Some((location.id, stores.find_wal(Some(location)).await.err()?.to_string())) },
        );
    }
    join_all(tests).await.into_iter().flatten().collect()
}

pub(crate) fn findings(view: &View, failures: &Failures) -> Vec<Finding> {
    let code = "wal_store_unreachable";
    let findings = needed(view).into_iter().filter_map(|it| {
        let cause = failures.get(&it.location.id)?;
        let remedy = format!("give every node access to {} and its credentials", it.location.url);
        if it.recoveries > 0 {
            let remedy =
                format!("{remedy}; if it is lost for good, run `headwater restore --allow-missing-wals`");
            return Some(error(code, format!("it cannot recover an ended session: {cause}"), remedy));
        }
        let message = format!("it could not take over from the nodes that use another WAL store: {cause}");
        (!it.nodes.is_empty()).then(|| warning(code, message, remedy))
    });
    findings.collect()
}
