//! Validates a component when it is pushed.
//!
//! It must export the policy world, import nothing, and pass the inputs in `validation.rs` with half the fuel
//! and a quarter of the memory and stack, which leaves headroom in production. This helps policy authors and
//! is not a security boundary: a policy can still fail later.

use crate::bindings::{self, v2, v3};
use crate::code::{Budget, Code, CompilationCache, CompileError, compile};
use crate::config::{self, ConfigError};
use crate::console::Console;
use crate::cost::{self, Cost};
use crate::counters::Cause;
use crate::engine::{self, Limits, MAX_COMPONENT_BYTES, cause_of, is_host_error};
use crate::fault::{Fault, check_exception};
use crate::fuel::FuelBudget;
use crate::metering::escaped;
use crate::program::{Instance, Linked};
use crate::validation::{self, FuelUsed};
use headwater_node_env::Clock;
use headwater_node_metadata::Needs;
use headwater_node_metadata::decision::Config;
use std::sync::Arc;
use wasmtime::Engine;
use wasmtime::component::Component;

/// How many imports an error lists. A node shortens long errors, which would cut off the remedy.
const LISTED_IMPORTS: usize = 5;

/// The policy's self-description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// What it does, in a sentence.
    pub summary: String,
    /// The optional inputs that it requests.
    pub needs: Needs,
}

/// The result of a successful validation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The policy's self-description.
    pub description: Description,
    /// The names of its exports.
    pub exports: Vec<String>,
    /// Size of the component in bytes.
    pub size: usize,
    /// Peak fuel used by a placement during validation.
    pub place_fuel: u64,
    /// Peak fuel used by a route during validation.
    pub route_fuel: u64,
    /// Whether the component implements 0.3.0.
    pub configurable: bool,
    /// Whether routing receives the request under this configuration.
    pub needs_request: bool,
    /// The headers that routing receives.
    pub headers: Vec<String>,
    /// The stream labels that this configuration reads.
    pub label_keys: crate::LabelKeys,
    /// The policy's message if it cannot run without a configuration. Placement and routing are then untested.
    pub missing_config: Option<String>,
}

/// Why a component was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// Too large.
    #[error("the component has {0} bytes, the limit is {MAX_COMPONENT_BYTES}. {remedy}", remedy = CheckError::SIZE_REMEDY)]
    TooLarge(usize),
    /// A core module.
    #[error(
        "this is a core WebAssembly module, not a component: convert it with `headwater policy build FILE`"
    )]
    CoreModule,
    /// Not WebAssembly, or damaged.
    #[error("invalid WebAssembly component: {0}")]
    Malformed(String),
    /// It cannot be compiled within the budget.
    #[error("{0}")]
    TooCostly(String),
    /// It imports something.
    #[error(
        "a policy must have no imports, but this component imports: {}. Remove the code that needs them. For \
         Rust, TypeScript or JavaScript, run `headwater policy build` on the source, which builds without WASI. For C, \
         use `clang --target=wasm32 -nostdlib`. The Go compiler always adds imports, so port Go to one of those languages",
        list_imports(.0)
    )]
    Imports(Vec<String>),
    /// Fuel does not bound the calls between its inner components.
    #[error(
        "this component has parts that call each other or share resources (`canon {0}`), as every JavaScript \
         policy does. Fuel does not meter that work, so a malicious component could stall every node: no \
         stream could be created or moved, and the policy could not be rolled back. It could not read or \
         lose stream data. If you built it or trust its source, pass --trusted"
    )]
    Parts(String),
    /// Fuel does not bound the cost of instantiating it.
    #[error(
        "this component lists {0} functions (element segments), which are initialized for each placement. \
         Fuel does not meter that work, so a malicious component could stall every node. If you trust its \
         source, pass --trusted"
    )]
    Listed(u64),
    /// It targets an unsupported interface version.
    #[error("this component exports {offered}, this host runs {wanted}")]
    OtherVersion {
        /// What the component exports.
        offered: String,
        /// The versions that the host supports.
        wanted: String,
    },
    /// An export is missing or has another type.
    #[error("this component does not export the world headwater:policy/policy: {0}")]
    Exports(String),
    /// `describe` fails or returns an invalid description.
    #[error("invalid policy description: {0}")]
    Description(String),
    /// It rejected its configuration or failed on the validation inputs.
    #[error("{0}")]
    Battery(String),
    /// A host error prevented validation. The component is not at fault.
    #[error("host error while validating the component: {0}")]
    Host(String),
}

