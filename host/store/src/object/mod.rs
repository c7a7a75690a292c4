//! Data objects hold the committed bytes of many streams as contiguous runs, so a read is a plain byte range
//! that needs no parsing.

pub(crate) mod format;
mod inspect;
pub(crate) mod reader;
mod writer;

pub use format::{Entry, Index};
#[doc(hidden)]
pub use inspect::Inspection;
pub use reader::{ReadError, read_checkpoint, read_index, read_range, read_run};
pub use writer::{Keys, Object, PutError, Writer, put};

#[cfg(test)]
mod object_test;
