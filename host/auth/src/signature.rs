//! The `signature` parameter of a read URL: `KEY.EXPIRY.HOLDER.MAC`. Pure.
//!
//! The MAC also covers the canonical name of the stream, but no other parameter, so a reader can change its offset.
//! For the app token it covers a hash of the value too, which the URL does not contain.

use crate::app_token::AppToken;
use crate::cache::is_equal;
use crate::grant::Holder;
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use headwater_node_metadata::access::{TokenId, UrlKey};
use std::time::Duration;

/// The longest validity of a signature.
pub const MAX_LIFETIME: Duration = Duration::from_secs(3600);
/// How a signature begins in a query.
pub const PARAMETER: &str = "signature=";
/// A key signs for this long.
pub(crate) const SIGNING_MS: u64 = 24 * 3_600_000;
/// A key verifies for this long, so that an old copy of the metadata cannot be used to sign URLs.
pub(crate) const VERIFYING_MS: u64 = SIGNING_MS + 2 * 3_600_000;

/// The signature in a query.
pub fn find(query: &str) -> Option<&str> {
    query.split('&').find_map(|pair| pair.strip_prefix(PARAMETER))
}

/// What a signature says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    pub key: u64,
    pub expires_ms: u64,
    pub holder: Holder,
}

impl Claims {
    /// Reads the claims without verifying them.
    pub(crate) fn parse(signature: &str) -> Option<Claims> {
        let mut fields = signature.split('.');
        let key = fields.next()?.parse().ok()?;
        let expires_ms = fields.next()?.parse().ok()?;
        let (kind, id) = fields.next()?.split_at_checked(1)?;
        let holder = match (kind, id.parse().ok()?) {
            ("t", id) => Holder::Token(id),
            ("s", TokenId(hash)) => Holder::Subject(hash),
            ("a", TokenId(0)) => Holder::App,
            _ => return None,
        };
        Some(Claims { key, expires_ms, holder })
    }

    pub(crate) fn sign(&self, key: &UrlKey, app_token: Option<AppToken>, name: &str) -> String {
        let (kind, id) = match self.holder {
            Holder::Token(id) => ('t', id.0),
            Holder::Subject(hash) => ('s', hash),
            Holder::App => ('a', 0),
        };
        let claims = format!("{}.{}.{kind}{id:016x}", self.key, self.expires_ms);
        let mut mac = hmac::Context::with_key(&hmac::Key::new(HMAC_SHA256, &key.secret));
        mac.update(format!("{claims} {name}").as_bytes());
        if let Some(app_token) = app_token {
            mac.update(app_token.hash());
        }
        format!("{claims}.{}", URL_SAFE_NO_PAD.encode(mac.sign()))
    }

    /// A signature of the app token is valid only while the value that made it is one of `app_tokens`.
    pub(crate) fn verify(&self, key: &UrlKey, app_tokens: &[AppToken], name: &str, signature: &str) -> bool {
        match self.holder {
            Holder::App => app_tokens
                .iter()
                .any(|token| is_equal(self.sign(key, Some(*token), name).as_bytes(), signature.as_bytes())),
            _ => is_equal(self.sign(key, None, name).as_bytes(), signature.as_bytes()),
        }
    }
}

/// Fuzz target for the parsers of credentials. Panics if one of them does, or if a forgery verifies.
pub fn fuzz(text: &str) {
    let _ = (crate::token::id(text), text.parse::<crate::Prefix>());
    let signature = find(text).unwrap_or(text);
    if let Some(claims) = Claims::parse(signature) {
        let key = UrlKey { secret: [1; 32], created_ms: 0 };
        assert!(!claims.verify(&key, &[AppToken::new("a")], "/a", signature));
        assert_eq!(Claims::parse(&claims.sign(&key, None, "/a")), Some(claims));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_invalidates_a_signature() {
        let key = UrlKey { secret: [7; 32], created_ms: 0 };
        let app_token = AppToken::new("a");
        let verify = |key: &UrlKey, name: &str, text: &str| {
            Claims::parse(text).is_some_and(|claims| claims.verify(key, &[app_token], name, text))
        };
        for (holder, app_token) in [
            (Holder::Token(TokenId(9)), None),
            (Holder::Subject(u64::MAX), None),
            (Holder::App, Some(app_token)),
        ] {
            let text = Claims { key: 1, expires_ms: 1000, holder }.sign(&key, app_token, "/a");
            assert!(verify(&key, "/a", &text));
            assert!(!verify(&key, "/a/b", &text) && !verify(&key, "/a", &format!("{text}.")));
            assert!(!verify(&UrlKey { secret: [8; 32], created_ms: 0 }, "/a", &text));
            for (at, new) in (0..text.len()).flat_map(|at| ["", "2", "s", "t", "é"].map(|new| (at, new))) {
                let changed = format!("{}{new}{}", &text[..at], &text[at + 1..]);
                assert_eq!(verify(&key, "/a", &changed), changed == text, "{changed}");
            }
        }
    }
}
