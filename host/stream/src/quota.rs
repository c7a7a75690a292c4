//! Enforces the quotas on bytes, live readers and rates on this node. See `docs/design/lifecycle.md`.
//!
//! An append reads and increments a counter of each prefix that limits it. A background task keeps those counters
//! in step with the metadata.

pub use headwater_node_metadata::tenant::{QuotaExceeded, Resource};

use crate::meter::Meter;
use crate::{Inner, Streams};
use headwater_node_env::rate::Limiter;
use headwater_node_metadata::metering::Counts;
use headwater_node_metadata::tenant::Quota;
use headwater_node_metadata::{Digest, StreamId, View, canonical_name};
use headwater_node_raft::Log;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between the commits that a quota causes, because each adds a run to every written stream.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);

/// This node's counters for one prefix with a quota.
#[derive(Default)]
struct Account {
    prefix: Arc<str>,
    /// `u64::MAX` without a limit, as is `max_readers`.
    max_bytes: AtomicU64,
    max_readers: AtomicU64,
    committed: Mutex<CommittedUsage>,
    /// Collects the uncommitted bytes during a refresh.
    uncommitted: AtomicU64,
    /// Adding `appended` gives the usage. Wraps around.
    base: AtomicU64,
    appended: AtomicU64,
    readers: AtomicU64,
    meter: Meter,
    /// Tells a tenant whose streams are gone from a name that a failed create has made up.
    has_had_streams: AtomicBool,
    limiter: Limiter,
}

/// The bytes of a prefix according to the metadata at one log index.
#[derive(Default)]
struct CommittedUsage {
    bytes: u64,
    index: u64,
}

/// The counters of the quotas that cover one stream. Cheap to clone.
#[derive(Clone, Default)]
pub struct Accounts(Option<Arc<[Arc<Account>]>>);

/// What the name in a request stands for.
#[derive(Clone, Copy)]
pub enum Named {
    /// A stream that exists.
    Stream(StreamId),
    /// A stream that the request creates.
    NewStream,
    /// A prefix, or a stream that does not exist.
    Other,
}

/// Whether a full quota refuses an append. Its bytes count either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// A client's append.
    Enforced,
    /// A wake event, without which workers would not work off the data that fills the quota.
    Exempt,
}

/// A live reader's place in its quotas. Dropping it frees the place.
pub struct ReaderSlot(Accounts);

/// What this node has counted for a prefix with a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountTotals {
    /// The prefix, without a trailing slash.
    pub prefix: Arc<str>,
    /// Bytes in appends and creates.
    pub appended_bytes: u64,
    /// Bytes sent to readers.
    pub read_bytes: u64,
    /// Current live readers.
    pub live_readers: u64,
}

/// All accounts of a node. It outlasts sessions, so that the end of one loses no counts.
pub struct Ledger {
    log: Arc<dyn Log>,
    accounts: Mutex<BTreeMap<Arc<str>, Arc<Account>>>,
    /// The version of the quotas when they were last looked at.
    version: Mutex<Digest>,
    /// The index of the view that `version` is from.
    observed: AtomicU64,
    /// Counts the changes of `version`, which can return to an earlier value.
    generation: AtomicU64,
}

/// The accounts of an open stream, and the generation of the ledger that they are from.
#[derive(Default)]
pub(crate) struct CachedAccounts {
    generation: u64,
    accounts: Accounts,
}

impl Account {
    /// Whether a stream or a request holds the account. Call it on the ledger's own reference, not on a clone.
    fn is_in_use(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
    }

    /// Whether it has counts that belong in the cluster's totals.
    fn has_counts(&self, view: &View) -> bool {
        self.meter.uncollected() != Counts::default()
            && (self.has_had_streams.load(Relaxed) || view.listed_quota(&self.prefix).is_some())
    }

    fn set_limits(&self, quota: Quota) {
        self.max_bytes.store(quota.bytes.unwrap_or(u64::MAX), Relaxed);
        self.max_readers.store(quota.live_readers.unwrap_or(u64::MAX), Relaxed);
        self.limiter.set_rates(quota.rates().requests, quota.rates().bytes);
    }

