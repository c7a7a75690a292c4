//! Names a credential without its secret, for the log. Pure, and verifies nothing.

use crate::grant::Holder;
use crate::signature::Claims;
use crate::{jwt, token};
use headwater_node_metadata::access::TokenId;

/// The kind of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Missing,
    Unknown,
    AppToken,
    StoredToken,
    Jwt,
    SignedUrl,
    ReadOnlyAdminToken,
}

impl Kind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Kind::Missing => "none",
            Kind::Unknown => "unknown",
            Kind::AppToken => "app-token",
            Kind::StoredToken => "stored-token",
            Kind::Jwt => "jwt",
            Kind::SignedUrl => "signed-url",
            Kind::ReadOnlyAdminToken => "admin-read-token",
        }
    }
}

/// What a request's credential says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(crate) kind: Kind,
    /// The id of a stored token, also in a URL that it has signed, or the subject of a JWT.
    pub(crate) id: Option<String>,
    /// Whether the credential is known to have been issued, so that a client cannot make up others like it.
    pub(crate) is_genuine: bool,
}

impl Identity {
    /// A request without a credential.
    pub const MISSING: Identity = Identity { kind: Kind::Missing, id: None, is_genuine: false };
    /// The read-only token of the admin API.
    pub const ADMIN_READER: Identity =
        Identity { kind: Kind::ReadOnlyAdminToken, id: None, is_genuine: true };
    pub(crate) const APP: Identity = Identity { kind: Kind::AppToken, id: None, is_genuine: true };

    /// Identifies a bearer token by its form. Text of any other form may be a secret as a whole.
    pub fn of_bearer(text: &str) -> Identity {
        if let Some(id) = token::id(text) {
            return Identity::claimed(Kind::StoredToken, Some(id.to_string()));
        }

        match jwt::unverified_claims(text) {
            Some(claims) => Identity::claimed(Kind::Jwt, jwt::name(&claims)),
            None => Identity::claimed(Kind::Unknown, None),
        }
    }

    /// A stored token that was verified.
    pub fn of_token(id: TokenId) -> Identity {
        Identity { kind: Kind::StoredToken, id: Some(id.to_string()), is_genuine: true }
    }

    pub(crate) fn of_signature(text: &str) -> Identity {
        let id = match Claims::parse(text).map(|claims| claims.holder) {
            Some(Holder::Token(id)) => Some(id.to_string()),
            _ => None,
        };
        Identity::claimed(Kind::SignedUrl, id)
    }

    fn claimed(kind: Kind, id: Option<String>) -> Identity {
        Identity { kind, id, is_genuine: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    #[test]
    fn only_the_public_part_of_a_credential_is_kept() {
        let stored = format!("hwt_00000000000000ab_{}", "s".repeat(43));
        let jwt = |claims: &str| format!("e30.{}.signature", URL_SAFE_NO_PAD.encode(claims));

        for (text, kind, id) in [
            (stored, Kind::StoredToken, Some("00000000000000ab")),
            (jwt(r#"{"sub":"user-1","jti":"7"}"#), Kind::Jwt, Some("user-1")),
            (jwt(r#"{"jti":7}"#), Kind::Jwt, Some("7")),
            (jwt("{}"), Kind::Jwt, None),
            ("hwt_secret".to_owned(), Kind::Unknown, None),
            ("a.secret.text".to_owned(), Kind::Unknown, None),
        ] {
            assert_eq!(Identity::of_bearer(&text), Identity::claimed(kind, id.map(str::to_owned)), "{text}");
        }

        assert_eq!(
            Identity::of_signature("1.2.t00000000000000ab.mac").id.as_deref(),
            Some("00000000000000ab")
        );
        assert_eq!(Identity::of_signature("secret").id, None);
    }
}
