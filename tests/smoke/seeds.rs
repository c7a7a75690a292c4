//! Seeds of the chaos workload that the default run of `tests/simulation` does not have.

use crate::cores::on_a_free_core;
use crate::simulation::chaos::{Options, simulate};
use anyhow::Result;

#[test]
fn random_faults_on_the_object_wal_lose_nothing() -> Result<()> {
    on_a_free_core(|| simulate(1, Options::default()).result)
}

#[test]
fn random_faults_on_the_file_wal_lose_nothing() -> Result<()> {
    on_a_free_core(|| simulate(4, Options::default()).result)
}

#[test]
fn random_faults_with_a_fixed_eviction_timeout_lose_nothing() -> Result<()> {
    on_a_free_core(|| simulate(10, Options::default()).result)
}
