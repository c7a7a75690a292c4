//! Holds the current build to the fixtures recorded from each release. See `README.md`.

#![allow(clippy::disallowed_methods, reason = "the tests read fixtures and run real processes")]

mod arm;
mod auto_restore;
mod changelog;
mod chats;
mod compare;
mod fixtures;
mod flags;
mod interfaces;
mod peers;
mod restore;
mod rolling;
mod sandbox;
mod stages;
mod standby;
mod starts;
mod storage;
mod transcript;
mod turns;
mod upgrade;

/// The source that `policy new` of a release generated, which must still compile.
macro_rules! released_policy {
    ($module:ident, $source:literal) => {
        #[allow(dead_code, reason = "the policy is exported on wasm32 only")]
        #[path = $source]
        mod $module;
    };
}

released_policy!(policy_3b67e78, "3b67e78/policy/lib.rs");
released_policy!(policy_d5eec1cb, "d5eec1cb/policy/lib.rs");
released_policy!(policy_f6034de6, "f6034de6/policy/lib.rs");
released_policy!(policy_e64c2242, "e64c2242/policy/lib.rs");
released_policy!(policy_b79ebaf6, "b79ebaf6/policy/lib.rs");
