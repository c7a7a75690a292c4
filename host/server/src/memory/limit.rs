//! The value of `--memory-limit`.

use super::available;
use crate::config::{ConfigError, size};
use headwater_node_env::Env;
use headwater_node_store::MemoryBudget;
use serde::Serialize;
use serde_json::Value;
use std::str::FromStr;

const MIN: u64 = MemoryBudget::MIN_LIMIT;

/// A memory limit. Serialized as a number of bytes or null.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum MemoryLimit {
    /// The limit of the control group, or the RAM of a small machine. Has no effect until it is resolved.
    Auto,
    /// No limit.
    Unlimited,
    /// A number of bytes.
    Bytes(u64),
}

impl MemoryLimit {
    /// Replaces `Auto` with the limit of the control group, or the RAM of a small machine.
    pub fn resolve(self, env: &Env) -> MemoryLimit {
        self.resolve_for(env, 1)
    }

    fn resolve_for(self, env: &Env, nodes: u16) -> MemoryLimit {
        match self {
            MemoryLimit::Auto => {
                available::limit(env, nodes).map_or(MemoryLimit::Unlimited, MemoryLimit::Bytes)
            }
            explicit => explicit,
        }
    }

    /// The value in `--dump-config`. A file omits a null, which selects `auto`.
    pub(crate) fn dump(self, env: &Env) -> Value {
        match self.resolve(env) {
            MemoryLimit::Bytes(bytes) => bytes.max(MIN).into(),
            _ if available::limit(env, 1).is_some() => "none".into(),
            _ => Value::Null,
        }
    }

    /// The budget of a node with this limit.
    pub fn budget(self) -> MemoryBudget {
        match self {
            MemoryLimit::Bytes(bytes) => MemoryBudget::new(bytes),
            MemoryLimit::Auto | MemoryLimit::Unlimited => MemoryBudget::default(),
        }
    }

    /// The flag value for each of `nodes` that share this limit.
    pub fn per_node(self, env: &Env, nodes: u16) -> Result<String, ConfigError> {
        let MemoryLimit::Bytes(total) = self.resolve_for(env, nodes) else { return Ok("none".to_owned()) };
        let share = total / u64::from(nodes);
        if share < MIN && self != MemoryLimit::Auto {
            let needed = (MIN >> 20) * u64::from(nodes);
            return Err(ConfigError(format!(
                "--memory-limit must be at least {needed}MiB for {nodes} nodes"
            )));
        }
        Ok(share.max(MIN).to_string())
    }
}

impl FromStr for MemoryLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<MemoryLimit, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Ok(MemoryLimit::Auto),
            "none" => Ok(MemoryLimit::Unlimited),
            _ => match size(text)? {
                bytes @ MIN.. => Ok(MemoryLimit::Bytes(bytes)),
                _ => Err(format!("must be at least {}MiB, or `auto` or `none`", MIN >> 20)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn parses_sizes_and_keywords() {
        assert_eq!("128Mi".parse(), Ok(MemoryLimit::Bytes(MIN)));
        assert_eq!("None".parse(), Ok(MemoryLimit::Unlimited));
        for low in ["0", "256", "127MiB"] {
            assert!(low.parse::<MemoryLimit>().unwrap_err().contains("at least 128MiB"));
        }
    }

    #[tokio::test]
    async fn only_auto_follows_the_ram() {
        let env = headwater_node_env::sim::World::new(1).env("n1");
        env.disk.create_dir_all(Path::new("/proc")).unwrap();
        env.disk.write_atomic(Path::new("/proc/meminfo"), b"MemTotal:  524288 kB\n").unwrap();
        assert_eq!(MemoryLimit::Auto.resolve(&env), MemoryLimit::Bytes(512 << 20));
        assert_eq!(MemoryLimit::Auto.dump(&env), 512 << 20);
        assert_eq!(MemoryLimit::Unlimited.dump(&env), "none");
        assert_eq!(MemoryLimit::Bytes(1 << 30).resolve(&env), MemoryLimit::Bytes(1 << 30));
    }

    #[tokio::test]
    async fn nodes_share_the_flag_or_else_the_cgroup_limit() {
        let env = headwater_node_env::sim::World::new(1).env("n1");
        assert_eq!(MemoryLimit::Auto.per_node(&env, 3).unwrap(), "none");
        assert_eq!(
            [MemoryLimit::Auto, MemoryLimit::Unlimited].map(|it| it.dump(&env)),
            [Value::Null, Value::Null]
        );
        for (path, text) in [("/proc/self/cgroup", "0::/"), ("/sys/fs/cgroup/memory.max", "900000000")] {
            let path = Path::new(path);
            env.disk.create_dir_all(path.parent().unwrap()).unwrap();
            env.disk.write_atomic(path, text.as_bytes()).unwrap();
        }
        assert_eq!(MemoryLimit::Auto.dump(&env), 900_000_000);
        assert_eq!(MemoryLimit::Unlimited.dump(&env), "none", "a file without the key would get the limit");
        assert_eq!(MemoryLimit::Auto.per_node(&env, 3).unwrap(), "300000000");
        assert_eq!(MemoryLimit::Auto.per_node(&env, 50).unwrap(), MIN.to_string());
        assert_eq!(MemoryLimit::Unlimited.per_node(&env, 3).unwrap(), "none");
        assert_eq!(MemoryLimit::Bytes(600_000_000).per_node(&env, 3).unwrap(), "200000000");
        assert!(MemoryLimit::Bytes(MIN).per_node(&env, 3).unwrap_err().0.contains("384MiB"));
    }
}
