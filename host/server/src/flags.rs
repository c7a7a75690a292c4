//! The `serve` flags that `ServeArgs` and `ServeConfig` lack. Those structs have only public fields, so adding one
//! would break their users. Add new flags here.

use crate::addresses;
use crate::auth_flags::AuthFlags;
use crate::config::{ConfigError, ServeConfig, duration, show_duration, size};
use crate::memory::{self, MemoryLimit};
use crate::peer_rtt::raft_heartbeat;
use crate::tls::TlsFlags;
use clap::{Args, Command, FromArgMatches};
use headwater_node_http::ExtraOptions;
use headwater_node_traces::Endpoint;
use headwater_store::Kind;
use ipnet::IpNet;
use serde::{Serialize, Serializer};
use std::path::PathBuf;
use std::time::Duration;

const S3_WAL_INTERVAL: Duration = Duration::from_millis(50);
/// A read without a lease may wait for one interval and one write, and times out after two seconds.
const MAX_WAL_INTERVAL: Duration = Duration::from_secs(1);

/// Additional flags of `headwater serve`. Field names are the keys of `--dump-config`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct ExtraFlags {
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) tls: TlsFlags,
    /// File containing a second cluster secret, which is accepted but not sent. For rotating the secret by
    /// rolling restarts.
    #[arg(long, env = "HEADWATER_SECONDARY_SECRET_FILE", value_name = "FILE")]
    pub(crate) secondary_secret_file: Option<PathBuf>,
    /// Longest round trip between nodes, up to 400ms. Needed above 150ms, with the same value on every node.
    /// Slows leader failover, and requires an --evict-after of at least 16 times this value.
    #[arg(long, env = "HEADWATER_PEER_RTT", value_name = "TIME", value_parser = duration)]
    #[serde(serialize_with = "optional_duration")]
    pub(crate) peer_rtt: Option<Duration>,
    /// Minimum time between WAL writes unless a batch is full, up to 1s. An idle node writes at once. A higher
    /// value lowers the request cost and raises append latency [default: 50ms on a bucket, otherwise 0s].
    #[arg(long, env = "HEADWATER_WAL_INTERVAL", value_name = "TIME", value_parser = duration)]
    #[serde(serialize_with = "optional_duration")]
    wal_interval: Option<Duration>,
    /// Memory that the node should stay within, at least 128MiB. Sizes its caches and queues; overload gets
    /// 503. `auto` uses the cgroup's limit, if any; `none` sets no limit.
    #[arg(long, env = "HEADWATER_MEMORY_LIMIT", value_name = "SIZE", default_value = "auto")]
    pub memory_limit: MemoryLimit,
    /// Maximum size of a catch-up read response. Clients continue from its Stream-Next-Offset. Responses are
    /// streamed, so a higher value does not buffer more data.
    #[arg(long, env = "HEADWATER_MAX_CATCH_UP", value_name = "SIZE", default_value = "256MiB", value_parser = size)]
    max_catch_up: u64,
    /// Additional base URL that a routing policy can redirect clients to, such as
    /// internal=http://10.0.0.1:4437. Can be repeated.
    #[arg(long, env = "HEADWATER_ADVERTISE_NAMED", value_name = "NAME=URL", value_delimiter = ',', value_parser = addresses::named_address)]
    #[serde(serialize_with = "as_map")]
    pub(crate) advertise_named: Vec<(String, String)>,
    /// Address or network of a proxy whose X-Forwarded-For header gives routing policies the client address.
    /// Can be repeated.
    #[arg(long, env = "HEADWATER_TRUSTED_PROXY", value_name = "CIDR", value_delimiter = ',', value_parser = addresses::network)]
    #[serde(serialize_with = "as_strings")]
    trusted_proxy: Vec<IpNet>,
    /// URL of an OpenTelemetry collector that accepts OTLP/HTTP, such as http://localhost:4318. Turns on traces.
    #[arg(long, env = "HEADWATER_OTLP_ENDPOINT", value_name = "URL")]
    #[serde(serialize_with = "optional_endpoint")]
    pub(crate) otlp_endpoint: Option<Endpoint>,
    /// Share of requests to trace, from 0 to 1. A request with a traceparent header follows its sampled flag.
    #[arg(long, env = "HEADWATER_OTLP_SAMPLE_RATIO", value_name = "RATIO", default_value = "1", value_parser = ratio)]
    pub(crate) otlp_sample_ratio: f64,
    #[command(flatten)]
    #[serde(flatten)]
    pub(crate) access: AuthFlags,
}

