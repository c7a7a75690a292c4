//! Runs a rehearsal in steps and formats its result, for activations, changes of nodes and `doctor --survive`.

pub(crate) mod outages;
pub(crate) mod survival;

use crate::client::{AdminClient, decode};
use crate::output::format::sanitize;
use crate::paths;
use anyhow::Result;
use headwater_node_admin_api::policies::{ActivateRequest, PolicyList};
use headwater_node_admin_api::rehearsal::{FIRST_STEP, RegressionKind, Rehearsal, RehearsalRequest};
use headwater_node_env::Env;
use http::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

enum Attempt {
    Done(Value, Box<Rehearsal>),
    /// There is no verdict, but an activation may still succeed.
    Failed(anyhow::Error),
}

/// Runs the first step, or all of them. Fails if the activation would fail in the same way.
async fn run(
    client: &AdminClient,
    env: &Env,
    policy: &str,
    request: &RehearsalRequest,
    all_steps: bool,
) -> Result<Attempt> {
    let mut path = format!("{}/rehearse?step={FIRST_STEP}", paths::admin_policy(policy));
    let mut previous = None;
    loop {
        let (status, result) = with_progress(env, client.try_submit(&path, request)).await?;
        let mut response = match result {
            Err(error) if status == StatusCode::CONFLICT || status.is_server_error() => {
                return Ok(Attempt::Failed(error.context("cannot rehearse")));
            }
            result => result?,
        };

        let mut rehearsal: Rehearsal = decode(&response)?;
        if let Some(previous) = previous {
            rehearsal.include(previous);
        }

        let Some(step) = rehearsal.next_step.as_ref().filter(|_| all_steps) else {
            response["passed"] = rehearsal.passed.into();
            response["gaps"] = rehearsal.gaps.clone().into();
            response["warnings"] = rehearsal.warnings.clone().into();
            response["lifted"] = rehearsal.lifted.clone().into();
            response["stream_groups"] = json!(rehearsal.stream_groups);
            response["evacuation"] = json!(rehearsal.evacuation);
            response["active_version"] = rehearsal.active_version.into();
            response["active_nodes"] = json!(rehearsal.active_nodes);
            response["difference"] = json!(rehearsal.difference);
            response["outages"] = json!(rehearsal.outages);
            response["scenario"] = json!(rehearsal.scenario);
            return Ok(Attempt::Done(response, Box::new(rehearsal)));
        };

        let tried = rehearsal.streams + rehearsal.requests;
        note!("rehearsing: {tried} of {} sampled streams and requests", tried + rehearsal.remaining);
        // The name may select another upload by now.
        path = format!("{}/rehearse?step={step}", paths::admin_policy(&rehearsal.digest));
        previous = Some(rehearsal);
    }
}

/// Like [`run`] for an activation. With `force`, the lack of a verdict is only a warning.
pub(crate) async fn run_activation(
    client: &AdminClient,
    env: &Env,
    activation: ActivateRequest,
    force: bool,
    all_steps: bool,
) -> Result<Option<(Value, Rehearsal)>> {
    let ActivateRequest { digest, config, on_failure, rollback_after, nodes, allow_looser, survive, .. } =
        activation;
    let request = RehearsalRequest {
        config,
        on_failure,
        rollback_after,
        nodes,
        allow_looser,
        survive,
        ..Default::default()
    };

    match run(client, env, &digest, &request, all_steps).await? {
        Attempt::Done(body, rehearsal) => Ok(Some((body, *rehearsal))),
        Attempt::Failed(error) if force => {
            note!("warning: {error:#}");
            Ok(None)
        }
        Attempt::Failed(error) => Err(error),
    }
}

/// Like [`run`] for the active policy, and fails without a result.
pub(crate) async fn run_active(
    client: &AdminClient,
    env: &Env,
    request: &RehearsalRequest,
    all_steps: bool,
) -> Result<Rehearsal> {
    let PolicyList { active, settings, .. } = decode(&client.get("/admin/policies").await?)?;
    // Otherwise it would be tried with the mode that an activation would give it.
    let on_failure = request.survive.map(|_| settings.on_failure);
    match run(client, env, &active, &RehearsalRequest { on_failure, ..request.clone() }, all_steps).await? {
        Attempt::Done(_, rehearsal) => Ok(*rehearsal),
        Attempt::Failed(error) => Err(error),
    }
}

async fn with_progress<T>(env: &Env, rehearsal: impl Future<Output = T>) -> T {
    let mut rehearsal = std::pin::pin!(rehearsal);
    let mut waited = Duration::ZERO;
    loop {
        tokio::select! {
            biased;
            result = &mut rehearsal => return result,
            () = env.clock.sleep(PROGRESS_INTERVAL) => waited += PROGRESS_INTERVAL,
        }
        note!("compiling and rehearsing the policy ({} s)", waited.as_secs());
    }
}

pub(crate) fn render(rehearsal: &Rehearsal) -> String {
    let Rehearsal { passed, summary, regressions, lockouts, causes, warnings, gaps, caveats, .. } = rehearsal;
    let verdict = match regressions.is_empty() {
        true if *passed => "passed",
        true => "cut short",
        false => "failed",
    };
    let mut lines = vec![format!("rehearsal {verdict}: {summary}")];
    lines.extend(lockouts.iter().map(|lockout| format!("  {lockout}")));

    let fails_by_lifts = regressions.iter().any(|regression| regression.kind.is_lift());
    if fails_by_lifts {
        lines.extend(rehearsal.lifted.iter().map(|lift| format!("  {lift}")));
    }
    let examples =
        regressions.iter().filter(|it| !it.kind.is_lift()).flat_map(|regression| &regression.examples);
    lines.extend(examples.map(|example| format!("  {}: {}", example.input, example.reason)));
    if let Some(difference) = &rehearsal.difference {
        for (label, changes) in [("requests", &difference.requests), ("placements", &difference.placements)] {
            lines.push(format!("  {label}: {changes}"));
            lines.extend(changes.details.iter().map(|detail| format!("    {detail}")));
        }
    }
    lines.extend(rehearsal.evacuation.map(|evacuation| format!("  {evacuation}")));
    lines.extend(outages::table(&rehearsal.outages));
    // Otherwise the examples above already have the stranded streams.
    if regressions.iter().all(|regression| regression.kind != RegressionKind::Stranded) {
        lines.extend(rehearsal.outages.iter().flat_map(outages::warnings));
    }
    if !fails_by_lifts {
        lines.extend(rehearsal.lifted.iter().map(|lift| format!("warning: the policy {lift}")));
    }
    for (label, texts) in
        [("likely cause", causes), ("warning", warnings), ("incomplete", gaps), ("note", caveats)]
    {
        lines.extend(texts.iter().map(|text| format!("{label}: {text}")));
    }
    lines.iter().map(|line| sanitize(line)).collect::<Vec<_>>().join("\n")
}
