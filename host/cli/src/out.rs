//! Writes to stdout. When nobody reads any more (`| head`), the command ends quietly; when it cannot be written
//! (a full disk), with an error.

use super::Exit;
use std::fmt;
use std::io::{ErrorKind, Write};

/// Writes a line to stdout, as `println!` does.
macro_rules! out {
    ($($text:tt)*) => { $crate::out::line(format_args!($($text)*)) };
}
pub(crate) use out;

/// Writes a line.
pub(crate) fn line(text: fmt::Arguments<'_>) {
    let Err(error) = writeln!(std::io::stdout(), "{text}") else { return };
    if error.kind() == ErrorKind::BrokenPipe {
        std::process::exit(Exit::Done as i32);
    }
    eprintln!("headwater: stdout: {error}");
    std::process::exit(Exit::Error as i32);
}
