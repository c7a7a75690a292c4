//! Turns credentials into grants, and tells when a grant ends.

use crate::app_token::AppToken;
use crate::cache::Cache;
use crate::freshness::Freshness;
use crate::grant::{Denial, Grant, Holder};
use crate::identity::Identity;
use crate::jwks::{Jwks, JwksSource, KeyFile};
use crate::jwt::{self, JwtOptions};
use crate::rate::Limiters;
use crate::scope::{Permission, Prefix, Scope};
use crate::signature::{Claims, SIGNING_MS, VERIFYING_MS};
use crate::{CounterSnapshot, Counters, token};
use headwater_node_env::rate::Limiter;
use headwater_node_env::{BoxFuture, Env, count};
use headwater_node_metadata::access::{AccessCommand, RateLimits, Token, TokenId, UrlKey};
use headwater_node_metadata::{Command, Outcome};
use headwater_node_raft::Log;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;

/// How often a node looks for a reason to end live reads.
const MONITOR_INTERVAL: Duration = Duration::from_millis(250);
/// A live read checks its grant at least this often, in case the wall clock was stepped.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long a read in progress outlives the expiry of its grant, so that it can end cleanly.
const EXPIRY_GRACE_MS: u64 = 3_000;
const JWKS_INTERVAL: Duration = Duration::from_secs(300);
/// Unknown keys and failures cause at most one load per this time.
const JWKS_MIN_INTERVAL: Duration = Duration::from_secs(5);
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);

const BAD_SIGNATURE: Denial = Denial::invalid("the signature is not valid for this stream");
const NO_URL_KEY: Denial = Denial::Unavailable("cannot store the key that signs URLs; retry later");

/// The settings of `--auth required`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Streams that anyone may read.
    pub public: Vec<Prefix>,
    /// The accepted values of the app token.
    pub app_tokens: Vec<AppToken>,
    /// The issuer of JWTs, if any.
    pub jwt: Option<JwtOptions>,
    /// The limits of credentials that have none of their own.
    pub limits: RateLimits,
    /// How long stored tokens and the app token are accepted without contact with the leader.
    pub max_staleness: Duration,
    /// Whether this is the only node, which depends on the store instead of a leader.
    pub is_single_node: bool,
}

/// Settings whose files have been read.
pub struct Loaded {
    options: Options,
    jwks: Option<Arc<Jwks>>,
}

impl Loaded {
    /// The issuer's keys, if they come from a file.
    pub fn key_file(&self) -> Option<KeyFile> {
        let is_file = matches!(self.options.jwt.as_ref()?.jwks, JwksSource::File(_));
        self.jwks.clone().filter(|_| is_file).map(KeyFile)
    }
}

impl Options {
    /// Fails if the key set is a file that cannot be loaded. An issuer that is down does not prevent a start.
    pub async fn load(self, env: &Env) -> anyhow::Result<Loaded> {
        let jwks = self.jwt.as_ref().map(|jwt| Arc::new(Jwks::new(env.clone(), jwt.jwks.clone())));
        if let (Some(jwks), Some(JwtOptions { jwks: JwksSource::File(_), .. })) = (&jwks, &self.jwt) {
            jwks.load_first().await?;
        }
        Ok(Loaded { options: self, jwks })
    }
}

/// Checks the credentials that reach one node.
pub struct Authenticator {
    env: Env,
    log: Arc<dyn Log>,
    options: Options,
    jwks: Option<Arc<Jwks>>,
    freshness: Freshness,
    cache: Cache,
    limiters: Limiters,
    /// The number of the newest URL key that is known to survive a restore.
    restorable_url_key: AtomicU64,
    /// When a write last arrived with a credential that had to be verified, in monotonic time.
    unverified_write: Mutex<Option<Duration>>,
    /// Signalled when grants may have ended.
    changed: watch::Sender<()>,
    counters: Counters,
}

impl Authenticator {
    /// Stored tokens are accepted only while [`Authenticator::run`] runs.
    pub fn new(env: Env, log: Arc<dyn Log>, Loaded { options, jwks }: Loaded) -> Arc<Authenticator> {
        Arc::new(Authenticator {
            freshness: Freshness::new(env.clone(), options.max_staleness, options.is_single_node),
            env,
            log,
            options,
            jwks,
            cache: Cache::default(),
            limiters: Limiters::default(),
            restorable_url_key: AtomicU64::new(0),
            unverified_write: Mutex::default(),
            changed: watch::Sender::new(()),
            counters: Counters::default(),
        })
    }

