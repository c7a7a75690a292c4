//! `serve --config`, shell completions and `--version`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const TOKEN: &str = "a-token-of-at-least-32-characters";
const SECRET: &str = "a-secret-of-at-least-32-characters";

fn headwater(dir: &Path, line: &str, variables: &[(&str, &str)]) -> Result<Output> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split_whitespace()).current_dir(dir).env_clear().envs(variables.iter().copied());
    Ok(command.output()?)
}

fn dump(dir: &Path, flags: &str, variables: &[(&str, &str)]) -> Result<Value> {
    let output = headwater(dir, &format!("serve --dump-config {flags}"), variables)?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn to_toml(value: &Value) -> String {
    let Value::Object(table) = value else { return value.to_string() };
    let entries = table.iter().map(|(key, value)| format!("{key} = {}", to_toml(value)));
    format!("{{ {} }}", entries.collect::<Vec<_>>().join(", "))
}

#[test]
fn flags_beat_variables_and_variables_beat_the_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = "node-id = 1\ndata = 'd'\nstore = './s'\nslots = 2\nvoters = 5\nmax-open = 7\nno-rejoin = true\n\
                join = ['a:1', 'b:1']\nallow-loopback-webhooks = true\n";
    fs::write(dir.path().join("node.toml"), file)?;
    let variables = [
        ("HEADWATER_CONFIG", "node.toml"),
        ("HEADWATER_SLOTS", "3"),
        ("HEADWATER_VOTERS", "7"),
        ("HEADWATER_NO_REJOIN", "false"),
    ];
    let config = dump(dir.path(), "--slots 4 --join c:1", &variables)?;
    let keys = ["slots", "voters", "max_open", "no_rejoin", "allow_loopback_webhooks", "join"];
    assert_eq!(json!(keys.map(|key| &config[key])), json!([4, 7, 7, false, true, ["c:1"]]));
    Ok(())
}

fn round_trip(flags: &str) -> Result<Value> {
    round_trip_with(&format!("--node-id 7 --data d --store ./s {flags}"), &[])
}

/// Dumps a configuration, checks that its values in a file give the same dump, and returns it.
fn round_trip_with(flags: &str, variables: &[(&str, &str)]) -> Result<Value> {
    let dir = tempfile::tempdir()?;
    let config = dump(dir.path(), flags, variables)?;
    let settings = config.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let lines: Vec<_> = settings.map(|(key, value)| format!("{key} = {}", to_toml(value))).collect();
    fs::write(dir.path().join("node.toml"), lines.join("\n"))?;
    assert_eq!(dump(dir.path(), "--config node.toml", &[])?, config);
    Ok(config)
}

#[test]
fn the_file_accepts_what_dump_config_prints() -> Result<()> {
    let config = round_trip(
        "--label zone=a,fallback=b,c,data=ssd --join a:1,b:1 --no-rejoin --trusted-proxy 10.0.0.0/8 \
         --advertise-named peer=http://10.0.0.1:1 --memory-limit 1GiB --advertise https://n --advertise-peer n:1 \
         --wal-store postgres://u@db/streams?table=wal --wal-interval 20ms --max-connections 9 --peer-rtt 50ms \
         --admin-token-file a --admin-read-token-file r --cluster-secret-file s --secondary-secret-file o \
         --tls-cert c --tls-key k --peer-tls-cert c --peer-tls-key k --peer-tls-ca ca --peer-tls require \
         --auth required --public-prefix /a%20b/ --jwks https://app/keys --jwt-issuer i --jwt-audience a \
         --app-token-file t --secondary-app-token-file u \
         --jwt-scope-claim roles --token-request-rate 5 --token-byte-rate 1MiB --otlp-endpoint http://c:4318 \
         --initial-policy p --initial-policy-config c --initial-policy-name n --initial-policy-on-failure refuse",
    )?;
    let unset = Vec::from_iter(config.as_object().into_iter().flatten().filter(|(_, value)| value.is_null()));
    ensure!(unset.is_empty(), "add these settings to the test: {unset:?}");
    Ok(())
}

