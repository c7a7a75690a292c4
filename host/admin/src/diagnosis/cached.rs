//! A result that concurrent and successive callers share.

use headwater_node_env::{BoxFuture, Env};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// A value that is valid for one key and a limited time.
pub(crate) struct Cached<K, T> {
    lifetime: Duration,
    /// The key, the value and when it expires. Locked during a refresh.
    slot: Arc<Mutex<Option<(K, T, Duration)>>>,
}

impl<K: PartialEq + Send + 'static, T: Clone + Send + 'static> Cached<K, T> {
    pub(crate) fn new(lifetime: Duration) -> Cached<K, T> {
        Cached { lifetime, slot: Arc::default() }
    }

    /// Returns the value, after running `refresh` if it is invalid. A refresh outlives a cancelled caller.
    pub(crate) async fn get(&self, env: &Env, key: K, refresh: BoxFuture<'static, T>) -> T {
        let mut slot = self.slot.clone().lock_owned().await;
        if let Some((stored, value, expires)) = &*slot
            && *stored == key
            && env.clock.monotonic() < *expires
        {
            return value.clone();
        }
        let clock = env.clock.clone();
        let lifetime = self.lifetime;
        let refreshing = tokio::spawn(async move {
            let value = refresh.await;
            *slot = Some((key, value.clone(), clock.monotonic() + lifetime));
            value
        });
        match refreshing.await.map_err(|error| error.try_into_panic()) {
            Ok(value) => value,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_refresh_until_it_expires_or_the_key_changes() {
        let env = World::new(1).env("n1");
        let second = Duration::from_secs(1);
        let cached = Cached::new(second);
        let slowly = |value: u8| -> BoxFuture<'static, u8> {
            let clock = env.clock.clone();
            Box::pin(async move {
                clock.sleep(2 * second).await;
                value
            })
        };
        assert_eq!(env.timeout(second, cached.get(&env, 'a', slowly(1))).await, None);
        assert_eq!(tokio::join!(cached.get(&env, 'a', slowly(2)), cached.get(&env, 'a', slowly(3))), (1, 1));
        env.clock.sleep(second).await;
        assert_eq!(cached.get(&env, 'a', slowly(4)).await, 4);
        assert_eq!(cached.get(&env, 'b', slowly(5)).await, 5);
    }
}
