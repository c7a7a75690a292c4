//! Runs a test and its simulated processes on one thread, in a reproducible order.
//!
//! The test, the network and all `Env` timers run on the main runtime, whose paused clock is the simulated
//! time. Each process has a runtime of its own, which also captures the tasks that libraries spawn: to
//! kill a process is to drop its runtime, and to pause it is to stop polling it. Time advances only when
//! every runtime is idle.

use super::{cost, sleep_ms, system_clock};
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_node_env::faults::Scope;
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, RngSeed, Runtime, RuntimeMetrics, UnhandledPanic};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How often idle processes are polled. openraft and hyper set timers on their process's runtime, which
/// does not expose its next deadline, so those fire up to this much late.
const TICK: Duration = Duration::from_millis(10);

/// The stack of a simulation's thread. Unoptimized futures are large.
const STACK_BYTES: usize = 16 << 20;

thread_local! {
    static PROCESSES: RefCell<Vec<ProcessRuntime>> = RefCell::default();
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `test` on simulated time.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    let _clock = system_clock::simulate();
    let ready = Arc::new(Notify::new());
    let notify = ready.clone();
    watch_panics();
    let main = builder(0)
        .unhandled_panic(UnhandledPanic::ShutdownRuntime)
        // Waking `block_on` here keeps tokio from advancing the clock.
        .on_thread_park(move || {
            if PROCESSES.with_borrow(|all| all.iter().any(|process| process.is_ready())) {
                notify.notify_one();
            }
        })
        .on_thread_unpark(|| system_clock::advance_to(Instant::now().into_std()))
        .build()
        .unwrap();
    let _context = main.enter();
    let _processes = DropProcesses;
    // Polls the test only when it was woken, not at every `block_on`.
    let mut test = FuturesUnordered::from_iter([Box::pin(test)]);
    let mut ticks = tokio::time::interval(TICK);
    loop {
        let event = main.block_on(async {
            tokio::select! {
                biased;
                Some(output) = test.next() => Event::Finished(output),
                () = ready.notified() => Event::Ready,
                _ = ticks.tick() => Event::Tick,
            }
        });
        match event {
            Event::Finished(output) => return output,
            Event::Ready => step_processes(ProcessRuntime::is_ready),
            Event::Tick => step_processes(|process| !process.state.paused.load(Relaxed)),
        }
    }
}

/// Like [`run`], but on a new thread, so that no thread-local state carries over from an earlier run.
pub fn run_isolated<T: Send>(test: impl AsyncFnOnce() -> T + Send) -> std::thread::Result<T> {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    std::thread::scope(|scope| thread.spawn_scoped(scope, || run(test())).unwrap().join())
}

enum Event<T> {
    Finished(T),
    Ready,
    Tick,
}

fn builder(seed: u64) -> Builder {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()));
    builder
}

fn step_processes(due: impl Fn(&ProcessRuntime) -> bool) {
    let mut processes = PROCESSES.take();
    processes.retain(|process| !process.state.has_exited());
    let now = Instant::now();
    processes.iter().filter(|process| due(process)).for_each(|process| process.run_until_idle(now));
    PROCESSES.set(processes);
}

/// Drops the processes before the main runtime, which holds their timers.
struct DropProcesses;

impl Drop for DropProcesses {
    fn drop(&mut self) {
        PROCESSES.take();
    }
}

struct ProcessRuntime {
    runtime: Runtime,
    metrics: RuntimeMetrics,
    idle: Arc<Notify>,
    /// The simulated time that the runtime's own clock has reached.
    clock: Cell<Instant>,
    state: Arc<ProcessState>,
    fail_points: Scope,
}

impl ProcessRuntime {
    /// Whether it has tasks to poll or is waiting to be dropped.
    fn is_ready(&self) -> bool {
        let queued = self.metrics.global_queue_depth() + self.metrics.worker_local_queue_depth(0);
        self.state.has_exited() || (queued > 0 && !self.state.paused.load(Relaxed))
    }

    fn run_until_idle(&self, now: Instant) {
        let lag = now - self.clock.replace(now);
        let step = async {
            if !lag.is_zero() {
                tokio::time::advance(lag).await;
            }
            self.idle.notified().await;
        };
        HAS_PANICKED.set(false);
        cost::count(|| self.fail_points.enter(|| self.runtime.block_on(step)));
        // An aborted process runs on until it is idle. Without its disk, it cannot read its metadata.
        assert!(!HAS_PANICKED.get() || self.state.aborted.load(Relaxed), "a simulated process has panicked");
    }
}

/// Makes every panic set [`HAS_PANICKED`]. tokio can stop a runtime instead, but not while it has connections.
fn watch_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            // redb panics on the pages that a lost write leaves, and the engine reports that as damage.
            if !info.location().is_some_and(|location| location.file().contains("/redb-")) {
                HAS_PANICKED.set(true);
            }
            print(info);
        }));
    });
}

/// Whether a process may run.
#[derive(Debug, Default)]
pub struct ProcessState {
    paused: AtomicBool,
    exited: AtomicBool,
    aborted: AtomicBool,
}

impl ProcessState {
    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Relaxed);
    }

    pub fn is_running(&self) -> bool {
        !self.paused.load(Relaxed) && !self.has_exited()
    }

    pub fn exit(&self) {
        self.exited.store(true, Relaxed);
    }

    pub fn has_exited(&self) -> bool {
        self.exited.load(Relaxed)
    }
}

/// A simulated process. Dropping it cancels all of its tasks.
pub struct Process {
    runtime: Handle,
    pub state: Arc<ProcessState>,
    pub fail_points: Scope,
}

impl Process {
    /// Creates a process without tasks. `on_abort` runs when a fail point aborts it.
    pub fn new(seed: u64, on_abort: impl Fn() + Send + Sync + 'static) -> Process {
        let (idle, state) = (Arc::new(Notify::new()), Arc::new(ProcessState::default()));
        let (notify, aborted) = (idle.clone(), state.clone());
        let runtime = builder(seed).on_thread_park(move || notify.notify_one()).build().unwrap();
        let fail_points = Scope::new(move || {
            aborted.aborted.store(true, Relaxed);
            aborted.exit();
            on_abort();
        });
        let process = Process {
            runtime: runtime.handle().clone(),
            state: state.clone(),
            fail_points: fail_points.clone(),
        };
        let (metrics, clock) = (runtime.metrics(), Cell::new(Instant::now()));
        let runtime = ProcessRuntime { runtime, metrics, idle, clock, state, fail_points };
        PROCESSES.with_borrow_mut(|all| all.push(runtime));
        process
    }

    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.state.exit();
    }
}

#[test]
fn detached_tasks_stop_while_their_process_is_paused_and_are_dropped_with_it() {
    run(async {
        let process = Process::new(1, || {});
        let (sender, count) = tokio::sync::watch::channel(0);
        process.spawn(async {
            tokio::spawn(async move {
                loop {
                    sleep_ms(100).await;
                    sender.send_modify(|count| *count += 1);
                }
            });
        });
        // The timer that expired during the pause fires on resuming.
        for (paused, expected) in [(false, 2), (true, 2), (false, 5)] {
            process.state.set_paused(paused);
            sleep_ms(250).await;
            assert_eq!(*count.borrow(), expected);
        }
        drop(process);
        sleep_ms(1).await;
        assert!(count.has_changed().is_err(), "the task still holds its sender");
    });
}
