//! Finds the limit that `--memory-limit auto` stands for.

use super::cgroup;
use headwater_node_env::Env;
use std::path::Path;

/// Returns the text of a file, if it can be read.
pub(crate) type Files<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// A node without a limit sizes its caches and queues as for this one.
const PLANNED_WITHOUT_LIMIT: u64 = 2 << 30;

/// The memory that `nodes` in this control group have together, or `None` if they need no limit.
pub(crate) fn limit(env: &Env, nodes: u16) -> Option<u64> {
    detect(&|path| read_text(env, path), nodes)
}

pub(crate) fn read_text(env: &Env, path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&env.disk.read(path).ok()?).into_owned())
}

fn detect(read: Files, nodes: u16) -> Option<u64> {
    match (cgroup::limit(read), ram(read)) {
        (Some(limit), Some(ram)) => Some(limit.min(ram)),
        (Some(limit), None) => Some(limit),
        // A large machine is probably shared, so the caches must not grow with its RAM.
        (None, Some(ram)) if ram < PLANNED_WITHOUT_LIMIT * u64::from(nodes) => Some(ram),
        (None, _) => None,
    }
}

fn ram(read: Files) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = total.split_whitespace().next()?.parse().ok()?;
    // Some sandboxes report 0.
    (kibibytes > 0).then_some(kibibytes.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_store::MemoryBudget;

    /// All sizes are in MiB.
    fn limit_of(cgroup: Option<u64>, ram: Option<u64>, nodes: u16) -> Option<u64> {
        let read = |path: &Path| match path.to_str()? {
            "/proc/self/cgroup" => cgroup.and(Some("0::/\n".to_owned())),
            "/sys/fs/cgroup/memory.max" => Some((cgroup? << 20).to_string()),
            "/proc/meminfo" => Some(format!("MemTotal:     {} kB\nMemFree:  1 kB\n", ram? << 10)),
            _ => None,
        };
        detect(&read, nodes).map(|bytes| bytes >> 20)
    }

    #[test]
    fn a_cgroup_limit_is_capped_at_the_ram() {
        assert_eq!(limit_of(Some(512), Some(24_000), 1), Some(512));
        assert_eq!(limit_of(Some(8_192), Some(24_000), 1), Some(8_192));
        assert_eq!(limit_of(Some(4_096), Some(970), 1), Some(970));
        assert_eq!(limit_of(Some(64_000), Some(24_000), 1), Some(24_000));
    }

    #[test]
    fn without_a_cgroup_only_a_small_machine_has_a_limit() {
        assert_eq!(limit_of(None, Some(460), 1), Some(460));
        assert_eq!(limit_of(None, Some(2_047), 1), Some(2_047));
        assert_eq!(limit_of(None, Some(2_048), 1), None);
        assert_eq!(limit_of(None, Some(24_000), 1), None);
    }

    #[test]
    fn several_nodes_do_not_plan_with_more_than_the_ram() {
        assert_eq!(limit_of(None, Some(4_000), 3), Some(4_000));
        assert_eq!(limit_of(None, Some(8_000), 3), None);
    }

    #[test]
    fn unknown_ram_sets_no_limit() {
        for ram in [None, Some(0)] {
            assert_eq!(limit_of(Some(512), ram, 1), Some(512));
            assert_eq!(limit_of(None, ram, 1), None);
        }
    }

    #[test]
    fn the_threshold_is_what_an_unlimited_node_plans_with() {
        let planned = MemoryBudget::new(PLANNED_WITHOUT_LIMIT);
        assert_eq!(planned.block_cache(), MemoryBudget::default().block_cache());
    }
}