#[test]
fn a_dump_keeps_the_failover_mode() -> Result<()> {
    for (flags, expected) in [
        ("", "fast"),
        ("--evict-after 5s", "timeout"),
        ("--drain-timeout 0s", "timeout"),
        ("--evict-after 5s --failover fast", "fast"),
        ("--failover timeout", "timeout"),
    ] {
        let config = round_trip(flags)?;
        assert_eq!([&config["failover"], &config["evict_after"]], [expected, "5s"], "{flags}");
    }
    Ok(())
}

#[test]
fn a_dump_keeps_a_node_local_only() -> Result<()> {
    for (flags, expected) in [
        ("", json!([null, []])),
        ("--cors-origin https://app.example", json!([null, ["https://app.example"]])),
        ("--auth none", json!(["none", ["*"]])),
        ("--auth required", json!(["required", ["*"]])),
    ] {
        let config = round_trip(flags)?;
        assert_eq!(json!([config["auth"], config["cors_origin"]]), expected, "{flags}");
    }
    Ok(())
}

const SINGLE_KEYS: [&str; 9] =
    ["auto_restore", "voters", "node", "data", "listen", "admin", "peer", "auth", "drain_timeout"];

fn single_values(config: &Value) -> Value {
    json!(SINGLE_KEYS.map(|key| &config[key]))
}

#[test]
fn single_is_a_set_of_defaults() -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("node.toml"), "single = true")?;
    let token = ("HEADWATER_APP_TOKEN", TOKEN);
    let expected = json!([
        true,
        1,
        1,
        "headwater-data",
        "[::]:4437",
        "127.0.0.1:4537",
        "127.0.0.1:4637",
        "required",
        "3s"
    ]);
    for (flags, variable) in [
        ("--single", ("PORT", "")),
        ("", ("HEADWATER_SINGLE", "true")),
        ("", ("HEADWATER_SINGLE", "1")),
        ("", ("HEADWATER_CONFIG", "node.toml")),
    ] {
        let config = dump(dir.path(), &format!("--store ./s {flags}"), &[token, variable])?;
        assert_eq!(single_values(&config), expected, "{flags} {variable:?}");
    }
    ensure!(!dir.path().join("headwater-data").exists());

    let variables =
        [("PORT", "8080"), ("HEADWATER_ADMIN_TOKEN", TOKEN), ("HEADWATER_CLUSTER_SECRET", SECRET)];
    let expected =
        json!([true, 1, 1, "headwater-data", "[::]:8080", "[::]:4537", "[::]:4637", "required", "3s"]);
    assert_eq!(single_values(&dump(dir.path(), "--single --store ./s", &variables)?), expected);
    let flags = "--single --store ./s --admin-token-file a --cluster-secret-file s";
    assert_eq!(single_values(&round_trip_with(flags, &[("PORT", "8080")])?), expected);
    Ok(())
}

#[test]
fn single_advertises_the_private_address_on_fly() -> Result<()> {
    let dir = tempfile::tempdir()?;
    for (flags, secret, expected) in [
        ("", SECRET, json!("[fdaa::2]:4637")),
        ("--advertise-peer other:1", SECRET, json!("other:1")),
        ("--peer 127.0.0.1:1", SECRET, Value::Null),
        ("", "", Value::Null),
    ] {
        let variables = [("FLY_PRIVATE_IP", "fdaa::2"), ("HEADWATER_CLUSTER_SECRET", secret)];
        let config = dump(dir.path(), &format!("--single --store ./s --auth none {flags}"), &variables)?;
        assert_eq!(config["advertise_peer"], expected, "{flags} {secret:?}");
    }
    Ok(())
}

