//! The bounded queue of finished spans.
//!
//! It replaces the SDK's batch processor, which runs on its own thread and blocks at shutdown.

use crate::Counters;
use headwater_node_env::count;
use opentelemetry::Context;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Further spans are dropped.
pub(crate) const CAPACITY: usize = 4096;
/// An export starts early at this length.
const BATCH: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    spans: Mutex<Vec<SpanData>>,
    pub has_batch: Notify,
    pub counters: Counters,
}

impl Queue {
    pub(crate) fn take(&self) -> Vec<SpanData> {
        std::mem::take(&mut self.spans.lock())
    }
}

/// The SDK's side of the queue.
#[derive(Debug)]
pub(crate) struct Processor(pub Arc<Queue>);

impl SpanProcessor for Processor {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        let mut spans = self.0.spans.lock();
        if spans.len() == CAPACITY {
            return count(&self.0.counters.dropped_spans);
        }
        spans.push(span);
        if spans.len() == BATCH {
            self.0.has_batch.notify_one();
        }
    }

    // These two would have to block. `Exporter::shutdown` flushes instead.
    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}
