//! `/admin/access`, and how a node shows that it has generated a token.

use crate::string_enum::string_enum;
use headwater_node_metadata::sha256;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use utoipa::ToSchema;

/// The request header with random text, to which a node with a generated token responds with [`PROOF`].
pub const CHALLENGE: &str = "headwater-token-challenge";
/// The response header with the result of [`proof`].
pub const PROOF: &str = "headwater-token-proof";

/// Shows that a listener has `token`, without revealing it. A relay at another address cannot pass it on.
pub fn proof(challenge: &str, listener: SocketAddr, token: &str) -> String {
    sha256(format!("{PROOF} {challenge} {listener} {token}").as_bytes()).to_string()
}

/// What the caller may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Access {
    /// The role of the request's credentials.
    pub role: Role,
}

string_enum! {
    /// A role in the admin API.
    Role {
        /// May send any request.
        Operator = "operator",
        /// May send only GET requests and dry runs.
        Reader = "reader",
        /// May manage the tenants below the prefixes of its token.
        Manager = "manager",
    }
}
