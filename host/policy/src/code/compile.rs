//! Compiles a component within CPU time and memory limits.
//!
//! Size does not predict compilation cost, and wasmtime's compiler cannot be interrupted or bounded. The
//! program therefore runs itself as a subprocess under kernel resource limits, which also frees the memory
//! afterwards. The subprocess has low priority unless the node is waiting for it.

use super::Code;
#[cfg(any(debug_assertions, feature = "faults"))]
use super::shared::get_or_compile;
use crate::engine::{self, Limits};
use headwater_node_metadata::Digest;
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, nice, setrlimit};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The argument that selects compiler mode.
const SUBCOMMAND: &str = "compile-policy";
/// Exit code for a component that no machine can compile.
const EXIT_INVALID: u8 = 1;

/// Maximum size of a component's compiled code. QuickJS needs less than half of it.
const MAX_CODE_BYTES: usize = 16 << 20;

/// Resource limits for one compilation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Seconds of processor time.
    pub seconds: u64,
    /// Writable memory in MiB.
    pub memory: u64,
    /// Niceness, 0 to 19.
    pub nice: i32,
}

impl Budget {
    /// For a component that is tested or pushed. The TypeScript template takes 100 MiB, and up to nine seconds
    /// on a slow virtual machine. An unoptimised compiler is three times slower.
    pub(crate) const PUSHED: Budget =
        Budget { seconds: if cfg!(debug_assertions) { 60 } else { 20 }, memory: 512, nice: 5 };
    /// For a component that another, possibly faster node accepted within [`Budget::PUSHED`].
    pub(crate) const REPLICATED: Budget = Budget { seconds: 80, memory: 1024, nice: 5 };
    /// For a component that the node is blocked on.
    pub(crate) const URGENT: Budget = Budget { nice: 0, ..Budget::REPLICATED };

    /// Lowers the memory to `limit` MiB. A push gets less, so that what it accepts compiles on similar nodes.
    fn within(self, limit: u64) -> Budget {
        let limit = if self == Budget::PUSHED { limit - limit / 8 } else { limit };
        Budget { memory: self.memory.min(limit), ..self }
    }
}

/// Why compilation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CompileError {
    /// The component is invalid on every machine.
    Invalid(String),
    /// It exceeded the budget or crashed the compiler. Another machine or a larger budget may succeed.
    TooCostly(String),
    /// The host lacks the resources to run the compiler.
    Host(String),
}

static USE_SUBPROCESS: AtomicBool = AtomicBool::new(false);
static MEMORY_LIMIT_MIB: AtomicU64 = AtomicU64::new(u64::MAX);

/// Limits the memory of the compiler processes started from now on.
pub fn limit_compiler_memory(bytes: u64) {
    MEMORY_LIMIT_MIB.store(bytes >> 20, Relaxed);
}

/// Call this first in `main`. In a compiler subprocess, it compiles and returns the exit code. In any other
/// process, it enables compilation in subprocesses and returns `None`. A program that never calls it, such as
/// a test, compiles in process without a budget.
pub fn compiler() -> Option<ExitCode> {
    let mut arguments = std::env::args().skip(1);
    if arguments.next().as_deref() != Some(SUBCOMMAND) {
        USE_SUBPROCESS.store(true, Relaxed);
        return None;
    }
    let mut number = || arguments.next().and_then(|number| number.parse::<u32>().ok());
    let (Some(seconds), Some(memory), Some(nice)) = (number(), number(), number()) else {
        return Some(ExitCode::from(2));
    };
    let budget = Budget { seconds: seconds.into(), memory: memory.into(), nice: nice as i32 };
    Some(serve(budget).unwrap_or_else(|error| {
        eprint!("{error}");
        ExitCode::from(2)
    }))
}

/// Compiles stdin to stdout.
fn serve(budget: Budget) -> io::Result<ExitCode> {
    let limit = |resource, max| {
        // The node may have been started with a lower limit.
        let max = getrlimit(resource).maximum.map_or(max, |allowed| allowed.min(max));
        setrlimit(resource, Rlimit { current: Some(max), maximum: Some(max) })
    };
    limit(Resource::Core, 0)?;
    limit(Resource::Cpu, budget.seconds)?;
    // Not every platform supports this limit.
    let _ = limit(Resource::Data, budget.memory << 20);
    let _ = nice(budget.nice);
    let mut component = Vec::new();
    io::stdin().lock().read_to_end(&mut component)?;
    match compile_in_process(&component) {
        Ok(code) => io::stdout().lock().write_all(&code.0).map(|()| ExitCode::SUCCESS),
        Err(CompileError::Invalid(why)) => {
            eprint!("{why}");
            Ok(ExitCode::from(EXIT_INVALID))
        }
        Err(CompileError::TooCostly(why) | CompileError::Host(why)) => Err(io::Error::other(why)),
    }
}

/// Compiles a component, blocking for at most the budget. If the subprocess cannot start, it fails instead of
/// compiling without limits.
pub(crate) fn compile(component: &[u8], budget: Budget) -> Result<Code, CompileError> {
    if !USE_SUBPROCESS.load(Relaxed) {
        return compile_shared(component);
    }
    let budget = budget.within(MEMORY_LIMIT_MIB.load(Relaxed));
    get_or_compile(component, Some(budget), || {
        compile_in_subprocess(component, budget).unwrap_or_else(|error| {
            Err(CompileError::Host(format!("failed to run the compiler process: {error}")))
        })
    })
}

