//! Builds a JavaScript or TypeScript policy with `jco`, which bundles it and embeds it in QuickJS.
//!
//! `entry.js` wraps the policy's exports. It is written to a scratch directory together with the WIT and
//! the other scripts. `engine.cjs` makes the build reproducible.

use crate::imports::reject_imports;
use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const EXTENSIONS: [&str; 4] = ["js", "mjs", "ts", "mts"];
const INSTALL_JCO: &str = "npm install --save-dev --save-exact @bytecodealliance/jco@1.43.0";
const NEEDS_NODE: &str =
    "building a JavaScript policy needs Node.js 26 or later, with npm (https://nodejs.org)";
const HOST_REMEDY: &str = "A policy has no files, network or other host APIs. Remove the code or the dependency that needs \
                           them, or use a package that needs neither Node nor a browser";
const SCRIPTS: [(&str, &str); 7] = [
    ("bundle.mjs", include_str!("bundle.js")),
    ("console.mjs", include_str!("console.js")),
    ("engine.cjs", include_str!("engine.cjs")),
    ("hosts.mjs", include_str!("hosts.js")),
    ("stack.mjs", include_str!("stack.js")),
    ("unsupported.mjs", include_str!("unsupported.js")),
    ("wasm.cjs", include_str!("wasm.cjs")),
];
const ENTRY: &str = include_str!("entry.js");
/// The import in `entry.js` that stands for the policy.
const PLACEHOLDER: &str = "\"POLICY\"";
const WORLD: &str = "package headwater:javascript;
world javascript {
  include headwater:policy/policy@0.3.0;
  export headwater:console/output@0.1.0;
  export headwater:context/inputs@0.1.0;
  export headwater:exceptions/exceptions@0.1.0;
  export headwater:extras/stream-labels@0.1.0;
  export headwater:extras/reporting@0.1.0;
}";
const WIT: [(&str, &str); 6] = [
    ("world.wit", WORLD),
    ("deps/policy.wit", include_str!("../wit/0.3.0/policy.wit")),
    ("deps/console.wit", include_str!("../wit/console/console.wit")),
    ("deps/context.wit", include_str!("../wit/context/context.wit")),
    ("deps/exceptions.wit", include_str!("../wit/exceptions/exceptions.wit")),
    ("deps/extras.wit", include_str!("../wit/extras/extras.wit")),
];

/// An npm package or a single module that implements a policy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JavaScriptPolicy {
    /// The default location of the component.
    pub out: PathBuf,
    /// `headwater.fuel` in its `package.json`, as JSON.
    pub fuel: Option<String>,
    /// Whether code that QuickJS does not support is an error.
    strict: bool,
    module: PathBuf,
    /// The directory of its `package.json`.
    package: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    main: PathBuf,
    #[serde(default)]
    headwater: Settings,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    fuel: Option<serde_json::Value>,
    #[serde(default)]
    strict: bool,
}

impl JavaScriptPolicy {
    /// Recognizes a source file, or a directory with a `package.json` and no `Cargo.toml`.
    pub fn find(source: &Path) -> Result<Option<JavaScriptPolicy>> {
        if !source.is_dir() {
            let is_module = source.extension().is_some_and(|it| EXTENSIONS.iter().any(|known| it == *known));
            let (out, module) = (source.with_extension("wasm"), source.to_owned());
            let policy = JavaScriptPolicy { out, fuel: None, strict: false, module, package: None };
            return Ok(is_module.then_some(policy));
        }
        let file = source.join("package.json");
        if !file.exists() || source.join("Cargo.toml").exists() {
            return Ok(None);
        }
        let text = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let package: Package = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .with_context(|| format!("{} does not describe a policy", file.display()))?;
        let name = package.name.rsplit('/').next().unwrap_or_default();
        Ok(Some(JavaScriptPolicy {
            out: source.join(format!("{name}.wasm")),
            fuel: package.headwater.fuel.map(|fuel| fuel.to_string()),
            strict: package.headwater.strict,
            module: source.join(package.main),
            package: Some(source.to_owned()),
        }))
    }

