//! Bearer tokens, and their renewal.

use crate::{Error, ErrorKind, Result};
use headwater_node_env::{BoxFuture, Env};
use http::HeaderValue;
use parking_lot::RwLock;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);

type Provider = Box<dyn Fn() -> BoxFuture<'static, Result<HeaderValue, String>> + Send + Sync>;

/// The `Authorization` value of a client, and the source of its replacements.
#[derive(Default)]
pub struct Token {
    value: RwLock<Option<HeaderValue>>,
    provider: Option<Provider>,
    /// Requests that are rejected together share one call of the provider.
    renewing: tokio::sync::Mutex<()>,
    was_accepted: AtomicBool,
}

impl Token {
    /// Renews the value by calling `provider`.
    #[must_use]
    pub fn with_provider<F, E>(self, provider: impl Fn() -> F + Send + Sync + 'static) -> Token
    where
        F: Future<Output = Result<HeaderValue, E>> + Send + 'static,
        E: Display,
    {
        let provider: Provider = Box::new(move || {
            let value = provider();
            Box::pin(async move { value.await.map_err(|error| format!("{error:#}")) })
        });
        Token { provider: Some(provider), ..self }
    }

    /// The value to send.
    pub fn current(&self) -> Option<HeaderValue> {
        self.value.read().clone()
    }

    /// Replaces the value.
    pub fn set(&self, value: HeaderValue) {
        *self.value.write() = Some(value);
    }

    /// Tries to replace a value that a server rejected. Returns whether there is now a different one.
    pub async fn renew(&self, env: &Env, rejected: Option<&HeaderValue>) -> Result<bool> {
        if let Some(provider) = &self.provider {
            let _renewing = self.renewing.lock().await;
            if self.current().as_ref() == rejected {
                let value = env.timeout(PROVIDER_TIMEOUT, provider()).await;
                let value = value.unwrap_or_else(|| Err(format!("timed out after {PROVIDER_TIMEOUT:?}")));
                self.set(value.map_err(|cause| {
                    Error::new(ErrorKind::Unauthorized, format!("cannot obtain a new token: {cause}"))
                })?);
            }
        }
        Ok(self.current().as_ref() != rejected)
    }

    /// Records that a request succeeded.
    pub(crate) fn record_success(&self) {
        self.was_accepted.store(true, Relaxed);
    }

    /// Whether the provider has worked, so that a replacement for an expired token may just be late.
    pub(crate) fn expects_replacement(&self) -> bool {
        self.provider.is_some() && self.was_accepted.load(Relaxed)
    }
}

/// The `Authorization` value for a token. Surrounding whitespace is ignored.
pub fn bearer(token: &str) -> Result<HeaderValue> {
    let token = token.trim();
    let is_valid = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let mut value =
        HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_valid).ok_or_else(|| {
            Error::input("invalid token: expected one word of printable ASCII, without `Bearer`")
        })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_checked_and_never_quoted() {
        let value = bearer(" secret\r\n").unwrap();
        assert!(value == "Bearer secret" && !format!("{value:?}").contains("secret"));
        for token in ["", "Bearer secret", "secret\nx-other: 1", "secretü"] {
            assert!(!bearer(token).unwrap_err().to_string().contains("secret"), "{token}");
        }
    }
}
