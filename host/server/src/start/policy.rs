//! Keeps a single node that cannot load the active policy from replacing a process that works.
//!
//! A node that is alone starts all the same, because only a running node can roll the policy back.

use super::standby;
use crate::NodeError;
use crate::config::ConfigError;
use crate::store_probe::retry;
use headwater_node_metadata::State;
use headwater_node_policy::{NotReady, Policies};
use headwater_node_store::Store;

/// Why this process would serve worse than one that has loaded the active policy.
pub(crate) struct UnloadedPolicy(NotReady);

impl UnloadedPolicy {
    /// Interprets the result of compiling the active policy of `state`.
    pub(crate) fn find(
        compiled: Result<(), NotReady>,
        policies: &Policies,
        state: &State,
    ) -> Option<UnloadedPolicy> {
        let cause = compiled.err()?;
        // The native rule routes like the default policy, and is the fallback for a broken one.
        let has_substitute = state.active_policy().policy.is_default_policy() || policies.cannot_route(state);
        if has_substitute && policies.can_route(state) {
            return None;
        }
        Some(UnloadedPolicy(cause))
    }

    /// Fails if another process answers. A live session does not show that, because it outlasts a kill.
    pub(crate) async fn check_alone(&self, store: &Store) -> Result<(), NodeError> {
        tracing::info!("cannot load the active policy; checking whether the previous process still serves");
        if retry(store.env(), || standby::is_answered(store)).await? {
            return Err(self.refusal());
        }
        Ok(())
    }

    pub(crate) fn refusal(&self) -> NodeError {
        let remedy = match self.0 {
            NotReady::Broken(..) => "Deploy the previous version",
            _ => "Give this container more memory or CPU",
        };
        let message = format!(
            "cannot load the active policy: {}. No process was replaced. {remedy}, or run `headwater policy rollback`",
            self.0
        );
        ConfigError(message).into()
    }
}
