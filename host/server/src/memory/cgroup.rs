//! Reads the memory limit of this process's control group, version 1 or 2.

use headwater_env::Env;
use std::path::Path;

/// Version 1 reports the absence of a limit as a number near `i64::MAX`.
const UNLIMITED: u64 = 1 << 60;

/// The lowest limit of the group and its ancestors.
pub fn limit(env: &Env) -> Option<u64> {
    lowest_limit(|path| Some(String::from_utf8_lossy(&env.disk.read(path).ok()?).into_owned()))
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut lowest = UNLIMITED;
    for line in read(Path::new("/proc/self/cgroup"))?.lines() {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files): (_, &[_]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        // The last ancestor is the mount point, where a container sees its own group.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let dir = Path::new(mount).join(ancestor);
            let limits = files.iter().filter_map(|file| read(&dir.join(file))?.trim().parse().ok());
            lowest = limits.fold(lowest, u64::min);
        }
    }
    (lowest < UNLIMITED).then_some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        lowest_limit(|path| {
            let Ok(path) = path.strip_prefix("/sys/fs/cgroup") else { return Some(groups.to_owned()) };
            files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n"))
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
        for file in ["memory/docker/1/memory.limit_in_bytes", "memory/memory.limit_in_bytes"] {
            let files = [(file, "500"), ("memory/other/memory.limit_in_bytes", "1")];
            assert_eq!(limit_of(groups, &files), Some(500));
        }
    }

    #[test]
    fn unlimited_and_missing_groups_have_no_limit() {
        assert_eq!(limit_of("0::/\n", &[("memory.max", "max")]), None);
        assert_eq!(
            limit_of("4:memory:/\n", &[("memory/memory.limit_in_bytes", "9223372036854771712")]),
            None
        );
        assert_eq!(lowest_limit(|_| None), None);
    }
}
