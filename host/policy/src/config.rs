//! Runs a policy's `prepare`, which validates a configuration and returns the bytes that instances load.

use crate::bindings::v3::{self, configuration::RequestFields as Fields};
use crate::check::CheckError;
use crate::context;
use crate::counters::Cause;
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_call};
use crate::fuel::{Allowance, FuelBudget};
use crate::labels::{self, LabelKeys};
use crate::program::{Instance, Linked};
use crate::routing::check_headers;
use headwater_node_metadata::Digest;
use headwater_node_metadata::decision::{Config, Inputs, MAX_CONFIG};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use wasmtime::Store;

/// Enough for any language, so a budget does not raise it.
pub(crate) const PREPARE: Allowance = Allowance { call: "prepare", fuel: 500_000_000, budget: None };
const LOAD_FUEL: u64 = 500_000;
/// Lets a simple policy parse its text in `load`.
const LOAD_FUEL_PER_BYTE: u64 = 2000;
const MAX_PREPARED_BYTES: usize = 1 << 20;
const MAX_MESSAGE_BYTES: usize = 2000;
/// Enough for the active, previous and shadow configurations, and one under test.
const CACHED_CONFIGS: usize = 4;

/// The parts of a request that routing reads, besides headers.
#[derive(Clone, Copy, Default)]
pub(crate) struct RequestFields {
    pub path: bool,
    pub host: bool,
    pub client: bool,
}

/// A validated configuration.
#[derive(Default)]
pub(crate) struct Prepared {
    pub data: Vec<u8>,
    pub needs_request: bool,
    pub fields: RequestFields,
    pub headers: Vec<String>,
    pub inputs: Inputs,
    pub label_keys: LabelKeys,
}

impl Prepared {
    pub(crate) fn load_allowance(&self, budget: FuelBudget) -> Allowance {
        // The cap keeps a policy from gaining fuel by padding its data.
        let fuel = budget.scale(LOAD_FUEL) + LOAD_FUEL_PER_BYTE * self.data.len().min(MAX_CONFIG) as u64;
        Allowance { call: "load", fuel, budget: Some(budget) }
    }
}

/// Why a configuration cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("the policy needs a configuration: {0}")]
    Missing(String),
    #[error("invalid configuration: {0}")]
    Invalid(String),
    #[error("the policy failed while validating its configuration: {0}")]
    Guest(Fault),
    #[error("cannot allocate {0}")]
    Host(Arc<str>),
}

impl From<Fault> for ConfigError {
    fn from(fault: Fault) -> ConfigError {
        if fault.cause == Cause::Host { ConfigError::Host(fault.message) } else { ConfigError::Guest(fault) }
    }
}

impl From<ConfigError> for Fault {
    fn from(error: ConfigError) -> Fault {
        let broken = |error: &ConfigError| Fault::of(Cause::Broken, error.to_string().replace('\n', " "));
        match &error {
            ConfigError::Host(missing) => Fault::host(missing.clone()),
            ConfigError::Guest(fault) => {
                let stable = ConfigError::Guest(Fault::of(fault.cause, fault.replicated.clone()));
                Fault { replicated: broken(&stable).replicated, ..broken(&error) }
            }
            _ => broken(&error),
        }
    }
}

impl From<ConfigError> for CheckError {
    fn from(error: ConfigError) -> CheckError {
        match error {
            ConfigError::Host(_) => CheckError::Host(error.to_string()),
            _ => CheckError::Battery(error.to_string()),
        }
    }
}

type PrepareResult = Result<Arc<Prepared>, ConfigError>;

