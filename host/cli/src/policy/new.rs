//! `headwater policy new`: creates a policy crate or npm package from a template.
//!
//! The crate is a standalone workspace with its own copy of the SDK, unless `--sdk` names another source.

use crate::output::{out, print_json};
use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Path and template of each generated file.
const FILES: [(&str, &str); 6] = [
    ("Cargo.toml", include_str!("template/Cargo.toml.in")),
    (".gitignore", include_str!("template/gitignore.in")),
    ("README.md", include_str!("template/README.md.in")),
    ("src/lib.rs", include_str!("template/src/lib.rs.in")),
    ("src/decide.rs", include_str!("template/src/decide.rs.in")),
    ("scenarios/basic.toml", include_str!("template/scenarios/basic.toml.in")),
];

/// The TypeScript template is a working package of this name.
const TYPESCRIPT_NAME: &str = "my-policy";
const TYPESCRIPT_FILES: [(&str, &str); 9] = [
    // jco's own version ranges admit dependencies that break it.
    ("package-lock.json", include_str!("../../sdk/typescript/package-lock.json")),
    ("package.json", include_str!("../../sdk/typescript/package.json")),
    ("tsconfig.json", include_str!("../../sdk/typescript/tsconfig.json")),
    (".gitignore", include_str!("../../sdk/typescript/gitignore.in")),
    ("README.md", include_str!("../../sdk/typescript/README.md.in")),
    ("src/headwater.ts", include_str!("../../sdk/typescript/src/headwater.ts")),
    ("src/policy.ts", include_str!("../../sdk/typescript/src/policy.ts")),
    ("src/policy.test.ts", include_str!("../../sdk/typescript/src/policy.test.ts")),
    ("scenarios/basic.toml", include_str!("../../sdk/typescript/scenarios/basic.toml")),
];

/// Arguments of `headwater policy new`.
#[derive(Args, Clone, Debug)]
pub(crate) struct NewArgs {
    /// Policy and package name: lowercase letters, digits and `-`.
    name: String,
    /// Output directory. Defaults to ./NAME.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Language of the policy.
    #[arg(long, value_enum, default_value_t = Language::Rust)]
    language: Language,
    /// Source of the Rust SDK: a Headwater checkout or git URL. By default the SDK is copied into the crate.
    #[arg(long, env = "HEADWATER_SDK", value_name = "DIR|URL")]
    sdk: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Language {
    Rust,
    #[value(name = "typescript")]
    TypeScript,
}

/// Where the SDK comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Sdk {
    Embedded,
    Checkout(PathBuf),
    Git(String),
}

/// Writes the project.
pub(crate) fn run(args: &NewArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    ensure!(
        is_valid_name(&args.name),
        "invalid policy name {:?}: use up to 64 lowercase letters, digits and inner hyphens, starting with a \
         letter",
        args.name
    );

    let (files, install) = match args.language {
        Language::Rust => (render(&args.name, &find_sdk(env, args.sdk.as_deref())?), ""),
        Language::TypeScript => {
            let files =
                TYPESCRIPT_FILES.map(|(path, text)| (path, text.replace(TYPESCRIPT_NAME, &args.name)));
            (files.to_vec(), " `npm install` and")
        }
    };

    let dir = args.dir.clone().unwrap_or_else(|| PathBuf::from(&args.name));
    if env.disk.list(&dir).is_ok_and(|entries| !entries.is_empty()) {
        bail!("{} already exists and is not empty", dir.display());
    }
    for (path, text) in &files {
        let path = dir.join(path);
        let parent = path.parent().unwrap_or(&dir);
        env.disk.create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        env.disk
            .write_atomic(&path, text.as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }

    if as_json {
        let names: Vec<_> = files.iter().map(|(path, _)| path).collect();
        print_json(&json!({ "name": args.name, "folder": dir, "files": names }));
        return Ok(Exit::Done);
    }
    out!("{}", dir.display());
    note!(
        "Next: cd {}, and run{install} `headwater policy test`, which needs no cluster. See README.md for more.",
        dir.display()
    );
    Ok(Exit::Done)
}

fn find_sdk(env: &Env, source: Option<&str>) -> anyhow::Result<Sdk> {
    Ok(match source {
        Some(text) if text.contains("://") || text.starts_with("git@") => Sdk::Git(text.to_owned()),
        Some(dir) => {
            let dir = std::path::absolute(dir)?;
            ensure!(is_checkout(env, &dir), "{} is not a Headwater checkout", dir.display());
            ensure!(
                env.disk.read(&dir.join("wit/0.3.0/policy.wit")).is_ok(),
                "the SDK in {} lacks interface 0.3.0: update the checkout or omit --sdk",
                dir.display()
            );
            Sdk::Checkout(dir)
        }
        None => Sdk::Embedded,
    })
}

/// Renders the Rust templates.
fn render(name: &str, sdk: &Sdk) -> Vec<(&'static str, String)> {
    let dependency = match sdk {
        Sdk::Embedded => "path = \"sdk\"".to_owned(),
        Sdk::Checkout(dir) => format!("path = {:?}", dir.join("guest/sdk").display().to_string()),
        Sdk::Git(url) => format!("git = {url:?}"),
    };
    // An SDK from elsewhere may predate `console`.
    let features: &[&str] = if *sdk == Sdk::Embedded { &["v3", "console"] } else { &["v3"] };
    let dependency = format!("{dependency}, features = {features:?}");
    let fill = |text: &str| text.replace("{name}", name).replace("{sdk}", &dependency);
    let mut files: Vec<_> = FILES.into_iter().map(|(path, text)| (path, fill(text))).collect();
    if *sdk == Sdk::Embedded {
        files.extend(super::sdk::files());
    }
    files
}

fn is_valid_name(name: &str) -> bool {
    let valid_chars = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    valid_chars
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.len() <= 64
}

fn is_checkout(env: &Env, dir: &Path) -> bool {
    env.disk.read(&dir.join("guest/sdk/Cargo.toml")).is_ok()
}

#[cfg(test)]
#[path = "new_test.rs"]
mod tests;
