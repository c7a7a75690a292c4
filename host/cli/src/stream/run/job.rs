//! Supervises a command and its descendants.
//!
//! The command stays in the process group of `run`, so that terminal input, password prompts and Ctrl-Z work as
//! without `run`. That group can include the calling script, so signals are sent to single processes.

use super::delivery::{Delivery, send_signal};
use super::processes::{self, Process};
use super::sentinel::Sentinel;
use super::spawn::spawn;
use crate::stream::signals::{DELIVERY_TIME, STOP_SIGNALS, Stop, exit_status};
use headwater_client::CloseReason;
use headwater_node_env::Env;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid};
use std::io;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that is stuck in the kernel can outlive SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Job {
    env: Env,
    command: Pid,
    status: Option<WaitStatus>,
    exits: unix::Signal,
    sentinel: Sentinel,
    /// The children that this process had before, such as the `tee` of `> >(tee FILE)`.
    unrelated: Vec<Pid>,
    /// The processes that were last seen during a stop.
    known: Vec<Pid>,
    kill_after: Duration,
    /// The signals that some processes have yet to get.
    deliveries: Vec<Delivery>,
    has_sent_term: bool,
}

/// How a job ended.
pub(crate) struct Outcome {
    /// The command's exit status, as a shell reports it.
    pub status: u8,
    pub is_stopped: bool,
}

impl Outcome {
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        if self.is_stopped {
            return Some(CloseReason::Stopped);
        }
        (self.status != 0).then_some(CloseReason::Failed)
    }
}

impl Job {
    pub(crate) fn start(env: &Env, command: Command, kill_after: Duration) -> io::Result<Job> {
        let exits = unix::signal(SignalKind::child())?;
        let unrelated = processes::ids(&processes::descendants(&[], &[]));
        processes::adopt_orphans();
        let command = Pid::from_child(&spawn(command)?);
        Ok(Job {
            env: env.clone(),
            command,
            status: None,
            exits,
            sentinel: Sentinel::start(),
            unrelated,
            known: Vec::new(),
            kill_after,
            deliveries: Vec::new(),
            has_sent_term: false,
        })
    }

    /// Passes signals on until the command exits. If it was stopped or cancelled, also ends its descendants.
    pub(crate) async fn wait(
        mut self,
        stop: &Stop,
        mut received: mpsc::Receiver<Signal>,
        cancellation: &CancellationToken,
    ) -> Outcome {
        let env = self.env.clone();
        while self.status.is_none() {
            if self.deliveries.is_empty() {
                // Ids that are not watched may pass to other processes.
                self.known.clear();
            }
            tokio::select! {
                biased;
                () = stop.repeated() => {
                    note!("headwater: second signal received, killing the command");
                    break;
                }
                () = cancellation.cancelled() => {
                    note!("headwater: the log was closed, stopping the command");
                    if !self.has_sent_term {
                        self.begin_delivery(Signal::TERM, false);
                    }
                    break;
                }
                Some(signal) = received.recv() => self.forward(signal).await,
                _ = self.exits.recv() => self.reap(),
                () = env.clock.sleep(POLL_INTERVAL), if !self.deliveries.is_empty() => {
                    self.deliver();
                }
            }
        }

        let was_asked_to_stop = cancellation.is_cancelled() || stop.signal().await.is_some();
        if was_asked_to_stop {
            // A signal to the process group can end the command before it arrives here.
            if self.deliveries.is_empty()
                && let Ok(signal) = received.try_recv()
            {
                self.forward(signal).await;
            }
            let grace = env.timeout(self.kill_after, stop.repeated());
            tokio::select! {
                () = self.wait_for_all(None) => {}
                _ = grace => {}
            }
            env.timeout(KILL_TIMEOUT, self.wait_for_all(Some(Signal::KILL))).await;
        }

        self.sentinel.finish(&self.env).await;
        self.outcome(was_asked_to_stop)
    }

    fn outcome(&self, was_asked_to_stop: bool) -> Outcome {
        let Some(status) = self.status else {
            note!("headwater: cannot kill the command: process {} still runs", self.command.as_raw_pid());
            return Outcome { status: 1, is_stopped: true };
        };
        if let Some(signal) = status.terminating_signal() {
            let is_stop_signal = STOP_SIGNALS.map(Signal::as_raw).contains(&signal);
            return Outcome { status: exit_status(signal), is_stopped: was_asked_to_stop || is_stop_signal };
        }
        Outcome { status: status.exit_status().unwrap_or(1) as u8, is_stopped: was_asked_to_stop }
    }

    /// Passes on a signal that this process has received.
    async fn forward(&mut self, signal: Signal) {
        self.env.clock.sleep(DELIVERY_TIME).await;
        let has_reached_group = self.sentinel.finish(&self.env).await;
        self.sentinel = Sentinel::start();
        if signal != Signal::USR1 && signal != Signal::USR2 {
            self.begin_delivery(signal, has_reached_group);
        } else if self.status.is_none() {
            send_signal(self.command, signal, has_reached_group);
        }
    }

    fn begin_delivery(&mut self, signal: Signal, has_reached_group: bool) {
        // After any other signal, `run` ends with the command and could not serve the rest.
        let grace = if STOP_SIGNALS.contains(&signal) { self.kill_after } else { Duration::ZERO };
        self.deliveries.push(Delivery::new(signal, has_reached_group, grace));
        self.has_sent_term |= signal == Signal::TERM;
        self.deliver();
    }

    /// Signals the processes whose turn has come. Returns whether any process is left.
    fn deliver(&mut self) -> bool {
        let processes = self.processes();
        let command = self.status.is_none().then_some(self.command);
        let now = self.env.clock.monotonic();
        self.deliveries.retain_mut(|delivery| !delivery.advance(&processes, command, now));
        !processes.is_empty()
    }

    /// Waits until no process is left. Repeats `signal`, because a process can fork before it gets one.
    async fn wait_for_all(&mut self, signal: Option<Signal>) {
        loop {
            self.reap();
            if let Some(signal) = signal {
                self.deliveries = vec![Delivery::new(signal, false, Duration::ZERO)];
            }
            if !self.deliver() {
                return;
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Collects every child that has exited, including adopted ones.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if pid == self.command {
                self.status.get_or_insert(status);
            }
        }
    }

    fn processes(&mut self) -> Vec<Process> {
        let mut excluded = self.unrelated.clone();
        excluded.extend(self.sentinel.pid());
        let mut found = processes::descendants(&excluded, &self.known);
        self.known = processes::ids(&found);
        // The system may hide processes.
        if self.status.is_none() && !self.known.contains(&self.command) {
            found.push(Process { id: self.command, parent: getpid() });
        }
        found
    }
}