impl CheckError {
    /// What to do about a component that is too large.
    pub const SIZE_REMEDY: &str = "componentize-py and plain jco embed an interpreter that is too large: for \
        TypeScript or JavaScript, run `headwater policy build` on the source instead, and port Python to \
        TypeScript, Rust or C. In Rust or C, build with optimizations and without debug information, and embed \
        less data";
}

fn list_imports(names: &[String]) -> String {
    if names.len() <= LISTED_IMPORTS {
        return names.join(", ");
    }
    format!("{}, and {} more", names[..LISTED_IMPORTS].join(", "), names.len() - LISTED_IMPORTS)
}

/// A [`CheckError`], with the failed call that caused it.
pub(crate) struct CheckFailure {
    pub error: CheckError,
    pub fault: Option<Fault>,
}

impl From<CheckError> for CheckFailure {
    fn from(error: CheckError) -> CheckFailure {
        CheckFailure { error, fault: None }
    }
}

impl From<CheckFailure> for CheckError {
    fn from(failure: CheckFailure) -> CheckError {
        failure.error
    }
}

/// Validates a component for a cluster of `nodes` nodes. With a configuration, it also makes the checks of an
/// activation. Measures a placement too, unless the policy lacks its configuration. What the policy prints goes to
/// `console`. Blocks while it compiles.
pub fn check(
    component: &[u8],
    config: Option<&Config>,
    nodes: usize,
    console: Option<Arc<Console>>,
    clock: &dyn Clock,
) -> Result<(Report, Option<Cost>), CheckError> {
    let code = compile_pushed(component)?;
    let report = validate(component, &code, config, nodes, console, &|| true)?;
    if report.missing_config.is_some() {
        return Ok((report, None));
    }
    let linked = load(&code, FuelBudget::of(component)?, Limits::STANDARD)?;
    let program = linked.configure(config.unwrap_or(&Config::default()))?;
    let cost = cost::measure(&program, nodes, report.description.needs, clock);
    let cost = cost.map_err(|fault| match fault.cause {
        Cause::Host => CheckError::Host(fault.to_string()),
        _ => CheckError::Battery(format!("placing a new stream: {fault}")),
    })?;
    Ok((report, Some(cost)))
}

/// The first step of [`check`]: compiles the component.
pub(crate) fn compile_pushed(component: &[u8]) -> Result<Code, CheckError> {
    check_header(component)?;
    Ok(compile(component, Budget::PUSHED)?)
}

/// The second step of [`check`]: runs the compiled code.
pub(crate) fn validate(
    component: &[u8],
    code: &Code,
    config: Option<&Config>,
    nodes: usize,
    console: Option<Arc<Console>>,
    time: &dyn Fn() -> bool,
) -> Result<Report, CheckError> {
    let budget = FuelBudget::of(component)?;
    let attempt =
        |budget, console| validate_with(budget, component.len(), code, config, nodes, console, time);
    let is_out_of_fuel = |failure: CheckFailure| failure.fault.is_some_and(|it| it.cause == Cause::Fuel);
    attempt(budget, console).map_err(|CheckFailure { mut error, fault }| {
        if let CheckError::Battery(why) | CheckError::Description(why) = &mut error
            && fault.is_some_and(|it| it.needs_budget)
        {
            *why += &match budget.larger().find(|more| !attempt(*more, None).is_err_and(is_out_of_fuel)) {
                Some(enough) => format!(
                    ". A budget of {enough} is enough: set `fuel = {enough}` under [package.metadata.headwater] in \
                     Cargo.toml, or `headwater.fuel` in package.json. Without a project, use the output of \
                     `headwater policy build FILE --fuel {enough}`"
                ),
                None => ". No budget is enough: look for an endless loop".to_owned(),
            };
        }
        error
    })
}

