//! Access tokens and the keys of signed URLs. The rules are in `apply/access.rs`.

use crate::command::Command;
use crate::digest::{EntryHash, Sums, hash};
use crate::model::Digest;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::sync::Arc;

/// Maximum number of stored tokens.
pub(crate) const MAX_TOKENS: usize = 10_000;
/// The permission bits that version 15 knows. Its builds would ignore any other, even a restriction.
pub(crate) const V15_PERMISSIONS: u32 = 0b11_1111;
/// The permission bits that version 16 knows. Version 23 adds those for the admin API.
pub(crate) const V16_PERMISSIONS: u32 = 0b1111_1111;

/// Identifies a token. It is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenId(pub u64);

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TokenId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TokenId, Self::Err> {
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = u64::from_str_radix(text, 16).ok().filter(|_| is_hex);
        // The text is not quoted, because it may be a whole token.
        id.map(TokenId).ok_or("invalid token id: expected 16 hexadecimal digits from `headwater token list`")
    }
}

/// A stored token. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the token's text.
    pub hash: Digest,
    /// A label for operators.
    pub name: Option<String>,
    /// Canonical path prefixes.
    pub prefixes: Vec<String>,
    /// One bit per permission.
    pub permissions: u32,
    /// Its own rate limits.
    pub limits: RateLimits,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// Unix milliseconds.
    pub expires_ms: Option<u64>,
}

/// What a token or a prefix may use of one node per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimits {
    /// Requests.
    pub requests: Option<NonZeroU64>,
    /// Bytes of request and response bodies.
    pub bytes: Option<NonZeroU64>,
}

/// The stored token with which a change was made. It outlives that token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// Its id.
    pub token: TokenId,
    /// Its name.
    pub name: Option<String>,
}

/// Quotes and escapes the name, so that it cannot pose as part of a sentence.
impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "token {} {name:?}", self.token),
            None => write!(f, "token {}", self.token),
        }
    }
}

/// A key that signs read URLs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlKey {
    /// The HMAC key.
    pub secret: [u8; 32],
    /// Unix milliseconds.
    pub created_ms: u64,
}

impl fmt::Debug for UrlKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UrlKey").field("created_ms", &self.created_ms).finish_non_exhaustive()
    }
}

/// A change to the tokens or keys, or one that was made with a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Stores a token. If the table is full, expired tokens are dropped first.
    CreateToken(TokenId, Arc<Token>),
    /// Removes a token.
    RevokeToken(TokenId),
    /// Adds the key with this number if it is the next one, and keeps only its predecessor.
    AddUrlKey(u64, UrlKey),
    /// Applies a change of the policies, and names its author in the audit trail.
    Authored(Author, Box<Command>),
}

impl Command {
    /// Adds an author, if this command can appear in the audit trail.
    pub fn authored_by(self, author: Author) -> Command {
        use Command::*;
        let is_audited = self.as_activate().is_some()
            || matches!(self, PutPolicy { .. } | RefusePolicy { .. } | RemovePolicy { .. })
            || matches!(self, ChangePlacement(_) | LimitFaults { .. } | RollBackPolicy { .. })
            || matches!(self, ShadowPolicy { .. } | ShadowConfigured { .. });
        if is_audited { Access(AccessCommand::Authored(author, Box::new(self))) } else { self }
    }

    /// The command that is applied. Code that looks for a change of the policies must use this.
    pub fn without_author(&self) -> &Command {
        match self {
            Command::Access(AccessCommand::Authored(_, command)) => command,
            _ => self,
        }
    }
}

impl EntryHash<TokenId> for Arc<Token> {
    fn hash_entry(&self, id: &TokenId) -> Sums {
        Sums::fencing(hash("token", &(id, self)))
    }
}

impl EntryHash<u64> for UrlKey {
    fn hash_entry(&self, number: &u64) -> Sums {
        Sums::fencing(hash("url key", &(number, self)))
    }
}

impl State {
    /// A token that has not been revoked. It may have expired.
    pub fn token(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.tokens.get(&id)
    }

    /// All tokens, by id.
    pub fn tokens(&self) -> impl Iterator<Item = (TokenId, &Arc<Token>)> {
        self.tokens.map().iter().map(|(id, token)| (*id, token))
    }

    /// Whether any token is stored.
    pub fn has_tokens(&self) -> bool {
        !self.tokens.map().is_empty()
    }

    /// How many tokens were ever revoked.
    pub fn revocations(&self) -> u64 {
        self.revocations
    }

    /// The URL key with this number, unless it was dropped.
    pub fn url_key(&self, number: u64) -> Option<&UrlKey> {
        self.url_keys.get(&number)
    }

    /// The number of the newest URL key, or 0 if there is none.
    pub fn last_url_key(&self) -> u64 {
        self.url_keys.map().get_max().map_or(0, |(number, _)| *number)
    }
}
