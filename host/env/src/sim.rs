//! A simulated environment: several machines in one process, with a clock, a network and disks that a
//! test controls.
//!
//! A [`World`] holds machines by name. [`World::env`] returns the environment of a new process on a
//! machine. [`World::crash`] simulates a power cut: unsynced writes are lost at random, connections
//! break, and the old process loses access to the disk and the network.
//!
//! Create the world on a `current_thread` runtime with a paused clock. Its timers and network run on that
//! runtime, so a test can give each process a runtime of its own in order to pause or drop its tasks.

mod disk;
mod net;
mod timeline;

use crate::{BoxFuture, Clock, Disk, Entropy, Env, Net};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use timeline::Timeline;

/// The directory where every machine mounts [`World::shared_disk`].
pub const SHARED_MOUNT: &str = "/sim-shared";

/// Machines, the links between them, and one clock.
#[derive(Clone)]
pub struct World {
    inner: Arc<Inner>,
}

struct Inner {
    seed: u64,
    timeline: Arc<Timeline>,
    net: net::SimNet,
    shared_disk: SimDisk,
    machines: Mutex<BTreeMap<String, Machine>>,
}

#[derive(Clone)]
struct Machine {
    disk: disk::SimDisk,
    offsets: Arc<Mutex<Offsets>>,
    entropy: Arc<SimEntropy>,
}

/// The clock offsets of a machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offsets {
    /// Added to the wall clock, milliseconds.
    pub wall_ms: i64,
    /// Added to the boot-time clock: the time that the machine was suspended.
    pub slept: Duration,
}

/// Wall clock at the start of every world: 2026-01-01.
const WALL_START_MS: u64 = 1_767_225_600_000;

impl World {
    /// Creates a world without machines. The seed determines all of its randomness.
    pub fn new(seed: u64) -> World {
        let timeline = Arc::new(Timeline::new());
        let inner = Inner {
            seed,
            net: net::SimNet::new(timeline.clone()),
            shared_disk: SimDisk::shared(mix(seed), timeline.clone()),
            timeline,
            machines: Mutex::default(),
        };
        World { inner: Arc::new(inner) }
    }

    fn machine(&self, name: &str) -> Machine {
        let mut machines = self.inner.machines.lock();
        let entry = machines.entry(name.to_owned()).or_insert_with(|| {
            let seed = name.bytes().fold(self.inner.seed, |h, b| mix(h ^ u64::from(b)));
            Machine {
                disk: disk::SimDisk::new(name, mix(seed), &self.inner.shared_disk),
                offsets: Arc::default(),
                entropy: Arc::new(SimEntropy::new(seed)),
            }
        });
        entry.clone()
    }

    /// Returns the environment of a new process, creating the machine if needed. `name` is its host name.
    /// A machine runs one process: the previous one loses access to the disk.
    pub fn env(&self, name: &str) -> Env {
        let machine = self.machine(name);
        Env {
            clock: Arc::new(SimClock {
                timeline: self.inner.timeline.clone(),
                offsets: machine.offsets.clone(),
            }),
            entropy: machine.entropy.clone(),
            net: Arc::new(self.inner.net.host(name)) as Arc<dyn Net>,
            disk: Arc::new(machine.disk.process()) as Arc<dyn Disk>,
        }
    }

    /// Simulates a power cut: unsynced writes are lost at random, connections break and the process loses
    /// access.
    pub fn crash(&self, name: &str) {
        self.inner.net.crash(name);
        self.machine(name).disk.crash(true);
    }

    /// Simulates a killed process: its writes are kept, its connections break and it loses access.
    pub fn kill(&self, name: &str) {
        self.inner.net.crash(name);
        self.machine(name).disk.crash(false);
    }

    /// Simulates a process that exits: its connections deliver what it has sent, and close in a reproducible order.
    /// Dropping its runtime would close them in the order of tokio's task ids, which all simulations share.
    pub fn exit(&self, name: &str) {
        self.inner.net.exit(name);
    }

    /// Sets a machine's clock offsets.
    pub fn set_offsets(&self, name: &str, offsets: Offsets) {
        *self.machine(name).offsets.lock() = offsets;
    }

    /// Partitions one direction. Bytes are held until the link heals.
    pub fn cut_one_way(&self, from: &str, to: &str) {
        self.inner.net.set_cut(from, to, true);
    }

    /// Cuts both directions.
    pub fn cut(&self, a: &str, b: &str) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Heals both directions.
    pub fn heal(&self, a: &str, b: &str) {
        self.inner.net.set_cut(a, b, false);
        self.inner.net.set_cut(b, a, false);
    }

    /// Sets the latency of one direction.
    pub fn delay(&self, from: &str, to: &str, delay: Duration) {
        self.inner.net.set_delay(from, to, delay);
    }

    /// Filters the connections that `from` opens to `to`. Those that `to` opens are not affected.
    pub fn firewall(&self, from: &str, to: &str, firewall: Firewall) {
        self.inner.net.set_firewall(from, to, firewall);
    }

    /// Breaks every connection between two machines, once.
    pub fn reset(&self, a: &str, b: &str) {
        self.inner.net.reset(a, b);
    }

    /// The disk of a machine, for fault injection and inspection.
    pub fn disk(&self, name: &str) -> disk::SimDisk {
        self.machine(name).disk
    }

    /// The disk at [`SHARED_MOUNT`]. A crash of one machine does not affect it.
    pub fn shared_disk(&self) -> SimDisk {
        self.inner.shared_disk.clone()
    }

    /// Cuts power to the shared disk: unsynced writes are lost at random.
    pub fn crash_shared_disk(&self) {
        self.inner.shared_disk.crash(true);
    }

    /// Starts recording network deliveries and disk operations.
    pub fn start_trace(&self) {
        self.inner.timeline.replace_trace(Some(Vec::new()));
    }

    /// Adds an event to the trace, if one is being recorded, with the length and hash of `payload`.
    pub fn record(&self, event: fmt::Arguments<'_>, payload: &[u8]) {
        self.inner.timeline.record(event, payload);
    }

    /// Stops recording and returns one line per event, starting with the simulated time in milliseconds.
    pub fn take_trace(&self) -> Vec<String> {
        self.inner.timeline.replace_trace(None).unwrap_or_default()
    }
}

pub(crate) use disk::SimDisk;
pub use net::Firewall;

struct SimClock {
    timeline: Arc<Timeline>,
    offsets: Arc<Mutex<Offsets>>,
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.timeline.elapsed().as_millis()).unwrap_or(u64::MAX);
        (WALL_START_MS + elapsed).saturating_add_signed(self.offsets.lock().wall_ms)
    }

    fn monotonic(&self) -> Duration {
        self.timeline.elapsed()
    }

    fn boot(&self) -> Duration {
        self.timeline.elapsed() + self.offsets.lock().slept
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.timeline.sleep(duration))
    }
}

/// A seeded sequence (SplitMix64).
struct SimEntropy {
    state: Mutex<u64>,
}

pub(crate) fn mix(seed: u64) -> u64 {
    let z = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl SimEntropy {
    fn new(seed: u64) -> SimEntropy {
        SimEntropy { state: Mutex::new(seed) }
    }
}

impl Entropy for SimEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        let mut state = self.state.lock();
        for chunk in buffer.chunks_mut(8) {
            *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            chunk.copy_from_slice(&mix(*state).to_le_bytes()[..chunk.len()]);
        }
    }
}
