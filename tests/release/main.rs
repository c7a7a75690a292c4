//! Holds the current build to the fixtures recorded from a release. See `README.md`.

#![allow(clippy::disallowed_methods, reason = "the tests read fixtures and run real processes")]

mod compare;
mod fixtures;
mod flags;
mod interfaces;
mod peers;
mod rolling;
mod sandbox;
mod storage;
mod transcript;
mod upgrade;

#[rustfmt::skip]
#[allow(unused, deprecated, non_snake_case, clippy::all, reason = "generated code that only has to compile")]
#[path = "089f542/api.rs"]
mod rust_api;

#[rustfmt::skip]
#[allow(dead_code, reason = "the policy is exported on wasm32 only")]
#[path = "089f542/policy/lib.rs"]
mod sdk_policy;
