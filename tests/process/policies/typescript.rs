//! Builds policies with `jco`. Compiling one takes seconds, so a single component serves all cases.

use anyhow::{Context, Result, ensure};
use headwater_harness::{placed_stream, run};
use headwater_node_env::Env;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::scenario::Suite;
use headwater_node_policy::{Loaded, check};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");
/// What `npm install` creates from the template's lock file.
const NODE_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/sdk-typescript/node_modules");

/// Replaces `place` in the template's definition.
const ADDITIONS: &str = r#"
  place(input, config) {
    const { name, context } = input
    console.log("placing %s", name, { first: input.candidates.slice(0, 1).map((node) => node.id) })
    if (name === "/nested") {
      const zones = input.candidates
        .map((node) => node.labels.rack as string)
        .map((rack) => rack.toUpperCase())
      return { reason: zones.join() }
    }
    if (typeof File === "function" && input instanceof File) return { reason: "a file" }
    while (name === "/noisy") console.log("once more")
    if (name === "/untyped") return JSON.parse("{}") as Verdict
    if (name === "/throw") throw new RangeError("no room for café")
    if (name === "/random") return { reason: String(Math.random()) }
    if (name === "/date") return { reason: new Date().toISOString() }
    while (name === "/loop") hash(name)
    if (name === "/rooms/echo/1") {
      return { reason: JSON.stringify([context?.cause, context?.group, context?.nodes.map((node) => node.labels)]) }
    }
    if (name === "/labelled") return { refuse: JSON.stringify(input.streamLabels) }
    return place(input, config)
  },
  labelKeys: ({ zone }) => (zone === "labels" ? { place: ["plan"], route: ["status"] } : {}),
  report({ zone }) {
    if (zone !== "nowhere") return {}
    const routes = [{ line: 1, path: "/", operations: ["append" as const], rejects: true }]
    return { routes, errors: [{ line: 1, message: "no such zone" }] }
  },
  headers: ["User-Agent"],
  route({ operation, here, owner, request, streamLabels }) {
    if (streamLabels?.status) return { reject: 403, reason: JSON.stringify(streamLabels) }
    console.warn(operation)
    const agent = request?.headers["User-Agent"]
    if (agent === "robot" && agent === request?.headers["user-agent"]) return { reject: 403, reason: agent }
    if (here === 9) throw new Error("no route")
    return owner === undefined || owner === here ? "here" : { redirect: owner }
  },
})"#;

const MISTAKES: &str = r#"
nodes = [{ id = 9 }]
place = [
  { name = "endless", stream = "/noisy", expect = "any" },
  { name = "nested", stream = "/nested", expect = "any" },
]
route = [{ name = "route", here = 9, operation = "tail", ownership = "unplaced", expect = "any" }]
"#;

const IN_ZONE: &str = r#"
nodes = [{ id = 1 }, { id = 2, labels = { zone = "ZONE" } }]
place = [{ name = "in the zone", stream = "/rooms/a/chat", expect = 2 }]
"#;

const LABELLED: &str = r#"
config = '{ "zone": "labels" }'
nodes = [{ id = 1 }]

[[place]]
name = "placement sees its labels"
stream = "/labelled"
stream-labels = { plan = "pro", status = "suspended" }
expect = "refused"
reason = '{"plan":"pro"}'

[[route]]
name = "routing sees its labels"
here = 1
operation = "append"
ownership = "unplaced"
stream-labels = { plan = "pro", status = "suspended" }
expect = { reject = 403 }
reason = '{"status":"suspended"}'

[[route]]
name = "the next call does not"
here = 1
operation = "append"
ownership = "unplaced"
expect = "here"
"#;

const UNSUPPORTED: &str = r#"
const names = ["é", "b"].sort((a, b) => a.localeCompare(b))
export const configuration = { prepare: (text) => new URL(text).URL, load: () => names.map(structuredClone) }
export const placement = { place: () => new Intl.Collator() }
export const about = { describe: () => typeof URLSearchParams === "function" && new URLSearchParams() }
export const routing = { route: ({ Request }) => Request, routeRequest: (it) => it instanceof File }
"#;

