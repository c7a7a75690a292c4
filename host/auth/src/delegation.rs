//! Which tokens a token with `manage` may see, create and revoke. Pure.

use crate::scope::Permission;
use crate::token::{self, ADMIN, MANAGE};
use headwater_node_metadata::access::{RateLimits, Token};
use std::num::NonZeroU64;

/// Fails unless `other` permits no more than `manager`, at no higher rate. `defaults` are the node's rates.
pub fn check(manager: &Token, other: &Token, defaults: RateLimits) -> Result<(), String> {
    if other.permissions & (MANAGE | ADMIN) != 0 {
        return Err("granting `manage` or `admin` needs the `admin` permission".to_owned());
    }
    if let Some(prefix) = other.prefixes.iter().find(|prefix| !token::covers(manager, prefix)) {
        return Err(format!("{prefix} is not below {}", manager.prefixes.join(" or ")));
    }
    check_permissions(manager.permissions, other.permissions)?;

    let own = manager.limits;
    check_rate("request", own.requests.or(defaults.requests), other.limits.requests.or(defaults.requests))?;
    check_rate("byte", own.bytes.or(defaults.bytes), other.limits.bytes.or(defaults.bytes))
}

fn check_permissions(own: u32, other: u32) -> Result<(), String> {
    let has = |bits: u32, permission: Permission| bits & permission as u32 != 0;

    let implied = if has(own, Permission::Append) { Permission::AppendOnly as u32 } else { 0 };
    if let Some(permission) = Permission::from_bits(other & !(own | implied)).next() {
        return Err(format!("the managing token lacks the `{permission}` permission itself"));
    }

    // `append-only` also restricts `create`, so leaving it out permits more.
    let is_restricted = has(own, Permission::AppendOnly) && !has(own, Permission::Append);
    if is_restricted && has(other, Permission::Create) && !has(other, Permission::AppendOnly) {
        return Err("the managing token has `create` only together with `append-only`".to_owned());
    }
    Ok(())
}

/// `None` is unlimited.
fn check_rate(kind: &str, own: Option<NonZeroU64>, other: Option<NonZeroU64>) -> Result<(), String> {
    match own {
        Some(limit) if other.is_none_or(|rate| rate > limit) => {
            Err(format!("it needs a {kind} rate of at most {limit}, that of the managing token"))
        }
        _ => Ok(()),
    }
}
