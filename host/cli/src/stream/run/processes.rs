//! Finds the descendants of this process, whatever their process group or session.

use rustix::process::{Pid, getpid, test_kill_process};
use std::collections::HashMap;

/// Keeps a process among the descendants when its parent exits. Only Linux can do that.
pub(crate) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// The descendants that can be signalled, parents first. Leaves out `excluded` and their descendants.
///
/// Those of `known` that have become orphans count as children, also where they cannot be adopted.
pub(crate) fn descendants(excluded: &[Pid], known: &[Pid]) -> Vec<Process> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    let processes = if cfg!(target_os = "linux") { list_from_proc() } else { list_from_ps() };
    for mut process in processes {
        if process.parent.is_init() && known.contains(&process.id) {
            process.parent = getpid();
        }
        if !excluded.contains(&process.id) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let mut found = Vec::new();
    let mut pending = children.remove(&getpid()).unwrap_or_default();
    while let Some(process) = pending.pop() {
        pending.extend(children.remove(&process.id).unwrap_or_default());
        if test_kill_process(process.id).is_ok() {
            found.push(process);
        }
    }
    found
}

pub(crate) fn ids(processes: &[Process]) -> Vec<Pid> {
    processes.iter().map(|process| process.id).collect()
}

pub(crate) struct Process {
    pub id: Pid,
    pub parent: Pid,
}

#[allow(clippy::disallowed_methods, reason = "/proc is not on the disk")]
fn list_from_proc() -> Vec<Process> {
    let mut processes = Vec::new();
    let Ok(entries) = std::fs::read_dir("/proc") else { return processes };
    for entry in entries.flatten() {
        if let Some(id) = parse_pid(&entry.file_name().to_string_lossy())
            && let Ok(stat) = std::fs::read(entry.path().join("stat"))
            && let Some(parent) = parse_parent(&String::from_utf8_lossy(&stat))
        {
            processes.push(Process { id, parent });
        }
    }
    processes
}

/// Parses `PID (NAME) STATE PARENT …`, in which the name can contain any character.
fn parse_parent(stat: &str) -> Option<Pid> {
    let (_, fields) = stat.rsplit_once(')')?;
    parse_pid(fields.split_whitespace().nth(1)?)
}

fn list_from_ps() -> Vec<Process> {
    let mut processes = Vec::new();
    let listing = std::process::Command::new("/bin/ps").args(["-A", "-o", "pid=", "-o", "ppid="]).output();
    let Ok(listing) = listing else { return processes };
    for line in String::from_utf8_lossy(&listing.stdout).lines() {
        let pids: Vec<Pid> = line.split_whitespace().filter_map(parse_pid).collect();
        if let [id, parent] = pids[..] {
            processes.push(Process { id, parent });
        }
    }
    processes
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_not_taken_for_the_parent() {
        assert_eq!(parse_parent("12 (a) S 99 (b) R 7 12 12 0"), Pid::from_raw(7));
        assert_eq!(parse_parent("1 (init) S 0 1 1 0"), None);
    }
}
