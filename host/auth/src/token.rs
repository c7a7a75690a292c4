//! Stored tokens. Their text is `hwt_ID_SECRET`, and the metadata has only its hash.

use crate::scope::{Prefix, Scope};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_node_env::Env;
use headwater_node_metadata::access::{RateLimits, Token, TokenId};
use headwater_node_metadata::sha256;

/// Distinguishes stored tokens from JWTs, and lets secret scanners find them.
pub(crate) const MARKER: &str = "hwt_";
/// 256 bits in base64.
const SECRET_LENGTH: usize = 43;

/// Generates a token. Returns its id, its text and the record to store.
pub fn generate(
    env: &Env,
    name: Option<String>,
    scope: Scope,
    limits: RateLimits,
    expires_ms: Option<u64>,
) -> (TokenId, String, Token) {
    let id = TokenId(env.entropy.u64());
    let mut secret = [0; 32];
    env.entropy.fill(&mut secret);
    let text = format!("{MARKER}{id}_{}", URL_SAFE_NO_PAD.encode(secret));
    let token = Token {
        // The secret is random, so a slow hash would add nothing.
        hash: sha256(text.as_bytes()),
        name,
        // A stored token has the same permissions on all its prefixes.
        permissions: scope.0.first().map_or(0, |(_, bits)| *bits),
        prefixes: scope.0.into_iter().map(|(prefix, _)| prefix.0).collect(),
        limits,
        created_ms: env.now_ms(),
        expires_ms,
    };
    (id, text, token)
}

/// The id in the text of a well-formed token.
pub fn id(text: &str) -> Option<TokenId> {
    let (id, secret) = text.strip_prefix(MARKER)?.split_once('_')?;
    id.parse().ok().filter(|_| secret.len() == SECRET_LENGTH)
}

pub(crate) fn scope(token: &Token) -> Scope {
    Scope(token.prefixes.iter().map(|prefix| (Prefix(prefix.clone()), token.permissions)).collect())
}
