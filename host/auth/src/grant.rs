//! The results of checking a credential.

use crate::app_token::AppToken;
use crate::key::Key;
use crate::scope::{Permission, Scope};
use headwater_node_env::rate::Limiter;
use headwater_node_metadata::access::TokenId;
use std::borrow::Cow;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Whom a credential stands for. Rate limits and shares of live readers apply per holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holder {
    /// A stored token.
    Token(TokenId),
    /// A hash of a JWT's subject.
    Subject(u64),
    /// The app token, with any of its values.
    App,
}

/// A verified credential.
pub struct Grant {
    pub(crate) holder: Holder,
    pub(crate) scope: Scope,
    /// Unix milliseconds. `u64::MAX` if it does not expire.
    pub(crate) expires_ms: u64,
    /// The key that signed a JWT. It is dropped when the issuer withdraws it.
    pub(crate) key: Option<Weak<Key>>,
    /// The value of the app token that was presented. The URLs that it signs end with it.
    pub(crate) app_token: Option<AppToken>,
    pub(crate) limiter: Option<Arc<Limiter>>,
}

impl Grant {
    /// What it permits.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Whom it stands for.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// The limiter of its holder, if that has a rate.
    pub fn limiter(&self) -> Option<Arc<Limiter>> {
        self.limiter.clone()
    }

    /// The time until it expires.
    pub fn time_left(&self, now_ms: u64) -> Duration {
        Duration::from_millis(self.expires_ms.saturating_sub(now_ms))
    }

    /// Fails unless it permits an operation on a canonical name.
    pub fn require(&self, permission: Permission, name: &str) -> Result<(), Denial> {
        if self.scope.allows(permission, name) { Ok(()) } else { Err(Denial::Forbidden(permission)) }
    }

    /// Fails unless it permits appending to a canonical name, with or without closing.
    pub fn require_appending(&self, name: &str) -> Result<(), Denial> {
        if self.scope.allows_appending(name) { Ok(()) } else { Err(Denial::Forbidden(Permission::Append)) }
    }

    /// Fails if `append-only` forbids closing a stream. Without it, `create` suffices for a new closed stream.
    pub fn check_close(&self, name: &str) -> Result<(), Denial> {
        let allows = |permission| self.scope.allows(permission, name);
        if allows(Permission::AppendOnly) && !allows(Permission::Append) {
            Err(Denial::Close)
        } else {
            Ok(())
        }
    }
}

/// Why a request is denied. No message quotes the credential or depends on a stream's existence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// There is no credential.
    #[error("authentication is required: send `Authorization: Bearer TOKEN`")]
    Missing,
    /// The credential is malformed, unknown or revoked.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
    /// The credential has expired.
    #[error("the credential has expired: obtain a new one")]
    Expired,
    /// The request is outside the credential's scope.
    #[error("the token lacks the `{0}` permission for this path")]
    Forbidden(Permission),
    /// The request would close a stream, and the credential may only append.
    #[error("closing a stream needs the `append` permission, and the token has `append-only` for this path")]
    Close,
    /// The holder must wait this long.
    #[error("the token's rate limit on this node is exceeded; retry later")]
    RateLimited(Duration),
    /// The node cannot tell whether the credential is valid.
    #[error("{0}")]
    Unavailable(&'static str),
}

impl Denial {
    pub(crate) const UNKNOWN: Denial = Denial::invalid("the token is invalid or was revoked");

    pub(crate) const fn invalid(cause: &'static str) -> Denial {
        Denial::Invalid(Cow::Borrowed(cause))
    }

    /// Whether only a valid credential can be denied in this way.
    pub(crate) fn is_authenticated(&self) -> bool {
        matches!(self, Denial::Forbidden(_) | Denial::Close | Denial::RateLimited(_))
    }
}
