//! Passes one signal down the processes of a job, each of which gets it once.
//!
//! Wrappers such as `npm run` forward a signal, many programs skip their cleanup at a second one, and a server stops
//! its own workers. So the command gets it first, and any other process when its parent has exited. At a deadline,
//! the rest get it, because a shell that waits for a program neither forwards a signal nor exits.

use super::processes::Process;
use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, kill_process};
use std::collections::HashSet;
use std::time::Duration;

pub struct Delivery {
    signal: Signal,
    /// Whether the signal came to the whole process group, whose members then have it already.
    has_reached_group: bool,
    deadline: Duration,
    served: HashSet<Pid>,
}

impl Delivery {
    pub fn new(signal: Signal, has_reached_group: bool, deadline: Duration) -> Delivery {
        Delivery { signal, has_reached_group, deadline, served: HashSet::new() }
    }

    /// Signals the processes whose turn it is, and returns whether that was all of them.
    ///
    /// `command` is `None` once it has exited.
    pub fn advance(&mut self, processes: &[Process], command: Option<Pid>, now: Duration) -> bool {
        let is_due = now >= self.deadline;
        for process in processes {
            let is_next = match command {
                Some(command) => process.id == command,
                None => process.parent == getpid(),
            };
            if (is_next || is_due) && self.served.insert(process.id) {
                send_signal(process.id, self.signal, self.has_reached_group);
            }
        }
        is_due
    }
}

/// Signals a process, unless it has received the signal with the process group.
pub fn send_signal(pid: Pid, signal: Signal, has_reached_group: bool) {
    if has_reached_group && getpgid(Some(pid)) == Ok(getpgrp()) {
        return;
    }
    // The process may have exited meanwhile.
    let _ = kill_process(pid, signal);
}