impl ExtraFlags {
    /// Parses flags such as `["--peer-rtt", "300ms"]`. Ignores environment variables.
    pub fn parse(flags: &[&str]) -> Result<ExtraFlags, ConfigError> {
        ExtraFlags::augment_args(Command::new("serve").no_binary_name(true))
            .mut_args(|arg| arg.env(None))
            .try_get_matches_from(flags)
            .and_then(|matches| ExtraFlags::from_arg_matches(&matches))
            .map_err(|error| ConfigError(error.to_string()))
    }

    /// Validates value ranges and combinations with `config`.
    pub fn check(&self, config: &ServeConfig) -> Result<(), ConfigError> {
        raft_heartbeat(config.evict_after, self.peer_rtt)?;
        addresses::by_name(&self.advertise_named)?;
        self.tls.check(config)?;
        if self.secondary_secret_file.is_some() && config.cluster_secret_file.is_none() {
            return Err(ConfigError("--secondary-secret-file requires --cluster-secret-file".to_owned()));
        }
        self.access.check(config)?;
        if self.wal_interval > Some(MAX_WAL_INTERVAL) {
            return Err(ConfigError(format!(
                "--wal-interval must be at most {}",
                show_duration(MAX_WAL_INTERVAL)
            )));
        }
        if self.max_catch_up == 0 {
            return Err(ConfigError("--max-catch-up must be greater than 0".to_owned()));
        }
        Ok(())
    }

    pub(crate) fn wal_interval(&self, store: Kind) -> Duration {
        self.wal_interval.unwrap_or(if store == Kind::S3 { S3_WAL_INTERVAL } else { Duration::ZERO })
    }

    pub(crate) fn frontend(&self) -> ExtraOptions {
        ExtraOptions {
            https: self.tls.is_https(),
            max_catch_up: self.max_catch_up,
            trusted_proxies: self.trusted_proxy.clone(),
            memory: memory::frontend_options(self.memory_limit.budget()),
            cors_origins: self.access.cors_origins(),
        }
    }
}

impl Default for ExtraFlags {
    fn default() -> ExtraFlags {
        ExtraFlags::parse(&[]).expect("no flag is required")
    }
}

fn optional_duration<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    duration.map(show_duration).serialize(serializer)
}

fn ratio(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).ok_or("expected a number from 0 to 1")
}

fn optional_endpoint<S: Serializer>(endpoint: &Option<Endpoint>, serializer: S) -> Result<S::Ok, S::Error> {
    endpoint.as_ref().map(Endpoint::to_string).serialize(serializer)
}

fn as_map<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().cloned())
}

fn as_strings<S: Serializer>(networks: &[IpNet], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(networks.iter().map(IpNet::to_string))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::NodeId;

    #[test]
    fn defaults_match_the_frontend() {
        assert_eq!(ExtraFlags::default().frontend(), ExtraOptions::default());
    }

    #[test]
    fn invalid_values_name_the_flag() {
        let config = ServeConfig::local(NodeId(1), "/data", "memory://");
        for flag in [
            ["--max-catch-up", "0"],
            ["--max-catch-up", "lots"],
            ["--otlp-endpoint", "localhost:4318"],
            ["--otlp-sample-ratio", "1.5"],
            ["--otlp-sample-ratio", "NaN"],
            ["--peer-rtt", "1s"],
            ["--wal-interval", "2s"],
        ] {
            let error = ExtraFlags::parse(&flag).and_then(|flags| flags.check(&config)).unwrap_err();
            assert!(error.0.contains(flag[0]), "{error}");
        }
    }
}
