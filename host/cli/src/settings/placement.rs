//! Finds a safe order for the changes of nodes and of the policy, and makes them.
//!
//! Each is a request of its own, so the cluster rehearses the states in between too.

use super::model::{Fields, Item, labels, text_of};
use super::plan::Change;
use crate::client::AdminClient;
use crate::output::format::sanitize;
use crate::paths;
use crate::policy::wait_for_compilation;
use crate::rehearsal::{self, Attempt};
use anyhow::{Context, Result, anyhow, bail, ensure};
use headwater_node_admin_api::nodes::UpdateNodeRequest;
use headwater_node_admin_api::policies::{ActivateRequest, PolicyList};
use headwater_node_admin_api::rehearsal::{NodeChange, RegressionKind, Rehearsal, RehearsalRequest};
use headwater_node_env::Env;
use serde_json::Value;
use std::collections::BTreeMap;

const HOW_TO_SPLIT: &str = "found no order of the changes that is safe at every step. Split the file: first add labels \
    with new keys and make the policy use those, and then change or remove the old ones";

#[derive(Clone, PartialEq)]
enum Step {
    /// Gives a node its state at one of the stages of [`stages`].
    Node {
        stage: usize,
        state: NodeChange,
    },
    Activate,
}

pub(super) struct Rollout {
    steps: Vec<Step>,
    /// The active policy with its settings, unless `changes_policy`.
    activation: ActivateRequest,
    changes_policy: bool,
}

impl Rollout {
    /// `None` if no node and no policy changes.
    pub(super) fn new(changes: &[Change], active: &Fields, cluster: &PolicyList) -> Option<Rollout> {
        let mut steps = vec![Step::Activate];
        let mut policy = None;
        for change in changes {
            match change {
                Change { item: Item::Node(id), from: Some(from), to: Some(to), .. } => {
                    let [from, to] = [from, to].map(|fields| node_state(*id, fields));
                    for (stage, state) in stages(from, to) {
                        let position = if stage == 0 { position_of_activation(&steps) } else { steps.len() };
                        steps.insert(position, Step::Node { stage, state });
                    }
                }
                Change { item: Item::Policy, to, .. } => policy = to.as_ref(),
                _ => {}
            }
        }

        let changes_policy = policy.is_some();
        let activation = activation(policy.unwrap_or(active), cluster);
        (changes_policy || steps.len() > 1).then_some(Rollout { steps, activation, changes_policy })
    }

    /// Rehearses orders until one is safe. A step that leads to an unsafe state is postponed to the end.
    pub(super) async fn rehearse(
        &mut self,
        client: &AdminClient,
        env: &Env,
        allow_looser: bool,
    ) -> Result<(Value, Rehearsal)> {
        let mut tried = Vec::new();
        loop {
            let (positions, request) = self.request(allow_looser);
            let attempt = rehearsal::run(client, env, &self.activation.digest, &request, true).await;
            let (body, rehearsal) = match attempt.map_err(explain_old_node)? {
                Attempt::Done(body, rehearsal) => (body, *rehearsal),
                Attempt::Failed(error) => return Err(error),
            };

            let only_order_fails = rehearsal.regressions.iter().all(|it| it.kind == RegressionKind::Interim);
            let culprit = rehearsal.unsafe_change.and_then(|change| positions.get(change));
            let Some(&culprit) = culprit.filter(|_| only_order_fails) else { return Ok((body, rehearsal)) };

            tried.push(self.steps.clone());
            self.steps[culprit..].rotate_left(1);
            if tried.contains(&self.steps) {
                return Ok((body, rehearsal));
            }
        }
    }

    /// The steps with their positions, except those that follow a later stage of their node.
    fn needed(&self) -> impl Iterator<Item = (usize, &Step)> {
        let mut reached = BTreeMap::new();
        self.steps.iter().enumerate().filter(move |(_, step)| {
            let Step::Node { stage, state } = step else { return true };
            let latest = reached.entry(state.node).or_insert(*stage);
            *latest = *stage.max(latest);
            latest == stage
        })
    }

    fn request(&self, allow_looser: bool) -> (Vec<usize>, RehearsalRequest) {
        let ActivateRequest { config, on_failure, rollback_after, .. } = self.activation.clone();
        // A node that gets the label that a rule requires is permitted by that rule, which is not lifted.
        let allow_looser = allow_looser || !self.changes_policy;
        let mut request =
            RehearsalRequest { config, on_failure, rollback_after, allow_looser, ..Default::default() };

        let activation = position_of_activation(&self.steps);
        for (position, step) in self.needed() {
            let Step::Node { state, .. } = step else { continue };
            let side =
                if position < activation { &mut request.nodes_before } else { &mut request.nodes_after };
            side.push(state.clone());
        }
        (self.needed().map(|(position, _)| position).collect(), request)
    }

