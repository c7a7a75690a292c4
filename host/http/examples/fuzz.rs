//! The libFuzzer entry point that `tests/tools/fuzz/run` builds.

#![no_main]

use headwater_node_http::fuzz;
use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| match std::env::var("FUZZ_TARGET").as_deref() {
    Ok("appends") => fuzz::appends,
    Ok("batches") => fuzz::batches,
    Ok("json") => fuzz::json,
    Ok("last_messages") => fuzz::last_messages,
    Ok("password_file") => fuzz::password_file,
    Ok("postgres_url") => fuzz::postgres_url,
    Ok("requests") => fuzz::requests,
    _ => panic!("set FUZZ_TARGET to the name of a directory in tests/tools/fuzz/corpus"),
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| TARGET(input));
