//! Links, configures and instantiates components of either interface version.

use crate::bindings::extension::{Extension, ExtensionIndices};
use crate::bindings::labels::{WithLabels, WithLabelsIndices};
use crate::bindings::report::{Reporting, ReportingIndices};
use crate::bindings::{v2, v3};
use crate::config::{self, ConfigError, Prepared, RequestFields};
use crate::console::Console;
use crate::engine::Guest;
use crate::fault::{Fault, check_call};
use crate::fuel::{Allowance, FuelBudget};
use crate::labels::LabelKeys;
use headwater_node_metadata::decision::{Config, Inputs};
use std::sync::Arc;
use wasmtime::component::{Component, ComponentExportIndex, InstancePre, Linker, WasmList};
use wasmtime::{Engine, Store};

const DIAGNOSTICS: &str = "headwater:policy/diagnostics@0.3.0";
const EXCEPTIONS: &str = "headwater:exceptions/exceptions@0.1.0";
const STREAM_LABELS: &str = "headwater:extras/stream-labels@";
const REPORTING: &str = "headwater:extras/reporting@";
/// Size limit of a call's result, because fuel does not meter copying it to the host.
const MAX_RESULT_BYTES: usize = 256 << 10;

/// A running component.
pub(crate) enum Instance {
    V2(v2::Policy),
    V3(v3::Policy),
}

enum Exports {
    V2(v2::PolicyIndices),
    V3 {
        indices: Box<v3::PolicyIndices>,
        panic_buffer: ComponentExportIndex,
        extension: Option<ExtensionIndices>,
        stream_labels: Option<WithLabelsIndices>,
        reporting: Option<ReportingIndices>,
        take_exception: Option<ComponentExportIndex>,
    },
}

/// A component that is linked in one engine. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Linked {
    pre: InstancePre<Guest>,
    exports: Arc<Exports>,
    pub(crate) budget: FuelBudget,
    /// Never set on a node.
    pub(crate) console: Option<Arc<Console>>,
}

impl Linked {
    pub(crate) fn new(component: &Component, budget: FuelBudget) -> wasmtime::Result<Linked> {
        // The linker stays empty, so a policy can access only its arguments.
        let pre = Linker::new(component.engine()).instantiate_pre(component)?;
        let kind = component.component_type();
        let has_v3 = kind.exports(component.engine()).any(|(name, _)| name.ends_with("@0.3.0"));
        // 0.2.0 comes first, so that a component with both versions behaves as it does on older nodes.
        let exports = match v2::PolicyIndices::new(&pre) {
            Err(_) if has_v3 => {
                let indices = Box::new(v3::PolicyIndices::new(&pre)?);
                let find = |interface: &str, function: &str| {
                    component.get_export_index(Some(&component.get_export_index(None, interface)?), function)
                };
                let panic_buffer = find(DIAGNOSTICS, "panic-buffer")
                    .ok_or_else(|| wasmtime::Error::msg("no export `panic-buffer`"))?;
                let has =
                    |start: &str| kind.exports(component.engine()).any(|(name, _)| name.starts_with(start));
                Exports::V3 {
                    indices,
                    panic_buffer,
                    extension: has("headwater:context/").then(|| ExtensionIndices::new(&pre)).transpose()?,
                    stream_labels: has(STREAM_LABELS).then(|| WithLabelsIndices::new(&pre)).transpose()?,
                    reporting: has(REPORTING).then(|| ReportingIndices::new(&pre)).transpose()?,
                    take_exception: find(EXCEPTIONS, "take"),
                }
            }
            indices => Exports::V2(indices?),
        };
        Ok(Linked { pre, exports: Arc::new(exports), budget, console: None })
    }

    pub(crate) fn engine(&self) -> &Engine {
        self.pre.engine()
    }

    pub(crate) fn component(&self) -> &Component {
        self.pre.component()
    }

    /// Whether it implements 0.3.0, which has configuration and refusals.
    pub(crate) fn is_configurable(&self) -> bool {
        matches!(*self.exports, Exports::V3 { .. })
    }

    /// What `call` gets under this component's budget, if its standard amount is `fuel`.
    pub(crate) fn allowance(&self, call: &'static str, fuel: u64) -> Allowance {
        Allowance { call, fuel: self.budget.scale(fuel), budget: Some(self.budget) }
    }

    /// Creates a store for `call`, whose standard amount is `fuel`.
    pub(crate) fn store(&self, call: &'static str, memory: usize, fuel: u64) -> Store<Guest> {
        Guest::store(self.engine(), memory, self.allowance(call, fuel))
    }

