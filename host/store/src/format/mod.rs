//! What the formats of WAL and data objects share.

pub(crate) mod checksum;
pub(crate) mod header;
pub(crate) mod version;
