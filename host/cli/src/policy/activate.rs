//! `headwater policy activate`: rehearses, waits for compilation and activates.

use super::deploy::print_active;
use crate::client::{AdminClient, decode};
use crate::output::format::{cell, sanitize};
use crate::output::{out, print_json};
use crate::{compat, paths};
use anyhow::{Context, Result, ensure};
use clap::Args;
use headwater_env::Env;
use headwater_node_api::policies::{self, ActivateRequest, FailureMode, PolicyList};
use headwater_node_api::rehearsal::{FIRST_STEP, Rehearsal, RehearsalRequest};
use headwater_node_api::values::show_duration;
use http::{Method, StatusCode};
use serde_json::Value;
use std::io::{IsTerminal, stdin, stdout};
use std::path::PathBuf;
use std::time::Duration;

const COMPILATION_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Clone, Debug)]
pub struct ActivateArgs {
    /// Policy digest, digest prefix or name. A name selects its most recent upload.
    policy: String,
    /// Configuration file. Defaults to the active configuration if the active policy has the same name.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Whether the native rule decides or the stream is refused when the policy fails. Defaults to the
    /// active setting if the active policy has the same name, else to `fallback`.
    #[arg(long, value_name = "fallback|refuse")]
    on_failure: Option<FailureMode>,
    /// Roll back automatically after this many faults within a minute on any one node, or never if it is 0.
    /// Defaults to the active limit if the active policy has the same name and the failure mode is `fallback`.
    #[arg(long, value_name = "FAULTS")]
    rollback_after: Option<u32>,
    /// For this long, roll back if the policy refuses or fails to place a stream that the previous one would have
    /// placed. From 1s to 1d.
    #[arg(long, value_name = "TIME", value_parser = policies::probation)]
    probation: Option<Duration>,
    /// Rehearse the whole sample. Change nothing and exit with 1 if that fails. The default at a terminal.
    #[arg(long)]
    check: bool,
    /// Activate even if the rehearsal fails. Overrides --check.
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
    /// Only rehearse. With --check, the exit code has the verdict.
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(
    client: &AdminClient,
    env: &Env,
    args: ActivateArgs,
    config: Option<String>,
    as_json: bool,
) -> Result<()> {
    let ActivateArgs { policy, on_failure, rollback_after, check, force, dry_run, .. } = args;
    let probation = args.probation.map(show_duration);
    let mut request =
        ActivateRequest { digest: policy, rollback_after, config, on_failure, probation, check: false };
    let is_interactive = stdin().is_terminal() && stdout().is_terminal() && !as_json && !dry_run;
    let blocks = !force && (check || is_interactive);
    // The native rule is the last resort. It breaks nothing and must wait for nothing.
    if request.digest == "native" && !dry_run {
        return activate(client, &request, &[], as_json).await;
    }
    let (body, rehearsal) = match rehearse(client, env, &request, blocks || dry_run).await? {
        Attempt::Done(body, rehearsal) => (body, *rehearsal),
        Attempt::Unsupported(error) | Attempt::Failed(error) if dry_run || (check && !force) => {
            return Err(error);
        }
        Attempt::Failed(error) if blocks => return Err(error),
        Attempt::Unsupported(error) | Attempt::Failed(error) => {
            note!("warning: {error:#}");
            return activate(client, &request, &[], as_json).await;
        }
    };
    let is_blocked = blocks && !rehearsal.passed;
    match as_json {
        true if dry_run || is_blocked => print_json(&body),
        true if rehearsal.passed => {}
        false if dry_run => out!("{}", render(&rehearsal)),
        _ => note!("{}", render(&rehearsal)),
    }
    let active = sanitize(&rehearsal.active);
    ensure!(
        !is_blocked || !rehearsal.regressions.is_empty(),
        "nothing was changed, and {active} is still active: this node's release cannot finish a rehearsal; \
         upgrade it, or activate with --force"
    );
    ensure!(
        !is_blocked,
        "nothing was changed, and {active} is still active: correct the policy, or activate it with --force"
    );
    if dry_run {
        return Ok(());
    }
    if !rehearsal.passed && !force {
        note!("activating anyway; pass --check to stop here");
    }
    // The name may select another upload by now.
    request.digest = rehearsal.digest;
    wait_for_compilation(client, env, &request.digest)
        .await
        .with_context(|| format!("{active} is still active"))?;
    activate(client, &request, &rehearsal.warnings, as_json).await
}

enum Attempt {
    Done(Value, Box<Rehearsal>),
    /// The node's release has no rehearsals.
    Unsupported(anyhow::Error),
    /// There is no verdict, but an activation may still succeed.
    Failed(anyhow::Error),
}

/// Runs the first step, or all of them. Fails if the activation would fail in the same way.
async fn rehearse(
    client: &AdminClient,
    env: &Env,
    request: &ActivateRequest,
    all_steps: bool,
) -> Result<Attempt> {
    let path = format!("{}/rehearse", paths::admin_policy(&request.digest));
    let body = RehearsalRequest { config: request.config.clone(), on_failure: request.on_failure };
    // The path exists if it rejects the method. After a POST, 404 could also mean an unknown policy.
    if client.request(Method::GET, &path, Default::default()).await?.status == StatusCode::NOT_FOUND {
        // Explains a wrong URL.
        client.get("/admin/policies").await?;
        return Ok(Attempt::Unsupported(anyhow::anyhow!("cannot rehearse: the node runs an older release")));
    }
    let (mut path, mut previous) = (format!("{path}?step={FIRST_STEP}"), None);
    loop {
        let (status, result) = with_progress(env, client.try_submit(&path, &body)).await?;
        let mut response = match result {
            Err(error) if status == StatusCode::CONFLICT || status.is_server_error() => {
                return Ok(Attempt::Failed(error.context("cannot rehearse")));
            }
            result => result?,
        };
        let mut rehearsal: Rehearsal = decode(&response)?;
        if let Some(previous) = previous {
            rehearsal.keep_gaps(previous);
        }
        rehearsal.passed &= !compat::was_cut_short(&rehearsal);
        let Some(step) = rehearsal.next_step.as_ref().filter(|_| all_steps) else {
            response["passed"] = rehearsal.passed.into();
            response["gaps"] = rehearsal.gaps.clone().into();
            return Ok(Attempt::Done(response, Box::new(rehearsal)));
        };
        let tried = rehearsal.streams + rehearsal.requests;
        note!("rehearsing: {tried} of {} sampled streams and requests", tried + rehearsal.remaining);
        // The name may select another upload by now.
        path = format!("{}/rehearse?step={step}", paths::admin_policy(&rehearsal.digest));
        previous = Some(rehearsal);
    }
}

async fn with_progress<T>(env: &Env, rehearsal: impl Future<Output = T>) -> T {
    let (mut rehearsal, mut waited) = (std::pin::pin!(rehearsal), Duration::ZERO);
    loop {
        tokio::select! {
            biased;
            result = &mut rehearsal => return result,
            () = env.clock.sleep(PROGRESS_INTERVAL) => waited += PROGRESS_INTERVAL,
        }
        note!("compiling and rehearsing the policy ({} s)", waited.as_secs());
    }
}

/// Waits for the nodes that respond. The activation reports any others.
async fn wait_for_compilation(client: &AdminClient, env: &Env, digest: &str) -> Result<()> {
    let (start, mut next_report) = (env.clock.monotonic(), Duration::ZERO);
    loop {
        let list: PolicyList = decode(&client.poll("/admin/policies").await?)?;
        let pending = list.policies.iter().find(|it| it.digest == digest && !it.pending_on.is_empty());
        // Reconfiguring the active policy is a repair, which waits for no other node.
        let Some(policy) = pending.filter(|_| list.active != digest) else { return Ok(()) };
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
    as_json: bool,
) -> Result<()> {
    let body = client.submit("/admin/policies/activate", request).await?;
    print_active(&body, shown, as_json)?;
    if request.probation.is_some() && body["settings"]["probation_until_ms"].is_null() {
        note!("warning: not on probation, because the policy was already active with these settings");
    }
    Ok(())
}

fn render(rehearsal: &Rehearsal) -> String {
    let Rehearsal { passed, summary, regressions, causes, warnings, gaps, .. } = rehearsal;
    let verdict = match regressions.is_empty() {
        true if *passed => "passed",
        true => "cut short",
        false => "failed",
    };
    let mut lines = vec![format!("rehearsal {verdict}: {summary}")];
    let examples = regressions.iter().flat_map(|regression| &regression.examples);
    lines.extend(examples.map(|example| format!("  {}: {}", example.input, example.reason)));
    for (label, texts) in [("likely cause", causes), ("warning", warnings), ("incomplete", gaps)] {
        lines.extend(texts.iter().map(|text| format!("{label}: {text}")));
    }
    lines.iter().map(|line| sanitize(line)).collect::<Vec<_>>().join("\n")
}