    /// Creates an instance without loading a configuration.
    pub(crate) fn instantiate(&self, store: &mut Store<Guest>) -> wasmtime::Result<Instance> {
        let instance = self.pre.instantiate(&mut *store)?;
        store.data_mut().instance = Some(instance);
        match &*self.exports {
            Exports::V2(indices) => Ok(Instance::V2(indices.load(store, &instance)?)),
            Exports::V3 { indices, panic_buffer, take_exception, .. } => {
                store.set_hostcall_fuel(MAX_RESULT_BYTES);
                let policy = indices.load(&mut *store, &instance)?;
                // The generated binding would copy the list instead of keeping its location.
                let function = instance.get_typed_func::<(), (WasmList<u8>,)>(&mut *store, panic_buffer)?;
                let (buffer,) = function.call(&mut *store, ())?;
                store.data_mut().panic_buffer = Some(buffer);
                if let Some(take) = take_exception {
                    store.data_mut().take_exception = Some(instance.get_typed_func(&mut *store, take)?);
                }
                Ok(Instance::V3(policy))
            }
        }
    }

    /// The optional interface of the instance in `store`, if the component exports it.
    pub(crate) fn extension(&self, store: &mut Store<Guest>) -> wasmtime::Result<Option<Extension>> {
        let instance = store.data().instance;
        match (&*self.exports, instance) {
            (Exports::V3 { extension: Some(indices), .. }, Some(instance)) => {
                indices.load(store, &instance).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The interface for stream labels of the instance in `store`, if the component exports it.
    pub(crate) fn stream_labels(&self, store: &mut Store<Guest>) -> wasmtime::Result<Option<WithLabels>> {
        match (&*self.exports, store.data().instance) {
            (Exports::V3 { stream_labels: Some(indices), .. }, Some(instance)) => {
                indices.load(store, &instance).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The interface for reports of the instance in `store`, if the component exports it.
    pub(crate) fn reporting(&self, store: &mut Store<Guest>) -> wasmtime::Result<Option<Reporting>> {
        match (&*self.exports, store.data().instance) {
            (Exports::V3 { reporting: Some(indices), .. }, Some(instance)) => {
                indices.load(store, &instance).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Has the policy validate `config`. Blocks.
    pub(crate) fn configure(&self, config: &Config) -> Result<Program, ConfigError> {
        Ok(self.with(config::prepare(self, config)?))
    }

    /// Adds a configuration that the same component prepared, in any engine.
    pub(crate) fn with(&self, prepared: Arc<Prepared>) -> Program {
        Program { linked: self.clone(), prepared }
    }
}

/// A component with a validated configuration. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Program {
    linked: Linked,
    prepared: Arc<Prepared>,
}

impl Program {
    pub(crate) fn linked(&self) -> &Linked {
        &self.linked
    }

    /// Whether routing sees anything of the request, which includes the labels of its stream.
    pub(crate) fn needs_request(&self) -> bool {
        self.prepared.needs_request || !self.prepared.label_keys.route.is_empty()
    }

    /// Whether routing calls `route-request` instead of `route`.
    pub(crate) fn calls_route_request(&self) -> bool {
        self.prepared.needs_request
    }

    pub(crate) fn label_keys(&self) -> &LabelKeys {
        &self.prepared.label_keys
    }

    pub(crate) fn inputs(&self) -> Inputs {
        self.prepared.inputs
    }

    pub(crate) fn fields(&self) -> RequestFields {
        self.prepared.fields
    }

    /// The headers that routing calls receive, in lower case.
    pub(crate) fn headers(&self) -> &[String] {
        &self.prepared.headers
    }

    pub(crate) fn load_allowance(&self) -> Allowance {
        self.prepared.load_allowance(self.linked.budget)
    }

    /// Creates an instance and loads the configuration, which has its own fuel.
    pub(crate) fn instantiate(&self, store: &mut Store<Guest>) -> Result<Instance, Fault> {
        self.instantiate_metered(store).map(|(instance, _)| instance)
    }

    /// Like [`Program::instantiate`], and also returns the fuel that loading used.
    pub(crate) fn instantiate_metered(&self, store: &mut Store<Guest>) -> Result<(Instance, u64), Fault> {
        let instance = self.linked.instantiate(store).map_err(|error| Fault::new(store, &error))?;
        let mut load_fuel = 0;
        if let Instance::V3(policy) = &instance {
            let remaining = store.get_fuel().expect("the engine meters fuel");
            let allowance = store.data().allowance;
            Guest::refuel(store, self.load_allowance());
            let result = policy.headwater_policy_configuration().call_load(&mut *store, &self.prepared.data);
            check_call(store, result)?;
            load_fuel = self.load_allowance().fuel.saturating_sub(store.get_fuel().unwrap_or(0));
            store.data_mut().allowance = allowance;
            store.set_fuel(remaining).expect("the engine meters fuel");
        }
        Ok((instance, load_fuel))
    }
}
