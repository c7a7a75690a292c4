//! The placement and routing engines, and guest resource limits.
//!
//! Every source of nondeterminism is disabled or pinned: no threads, no relaxed SIMD, canonical NaNs, fixed
//! operator costs, and code for the architecture's baseline instead of the host CPU. Neither engine reads a
//! clock.

use crate::code;
use crate::counters::Cause;
use crate::features;
use crate::fuel::Allowance;
use headwater_node_metadata::Digest;
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io::{self, Read};
use std::sync::OnceLock;
use wasmtime::component::{TypedFunc, WasmList};
use wasmtime::error::OutOfMemory;
use wasmtime::{
    Config, Enabled, Engine, InstanceAllocationStrategy, OperatorCost, PoolConcurrencyLimitError,
    PoolingAllocationConfig, ResourceLimiter, Store, Trap, VariableOperatorCost,
};

/// The largest component that can become a policy.
pub const MAX_COMPONENT_BYTES: usize = 8 << 20;

/// Maximum concurrent placements in one process. Apply needs one, and checks and simulations share the rest.
const PLACEMENT_INSTANCES: u32 = 16;
/// How much of an instance's memory is reset in place. Returning it to the kernel would cost the next placement a
/// fault for each page.
const KEEP_RESIDENT: usize = 256 << 10;
/// The same if the kernel lists the written pages. Only those count then, instead of the lowest ones.
const KEEP_WRITTEN: usize = 1 << 20;
/// Maximum core module instances in one component instance.
const CORE_INSTANCES: u32 = 16;
const TABLES: u32 = 4;
/// Maximum linear memories per instance. They share one memory limit.
const MEMORIES: u32 = 4;
const MAX_TABLE_ELEMENTS: usize = 20_000;

/// Resource limits of a call. They are the same on every node of a version, and part of the engine
/// fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Base fuel of a placement, independent of the number of candidates.
    pub place_fuel: u64,
    /// Additional placement fuel per candidate.
    pub place_fuel_per_candidate: u64,
    /// Fuel of a routing call.
    pub route_fuel: u64,
    /// Linear memory of an instance in bytes.
    pub memory: usize,
    /// Stack of a call in bytes.
    pub stack: usize,
}

impl Limits {
    /// The production limits: ten times what the shipped policies need, because fuel bounds time only roughly
    /// (`cargo bench -p headwater-node-policy -- worst`). A component may declare a multiple of the fuel.
    pub const STANDARD: Limits = Limits {
        place_fuel: 500_000,
        place_fuel_per_candidate: 50_000,
        route_fuel: 120_000,
        memory: 64 << 20,
        stack: 256 << 10,
    };

    /// The tighter limits used to validate a pushed policy, which leave headroom in production.
    pub(crate) const STRICT: Limits = Limits {
        place_fuel: Self::STANDARD.place_fuel / 2,
        place_fuel_per_candidate: Self::STANDARD.place_fuel_per_candidate / 2,
        route_fuel: Self::STANDARD.route_fuel / 2,
        memory: Self::STANDARD.memory / 4,
        stack: Self::STANDARD.stack / 4,
    };

    /// Fuel of a placement among this many candidates.
    pub fn place_fuel(&self, candidates: usize) -> u64 {
        self.place_fuel + self.place_fuel_per_candidate * candidates as u64
    }
}

/// The engine could not be created. Fatal at startup.
#[derive(Debug, thiserror::Error)]
#[error("failed to start the WebAssembly engine: {0}")]
pub struct EngineError(String);

/// Creates the placement engine. Its memory is pooled, so that a fresh instance is cheap.
pub(crate) fn placement(limits: Limits) -> Result<Engine, EngineError> {
    let lists_written = PoolingAllocationConfig::is_pagemap_scan_available();
    let mut pool = PoolingAllocationConfig::default();
    pool.total_component_instances(PLACEMENT_INSTANCES)
        .total_core_instances(PLACEMENT_INSTANCES * CORE_INSTANCES)
        .total_memories(PLACEMENT_INSTANCES * MEMORIES)
        .total_tables(PLACEMENT_INSTANCES * TABLES)
        .max_memories_per_component(MEMORIES)
        .max_core_instances_per_component(CORE_INSTANCES)
        .max_tables_per_component(TABLES)
        .max_memory_size(limits.memory)
        .table_elements(MAX_TABLE_ELEMENTS)
        .pagemap_scan(Enabled::Auto)
        .linear_memory_keep_resident(if lists_written { KEEP_WRITTEN } else { KEEP_RESIDENT });
    let mut config = common(limits)?;
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    Engine::new(&config).map_err(|error| EngineError(format!("{error:#}")))
}

/// Creates the routing engine. Its instances are long-lived, so memory is allocated on demand.
pub(crate) fn routing(limits: Limits) -> Result<Engine, EngineError> {
    Engine::new(&common(limits)?).map_err(|error| EngineError(format!("{error:#}")))
}

