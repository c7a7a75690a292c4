//! Rejects a policy that needs a host, which no node provides.

use anyhow::{Result, bail};
use std::collections::BTreeSet;
use wasmparser::{Parser, Payload};

/// How many imports an error lists.
const LISTED: usize = 5;

/// The modules or interfaces that a core module or a component imports.
fn imports(wasm: &[u8]) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut depth = 0;
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ImportSection(section) if depth == 0 => {
                for import in section.into_imports() {
                    let import = import?;
                    // The encoder implements these itself.
                    if !import.module.starts_with("[export]") {
                        names.insert(format!("{}.{}", import.module, import.name));
                    }
                }
            }
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    names.insert(import?.name.name.to_owned());
                }
            }
            _ => {}
        }
    }
    Ok(names)
}

/// Fails if a core module or a component has imports. Only then does it call `remedy`.
pub(crate) fn reject_imports(wasm: &[u8], remedy: impl FnOnce() -> String) -> Result<()> {
    let names = imports(wasm)?;
    if names.is_empty() {
        return Ok(());
    }
    let mut listed = Vec::from_iter(names.iter().take(LISTED).map(|name| name.escape_debug().to_string()));
    if names.len() > LISTED {
        listed.push(format!("and {} more", names.len() - LISTED));
    }
    bail!("a policy must have no imports, but this one imports {}.\n{}", listed.join(", "), remedy())
}

/// Fails if a core module or a component from any toolchain has imports.
pub fn check_no_imports(wasm: &[u8]) -> Result<()> {
    reject_imports(wasm, || {
        "A policy has no files, network, clock or random numbers. Remove the code or the dependency that needs them. \
         For Rust, TypeScript or JavaScript, run `headwater policy build` on the source, which builds without WASI. For \
         C, use `clang --target=wasm32 -nostdlib`. The Go compiler always adds imports, so port Go to one of those \
         languages"
            .to_owned()
    })
}

#[cfg(all(test, feature = "hostile"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_outermost_imports_count() {
        let check = |text: &str| check_no_imports(&wat::parse_str(text).unwrap());
        check(r#"(component (core module (import "inner" "f" (func))))"#).unwrap();
        for (text, name) in [
            (r#"(module (import "env" "now\1b" (func)))"#, r"imports env.now\u{1b}."),
            (r#"(component (core module) (import "jco:node/http" (instance)))"#, "imports jco:node/http."),
        ] {
            let error = check(text).unwrap_err().to_string();
            assert!(error.contains(name) && error.contains("Remove the code"), "{error}");
        }
    }
}
