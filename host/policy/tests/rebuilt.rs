//! Compiles the prebuilt components again. Needs the Wasm target, clang and lld.

#![allow(clippy::disallowed_methods, reason = "the tests read the repository")]

mod native;

use headwater_guest_build::{Manifest, Toolchain, Workspace, build, sha256, wrap};
use least_ratio::LeastRatio;
use native::{decide_alike, decides_as_native, say};

#[test]
fn rebuild_reproduces_the_components() {
    let workspace = Workspace::default();
    let toolchain = Toolchain::detect().expect("rustc");
    assert!(
        toolchain.has_target(),
        "cannot rebuild the policies: run `rustup target add wasm32-unknown-unknown`"
    );
    let manifest = Manifest::read(&workspace).expect("manifest");
    let same = manifest.is_by(&toolchain);
    for (name, recorded) in &manifest.policies {
        let component = build(&workspace, &toolchain, name).expect("builds");
        if same {
            assert_eq!(
                sha256(&component),
                recorded.component,
                "{name}: another component from the same sources"
            );
        } else {
            decides_as_native(name, &component);
        }
    }
    match same {
        true => say("rebuilt with the same rustc, equal bytes"),
        false => say(&format!("rebuilt with {}, equal decisions", toolchain.version)),
    }
}

#[test]
fn the_documented_command_builds_the_c_policy() {
    let workspace = Workspace::default();
    let page = workspace.root().join("docs/policies.md");
    let page = std::fs::read_to_string(page).expect("readable");
    let command = page.lines().find(|line| line.starts_with("clang ")).expect("the docs contain the command");
    let (command, made) = command.rsplit_once(" -o ").expect("it names its output");
    assert_eq!(made, "least-ratio.wasm");
    let module = std::env::temp_dir().join(format!("headwater-least-ratio-{}.wasm", std::process::id()));
    let command = format!("{command} -o \"$0\"");
    let folder = workspace.root().join("guest/other");
    let built =
        std::process::Command::new("sh").args(["-c", &command]).arg(&module).current_dir(folder).status();
    assert!(built.expect("a shell").success(), "clang failed; if it is missing, run `tests/run install`");
    let component = wrap(&std::fs::read(&module).expect("built")).expect("a policy");
    std::fs::remove_file(&module).expect("removed");
    decide_alike::<LeastRatio>(&component, "");
}
