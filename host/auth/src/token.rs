//! Stored tokens. Their text is `hwt_ID_SECRET`, and the metadata has only its hash.

use crate::cache::is_equal;
use crate::scope::{self, Permission, Prefix, Scope};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_node_env::Env;
use headwater_node_metadata::access::{RateLimits, Token, TokenId};
use headwater_node_metadata::sha256;

/// Distinguishes stored tokens from JWTs, and lets secret scanners find them.
pub(crate) const MARKER: &str = "hwt_";
/// 256 bits in base64.
const SECRET_LENGTH: usize = 43;

/// The bit that lets a token manage the tenants below its prefixes, on the admin API.
pub const MANAGE: u32 = 256;
/// The bit that lets a token do what the admin token can.
pub const ADMIN: u32 = 512;
/// These are no [`Permission`], so that no other kind of credential can have them.
const ADMIN_PERMISSIONS: [(&str, u32); 2] = [("manage", MANAGE), ("admin", ADMIN)];

/// Validates the prefixes and permission names of a new token.
pub fn parse_scope(prefixes: &[String], permissions: &[String]) -> Result<Scope, String> {
    let mut bits = 0;
    for name in permissions {
        bits |= match ADMIN_PERMISSIONS.iter().find(|(known, _)| known == name) {
            Some((_, bit)) => *bit,
            None => name.parse::<Permission>().map_err(|error| format!("{error}, manage, admin"))? as u32,
        };
    }

    let scope = Scope::uniform(prefixes, bits)?;
    if bits & ADMIN != 0 && prefixes != ["/"] {
        return Err("`admin` covers the whole cluster, so its only prefix must be `/`. For a part of the \
                    streams, use `manage`"
            .to_owned());
    }
    Ok(scope)
}

/// The names of a token's permissions.
pub fn permission_names(token: &Token) -> impl Iterator<Item = &'static str> + use<> {
    let bits = token.permissions;
    let for_admin_api = ADMIN_PERMISSIONS.into_iter().filter(move |(_, bit)| bits & bit != 0);
    Permission::from_bits(bits).map(Permission::as_str).chain(for_admin_api.map(|(name, _)| name))
}

/// Whether `text` is this token, compared in constant time.
pub fn has_text(token: &Token, text: &str) -> bool {
    is_equal(&token.hash.0, &sha256(text.as_bytes()).0)
}

/// Whether one of a token's prefixes covers a canonical name, or all that another prefix covers.
pub fn covers(token: &Token, name: &str) -> bool {
    token.prefixes.iter().any(|prefix| scope::covers(prefix, name))
}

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