#[cfg(not(any(debug_assertions, feature = "faults")))]
fn get_or_compile<T>(_: &[u8], _: Option<Budget>, compile: impl FnOnce() -> T) -> T {
    compile()
}

/// Compiles a component once for all nodes in this process, such as those of a simulation.
fn compile_shared(component: &[u8]) -> Result<Code, CompileError> {
    static RECENT: Mutex<VecDeque<(Digest, Code)>> = Mutex::new(VecDeque::new());
    let digest = crate::digest_of(component);
    if let Some((_, code)) = RECENT.lock().iter().find(|(known, _)| *known == digest) {
        return Ok(code.clone());
    }
    let code = get_or_compile(component, None, || compile_in_process(component))?;
    let mut recent = RECENT.lock();
    recent.push_back((digest, code.clone()));
    while recent.iter().map(|(_, code)| code.0.len()).sum::<usize>() > MAX_CODE_BYTES {
        recent.pop_front();
    }
    Ok(code)
}

/// Compiles a component in this process, without a time limit.
pub(crate) fn compile_in_process(component: &[u8]) -> Result<Code, CompileError> {
    let engine = engine::routing(Limits::STANDARD).map_err(|error| CompileError::Host(error.to_string()))?;
    let code = engine.precompile_component(component);
    let code = code.map_err(|error| CompileError::Invalid(format!("{error:#}")))?;
    if code.len() > MAX_CODE_BYTES {
        // Every node keeps the code of every stored policy in memory and on disk.
        let size = code.len() >> 20;
        let max = MAX_CODE_BYTES >> 20;
        return Err(CompileError::Invalid(format!("compiles to {size} MiB of code, the limit is {max}")));
    }
    Ok(Code(code.into()))
}

fn compile_in_subprocess(component: &[u8], budget: Budget) -> io::Result<Result<Code, CompileError>> {
    let mut process = Command::new(program()?)
        .args([SUBCOMMAND, &budget.seconds.to_string(), &budget.memory.to_string(), &budget.nice.to_string()])
        // By default the allocator maps 1 GiB before `main`, which a limit set afterwards would not cover.
        .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    if let Some(mut stdin) = process.stdin.take() {
        // The compiler reads all input before it writes. If it exits early, its status gives the reason.
        let _ = stdin.write_all(component);
    }
    let done = process.wait_with_output()?;

    let stderr = || {
        let text = String::from_utf8_lossy(&done.stderr);
        text.lines().filter(|line| !line.is_empty()).take(2).collect::<Vec<_>>().join(" ")
    };
    Ok(match done.status.code() {
        Some(0) => Ok(Code(done.stdout.into())),
        Some(code) if code == i32::from(EXIT_INVALID) => Err(CompileError::Invalid(stderr())),
        _ => Err(CompileError::TooCostly(match done.status.signal().and_then(Signal::from_named_raw) {
            Some(Signal::KILL | Signal::XCPU) => {
                format!("compilation exceeded the CPU time limit of {} s", budget.seconds)
            }
            Some(Signal::ABORT) if budget.memory < Budget::PUSHED.memory => {
                format!(
                    "compilation exceeded the memory limit of {} MiB; raise --memory-limit",
                    budget.memory
                )
            }
            Some(Signal::ABORT) => {
                format!("compilation exceeded the memory limit of {} MiB", budget.memory)
            }
            _ => format!("the compiler crashed: {}", stderr()),
        })),
    })
}

/// The path of the running executable, even if another version has replaced it on disk.
pub(crate) fn program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compiles `modules` modules, each with a memory of `pages` pages whose first and last bytes are
    /// initialized.
    fn gaps(modules: usize, pages: u32) -> Result<Code, CompileError> {
        let end = pages * 65536 - 1;
        let module = format!(
            r#"(core module (memory {pages}) (data (i32.const 0) "a") (data (i32.const {end}) "z"))"#
        );
        compile_in_process(
            &wat::parse_str(format!("(component {})", module.repeat(modules))).expect("parses"),
        )
    }

    /// Compiles `modules` modules, each with a data segment of `bytes` bytes.
    fn data(modules: usize, bytes: usize) -> Result<Code, CompileError> {
        let bytes = "a".repeat(bytes);
        let module = format!(r#"(core module (memory 64) (data (i32.const 0) "{bytes}"))"#);
        compile_in_process(
            &wat::parse_str(format!("(component {})", module.repeat(modules))).expect("parses"),
        )
    }

    #[test]
    fn a_memory_limit_only_lowers_budgets() {
        let memory = |limit| [Budget::PUSHED, Budget::URGENT].map(|budget| budget.within(limit).memory);
        assert_eq!((memory(128), memory(u64::MAX)), ([112, 128], [512, 1024]));
    }

    #[test]
    fn a_process_compiles_each_component_once() {
        let code = |name| compile(crate::shipped::get(name).unwrap(), Budget::REPLICATED).unwrap().0;
        let first = code("highest-id");
        let other = code("least-ratio");
        assert!(std::sync::Arc::ptr_eq(&first, &code("highest-id")));
        assert!(first != other);
    }

    /// Cases: WSM-03.
    #[test]
    fn compiled_code_size_is_limited() {
        assert!(gaps(24, 256).expect("compiles").0.len() < 1 << 20, "the gaps must not be stored");
        let much = data(20, 1 << 20);
        assert!(matches!(much, Err(CompileError::Invalid(why)) if why.contains("MiB of code")));
    }
}
