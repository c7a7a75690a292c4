//! The signals of `run` and `append --lines`, which store what they have read before they exit.

use crate::shutdown::{DUPLICATE_WINDOW, has_terminal};
use anyhow::{Context, Result};
use futures_util::{Stream, StreamExt, stream};
use headwater_node_env::Env;
use rustix::process::Signal;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::{mpsc, watch};

/// The signals that ask a command to stop.
pub(crate) const STOP_SIGNALS: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::HUP];
/// How long a command that was asked to stop waits for its data to be stored.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a signal to several processes reaches all of them.
pub(crate) const DELIVERY_TIME: Duration = Duration::from_millis(50);

/// Whether this process was asked to stop.
#[derive(Clone)]
pub(crate) struct Stop {
    env: Env,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    first: Option<Signal>,
    is_repeated: bool,
}

impl Stop {
    /// Handles `signals` from now on. The channel gets each of them, without duplicates.
    pub(crate) fn listen(env: &Env, signals: &[Signal]) -> Result<(Stop, mpsc::Receiver<Signal>)> {
        let mut sources = Vec::new();
        for &signal in signals {
            let kind = SignalKind::from_raw(signal.as_raw());
            let mut source = unix::signal(kind).context("cannot handle signals")?;
            sources.push(stream::poll_fn(move |context| source.poll_recv(context)).map(move |()| signal));
        }
        let stop = Stop { env: env.clone(), state: watch::Sender::new(State::default()) };
        let (sender, receiver) = mpsc::channel(16);
        tokio::spawn(stop.clone().record(stream::select_all(sources), sender));
        Ok((stop, receiver))
    }

    async fn record(self, mut signals: impl Stream<Item = Signal> + Unpin, sender: mpsc::Sender<Signal>) {
        let mut first_request: Option<Duration> = None;
        let mut previous: Option<(Signal, Duration)> = None;
        while let Some(signal) = signals.next().await {
            let now = self.env.clock.monotonic();
            if previous.is_some_and(|(kind, time)| kind == signal && now <= time + DUPLICATE_WINDOW) {
                continue;
            }
            previous = Some((signal, now));
            if STOP_SIGNALS.contains(&signal) {
                // A closing terminal sends SIGHUP several times.
                let is_repeated =
                    signal != Signal::HUP && now > *first_request.get_or_insert(now) + DUPLICATE_WINDOW;
                self.state.send_modify(|state| {
                    state.first.get_or_insert(signal);
                    state.is_repeated |= is_repeated;
                });
            }
            let _ = sender.try_send(signal);
        }
    }

    /// Resolves with the first stop signal.
    pub(crate) async fn requested(&self) -> Signal {
        let _ = self.state.subscribe().wait_for(|state| state.first.is_some()).await;
        self.state.borrow().first.expect("a signal is never cleared")
    }

    /// Resolves at the second SIGINT or SIGTERM.
    pub(crate) async fn repeated(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.is_repeated).await;
    }

    /// The first stop signal, if any. Waits briefly, because a signal's effect on another process can show first.
    pub(crate) async fn signal(&self) -> Option<Signal> {
        self.env.timeout(DELIVERY_TIME, self.requested()).await
    }
}

/// The exit status by which shells report a signal.
pub(crate) fn exit_status(signal: i32) -> u8 {
    128 + signal as u8
}

/// Ends this process by a signal that it has handled. After an ordinary exit, Ctrl-C would not end a calling script.
///
/// tokio cannot remove a handler, but an exec does. Returns the equivalent status if there is no shell.
pub(crate) fn exit_by(signal: Signal) -> ExitCode {
    let number = signal.as_raw();
    let status = exit_status(number);
    headwater_node_env::stderr::flush();
    // The first process of a container survives its own signal.
    let script = format!("kill -{number} $$; exit {status}");
    let _ = Command::new("/bin/sh").env_clear().arg("-c").arg(script).exec();
    ExitCode::from(status)
}

/// Whether this process was started with `signal` ignored, as by `nohup`. A handler would undo that.
#[allow(clippy::disallowed_methods, reason = "/proc is not on the disk")]
pub(crate) fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => mask & (1 << (signal.as_raw() - 1)) != 0,
        None => signal == Signal::HUP && !has_terminal(),
    }
}
