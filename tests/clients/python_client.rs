//! Our Python client. The tests are in `python_client/`, where `conftest.py` says how to run them by hand.

use anyhow::{Result, ensure};
use std::process::Command;

/// Runs pytest with these words as arguments. The tests start their own servers.
fn pytest(tests: &str) -> Result<()> {
    let status = Command::new(headwater_harness::tools::python()?)
        .args(["-B", "-m", "pytest", concat!("--binary=", env!("CARGO_BIN_EXE_headwater"))])
        .args(tests.split(' '))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/python_client"))
        .status()?;
    ensure!(status.success(), "pytest {tests}: {status}");
    Ok(())
}

#[test]
fn writes() -> Result<()> {
    pytest("test_write.py")
}

#[test]
fn reads() -> Result<()> {
    pytest("test_read.py")
}

#[test]
fn other_calls_and_errors() -> Result<()> {
    pytest("test_calls.py")
}

#[test]
fn calls_keep_their_order() -> Result<()> {
    pytest("test_order.py")
}

#[test]
fn copies_and_lost_responses_lose_and_double_nothing() -> Result<()> {
    pytest("test_accidents.py")
}

#[test]
fn keeps_the_contract() -> Result<()> {
    pytest("test_contract.py")
}

#[test]
fn gathers_batches_and_falls_back() -> Result<()> {
    pytest("test_sender.py")
}

#[test]
fn batches_on_a_node() -> Result<()> {
    pytest("test_batches.py")
}

#[test]
fn connections_to_scripted_servers() -> Result<()> {
    pytest("test_direct.py")
}

#[test]
fn batches_and_reads_on_uvloop() -> Result<()> {
    pytest("--uvloop test_contract.py test_sender.py test_direct.py test_batches.py test_read.py")
}

#[test]
#[ignore = "long"]
fn everything_on_uvloop() -> Result<()> {
    pytest("--uvloop")
}

#[test]
fn cancelled_writes() -> Result<()> {
    pytest("test_cancel.py")
}

#[test]
fn works_beside_gevent_celery_opentelemetry_mocks_and_log_handlers() -> Result<()> {
    pytest("test_frameworks.py")
}

#[test]
fn readers_do_not_starve_writers() -> Result<()> {
    pytest("test_busy.py")
}

#[test]
fn the_blocking_client() -> Result<()> {
    pytest("test_blocking.py")
}

#[test]
fn falls_back_on_the_reference_server() -> Result<()> {
    pytest("test_fallback.py")
}

#[test]
fn the_guide_the_example_and_the_package() -> Result<()> {
    pytest("test_published.py")
}
