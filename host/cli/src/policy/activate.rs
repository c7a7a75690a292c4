//! `headwater policy activate`: rehearses, waits for compilation and activates.

use super::deploy::Plan;
use super::manage::print_active;
use crate::client::{AdminClient, decode};
use crate::output::format::{cell, sanitize};
use crate::output::{out, print_json};
use crate::rehearsal::{self, PROGRESS_INTERVAL, outages, render};
use anyhow::{Context, Result, ensure};
use clap::Args;
use headwater_node_admin_api::outages::Survive;
use headwater_node_admin_api::policies::{self, ActivateRequest, FailureMode, PolicyList};
use headwater_node_admin_api::rehearsal::Rehearsal;
use headwater_node_admin_api::values::show_duration;
use headwater_node_env::Env;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

const COMPILATION_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Clone, Debug)]
pub(crate) struct ActivateArgs {
    /// Policy digest, digest prefix or name. A name selects its most recent upload.
    policy: String,
    #[command(flatten)]
    pub flags: ActivationFlags,
    /// Change nothing and exit with 1 if the rehearsal fails. This is the default.
    #[arg(long)]
    check: bool,
}

/// The flags that `activate` and `deploy` share.
#[derive(Args, Clone, Debug)]
pub(crate) struct ActivationFlags {
    /// Configuration file. Defaults to the active configuration if the active policy has the same name.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Whether the native rule decides or the stream is refused when the policy fails. The default is `refuse`. A
    /// policy on interface 0.2.0 keeps the mode of the active policy with its name, and otherwise gets `fallback`.
    #[arg(long, value_name = "fallback|refuse")]
    pub on_failure: Option<FailureMode>,
    /// Roll back automatically after this many faults within a minute on any one node, or never if it is 0. It needs
    /// `--on-failure fallback`, and then defaults to the active limit if the active policy has the same name.
    #[arg(long, value_name = "FAULTS")]
    rollback_after: Option<u32>,
    /// For this long, roll back if the policy refuses or fails to place a stream that the previous one would have
    /// placed. From 1s to 1d.
    #[arg(long, value_name = "TIME", value_parser = policies::probation)]
    probation: Option<Duration>,
    /// Fail the rehearsal, and change nothing, if the loss of any node would leave a stream without one. With `zone`,
    /// the same goes for any zone.
    #[arg(long, value_name = "node|zone")]
    pub survive: Option<Survive>,
    /// Write a stream that an outage would leave without a node to this file, as a scenario for `policy test`.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Accept that the policy admits requests or permits nodes that the active one does not. Anything else still fails
    /// the rehearsal.
    #[arg(long)]
    allow_looser: bool,
    /// Activate even if the rehearsal fails.
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
    /// Rehearse, but do not activate.
    #[arg(long)]
    pub dry_run: bool,
}

/// A policy to rehearse and activate.
pub(crate) struct Activation<'a> {
    /// A digest, a digest prefix or a name.
    pub policy: String,
    pub config: Option<String>,
    pub flags: &'a ActivationFlags,
    /// Printed after the verdict.
    pub plan: Option<&'a Plan>,
}

/// The cluster's responses, for `--json`. They are filled in as far as the activation gets.
#[derive(Default)]
pub(crate) struct Responses {
    pub rehearsal: Option<Value>,
    pub active: Option<Value>,
    is_blocked: bool,
}

pub(crate) async fn run(
    client: &AdminClient,
    env: &Env,
    args: ActivateArgs,
    config: Option<String>,
    as_json: bool,
) -> Result<()> {
    let activation = Activation { policy: args.policy, config, flags: &args.flags, plan: None };
    let mut responses = Responses::default();
    let result = rehearse_and_activate(client, env, activation, &mut responses, as_json).await;
    let ends_with_rehearsal = args.flags.dry_run || responses.is_blocked;
    let last = if ends_with_rehearsal { responses.rehearsal } else { responses.active };
    if as_json && let Some(body) = last {
        print_json(&body);
    }
    result
}

