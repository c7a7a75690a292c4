//! Gives a new cluster its first policy. No node serves before that, so the policy places every stream.

mod compare;
mod flags;

pub use flags::PolicyFlags;

use crate::Components;
use crate::config::ConfigError;
use flags::Validated;
use headwater_node_env::Env;
use headwater_node_metadata::version::V19;
use headwater_node_metadata::{Outcome, Rejection, Session, StreamId, View};
use headwater_node_policy::Policies;
use headwater_node_stream::log::settle;
use std::sync::Arc;
use std::time::Duration;

/// How often a node says that it is waiting for another to activate the policy.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A node's part in choosing the first policy.
pub(crate) struct InitialPolicy {
    /// The founder activates the default policy if it has no other.
    pub is_founder: bool,
    validated: Option<Validated>,
    /// Whether the flags have been compared with the active policy.
    is_compared: bool,
}

fn has_had_policy(view: &View) -> bool {
    view.active_policy().index > 0
}

/// A cluster of an earlier release may have served without ever activating a policy.
fn is_new(view: &View) -> bool {
    !has_had_policy(view) && view.next_stream_from(StreamId(0)).is_none()
}

async fn validate(
    env: &Env,
    policies: &Arc<Policies>,
    flags: &PolicyFlags,
) -> Result<Validated, ConfigError> {
    let flags = flags.clone();
    let files = env.clone();
    let policies = policies.clone();
    let validated = env.blocking(move || flags.validate(&files, &policies)).await;
    validated.map_err(|error| ConfigError(format!("cannot load --initial-policy: {error:#}")))
}

impl InitialPolicy {
    /// Fails before a cluster is bootstrapped on an empty store. An existing cluster does not need the files.
    pub(crate) async fn prepare(
        env: &Env,
        policies: &Arc<Policies>,
        flags: &PolicyFlags,
        is_store_empty: bool,
    ) -> Result<Self, ConfigError> {
        let mut validated = None;
        if is_store_empty && flags.initial_policy.is_some() {
            tracing::info!("compiling and validating the initial policy");
            validated = Some(validate(env, policies, flags).await?);
        }
        Ok(InitialPolicy { is_founder: false, validated, is_compared: false })
    }

    /// Below version 19, the founder did not activate a policy, and it may be gone by now.
    pub(crate) fn adopt_older_cluster(&mut self, view: &View) {
        self.is_founder |= view.awaits_raise() && view.version() < V19;
    }

    /// Returns once the cluster has a policy, or with false if the session has ended.
    pub(crate) async fn establish(
        &mut self,
        parts: &Components,
        session: Session,
    ) -> Result<bool, ConfigError> {
        let validated = self.validated.take();
        if is_new(&parts.metadata.view()) && !self.first_policy(parts, session, validated).await? {
            return Ok(false);
        }
        // Also in a new cluster, where a node with other flags may have been faster.
        if parts.settings.policy.initial_policy.is_some() && !self.is_compared {
            self.is_compared = true;
            warn_if_ignored(parts).await;
        }
        Ok(true)
    }

    async fn first_policy(
        &self,
        parts: &Components,
        session: Session,
        validated: Option<Validated>,
    ) -> Result<bool, ConfigError> {
        let flags = &parts.settings.policy;
        if flags.initial_policy.is_none() && !self.is_founder {
            return Ok(wait_for_founder(parts).await);
        }
        let validated = match validated {
            Some(validated) => Ok(validated),
            None => validate(&parts.env, &parts.policies, flags).await,
        };
        match validated {
            Ok(validated) => activate(parts, session, validated).await,
            Err(error) if self.is_founder => Err(error),
            // This node may be a voter already, so the founder needs it.
            Err(error) => {
                tracing::warn!("{error}");
                Ok(wait_for_founder(parts).await)
            }
        }
    }
}

async fn warn_if_ignored(parts: &Components) {
    let env = parts.env.clone();
    let flags = parts.settings.policy.clone();
    let view = parts.metadata.view();
    if let Some(warning) = parts.env.blocking(move || compare::warning(&env, &flags, &view)).await {
        tracing::warn!("{warning}");
    }
}

async fn activate(parts: &Components, session: Session, policy: Validated) -> Result<bool, ConfigError> {
    headwater_node_env::fail_point!(&format!("policy.embed.{}", parts.node));
    // It has no effect if another node or an operator was faster.
    let after = Some(0);
    let activate = parts.metadata.view().activate_command(policy.digest, policy.settings, after, None);
    for command in [policy.put, activate] {
        match settle(&parts.metadata.under(session), &parts.env, command).await {
            Err(_) | Ok(Outcome::Rejected(Rejection::NotRegistered { .. })) => return Ok(false),
            // Another node has stored the same component under its own --initial-policy-name.
            Ok(Outcome::Rejected(Rejection::PolicyNamed(..))) => {}
            Ok(Outcome::Rejected(why)) => {
                return Err(ConfigError(format!("cannot activate the initial policy: {why}")));
            }
            Ok(_) => {}
        }
        headwater_node_env::fail_point!("policy.initial.step");
    }
    Ok(true)
}

async fn wait_for_founder(parts: &Components) -> bool {
    let mut ended = parts.metadata.session_end();
    let mut fatal = parts.metadata.fatal();
    loop {
        tokio::select! {
            biased;
            () = parts.metadata.wait_for(has_had_policy) => return true,
            _ = ended.wait_for(Option::is_some) => return false,
            _ = fatal.wait_for(Option::is_some) => return false,
            () = parts.env.clock.sleep(WARNING_INTERVAL) => tracing::warn!(
                "waiting for the node that bootstrapped the cluster to activate its first policy; start that node, \
                 or restart this one with --initial-policy"
            ),
        }
    }
}
