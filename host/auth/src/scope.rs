//! What a credential permits. Pure.

use headwater_node_metadata::{canonical_name, has_dot_segment};
use headwater_node_protocol::name::{self, BadName};
use serde::Serialize;
use std::fmt;
use std::str::FromStr;

const MAX_PREFIXES: usize = 32;
const MAX_PREFIX_BYTES: usize = 1024;

/// A kind of request for streams. The numbers are stored in the metadata, with those of `token.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Create a stream, with its initial data.
    Create = 1,
    /// Append to a stream and close it.
    Append = 2,
    /// Read, fork or sign a URL for a stream.
    Read = 4,
    /// Delete a stream.
    Delete = 8,
    /// List streams.
    List = 16,
    /// Manage subscriptions and claim their wakes.
    Subscribe = 32,
    /// Append to a stream, but not close it.
    AppendOnly = 64,
    /// Delete the start of a stream.
    Trim = 128,
}

impl Permission {
    const ALL: [Permission; 8] = {
        use Permission::*;
        [Create, Append, AppendOnly, Read, Trim, Delete, List, Subscribe]
    };

    /// The name in flags, the admin API and JWTs.
    pub fn as_str(self) -> &'static str {
        match self {
            Permission::Create => "create",
            Permission::Append => "append",
            Permission::Read => "read",
            Permission::Delete => "delete",
            Permission::List => "list",
            Permission::Subscribe => "subscribe",
            Permission::AppendOnly => "append-only",
            Permission::Trim => "trim",
        }
    }

    /// The permissions whose bits are set.
    pub fn from_bits(bits: u32) -> impl Iterator<Item = Permission> {
        Permission::ALL.into_iter().filter(move |permission| bits & *permission as u32 != 0)
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Permission, String> {
        Permission::ALL.into_iter().find(|permission| permission.as_str() == text).ok_or_else(|| {
            let known = Permission::ALL.map(Permission::as_str).join(", ");
            format!("unknown permission {text:?}: expected one of {known}")
        })
    }
}

/// A canonical path that matches whole segments: `/a` covers `/a` and `/a/b`, but not `/ab`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Prefix(pub(crate) String);

impl Prefix {
    /// The canonical text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it covers a canonical name.
    pub fn covers(&self, name: &str) -> bool {
        covers(&self.0, name)
    }
}

pub(crate) fn covers(prefix: &str, name: &str) -> bool {
    name.strip_prefix(prefix)
        .is_some_and(|rest| prefix.ends_with('/') || rest.is_empty() || rest.starts_with('/'))
}

impl FromStr for Prefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Prefix, String> {
        let invalid = |cause: &str| Err(format!("invalid prefix {text:?}: {cause}"));
        let canonical = canonical_name(text);
        if text.len().max(canonical.len()) > MAX_PREFIX_BYTES {
            return Err(format!("a prefix is longer than {MAX_PREFIX_BYTES} bytes"));
        }
        match name::check(text) {
            Ok(()) | Err(BadName::Empty) => {}
            Err(BadName::NotAPath) => return invalid("it must start with `/`"),
            Err(error) => return invalid(&error.to_string()),
        }
        // Resolving them would widen a prefix that an issuer built from a user's name.
        if has_dot_segment(text) {
            return invalid("it must not contain `.` or `..` segments");
        }
        if text.ends_with('*') || text.contains("/*/") {
            return invalid("wildcards are not supported; `/a/` covers everything below it");
        }
        Ok(Prefix(canonical.into_owned()))
    }
}

/// Prefixes, each with the bits of its permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope(pub(crate) Vec<(Prefix, u32)>);

impl Scope {
    /// Every permission on every stream.
    pub(crate) fn everything() -> Scope {
        let bits = Permission::ALL.into_iter().fold(0, |bits, permission| bits | permission as u32);
        Scope(vec![(Prefix("/".to_owned()), bits)])
    }

