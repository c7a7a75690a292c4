//! Passes one signal down the processes of a job, each of which gets it once.
//!
//! Wrappers such as `npm run` forward a signal, many programs skip their cleanup at a second one, and a server stops
//! its own workers. So the command gets it first, and any other process when its parent has exited. At a deadline,
//! the rest get it, because a shell that waits for a program neither forwards a signal nor exits.
//!
//! A process that starts after the signal is probably a cleanup, which the signal would end. It gets the signal only
//! after the whole grace period. If the deadline has spared one, its successors get the signal a grace period later,
//! because it may be a step of a loop that nothing else would end.

use super::processes::Process;
use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, kill_process};
use std::collections::HashMap;
use std::time::Duration;

pub(crate) struct Delivery {
    signal: Signal,
    /// Whether the signal came to the whole process group, whose members then have it already.
    has_reached_group: bool,
    grace: Duration,
    /// Half of the grace period after the first step.
    deadline: Option<Duration>,
    /// When the last processes get the signal. Known from the deadline on.
    end: Option<Duration>,
    turns: HashMap<Pid, Turn>,
}

/// When a process gets the signal.
enum Turn {
    AfterParent,
    At(Duration),
    Served,
}

impl Delivery {
    pub(crate) fn new(signal: Signal, has_reached_group: bool, grace: Duration) -> Delivery {
        Delivery { signal, has_reached_group, grace, deadline: None, end: None, turns: HashMap::new() }
    }

    /// Signals the processes whose turn it is, and returns whether the delivery is complete.
    ///
    /// `command` is `None` once it has exited.
    pub(crate) fn advance(&mut self, processes: &[Process], command: Option<Pid>, now: Duration) -> bool {
        for pid in self.take_due(processes, command, now) {
            send_signal(pid, self.signal, self.has_reached_group);
        }
        self.is_complete(now)
    }

    fn take_due(&mut self, processes: &[Process], command: Option<Pid>, now: Duration) -> Vec<Pid> {
        if self.deadline.is_none() {
            self.turns.extend(processes.iter().map(|process| (process.id, Turn::AfterParent)));
        }
        let deadline = *self.deadline.get_or_insert(now + self.grace / 2);
        let latest = deadline + self.grace;

        let mut due = Vec::new();
        let mut has_spared = false;
        for process in processes {
            let is_next = match command {
                Some(command) => process.id == command,
                None => process.parent == getpid(),
            };
            let turn = self.turns.entry(process.id).or_insert(Turn::At(latest.min(now + self.grace)));
            let is_due = match *turn {
                Turn::AfterParent => is_next || now >= deadline,
                Turn::At(time) => now >= time,
                Turn::Served => continue,
            };
            if is_due {
                *turn = Turn::Served;
                due.push(process.id);
            } else {
                has_spared = true;
            }
        }

        if now >= deadline {
            self.end.get_or_insert(if has_spared { latest } else { now });
        }
        due
    }

    fn is_complete(&self, now: Duration) -> bool {
        self.end.is_some_and(|end| now >= end)
    }
}

/// Signals a process, unless it has received the signal with the process group.
pub(crate) fn send_signal(pid: Pid, signal: Signal, has_reached_group: bool) {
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
            if delivery.is_complete(now) {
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
            assert_eq!(signals, (vec![(2, 0), (3, 11), (4, 14), (5, 15)], 15));
        }
    }

    #[test]
    fn a_cleanup_that_starts_after_the_deadline_is_left_alone() {
        assert_eq!(stop(&[(3, 0), (4, 6)], 60), (vec![(2, 0), (3, 5)], 5));
    }
}
