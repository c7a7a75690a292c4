//! Gives a new cluster its first policy. No node serves before that, so the policy places every stream.

mod flags;

pub use flags::PolicyFlags;

use crate::Components;
use crate::config::ConfigError;
use flags::Validated;
use headwater_env::Env;
use headwater_metadata::decision::Settings;
use headwater_metadata::version::V19;
use headwater_metadata::{Command, Outcome, Rejection, Session, StreamId, View};
use headwater_node_stream::log::settle;
use std::time::Duration;

/// How often a node says that it is waiting for another to activate the policy.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A node's part in choosing the first policy.
pub struct InitialPolicy {
    /// The founder activates the default policy if it has no other.
    pub is_founder: bool,
    validated: Option<Validated>,
}

fn has_had_policy(view: &View) -> bool {
    view.active_policy().index > 0
}

/// A cluster of an earlier release may have served without ever activating a policy.
fn is_new(view: &View) -> bool {
    !has_had_policy(view) && view.next_stream_id() == StreamId(1)
}

async fn validate(env: &Env, flags: &PolicyFlags) -> Result<Validated, ConfigError> {
    let (flags, files) = (flags.clone(), env.clone());
    let validated = env.blocking(move || flags.validate(&files)).await;
    validated.map_err(|error| ConfigError(format!("cannot load --initial-policy: {error:#}")))
}

impl InitialPolicy {
    /// On a first start, fails before anything is bootstrapped. A restart reads the files only if it needs them.
    pub async fn prepare(env: &Env, flags: &PolicyFlags, is_first_start: bool) -> Result<Self, ConfigError> {
        let is_needed = is_first_start && flags.initial_policy.is_some();
        let validated = if is_needed { Some(validate(env, flags).await?) } else { None };
        Ok(InitialPolicy { is_founder: false, validated })
    }

    /// Returns once the cluster has a policy, or with false if the session has ended.
    pub async fn establish(&mut self, parts: &Components, session: Session) -> Result<bool, ConfigError> {
        let (flags, validated) = (&parts.settings.policy, self.validated.take());
        if !is_new(&parts.metadata.view()) {
            if flags.initial_policy.is_some() {
                tracing::info!("the cluster has a policy already, so --initial-policy changes nothing");
            }
            return Ok(true);
        }
        if flags.initial_policy.is_none() && !self.is_founder {
            return Ok(parts.metadata.view().version() < V19 || wait_for_founder(parts).await);
        }
        let validated = match validated {
            Some(validated) => validated,
            None => validate(&parts.env, flags).await?,
        };
        activate(parts, session, validated).await
    }
}

async fn activate(parts: &Components, session: Session, policy: Validated) -> Result<bool, ConfigError> {
    headwater_env::fail_point!(&format!("policy.embed.{}", parts.node));
    // It has no effect if another node or an operator was faster.
    let after = Some(0);
    let activate = match policy.settings == Settings::default() {
        true => Command::ActivatePolicy { policy: policy.digest, after },
        false => Command::ActivateConfigured { policy: policy.digest, settings: policy.settings, after },
    };
    for command in [policy.put, activate] {
        match settle(&parts.metadata.under(session), &parts.env, command).await {
            Err(_) | Ok(Outcome::Rejected(Rejection::NotRegistered { .. })) => return Ok(false),
            Ok(Outcome::Rejected(why)) => {
                return Err(ConfigError(format!("cannot activate the initial policy: {why}")));
            }
            Ok(_) => {}
        }
        headwater_env::fail_point!("policy.initial.step");
    }
    Ok(true)
}

async fn wait_for_founder(parts: &Components) -> bool {
    let (mut ended, mut fatal) = (parts.metadata.session_end(), parts.metadata.fatal());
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
