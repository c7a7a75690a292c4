//! Reads the memory limit of this process's control group, version 1 or 2, and the memory of its sockets.

use super::available::Files;
use std::path::{Path, PathBuf};

/// Version 1 reports the absence of a limit as a number near `i64::MAX`.
const UNLIMITED: u64 = 1 << 60;

#[derive(Clone, Copy)]
enum Version {
    V1,
    V2,
}

/// Where a hierarchy is visible.
struct Mount<'a> {
    /// The group at the mount point.
    root: &'a str,
    point: &'a str,
}

/// The lowest limit of the group and its ancestors.
///
/// A container usually sees only its own group. Version 1 still reports what the group inherits, but version 2 does not.
pub(crate) fn limit(read: Files) -> Option<u64> {
    let limits = groups(read).into_iter().flat_map(|(version, group)| version.limits(read, &group));
    limits.flatten().filter(|limit| *limit < UNLIMITED).min()
}

/// The statistics of the group that holds this process to `limit`. A roomier group may have the sockets of others.
///
/// Only version 2 counts sockets against the limit.
pub(crate) fn statistics_file(read: Files, limit: u64) -> Option<PathBuf> {
    let is_limiting = |(version, group): &(Version, PathBuf)| {
        matches!(version, Version::V2)
            && version.limits(read, group).into_iter().flatten().any(|it| it <= limit)
    };
    let (_, group) = groups(read).into_iter().find(is_limiting)?;
    Some(group.join("memory.stat"))
}

/// The bytes in the socket buffers of a group, from its [`statistics_file`].
pub(crate) fn socket_memory(read: Files, statistics: &Path) -> Option<u64> {
    read(statistics)?.lines().find_map(|line| line.strip_prefix("sock ")?.parse().ok())
}

/// The directories of this process's groups, each followed by those of its ancestors.
fn groups(read: Files) -> Vec<(Version, PathBuf)> {
    let memberships = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let mut groups = Vec::new();
    for (version, group) in memberships.lines().filter_map(memory_group) {
        let mount = version.mount(&mounts);
        let below_mount =
            Path::new(group).strip_prefix(mount.root).unwrap_or(Path::new(group.trim_start_matches('/')));
        for ancestor in below_mount.ancestors() {
            groups.push((version, Path::new(mount.point).join(ancestor)));
        }
    }
    groups
}

/// Parses a line of `/proc/self/cgroup`. Returns `None` if its hierarchy cannot limit memory.
fn memory_group(line: &str) -> Option<(Version, &str)> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    if controllers.is_empty() {
        Some((Version::V2, group))
    } else if has_memory(controllers) {
        Some((Version::V1, group))
    } else {
        None
    }
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

impl Version {
    /// The last matching mount, which hides earlier ones at its point. Some sandboxes list none.
    fn mount(self, mountinfo: &str) -> Mount<'_> {
        let point = match self {
            Version::V1 => "/sys/fs/cgroup/memory",
            Version::V2 => "/sys/fs/cgroup",
        };
        let mounts: Vec<_> = mountinfo.lines().filter_map(|line| self.parse_mount(line)).collect();
        // A mount elsewhere may show another container's group, so prefer the usual point.
        mounts.into_iter().max_by_key(|mount| mount.point == point).unwrap_or(Mount { root: "/", point })
    }

    fn parse_mount(self, line: &str) -> Option<Mount<'_>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let mount = Mount { root: fields.next()?, point: fields.next()? };
        let is_match = match self {
            Version::V1 => file_system.starts_with("cgroup ") && has_memory(file_system.rsplit(' ').next()?),
            Version::V2 => file_system.starts_with("cgroup2 "),
        };
        is_match.then_some(mount)
    }

    fn limits(self, read: Files, group: &Path) -> [Option<u64>; 2] {
        match self {
            Version::V1 => [number(read, &group.join("memory.limit_in_bytes")), inherited(read, group)],
            Version::V2 => {
                [number(read, &group.join("memory.max")), number(read, &group.join("memory.high"))]
            }
        }
    }
}

fn number(read: Files, file: &Path) -> Option<u64> {
    read(file)?.trim().parse().ok()
}

