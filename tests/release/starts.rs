//! The current build reads a release's records of starts and its GC watermark, and writes records that the release reads.

use crate::compare::differences;
use crate::fixtures::{Release, test_releases};
use crate::sandbox::{ROOT, Sandbox};
use crate::standby::FIXTURE;
use anyhow::{Context, Result, ensure};
use headwater_harness::{eventually, files_below};
use headwater_node_env::Env;
use headwater_node_policy::digest_of;
use headwater_node_restore::starts::Starts;
use headwater_node_store::Store;
use serde_json::{Value, json};
use std::fs;
use std::process::Stdio;

test_releases!(
    [c0fca0aa, r0dd7ace6, r2e83b061, b79ebaf6]: reads_the_records_of_released_starts,
    records_a_start_as_the_release_did,
    refuses_an_archive_that_ends_before_the_watermark,
);

/// The thumbprint of the fixture's key, from RFC 8037, appendix A.3.
const THUMBPRINT: &str = "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k";

/// The record of a start, as plain JSON.
struct Record {
    /// In hex, from the object's name. `Value` cannot hold 128 bits.
    nonce: String,
    fields: Value,
}

impl Record {
    /// All records, from the oldest.
    fn read_all(sandbox: &Sandbox) -> Result<Vec<Record>> {
        let mut records = Vec::new();
        for path in files_below(&sandbox.root().join("store/starts")) {
            let nonce = path.file_name().context("no name")?.to_string_lossy().into_owned();
            // The store writes `NAME#1` and then renames it.
            if nonce.contains('#') {
                continue;
            }

            let fields = fs::read_to_string(&path)?.parse()?;
            records.push(Record { nonce, fields });
        }

        records.sort_by_key(|record| record.fields["number"].as_u64());
        Ok(records)
    }

    /// The hashes of the fixture's credentials, with the release's kinds, texts and salt spelled out.
    fn expected_credentials(&self, sandbox: &Sandbox) -> Result<Value> {
        let hash = |text: &str| [digest_of(format!("{}{text}", self.nonce).as_bytes()).to_string()];
        let hash_file = |name: &str| fs::read_to_string(sandbox.root().join(name)).map(|text| hash(&text));

        Ok(json!({
            "app token": hash_file("app-token")?,
            "admin token": hash_file("admin-token")?,
            "read-only admin token": hash_file("read-token")?,
            "cluster secret": hash_file("secret")?,
            "JWT issuer": hash(r#"["jwks.json","app","streams","headwater"]"#),
            "JWT key": hash(THUMBPRINT),
            "--public-prefix": hash("/public/"),
            "--public-admin": hash(""),
        }))
    }
}

/// A record that cannot be decoded counts as absent, so a start would succeed without them.
async fn reads_the_records_of_released_starts(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    let recorded = Record::read_all(&sandbox)?;
    ensure!(recorded.iter().any(|record| record.fields["is_return"] == true));
    ensure!(recorded.iter().any(|record| record.fields["served"].is_null()));

    let store = Store::open(&sandbox.store_url(), Env::real())?;
    let starts = Starts::read(&store).await?;
    let nonces = Vec::from_iter(starts.declarations().iter().map(|it| format!("{:032x}", it.process)));
    assert_eq!(nonces, Vec::from_iter(recorded.iter().map(|record| record.nonce.clone())));

    let deployment = starts.last_deployment().context("no deployment")?;
    let decoded: Value = serde_json::to_string(deployment)?.parse()?;
    let changes = differences(&recorded.last().context("no record")?.fields, &decoded, &[]);
    ensure!(changes.is_empty(), "{changes:?}");
    Ok(())
}

/// A standby drops each credential whose hash it does not find in its successor's record.
async fn records_a_start_as_the_release_did(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    let recorded = Record::read_all(&sandbox)?.pop().context("no record")?;

    // A real process, because the path of the JWKS is hashed and must be relative, as in the recording.
    let flags = fs::read_to_string(sandbox.root().join("flags"))?.replace(&format!("{ROOT}/"), "");
    let mut command = sandbox.command();
    command.args([
        "serve",
        "--exit-with-stdin",
        "--store=./store",
        "--data=data-1",
        "--cluster-secret-file=secret",
    ]);
    command.args(["--listen=127.0.0.1:0", "--admin=127.0.0.1:0", "--peer=127.0.0.1:0"]);
    let _process = command.args(flags.split_whitespace()).stdin(Stdio::piped()).spawn()?;

    let written = eventually("the record of a complete start", || async {
        let last = Record::read_all(&sandbox)?.pop().context("no record")?;
        ensure!(last.nonce != recorded.nonce && last.fields["is_complete"] == true, "{}", last.fields);
        Ok(last)
    })
    .await?;

    let volatile = ["number", "process", "after", "time_ms", "settings", "credentials", "served"];
    let changes = differences(&recorded.fields, &written.fields, &volatile);
    ensure!(changes.is_empty(), "{changes:?}");

    assert_eq!(
        written.fields["number"].as_u64(),
        recorded.fields["number"].as_u64().map(|number| number + 1)
    );

    assert_eq!(written.fields["credentials"], written.expected_credentials(&sandbox)?);

    let mut expected = recorded.expected_credentials(&sandbox)?;
    // That release neither records nor looks up keys.
    if release.commit == "c0fca0aa" {
        expected.as_object_mut().context("no credentials")?.remove("JWT key");
    }
    assert_eq!(recorded.fields["credentials"], expected);
    Ok(())
}

/// A build that overlooked the watermark would restore every intact fixture all the same.
async fn refuses_an_archive_that_ends_before_the_watermark(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    let restore = ["restore", "--dry-run", "--store=./store", "--data=restored", "--node-id=1"];
    sandbox.cli(&restore).await?;

    let mut watermarks = files_below(&sandbox.root().join("store"));
    watermarks.retain(|path| path.parent().is_some_and(|directory| directory.ends_with("reached")));
    ensure!(!watermarks.is_empty(), "the fixture has no watermark");

    let beyond_the_archive = 1_000_000;
    for path in watermarks {
        let name = path.file_name().context("no name")?.to_string_lossy();
        let (term, _index) = name.split_once('-').context("no term")?;
        fs::rename(&path, path.with_file_name(format!("{term}-{beyond_the_archive:020}")))?;
    }

    let error = sandbox.cli(&restore).await.err().context("the restore has ignored the watermark")?;
    ensure!(error.to_string().contains("/log/"), "no missing segment is named: {error}");
    Ok(())
}
