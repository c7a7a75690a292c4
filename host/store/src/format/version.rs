//! The error for stored data in a format that this build does not know.

/// Intact data that another build wrote. Unlike damage, it is never skipped or counted as loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported format version {found}, this build reads {supported}; use the build that wrote it")]
pub(crate) struct UnsupportedVersion {
    pub found: u16,
    pub supported: u16,
}