#[test]
fn flags_variables_and_the_file_override_single() -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("node.toml"), "node-id = 2\ndrain-timeout = '15s'\npeer = '127.0.0.1:3'")?;
    let variables = [
        ("PORT", "not read"),
        ("HEADWATER_LISTEN", "127.0.0.1:1"),
        ("HEADWATER_AUTH", "none"),
        ("HEADWATER_CLUSTER_SECRET", SECRET),
    ];
    let config =
        dump(dir.path(), "--single --store ./s --config node.toml --data d --admin 127.0.0.1:2", &variables)?;
    assert_eq!(
        single_values(&config),
        json!([true, 1, 2, "d", "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3", "none", "15s"])
    );
    Ok(())
}

#[test]
fn contradictions_and_omissions_around_single_are_usage_errors() -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("off.toml"), "auto-restore = false")?;
    let token = ("HEADWATER_APP_TOKEN", TOKEN);
    for (flags, variable, expected) in [
        ("--data d", ("HEADWATER_SINGLE", "false"), "--node-id"),
        ("--node-id 1", ("HEADWATER_SINGLE", "0"), "--data"),
        ("--single", ("HEADWATER_APP_TOKEN", " "), "--single requires a credential"),
        ("--single", ("HEADWATER_CLUSTER_SECRET", SECRET), "--single requires a credential"),
        ("--single --auth none", ("HEADWATER_AUTO_RESTORE", "false"), "--single needs --auto-restore"),
        ("--single --config off.toml", token, "--single needs --auto-restore"),
        ("--single --auto-restore=false", token, "--auto-restore"),
        ("--single --auth none", ("PORT", "$PORT"), "invalid PORT"),
        ("--single --voters 3", token, "--single is for a cluster of one node"),
        ("--single --admin 0.0.0.0:1", token, "HEADWATER_ADMIN_TOKEN"),
        ("--single --auth none", token, "HEADWATER_APP_TOKEN has no effect without --auth required"),
        ("--node-id 1 --data d", token, "HEADWATER_APP_TOKEN has no effect without --auth required"),
    ] {
        let output = headwater(dir.path(), &format!("serve --dump-config --store ./s {flags}"), &[variable])?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(2) && error.contains(expected), "{flags} {variable:?}: {error}");
    }
    Ok(())
}

#[test]
fn a_bad_file_is_a_usage_error() -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("typo.toml"), "node-id = 1\nvoter = 3")?;
    fs::write(dir.path().join("short.toml"), "node-id = 1\ndata = 'd'")?;
    for (file, expected) in [
        ("typo.toml", "invalid typo.toml: line 2: unknown key `voter`"),
        ("short.toml", "--store"),
        ("absent.toml", "cannot read absent.toml"),
    ] {
        let output = headwater(dir.path(), &format!("serve --dump-config --config {file}"), &[])?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(2) && error.contains(expected), "{}: {error}", output.status);
    }
    Ok(())
}

#[test]
fn bash_completes_commands_and_flags() -> Result<()> {
    let script = r#"source <("$0" completions bash)
        complete_line() { COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _headwater "$1" "${@: -1}" "${@: -2:1}"; }
        complete_line headwater comp; echo "${COMPREPLY[@]}"
        complete_line headwater policy list --ca; echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash").args(["-c", script, env!("CARGO_BIN_EXE_headwater")]).output()?;
    assert_eq!(String::from_utf8(output.stdout)?, "completions\n--ca-file\n");
    Ok(())
}

#[test]
fn only_the_long_version_lists_formats() -> Result<()> {
    let version = |flag| anyhow::Ok(String::from_utf8(headwater(Path::new("/"), flag, &[])?.stdout)?);
    let (short, long) = (version("-V")?, version("--version")?);
    assert_eq!(short, format!("headwater {}\n", env!("CARGO_PKG_VERSION")));
    ensure!(
        long.starts_with(&format!("{short}cluster versions: 14 to ")) && long.contains("0.2.0, "),
        "{long}"
    );
    Ok(())
}