/// Returns the output of a command that exits with `code`.
fn output(command: &mut Command, code: i32) -> Result<String> {
    let output = command.output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{command:?}: {text}");
    Ok(text)
}

fn build(project: &Path) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["policy", "build"]).current_dir(project);
    command
}

fn new_project(parent: &Path) -> Result<PathBuf> {
    let new = ["policy", "new", "rooms", "--language", "typescript"];
    output(Command::new(BINARY).args(new).current_dir(parent), 0)?;
    Ok(parent.join("rooms"))
}

fn replace(file: &Path, from: &str, to: &str) -> Result<()> {
    let text = fs::read_to_string(file)?;
    ensure!(text.contains(from), "{} lacks {from}", file.display());
    Ok(fs::write(file, text.replace(from, to))?)
}

/// Where `code` is in the policy's source.
fn location(project: &Path, code: &str) -> Result<String> {
    let source = fs::read_to_string(project.join("src/policy.ts"))?;
    let index = source.lines().position(|line| line.contains(code)).with_context(|| code.to_owned())?;
    Ok(format!("(src/policy.ts:{})", index + 1))
}

/// Runs an exported exception and other mistakes with `policy test`.
fn debug_offline(project: &Path) -> Result<()> {
    fs::write(project.join("mistakes.toml"), MISTAKES)?;
    let test = ["policy", "test", "rooms.wasm", "mistakes.toml", "exported.toml"];
    let report = output(Command::new(BINARY).args(test).current_dir(project), 1)?;
    for expected in [
        "[place /throw] placing /throw { first: [1] }".to_owned(),
        format!("uncaught exception in place {}: RangeError", location(project, "new RangeError")?),
        format!("{}: TypeError", location(project, "rack.toUpperCase")?),
        "[place /nested]     at place (src/policy.ts:".to_owned(),
        "[place /noisy] once more\n[place /noisy] (output stops at the limit".to_owned(),
        "[route] tail".to_owned(),
        format!("in route {}: Error: no route", location(project, "no route")?),
    ] {
        ensure!(report.contains(&expected), "no {expected:?} in {report}");
    }
    Ok(())
}

/// What `policy check --nodes 30` and `policy test` do. In this process they share one compilation.
fn check_offline(project: &Path) -> Result<()> {
    let component = fs::read(project.join("rooms.wasm"))?;
    check(&component, None, 30, None, &*Env::real().clock)?;
    let suite = Suite::parse(&fs::read_to_string(project.join("scenarios/basic.toml"))?)?;
    let outcomes = suite.run(&Loaded::new(&component, None)?.trial(&suite.config())?)?;
    ensure!(outcomes.len() == 5 && outcomes.iter().all(|outcome| outcome.passed()), "{outcomes:?}");

    let suite = Suite::parse(LABELLED)?;
    let outcomes = suite.run(&Loaded::new(&component, None)?.trial(&suite.config())?)?;
    ensure!(outcomes.iter().all(|outcome| outcome.passed()), "{outcomes:?}");
    check_loading(&component)
}

