//! Refreshes temporary credentials in the background, and keeps the last ones while that fails.
//!
//! The library starts to refresh minutes before the expiry, but every request then waits for it and shares its
//! failure. It does not reveal the expiry, so the store decides when kept credentials are too old.

use super::Provider;
use crate::error::diagnosis::describe_for;
use async_trait::async_trait;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use headwater_node_env::{Env, Outage};
use object_store::CredentialProvider;
use parking_lot::Mutex;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Credentials that were current this recently are still valid.
const VALIDITY: Duration = Duration::from_secs(30);
/// How long a request waits for the refresh of older ones, as after an idle period.
const MAX_WAIT: Duration = Duration::from_millis(500);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the refreshes of one store share.
#[derive(Clone)]
pub(crate) struct Refresher {
    pub provider: Provider,
    pub env: Env,
    pub outage: Arc<Outage>,
}

/// The latest credentials from one source.
#[derive(Clone)]
pub(super) struct Kept<T> {
    refresher: Refresher,
    state: Arc<Mutex<Option<State<T>>>>,
}

/// Times are monotonic.
struct State<T> {
    credentials: T,
    fetched_at: Duration,
    /// Set while refreshes fail.
    retry_at: Option<Duration>,
    refresh: Option<Refresh>,
}

type Refresh = Shared<BoxFuture<'static, ()>>;

impl Refresher {
    /// Wraps a source of credentials.
    pub(super) fn wrap<T: Send + Sync + 'static>(
        &self,
        source: &Arc<dyn CredentialProvider<Credential = T>>,
    ) -> Arc<dyn CredentialProvider<Credential = T>> {
        Arc::new(Refreshing { source: source.clone(), kept: Kept::new(self.clone()) })
    }
}

impl<T: Clone + Send + 'static> Kept<T> {
    pub(crate) fn new(refresher: Refresher) -> Kept<T> {
        Kept { refresher, state: Arc::default() }
    }

    /// Returns the latest credentials, and runs `fetch` unless a refresh is running or has just failed. Fails only
    /// if there have never been any.
    pub(crate) async fn get<E: Error + 'static>(
        &self,
        fetch: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, E> {
        if self.state.lock().is_none() {
            return fetch.await.inspect(|credentials| self.keep(credentials.clone()));
        }
        let env = &self.refresher.env;
        let is_recent = self.younger_than(VALIDITY).is_some();
        let is_failing = self.with_state(|state| state.retry_at.is_some());
        if let Some(refresh) = self.start_refresh(fetch).filter(|_| !is_recent && !is_failing) {
            env.timeout(MAX_WAIT, refresh).await;
        }
        Ok(self.with_state(|state| state.credentials.clone()))
    }

    /// The credentials, if they were fetched within `age`.
    pub(crate) fn younger_than(&self, age: Duration) -> Option<T> {
        let now = self.refresher.env.clock.monotonic();
        let state = self.state.lock();
        state.as_ref().filter(|it| now <= it.fetched_at + age).map(|it| it.credentials.clone())
    }

    /// Replaces the credentials in the background, unless there are none or a refresh has just failed. Returns the
    /// refresh that is running.
    pub(crate) fn start_refresh<E: Error + 'static>(
        &self,
        fetch: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Option<Refresh> {
        let now = self.refresher.env.clock.monotonic();
        let refresh = {
            let mut state = self.state.lock();
            let state = state.as_mut()?;
            if state.refresh.is_some() || state.retry_at.is_some_and(|at| now < at) {
                return state.refresh.clone();
            }
            state.refresh.insert(self.clone().refresh(fetch).boxed().shared()).clone()
        };
        // The library's cache responds at once, so most requests start no task.
        if refresh.clone().now_or_never().is_some() {
            return None;
        }
        tokio::spawn(refresh.clone());
        Some(refresh)
    }

    fn with_state<R>(&self, apply: impl FnOnce(&mut State<T>) -> R) -> R {
        apply(self.state.lock().as_mut().expect("credentials are never forgotten"))
    }

    pub(crate) fn keep(&self, credentials: T) {
        let fetched_at = self.refresher.env.clock.monotonic();
        let earlier =
            self.state.lock().replace(State { credentials, fetched_at, retry_at: None, refresh: None });
        if earlier.is_some_and(|earlier| earlier.retry_at.is_some()) {
            tracing::info!("refreshed the credentials of the store");
            self.refresher.outage.end();
        }
    }

    async fn refresh<E: Error + 'static>(self, fetch: impl Future<Output = Result<T, E>> + Send) {
        let Refresher { provider, env, outage } = &self.refresher;
        let error = match env.timeout(REFRESH_TIMEOUT, fetch).await {
            Some(Ok(credentials)) => return self.keep(credentials),
            Some(Err(error)) => describe_for(*provider, &error),
            None => "request timed out".to_owned(),
        };
        let now = env.clock.monotonic();
        let is_first = self.with_state(|state| {
            state.refresh = None;
            state.retry_at.replace(now + RETRY_DELAY).is_none()
        });
        if is_first {
            tracing::warn!(error, "failed to refresh the credentials of the store; using the previous ones");
        }
        outage.fail(now, error);
    }
}

