//! Test sizes: short by default, long under `tests/run long`.

/// Whether the long forms of the tests were requested.
pub fn is_long() -> bool {
    std::env::var_os("HEADWATER_TEST_LONG").is_some()
}

/// The value of the environment variable if it is set, otherwise the size for this kind of run.
pub fn scale(variable: &str, short: u64, long: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("invalid {variable}={text}: {error}")),
        Err(_) if is_long() => long,
        Err(_) => short,
    }
}