/// Both of the SDK's encodings preserve the text, and padding costs little fuel.
fn check_loading(component: &[u8]) -> Result<()> {
    const PADDING: u64 = 48_000;
    let padded = |zone: &str| {
        Config::new(format!(r#"{{ {}"zone": "{zone}" }}"#, " ".repeat(PADDING as usize)).as_str())
    };
    let policy = Loaded::new(component, None)?;
    for zone in ["zürich", "東京🗼"] {
        let suite = Suite::parse(&IN_ZONE.replace("ZONE", zone))?;
        let outcomes = suite.run(&policy.trial(&padded(zone))?)?;
        ensure!(outcomes[0].passed(), "{outcomes:?}");
    }
    let (_, cost) = check(component, Some(&padded("eu")), 1, None, &*Env::real().clock)?;
    let per_byte = cost.context("no cost was measured")?.load_fuel / PADDING;
    ensure!((1..200).contains(&per_byte), "loading takes {per_byte} fuel per byte");
    Ok(())
}

/// Builds a copy of the project at another depth, with its dependencies in a parent directory.
fn rebuild_elsewhere(project: &Path) -> Result<()> {
    let temporary = tempfile::tempdir()?;
    std::os::unix::fs::symlink(NODE_MODULES, temporary.path().join("node_modules"))?;
    let parent = temporary.path().join("another checkout");
    fs::create_dir(&parent)?;
    let copy = new_project(&parent)?;
    fs::copy(project.join("src/policy.ts"), copy.join("src/policy.ts"))?;
    let report = output(build(&copy).env("TZ", "Asia/Tokyo"), 0)?;
    let digest = headwater_node_policy::digest_of(&fs::read(project.join("rooms.wasm"))?).to_string();
    ensure!(report.contains(&digest), "the first build was {digest}, but the second is {report}");
    Ok(())
}

#[test]
fn the_template_builds_and_places_streams() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let project = new_project(temporary.path())?;
    std::os::unix::fs::symlink(NODE_MODULES, project.join("node_modules"))?;
    let unit_tests = output(Command::new("npm").arg("test").current_dir(&project), 0)?;
    ensure!(unit_tests.contains("pass 4"), "{unit_tests}");
    replace(&project.join("src/policy.ts"), "\n  place,\n})", ADDITIONS)?;
    replace(&project.join("src/policy.ts"), "{ labels: true }", "{ labels: true, request: true }")?;
    output(&mut build(&project), 0)?;
    std::thread::scope(|scope| {
        let offline = scope.spawn(|| check_offline(&project));
        let rebuild = scope.spawn(|| rebuild_elsewhere(&project));
        run(decide_on_nodes(&project));
        rebuild.join().ok().context("the second build panicked")??;
        offline.join().ok().context("the offline checks panicked")?
    })?;
    run(start_with_policy(&project));
    debug_offline(&project)
}

async fn decide_on_nodes(project: &Path) -> Result<()> {
    let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
    let node = cluster.node(1);
    node.admin().set_node(2, &serde_json::json!({ "labels": { "zone": "eu" } })).await?;
    let [component, config] =
        ["rooms.wasm", "zone.json"].map(|name| project.join(name).display().to_string());
    fs::write(&config, r#"{ "zone": "eu" }"#)?;

    let untrusted = node.try_command(&["policy", "push", &component, "--name", "rooms"]).await?;
    ensure!(String::from_utf8(untrusted.stderr)?.contains("--trusted"));
    let untrusted = node.try_command(&["policy", "deploy", &component]).await?;
    ensure!(String::from_utf8(untrusted.stderr)?.contains("--trusted"));
    let source = project.display().to_string();
    node.command(&["policy", "deploy", &source, "--config", &config, "--on-failure", "fallback"]).await?;

    fs::write(&config, r#"{ "zone": "nowhere" }"#)?;
    let reported = node.try_command(&["policy", "activate", "rooms", "--config", &config]).await?;
    let reported = String::from_utf8(reported.stderr)?;
    ensure!(reported.contains("no such zone"), "{reported}");

    let mut pull = Command::new(BINARY);
    pull.args(["policy", "pull", "--admin", node.admin().base()]).current_dir(cluster.dir());
    let pulled = output(&mut pull, 0)?;
    ensure!(pulled.contains("--config rooms.config --on-failure fallback --trusted`"), "{pulled}");

    for stream in ["/rooms/a/chat", "/rooms/a/presence", "/rooms/b/chat", "/rooms/c/chat"] {
        ensure!(placed_stream(&cluster, node, stream).await? == 2, "{stream} is outside the zone");
    }
    let robot = cluster.client().get(node.url("/rooms/a/chat")).header("user-agent", "robot");
    robot.send().await?.expect(403)?;
    let thrown = format!("in place {}: RangeError: no room for café", location(project, "new RangeError")?);
    for (stream, reason) in [
        ("/rooms/d/chat", "room /rooms/d in zone eu"),
        ("/rooms/echo/1", r#"["write",{"prefix":"/rooms/echo","streams":0},[{},{"zone":"eu"}]]"#),
        ("/throw", &thrown),
        ("/untyped", "reason is not a string"),
        ("/random", "Math.random() is unavailable"),
        ("/date", "new Date() is unavailable"),
        ("/loop", "--fuel` (now 16, at most 64)"),
    ] {
        placed_stream(&cluster, node, stream).await?;
        let explained = cluster.node(2).command(&["explain", stream]).await?;
        ensure!(explained.contains(reason) && !explained.contains("placing"), "{explained}");
    }
    let log = node.command(&["policy", "log", "--failures"]).await?;
    ensure!(log.contains("no room for café") && log.contains("`place` needs more than"), "{log}");
    fs::write(project.join("exported.toml"), node.command(&["explain", "/throw", "--export"]).await?)?;
    cluster.same_state().await?;
    Ok(())
}

/// After `decide_on_nodes`, so that the test run has the compiled code.
async fn start_with_policy(project: &Path) -> Result<()> {
    let component = project.join("rooms.wasm").display().to_string();
    let builder = headwater_harness::cluster!().nodes(1).slow_eviction();
    let cluster = builder.arg("--initial-policy", &component).start().await?;
    placed_stream(&cluster, cluster.node(1), "/rooms/a/chat").await?;
    let explained = cluster.node(1).command(&["explain", "/rooms/a/chat"]).await?;
    ensure!(explained.contains("room /rooms/a in zone none"), "{explained}");
    Ok(())
}

#[test]
fn build_errors_name_the_remedy() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let project = new_project(temporary.path())?;
    let fails = |command: &mut Command, expected: &str| -> Result<()> {
        let error = output(command, 1)?;
        ensure!(error.contains(expected), "{error}");
        Ok(())
    };
    fails(build(&project).env("PATH", temporary.path()), "needs Node.js")?;
    fails(&mut build(&project), "run `npm install` in")?;

    std::os::unix::fs::symlink(NODE_MODULES, project.join("node_modules"))?;
    fs::write(project.join("empty.js"), "export const other = 1")?;
    fails(build(&project).arg("empty.js"), "does not export configuration.prepare")?;

    fs::write(project.join("node.js"), UNSUPPORTED)?;
    fs::remove_file(project.join("tsconfig.json"))?;
    replace(&project.join("package.json"), "src/policy.ts", "node.js")?;
    // Only a package with `headwater.strict` fails.
    for report in [output(&mut build(&project), 1)?, output(build(&project).arg("node.js"), 0)?] {
        let found = ["2: localeCompare ", "3: URL ", "3: structuredClone ", "4: Intl ", "6: File "];
        ensure!(found.iter().all(|it| report.contains(&format!("node.js:{it}"))), "{report}");
        ensure!(!report.contains("URLSearchParams") && !report.contains("Request"), "{report}");
    }

    let dependency = temporary.path().join("node_modules/machine");
    fs::create_dir_all(&dependency)?;
    fs::write(dependency.join("index.js"), "export { hostname } from 'node:os'")?;
    let source = format!("import {{ hostname }} from 'machine'\nexport const name = hostname{UNSUPPORTED}");
    fs::write(project.join("host.js"), source)?;
    fails(build(&project).arg("host.js"), "the package machine (index.js) imports node:os\nA policy has no")?;

    replace(&project.join("package.json"), "\"fuel\": 16", "\"fuel\": 65")?;
    fails(&mut build(&project), "from 1 to 64")
}
