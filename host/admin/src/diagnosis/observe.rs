//! Observes the local node and produces its report.

use super::cached::Cached;
use super::damage_rule;
use super::durations::{Condition, Durations, Onsets};
use super::growth::{self, Growth};
use super::history::History;
use super::link_rule;
use super::node_rules::{self, Facts, PolicyFacts};
use super::notices::Notices;
use super::rollback::Advice;
use super::survey::{Revision, Survey};
use super::wal_store_rule;
use crate::policy_status::{policy_name, policy_problem};
use crate::quota_scan::QuotaScan;
use arc_swap::ArcSwapOption;
use futures_util::future::{join, join3};
use headwater_node_admin_api::Phase;
use headwater_node_control::{CollectionOutages, Erasures, Movement};
use headwater_node_env::{BoxFuture, Env};
use headwater_node_http::Frontend;
use headwater_node_metadata::{NodeId, View};
use headwater_node_peer::{Finding, NodeReport, TrafficCounters};
use headwater_node_policy::Policies;
use headwater_node_raft::{Metadata, disk_stall, link_problems, obstacle};
use headwater_node_store::Stores;
use headwater_node_stream::Streams;
use headwater_node_tls::Certificate;
use headwater_node_transport::Resolver;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SURVEY_LIFETIME: Duration = Duration::from_secs(1);
/// Minimum time between test writes, which a bucket bills.
const STORE_TEST_INTERVAL: Duration = Duration::from_secs(2);
/// How long a report waits for a test write. A later result appears in the next report.
const STORE_TEST_WAIT: Duration = Duration::from_millis(700);
/// How long a failed policy call is reported, unless another activation follows.
const POLICY_FAILURE_LIFETIME: Duration = Duration::from_secs(60);
const ROUTING_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Transfers run in the order of their ids, so the first ones show whether any is stuck.
const MAX_TRACKED_TRANSFERS: usize = 256;

/// The components that a node reports on. See [`AdminState`](crate::AdminState).
#[allow(missing_docs, reason = "the fields are those of `AdminState`")]
pub struct DiagnosisSources {
    pub node: NodeId,
    pub env: Env,
    pub metadata: Metadata,
    pub policies: Arc<Policies>,
    pub stores: Stores,
    pub phase: watch::Receiver<Phase>,
    pub streams: Arc<ArcSwapOption<Streams>>,
    pub movement: Arc<Movement>,
    pub erasures: Arc<Erasures>,
    pub collection: Arc<CollectionOutages>,
    pub frontend: Frontend,
    pub certificates: Vec<Arc<Certificate>>,
    pub resolver: Arc<Resolver>,
    pub notices: Arc<Notices>,
}

/// The state of a node's diagnosis.
pub struct Diagnosis {
    sources: DiagnosisSources,
    onsets: Mutex<Onsets>,
    history: Mutex<History>,
    has_served: AtomicBool,
    policy_failure: Mutex<Option<PolicyFailure>>,
    store_test: Cached<(), ()>,
    loss_recheck: Cached<(), ()>,
    wal_store_test: Cached<(), ()>,
    wal_store_failures: Arc<Mutex<wal_store_rule::Failures>>,
    pub(crate) quota_scan: Mutex<QuotaScan>,
    pub(super) rollback: Advice,
    pub(super) survey: Cached<Revision, Arc<Survey>>,
}

struct PolicyFailure {
    /// The log index of the policy's activation.
    activation: u64,
    expires: Duration,
    message: String,
}

impl Diagnosis {
    /// Problems that depend on a duration are found reliably only while [`Diagnosis::monitor`] runs.
    pub fn new(sources: DiagnosisSources) -> Diagnosis {
        Diagnosis {
            sources,
            onsets: Mutex::default(),
            history: Mutex::default(),
            has_served: AtomicBool::new(false),
            policy_failure: Mutex::default(),
            store_test: Cached::new(STORE_TEST_INTERVAL),
            loss_recheck: Cached::new(STORE_TEST_INTERVAL),
            wal_store_test: Cached::new(STORE_TEST_INTERVAL),
            wal_store_failures: Arc::default(),
            quota_scan: Mutex::default(),
            rollback: Advice::default(),
            survey: Cached::new(SURVEY_LIFETIME),
        }
    }

