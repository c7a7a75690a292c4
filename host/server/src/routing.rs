//! Keeps the policy that routes on this node equal to the one that the metadata log names, and the one that
//! is only asked.
//!
//! Placement follows the log by itself, inside apply; routing follows the published view, as soon as
//! the policy is compiled here. Until then the one before goes on: a request is never held up.

use bytes::Bytes;
use headwater_env::Env;
use headwater_metadata::{Digest, NodeId, View};
use headwater_policy::{NotReady, Policies};
use headwater_raft::Metadata;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A policy that used up its budget for compiling is compiled again after so long, and then after twice as
/// long each time: the machine may have been busy.
const AGAIN: Duration = Duration::from_secs(5);
/// But at least this often.
const AT_LEAST: Duration = Duration::from_secs(600);

/// Follows the log for ever.
pub async fn follow(
    env: Env,
    metadata: Metadata,
    policies: Arc<Policies>,
    compiled: Arc<Notify>,
    here: NodeId,
) {
    let mut views = metadata.views();
    let mut known = BTreeSet::new();
    let mut pause = AGAIN;
    let mut due = env.clock.monotonic() + pause;
    loop {
        let view = metadata.view();
        align(&view, &policies);
        // One that is not compiled yet is on its way: `compiled` rings. A broken one judges nothing.
        let _ = policies.set_shadow(view.active_policy().shadow, here);
        forget(&view, &policies, &mut known);
        tokio::select! {
            biased;
            () = env.clock.sleep(due.saturating_sub(env.clock.monotonic())) => {
                let tried = again(&metadata, &policies, &compiled);
                pause = if tried { (pause * 2).min(AT_LEAST) } else { AGAIN };
                due = env.clock.monotonic() + pause;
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

/// Compiles once more what is not ready here; whether there is any.
fn again(metadata: &Metadata, policies: &Arc<Policies>, compiled: &Arc<Notify>) -> bool {
    let missing = missing(&metadata.view(), policies);
    let any = !missing.is_empty();
    let (metadata, policies, compiled) = (metadata.clone(), policies.clone(), compiled.clone());
    tokio::spawn(async move {
        for (digest, component) in missing {
            // The cluster may have removed it while those before it were compiled.
            if metadata.view().policy(digest).is_some() {
                compile(policies.clone(), digest, component).await;
                compiled.notify_one();
            }
        }
    });
    any
}

/// Compiles a policy of the log on a thread for it, after others that are being compiled. One that is broken, or
/// ready, costs nothing.
pub async fn compile(policies: Arc<Policies>, digest: Digest, component: Bytes) {
    compile_by(digest, move || policies.prepare(digest, component)).await;
}

/// The same without waiting for others.
pub async fn compile_first(policies: Arc<Policies>, digest: Digest, component: Bytes) {
    compile_by(digest, move || policies.prepare_first(digest, component)).await;
}

async fn compile_by(digest: Digest, prepare: impl FnOnce() -> Result<(), NotReady> + Send + 'static) {
    let done = tokio::task::spawn_blocking(move || {
        headwater_env::fail_point_blocking!("policy.compile", {
            return Err(NotReady::TooCostly(digest, "fail point policy.compile".into()));
        });
        prepare()
    });
    // What was removed meanwhile is none of the cluster's.
    if let Ok(Err(why)) = done.await
        && !matches!(why, NotReady::NotArrived(_))
    {
        tracing::error!(%digest, %why, "a policy of the cluster cannot run here");
    }
}

fn align(view: &View, policies: &Policies) {
    let wanted = view.active_policy().policy;
    if policies.active().unwrap_or(Digest::BUILTIN) == wanted {
        return;
    }
    if wanted == Digest::BUILTIN {
        policies.set_native();
        tracing::info!("routes by the native rule");
        return;
    }
    match policies.set_active(wanted) {
        Ok(()) => tracing::info!(policy = %wanted, "routes by a policy"),
        // It is on its way: `compiled` rings.
        Err(NotReady::NotArrived(_) | NotReady::NotCompiled(_) | NotReady::TooCostly(..)) => {}
        Err(NotReady::Broken(..)) => policies.set_native(),
    }
}

/// Lets go of what the cluster has removed.
fn forget(view: &View, policies: &Policies, known: &mut BTreeSet<Digest>) {
    let now: BTreeSet<Digest> = view.policies().map(|policy| policy.digest).collect();
    for removed in known.difference(&now) {
        policies.remove(*removed);
    }
    *known = now;
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::testing::{session, three};
    use headwater_metadata::{Command, Needs, Outcome, sha256};
    use headwater_policy::Options;

    #[test]
    fn what_is_broken_is_not_compiled_again_and_again() {
        let policies = Policies::new(Options::default()).expect("an engine");
        let mut cluster = three();
        let (built_in, component) = headwater_policy::builtin();
        for component in [component, b"broken"] {
            let (name, version, needs) = ("p".into(), "1".into(), Needs::default());
            let put = Command::PutPolicy { name, version, needs, component: component.into() };
            assert!(matches!(cluster.propose(session(1, 10), put), Outcome::Applied(_)));
        }
        policies.arrive(sha256(b"broken"), Bytes::from_static(b"not even what was pushed"));
        let missing =
            || missing(&cluster.state.view(), &policies).into_iter().map(|it| it.0).collect::<BTreeSet<_>>();
        assert_eq!(missing(), [built_in, sha256(b"broken")].into(), "nothing was tried yet");
        assert!(matches!(policies.prepare(sha256(b"broken"), Bytes::new()), Err(NotReady::Broken(..))));
        assert_eq!(missing(), [built_in].into());
    }
}
