//! The object WAL: one conditionally created object per group.

use super::WalError;
use super::format::{self, Damage, Decoded};
use super::log::Log;
use super::seal::LOOKAHEAD;
use crate::metrics::stats::Method;
use crate::request::create::Created;
use crate::{Kind, Store};
use crate::{Pinned, layout};
use bytes::Bytes;
use headwater_node_env::BoxFuture;
use headwater_node_env::serial::WaitMode;
use headwater_node_metadata::{Session, WalSeq};

/// The groups in flight to a bucket. Copies of a group do not count, since they have its number.
const BUCKET_IN_FLIGHT: usize = 4;
const _: () = assert!(BUCKET_IN_FLIGHT as u64 <= LOOKAHEAD, "a sealer must reach a group that proves a loss");

/// An object WAL.
pub(super) struct ObjectLog {
    pub store: Store,
    pub session: Session,
    pub nonce: u128,
}

impl ObjectLog {
    async fn create(&self, seq: WalSeq, parts: Vec<Bytes>) -> Result<(), WalError> {
        let path = layout::wal(self.session, seq);
        let started = self.store.now();
        let found = match self.store.create(&path, &parts).await {
            Ok(Created::Stored) => {
                self.store.stats().wal_flushes.observe(self.store.now().saturating_sub(started));
                return Ok(());
            }
            Ok(Created::Taken(found)) => found,
            Err(reason) => return Err(WalError::Failed(format!("{path}: {reason}").into())),
        };

        match format::decode(self.session, seq, &found) {
            Ok(Decoded::Seal { by }) => {
                tracing::info!(session = %self.session, %by, %seq, "fenced: the WAL is sealed");
                Err(WalError::Fenced { at: seq })
            }
            Ok(Decoded::Records { nonce, .. }) => {
                let whose =
                    if nonce == self.nonce { "this process, with other contents" } else { "another process" };
                Err(WalError::Failed(format!("{path} was written by {whose}").into()))
            }
            Err(Damage { unsupported: Some(error), .. }) => {
                Err(WalError::Failed(format!("{path}: {error}").into()))
            }
            Err(damage) => Err(WalError::Failed(format!("{path} is damaged: {}", damage.reason).into())),
        }
    }

    async fn delete_range(&self, store: &Pinned, from: WalSeq, below: WalSeq) -> bool {
        // The anchor is deleted with the next trim.
        let kept = u64::from(store.keeps_anchors());
        let numbers: Vec<u64> = (from.0.saturating_sub(kept)..below.0.saturating_sub(kept)).collect();
        self.delete_groups(store, &numbers).await
    }

    async fn delete_listed(&self, store: &Pinned, below: WalSeq) -> bool {
        store.wait_for_copies().await;
        let Ok(listed) = store.list(layout::wal_of(self.session)).await else { return false };
        let below = below.0.saturating_sub(store.keeps_anchors().into());
        let numbers = listed.iter().filter_map(layout::parse_wal).map(|(_, seq)| seq.0);
        self.delete_groups(store, &Vec::from_iter(numbers.filter(|seq| *seq < below))).await
    }

    async fn delete_groups(&self, store: &Pinned, numbers: &[u64]) -> bool {
        for chunk in numbers.chunks(500) {
            let paths = chunk.iter().map(|seq| layout::wal(self.session, WalSeq(*seq))).collect();
            if let Err(failure) = store.delete_many(paths).await {
                tracing::debug!(?failure, "failed to delete trimmed WAL objects; will retry");
                return false;
            }
        }
        true
    }
}

impl Log for ObjectLog {
    fn write(&self, seq: WalSeq, parts: Vec<Bytes>, _: WaitMode) -> BoxFuture<'_, Result<(), WalError>> {
        Box::pin(self.create(seq, parts))
    }

    fn check(&self) -> Option<BoxFuture<'_, Result<(), WalError>>> {
        // Objects after the seal can still be created, so only an in-order write detects it.
        None
    }

    fn delete<'a>(&'a self, store: &'a Pinned, from: WalSeq, below: WalSeq) -> BoxFuture<'a, bool> {
        Box::pin(self.delete_range(store, from, below))
    }

    fn delete_strays<'a>(&'a self, store: &'a Pinned, below: WalSeq) -> BoxFuture<'a, bool> {
        Box::pin(self.delete_listed(store, below))
    }

    fn hedges(&self) -> u64 {
        self.store.stats().hedges(Method::Put)
    }

    fn in_flight(&self) -> usize {
        if self.store.kind() == Kind::File || self.store.is_database() { 2 } else { BUCKET_IN_FLIGHT }
    }

    fn overlaps(&self) -> bool {
        true
    }

    fn pieces(&self, groups: u64) -> u64 {
        groups
    }
}