    /// Fails with a remedy unless the rehearsal allows the changes.
    pub(super) fn check(&self, rehearsal: &Rehearsal) -> Result<()> {
        let kinds = Vec::from_iter(rehearsal.regressions.iter().map(|it| &it.kind));
        match &kinds[..] {
            [] if rehearsal.passed => {}
            [RegressionKind::Interim] => bail!(HOW_TO_SPLIT),
            [_, ..] if kinds.iter().all(|kind| kind.is_lift() || **kind == RegressionKind::Interim) => {
                bail!("the file lifts rules: keep them, or pass --allow-looser")
            }
            _ => bail!("the rehearsal failed: correct the labels, the slots or the policy"),
        }

        // Otherwise the cluster would never match the file.
        let ignores_mode =
            self.activation.on_failure.zip(rehearsal.on_failure).is_some_and(|(given, used)| given != used);
        ensure!(!ignores_mode, "`on-failure` does not apply to this policy, which never fails: remove it");
        Ok(())
    }

    /// Sets `is_active` once the policy is.
    pub(super) async fn run(&self, client: &AdminClient, env: &Env, is_active: &mut bool) -> Result<()> {
        // Before the first step, so that the states in between are short.
        wait_for_compilation(client, env, &self.activation.digest).await?;

        for (_, step) in self.needed() {
            match step {
                Step::Node { state, .. } => {
                    let NodeChange { node, slots, labels } = state.clone();
                    let request = UpdateNodeRequest { slots, labels, draining: None };
                    let updated = client.submit(&paths::admin_node(node), &request).await;
                    updated.with_context(|| format!("cannot change node {node}"))?;
                }
                Step::Activate if self.changes_policy => {
                    let activated = client.submit("/admin/policies/activate", &self.activation).await;
                    let body = activated.context("cannot activate the policy")?;
                    *is_active = true;
                    if let Some(cause) = body["without_effect"].as_str() {
                        note!("warning: {}", sanitize(cause));
                    }
                }
                Step::Activate => {}
            }
        }
        Ok(())
    }
}

fn explain_old_node(error: anyhow::Error) -> anyhow::Error {
    if error.to_string().starts_with("invalid JSON request body: unknown field") {
        return anyhow!(
            "this node's release cannot rehearse a file of settings: pass an upgraded one as --admin"
        );
    }
    error
}

fn position_of_activation(steps: &[Step]) -> usize {
    steps.iter().take_while(|step| **step != Step::Activate).count()
}

fn number(fields: &Fields, key: &str) -> Option<u32> {
    fields.get(key)?.as_u64()?.try_into().ok()
}

fn node_state(node: u64, fields: &Fields) -> NodeChange {
    NodeChange { node, slots: number(fields, "slots"), labels: Some(labels(fields)) }
}

/// The stages that change a node: it gets its new labels and more slots, then its new values, and then loses the rest.
fn stages(from: NodeChange, to: NodeChange) -> Vec<(usize, NodeChange)> {
    let union = |states: [&NodeChange; 2]| {
        let labels = states.into_iter().flat_map(|state| state.labels.clone().unwrap_or_default());
        NodeChange { node: from.node, slots: from.slots.max(to.slots), labels: Some(labels.collect()) }
    };

    let states = [from.clone(), union([&to, &from]), union([&from, &to]), to.clone()];
    let changes = states.array_windows().enumerate().filter(|(_, [old, new])| old != new);
    changes.map(|(stage, [_, new])| (stage, new.clone())).collect()
}

/// Leaves nothing to be inherited, because the plan has decided that.
fn activation(policy: &Fields, cluster: &PolicyList) -> ActivateRequest {
    ActivateRequest {
        digest: text_of(policy, "digest").unwrap_or_default().to_owned(),
        config: Some(text_of(policy, "config").unwrap_or_default().to_owned()),
        on_failure: text_of(policy, "on-failure").and_then(|mode| mode.parse().ok()),
        rollback_after: Some(number(policy, "rollback-after").unwrap_or(0)),
        replaces: Some(cluster.settings.version),
        ..ActivateRequest::default()
    }
}
