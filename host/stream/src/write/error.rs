//! The error of appends and creates.

use crate::api::StreamError;
use crate::quota::QuotaExceeded;

/// Why an append or a create failed. The released [`StreamError`] cannot gain a variant, so new causes go here.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// A failure that the released API can express.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The request is valid, but a quota has no room for it.
    #[error(transparent)]
    Quota(#[from] QuotaExceeded),
}
