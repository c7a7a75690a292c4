//! Copies a job's output to its log and to stdout.

use super::log::Log;
use anyhow::{Context, Result};
use bytes::Bytes;
use headwater_node_env::Env;
use rustix::io::{Errno, ioctl_fionread};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const CHUNK_BYTES: usize = 64 << 10;
/// How long background processes may keep the pipe open after the job, and stdout may block after a stop.
const LINGER: Duration = Duration::from_secs(1);
const STDOUT_RETRY: Duration = Duration::from_millis(5);

/// A handle to the task that copies the output.
pub(crate) struct Output {
    task: JoinHandle<io::Result<Log>>,
    ended: CancellationToken,
    stopped: CancellationToken,
}

impl Output {
    pub(crate) fn start(env: &Env, pipe: pipe::Receiver, log: Log) -> Output {
        let ended = CancellationToken::new();
        let stopped = CancellationToken::new();
        let copier = Copier {
            env: env.clone(),
            log,
            unlogged: Vec::new(),
            has_stdout: true,
            stopped: stopped.clone(),
        };
        Output { task: tokio::spawn(copier.run(pipe, ended.clone())), ended, stopped }
    }

    /// Copies the rest once the job has ended, and returns the log.
    pub(crate) async fn finish(self, is_stopped: bool) -> Result<Log> {
        self.ended.cancel();
        if is_stopped {
            self.stopped.cancel();
        }
        self.task.await?.context("cannot read the command's output")
    }
}

struct Copier {
    env: Env,
    log: Log,
    /// The start of a character whose end has not been read yet.
    unlogged: Vec<u8>,
    has_stdout: bool,
    stopped: CancellationToken,
}

impl Copier {
    async fn run(mut self, mut pipe: pipe::Receiver, ended: CancellationToken) -> io::Result<Log> {
        let env = self.env.clone();
        let mut deadline = pin!(linger_after(&env, &ended));
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let length = tokio::select! {
                biased;
                () = &mut deadline => break,
                length = pipe.read(&mut buffer) => length?,
            };
            if length == 0 {
                break;
            }
            self.copy(&buffer[..length]).await;
        }
        // If the log or stdout was slow, the pipe still holds output of the job itself.
        let mut rest = vec![0; ioctl_fionread(&pipe)? as usize];
        pipe.read_exact(&mut rest).await?;
        self.copy(&rest).await;
        self.log.write(&self.unlogged).await;
        if rustix::io::read(&pipe, buffer.as_mut_slice()) != Ok(0) {
            note!("headwater: the command left background processes, whose further output is not logged");
        }
        Ok(self.log)
    }

    async fn copy(&mut self, data: &[u8]) {
        self.unlogged.extend_from_slice(data);
        let length = length_without_partial_character(&self.unlogged);
        self.log.write(&self.unlogged[..length]).await;
        self.unlogged.drain(..length);

        if !self.has_stdout {
            return;
        }
        let printed = tokio::select! {
            printed = write_stdout(&self.env, Bytes::copy_from_slice(data)) => printed,
            () = linger_after(&self.env, &self.stopped) => Err(Errno::TIMEDOUT),
        };
        if let Err(error) = printed {
            self.has_stdout = false;
            note!("headwater: cannot write to stdout, so output goes only to the log: {error}");
        }
    }
}

async fn linger_after(env: &Env, event: &CancellationToken) {
    event.cancelled().await;
    env.clock.sleep(LINGER).await;
}

async fn write_stdout(env: &Env, mut data: Bytes) -> Result<(), Errno> {
    while !data.is_empty() {
        let attempt = data.clone();
        match env.blocking(move || rustix::io::write(io::stdout(), &attempt)).await {
            Ok(length) => data = data.slice(length..),
            // A job that makes its stdin non-blocking does that to the whole terminal.
            Err(Errno::AGAIN | Errno::INTR) => env.clock.sleep(STDOUT_RETRY).await,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The length of `data` without an unfinished UTF-8 character at its end. Invalid bytes count.
fn length_without_partial_character(data: &[u8]) -> usize {
    for start in data.len().saturating_sub(3)..data.len() {
        if let Err(error) = str::from_utf8(&data[start..])
            && error.error_len().is_none()
        {
            return start + error.valid_up_to();
        }
    }
    data.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_character_is_held_back() {
        let text = "aé€😀é😀€a";
        for end in 0..=text.len() {
            assert_eq!(
                length_without_partial_character(&text.as_bytes()[..end]),
                text.floor_char_boundary(end)
            );
        }
        assert_eq!(length_without_partial_character(b"\xff\x80\x80"), 3);
        assert_eq!(length_without_partial_character(b"\xe2\x82a"), 3);
        assert_eq!(length_without_partial_character(b"\xff\xe2\x82"), 1);
    }
}