fn validate_with(
    budget: FuelBudget,
    size: usize,
    code: &Code,
    config: Option<&Config>,
    nodes: usize,
    console: Option<Arc<Console>>,
    time: &dyn Fn() -> bool,
) -> Result<Report, CheckFailure> {
    let strict = load(code, budget, Limits::STRICT)?;
    let mut standard = load(code, budget, Limits::STANDARD)?;
    standard.console = console;
    let description = describe(&strict)?;

    let (prepared, missing_config) = match config::prepare(&standard, config.unwrap_or(&Config::default())) {
        // A push has no configuration. The activation runs the inputs instead.
        Err(ConfigError::Missing(message)) if config.is_none() => (Default::default(), Some(message)),
        result => (result.map_err(CheckError::from)?, None),
    };

    let exports = exports(&strict);
    let configurable = strict.is_configurable();
    let strict = strict.with(prepared.clone());
    let standard = standard.with(prepared);
    let FuelUsed { place_fuel, route_fuel } = match missing_config {
        Some(_) => FuelUsed::default(),
        None => validation::run(&strict, &standard, nodes, description.needs, time)?,
    };

    Ok(Report {
        description,
        exports,
        size,
        place_fuel,
        route_fuel,
        configurable,
        needs_request: strict.calls_route_request(),
        headers: strict.headers().to_vec(),
        label_keys: strict.label_keys().clone(),
        missing_config,
    })
}

impl From<CompileError> for CheckError {
    fn from(failed: CompileError) -> CheckError {
        match failed {
            CompileError::Invalid(why) => CheckError::Malformed(why),
            CompileError::TooCostly(why) => CheckError::TooCostly(why),
            CompileError::Host(why) => CheckError::Host(why),
        }
    }
}

/// Checks the size and header before compiling.
pub(crate) fn check_header(component: &[u8]) -> Result<(), CheckError> {
    if component.len() > MAX_COMPONENT_BYTES {
        return Err(CheckError::TooLarge(component.len()));
    }
    match component.get(..8) {
        Some(b"\0asm\x01\0\0\0") => Err(CheckError::CoreModule),
        Some(b"\0asm\x0d\0\x01\0") => Ok(()),
        _ => Err(CheckError::Malformed("missing component header".to_owned())),
    }
}

/// Loads a component with the standard limits, without running the validation inputs.
pub(crate) fn load_for_trial(
    component: &[u8],
    cache: Option<&CompilationCache>,
) -> Result<(Linked, Description), CheckError> {
    let code = match cache {
        Some(cache) => {
            let engine =
                engine::routing(Limits::STANDARD).map_err(|error| CheckError::Host(error.to_string()))?;
            let engine = engine::fingerprint(&engine, Limits::STANDARD);
            cache.get_or_compile(engine, crate::digest_of(component), || compile_pushed(component))?
        }
        None => compile_pushed(component)?,
    };
    let linked = load(&code, FuelBudget::of(component)?, Limits::STANDARD)?;
    let description = describe(&linked)?;
    Ok((linked, description))
}

