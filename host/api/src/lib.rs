//! Types and value parsers shared by the server and the CLI. Pure: no I/O.

mod exit;
mod phase;
pub mod values;

pub use exit::Exit;
pub use phase::Phase;
