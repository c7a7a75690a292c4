//! Configuration defaults, validation and error messages.

use super::*;
use clap::Parser;

#[derive(Parser)]
struct Wrapper {
    #[command(flatten)]
    serve: Settings,
}

fn parse(flags: &[&str]) -> Result<Settings, String> {
    let base = ["x", "--node-id", "1", "--data", "/d", "--store", "file:///s"];
    let parsed = Wrapper::try_parse_from(base.iter().chain(flags)).map_err(|e| e.to_string())?;
    parsed.serve.check().map_err(|e| e.to_string())?;
    Ok(parsed.serve)
}

#[test]
fn an_explicit_idle_timeout_is_the_default_for_finished_streams() {
    let seconds = |flags| parse(flags).unwrap().finished_close().as_secs();
    assert_eq!(seconds(&[]), 8);
    assert_eq!(seconds(&["--idle-close=10m"]), 600);
    assert_eq!(seconds(&["--idle-close=1m", "--finished-close=2s"]), 2);
}

#[test]
fn defaults_are_a_local_node() {
    let config = parse(&[]).unwrap();
    assert_eq!(config.advertise_for(config.client.listen).unwrap(), "http://127.0.0.1:4437");
    assert_eq!(config.advertise_peer_for(config.cluster.peer).unwrap(), "127.0.0.1:4637");
    assert_eq!(
        (config.node.slots, config.cluster.voters, config.cluster.evict_after),
        (1, 3, Duration::from_secs(5))
    );
}

#[test]
fn failover_is_fast_unless_a_flag_asks_to_wait() {
    let is_fast = |flags: &[&str]| parse(flags).unwrap().raft(Vec::new()).unwrap().fast_failover;
    assert!(is_fast(&[]));
    assert!(!is_fast(&["--evict-after", "5s"]));
    assert!(!is_fast(&["--drain-timeout", "0s"]));
    assert!(!is_fast(&["--failover", "timeout"]));
    assert!(is_fast(&["--failover", "fast", "--evict-after", "5s", "--drain-timeout", "0s"]));
}

/// Cases: RTE-03.
#[test]
fn wildcards_are_rejected_before_binding() {
    for listen in ["0.0.0.0:4437", "[::]:4437", ":4437", "0.0.0.0:0"] {
        let error = parse(&["--listen", listen]).unwrap_err();
        assert!(error.contains("--advertise http://HOST:"), "{error}");
    }
    for url in ["http://0.0.0.0:4437", "http://[::]:4437", "http://:4437", "http://h:1/p"] {
        assert!(parse(&["--advertise", url]).is_err(), "{url}");
    }
    let config =
        parse(&["--listen", "0.0.0.0:4437", "--advertise", "http://n1:4437", "--auth=none"]).unwrap();
    assert_eq!(config.advertise_for(config.client.listen).unwrap(), "http://n1:4437");
}

/// Cases: RTE-03.
#[test]
fn port_zero_becomes_the_bound_port() {
    let config = parse(&["--listen", "127.0.0.1:0"]).unwrap();
    let bound = "127.0.0.1:41234".parse().unwrap();
    assert_eq!(config.advertise_for(bound).unwrap(), "http://127.0.0.1:41234");
}

