//! Who has sent a request, and how a stored token proves that.

use crate::{AdminState, Problem};
use axum::extract::FromRequestParts;
use headwater_node_admin_api::access::Role;
use headwater_node_auth::token;
use headwater_node_metadata::access::{Author, Token, TokenId};
use http::StatusCode;
use http::request::Parts;
use std::sync::Arc;

/// The authenticated sender of a request.
#[derive(Clone)]
pub(crate) enum Caller {
    /// The admin token of the node's settings, or a local client of a node that has none.
    Operator,
    /// The read-only token of the node's settings.
    Reader,
    /// A stored token with `admin`.
    Admin(TokenId, Arc<Token>),
    /// A stored token with `manage`, and without `admin`.
    Manager(TokenId, Arc<Token>),
}

impl Caller {
    /// Verifies a stored token. Each request confirms it with the leader, so that a revocation takes effect at once.
    pub(crate) async fn of_stored(node: &AdminState, id: TokenId, text: &str) -> Result<Caller, Problem> {
        let reject = |detail| Err(Problem::new(StatusCode::UNAUTHORIZED, detail));

        // A stranger must cause no round trip, so an unknown token is judged by the local view.
        let stored = node.metadata.view().token(id).cloned();
        let Some(stored) = stored.filter(|stored| token::has_text(stored, text)) else {
            require_contact(node)?;
            if node.streams.load().is_none() {
                return Err(cannot_check("this node is not serving"));
            }
            return reject(UNKNOWN);
        };
        if stored.permissions & (token::ADMIN | token::MANAGE) == 0 {
            return reject("the token has neither the `manage` nor the `admin` permission");
        }
        if stored.expires_ms.is_some_and(|at| at <= node.env.now_ms()) {
            return reject("the token has expired");
        }

        require_contact(node)?;
        node.metadata.barrier().await.map_err(cannot_check)?;
        if node.metadata.view().token(id).is_none() {
            return reject(UNKNOWN);
        }

        if stored.permissions & token::ADMIN != 0 {
            Ok(Caller::Admin(id, stored))
        } else {
            Ok(Caller::Manager(id, stored))
        }
    }

    pub(crate) fn role(&self) -> Role {
        match self {
            Caller::Operator | Caller::Admin(..) => Role::Operator,
            Caller::Reader => Role::Reader,
            Caller::Manager(..) => Role::Manager,
        }
    }

    /// The token that limits it to some prefixes, if there is one.
    pub(crate) fn manager(&self) -> Option<&Token> {
        if let Caller::Manager(_, stored) = self { Some(stored) } else { None }
    }

    pub(crate) fn is_manager(&self) -> bool {
        self.manager().is_some()
    }

    /// Whether a listing may show it a canonical prefix or name.
    pub(crate) fn sees(&self, prefix: &str) -> bool {
        self.manager().is_none_or(|manager| token::covers(manager, prefix))
    }

    /// How the records of its changes name it. The tokens of the settings have no name.
    pub(crate) fn author(&self) -> Option<Author> {
        match self {
            Caller::Operator | Caller::Reader => None,
            Caller::Admin(id, stored) | Caller::Manager(id, stored) => {
                Some(Author { token: *id, name: stored.name.clone() })
            }
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        parts.extensions.get().cloned().ok_or_else(|| Problem::internal("route has no authentication"))
    }
}

const UNKNOWN: &str = "the token is invalid or was revoked";

fn require_contact(node: &AdminState) -> Result<(), Problem> {
    node.metadata.no_quorum().map_or(Ok(()), |error| Err(cannot_check(error)))
}

fn cannot_check(cause: impl std::fmt::Display) -> Problem {
    Problem::unavailable(format!(
        "cannot check the stored token: {cause}. Retry, or use the admin token of the node's settings, which needs \
         no quorum"
    ))
}
