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

/// Code that was written against a release and must still compile.
macro_rules! released_code {
    ($module:ident, $directory:literal $(, $policy:ident)?) => {
        #[path = $directory]
        mod $module {
            #[allow(
                unused,
                deprecated,
                irrefutable_let_patterns,
                non_snake_case,
                clippy::all,
                reason = "generated"
            )]
            mod api;

            $(
                #[allow(dead_code, reason = "the policy is exported on wasm32 only")]
                #[path = "policy/lib.rs"]
                mod $policy;
            )?
        }
    };
}

released_code!(release_089f542, "089f542", policy);
released_code!(release_3b67e78, "3b67e78", policy);
released_code!(release_d5eec1cb, "d5eec1cb", policy);
released_code!(release_f6034de6, "f6034de6", policy);
released_code!(release_da8f3764, "da8f3764");
released_code!(release_e64c2242, "e64c2242", policy);
released_code!(release_7075317b, "7075317b");
released_code!(release_c0fca0aa, "c0fca0aa");
released_code!(release_0dd7ace6, "0dd7ace6");
