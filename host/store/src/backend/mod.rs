//! What is behind a store, and the behaviour that depends on it.

pub(crate) mod database;
pub(crate) mod folders;
pub(crate) mod free_space;
pub(crate) mod local;

use crate::backend::database::Database;
use crate::backend::local::LocalFiles;
use crate::bucket::{Provider, azure, google};
use crate::error::diagnosis::{self, causes, describe_for};
use crate::error::failure::{FailureKind, Reason};
use crate::error::storage_class;
use crate::postgres;
use crate::store::Kind;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// Limits the PUTs that a bucket bills.
const BUCKET_WAL_INTERVAL: Duration = Duration::from_millis(50);
/// About the latency of a PUT to S3 Express, so that it hardly delays a sequential writer.
const EXPRESS_WAL_INTERVAL: Duration = Duration::from_millis(5);

/// Below this, a slow response is more likely due to this machine.
const BUCKET_HEDGE_DELAY: Duration = Duration::from_millis(50);
/// A copy of a statement often needs a new connection, and waits for the lock of the original.
const DATABASE_HEDGE_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) enum Backend {
    Memory,
    /// `None` in a simulation, whose objects are not files.
    Directory(Option<Arc<LocalFiles>>),
    Bucket {
        provider: Provider,
        is_express: bool,
    },
    Database(Arc<dyn Database>),
}

impl Backend {
    /// The backend that a test or a simulation stands in for.
    pub(crate) fn simulating(kind: Kind) -> Backend {
        match kind {
            Kind::File => Backend::Directory(None),
            Kind::S3 => Backend::Bucket { provider: Provider::S3, is_express: false },
            Kind::Memory => Backend::Memory,
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Backend::Memory => Kind::Memory,
            Backend::Directory(_) => Kind::File,
            Backend::Bucket { .. } | Backend::Database(_) => Kind::S3,
        }
    }

    /// Whether requests cross a network.
    pub(crate) fn is_remote(&self) -> bool {
        matches!(self, Backend::Bucket { .. } | Backend::Database(_))
    }

    /// Whether listings are sorted by key.
    pub(crate) fn lists_in_order(&self) -> bool {
        !matches!(self, Backend::Directory(_) | Backend::Bucket { is_express: true, .. })
    }

    pub(crate) fn files(&self) -> Option<&LocalFiles> {
        match self {
            Backend::Directory(files) => files.as_deref(),
            _ => None,
        }
    }

    pub(crate) fn database(&self) -> Option<&dyn Database> {
        match self {
            Backend::Database(database) => Some(&**database),
            _ => None,
        }
    }

    pub(crate) fn default_wal_interval(&self) -> Duration {
        match self {
            Backend::Bucket { is_express: true, .. } => EXPRESS_WAL_INTERVAL,
            Backend::Bucket { .. } => BUCKET_WAL_INTERVAL,
            Backend::Memory | Backend::Directory(_) | Backend::Database(_) => Duration::ZERO,
        }
    }

    /// No request is hedged earlier.
    pub(crate) fn min_hedge_delay(&self) -> Duration {
        if self.database().is_some() { DATABASE_HEDGE_DELAY } else { BUCKET_HEDGE_DELAY }
    }

    /// What to check if the store does not respond.
    pub(crate) fn network_remedy(&self) -> Option<&'static str> {
        match self {
            Backend::Memory | Backend::Directory(_) => None,
            Backend::Bucket { provider: Provider::S3, .. } => Some(diagnosis::NETWORK_REMEDY),
            Backend::Bucket { provider: Provider::Azure, .. } => Some(azure::NETWORK_REMEDY),
            Backend::Bucket { provider: Provider::Google, .. } => Some(google::NETWORK_REMEDY),
            Backend::Database(_) => Some(postgres::NETWORK_REMEDY),
        }
    }

    /// Classifies and describes an error of this backend.
    pub(crate) fn diagnose(&self, error: &object_store::Error) -> Reason {
        if let Some(reason) = storage_class::diagnose(error) {
            return reason;
        }
        let message = match (self, error.source()) {
            (Backend::Database(_), Some(source)) => match source.downcast_ref::<Reason>() {
                Some(reason) => return reason.clone(),
                None => causes(source),
            },
            (Backend::Bucket { provider, .. }, _) => describe_for(*provider, error),
            _ => diagnosis::describe(error),
        };
        Reason::new(FailureKind::of(error), message)
    }
}