fn load(code: &Code, budget: FuelBudget, limits: Limits) -> Result<Linked, CheckFailure> {
    let engine = engine::placement(limits).map_err(|error| CheckError::Host(error.to_string()))?;
    let component = code.load(&engine).map_err(|error| match is_host_error(&error) {
        true => CheckError::Host(format!("{error:#}")),
        false => CheckError::Malformed(format!("{error:#}")),
    })?;
    check_no_imports(&engine, &component)?;
    let exports = |error: wasmtime::Error| {
        other_version(&engine, &component).unwrap_or_else(|| CheckError::Exports(format!("{error:#}")))
    };
    let linked = Linked::new(&component, budget).map_err(exports)?;
    // Export types are checked during instantiation.
    let mut store = linked.store("instantiate", limits.memory, limits.place_fuel);
    match linked.instantiate(&mut store).and_then(|_| linked.extension(&mut store)) {
        Ok(_) => Ok(linked),
        Err(error) if is_host_error(&error) => Err(CheckError::Host(format!("{error:#}")).into()),
        Err(error) if error.is::<wasmtime::Trap>() => {
            let cause = cause_of(&error).as_str();
            let fault = Fault::new(&store, &error);
            let error = CheckError::Battery(format!("instantiation failed: {cause} ({fault})"));
            Err(CheckFailure { error, fault: Some(fault) })
        }
        Err(error) => Err(exports(error).into()),
    }
}

fn check_no_imports(engine: &Engine, component: &Component) -> Result<(), CheckError> {
    let kind = component.component_type();
    let imports: Vec<_> = kind.imports(engine).map(|(name, _)| escaped(name)).collect();
    if imports.is_empty() { Ok(()) } else { Err(CheckError::Imports(imports)) }
}

fn exports(linked: &Linked) -> Vec<String> {
    let kind = linked.component().component_type();
    kind.exports(linked.engine()).map(|(name, _)| escaped(name)).collect()
}

/// Returns an error if the component exports an unsupported version of the policy interfaces.
pub(crate) fn other_version(engine: &Engine, component: &Component) -> Option<CheckError> {
    let kind = component.component_type();
    let ours = format!("{}/", bindings::PACKAGE);
    let version =
        |name: &str| name.starts_with(&ours).then(|| name.rsplit_once('@').map(|(_, v)| v.to_owned()));
    let offered =
        kind.exports(engine).find_map(|(name, _)| version(name))?.unwrap_or("no version".to_owned());
    let named = |version: &str| format!("{}@{version}", bindings::PACKAGE);
    (!bindings::VERSIONS.contains(&offered.as_str())).then(|| CheckError::OtherVersion {
        offered: named(&offered),
        wanted: named(&bindings::VERSIONS.join(" and ")),
    })
}

pub(crate) fn describe(linked: &Linked) -> Result<Description, CheckFailure> {
    let mut store = linked.store("describe", Limits::STRICT.memory, Limits::STRICT.place_fuel);
    let about = linked
        .instantiate(&mut store)
        .and_then(|instance| match instance {
            Instance::V2(policy) => {
                policy.headwater_policy_about().call_describe(&mut store).map(v2::description)
            }
            Instance::V3(policy) => {
                policy.headwater_policy_about().call_describe(&mut store).map(v3::description)
            }
        })
        .and_then(|about| check_exception(&mut store).map(|()| about))
        .map_err(|error| {
            let fault = Fault::new(&store, &error);
            CheckFailure {
                error: CheckError::Description(format!("describe failed: {fault}")),
                fault: Some(fault),
            }
        })?;

    let word = |text: &str, max: usize| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.+".contains(c);
        !text.is_empty() && text.len() <= max && text.chars().all(allowed)
    };
    if !word(&about.name, 64) {
        return Err(CheckError::Description(
            "the name must be 1 to 64 letters, digits or - _ . +".to_owned(),
        )
        .into());
    }
    if !word(&about.version, 32) {
        return Err(CheckError::Description(
            "the version must be 1 to 32 letters, digits or - _ . +".to_owned(),
        )
        .into());
    }
    if about.summary.len() > 500 || about.summary.chars().any(char::is_control) {
        return Err(
            CheckError::Description("the summary must be one line of up to 500 bytes".to_owned()).into()
        );
    }
    Ok(about)
}
