//! Data objects hold the committed bytes of many streams as contiguous runs, so a read is a plain byte range
//! that needs no parsing.

mod check;
mod checkpoints;
pub(crate) mod format;
mod inspect;
mod pieces;
pub(crate) mod reader;
mod times;
mod writer;

pub use check::PieceChecker;
pub use checkpoints::CheckpointReader;
pub use format::{Entry, Index};
pub use inspect::Inspection;
pub use pieces::read_pieces;
pub use reader::{ReadError, read_checkpoint, read_index};
pub use times::{Times, read_full_index, read_times};
pub use writer::{Keys, Object, PutError, Writer, put, try_put_uncached};

/// The concurrent requests of a call that reads many objects.
const AT_ONCE: usize = 32;

#[cfg(test)]
mod object_test;