/// Covers ancestors that are not mounted, such as the task of an ECS container.
fn inherited(read: Files, group: &Path) -> Option<u64> {
    let statistics = read(&group.join("memory.stat"))?;
    statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LIMIT: &str = "9223372036854771712";

    /// Relative names of `files` are below `/sys/fs/cgroup`.
    fn limit_of(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        limit(&|path| {
            if path == Path::new("/proc/self/cgroup") {
                return Some(groups.to_owned());
            }
            let (_, text) = files.iter().find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path)?;
            Some(format!("{text}\n"))
        })
    }

    #[test]
    fn version_2_uses_the_lowest_limit_of_all_ancestors() {
        assert_eq!(limit_of("0::/\n", &[("memory.max", "500")]), Some(500));
        assert_eq!(limit_of("0::/\n", &[("memory.max", "500"), ("memory.high", "400")]), Some(400));
        let files = [("a/b:c/memory.max", "max"), ("a/memory.max", "300"), ("other/memory.max", "1")];
        assert_eq!(limit_of("0::/a/b:c\n", &files), Some(300));
    }

    #[test]
    fn version_1_is_found_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/1\n0::/\n";
        for file in ["memory/docker/1", "memory/docker", "memory"] {
            let file = format!("{file}/memory.limit_in_bytes");
            let files = [(file.as_str(), "500"), ("memory/other/memory.limit_in_bytes", "1")];
            assert_eq!(limit_of(groups, &files), Some(500));
        }
    }

    #[test]
    fn version_1_inherits_from_a_hidden_ancestor_with_and_without_a_namespace() {
        let statistics = "cache 1\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 2\ntotal_rss 3";
        let mount = "40 36 0:36 /ecs/task/app /sys/fs/cgroup/memory ro master:9 - cgroup cgroup rw,memory";
        let mut files = vec![("memory/memory.limit_in_bytes", NO_LIMIT), ("memory/memory.stat", statistics)];
        assert_eq!(limit_of("4:memory:/\n", &files), Some(500));
        assert_eq!(limit_of("4:memory:/ecs/task/app\n", &files), Some(500));
        files.push(("/proc/self/mountinfo", mount));
        assert_eq!(limit_of("4:memory:/ecs/task/app\n", &files), Some(500));
    }

    #[test]
    fn a_group_below_a_mounted_subtree_is_found() {
        let mounts = "30 1 0:9 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n\
                      31 1 0:9 /pod /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n\
                      32 1 0:9 /other /mnt/other rw - cgroup2 cgroup2 rw";
        let files = [
            ("/proc/self/mountinfo", mounts),
            ("memory.max", "500"),
            ("app/memory.max", "300"),
            ("/mnt/other/memory.max", "1"),
        ];
        assert_eq!(limit_of("0::/pod/app\n", &files), Some(300));
        assert_eq!(limit_of("0::/pod/sidecar\n", &files), Some(500));
    }

    #[test]
    fn an_unusual_mount_point_is_found() {
        let mounts = "30 1 0:8 / /cgroup/both rw - cgroup none rw,cpu,memory\n31 1 0:9 / /cgroup/pids rw - cgroup none rw,pids";
        let files = [("/proc/self/mountinfo", mounts), ("/cgroup/both/ecs/memory.limit_in_bytes", "500")];
        assert_eq!(limit_of("3:cpu,memory:/ecs/task\n", &files), Some(500));
    }

    #[test]
    fn malformed_lines_do_not_hide_a_limit() {
        let files = [("/proc/self/mountinfo", "?\n1 - cgroup2 "), ("memory.max", "500"), ("memory.high", "")];
        assert_eq!(limit_of("\n?\n0::/\n", &files), Some(500));
    }

    #[test]
    fn unlimited_and_missing_groups_have_no_limit() {
        assert_eq!(limit_of("0::/\n", &[("memory.max", "max")]), None);
        let statistics = format!("hierarchical_memory_limit {NO_LIMIT}");
        let files = [("memory/memory.limit_in_bytes", NO_LIMIT), ("memory/memory.stat", &statistics)];
        assert_eq!(limit_of("4:memory:/\n", &files), None);
        assert_eq!(limit(&|_| None), None);
    }
}