    /// Recomputes the usage, and returns the room that the committed bytes leave.
    fn refresh(&self, view: &View, uncommitted: u64) -> u64 {
        let mut committed = self.committed.lock();
        if committed.index != view.index() {
            let usage = view.usage(&self.prefix);
            self.has_had_streams.fetch_or(usage.streams > 0, Relaxed);
            *committed = CommittedUsage { bytes: usage.bytes, index: view.index() };
        }
        let usage = committed.bytes.saturating_add(uncommitted);
        self.base.store(usage.wrapping_sub(self.appended.load(Relaxed)), Release);
        self.max_bytes.load(Relaxed).saturating_sub(committed.bytes)
    }
}

impl Accounts {
    fn iter(&self) -> impl Iterator<Item = &Account> {
        self.0.iter().flat_map(|accounts| accounts.iter()).map(|account| &**account)
    }

    /// Whether no quota covers the stream.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The prefixes and their limiters, longest first.
    pub fn limiters(&self) -> impl Iterator<Item = (&str, &Limiter)> {
        let accounts = self.0.as_deref().unwrap_or_default();
        accounts.iter().rev().map(|account| (&*account.prefix, &account.limiter))
    }

    /// Counts a request that was admitted.
    pub fn count_request(&self) {
        self.iter().for_each(|account| _ = account.meter.requests.fetch_add(1, Relaxed));
    }

    /// Counts a live reader, unless a quota has no room for it.
    pub fn admit_reader(&self) -> Result<ReaderSlot, QuotaExceeded> {
        let mut result = Ok(());
        for account in self.iter() {
            let limit = account.max_readers.load(Relaxed);
            let others = account.readers.fetch_add(1, Relaxed);
            result = result.and_then(|()| Resource::LiveReaders.check(&account.prefix, Some(limit), others));
        }
        // After a refusal, dropping the slot takes the counts back.
        let slot = ReaderSlot(self.clone());
        result.map(|()| slot)
    }

    /// Counts bytes that were sent to a reader.
    pub fn count_read(&self, bytes: u64) {
        self.iter().for_each(|account| _ = account.meter.read_bytes.fetch_add(bytes, Relaxed));
    }

    pub(crate) fn count_create(&self, bytes: u64) {
        self.iter().for_each(|account| account.has_had_streams.store(true, Relaxed));
        self.count_stored(bytes);
    }

    fn count_stored(&self, bytes: u64) {
        self.iter().for_each(|account| _ = account.meter.appended_bytes.fetch_add(bytes, Relaxed));
    }

    /// Counts an append, unless a quota has been reached.
    pub(crate) fn admit_bytes(&self, bytes: u64, enforcement: Enforcement) -> Result<(), QuotaExceeded> {
        for account in self.iter().filter(|_| enforcement == Enforcement::Enforced) {
            let usage = account.base.load(Acquire).wrapping_add(account.appended.load(Relaxed));
            Resource::Bytes.check(&account.prefix, Some(account.max_bytes.load(Relaxed)), usage)?;
        }
        self.iter().for_each(|account| _ = account.appended.fetch_add(bytes, Relaxed));
        Ok(())
    }
}

impl Drop for ReaderSlot {
    fn drop(&mut self) {
        self.0.iter().for_each(|account| _ = account.readers.fetch_sub(1, Relaxed));
    }
}

impl CachedAccounts {
    /// Meters appended bytes once they are durable, whatever has become of their request.
    pub(crate) fn count_durable(&self, bytes: u64) {
        self.accounts.count_stored(bytes);
    }

    pub(crate) fn get(&mut self, ledger: &Ledger, name: &str) -> &Accounts {
        let generation = ledger.generation.load(Acquire);
        if self.generation != generation {
            *self = CachedAccounts { generation, accounts: ledger.accounts(name) };
        }
        &self.accounts
    }
}

