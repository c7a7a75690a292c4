//! Passes one signal down the processes of a job, each of which gets it once.
//!
//! Wrappers such as `npm run` forward a signal, many programs skip their cleanup at a second one, and a server stops
//! its own workers. So the command gets it first, and any other process when its parent has exited. At a deadline,
//! the rest get it, because a shell that waits for a program neither forwards a signal nor exits.
//!
//! A process that starts after the signal is probably a cleanup, which the signal would end. It gets the signal only
//! after the whole grace period, and not at all if it starts after the deadline.

use super::processes::Process;
use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, kill_process};
use std::collections::HashMap;
use std::time::Duration;

pub struct Delivery {
    signal: Signal,
    /// Whether the signal came to the whole process group, whose members then have it already.
    has_reached_group: bool,
    grace: Duration,
    /// Half of the grace period after the first step.
    deadline: Option<Duration>,
    turns: HashMap<Pid, Turn>,
}

/// When a process gets the signal.
enum Turn {
    AfterParent,
    At(Duration),
    Served,
}

impl Delivery {
    pub fn new(signal: Signal, has_reached_group: bool, grace: Duration) -> Delivery {
        Delivery { signal, has_reached_group, grace, deadline: None, turns: HashMap::new() }
    }

    /// Signals the processes whose turn it is, and returns whether the delivery is complete.
    ///
    /// `command` is `None` once it has exited.
    pub fn advance(&mut self, processes: &[Process], command: Option<Pid>, now: Duration) -> bool {
        for pid in self.take_due(processes, command, now) {
            send_signal(pid, self.signal, self.has_reached_group);
        }
        self.is_complete(processes, now)
    }

    fn take_due(&mut self, processes: &[Process], command: Option<Pid>, now: Duration) -> Vec<Pid> {
        if self.deadline.is_none() {
            self.turns.extend(processes.iter().map(|process| (process.id, Turn::AfterParent)));
        }
        let deadline = *self.deadline.get_or_insert(now + self.grace / 2);

        let mut due = Vec::new();
        for process in processes {
            if now < deadline {
                self.turns.entry(process.id).or_insert(Turn::At(now + self.grace));
            }
            let is_next = match command {
                Some(command) => process.id == command,
                None => process.parent == getpid(),
            };
            let is_due = match self.turns.get(&process.id) {
                Some(Turn::AfterParent) => is_next || now >= deadline,
                Some(Turn::At(time)) => now >= *time,
                Some(Turn::Served) | None => false,
            };
            if is_due {
                self.turns.insert(process.id, Turn::Served);
                due.push(process.id);
            }
        }
        due
    }

    fn is_complete(&self, processes: &[Process], now: Duration) -> bool {
        let is_waiting = |process: &Process| matches!(self.turns.get(&process.id), Some(Turn::At(_)));
        self.deadline.is_some_and(|deadline| now >= deadline) && !processes.iter().any(is_waiting)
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Stops a command, whose id is 2, with a grace period of 10 s. Each child has an id and the second of its start.
    /// Returns the id and the second of each signal, and the second at which the delivery is complete.
    fn stop(children: &[(i32, u64)], command_exits_at: u64) -> (Vec<(i32, u64)>, u64) {
        let pid = |id| Pid::from_raw(id).unwrap();
        let mut delivery = Delivery::new(Signal::TERM, false, Duration::from_secs(10));
        let mut signals = Vec::new();
        for second in 0..60 {
            let command = (second < command_exits_at).then_some(pid(2));
            let parent = command.unwrap_or_else(getpid);
            let mut processes = Vec::from_iter(command.map(|id| Process { id, parent: getpid() }));
            let started = children.iter().filter(|(_, start)| *start <= second);
            processes.extend(started.map(|(id, _)| Process { id: pid(*id), parent }));

            let now = Duration::from_secs(second);
            let due = delivery.take_due(&processes, command, now);
            signals.extend(due.iter().map(|pid| (pid.as_raw_pid(), second)));
            if delivery.is_complete(&processes, now) {
                return (signals, second);
            }
        }
        panic!("the delivery is not complete after {signals:?}");
    }

    #[test]
    fn a_child_is_signalled_after_the_command_or_half_of_the_grace_period() {
        assert_eq!(stop(&[(3, 0)], 2), (vec![(2, 0), (3, 2)], 5));
        assert_eq!(stop(&[(3, 0)], 60), (vec![(2, 0), (3, 5)], 5));
    }

    #[test]
    fn a_process_that_starts_after_the_signal_has_the_whole_grace_period() {
        for command_exits_at in [2, 60] {
            let signals = stop(&[(3, 1), (4, 4), (5, 6)], command_exits_at);
            assert_eq!(signals, (vec![(2, 0), (3, 11), (4, 14)], 14));
        }
    }
}