/// With `as_json`, it leaves stdout to the caller.
pub(crate) async fn rehearse_and_activate(
    client: &AdminClient,
    env: &Env,
    activation: Activation<'_>,
    responses: &mut Responses,
    as_json: bool,
) -> Result<()> {
    let Activation { policy, config, flags, plan } = activation;
    let ActivationFlags { on_failure, rollback_after, survive, allow_looser, force, dry_run, .. } = *flags;
    let probation = flags.probation.map(show_duration);
    let mut request = ActivateRequest {
        digest: policy,
        rollback_after,
        config,
        on_failure,
        probation,
        // The rehearsal runs from here, in steps that show their progress.
        check: Some(false),
        ..ActivateRequest::default()
    };

    // The native rule is the last resort, and must wait for nothing.
    if request.digest == "native" && !dry_run && survive.is_none() {
        return activate(client, &request, &[], responses, as_json).await;
    }

    let all_steps = !force || flags.export.is_some();
    let trial = ActivateRequest { allow_looser, survive, ..request.clone() };
    let Some((body, rehearsal)) = rehearsal::run_activation(client, env, trial, force, all_steps).await?
    else {
        return activate(client, &request, &[], responses, as_json).await;
    };

    let is_blocked = !force && !rehearsal.passed;
    responses.rehearsal = Some(body);
    responses.is_blocked = is_blocked;

    match as_json {
        true if dry_run || is_blocked || rehearsal.passed => {}
        false if dry_run => out!("{}", render(&rehearsal)),
        _ => note!("{}", render(&rehearsal)),
    }
    match plan.filter(|_| !as_json).map(|plan| plan.text(&rehearsal)) {
        Some(plan) if dry_run => out!("{plan}"),
        Some(plan) => note!("{plan}"),
        None => {}
    }
    if flags.probation.is_some()
        && let Some(warning) = outages::probation_warning(&rehearsal)
    {
        note!("warning: {warning}");
    }
    if let Some(file) = &flags.export {
        export(env, &rehearsal, file)?;
    }

    let active = sanitize(&rehearsal.active);
    ensure!(!is_blocked, "nothing was changed, and {active} is still active: {}", remedy(&rehearsal));
    if dry_run {
        return Ok(());
    }

    // A plan is older than its rehearsal.
    request.replaces = plan.map(|plan| plan.active_version).or(rehearsal.active_version);
    request.replaces_nodes = rehearsal.active_nodes;
    // The name may select another upload by now.
    request.digest = rehearsal.digest;
    wait_for_compilation(client, env, &request.digest)
        .await
        .with_context(|| format!("{active} is still active"))?;
    activate(client, &request, &rehearsal.warnings, responses, as_json).await
}

fn remedy(rehearsal: &Rehearsal) -> &'static str {
    if rehearsal.regressions.iter().all(|regression| regression.kind.is_lift()) {
        "keep those rules, or lift them with --allow-looser"
    } else {
        "correct the policy, or activate it anyway with --force"
    }
}

fn export(env: &Env, rehearsal: &Rehearsal, file: &Path) -> Result<()> {
    let name = file.display();
    let Some(scenario) = &rehearsal.scenario else {
        note!("{name} was not written: the rehearsal found no outage to export");
        return Ok(());
    };
    let existing = env.disk.read(file).unwrap_or_default();
    let is_export = existing.starts_with(b"about = ")
        && String::from_utf8_lossy(&existing).contains("A placement after the loss of ");
    ensure!(
        existing.is_empty() || is_export,
        "cannot export to {name}: it exists and is not an earlier export, so nothing was changed; choose another file"
    );
    env.disk
        .write_atomic(file, scenario.as_bytes())
        .with_context(|| format!("cannot write {name}, so nothing was changed"))?;
    note!("wrote {name}; repeat that outage with `headwater policy test PATH {name}`");
    Ok(())
}

/// Waits for the nodes that respond. The activation reports any others. `reference` is a name or starts a digest.
pub(crate) async fn wait_for_compilation(client: &AdminClient, env: &Env, reference: &str) -> Result<()> {
    let start = env.clock.monotonic();
    let mut next_report = Duration::ZERO;
    loop {
        let list: PolicyList = decode(&client.poll("/admin/policies").await?)?;
        let named = list.policies.iter().filter(|it| it.name == reference).max_by_key(|it| it.put_index);
        let policy = named.or_else(|| list.policies.iter().find(|it| it.digest.starts_with(reference)));
        // Reconfiguring the active policy is a repair, which waits for no other node.
        let Some(policy) = policy.filter(|it| !it.pending_on.is_empty() && it.digest != list.active) else {
            return Ok(());
        };
        let nodes = format!(
            "node{} {}",
            if policy.pending_on.len() == 1 { "" } else { "s" },
            cell(&policy.pending_on)
        );
        let waited = env.clock.monotonic().saturating_sub(start);
        ensure!(
            waited < COMPILATION_TIMEOUT,
            "timed out waiting for {nodes} to compile the policy; the log there has the cause"
        );
        if waited >= next_report {
            note!("waiting for {nodes} to compile the policy ({} s)", waited.as_secs());
            next_report = waited + PROGRESS_INTERVAL;
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

/// `shown` are the warnings that were printed already.
async fn activate(
    client: &AdminClient,
    request: &ActivateRequest,
    shown: &[String],
    responses: &mut Responses,
    as_json: bool,
) -> Result<()> {
    let body = client.submit("/admin/policies/activate", request).await?;
    if !as_json {
        print_active(&body, shown, false)?;
    }
    if request.probation.is_some() && body["settings"]["probation_until_ms"].is_null() {
        note!("warning: not on probation, because the policy was already active with these settings");
    }
    responses.active = Some(body);
    Ok(())
}
