//! `headwater policy deploy`: builds, tests, pushes, rehearses and activates a policy.

mod choice;
mod diff;
mod plan;

pub(crate) use choice::Choice;
pub(crate) use diff::diff;
pub(crate) use plan::Plan;

use super::activate::{Activation, ActivationFlags, Responses, rehearse_and_activate};
use super::files::{Source, check_rules, load};
use super::runner::Runner;
use super::scenarios::{self, Scenario};
use super::{build, manage};
use crate::client::{AdminClient, decode};
use crate::output::format::{sanitize, short_digest};
use crate::output::print_json;
use crate::paths;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use headwater_node_admin_api::policies::{Policy, PolicyList, PushQuery};
use headwater_node_admin_api::upgrade::UpgradeStatus;
use headwater_node_env::Env;
use headwater_node_metadata::decision::Config;
use headwater_node_metadata::version::V23;
use headwater_node_policy::is_builtin;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Arguments of `headwater policy deploy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DeployArgs {
    /// A project directory, a component, `builtin:NAME`, or a .toml file of rules.
    path: PathBuf,
    /// Policy name. Defaults to the name that the component has in the cluster, else to the one that it declares.
    #[arg(long)]
    name: Option<String>,
    /// Run this scenario file or directory, instead of `scenarios/` in the project or next to PATH. Can be repeated.
    #[arg(long, value_name = "FILE")]
    scenario: Vec<PathBuf>,
    /// Run no scenarios.
    #[arg(long, conflicts_with = "scenario")]
    no_scenarios: bool,
    /// Allow a component file whose running time a node cannot limit. `push --help` has the risks. What this command
    /// builds from source is always trusted.
    #[arg(long)]
    trusted: bool,
    #[command(flatten)]
    activation: ActivationFlags,
}

/// The result of each step that was reached, for `--json`.
#[derive(Default)]
struct Report {
    name: Option<String>,
    digest: Option<String>,
    scenarios: Option<Value>,
    plan: Option<Value>,
    responses: Responses,
    was_active: bool,
}

/// A component that has passed the offline steps.
pub(crate) struct Release {
    pub name: String,
    pub digest: String,
    /// Empty if it was chosen among those that the cluster stores.
    component: Vec<u8>,
    pub config: Option<Config>,
    is_trusted: bool,
    /// Whether it is known to read stream labels.
    reads_labels: bool,
}

pub(crate) async fn run(client: &AdminClient, env: &Env, args: &DeployArgs, as_json: bool) -> Result<()> {
    let mut report = Report::default();
    let result = deploy(client, env, args, &mut report, as_json).await;
    if as_json {
        print_json(&json!({
            "name": report.name,
            "digest": report.digest,
            "scenarios": report.scenarios,
            "plan": report.plan,
            "rehearsal": report.responses.rehearsal,
            "active": report.responses.active,
            "was_active": report.was_active,
            "error": result.as_ref().err().map(|error| crate::secrets::hide(&format!("{error:#}"))),
        }));
    }
    result
}

async fn deploy(
    client: &AdminClient,
    env: &Env,
    args: &DeployArgs,
    report: &mut Report,
    as_json: bool,
) -> Result<()> {
    let release = prepare(client, env, args, report).await?;
    let before = list(client).await?;
    warn_of_dropped_config(&before, &release);
    release.stage(client, &before, args.activation.dry_run).await?;

    let plan = plan::make(client, &before, &release).await;
    report.plan = Some(plan.json.clone());

    // By digest, because the name may select another job's upload by now.
    let policy = release.digest.clone();
    let config = release.config.as_ref().map(|config| config.text().to_owned());
    let activation = Activation { policy, config, flags: &args.activation, plan: Some(&plan) };
    let result = rehearse_and_activate(client, env, activation, &mut report.responses, as_json).await;
    let Some(active) = &report.responses.active else {
        release.withdraw(client, &before).await;
        result?;
        note!("dry run: {} was not activated", sanitize(&release.name));
        return Ok(());
    };
    report.was_active = active["activated_index"] == before.settings.version;
    if report.was_active {
        note!("this component and configuration were already active");
    }
    release.claim_name(client, &before).await;
    result
}

/// Builds, names and tests the policy. It only reads from the cluster.
async fn prepare(client: &AdminClient, env: &Env, args: &DeployArgs, report: &mut Report) -> Result<Release> {
    let source = Source::read(env, &args.path, args.activation.config.as_deref())?;
    let scenarios =
        if args.no_scenarios { Vec::new() } else { find_scenarios(env, &source, &args.scenario)? };
    // Before the build, so that a wrong URL or token is reported at once.
    let cluster = list(client).await?;
    build_and_test(env, &cluster, source, scenarios, args.name.as_deref(), args.trusted, report)
}

/// Builds, tests and uploads a policy, but does not activate it.
pub(super) async fn push(
    client: &AdminClient,
    env: &Env,
    cluster: &PolicyList,
    path: &Path,
    config_file: Option<&Path>,
) -> Result<Release> {
    let source = Source::read(env, path, config_file)?;
    let scenarios = find_scenarios(env, &source, &[])?;
    let release = build_and_test(env, cluster, source, scenarios, None, false, &mut Report::default())?;
    release.stage(client, cluster, false).await?;
    Ok(release)
}

fn build_and_test(
    env: &Env,
    cluster: &PolicyList,
    source: Source,
    mut scenarios: Vec<Scenario>,
    name: Option<&str>,
    trusted: bool,
    report: &mut Report,
) -> Result<Release> {
    let component = build::component_of(&source, env)?;
    let built = headwater_node_policy::digest_of(&component).to_string();
    let digest =
        stored_default(cluster, &built).map_or_else(|| built.clone(), |policy| policy.digest.clone());
    report.digest = Some(digest.clone());
    let is_trusted = trusted || source.is_code();
    if !is_trusted {
        headwater_node_policy::all_is_metered(&component)
            .with_context(|| format!("cannot load policy {}", source.path.display()))?;
    }
    let policy = load(env, &source, &component, "")?;
    check_rules(&source, &policy)?;
    let name = choose_name(name, stored(cluster, &digest), &policy.description().name)?;
    report.name = Some(name.clone());

    let is_update = stored(cluster, &cluster.active).is_some_and(|active| active.name == name);
    let inherited = if is_update { Config::new(&cluster.settings.config) } else { Config::default() };
    let configured = policy.without_console().trial(source.config.as_ref().unwrap_or(&inherited));
    let reads_labels = configured.is_ok_and(|trial| !trial.label_keys().is_empty());

    scenarios::keep_for(&mut scenarios, &policy.description().name);
    let runner = Runner {
        source: &source,
        component: &component,
        policy: &policy,
        inherited: Some(inherited),
        survive: None,
    };
    run_scenarios(&runner, &scenarios, report)?;

    let component = if digest == built { component } else { Vec::new() };
    Ok(Release { name, digest, component, config: source.config, is_trusted, reads_labels })
}

/// The cluster's own default policy, if `digest` is that of any release. They all decide alike, and the nodes of an
/// earlier release do not know a later one.
fn stored_default<'a>(list: &'a PolicyList, digest: &str) -> Option<&'a Policy> {
    if !is_builtin(digest) {
        return None;
    }
    let defaults = list.policies.iter().filter(|policy| is_builtin(&policy.digest));
    defaults.max_by_key(|policy| (policy.digest == list.active, policy.put_index))
}

fn find_scenarios(env: &Env, source: &Source, given: &[PathBuf]) -> Result<Vec<Scenario>> {
    let found = scenarios::find(env, source, given)?;
    if found.is_empty()
        && let Some(directory) = scenarios::default_directory(source)
    {
        note!("found no scenario files in {}/", sanitize(&directory.display().to_string()));
    }
    Ok(found)
}

/// Fails unless all cases pass.
fn run_scenarios(runner: &Runner<'_>, scenarios: &[Scenario], report: &mut Report) -> Result<()> {
    let results = runner.run(scenarios)?;
    for text in results.reports() {
        note!("{text}");
    }
    report.scenarios = Some(results.to_json());
    ensure!(
        results.passed(),
        "a scenario failed, so nothing was changed: correct the policy or the scenario, or select others with \
         --scenario"
    );
    Ok(())
}

async fn list(client: &AdminClient) -> Result<PolicyList> {
    decode(&client.get("/admin/policies").await?)
}

fn stored<'a>(list: &'a PolicyList, digest: &str) -> Option<&'a Policy> {
    list.policies.iter().find(|policy| policy.digest == digest)
}

/// Whether a stored component's name has a more recent upload.
fn is_superseded(list: &PolicyList, digest: &str) -> bool {
    let Some(policy) = stored(list, digest) else { return false };
    list.policies.iter().any(|other| other.name == policy.name && other.put_index > policy.put_index)
}

/// A cluster stores a component under only one name.
fn choose_name(requested: Option<&str>, stored: Option<&Policy>, declared: &str) -> Result<String> {
    match (requested, stored) {
        (Some(name), Some(stored)) if name != stored.name => {
            bail!("cannot deploy as {name}: the cluster has this component as {}; omit --name", stored.name)
        }
        (_, Some(stored)) => Ok(stored.name.clone()),
        (requested, None) => Ok(requested.unwrap_or(declared).to_owned()),
    }
}

/// An omitted configuration is kept only under the same name, and an inferred name may not be the one that was meant.
fn warn_of_dropped_config(list: &PolicyList, release: &Release) {
    let Some(active) = stored(list, &list.active) else { return };
    if active.name != release.name && release.config.is_none() && !list.settings.config.is_empty() {
        note!(
            "warning: {} does not inherit --config from {}, which has another name",
            sanitize(&release.name),
            sanitize(&active.name)
        );
    }
}

/// The server checks this too, but a node of 0.2.0 cannot tell that a policy reads labels.
async fn require_labels(client: &AdminClient) -> Result<()> {
    let UpgradeStatus { cluster_version, .. } = decode(&client.get("/admin/upgrade").await?)?;
    ensure!(
        cluster_version >= V23,
        "a policy that reads stream labels requires cluster version {V23}, but the cluster is at {cluster_version}: \
         upgrade all nodes and run `headwater upgrade finalize`"
    );
    Ok(())
}

impl Release {
    fn is_new(&self, before: &PolicyList) -> bool {
        !self.component.is_empty() && stored(before, &self.digest).is_none()
    }

    /// Uploads the component, unless the cluster has it.
    pub(crate) async fn stage(
        &self,
        client: &AdminClient,
        before: &PolicyList,
        temporary: bool,
    ) -> Result<()> {
        if self.reads_labels {
            require_labels(client).await?;
        }
        if self.is_new(before) { self.push(client, temporary).await } else { Ok(()) }
    }

    /// Removes an upload that was not activated. Otherwise a later `activate NAME` would select it.
    pub(crate) async fn withdraw(&self, client: &AdminClient, before: &PolicyList) {
        if self.is_new(before)
            && let Err(error) = client.delete(&paths::admin_policy(&self.digest)).await
        {
            note!("warning: cannot remove the upload {}: {error:#}", short_digest(&self.digest));
        }
    }

    /// A name selects its most recent upload, which should be the version that is now active.
    pub(crate) async fn claim_name(&self, client: &AdminClient, before: &PolicyList) {
        if !self.component.is_empty()
            && is_superseded(before, &self.digest)
            && let Err(error) = self.push(client, false).await
        {
            note!("warning: the policy is active, but its name still selects another version: {error:#}");
        }
    }

    async fn push(&self, client: &AdminClient, temporary: bool) -> Result<()> {
        let Release { name, component, is_trusted, .. } = self;
        let query = PushQuery { trusted: *is_trusted, temporary };
        let pushed = manage::upload(client, component.clone(), name, query, false).await;
        pushed.with_context(|| format!("cannot push the policy with --name {name}"))?;
        Ok(())
    }
}