/// Validates `config` on a fresh instance. Apart from host errors, the result is deterministic.
pub(crate) fn prepare(linked: &Linked, config: &Config) -> PrepareResult {
    check_size("it", config.text().len(), MAX_CONFIG)?;
    if !linked.is_configurable() && config.is_empty() {
        return Ok(Arc::default());
    }

    print_prepare(linked, config);
    let mut store = Guest::store(linked.engine(), Limits::STANDARD.memory, PREPARE);
    let instance = linked.instantiate(&mut store);
    let Instance::V3(policy) = check_call(&mut store, instance)? else {
        let message = "the policy implements headwater:policy@0.2.0, which takes no configuration";
        return Err(ConfigError::Invalid(message.to_owned()));
    };

    store.set_hostcall_fuel(2 * MAX_PREPARED_BYTES);
    let result = policy.headwater_policy_about().call_describe(&mut store).and_then(|about| {
        Ok((about, policy.headwater_policy_configuration().call_prepare(&mut store, config.text())?))
    });
    let (about, result) = check_call(&mut store, result)?;
    let prepared = result.map_err(|message| rejection(config, &message))?;
    check_size("its prepared form", prepared.data.len(), MAX_PREPARED_BYTES)?;

    let needs_request = prepared.uses_request && about.needs.contains(v3::about::Needs::REQUEST);
    let mut headers = if needs_request { prepared.headers } else { Vec::new() };
    headers.iter_mut().for_each(|name| name.make_ascii_lowercase());
    headers.sort();
    headers.dedup();
    check_headers(&headers).map_err(ConfigError::Invalid)?;
    let [path, host, client] = [Fields::PATH, Fields::HOST, Fields::CLIENT]
        .map(|field| needs_request && prepared.fields.contains(field));
    let fields = RequestFields { path, host, client };

    let inputs = linked.extension(&mut store).and_then(|extension| {
        extension.map_or(Ok(Inputs::default()), |it| context::wanted(&mut store, &it, config.text()))
    });
    let inputs = check_call(&mut store, inputs)?;

    let label_keys = label_keys(linked, &mut store, config)?;
    label_keys.check().map_err(ConfigError::Invalid)?;

    let reads_load = about.needs.contains(v3::about::Needs::LOAD);
    let load_moves_nothing = reads_load && !load_moves_streams(linked, &mut store, config)?;
    let inputs = Inputs { load_moves_nothing, stream_labels: !label_keys.place.is_empty(), ..inputs };
    Ok(Arc::new(Prepared { data: prepared.data, needs_request, fields, headers, inputs, label_keys }))
}

fn label_keys(linked: &Linked, store: &mut Store<Guest>, config: &Config) -> Result<LabelKeys, Fault> {
    // The policy may parse the text again.
    Guest::refuel(store, PREPARE);
    let keys = linked.stream_labels(store).and_then(|export| match export {
        Some(export) => labels::wanted(store, &export, config.text()),
        None => Ok(LabelKeys::default()),
    });
    check_call(store, keys)
}

fn load_moves_streams(linked: &Linked, store: &mut Store<Guest>, config: &Config) -> Result<bool, Fault> {
    Guest::refuel(store, PREPARE);
    let moves = linked.reporting(store).and_then(|export| match export {
        Some(export) => {
            export.headwater_extras_reporting().call_load_moves_streams(&mut *store, config.text())
        }
        None => Ok(true),
    });
    check_call(store, moves)
}

fn print_prepare(linked: &Linked, config: &Config) {
    linked.start_output_section();
    linked.print(
        "configure",
        |store| linked.instantiate(store).ok(),
        |store, instance| {
            let Instance::V3(policy) = instance else { return Ok(()) };
            store.set_hostcall_fuel(2 * MAX_PREPARED_BYTES);
            policy.headwater_policy_configuration().call_prepare(store, config.text()).map(drop)
        },
    );
    linked.start_output_section();
}

fn check_size(what: &str, size: usize, limit: usize) -> Result<(), ConfigError> {
    if size > limit {
        return Err(ConfigError::Invalid(format!("{what} has {size} bytes, but the limit is {limit}")));
    }
    Ok(())
}

fn rejection(config: &Config, message: &str) -> ConfigError {
    let message = message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].trim_end();
    // Parsers point at an error on a line of its own, so line breaks stay.
    let message = message.replace(|c: char| c.is_control() && c != '\n', " ");
    if config.is_empty() { ConfigError::Missing(message) } else { ConfigError::Invalid(message) }
}

/// The results of `prepare` for one component, most recently used first.
#[derive(Default)]
pub(crate) struct ConfigCache(Mutex<VecDeque<(Digest, PrepareResult)>>);

impl ConfigCache {
    pub(crate) fn get(&self, config: &Config) -> Option<PrepareResult> {
        let mut entries = self.0.lock();
        let position = entries.iter().position(|(digest, _)| *digest == config.digest())?;
        entries.make_contiguous()[..=position].rotate_right(1);
        Some(entries[0].1.clone())
    }

    /// Does not hold the lock during the call, so that apply never waits for another configuration.
    pub(crate) fn get_or_prepare(&self, linked: &Linked, config: &Config) -> PrepareResult {
        if let Some(result) = self.get(config) {
            return result;
        }
        let result = prepare(linked, config);
        if !matches!(result, Err(ConfigError::Host(_))) {
            let mut entries = self.0.lock();
            entries.retain(|(digest, _)| *digest != config.digest());
            entries.push_front((config.digest(), result.clone()));
            entries.truncate(CACHED_CONFIGS);
        }
        result
    }
}
