//! Detects work that fuel does not meter.
//!
//! Calls between the parts of a component go through the host, which copies strings and tracks handles
//! without consuming fuel. A malicious component could stall placement on every node for hours. Legitimate
//! ones such as QuickJS also have parts, so they can be pushed as trusted.
//!
//! Element segments are similar: they are initialized for each instance, and each placement uses a new
//! instance.

use crate::check::{CheckError, check_header};
use wasmparser::{BinaryReaderError, CanonicalFunction, ElementItems, Parser, Payload};

/// Maximum number of element segments and their entries, over all modules. The shipped policies have ten.
/// Each segment may be initialized by up to 16 instances.
const MAX_LISTED: u64 = 5_000;

/// Rejects a component with unmetered work. Call this before running any of its code.
pub fn all_is_metered(component: &[u8]) -> Result<(), CheckError> {
    check_header(component)?;

    let unreadable = |error: BinaryReaderError| CheckError::Malformed(error.to_string());
    let mut depth = 0;
    let mut imports = Vec::new();
    let mut found = None;
    let mut listed = 0;
    for payload in Parser::new(0).parse_all(component) {
        match payload.map_err(unreadable)? {
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    imports.push(escaped(import.map_err(unreadable)?.name.name));
                }
            }
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ElementSection(lists) => {
                for list in lists {
                    listed += 1 + u64::from(match list.map_err(unreadable)?.items {
                        ElementItems::Functions(items) => items.count(),
                        ElementItems::Expressions(_, items) => items.count(),
                    });
                }
            }
            Payload::ComponentCanonicalSection(functions) => {
                for function in functions {
                    let function = function.map_err(unreadable)?;
                    if !matches!(function, CanonicalFunction::Lift { .. }) {
                        found.get_or_insert_with(|| word(&function));
                    }
                }
            }
            _ => {}
        }
    }

    match found {
        // Imports must be lowered too, so report them first as the more useful error.
        _ if !imports.is_empty() => Err(CheckError::Imports(imports)),
        Some(word) => Err(CheckError::Parts(word)),
        None if listed > MAX_LISTED => Err(CheckError::Listed(listed)),
        None => Ok(()),
    }
}

/// Escapes a component-supplied name for display in a terminal.
pub(crate) fn escaped(name: &str) -> String {
    name.escape_debug().to_string()
}

/// `ResourceNew { .. }` is `resource.new`.
fn word(function: &CanonicalFunction) -> String {
    let debug = format!("{function:?}");
    let name = debug.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    let mut word = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !word.is_empty() {
            word.push('.');
        }
        word.push(letter.to_ascii_lowercase());
    }
    word
}
