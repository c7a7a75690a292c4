//! Classifies and explains the failures of store requests.

pub(crate) mod diagnosis;
pub(crate) mod failure;
pub(crate) mod storage_class;
