//! Checks that the SDK's bindings are what wit-bindgen generates from `wit/`.

use crate::Workspace;
use anyhow::{Context, Result, ensure};
use std::fs;
use wit_bindgen_core::{Files, WorldGenerator};
use wit_bindgen_rust::Opts;
use wit_parser::Resolve;

const UPDATE: &str = "HEADWATER_UPDATE_BINDINGS";
const WORLDS: &str = "package headwater:sdk;
world policy {
  include headwater:policy/policy@0.3.0;
  include headwater:context/extension@0.1.0;
  include headwater:extras/with-labels@0.1.0;
  include headwater:extras/with-report@0.1.0;
}
world console { include headwater:console/console@0.1.0; }";

fn generate(workspace: &Workspace, world: &str) -> Result<Vec<u8>> {
    let mut resolve = Resolve::default();
    for folder in ["0.3.0", "context", "extras", "console"] {
        resolve.push_dir(workspace.root().join("wit").join(folder))?;
    }
    let package = resolve.push_str("sdk.wit", WORLDS)?;
    let id = resolve.select_world(&[package], Some(world))?;

    let options = Opts {
        format: true,
        generate_all: true,
        // They return memory that must not be freed, so the SDK exports them itself.
        skip: vec!["panic-buffer".to_owned(), "start".to_owned()],
        pub_export_macro: world == "policy",
        ..Opts::default()
    };
    let mut files = Files::default();
    options.build().generate(&mut resolve, id, &mut files)?;
    let (_, source) = files.iter().next().context("wit-bindgen generated nothing")?;
    Ok(source.to_vec())
}

#[test]
fn the_bindings_of_the_sdk_are_current() -> Result<()> {
    let workspace = Workspace::default();
    for world in ["policy", "console"] {
        let file = workspace.root().join(format!("guest/sdk/src/bindings/{world}.rs"));
        let source = generate(&workspace, world)?;
        if std::env::var_os(UPDATE).is_some() {
            fs::write(&file, &source)?;
        }
        ensure!(
            fs::read(&file)? == source,
            "{} is out of date: run this test with {UPDATE}=1, and then `cargo build-policies`",
            file.display()
        );
    }
    Ok(())
}