    /// Validates prefixes and permission names. Every prefix gets every permission.
    pub fn parse(prefixes: &[String], permissions: &[String]) -> Result<Scope, String> {
        Scope::uniform(prefixes, bits_of(permissions.iter().map(String::as_str))?)
    }

    /// Validates prefixes, and gives each of them the same permissions.
    pub(crate) fn uniform(prefixes: &[String], bits: u32) -> Result<Scope, String> {
        if !(1..=MAX_PREFIXES).contains(&prefixes.len()) || bits == 0 {
            return Err(format!("a token needs 1 to {MAX_PREFIXES} prefixes and at least one permission"));
        }
        let entries = prefixes.iter().map(|prefix| Ok((prefix.parse()?, bits)));
        entries.collect::<Result<_, String>>().map(Scope)
    }

    /// Validates and adds permissions on one prefix.
    pub(crate) fn add<'a>(
        &mut self,
        prefix: &str,
        permissions: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        if self.0.len() == MAX_PREFIXES {
            return Err(format!("a token may have at most {MAX_PREFIXES} prefixes"));
        }
        self.0.push((prefix.parse()?, bits_of(permissions)?));
        Ok(())
    }

    /// Whether it permits an operation on a canonical name.
    pub fn allows(&self, permission: Permission, name: &str) -> bool {
        self.0.iter().any(|(prefix, bits)| bits & permission as u32 != 0 && prefix.covers(name))
    }

    /// Whether it permits appending to a canonical name, with or without closing.
    pub fn allows_appending(&self, name: &str) -> bool {
        self.allows(Permission::Append, name) || self.allows(Permission::AppendOnly, name)
    }

    /// Whether it permits an operation on every canonical name that begins with `start`.
    pub fn allows_all(&self, permission: Permission, start: &str) -> bool {
        // Only the complete segments are certain.
        self.allows(permission, &start[..start.rfind('/').map_or(0, |at| at + 1)])
    }
}

fn bits_of<'a>(mut permissions: impl Iterator<Item = &'a str>) -> Result<u32, String> {
    permissions.try_fold(0, |bits, name| Ok(bits | name.parse::<Permission>()? as u32))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn scope(prefix: &str) -> Result<Scope, String> {
        Scope::parse(&[prefix.to_owned()], &["read".to_owned()])
    }

    #[test]
    fn prefixes_match_whole_segments() {
        for (prefix, name, expected) in [
            ("/", "/a", true),
            ("/a/", "/a/b", true),
            ("/a/", "/a", false),
            ("/a", "/a", true),
            ("/a", "/a/b", true),
            ("/a", "/ab", false),
            ("/a", "/a%2Fb", false),
            ("/ü/%61", "/%C3%BC/a/b", true),
        ] {
            assert_eq!(scope(prefix).unwrap().allows(Permission::Read, name), expected, "{prefix} {name}");
            assert!(!scope(prefix).unwrap().allows(Permission::Append, name));
        }
    }

    #[test]
    fn invalid_scopes_are_rejected() {
        for prefix in ["", "a/", "/a/../", "/a/%2e%2E", "/a/*", "/a/*/b", "/%zz", "/__ds/", &"/a".repeat(600)]
        {
            assert!(scope(prefix).is_err(), "{prefix}");
        }
        assert!(Scope::parse(&["/".into()], &["write".into()]).unwrap_err().contains("append"));
        assert!(Scope::parse(&["/".into()], &[]).is_err() && Scope::parse(&[], &["read".into()]).is_err());
    }

    proptest! {
        #[test]
        fn a_covered_start_covers_every_continuation(
            prefix in "/[a/]{0,3}", start in "[ab/]{0,5}", rest in "[ab/]{0,3}",
        ) {
            let (scope, name) = (scope(&prefix).unwrap(), format!("{start}{rest}"));
            prop_assert!(!scope.allows_all(Permission::Read, &start) || scope.allows(Permission::Read, &name));
        }
    }
}
