use super::*;

#[test]
fn validates_names() {
    for valid in ["a", "spread", "by-zone-2"] {
        assert!(is_valid_name(valid), "{valid}");
    }
    for invalid in ["", "-a", "a-", "2a", "Spread", "a_b", "a b", "../a", &"a".repeat(65)] {
        assert!(!is_valid_name(invalid), "{invalid}");
    }
}

#[test]
fn templates_render_to_a_valid_manifest_and_scenario() {
    let git = Sdk::Git("https://example.org/headwater".to_owned());
    for sdk in [Sdk::Embedded, Sdk::Checkout("/src/headwater".into()), git] {
        let files = render("spread", &sdk);
        for (path, text) in &files[..FILES.len()] {
            for placeholder in ["{name}", "{sdk}"] {
                assert!(!text.contains(placeholder), "{path} has {placeholder}");
            }
        }
        let find = |name| files.iter().find(|(path, _)| *path == name).map(|(_, text)| text.as_str());
        let scenario = find("scenarios/basic.toml").expect("a scenario");
        headwater_node_policy::scenario::Suite::parse(scenario).expect("a scenario");
        let manifest = find("Cargo.toml").expect("a manifest");
        let source = match sdk {
            Sdk::Embedded => "{ path = \"sdk\", features = [\"v3\", \"console\"] }",
            Sdk::Checkout(_) => "{ path = \"/src/headwater/guest/sdk\", features = [\"v3\"] }",
            Sdk::Git(_) => "{ git = \"https://example.org/headwater\", features = [\"v3\"] }",
        };
        assert!(manifest.contains(source), "{manifest}");
    }
}

#[tokio::test]
async fn non_empty_directory_is_not_overwritten() {
    let env = Env::real();
    let folder = tempfile::tempdir().expect("a directory");
    let dir = folder.path().join("spread");
    let args = NewArgs {
        name: "spread".to_owned(),
        dir: Some(dir.clone()),
        language: Language::Rust,
        sdk: Some("https://example.org/headwater".to_owned()),
    };
    run(&args, &env, true).expect("written");
    let decide = dir.join("src/decide.rs");
    env.disk.write_atomic(&decide, b"mine").expect("written");
    assert!(run(&args, &env, true).is_err());
    assert_eq!(env.disk.read(&decide).expect("there"), b"mine");
}
