//! Confirms that an object is missing or corrupt before declaring loss.
//!
//! Declaring loss is irreversible, and a proxy in front of the store may briefly report every object as
//! missing or serve its own error page.

use crate::{Store, StoreError};
use headwater_node_env::Backoff;
use std::future::Future;
use std::time::Duration;

/// Retries before a loss is confirmed. With the delays below they take about three seconds.
const RETRIES: u32 = 6;
const FIRST_DELAY: Duration = Duration::from_millis(50);
const MAX_DELAY: Duration = Duration::from_millis(1_600);

impl Store {
    /// Repeats `request` until the result is not a loss, or the loss has persisted for several seconds. Fails
    /// unless the store returns the expected cluster id after every apparent loss.
    pub(crate) async fn confirm_loss<T, F: Future<Output = T>>(
        &self,
        request: impl Fn() -> F,
        is_loss: impl Fn(&T) -> bool,
    ) -> Result<T, StoreError> {
        let mut backoff = Backoff::new(FIRST_DELAY, MAX_DELAY);
        let mut retries = 0;
        loop {
            let result = request().await;
            if !is_loss(&result) {
                return Ok(result);
            }
            // An old connection may lead to a former primary, which lacks what was written since.
            if retries == 0 || retries == RETRIES - 1 {
                self.reconnect();
            }
            self.check_cluster().await?;
            if retries == RETRIES {
                return Ok(result);
            }
            backoff.wait(self.env()).await;
            retries += 1;
        }
    }

    /// Like [`Store::confirm_loss`], but retries while the cluster id check fails. The caller sets the
    /// timeout.
    pub(crate) async fn confirm_loss_with_retry<T, F: Future<Output = T>>(
        &self,
        request: impl Fn() -> F,
        is_loss: impl Fn(&T) -> bool,
    ) -> T {
        let mut backoff = self.backoff();
        loop {
            match self.confirm_loss(&request, &is_loss).await {
                Ok(result) => return result,
                Err(error) => backoff.wait(&error).await,
            }
        }
    }
}