#[test]
fn invalid_settings_are_rejected_with_a_reason() {
    for (flags, expected) in [
        (&["--evict-after", "500ms"][..], "--evict-after"),
        (&["--voters", "2"], "odd"),
        (&["--voters", "0"], "odd"),
        (&["--max-open", "0"], "--max-open"),
        (&["--client-timeout", "0s"], "--client-timeout"),
        (&["--label", "zone=a", "--label", "zone=b"], "twice"),
        (&["--peer", "0.0.0.0:1", "--advertise-peer", "n1:1"], "--cluster-secret-file"),
        (&["--peer", "0.0.0.0:1"], "--advertise-peer"),
        (&["--admin", "0.0.0.0:1"], "--admin-token-file"),
        (&["--store", "memory://", "--join", "n2:1"], "memory://"),
    ] {
        let flags: Vec<&str> = match flags {
            ["--store", store, rest @ ..] => {
                let full = [&["x", "--node-id", "1", "--data", "/d", "--store", store][..], rest].concat();
                let error = Wrapper::try_parse_from(full).unwrap().serve.check().unwrap_err();
                assert!(error.0.contains(expected), "{error}");
                continue;
            }
            other => other.to_vec(),
        };
        let error = parse(&flags).unwrap_err();
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
}

#[test]
fn a_zero_timeout_names_only_its_flag() {
    assert_eq!(parse(&["--client-timeout", "0s"]).unwrap_err(), "--client-timeout must be greater than 0");
}

#[test]
fn config_serializes_to_json() {
    let config = parse(&["--label", "zone=a,rack=2", "--idle-close", "90s"]).unwrap();
    let json = serde_json::to_value(&config).unwrap();
    assert_eq!(json["labels"]["rack"], "2");
    assert_eq!(json["idle_close"], "90s");
    assert_eq!(json["node"], 1);
}

/// The `headwater serve` examples in the policy READMEs must set the labels they describe.
#[test]
fn policy_readme_examples_set_labels() {
    for (page, key, value) in [
        (include_str!("../../../../guest/reserved/README.md"), "reserved", "/billing,/audit"),
        (include_str!("../../../../guest/zone-affinity/README.md"), "zone-fallback", "eu-2,us-1"),
    ] {
        let command = page.lines().find_map(|line| line.strip_prefix("headwater serve ")).expect("a command");
        let flags = command.split_whitespace().filter(|expected| *expected != "...");
        let flags = ["x", "--data", "/d", "--store", "file:///s"].into_iter().chain(flags);
        let config = Wrapper::try_parse_from(flags).unwrap().serve;
        config.check().unwrap();
        assert_eq!(config.labels()[key], value, "{command}");
    }
}

#[test]
fn help_lists_the_limits() {
    let mut command = <Wrapper as clap::CommandFactory>::command();
    let help = command.render_long_help().to_string();
    for (limit, response) in limits::table() {
        assert!(help.contains(&format!("{limit} → {response}")), "the help lacks {limit}: {help}");
    }
}

#[test]
fn defaults_match_the_frontend() {
    let frontend = parse(&[]).unwrap().frontend();
    let max_connections = max_connections(None);
    let local_only = headwater_node_http::Settings {
        cors_origins: Some(Vec::new()),
        loopback_only: true,
        ..Default::default()
    };
    assert_eq!(frontend, headwater_node_http::Settings { max_connections, ..local_only });
}

#[test]
fn a_wal_store_is_separate_and_durable() {
    let required = ["--node-id=1", "--data=/data", "--store=s3://bucket/prefix"];
    let with = |url| Settings::from_flags(&[&required[..], &["--wal-store", url]].concat()).unwrap();
    assert_eq!(with("s3://bucket/wal").wal_store(), Some("s3://bucket/wal"));
    assert_eq!(with("s3://bucket/prefix/").wal_store(), None);
    assert!(with("memory://").check().unwrap_err().0.contains("--wal-store"));
}

#[test]
fn invalid_values_name_the_flag() {
    for flag in [
        ["--max-catch-up", "0"],
        ["--max-catch-up", "lots"],
        ["--otlp-endpoint", "localhost:4318"],
        ["--otlp-sample-ratio", "1.5"],
        ["--otlp-sample-ratio", "NaN"],
        ["--peer-rtt", "1s"],
        ["--wal-interval", "2s"],
    ] {
        let error = Settings::in_memory(&flag).and_then(|settings| settings.check()).unwrap_err();
        assert!(error.0.contains(flag[0]), "{error}");
    }
}

#[test]
fn single_changes_the_defaults() {
    let flags = ["--node-id=7", "--data=/data", "--store=s3://bucket", "--single"];
    let single = Settings::from_flags(&flags).unwrap();
    assert!(single.cluster.auto_restore && single.access.is_required());
    assert_eq!((single.node.node_id, single.process.drain_timeout.as_secs()), (7, 3));
    assert!(single.check().unwrap_err().0.contains("HEADWATER_APP_TOKEN"));
    Settings::from_flags(&[&flags[..], &["--auth=none"]].concat()).unwrap().check().unwrap();
}
