//! Keeps this node's routing and shadow policies in sync with the metadata.
//!
//! Placement switches inside apply. Routing switches once the policy is compiled and configured.

use bytes::Bytes;
use headwater_node_env::{Backoff, Env};
use headwater_node_metadata::decision::Config;
use headwater_node_metadata::{Digest, NodeId, State, View};
use headwater_node_policy::{NotReady, Policies};
use headwater_node_raft::Metadata;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A compilation that exceeded its budget is retried, because the machine may have been busy.
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// Upper bound of the backoff.
const MAX_RETRY: Duration = Duration::from_secs(600);
/// How long a start waits for routing to switch to a compiled policy. Only a lack of memory delays that.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs until the metadata log shuts down.
pub(crate) async fn follow(
    env: Env,
    metadata: Metadata,
    policies: Arc<Policies>,
    compiled: Arc<Notify>,
    here: NodeId,
) {
    let mut views = metadata.views();
    let mut known = BTreeSet::new();
    let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY);
    let mut due = env.clock.monotonic() + backoff.next_delay();

    loop {
        let view = metadata.view();
        sync_routing(&env, &view, &policies).await;
        sync_shadow(&env, &view, &policies, here).await;
        unload_removed(&view, &policies, &mut known);
        drop(view);

        tokio::select! {
            biased;
            () = env.clock.sleep(due.saturating_sub(env.clock.monotonic())) => {
                if !retry_missing(&env, &metadata, &policies, &compiled) {
                    backoff.reset();
                }
                due = env.clock.monotonic() + backoff.next_delay();
            }
            () = compiled.notified() => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Policies that may yet be ready here. A broken one never is, and must not delay the others.
fn missing(view: &View, policies: &Policies) -> Vec<(Digest, Bytes)> {
    let all = view.policies().map(|policy| (policy.digest, policy.component.clone()));
    all.filter(|(digest, _)| !policies.is_ready(*digest) && policies.broken(*digest).is_none()).collect()
}

/// Retries failed compilations. Returns whether there were any.
fn retry_missing(env: &Env, metadata: &Metadata, policies: &Arc<Policies>, compiled: &Arc<Notify>) -> bool {
    let missing = missing(&metadata.view(), policies);
    let any = !missing.is_empty();
    let metadata = metadata.clone();
    let policies = policies.clone();
    let compiled = compiled.clone();
    let env = env.clone();
    tokio::spawn(async move {
        for (digest, component) in missing {
            // The cluster may have removed it while those before it were compiled.
            if metadata.view().policy(digest).is_some() {
                compile(&env, policies.clone(), digest, component).await;
                compiled.notify_one();
            }
        }
    });
    any
}

/// Queues a policy for compilation. Does nothing if it is ready or broken.
pub(crate) async fn compile(env: &Env, policies: Arc<Policies>, digest: Digest, component: Bytes) {
    // The failure is logged, and `follow` retries.
    let _ = compile_by(env, digest, move || policies.prepare(digest, component)).await;
}

/// Compiles the active policy of a state ahead of the queue, and prepares its configuration.
pub(crate) async fn compile_active(
    env: &Env,
    policies: &Arc<Policies>,
    state: &State,
) -> Result<(), NotReady> {
    let digest = state.active_policy().policy;
    let Some(active) = state.policy(digest) else { return Ok(()) };
    let component = active.component.clone();
    let config = state.policy_settings().config.clone();
    let policies = policies.clone();

    let prepare = move || {
        policies.prepare_first(digest, component)?;
        policies.route_replay(digest, &config).map(drop)
    };
    compile_by(env, digest, prepare).await
}

/// Waits until this node routes with the active policy, so that its first request does not wait for the compiler.
///
/// Gives up if the compilation fails: the node must still start, and [`follow`] retries.
pub(crate) async fn load_active(env: &Env, metadata: &Metadata, policies: &Arc<Policies>, compiled: &Notify) {
    let mut view = metadata.view();
    while !is_loaded(policies, &view) {
        let activation = view.active_policy().index;
        let prepared = compile_active(env, policies, &view).await;
        if prepared.is_err() && !policies.is_ready(view.active_policy().policy) {
            return;
        }
        // Only `follow` switches, because two tasks could do so in the wrong order.
        compiled.notify_one();
        let deadline = env.clock.monotonic() + SWITCH_TIMEOUT;
        while view.active_policy().index == activation && !is_loaded(policies, &view) {
            if env.clock.monotonic() >= deadline {
                return;
            }
            env.clock.sleep(SWITCH_POLL_INTERVAL).await;
            view = metadata.view();
        }
    }
}

/// Whether waiting would change no request's route. The default policy routes like the native rule.
fn is_loaded(policies: &Policies, view: &View) -> bool {
    let is_default = view.active_policy().policy.is_default_policy();
    policies.routes_with(view) || policies.cannot_route(view) || (is_default && policies.can_route(view))
}

async fn compile_by(
    env: &Env,
    digest: Digest,
    prepare: impl FnOnce() -> Result<(), NotReady> + Send + 'static,
) -> Result<(), NotReady> {
    let done = env.spawn_blocking(move || {
        headwater_node_env::fail_point_blocking!("policy.compile", {
            return Err(NotReady::TooCostly(digest, "fail point policy.compile".into()));
        });
        prepare()
    });
    let result = done.await.unwrap_or(Err(NotReady::NotCompiled(digest)));

    // Not an error if the policy was removed meanwhile.
    if let Err(why) = &result
        && !matches!(why, NotReady::NotArrived(_))
    {
        tracing::error!(%digest, %why, "failed to compile policy");
    }
    result
}

async fn sync_routing(env: &Env, view: &View, policies: &Arc<Policies>) {
    let wanted = view.active_policy().policy;
    if policies.routes_with(view) {
        return;
    }
    if wanted == Digest::BUILTIN {
        policies.set_native();
        tracing::info!("routing by the native rule");
        return;
    }
    let settings = view.policy_settings().clone();
    let activate = move |policies: &Policies| policies.activate(wanted, &settings);
    match configure(env, policies, wanted, &view.policy_settings().config, activate).await {
        Ok(()) => tracing::info!(policy = %wanted, "routing by policy"),
        // Retried when compilation finishes.
        Err(NotReady::NotArrived(_) | NotReady::NotCompiled(_) | NotReady::TooCostly(..)) => {}
        Err(NotReady::Broken(..)) => policies.set_native(),
    }
}

async fn sync_shadow(env: &Env, view: &View, policies: &Arc<Policies>, here: NodeId) {
    let wanted = view.active_policy().shadow;
    let config = view.shadow_config().clone();
    if !policies.shadows_with(wanted, &config) {
        let start = move |policies: &Policies| policies.set_shadow(wanted, &config, here);
        // Retried when compilation finishes. A broken shadow policy is ignored.
        let _ =
            configure(env, policies, wanted.unwrap_or(Digest::BUILTIN), view.shadow_config(), start).await;
    }
}

/// Runs `switch`, on a blocking thread if the policy may have to validate `config` or to report on it.
async fn configure(
    env: &Env,
    policies: &Arc<Policies>,
    policy: Digest,
    config: &Config,
    switch: impl FnOnce(&Policies) -> Result<(), NotReady> + Send + 'static,
) -> Result<(), NotReady> {
    if config.is_empty() && !policies.needs_preparation(policy, config) {
        return switch(policies);
    }
    let policies = policies.clone();
    env.spawn_blocking(move || switch(&policies)).await.unwrap_or(Err(NotReady::NotCompiled(policy)))
}

/// Unloads policies that the cluster has removed.
fn unload_removed(view: &View, policies: &Policies, known: &mut BTreeSet<Digest>) {
    let now: BTreeSet<Digest> = view.policies().map(|policy| policy.digest).collect();
    for removed in known.difference(&now) {
        policies.remove(*removed);
    }
    *known = now;
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::testing::{session, three};
    use headwater_node_metadata::{Command, Needs, Outcome, sha256};
    use headwater_node_policy::Options;

    #[test]
    fn broken_policies_are_not_recompiled() {
        let policies = Policies::new(Options::default()).expect("an engine");
        let mut cluster = three();
        let (built_in, component) = headwater_node_policy::builtin();
        for component in [component, b"broken"] {
            let name = "p".into();
            let version = "1".into();
            let needs = Needs::default();
            let put = Command::PutPolicy { name, version, needs, component: component.into() };
            assert!(matches!(cluster.propose(session(1, 10), put), Outcome::Applied(_)));
        }
        policies.arrive(sha256(b"broken"), Bytes::from_static(b"not even what was pushed"));
        let missing =
            || missing(&cluster.state.view(), &policies).into_iter().map(|it| it.0).collect::<BTreeSet<_>>();
        assert_eq!(missing(), [built_in, sha256(b"broken")].into(), "nothing was compiled yet");
        assert!(matches!(policies.prepare(sha256(b"broken"), Bytes::new()), Err(NotReady::Broken(..))));
        assert_eq!(missing(), [built_in].into());
    }
}
