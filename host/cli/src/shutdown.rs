//! Shutdown triggers for long-running commands.

use futures_util::{Stream, StreamExt, stream};
use headwater_node_env::Env;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// `timeout`, `sudo` and other wrappers can deliver one signal twice. That is not a request to skip the shutdown.
pub(crate) const DUPLICATE_WINDOW: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
enum Effect {
    /// Shut down, or exit immediately if an earlier such signal has started that.
    Stop,
    /// Shut down. A closing terminal sends several signals, so this never cuts a shutdown short.
    HangUp,
    Ignore,
}

/// Like [`handle_signals`], and reports on stderr.
pub(crate) fn stop_signal() -> impl Future<Output = ()> {
    handle_signals(|message| note!("{message}"))
}

/// Handles signals from now on and passes a line about each to `log`. Resolves when one requests a shutdown.
pub(crate) fn handle_signals(log: fn(&str)) -> impl Future<Output = ()> {
    let mut signals = signals();
    let stop = CancellationToken::new();
    let clock = Env::real().clock;
    let stopped = stop.clone().cancelled_owned();
    tokio::spawn(async move {
        let mut first_stop = None;
        while let Some((name, effect)) = signals.next().await {
            if let Effect::Ignore = effect {
                log(&format!("ignoring {name}; send SIGTERM to stop"));
                continue;
            }
            let now = clock.monotonic();
            if matches!(effect, Effect::Stop) && now > *first_stop.get_or_insert(now) + DUPLICATE_WINDOW {
                headwater_node_env::stderr::exit_with(130, "second signal received, exiting immediately");
            }
            if !stop.is_cancelled() {
                log(&format!("received {name}, shutting down"));
                stop.cancel();
            }
        }
    });
    stopped
}

/// The ordinary signals that would end the process. Rust already ignores SIGPIPE.
fn signals() -> impl Stream<Item = (&'static str, Effect)> + Unpin {
    // Without a terminal, SIGHUP comes from a reload or log rotation, or has to be ignored for `nohup`.
    let hangup = if has_terminal() { Effect::HangUp } else { Effect::Ignore };
    let handled = [
        (SignalKind::terminate(), "SIGTERM", Effect::Stop),
        (SignalKind::interrupt(), "SIGINT", Effect::Stop),
        (SignalKind::quit(), "SIGQUIT", Effect::Stop),
        (SignalKind::hangup(), "SIGHUP", hangup),
        (SignalKind::user_defined1(), "SIGUSR1", Effect::Ignore),
        (SignalKind::user_defined2(), "SIGUSR2", Effect::Ignore),
        (SignalKind::alarm(), "SIGALRM", Effect::Ignore),
    ];
    stream::select_all(handled.into_iter().filter_map(|(kind, name, effect)| {
        let warn = |error: &std::io::Error| crate::output::warning(&format!("cannot handle {name}: {error}"));
        let mut signal = signal(kind).inspect_err(warn).ok()?;
        Some(stream::poll_fn(move |context| signal.poll_recv(context)).map(move |()| (name, effect)))
    }))
}

/// False under `nohup`, which redirects stdout and stderr, and on Linux also stdin.
pub(crate) fn has_terminal() -> bool {
    std::io::stdout().is_terminal()
        || std::io::stderr().is_terminal()
        || (cfg!(target_os = "linux") && std::io::stdin().is_terminal())
}

/// Resolves when stdin is closed.
pub(crate) async fn stdin_closed() {
    let mut stdin = tokio::io::stdin();
    let mut buffer = [0; 64];
    while matches!(stdin.read(&mut buffer).await, Ok(n) if n > 0) {}
}