    /// Runs the background work. Never returns.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let confirm = self.freshness.run(&*self.log, &self.counters.confirmations);
            tokio::join!(confirm, self.monitor(), self.follow_issuer(), self.prune());
        })
    }

    /// The current counter values.
    pub fn counters(&self) -> CounterSnapshot {
        self.counters.snapshot()
    }

    /// Counts a request that was denied.
    pub fn record(&self, denial: &Denial) {
        count(match denial {
            Denial::Missing | Denial::Invalid(_) | Denial::Expired => &self.counters.unauthenticated,
            Denial::Forbidden(_) | Denial::Close => &self.counters.forbidden,
            Denial::RateLimited(_) => &self.counters.rate_limited,
            Denial::Unavailable(_) => &self.counters.unavailable,
        });
    }

    /// Identifies the bearer token of a denied request, and gives the cause for the log, which may learn more than
    /// the client.
    pub fn explain_bearer(&self, text: &str, denial: &Denial) -> (Identity, String) {
        if AppToken::find(&self.options.app_tokens, text).is_some() {
            return (Identity::APP, denial.to_string());
        }

        let was_accepted = self.cache.get(text.as_bytes()).is_some();
        let is_genuine = was_accepted || *denial == Denial::Expired || denial.is_authenticated();
        let identity = Identity { is_genuine, ..Identity::of_bearer(text) };

        if was_accepted && *denial == Denial::UNKNOWN {
            return (identity, "the token was revoked".to_owned());
        }
        (identity, denial.to_string())
    }

    /// Like [`Authenticator::explain_bearer`], for the signature of a URL.
    pub fn explain_url(&self, signature: &str, denial: &Denial) -> (Identity, String) {
        let identity =
            Identity { is_genuine: denial.is_authenticated(), ..Identity::of_signature(signature) };
        (identity, denial.to_string())
    }

    /// Whether this node can check every kind of credential.
    pub fn is_available(&self) -> bool {
        self.freshness.is_fresh() && !self.jwks.as_deref().is_some_and(Jwks::lacks_keys)
    }

    /// Notes the arrival of a write whose credential has yet to be verified.
    pub fn record_unverified_write(&self) {
        *self.unverified_write.lock() = Some(self.env.clock.monotonic());
    }

    /// Whether such a write has arrived within the last `period`.
    pub fn had_unverified_write(&self, period: Duration) -> bool {
        self.unverified_write.lock().is_some_and(|at| self.env.clock.monotonic() < at + period)
    }

    /// Whether anyone may read the stream with this canonical name.
    pub fn is_public(&self, name: &str) -> bool {
        self.options.public.iter().any(|prefix| prefix.covers(name))
    }

    /// The grant of a bearer token that was verified before and is still valid. This is the path of an append.
    pub fn cached(&self, bearer: &[u8]) -> Option<Arc<Grant>> {
        self.cache.get(bearer).filter(|grant| self.check(grant).is_ok())
    }

    /// Verifies the app token, a stored token or a JWT.
    pub fn verify_bearer<'a>(
        self: &'a Arc<Self>,
        text: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Grant>, Denial>> {
        Box::pin(async move {
            count(&self.counters.verifications);
            let grant = if let Some(app_token) = AppToken::find(&self.options.app_tokens, text) {
                self.app_grant(app_token).await?
            } else if let Some(options) = &self.options.jwt
                && !text.starts_with(token::MARKER)
            {
                self.verify_jwt(text, options).await?
            } else {
                self.verify_token(text).await?
            };
            self.check(&grant)?;
            let grant = Arc::new(grant);
            self.cache.insert(text.as_bytes(), grant.clone());
            Ok(grant)
        })
    }

    async fn app_grant(&self, app_token: AppToken) -> Result<Grant, Denial> {
        self.freshness.confirm_if_stale().await?;
        Ok(Grant {
            holder: Holder::App,
            scope: Scope::everything(),
            expires_ms: u64::MAX,
            key: None,
            app_token: Some(app_token),
            limiter: self.limiter(Holder::App, RateLimits::default()),
        })
    }

    async fn verify_token(&self, text: &str) -> Result<Grant, Denial> {
        let id = token::id(text).ok_or(Denial::UNKNOWN)?;
        let stored = self.stored(id).await?;
        if !token::has_text(&stored, text) {
            return Err(Denial::UNKNOWN);
        }
        let holder = Holder::Token(id);
        let expires_ms = stored.expires_ms.unwrap_or(u64::MAX);
        let limiter = self.limiter(holder, stored.limits);
        Ok(Grant { holder, scope: token::scope(&stored), expires_ms, key: None, app_token: None, limiter })
    }

    /// Looks up a token in a fresh view. One that is missing may have been created a moment ago.
    async fn stored(&self, id: TokenId) -> Result<Arc<Token>, Denial> {
        if !self.freshness.is_fresh() || self.log.view().token(id).is_none() {
            self.freshness.confirm().await?;
        }
        self.log.view().token(id).cloned().ok_or(Denial::UNKNOWN)
    }

    async fn verify_jwt(self: &Arc<Self>, text: &str, options: &JwtOptions) -> Result<Grant, Denial> {
        let keys = || self.jwks.as_ref().map(|jwks| jwks.keys.load_full()).unwrap_or_default();
        let tried = keys();
        let mut result = jwt::verify(text, &tried, options, self.env.now_ms());
        if result.as_ref().err() == Some(&jwt::UNKNOWN_KEY) {
            // The issuer may have added a key. Spawned, so that a client cannot cancel the load by disconnecting.
            let _ = tokio::spawn(self.clone().look_for_new_key()).await;
            if self.jwks.as_deref().is_none_or(Jwks::awaits_keys) {
                return Err(Denial::Unavailable(
                    "cannot check the JWT: the issuer's keys are not loaded yet",
                ));
            }

            let current = keys();
            if !Arc::ptr_eq(&current, &tried) {
                result = jwt::verify(text, &current, options, self.env.now_ms());
            }
        }
        result.map(|grant| Grant { limiter: self.limiter(grant.holder, RateLimits::default()), ..grant })
    }

    /// Verifies the signature of a URL for reading the stream with this canonical name.
    pub fn verify_url<'a>(
        &'a self,
        name: &'a str,
        text: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Grant>, Denial>> {
        Box::pin(async move {
            count(&self.counters.verifications);
            let claims = Claims::parse(text).ok_or(BAD_SIGNATURE)?;
            if claims.expires_ms <= self.env.now_ms() {
                return Err(Denial::Expired);
            }

            if claims.key > self.log.view().last_url_key() {
                self.freshness.confirm().await?;
            }
            let key = self.log.view().url_key(claims.key).cloned();
            let key = key
                .filter(|key| claims.verify(key, &self.options.app_tokens, name, text))
                .ok_or(BAD_SIGNATURE)?;

            let limits = match claims.holder {
                Holder::Token(id) => self.stored(id).await?.limits,
                Holder::Subject(_) => RateLimits::default(),
                Holder::App => {
                    self.freshness.confirm_if_stale().await?;
                    RateLimits::default()
                }
            };
            let grant = Grant {
                holder: claims.holder,
                scope: Scope(vec![(Prefix(name.to_owned()), Permission::Read as u32)]),
                expires_ms: claims.expires_ms.min(key.created_ms.saturating_add(VERIFYING_MS)),
                key: None,
                app_token: None,
                limiter: self.limiter(claims.holder, limits),
            };
            self.check(&grant).map(|()| Arc::new(grant))
        })
    }

    /// Signs a read URL that ends no later than `grant`. Returns the signature and its expiry.
    pub async fn sign_url(&self, grant: &Grant, name: &str, life: Duration) -> Result<(String, u64), Denial> {
        grant.require(Permission::Read, name)?;
        let (number, key) = self.signing_key().await?;
        let expires_ms = grant.expires_ms.min(self.env.now_ms().saturating_add(life.as_secs() * 1000));
        let claims = Claims { key: number, expires_ms, holder: grant.holder };
        Ok((claims.sign(&key, grant.app_token, name), expires_ms))
    }

    /// The newest URL key. The first request creates it, and the first request after a day replaces it.
    async fn signing_key(&self) -> Result<(u64, UrlKey), Denial> {
        let newest = || {
            let view = self.log.view();
            (view.last_url_key(), view.url_key(view.last_url_key()).cloned())
        };
        let now_ms = self.env.now_ms();
        let (last, key) = newest();
        if key.is_none_or(|key| now_ms.saturating_sub(key.created_ms) >= SIGNING_MS) {
            let mut key = UrlKey { secret: [0; 32], created_ms: now_ms };
            self.env.entropy.fill(&mut key.secret);
            let outcome = self.log.propose(Command::Access(AccessCommand::AddUrlKey(last + 1, key))).await;
            if !matches!(outcome, Ok(Outcome::Applied(_) | Outcome::Redundant(_))) {
                return Err(NO_URL_KEY);
            }
        }
        let (number, key) = newest();
        // A key that another request or node has added may not be restorable yet either.
        if number > self.restorable_url_key.load(Relaxed) {
            self.log.archive_observable().await.map_err(|_| NO_URL_KEY)?;
            self.restorable_url_key.fetch_max(number, Relaxed);
        }
        Ok((number, key.ok_or(NO_URL_KEY)?))
    }

    /// Waits until the local view has everything that was committed before the call. Callers share barriers.
    pub async fn confirm(&self) -> Result<(), Denial> {
        self.freshness.confirm().await
    }

    /// Fails if a grant has expired or was revoked, or if this node would not know of a revocation or of its successor.
    pub fn check(&self, grant: &Grant) -> Result<(), Denial> {
        self.check_until(grant, grant.expires_ms)
    }

    fn check_until(&self, grant: &Grant, end_ms: u64) -> Result<(), Denial> {
        if end_ms != u64::MAX && end_ms <= self.env.now_ms() {
            return Err(Denial::Expired);
        }
        match grant.holder {
            Holder::Token(_) | Holder::App if !self.freshness.is_fresh() => Err(self.freshness.stale()),
            Holder::Token(id) if self.log.view().token(id).is_none() => Err(Denial::UNKNOWN),
            _ if grant.key.as_ref().is_some_and(|key| key.strong_count() == 0) => Err(jwt::UNKNOWN_KEY),
            _ => Ok(()),
        }
    }

    /// Resolves when a read in progress must be cut off: at once after a revocation, and shortly after expiry.
    pub fn ended(self: Arc<Self>, grant: Arc<Grant>) -> BoxFuture<'static, Denial> {
        Box::pin(async move {
            let mut changed = self.changed.subscribe();
            let end_ms = grant.expires_ms.saturating_add(EXPIRY_GRACE_MS);
            loop {
                if let Err(denial) = self.check_until(&grant, end_ms) {
                    return denial;
                }
                let left = Duration::from_millis(end_ms.saturating_sub(self.env.now_ms()));
                self.env.timeout(left.min(RECHECK_INTERVAL), changed.changed()).await;
            }
        })
    }

    /// Counts a request against the holder's limits.
    pub fn admit(&self, grant: &Grant) -> Result<(), Denial> {
        let Some(limiter) = &grant.limiter else { return Ok(()) };
        limiter.admit(self.env.clock.monotonic()).map_err(Denial::RateLimited)
    }

    /// Like [`Authenticator::admit`], for a renewal or a close without data. If a debt of bytes refused those, the
    /// holder's other streams would be abandoned.
    pub fn admit_despite_debt(&self, grant: &Grant) -> Result<(), Denial> {
        let Some(limiter) = &grant.limiter else { return Ok(()) };
        limiter.admit_despite_debt(self.env.clock.monotonic()).map_err(Denial::RateLimited)
    }

    fn limiter(&self, holder: Holder, own: RateLimits) -> Option<Arc<Limiter>> {
        let default = self.options.limits;
        let requests = own.requests.or(default.requests);
        let bytes = own.bytes.or(default.bytes);
        self.limiters.get(holder, RateLimits { requests, bytes })
    }

    /// Wakes live reads only when something changed, so that idle readers cost nothing.
    async fn monitor(&self) {
        let mut previous = None;
        loop {
            let current = Some((self.freshness.is_fresh(), self.log.view().revocations()));
            if std::mem::replace(&mut previous, current) != current {
                self.changed.send_replace(());
            }
            self.env.clock.sleep(MONITOR_INTERVAL).await;
        }
    }

    async fn follow_issuer(&self) {
        let Some(jwks) = &self.jwks else { return };
        loop {
            self.refresh_keys(if jwks.lacks_keys() { JWKS_MIN_INTERVAL } else { JWKS_INTERVAL }).await;
            self.env.clock.sleep(JWKS_MIN_INTERVAL).await;
        }
    }

    async fn look_for_new_key(self: Arc<Self>) {
        self.refresh_keys(JWKS_MIN_INTERVAL).await;
        if let Some(jwks) = &self.jwks {
            jwks.record_unknown_key();
        }
    }

    async fn refresh_keys(&self, min_age: Duration) {
        let Some(jwks) = &self.jwks else { return };
        match jwks.refresh(min_age).await {
            Ok(false) => {}
            Ok(true) => self.changed.send_replace(()),
            Err(error) => {
                count(&self.counters.jwks_failures);
                tracing::warn!("{error:#}; keeping the previous keys, if any");
            }
        }
    }

    async fn prune(&self) {
        loop {
            self.env.clock.sleep(PRUNE_INTERVAL).await;
            self.limiters.prune(self.env.clock.monotonic());
        }
    }
}
