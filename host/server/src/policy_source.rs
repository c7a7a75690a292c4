//! Recognizes what the path of a policy names, for `--initial-policy` and the `policy` commands. Builds nothing.

use crate::input::{read_component, read_config};
use anyhow::{Context, Result, bail, ensure};
use headwater_node_env::Env;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::shipped;
use std::path::{Path, PathBuf};

/// The first bytes of a component.
pub const COMPONENT_HEADER: &[u8] = b"\0asm\x0d\0\x01\0";
const MODULE_HEADER: &[u8] = b"\0asm\x01\0\0\0";
const SCRIPT_EXTENSIONS: [&str; 4] = ["js", "mjs", "ts", "mts"];
/// The file of rules that a directory stands for, unless it is a project.
const RULES_FILE: &str = "rules.toml";
const EXPECTED: &str = "expected a project directory, a component, builtin:NAME or a .toml file of rules";

/// A policy as the user gave it.
pub struct Source {
    /// The project's directory, the file, or the name of a shipped policy.
    pub path: PathBuf,
    /// What the path names.
    pub kind: Kind,
    /// `None` if the component has to be built.
    pub component: Option<Vec<u8>>,
    /// The rules, or the contents of the configuration file.
    pub config: Option<Config>,
    /// The file that `config` is from.
    pub config_file: Option<PathBuf>,
}

/// The forms in which a policy can be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A crate or an npm package.
    Project,
    /// A single JavaScript or TypeScript file.
    Script,
    /// A component or a core module.
    Wasm,
    /// `builtin` or `builtin:NAME`.
    Shipped,
    /// A configuration of the `rules` policy.
    Rules,
}

impl Source {
    /// Reads a policy and its configuration. Blocks.
    pub fn read(env: &Env, path: &Path, config_file: Option<&Path>) -> Result<Source> {
        let mut source = recognize(env, path)?;
        if let Some(file) = config_file {
            ensure!(
                source.kind != Kind::Rules,
                "cannot use {} with {}: a file of rules is the configuration",
                source.path.display(),
                file.display()
            );
            source.config = Some(read_config(env, Some(file))?);
            source.config_file = Some(file.to_owned());
        }
        Ok(source)
    }

    fn new(path: &Path, kind: Kind, component: Option<Vec<u8>>) -> Source {
        Source { path: path.to_owned(), kind, component, config: None, config_file: None }
    }

    /// Whether the component is built from source code.
    pub fn is_code(&self) -> bool {
        matches!(self.kind, Kind::Project | Kind::Script)
    }
}

fn recognize(env: &Env, path: &Path) -> Result<Source> {
    if path.to_str().is_some_and(|text| text == "builtin" || text.starts_with("builtin:")) {
        return Ok(Source::new(path, Kind::Shipped, Some(read_component(env, path)?)));
    }
    let contents = match read_component(env, path) {
        Ok(contents) => contents,
        Err(error) => return recognize_directory(env, path, &env.disk.list(path).map_err(|_| error)?),
    };
    let extension = path.extension().unwrap_or_default();
    if contents.starts_with(COMPONENT_HEADER) {
        Ok(Source::new(path, Kind::Wasm, Some(contents)))
    } else if contents.starts_with(MODULE_HEADER) {
        Ok(Source::new(path, Kind::Wasm, None))
    } else if is_manifest(path) {
        bail!("cannot load policy {}: pass the directory of the project", path.display())
    } else if extension.eq_ignore_ascii_case("toml") {
        // Only by extension: an empty file is valid as rules, so a truncated component would lift every constraint.
        read_rules(env, path)
    } else if SCRIPT_EXTENSIONS.iter().any(|known| extension == *known) {
        Ok(Source::new(path, Kind::Script, None))
    } else {
        bail!("cannot load policy {}: not a WebAssembly component; {EXPECTED}", path.display())
    }
}

fn recognize_directory(env: &Env, path: &Path, entries: &[PathBuf]) -> Result<Source> {
    if entries.iter().any(|entry| is_manifest(entry)) {
        return Ok(Source::new(path, Kind::Project, None));
    }
    ensure!(
        entries.iter().any(|entry| entry.ends_with(RULES_FILE)),
        "cannot load policy {}: the directory has no Cargo.toml or package.json, and no {RULES_FILE}; {EXPECTED}",
        path.display()
    );
    read_rules(env, &path.join(RULES_FILE))
}

fn is_manifest(path: &Path) -> bool {
    path.ends_with("Cargo.toml") || path.ends_with("package.json")
}

fn read_rules(env: &Env, path: &Path) -> Result<Source> {
    let rules = read_config(env, Some(path))?;
    // A failed download or redirection leaves such a file.
    ensure!(
        !rules.text().trim().is_empty(),
        "cannot load policy {}: the file is empty; to have no rules, use a file with only a comment",
        path.display()
    );
    let component = shipped::get("rules").context("this build has no `rules` policy")?;
    let source = Source::new(path, Kind::Rules, Some(component.to_vec()));
    Ok(Source { config: Some(rules), config_file: Some(path.to_owned()), ..source })
}