impl Ledger {
    /// A ledger without accounts.
    pub fn new(log: Arc<dyn Log>) -> Ledger {
        let view = log.view();
        let version = Mutex::new(view.quotas_version());
        let observed = AtomicU64::new(view.index());
        Ledger { log, accounts: Mutex::default(), version, observed, generation: AtomicU64::new(1) }
    }

    /// Makes the quotas of `view` apply to the next request, and returns whether it has any.
    #[inline]
    pub fn follow_quotas(&self, view: &View) -> bool {
        if view.index() > self.observed.load(Acquire) {
            self.observe(view);
        }
        view.has_quotas()
    }

    /// Starts a new generation if the quotas have changed, and returns the current one.
    fn observe(&self, view: &View) -> u64 {
        if view.index() <= self.observed.load(Acquire) {
            return self.generation.load(Acquire);
        }

        let mut version = self.version.lock();
        // Another thread may have come first with a later view.
        let current =
            if view.index() > self.observed.load(Relaxed) { view.quotas_version() } else { *version };
        // Every append reads the generation, so write it only to change it.
        if *version != current {
            *version = current;
            self.generation.fetch_add(1, Release);
        }
        self.observed.fetch_max(view.index(), Release);
        self.generation.load(Relaxed)
    }

    pub(crate) fn accounts(&self, name: &str) -> Accounts {
        let view = self.log.view();
        // A quota may come and go between two refreshes.
        self.observe(&view);
        if !view.has_quotas() {
            return Accounts::default();
        }
        self.accounts_of(&view, view.quotas_for(&canonical_name(name)))
    }

    /// Like [`Streams::accounts`], for a node that has no session.
    pub fn named_accounts(&self, view: &View, name: &str, named: Named) -> Accounts {
        // A segment gets no account before it has streams, or invented names could fill the memory.
        let is_known = |prefix: &str| !matches!(named, Named::Other) || view.listed_quota(prefix).is_some();
        self.accounts_of(view, view.quotas_for(name).filter(|(prefix, _)| is_known(prefix)))
    }

    /// Takes what has been counted since the last call, by prefix.
    pub fn collect(&self, view: &View) -> Vec<(Arc<str>, Counts)> {
        self.read_meters(view, Meter::collect)
    }

    /// What [`Ledger::collect`] would take.
    pub fn uncollected(&self, view: &View) -> Vec<(Arc<str>, Counts)> {
        self.read_meters(view, Meter::uncollected)
    }

    fn read_meters(&self, view: &View, read: fn(&Meter) -> Counts) -> Vec<(Arc<str>, Counts)> {
        let accounts = self.accounts.lock();
        let with_counts = accounts.values().filter(|account| account.has_counts(view));
        with_counts.map(|account| (account.prefix.clone(), read(&account.meter))).collect()
    }

    fn accounts_of<'a>(&self, view: &View, quotas: impl Iterator<Item = (&'a str, Quota)>) -> Accounts {
        let found = Vec::from_iter(quotas.map(|(prefix, quota)| self.account(view, prefix, quota)));
        Accounts((!found.is_empty()).then(|| found.into()))
    }

    /// Finds or creates the account of a prefix, with its current limits.
    fn account(&self, view: &View, prefix: &str, quota: Quota) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        if !accounts.contains_key(prefix) {
            let account = Account { prefix: prefix.into(), ..Account::default() };
            accounts.insert(account.prefix.clone(), Arc::new(account));
        }
        let account = &accounts[prefix];
        account.set_limits(quota);
        // The background task skips accounts that nobody uses. They have no uncommitted bytes.
        if !account.is_in_use() {
            account.refresh(view, 0);
        }
        account.clone()
    }

    /// Drops the accounts of prefixes that have lost their quota, or all their streams and their debts.
    fn prune(&self, view: &View, now: Duration) {
        self.accounts.lock().retain(|prefix, account| {
            let quota = view.quota(prefix);
            // A response that is being sent keeps its account, and follows a change of the rates.
            account.set_limits(quota.unwrap_or_default());

            let is_active = account.is_in_use() || !account.limiter.is_settled(now);
            let is_needed = quota.is_some() && (is_active || view.usage(prefix).streams > 0);
            is_needed || account.has_counts(view)
        });
    }

    fn in_use(&self) -> Vec<Arc<Account>> {
        self.accounts.lock().values().filter(|account| account.is_in_use()).cloned().collect()
    }
}