impl<T> fmt::Debug for Kept<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kept")
    }
}

struct Refreshing<T> {
    source: Arc<dyn CredentialProvider<Credential = T>>,
    kept: Kept<Arc<T>>,
}

impl<T> fmt::Debug for Refreshing<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Refreshing")
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Refreshing<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let source = self.source.clone();
        self.kept.get(async move { source.get_credential().await }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;
    use std::io;

    struct Source {
        env: Env,
        kept: Kept<u32>,
    }

    impl Source {
        fn new() -> Source {
            let env = World::new(1).env("n1");
            let refresher = Refresher { provider: Provider::S3, env: env.clone(), outage: Arc::default() };
            Source { env, kept: Kept::new(refresher) }
        }

        /// The credentials and the wait in milliseconds, if the endpoint gives `response` after `millis`.
        async fn get(&self, millis: u64, response: Option<u32>) -> (Option<u32>, u128) {
            let started = self.env.clock.monotonic();
            let delay = self.sleep(millis);
            let fetch = delay.map(move |()| response.ok_or_else(|| io::Error::other("500")));
            (self.kept.get(fetch).await.ok(), (self.env.clock.monotonic() - started).as_millis())
        }

        fn sleep(&self, millis: u64) -> BoxFuture<'static, ()> {
            self.env.clock.sleep(Duration::from_millis(millis))
        }

        fn error(&self) -> Option<String> {
            self.kept.refresher.outage.current(Duration::ZERO).map(|(_, error)| error)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_neither_wait_for_a_refresh_nor_share_its_failure() {
        let source = Source::new();
        assert_eq!(source.get(100, None).await, (None, 100));
        assert_eq!(source.get(100, Some(1)).await, (Some(1), 100));
        for (millis, error) in [(100, "500"), (60_000, "request timed out")] {
            assert_eq!(source.get(millis, None).await, (Some(1), 0));
            source.sleep(60_000).await;
            assert_eq!(source.error().as_deref(), Some(error));
        }
        assert_eq!(source.get(100, Some(2)).await, (Some(1), 0));
        source.sleep(200).await;
        assert_eq!((source.get(100, Some(3)).await, source.error()), ((Some(2), 0), None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_after_an_idle_period_waits_briefly() {
        let source = Source::new();
        source.get(100, Some(1)).await;
        source.sleep(3_600_000).await;
        assert_eq!(source.get(100, Some(2)).await, (Some(2), 100));
        source.sleep(3_600_000).await;
        assert_eq!(source.get(5_000, Some(3)).await, (Some(2), MAX_WAIT.as_millis()));
    }
}
