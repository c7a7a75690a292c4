//! The leader finds open streams on nodes that the policy forbids.

use crate::{Controller, EvaluateError};
use headwater_node_metadata::{NodeId, StreamId, View};
use headwater_node_peer::StreamSample;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// A result may depend on stream counts or load, so it expires.
const CACHE_TTL: Duration = Duration::from_secs(300);
const BATCH_SIZE: usize = 64;

/// Scans until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let Controller { env, metadata, movement, .. } = &*controller;
    let mut cache = Cache::default();
    loop {
        env.clock.sleep(INTERVAL).await;
        let view = metadata.view();
        let now = env.clock.monotonic();
        if !view.is_enforced() || !metadata.status().is_leader {
            cache = Cache::default();
            movement.balance.lock().violations = None;
            continue;
        }

        // Without a log entry, no result can have changed.
        if cache.index == view.index() {
            continue;
        }

        let constraints_index = view.constraints_index();
        if cache.constraints_index != constraints_index || now >= cache.expires {
            cache = Cache { constraints_index, expires: now + CACHE_TTL, ..Cache::default() };
        }

        cache.forget_relabelled(&view);
        let Ok(found) = cache.scan(&controller, &view).await else { continue };
        let streams = found.count;
        let before = movement.balance.lock().violations.replace((constraints_index, found));
        if streams > before.map_or(0, |(_, before)| before.count) {
            tracing::warn!(
                streams,
                "streams are open on nodes that the policy forbids; see `headwater rebalance --status`"
            );
        }
    }
}

/// Results by stream and owner, so that a scan calls the policy only for new pairs.
#[derive(Default)]
struct Cache {
    results: BTreeMap<(StreamId, NodeId), Checked>,
    constraints_index: u64,
    evacuation_index: u64,
    expires: Duration,
    /// The log index of the last scan.
    index: u64,
}

struct Checked {
    /// The stream's constraints at the time.
    basis: u64,
    result: Result<(), Arc<str>>,
}

impl Cache {
    fn forget_relabelled(&mut self, view: &View) {
        if self.evacuation_index != view.evacuation_index() {
            self.evacuation_index = view.evacuation_index();
            self.results.retain(|(id, _), checked| checked.basis == view.basis(*id));
        }
    }

    async fn scan(
        &mut self,
        controller: &Controller,
        view: &Arc<View>,
    ) -> Result<StreamSample, EvaluateError> {
        let mut open = Vec::new();
        for live in view.sessions() {
            open.extend(view.open_in(live.session).map(|id| (id, live.session.node)));
        }
        let unknown: Vec<_> = open.iter().copied().filter(|key| !self.results.contains_key(key)).collect();
        for batch in unknown.chunks(BATCH_SIZE) {
            let batch = batch.to_vec();
            let results = controller.evaluate(view, move |view, placement| {
                let check = |(id, node)| {
                    let result = view.permits(placement, view.stream(id)?, node);
                    Some(((id, node), Checked { basis: view.basis(id), result }))
                };
                batch.into_iter().filter_map(check).collect::<Vec<_>>()
            });
            self.results.extend(results.await?);
        }
        let mut found = StreamSample::default();
        for key in open {
            if let Some(Checked { result: Err(reason), .. }) = self.results.get(&key) {
                found.push(key.0, reason);
            }
        }
        self.index = view.index();
        Ok(found)
    }
}
