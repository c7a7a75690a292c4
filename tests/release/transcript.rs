//! Replays recorded HTTP requests and CLI commands, and compares their results.

use crate::changelog;
use crate::compare::differences;
use crate::sandbox::{ROOT, Sandbox, Server};
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, eventually};
use headwater_node_metadata::View;
use headwater_node_protocol::offset;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The policies that the releases before 0.2.0 embedded. This build has compiled them again.
const RELEASED_POLICIES: [(&str, &str); 10] = [
    ("highest-id", "7e975f0601dffb7eec4451c1f3e8700384216c51216b5202d5d74e76ab4a7df9"),
    ("least-loaded", "fbc546f57a96f038a20ed221af82ed1b0a53d179f57d95c7873dccde1db49748"),
    ("least-ratio", "4b13cf6071141102200b6109c15a31e96419138fe56da502baa7c22a959b31de"),
    ("locality", "c6ffc6be8bf751f4a1bb5c3040c812aa2ff094146bf6ec60444660038d37b39c"),
    ("pack", "b41f4cb0b0536d33f7a3411fc85bf24383f7beab954c70ca93e24ae83f07e25e"),
    ("rendezvous", "a9178b0a3fad2b4233b6f2353b90db7365be300b36ebfda4b656e96fcf296908"),
    ("reserved", "db61ca07d3b020698da7574a7c92460296cdafe65033783049b6da3ae4b99193"),
    ("rules", "0ca9236d415e7db676a89887b6a9a81efb843001334726b8dfc617c2343be3e2"),
    ("tenant-shuffle", "a658db3f9e76d13b27cd8e3e10375e75c4c490415d00b09d4353c97bf4c58c7b"),
    ("zone-affinity", "2f1507aff3aa296975076e95824cd4e9161a4398a86568d665acdeaec4de4674"),
];
/// Those of 0.2.0 that its transcripts name.
const POLICIES_OF_0_2: [(&str, &str); 3] = [
    ("least-ratio", "3fdccb7bb1e4a0e44afee5ccf6bd63fee2261ae9841fb2c503e2c3064c6be9a4"),
    ("rules", "4ff9f359b491cfc05c6338859fddbe09b76da7bc3ba22ceef049ffef94977de3"),
    ("zone-affinity", "225e00c33f5ad48f332d4acf18e728be401fff025d22d441f80da30f4ec33ab8"),
];
/// Stands for the client URL of the node.
const URL: &str = "{url}";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Step {
    /// `METHOD /path`, or empty for a command or a file.
    pub http: String,
    headers: BTreeMap<String, String>,
    /// Text, `@file` or JSON.
    pub body: Value,
    /// Arguments, optionally followed by `> file`.
    pub cli: String,
    pub env: BTreeMap<String, String>,
    /// A file to create from `body`.
    pub file: String,
    /// The step waits for background work.
    poll: bool,
    pub expect: Value,
}

/// Replaces the digests of the embedded policies, whole or abbreviated.
fn with_digests(mut text: String, policies: &[(&str, &str)]) -> String {
    for (name, released) in policies {
        let component =
            headwater_node_policy::shipped::get(name).expect("a released policy is still shipped");
        let digest = headwater_node_policy::digest_of(component).to_string();
        text = text.replace(&digest, released).replace(&digest[..12], &released[..12]);
    }
    text
}

/// Policies are listed in the order of their digests, and those of the embedded ones change.
fn sort_policies(result: &mut Value) {
    for pointer in ["/body/policies", "/json/policies"] {
        if let Some(Value::Array(policies)) = result.pointer_mut(pointer) {
            policies.sort_by_key(|policy| policy["digest"].to_string());
        }
    }
}

/// Describes the embedded policies as the releases before 0.2.0 did.
fn with_released_digests(text: String) -> String {
    let mut text = with_digests(text, &RELEASED_POLICIES);
    // `rules` has a new version, and its scenarios have the nodes' load.
    while let Some((before, rest)) = text.split_once("\\nload = { appends")
        && let Some((_, after)) = rest.split_once('}')
    {
        text = format!("{before}{after}");
    }
    for version in ["0.5.0", "0.6.0"] {
        text = text.replace(&format!("\"{version}\""), "\"0.4.0\"");
        text = text.replace(&format!("rules {version}"), "rules 0.4.0");
    }
    text
}