impl Inner {
    pub(crate) async fn quota_loop(self: Arc<Self>) {
        /// Refreshes between two prunings.
        const PRUNE_EVERY: u64 = 120;
        let mut ended = self.ended.subscribe();
        let mut pruned_generation = 0;
        let mut next_commit = Duration::ZERO;
        for round in 1u64.. {
            if self.env.timeout(REFRESH_INTERVAL, ended.wait_for(|ended| *ended)).await.is_some() {
                return;
            }
            // In this order, so that the view has the quotas of the generation.
            let generation = self.ledger.observe(&self.log.view());
            let view = self.log.view();
            let now = self.env.clock.monotonic();
            if generation != pruned_generation || round % PRUNE_EVERY == 0 {
                self.ledger.prune(&view, now);
                pruned_generation = generation;
            }
            if !view.has_quotas() {
                continue;
            }
            let should_commit = self.refresh_accounts();
            if should_commit && now >= next_commit {
                next_commit = now + COMMIT_INTERVAL;
                self.signal.request();
            }
        }
    }

    /// Returns whether this node should commit, because the other nodes need to know its bytes.
    fn refresh_accounts(&self) -> bool {
        // In this order, so that the view has the bytes of every stream that the list lacks.
        let streams = self.registry.ahead.streams();
        let view = self.log.view();
        for stream in streams {
            let (accounts, end) = stream.accounts(&self.ledger);
            let bytes = view.stream(stream.id).map_or(0, |it| end.0.saturating_sub(it.end.0));
            accounts.iter().for_each(|account| _ = account.uncommitted.fetch_add(bytes, Relaxed));
        }
        let nodes = view.sessions().count() as u64;
        let mut is_near = false;
        for account in self.ledger.in_use() {
            let uncommitted = account.uncommitted.swap(0, Relaxed);
            let room = account.refresh(&view, uncommitted);
            // The nodes that stay below this share hold less than half of the room together.
            is_near |= uncommitted > 0 && uncommitted.saturating_mul(2 * nodes) >= room;
        }
        is_near
    }

    /// Spares the store and the log a create that the state machine would reject.
    pub(crate) async fn precheck_create(&self, name: &str, deadline: Duration) -> Result<(), QuotaExceeded> {
        if self.log.view().admit_stream(name).is_ok() {
            return Ok(());
        }
        let barrier = self.env.timeout_at(deadline, self.log.barrier()).await;
        let view = self.log.view();
        match barrier {
            Some(Ok(_)) if view.stream_by_name(name).is_none() => view.admit_stream(name),
            _ => Ok(()),
        }
    }
}

impl Streams {
    /// The counters of the quotas that cover the canonical name in a request. For an open stream, they are as recent as
    /// the last [`Ledger::follow_quotas`] or refresh.
    pub fn accounts(&self, name: &str, named: Named) -> Accounts {
        let ledger = &self.inner.ledger;
        if let Named::Stream(id) = named
            && let Some(stream) = self.inner.registry.get(id)
        {
            return stream.accounts(ledger).0;
        }
        ledger.named_accounts(&ledger.log.view(), name, named)
    }

    /// The counters of every prefix with a quota that this node has served, by prefix.
    pub fn account_totals(&self) -> Vec<AccountTotals> {
        let totals = |account: &Arc<Account>| AccountTotals {
            prefix: account.prefix.clone(),
            appended_bytes: account.meter.appended_bytes.load(Relaxed),
            read_bytes: account.meter.read_bytes.load(Relaxed),
            live_readers: account.readers.load(Relaxed),
        };
        self.inner.ledger.accounts.lock().values().map(totals).collect()
    }
}
