//! Credentials of stream clients. See `docs/design/requests.md`.
//!
//! - `authenticator`: turns a credential into a [`Grant`], and tells when the grant ends
//! - `token`, `app_token`, `jwt`, `signature`: the four kinds of credential
//! - `scope`, `delegation`: what a credential permits, and which tokens it may manage
//! - `freshness`: bounds how old a node's knowledge of revocations is
//! - `jwks`, `algorithm`, `claims`: the keys of the JWT issuer, and the contents of its JWTs
//! - `cache`, `rate`: verified credentials and rate limits
//! - `local`: whom a listener serves that takes no credentials
//! - `refusals`, `identity`: the log of refused requests, and how it names their credentials

#![warn(unreachable_pub)]

mod algorithm;
mod app_token;
mod authenticator;
mod cache;
mod claims;
pub mod delegation;
mod freshness;
mod grant;
mod identity;
mod jwks;
mod jwt;
#[cfg(test)]
mod jwt_test;
mod key;
pub mod local;
mod rate;
mod refusals;
mod scope;
pub mod signature;
pub mod token;

pub use app_token::AppToken;
pub use authenticator::{Authenticator, Loaded, Options};
pub use grant::{Denial, Grant, Holder};
pub use identity::Identity;
pub use jwks::{JwksSource, KeyFile};
pub use jwt::JwtOptions;
pub use refusals::{Refusal, RefusalLog};
pub use scope::{Permission, Prefix, Scope};

headwater_node_env::counters! {
    /// Authentication counters of a node. Field names are metric names.
    Counters, CounterSnapshot {
        /// Credentials that were verified because they were not cached.
        verifications,
        /// Read barriers that confirmed the stored tokens.
        confirmations,
        /// Failed attempts to load the JWT issuer's keys.
        jwks_failures,
        /// Requests without a valid credential.
        unauthenticated,
        /// Requests outside the scope of their credential.
        forbidden,
        /// Requests over a rate limit.
        rate_limited,
        /// Requests whose credential could not be checked.
        unavailable,
    }
}