/// `run` adds a random parameter to the content type of its stream.
fn without_run_ids(mut text: String) -> String {
    while let Some((before, rest)) = text.split_once("; run=") {
        let after = rest.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
        text = format!("{before}{after}");
    }
    text
}

/// The streams of a replay whose offsets this build has chosen.
struct NewOffsets {
    has_recorded_streams: bool,
    created: RefCell<BTreeSet<String>>,
    /// The recorded streams that were appended to after a restore.
    continued: RefCell<BTreeSet<String>>,
}

impl NewOffsets {
    /// Takes note of a step that has run, and tells whether its result has such offsets.
    fn appear_in(&self, step: &Step, view: &View) -> bool {
        let (method, path) = step.http.split_once(' ').unwrap_or_default();
        let name = path.split('?').next().unwrap_or_default();
        let mut created = self.created.borrow_mut();
        let mut continued = self.continued.borrow_mut();

        let has_new_lineage = view.stream_by_name(name).is_some_and(|stream| stream.offsets != stream.id);
        created.extend((method == "PUT").then(|| path.to_owned()));
        continued.extend((method == "POST" && has_new_lineage).then(|| name.to_owned()));

        // A restore also skips stream ids, and a claim lists the tails of other streams.
        let was_restored = !continued.is_empty();
        continued.contains(name)
            || (was_restored && name.ends_with("/claim"))
            || !self.has_recorded_streams
            || created.contains(path)
    }

    /// Whether the replay has created the stream of this step.
    fn has_created(&self, step: &Step) -> bool {
        let (_method, path) = step.http.split_once(' ').unwrap_or_default();
        self.created.borrow().contains(path)
    }
}

/// A stream's tag has its id, which differs between clusters.
fn hide_stream_tag(result: &mut Value) {
    if let Some(tag) = result.pointer_mut("/headers/headwater-stream-tag") {
        *tag = "hidden".into();
    }
}

/// Keeps only the positions in offsets and entity tags. For a new stream, the rest differs between clusters.
fn keep_positions(value: &mut Value) {
    match value {
        Value::String(text) if text.len() == offset::TOKEN_LEN && offset::parse(text).is_ok() => {
            text.truncate(16)
        }
        Value::Array(items) => items.iter_mut().for_each(keep_positions),
        Value::Object(fields) => {
            if let Some(Value::String(tag)) = fields.get_mut("etag") {
                // The tag of a read starts with the stream's identity. That of an append is an offset in quotes.
                *tag = tag[tag.find(':').unwrap_or(0)..].trim_matches('"').to_owned();
            }
            fields.values_mut().for_each(keep_positions);
        }
        _ => {}
    }
}

/// The entries of a batch finish in any order, so their results are sorted.
fn parse_batch_results(text: &str) -> Result<Value> {
    let mut results = text.lines().map(str::parse).collect::<Result<Vec<Value>, _>>()?;
    results.sort_by_key(|result| result["index"].as_u64());
    Ok(results.into())
}

pub struct Replay<'a> {
    pub sandbox: &'a Sandbox,
    pub server: Option<&'a Server>,
    /// See [`differences`].
    pub volatile: &'a [&'a str],
}