/// The settings shared by all engines. Those that affect compilation must not differ, because code is
/// compiled once and loaded into every engine (`code/`).
fn common(limits: Limits) -> Result<Config, EngineError> {
    let mut config = Config::new();
    // An explicit target disables CPU feature detection.
    config.target(&baseline()).map_err(|error| EngineError(format!("{error:#}")))?;
    features::restrict(&mut config);
    config
        .consume_fuel(true)
        .operator_cost(costs())
        .max_wasm_stack(limits.stack)
        // Reserve only as much address space as the memory limit.
        .memory_reservation(Limits::STANDARD.memory as u64)
        // Initial memory is stored as one image including its gaps, unless it is mostly gaps.
        .memory_guaranteed_dense_image_size(64 << 10)
        .cranelift_nan_canonicalization(true)
        .relaxed_simd_deterministic(true)
        .wasm_backtrace_max_frames(None);
    Ok(config)
}

/// Pinned, so that a wasmtime update does not change how much work a policy's fuel allows.
fn costs() -> OperatorCost {
    let mut costs = OperatorCost::new();
    costs.variable = VariableOperatorCost {
        memory_copy_per_byte: 1,
        memory_fill_per_byte: 1,
        memory_init_per_byte: 1,
        // Each new page is 64 KiB that must be zeroed.
        memory_grow_per_page: 255,
        ..VariableOperatorCost::new()
    };
    // These call into the host, however small the operands are.
    (costs.MemoryGrow, costs.TableGrow) = (255, 255);
    (costs.MemoryCopy, costs.MemoryFill, costs.MemoryInit) = (25, 25, 25);
    (costs.TableCopy, costs.TableFill, costs.TableInit) = (25, 25, 25);
    costs
}

/// The target triple of this architecture and operating system, without CPU features.
fn baseline() -> String {
    let system = match std::env::consts::OS {
        "macos" => "apple-darwin",
        "windows" => "pc-windows-msvc",
        _ if cfg!(target_env = "musl") => "unknown-linux-musl",
        _ => "unknown-linux-gnu",
    };
    format!("{}-{system}", std::env::consts::ARCH)
}

/// Identifies engines that produce the same placements. Covers wasmtime's hash of its version, target and
/// settings, the limits, the policy interface versions and the host build.
pub(crate) fn fingerprint(engine: &Engine, limits: Limits) -> Digest {
    struct Sha(Sha256);
    impl Hasher for Sha {
        fn write(&mut self, bytes: &[u8]) {
            self.0.update(bytes);
        }
        fn finish(&self) -> u64 {
            unreachable!("only the full SHA-256 digest is read")
        }
    }
    let mut sha = Sha(Sha256::new_with_prefix(b"headwater engine 1"));
    engine.precompile_compatibility_hash().hash(&mut sha);
    limits.hash(&mut sha);
    crate::bindings::VERSIONS.hash(&mut sha);
    // Without memory images, initializing an instance's memory costs fuel.
    has_memory_images().hash(&mut sha);
    build().hash(&mut sha);
    Digest(sha.0.finalize().into())
}

/// Identifies this executable. Host frames share the guest's stack, so the guest's maximum call depth
/// depends on how the host was compiled. `None` if the executable cannot be read.
#[allow(clippy::disallowed_methods, reason = "the program itself is no data of a node")]
fn build() -> Option<[u8; 32]> {
    static BUILD: OnceLock<Option<[u8; 32]>> = OnceLock::new();
    *BUILD.get_or_init(|| checksum(File::open(code::program().ok()?).ok()?).ok())
}

/// The checksum of an executable's build id, which the linker has derived from the rest, or else of all of it.
fn checksum(mut program: impl Read) -> io::Result<[u8; 32]> {
    let mut part = Vec::new();
    program.by_ref().take(ELF_HEADERS).read_to_end(&mut part)?;
    let mut notes = part.windows(BUILD_ID_NOTE.len() + BUILD_ID_BYTES);
    if let Some(id) = notes.find_map(|note| note.strip_prefix(BUILD_ID_NOTE)) {
        return Ok(Sha256::digest(id).into());
    }
    let mut sum = Sha256::new_with_prefix(&part);
    part.resize(1 << 20, 0);
    loop {
        match program.read(&mut part)? {
            0 => return Ok(sum.finalize().into()),
            read => sum.update(&part[..read]),
        }
    }
}

/// Linkers put the notes of an ELF file in its first page.
const ELF_HEADERS: u64 = 4096;
/// The header of a little-endian `NT_GNU_BUILD_ID` note of [`BUILD_ID_BYTES`].
const BUILD_ID_NOTE: &[u8] = b"\x04\0\0\0\x14\0\0\0\x03\0\0\0GNU\0";
const BUILD_ID_BYTES: usize = 20;

/// Whether the system can map an instance's initial memory from an image.
fn has_memory_images() -> bool {
    #[cfg(target_os = "linux")]
    return rustix::fs::memfd_create("headwater", rustix::fs::MemfdFlags::CLOEXEC).is_ok();
    #[cfg(not(target_os = "linux"))]
    return false;
}

