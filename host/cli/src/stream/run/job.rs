//! Supervises a command and its descendants.
//!
//! The command stays in the process group of `run`, so that terminal input, password prompts and Ctrl-Z work as
//! without `run`. That group can include the calling script, so signals are sent to single processes.

use super::processes;
use super::sentinel::Sentinel;
use crate::stream::signals::{DELIVERY_TIME, STOP_SIGNALS, Stop, exit_status};
use headwater_client::CloseReason;
use headwater_env::Env;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpgid, getpgrp, kill_process};
use std::io;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that is stuck in the kernel can outlive SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Job {
    env: Env,
    command: Pid,
    status: Option<WaitStatus>,
    exits: unix::Signal,
    sentinel: Sentinel,
    /// The children that this process had before, such as the `tee` of `> >(tee FILE)`.
    unrelated: Vec<Pid>,
}

/// How a job ended.
pub struct Outcome {
    /// The command's exit status, as a shell reports it.
    pub status: u8,
    pub is_stopped: bool,
}

impl Outcome {
    pub fn close_reason(&self) -> Option<CloseReason> {
        if self.is_stopped {
            return Some(CloseReason::Stopped);
        }
        (self.status != 0).then_some(CloseReason::Failed)
    }
}

impl Job {
    /// Consumes `command`, whose end of the pipe must be closed for the output to end.
    pub fn start(env: &Env, mut command: Command) -> io::Result<Job> {
        let exits = unix::signal(SignalKind::child())?;
        let unrelated = processes::descendants(&[]);
        processes::adopt_orphans();
        let command = Pid::from_child(&command.spawn()?);
        Ok(Job { env: env.clone(), command, status: None, exits, sentinel: Sentinel::start(), unrelated })
    }

    /// Passes signals on until the command exits. If it was stopped or cancelled, also ends its descendants.
    pub async fn wait(
        mut self,
        stop: &Stop,
        mut received: mpsc::Receiver<Signal>,
        cancellation: &CancellationToken,
        kill_after: Duration,
    ) -> Outcome {
        while self.status.is_none() {
            tokio::select! {
                biased;
                () = stop.repeated() => {
                    note!("headwater: second signal received, killing the command");
                    break;
                }
                () = cancellation.cancelled() => {
                    note!("headwater: the log was closed, stopping the command");
                    send_signal(&self.processes(), Signal::TERM);
                    break;
                }
                Some(signal) = received.recv() => self.forward(signal).await,
                _ = self.exits.recv() => self.reap(),
            }
        }

        let was_asked_to_stop = cancellation.is_cancelled() || stop.signal().await.is_some();
        if was_asked_to_stop {
            let env = self.env.clone();
            tokio::select! {
                () = self.wait_for_all(None) => {}
                _ = env.timeout(kill_after, stop.repeated()) => {}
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

    /// Sends a signal to the processes that have not received it. Many programs skip their cleanup at a second one.
    async fn forward(&mut self, signal: Signal) {
        self.env.clock.sleep(DELIVERY_TIME).await;
        let has_reached_group = self.sentinel.finish(&self.env).await;
        self.sentinel = Sentinel::start();
        let is_user_defined = signal == Signal::USR1 || signal == Signal::USR2;
        let mut targets = if is_user_defined { vec![self.command] } else { self.processes() };
        if has_reached_group {
            targets.retain(|&pid| getpgid(Some(pid)) != Ok(getpgrp()));
        }
        send_signal(&targets, signal);
    }

    /// Waits until no process is left. Repeats `signal`, because a process can fork before it gets one.
    async fn wait_for_all(&mut self, signal: Option<Signal>) {
        loop {
            self.reap();
            let processes = self.processes();
            if processes.is_empty() {
                return;
            }
            if let Some(signal) = signal {
                send_signal(&processes, signal);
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

    fn processes(&self) -> Vec<Pid> {
        let mut excluded = self.unrelated.clone();
        excluded.extend(self.sentinel.pid());
        let mut found = processes::descendants(&excluded);
        // The system may hide processes.
        if self.status.is_none() && !found.contains(&self.command) {
            found.push(self.command);
        }
        found
    }
}

fn send_signal(processes: &[Pid], signal: Signal) {
    for &pid in processes {
        // The process may have exited meanwhile.
        let _ = kill_process(pid, signal);
    }
}
