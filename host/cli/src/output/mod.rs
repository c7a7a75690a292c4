//! Writes lines, tables and JSON to stdout, and diagnostics to stderr.

pub(crate) mod format;
pub(crate) mod table;

use crate::{capture, secrets};
use headwater_node_admin_api::Exit;
use headwater_node_env::stderr::format_line;
use serde_json::Value;
use std::fmt;
use std::io::{ErrorKind, IsTerminal, Write};
use tracing::Level;

/// Like `println!`, but exits instead of panicking if the write fails.
macro_rules! out {
    ($($text:tt)*) => { $crate::output::line(format_args!($($text)*)) };
}
pub(crate) use out;

/// Prints a line. Exits with success on a broken pipe (`| head`), and with an error on any other failure.
pub(crate) fn line(text: fmt::Arguments<'_>) {
    write(&format!("{}\n", format::escape(&text.to_string())));
}

/// Prints the contents of a file: escaped in a terminal, and otherwise byte for byte.
pub(crate) fn print_file(text: &str) {
    if is_terminal() {
        text.lines().for_each(|line| out!("{line}"));
    } else {
        write(text);
    }
}

/// Replaces what the terminal shows, and cuts off what does not fit.
pub(crate) fn redraw(text: &str) {
    // Clearing the screen first would flicker. Unlike a newline, moving the cursor down never scrolls.
    const NEXT_LINE: &str = "\x1b[K\r\x1b[B";
    const WRAP_OFF: &str = "\x1b[?7l";
    const WRAP_ON: &str = "\x1b[?7h";
    let lines = format::escape(text).replace('\n', NEXT_LINE);
    write(&format!("\x1b[H{WRAP_OFF}{lines}{NEXT_LINE}\x1b[J{WRAP_ON}"));
}

/// Prints a line to stderr, without credentials.
pub(crate) fn diagnostic(text: fmt::Arguments<'_>) {
    write_stderr(&(secrets::hide(&text.to_string()) + "\n"));
}

/// Prints an error without credentials. In `serve`, it has the format of the log.
pub(crate) fn error(message: &str) {
    write_stderr(&format_line(Level::ERROR, &secrets::hide(message)));
}

/// Like [`error`], for a warning.
pub(crate) fn warning(message: &str) {
    write_stderr(&format_line(Level::WARN, &secrets::hide(message)));
}

fn write_stderr(line: &str) {
    if !capture::stderr(line) {
        headwater_node_env::stderr::write(line.as_bytes());
    }
}

/// Whether stdout is a terminal.
pub(crate) fn is_terminal() -> bool {
    !capture::is_active() && std::io::stdout().is_terminal()
}

/// Writes bytes to stdout as they are, and flushes them.
pub(crate) fn write_bytes(bytes: &[u8]) -> std::io::Result<()> {
    if capture::stdout(bytes) {
        return Ok(());
    }
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush())
}

fn write(text: &str) {
    let Err(error) = write_bytes(text.as_bytes()) else { return };
    if error.kind() == ErrorKind::BrokenPipe {
        std::process::exit(Exit::Done as i32);
    }
    headwater_node_env::stderr::exit_with(Exit::Error as i32, &format!("cannot write to stdout: {error}"));
}

/// Tells the user of a debug build, which the quick start makes, that its speed is not representative.
pub(crate) fn note_if_unoptimised() {
    if cfg!(debug_assertions) {
        note!("This build is not optimised and is much slower. For speed, use `cargo build --release`.");
    }
}

/// Prints indented JSON.
pub(crate) fn print_json(value: &Value) {
    out!("{value:#}");
}

/// Prints a table with aligned columns.
pub(crate) fn print_table(heading: &[&str], rows: &[Vec<String>]) {
    out!("{}", table::render(heading, rows).trim_end());
}

/// Prints every field of an object, as JSON or one per line.
pub(crate) fn show(object: &Value, as_json: bool) {
    if as_json {
        return print_json(object);
    }
    for (key, value) in object.as_object().into_iter().flatten() {
        out!("{key:<15} {}", format::cell(value));
    }
}
