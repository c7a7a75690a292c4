//! The tables in `docs/errors.md` list exactly the error codes that the client listener can send.

use anyhow::Result;
use std::collections::BTreeSet;
use std::path::Path;

/// What precedes a code in the source, without white space. After a constructor, a status comes first.
const BEFORE_CODE: [&str; 5] =
    ["Problem::bad(", "conflict(", "unauthorized(", "code:", "OUTCOME_UNKNOWN:&str="];
const BEFORE_STATUS: [&str; 2] = ["Problem::new(", "Error::new(StatusCode::"];

/// The string literal at the start of `text`.
fn literal(text: &str) -> Option<String> {
    text.strip_prefix('"')?.split_once('"').map(|(literal, _)| literal.to_owned())
}

fn codes_in_source(directory: &Path) -> Result<BTreeSet<String>> {
    let mut codes = BTreeSet::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            codes.extend(codes_in_source(&path)?);
            continue;
        }
        let source: String = std::fs::read_to_string(&path)?.split_whitespace().collect();
        for marker in BEFORE_CODE {
            codes.extend(source.split(marker).skip(1).filter_map(literal));
        }
        for marker in BEFORE_STATUS {
            codes.extend(source.split(marker).skip(1).filter_map(|rest| literal(rest.split_once(',')?.1)));
        }
    }
    Ok(codes)
}

#[test]
fn the_manual_lists_every_error_code() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(root.join("docs/errors.md"))?;
    let first_cells = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let documented: BTreeSet<String> = first_cells.map(|(code, _)| code.to_owned()).collect();
    let sent = codes_in_source(&root.join("host/http/src"))?;

    let missing = Vec::from_iter(sent.difference(&documented));
    assert!(missing.is_empty(), "add {missing:?} to docs/errors.md");
    let stale = Vec::from_iter(documented.difference(&sent));
    assert!(stale.is_empty(), "docs/errors.md lists {stale:?}, which host/http/src does not send");
    Ok(())
}