/// The host's state for one instance.
pub(crate) struct Guest {
    memory: usize,
    /// The total size of its memories.
    taken: usize,
    /// Whether the current call has asked for more memory than the limit.
    is_over_limit: bool,
    /// Whether the host failed an allocation within the limit. Other nodes may have succeeded.
    pub(crate) host_failed: bool,
    /// Where the guest writes a message before it traps.
    pub(crate) panic_buffer: Option<WasmList<u8>>,
    /// The instance, for looking up optional exports when they are needed.
    pub(crate) instance: Option<wasmtime::component::Instance>,
    /// Fetches an uncaught exception, if the guest exports `wit/exceptions`.
    pub(crate) take_exception: Option<TypedFunc<(), (Option<String>,)>>,
    /// The fuel that the current call started with.
    pub(crate) allowance: Allowance,
}

impl Guest {
    pub(crate) fn store(engine: &Engine, memory: usize, allowance: Allowance) -> Store<Guest> {
        let mut store = Store::new(
            engine,
            Guest {
                memory,
                taken: 0,
                is_over_limit: false,
                host_failed: false,
                panic_buffer: None,
                instance: None,
                take_exception: None,
                allowance,
            },
        );
        store.limiter(|guest| guest);
        Guest::refuel(&mut store, allowance);
        store
    }

    /// Sets the fuel of the next call.
    pub(crate) fn refuel(store: &mut Store<Guest>, allowance: Allowance) {
        store.data_mut().allowance = allowance;
        store.data_mut().is_over_limit = false;
        store.set_fuel(allowance.fuel).expect("the engine meters fuel");
    }

    /// Names the memory limit, if the current call has reached it.
    pub(crate) fn memory_exceeded(&self) -> Option<String> {
        let standard = Limits::STANDARD.memory;
        if !self.is_over_limit {
            return None;
        }
        let mut message = format!("out of memory: the memory limit is {} MiB", standard >> 20);
        if self.memory != standard {
            message += &format!(", of which validation allows {} MiB", self.memory >> 20);
        }
        Some(message)
    }
}

impl ResourceLimiter for Guest {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let taken = (self.taken - current).saturating_add(desired);
        let allowed = taken <= self.memory && maximum.is_none_or(|maximum| desired <= maximum);
        self.is_over_limit |= taken > self.memory;
        if allowed {
            self.taken = taken;
        }
        Ok(allowed)
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        // Growth beyond the 32-bit address space fails before the limiter is called, and is the guest's
        // fault.
        if error.to_string().contains("memory type's limits") {
            self.is_over_limit = true;
        } else {
            self.host_failed = true;
        }
        Ok(())
    }

    fn table_growing(&mut self, _: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        Ok(desired <= MAX_TABLE_ELEMENTS && maximum.is_none_or(|maximum| desired <= maximum))
    }

    fn instances(&self) -> usize {
        CORE_INSTANCES as usize
    }

    fn tables(&self) -> usize {
        TABLES as usize
    }

    fn memories(&self) -> usize {
        MEMORIES as usize
    }
}

/// Whether the host ran out of instances or memory. Such errors are node-local and not the guest's fault.
pub(crate) fn is_host_error(error: &wasmtime::Error) -> bool {
    let of_the_system = |cause: &(dyn std::error::Error + 'static)| {
        cause.is::<io::Error>() || cause.is::<Errno>() || cause.is::<OutOfMemory>()
    };
    error.is::<PoolConcurrencyLimitError>() || error.chain().any(of_the_system)
}

/// Classifies a guest error.
pub(crate) fn cause_of(error: &wasmtime::Error) -> Cause {
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => Cause::Fuel,
        _ => Cause::Trap,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_is_identified_by_its_id_or_else_by_every_byte() {
        let of = |note: &[u8], id: u8, last: u8| {
            checksum(&[b"\x7fELF", note, &[id; BUILD_ID_BYTES], &[0; 8192], &[last]].concat()[..]).unwrap()
        };
        assert_eq!(of(BUILD_ID_NOTE, 1, 1), of(BUILD_ID_NOTE, 1, 2));
        assert_ne!(of(BUILD_ID_NOTE, 1, 1), of(BUILD_ID_NOTE, 2, 1));
        assert_ne!(of(b"", 1, 1), of(b"", 1, 2));
        assert_ne!(of(b"", 1, 1), of(b"", 2, 1));
    }

    /// Cases: ATT-12.
    #[test]
    fn host_errors_are_not_policy_faults() {
        let refused = wasmtime::Error::from(Errno::NOMEM).context("mmap failed to allocate");
        assert!(is_host_error(&refused));
        assert!(is_host_error(&wasmtime::Error::from(io::Error::from(io::ErrorKind::OutOfMemory))));
        for trap in [Trap::MemoryOutOfBounds, Trap::StackOverflow, Trap::OutOfFuel] {
            assert!(!is_host_error(&wasmtime::Error::from(trap).context("while it placed")), "{trap}");
        }
    }

    #[test]
    fn compiled_code_fits_all_engines() {
        let fits =
            |engine: Result<Engine, EngineError>| fingerprint(&engine.expect("an engine"), Limits::STANDARD);
        let routing = fits(routing(Limits::STANDARD));
        assert_eq!(fits(placement(Limits::STANDARD)), routing);
        assert_eq!(fits(placement(Limits::STRICT)), routing);
    }
}
