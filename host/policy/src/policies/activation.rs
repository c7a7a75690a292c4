//! Selects the policies that route and shadow on this node.

use super::{NotReady, Policies, PolicyEntry};
use crate::engine::Limits;
use crate::report::{self, RouteScope};
use crate::routing::{ClassFilter, ClassReport, Pool, RouteReplay, ShadowVerdict};
use crate::shadow::Shadow;
use headwater_node_metadata::decision::{Config, Settings};
use headwater_node_metadata::{Digest, NodeId, State};
use std::sync::Arc;

/// The policy that routes. Its instances are freed with it.
pub(crate) struct Activation {
    pub entry: Arc<PolicyEntry>,
    pub settings: Settings,
    pub routing: Pool,
    /// Set if the policy sees the client, and reports all routes whose rejections depend on it.
    pub routes: Option<Vec<RouteScope>>,
}

impl Activation {
    /// Whether this is the active policy of `state`, with the same settings.
    pub(crate) fn matches(&self, state: &State) -> bool {
        self.entry.digest == state.active_policy().policy && self.settings == *state.policy_settings()
    }
}

impl Policies {
    /// Routes with the native rule from now on.
    pub fn set_native(&self) {
        if self.active.swap(None).is_some() {
            self.requests.policy_changed();
        }
    }

    /// The policy that routes. `None` is the native rule.
    pub fn active(&self) -> Option<Digest> {
        self.active.load().as_ref().map(|active| active.entry.digest)
    }

    /// Whether the routing policy is suspended, because it keeps failing or is too slow. It then gets only trial calls.
    pub fn routing_is_suspended(&self) -> bool {
        self.active.load().as_ref().is_some_and(|active| active.routing.is_suspended())
    }
}

impl Policies {
    /// Routes with this policy from now on. Requests in flight finish on the previous one. Blocks unless the
    /// configuration is empty and cached.
    pub fn activate(&self, digest: Digest, settings: &Settings) -> Result<(), NotReady> {
        let entry = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        let (compiled, prepared) = entry.configure(&settings.config)?;
        let program = compiled.routing.with(prepared.clone());

        let mut routes = None;
        if program.sees_client()
            && let Ok(report) = report::of_program(&compiled.placement.with(prepared), &settings.config)
            && report.routes_are_complete
        {
            routes = Some(report.scopes);
        }

        let routing = Pool::new(program, Limits::STANDARD, self.options.routing_instances);
        let settings = settings.clone();
        self.active.store(Some(Arc::new(Activation { entry, settings, routing, routes })));
        self.requests.policy_changed();
        Ok(())
    }

    /// Sets or clears the policy that is evaluated on the decisions of node `here`. A change resets the findings.
    /// Blocks unless the configuration is cached.
    pub fn set_shadow(&self, policy: Option<Digest>, config: &Config, here: NodeId) -> Result<(), NotReady> {
        let Some(digest) = policy else {
            self.shadow.store(None);
            return Ok(());
        };
        if !self.shadows_with(policy, config) {
            let entry = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
            let (compiled, prepared) = entry.configure(config)?;
            let placement = compiled.placement.with(prepared.clone());
            let routing = compiled.routing.with(prepared);
            let now = self.options.clock.monotonic();
            let shadow = Shadow::new(digest, config.clone(), here, placement, routing, now);
            self.shadow.store(Some(Arc::new(shadow)));
        }
        Ok(())
    }

    /// The classes of the requests that this node has routed.
    pub fn request_classes(&self, filter: &ClassFilter) -> ClassReport {
        self.requests.report(self.options.clock.monotonic(), filter)
    }

    /// The shadow policy on this node, and the classes of the requests on which it differs.
    pub fn shadow_classes(&self) -> Option<(Digest, ClassReport<ShadowVerdict>)> {
        let now = self.options.clock.monotonic();
        self.shadow.load().as_ref().map(|shadow| (shadow.policy, shadow.classes.report(now)))
    }

    /// Prepares to route sampled requests with a compiled policy. Blocks unless the configuration is cached.
    pub fn route_replay(&self, digest: Digest, config: &Config) -> Result<RouteReplay, NotReady> {
        let entry = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        let (compiled, prepared) = entry.configure(config)?;
        Ok(RouteReplay::new(compiled.routing.with(prepared)))
    }

    /// Whether this is the shadow policy on this node.
    pub fn shadows_with(&self, policy: Option<Digest>, config: &Config) -> bool {
        self.shadow.load().as_ref().map(|shadow| (shadow.policy, &shadow.config)) == policy.zip(Some(config))
    }

    /// Whether this node routes with the active policy and settings of `state`.
    pub fn routes_with(&self, state: &State) -> bool {
        match &*self.active.load() {
            Some(active) => active.matches(state),
            None => state.active_policy().policy == Digest::BUILTIN,
        }
    }

    /// Whether this build can never route with the active policy and settings of `state`.
    pub fn cannot_route(&self, state: &State) -> bool {
        self.activation_error(state).is_some()
    }

    /// Why the active policy of `state` does not compile or rejects its configuration, if that is known.
    pub fn activation_error(&self, state: &State) -> Option<Arc<str>> {
        match self.find(state.active_policy().policy)?.compiled.get()? {
            Ok(compiled) => {
                Some(compiled.configs.get(&state.policy_settings().config)?.err()?.to_string().into())
            }
            Err(error) => Some(error.clone()),
        }
    }

    /// Whether using this configuration would block to validate it first.
    pub fn needs_preparation(&self, digest: Digest, config: &Config) -> bool {
        let Some(entry) = self.find(digest) else { return false };
        entry.ready().is_ok_and(|compiled| {
            compiled.routing.is_configurable() && compiled.configs.get(config).is_none()
        })
    }
}