    /// Checks the types of a package that has a `tsconfig.json`, and returns the component and warnings.
    pub fn build(&self) -> Result<(Vec<u8>, Vec<String>)> {
        let module =
            self.module.canonicalize().with_context(|| format!("cannot read {}", self.module.display()))?;
        let folder = module.parent().context("the module is not in a directory")?;
        let name = module.file_name().and_then(|name| name.to_str()).context("the file name is not UTF-8")?;
        check_node()?;
        let Some(jco) = installed(folder, "jco") else {
            match &self.package {
                Some(package) => bail!(
                    "jco is not installed: run `npm install` in {}. If package.json does not list jco, run \
                     `{INSTALL_JCO}`",
                    package.canonicalize()?.display()
                ),
                None => bail!("jco is not installed: run `{INSTALL_JCO}` in {}", folder.display()),
            }
        };
        if let Some(package) = self.package.as_ref().filter(|package| package.join("tsconfig.json").exists())
            && let Some(tsc) = installed(folder, "tsc")
        {
            run(Command::new(tsc).arg("--noEmit").current_dir(package)).context("the type check failed")?;
        }
        let root = self.package.as_deref().unwrap_or(folder).canonicalize()?;
        // Next to the module, so that the component contains no absolute path.
        let scratch = folder.join(format!(".headwater-build-{}", std::process::id()));
        let component = componentize(&jco, &root, &scratch, name);
        // `bundle.js` writes both, unless bundling fails.
        let host_uses = fs::read_to_string(scratch.join("hosts.txt")).unwrap_or_default();
        let unsupported = fs::read_to_string(scratch.join("unsupported.txt")).unwrap_or_default();
        // `engine.cjs` writes it, if jco loads that script and has an engine that it recognizes.
        let is_reproducible = scratch.join("engine.wasm").exists();
        let _ = fs::remove_dir_all(&scratch);
        let failed = format!("cannot build {}", self.module.display());
        ensure!(
            !self.strict || unsupported.is_empty(),
            "{failed}:\n{unsupported}\nTo build it anyway, set headwater.strict to false in package.json"
        );
        let mut warnings = Vec::from_iter(unsupported.lines().map(str::to_owned));
        if !is_reproducible {
            warnings.push(format!("with this jco, every build has a new digest: run `{INSTALL_JCO}`"));
        }
        Ok((check_needs_no_host(component, &host_uses).context(failed)?, warnings))
    }
}

/// jco turns the use of a host into an import, or fails if top-level code calls it. `uses` has a line for each.
fn check_needs_no_host(built: Result<Vec<u8>>, uses: &str) -> Result<Vec<u8>> {
    let remedy = format!("{uses}\n{HOST_REMEDY}").trim_start().to_owned();
    match built {
        Ok(component) => reject_imports(&component, || remedy).map(|()| component),
        Err(error) if !uses.is_empty() || error.to_string().contains(" is not defined") => {
            Err(anyhow!("{error:#}\n{remedy}"))
        }
        Err(error) => Err(error),
    }
}

/// On older versions npm can skip the bundler's native code, and jco then fails without naming the cause.
fn check_node() -> Result<()> {
    let output = Command::new("node").arg("--version").output();
    let output = output.with_context(|| format!("cannot run `node`: {NEEDS_NODE}"))?;
    let version = String::from_utf8_lossy(&output.stdout);
    ensure!(
        is_supported_node(&version),
        "`node --version` prints {:?}, but {NEEDS_NODE}. After upgrading, run `npm ci`",
        version.trim()
    );
    Ok(())
}

fn is_supported_node(version: &str) -> bool {
    let major = version.trim_start_matches('v').split('.').next();
    matches!(major.map(str::parse::<u32>), Some(Ok(26..)))
}

/// Finds the program of an npm package, in the directories that Node searches for imports.
fn installed(folder: &Path, program: &str) -> Option<PathBuf> {
    folder.ancestors().map(|folder| folder.join("node_modules/.bin").join(program)).find(|path| path.exists())
}

/// Builds the file `module` in the parent of `scratch`. Source locations are relative to `root`.
fn componentize(jco: &Path, root: &Path, scratch: &Path, module: &str) -> Result<Vec<u8>> {
    fs::create_dir_all(scratch.join("wit/deps"))
        .with_context(|| format!("cannot create {}", scratch.display()))?;
    for (path, text) in WIT {
        fs::write(scratch.join("wit").join(path), text)?;
    }
    let import = serde_json::to_string(&format!("../{module}"))?;
    // As TypeScript, because jco then bundles it and honours tsconfig.json.
    fs::write(scratch.join("entry.ts"), ENTRY.replace(PLACEHOLDER, &import))?;
    for (path, text) in SCRIPTS {
        fs::write(scratch.join(path), text)?;
    }
    run(Command::new(jco)
        .args(["componentize", "entry.ts", "--wit", "wit", "--out", "policy.wasm", "--backend", "qjs"])
        .args(["--backend-qjs-stub-wasi", "--backend-qjs-disable-async", "--bundle-config", "bundle.mjs"])
        .env("HEADWATER_POLICY_ROOT", root)
        .env("JCO_QJS_BINDING_PATH", scratch.join("engine.cjs"))
        .current_dir(scratch))?;
    Ok(fs::read(scratch.join("policy.wasm"))?)
}

/// Runs a tool. The error is its output up to the stack trace.
fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.env("NO_COLOR", "1").output().with_context(|| format!("cannot run {program}"))?;
    let text = [String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr)].concat();
    let is_trace = |line: &str| line.starts_with("    at ") || line == "] {";
    let message = Vec::from_iter(text.lines().take_while(|line| !is_trace(line))).join("\n");
    let message = message.replace("(jco componentizeCommand) ", "").replace("[Error: : ", "");
    ensure!(output.status.success(), "{program}: {}\n{}", output.status, message.trim());
    Ok(())
}

#[test]
fn recognizes_supported_node_versions() {
    for version in ["v26.0.0\n", "v27.1.0", "v100.1.0-nightly"] {
        assert!(is_supported_node(version), "{version}");
    }
    for version in ["v8.17.0", "v24.12.0", "v25.9.0", ""] {
        assert!(!is_supported_node(version), "{version}");
    }
}