    /// Samples the node's memory until cancelled. Sends no requests.
    pub fn monitor(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                self.monitor_activation().await;
            }
        })
    }

    /// Samples until the next policy activation.
    async fn monitor_activation(&self) {
        let DiagnosisSources { env, metadata, policies, .. } = &self.sources;
        let active = metadata.view().active_policy().clone();

        // Routing switches a moment after placement. Until then, failures belong to the previous configuration.
        let routing_switched = async {
            while !policies.routes_with(&metadata.view()) {
                env.clock.sleep(ROUTING_POLL_INTERVAL).await;
            }
        };
        env.timeout(SAMPLE_INTERVAL, routing_switched).await;

        loop {
            self.durations();
            self.sources.notices.sample(env.clock.monotonic());
            self.history.lock().record(env.clock.monotonic(), || self.traffic());

            let faults = policies.faults(active.policy);
            let since_ms = env.now_ms();
            let replaced = metadata.wait_for(|view| view.active_policy().index != active.index);
            if env.timeout(SAMPLE_INTERVAL, replaced).await.is_some() {
                return;
            }

            // The count alone includes calls that were merely slow, and the log alone includes forecasts.
            let failures = (policies.faults(active.policy) > faults).then(|| policies.failures());
            let recent = failures
                .into_iter()
                .flatten()
                .filter(|it| it.policy == active.policy && it.at_ms >= since_ms);
            if let Some(failure) = recent.max_by_key(|it| it.at_ms) {
                let expires = env.clock.monotonic() + POLICY_FAILURE_LIFETIME;
                *self.policy_failure.lock() =
                    Some(PolicyFailure { activation: active.index, expires, message: failure.message });
            }
        }
    }

    /// Samples the current conditions.
    pub(super) fn durations(&self) -> Durations {
        let DiagnosisSources { node, env, metadata, policies, phase, movement, .. } = &self.sources;
        let view = metadata.view();
        let status = metadata.status();
        let phase = phase.borrow().clone();
        let is_serving = matches!(phase, Phase::Serving(_));
        let has_served = self.has_served.fetch_or(is_serving, Relaxed);
        let is_waiting = matches!(phase, Phase::Registering | Phase::Probing) && !view.is_removed(*node);
        let simple = [
            (is_waiting, if has_served { Condition::Rejoining } else { Condition::Starting }),
            (!status.quorum, Condition::NoLeader),
            (status.behind.is_some(), Condition::Behind),
            (policy_problem(policies, &view).is_some(), Condition::PolicyInactive),
            (metadata.archive_lag() > 0, Condition::Unarchived(metadata.archived())),
            (is_serving && !movement.held().is_empty(), Condition::TransfersBlocked),
        ];
        let mut current: Vec<_> = simple.into_iter().filter_map(|(holds, it)| holds.then_some(it)).collect();
        let unreachable = metadata.peer_reachability().into_iter().filter(|(_, responds)| !responds);
        current.extend(unreachable.map(|(peer, _)| Condition::Unreachable(peer)));
        let leaving = view.leaving(*node).take(MAX_TRACKED_TRANSFERS).filter_map(|id| view.stream(id));
        current.extend(leaving.map(|stream| Condition::Transfer(stream.id, stream.epoch)));
        current.extend(view.unrecovered().map(|ended| Condition::Recovery(ended.session)));
        self.onsets.lock().update(current, env.clock.monotonic())
    }

    /// Reports on this node within a second. Tests the store if nothing else has just written to it.
    pub fn report(&self) -> BoxFuture<'_, NodeReport> {
        Box::pin(async {
            let env = &self.sources.env;
            let store = self.sources.stores.main.clone();
            let test = self.store_test.get(env, (), Box::pin(async move { store.update_condition().await }));
            env.timeout(STORE_TEST_WAIT, join3(test, self.test_wal_stores(), self.recheck_lost_data())).await;
            let facts = self.facts();
            let mut findings = node_rules::findings(&facts);
            findings.extend(wal_store_rule::findings(
                &self.sources.metadata.view(),
                &self.wal_store_failures.lock(),
            ));
            findings.extend(self.blocked_raise());
            findings.extend(self.damage());
            findings.extend(growth::findings(&self.growth()));
            findings.extend(link_problems(&self.sources.metadata).into_iter().map(link_rule::finding));
            findings.extend(self.unresolved_name());
            findings.extend(self.sources.notices.findings(env.clock.monotonic()));
            NodeReport {
                findings,
                unreachable: node_rules::unreachable(&facts.durations),
                traffic: self.traffic(),
                time_ms: env.now_ms(),
            }
        })
    }

    async fn test_wal_stores(&self) {
        let stores = self.sources.stores.clone();
        let view = self.sources.metadata.view();
        let failures = self.wal_store_failures.clone();
        let test = async move {
            let own = async {
                if let Some((_, wal_store)) = stores.separate() {
                    wal_store.update_condition().await;
                }
            };
            let (found, ()) = join(wal_store_rule::test(&stores, &view), own).await;
            *failures.lock() = found;
        };
        self.wal_store_test.get(&self.sources.env, (), Box::pin(test)).await;
    }

    async fn recheck_lost_data(&self) {
        let streams = self.sources.streams.load_full().filter(|streams| !streams.lost_data().is_empty());
        let Some(streams) = streams else { return };
        let recheck = Box::pin(async move { streams.recheck_lost_data().await });
        self.loss_recheck.get(&self.sources.env, (), recheck).await;
    }

    /// The name of a node without a session may have been deleted on purpose.
    fn unresolved_name(&self) -> Option<Finding> {
        let DiagnosisSources { metadata, resolver, .. } = &self.sources;
        metadata.view().sessions().find_map(|live| {
            let peer = metadata.transport().book().serving(live.session.node, Some(live.session))?;
            Some(link_rule::unresolved_name(peer.node, &resolver.failure(&peer.address)?))
        })
    }

    fn blocked_raise(&self) -> Option<Finding> {
        let Phase::Raising { cause, remedy } = self.sources.phase.borrow().clone() else { return None };
        Some(super::text::error("upgrade_blocked", cause, remedy))
    }

    fn damage(&self) -> Option<Finding> {
        damage_rule::finding(&self.sources.metadata.view(), &self.sources.streams.load_full()?.lost_data())
    }

    fn growth(&self) -> Growth {
        let DiagnosisSources { env, metadata, stores, erasures, collection, frontend, .. } = &self.sources;
        let view = metadata.view();
        let now = env.clock.monotonic();
        Growth {
            used_memory: headwater_node_control::used_memory(env),
            memory_limit: stores.main.memory().limit(),
            is_refusing: frontend.overload().writes,
            metadata_bytes: metadata.snapshot_bytes(),
            disk: metadata.disk_space(),
            erasure: if metadata.status().is_leader { Some(erasures.age(&view, env.now_ms())) } else { None },
            erasure_deadline: view.erasure_deadline(),
            collection: collection.current(now),
            archive_snapshots: metadata.archive_snapshot_outage().current(now),
        }
    }

    fn facts(&self) -> Facts {
        let DiagnosisSources { env, metadata, stores, phase, movement, certificates, .. } = &self.sources;
        let durations = self.durations();
        Facts {
            now_ms: env.now_ms(),
            durations,
            waits_for_store: *phase.borrow() == Phase::Probing,
            consistency: *metadata.standing().borrow(),
            behind: metadata.status().behind,
            is_stuck: metadata.is_stuck(),
            obstacle: obstacle(metadata),
            disk_stall: disk_stall(metadata),
            store: stores.main.condition(),
            wal_store: stores.separate().map(|(location, it)| (location.url.clone(), it.condition())),
            overload: self.sources.frontend.overload(),
            blocked_transfers: movement.held(),
            policy: self.policy_facts(&metadata.view()),
            certificates: certificates.iter().map(|certificate| certificate.status()).collect(),
        }
    }

    fn policy_facts(&self, view: &View) -> PolicyFacts {
        let policies = &self.sources.policies;
        let active = view.active_policy();
        let failure = self.policy_failure.lock();
        let now = self.sources.env.clock.monotonic();
        let failure = failure.as_ref().filter(|it| it.activation == active.index && now < it.expires);
        let violations = self.sources.movement.balance().violations;
        let violations = violations.filter(|(checked_at, _)| *checked_at >= view.constraints_index());
        PolicyFacts {
            violations: violations.map_or(0, |(_, found)| found.count),
            name: policy_name(view, active.policy),
            failure: failure.map(|it| it.message.clone()),
            without_effect: policy_problem(policies, view),
            is_broken: active.is_suspended()
                || policies.routing_is_suspended()
                || policies.activation_error(view).is_some(),
        }
    }

    /// The request counters of the last 15 minutes with their ages, oldest first.
    pub fn traffic_history(&self) -> Vec<(Duration, TrafficCounters)> {
        self.history.lock().by_age(self.sources.env.clock.monotonic())
    }

    fn traffic(&self) -> TrafficCounters {
        let http = self.sources.frontend.counters();
        let streams = self.sources.streams.load_full().map(|streams| streams.counters()).unwrap_or_default();
        TrafficCounters {
            requests: http.requests,
            errors: http.server_errors,
            appends: streams.appends,
            appended_bytes: streams.append_bytes,
            append_latency: self.sources.frontend.append_latency().buckets.into(),
        }
    }
}