impl Replay<'_> {
    /// Runs every step of a transcript and reports all that differ.
    pub async fn run(&self, name: &str) -> Result<()> {
        self.run_part(name, |_, _| true).await
    }

    /// Runs the steps before the first one that may change state.
    pub async fn run_reads(&self, name: &str) -> Result<()> {
        self.run_part(name, |line, reads| line <= reads).await
    }

    /// Runs the steps that [`Replay::run_reads`] omits.
    pub async fn run_rest(&self, name: &str) -> Result<()> {
        self.run_part(name, |line, reads| line > reads).await
    }

    /// `include` receives a step's line number and the number of leading reads.
    async fn run_part(&self, name: &str, include: fn(usize, usize) -> bool) -> Result<()> {
        let mut failures = Vec::new();
        let steps = self.sandbox.release.jsonl::<Step>(name)?;
        let is_read = |step: &&Step| step.http.starts_with("GET ") || step.http.starts_with("HEAD ");
        let reads = steps.iter().take_while(is_read).count();
        // The other transcripts begin with an empty cluster.
        let has_recorded_streams = name.starts_with("wal-") || name.starts_with("backup");
        let new =
            NewOffsets { has_recorded_streams, created: RefCell::default(), continued: RefCell::default() };
        for (line, mut step) in (1..).zip(steps).filter(|(line, _)| include(*line, reads)) {
            changelog::follow(self.sandbox.release, &mut step);
            let result = match step.poll {
                true => eventually("the recorded state", || self.check(&step, &new)).await,
                false => self.check(&step, &new).await,
            };
            if let Err(error) = result {
                failures.push(format!("{name}.jsonl:{line}: {}{}: {error:#}", step.http, step.cli));
                if step.poll {
                    break;
                }
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }

    async fn check(&self, step: &Step, new: &NewOffsets) -> Result<()> {
        if !step.file.is_empty() {
            let text = step.body.as_str().context("no file content")?;
            return Ok(fs::write(self.sandbox.root().join(&step.file), text)?);
        }
        let actual = match step.http.split_once(' ') {
            Some((method, path)) => self.request(method, path, step).await?,
            None => self.command(step).await?,
        };
        let mut actual = without_run_ids(actual.to_string());
        if self.sandbox.release.predates_0_2() {
            actual = with_released_digests(actual);
        } else {
            actual = with_digests(actual, &POLICIES_OF_0_2).replace("rules 0.6.0", "rules 0.5.0");
        }
        let released_version = format!("\"{}\"", self.sandbox.release.version);
        let actual = actual.replace(concat!('"', env!("CARGO_PKG_VERSION"), '"'), &released_version);
        // With `--single`, later builds listen on IPv6 as well as IPv4.
        let is_single = step.expect["json"]["single"] == true;
        let was_ipv4_only = is_single && self.sandbox.release.commit == "7075317b";
        let actual = if was_ipv4_only { actual.replace("[::]:", "0.0.0.0:") } else { actual };
        let mut actual = actual.replace(&self.root(), ROOT).parse()?;
        let mut expected = step.expect.clone();
        sort_policies(&mut expected);
        sort_policies(&mut actual);
        if self.server.is_some_and(|server| new.appear_in(step, &server.parts.metadata.view())) {
            keep_positions(&mut expected);
            keep_positions(&mut actual);
            if new.has_created(step) {
                hide_stream_tag(&mut expected);
                hide_stream_tag(&mut actual);
            }
        }
        let differences = differences(&expected, &actual, self.volatile);
        ensure!(differences.is_empty(), "{}", differences.join("; "));
        Ok(())
    }

    fn root(&self) -> String {
        self.sandbox.root().display().to_string()
    }

    async fn request(&self, method: &str, path: &str, step: &Step) -> Result<Value> {
        let body = match &step.body {
            Value::Null => Vec::new(),
            Value::String(text) => match text.strip_prefix('@') {
                Some(file) => fs::read(self.sandbox.root().join(file))?,
                None => text.clone().into_bytes(),
            },
            json => serde_json::to_vec(json)?,
        };
        let client = Client::new();
        let mut request = client.request(method, self.server.context("no server")?.url(path)).body(body);
        for (name, value) in &step.headers {
            request = request.header(name, value);
        }
        let response = request.send().await?;
        let headers: BTreeMap<_, _> =
            response.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().ok())).collect();
        let body = match headers.get("content-type") {
            Some(Some("application/x-ndjson")) => parse_batch_results(&response.text())?,
            _ => response.json().unwrap_or_else(|_| response.text().into()),
        };
        Ok(json!({ "status": response.status.as_u16(), "headers": headers, "body": body }))
    }

    async fn command(&self, step: &Step) -> Result<Value> {
        let (args, file) = step.cli.split_once(" > ").unwrap_or((&step.cli, ""));
        let mut args = args.to_owned();
        let mut command = self.sandbox.command();
        if let Some([client, admin, _]) = self.server.map(Server::urls) {
            args = args.replace(URL, &client);
            command.env("HEADWATER_URL", client).env("HEADWATER_ADMIN_URL", admin);
        }
        let args = args.split(' ').map(|arg| arg.replace(ROOT, &self.root()));
        let output = command.args(args).envs(&step.env).output().await?;
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        let stdout = String::from_utf8(output.stdout)?;
        if !file.is_empty() {
            fs::write(self.sandbox.root().join(file), &stdout)?;
        }
        let json = serde_json::from_str::<Value>(&stdout).ok();
        Ok(json!({ "code": output.status.code(), "json": json, "stdout": stdout }))
    }
}
