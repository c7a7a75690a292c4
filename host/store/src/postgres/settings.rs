//! Turns a `postgres://` URL and the `PG*` variables into settings, by the conventions of libpq.

use super::password::Password;
use super::tls::Tls;
use super::url::{self, FORM};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode};

const DEFAULT_PORT: u16 = 5432;
/// PostgreSQL truncates longer names.
const MAX_NAME_BYTES: usize = 63;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time before the first keepalive, and the time for which data may remain unacknowledged.
const TCP_TIMEOUT: Duration = Duration::from_secs(20);

/// Has no `Debug`, because it may hold the password.
pub(super) struct Settings {
    /// Never empty. Any of them may be the primary.
    pub endpoints: Vec<Endpoint>,
    pub user: String,
    pub database: String,
    /// Set if the URL has `table=SCHEMA.NAME`.
    pub schema: Option<String>,
    pub table: String,
    /// Why a missing table may be elsewhere, so that none is created.
    pub location_doubt: Option<&'static str>,
    pub password: Password,
    pub tls: Tls,
    pub connect_timeout: Duration,
    /// The operator has declared that the storage makes commits durable without `fsync`.
    pub allows_fsync_off: bool,
    /// What all endpoints have in common.
    config: Config,
}

pub(super) struct Endpoint {
    /// A name, an address, or the directory of a Unix socket.
    pub host: String,
    /// Replaces the lookup of `host`.
    address: Option<IpAddr>,
    pub port: u16,
}

impl Endpoint {
    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/')
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The parts of a URL, and the variables that stand in for missing ones.
struct Source<'a> {
    parts: BTreeMap<&'a str, String>,
    variables: &'a BTreeMap<String, String>,
}

impl Source<'_> {
    fn part(&self, part: &str) -> Option<&str> {
        self.parts.get(part).map(String::as_str)
    }

    fn variable(&self, name: &str) -> Option<&str> {
        // Values that come from files often end with a line break.
        Some(self.variables.get(name)?.trim_end_matches(['\r', '\n'])).filter(|value| !value.is_empty())
    }

    fn get(&self, part: &str, variable: &str) -> Option<&str> {
        self.part(part).or_else(|| self.variable(variable))
    }

    fn require(&self, what: &str, part: &str, variable: &str) -> Result<&str, String> {
        self.get(part, variable).ok_or_else(|| format!("missing {what}: {FORM}, or {variable}"))
    }

    /// In libpq, 0 selects a default.
    fn number(&self, part: &str) -> Result<Option<u32>, String> {
        let number = self.part(part).map(str::parse).transpose();
        Ok(number.map_err(|_| format!("`{part}` must be a whole number"))?.filter(|number| *number > 0))
    }

    fn seconds(&self, part: &str, default: Duration) -> Result<Duration, String> {
        Ok(self.number(part)?.map_or(default, |seconds| Duration::from_secs(seconds.into())))
    }

    fn endpoints(&self) -> Result<Vec<Endpoint>, String> {
        let addresses = self.part("hostaddr").map(|list| Vec::from_iter(list.split(',')));
        let hosts =
            self.require("host", "host", "PGHOST").or_else(|error| self.part("hostaddr").ok_or(error))?;
        let hosts = Vec::from_iter(hosts.split(','));
        let ports = Vec::from_iter(self.get("port", "PGPORT").unwrap_or_default().split(','));
        if ![1, hosts.len()].contains(&ports.len())
            || addresses.as_ref().is_some_and(|it| it.len() != hosts.len())
        {
            return Err("give one port, or one for each host, and any hostaddr for each host".into());
        }
        let endpoint = |(n, host): (usize, &&str)| {
            let port = match ports[n % ports.len()] {
                "" => DEFAULT_PORT,
                port => port.parse().map_err(|_| "the port (or PGPORT) must be a number up to 65535")?,
            };
            let address = addresses.as_ref().map(|it| it[n].parse()).transpose();
            let address = address.map_err(|_| "`hostaddr` must be an IP address")?;
            match host.trim() {
                "" => Err(format!("the list of hosts has an empty entry: {FORM}")),
                host => Ok(Endpoint { host: host.to_owned(), address, port }),
            }
        };
        hosts.iter().enumerate().map(endpoint).collect()
    }

    /// A URL without a host leaves the location to the variables. Beside any other, they may be meant for another
    /// program.
    fn location_doubt(&self) -> Option<&'static str> {
        let names_host = self.part("host").or(self.part("hostaddr")).is_some();
        let has_other_port = self.variable("PGPORT").is_some_and(|port| port.parse() != Ok(DEFAULT_PORT));
        if self.part("dbname").is_none() && (names_host || self.variable("PGDATABASE").is_none()) {
            Some("the store URL does not name the database")
        } else if names_host && self.part("port").is_none() && has_other_port {
            Some("PGPORT has chosen the port")
        } else {
            None
        }
    }

    fn config(&self) -> Result<Config, String> {
        let mut config = Config::new();
        let name = self.get("application_name", "PGAPPNAME").or(self.part("fallback_application_name"));
        let user_timeout = self.number("tcp_user_timeout")?.map(|ms| Duration::from_millis(ms.into()));
        config
            .application_name(name.unwrap_or("headwater"))
            .channel_binding(match self.get("channel_binding", "PGCHANNELBINDING") {
                None | Some("prefer") => ChannelBinding::Prefer,
                Some("require") => ChannelBinding::Require,
                Some("disable") => ChannelBinding::Disable,
                Some(_) => return Err("channel_binding must be disable, prefer or require".into()),
            })
            .keepalives(self.part("keepalives") != Some("0"))
            .keepalives_idle(self.seconds("keepalives_idle", TCP_TIMEOUT)?)
            .keepalives_interval(self.seconds("keepalives_interval", CONNECT_TIMEOUT)?)
            .tcp_user_timeout(user_timeout.unwrap_or(TCP_TIMEOUT));
        if let Some(count) = self.number("keepalives_count")? {
            config.keepalives_retries(count);
        }
        // Releases ignored PGOPTIONS, and a `search_path` in it would select another table.
        if let Some(options) = self.part("options") {
            config.options(options);
        }
        Ok(config)
    }
}

impl Settings {
    /// The URL takes precedence over the variables. It must have passed [`url::check_no_secrets`].
    pub(super) fn parse(url: &str, variables: &BTreeMap<String, String>) -> Result<Settings, String> {
        let source = Source { parts: url::parts(url)?, variables };
        let endpoints = source.endpoints()?;
        let config = source.config()?;
        let password = match (source.variable("PGPASSWORD"), source.get("passfile", "PGPASSFILE")) {
            (Some(password), _) => Password::Given(password.to_owned()),
            (None, Some(file)) => Password::File(PathBuf::from(file)),
            (None, None) => {
                Password::DefaultFile(source.variable("HOME").map(|home| Path::new(home).join(".pgpass")))
            }
        };

        let mut tls = match endpoints.iter().all(Endpoint::is_socket) {
            true => Tls::new(Some("disable"), None),
            false => Tls::new(source.get("sslmode", "PGSSLMODE"), source.get("sslrootcert", "PGSSLROOTCERT")),
        }?;
        tls.binds_channel = config.get_channel_binding() == ChannelBinding::Require;
        if let Some(cert) = source.get("sslcert", "PGSSLCERT").filter(|_| tls.mode != SslMode::Disable) {
            tls.identity = Some((cert.into(), source.get("sslkey", "PGSSLKEY").unwrap_or(cert).into()));
        }

        let user =
            source.require("user", "user", "PGUSER").or_else(|error| source.variable("USER").ok_or(error))?;
        let (schema, table) = split_table(source.part("table").unwrap_or("headwater"))?;
        Ok(Settings {
            endpoints,
            user: user.to_owned(),
            database: source.get("dbname", "PGDATABASE").unwrap_or(user).to_owned(),
            schema: schema.map(str::to_owned),
            table: table.to_owned(),
            location_doubt: source.location_doubt(),
            password,
            tls,
            connect_timeout: source.seconds("connect_timeout", CONNECT_TIMEOUT)?,
            allows_fsync_off: match source.part("allow_fsync_off") {
                None | Some("false") => false,
                Some("true") => true,
                Some(_) => return Err("`allow_fsync_off` must be true or false".into()),
            },
            config,
        })
    }

    /// The driver's settings for one endpoint, without the password.
    pub(super) fn config(&self, endpoint: &Endpoint) -> Config {
        let mut config = self.config.clone();
        config.host(&endpoint.host).port(endpoint.port).user(&self.user).dbname(&self.database);
        config.ssl_mode(if endpoint.is_socket() { SslMode::Disable } else { self.tls.mode });
        if let Some(address) = endpoint.address {
            config.hostaddr(address);
        }
        config
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints = Vec::from_iter(self.endpoints.iter().map(Endpoint::to_string));
        write!(f, "PostgreSQL database {} at {}", self.database, endpoints.join(","))
    }
}

fn split_table(name: &str) -> Result<(Option<&str>, &str), String> {
    let is_valid = |part: &str| {
        (1..=MAX_NAME_BYTES).contains(&part.len())
            && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
    };
    if !name.splitn(2, '.').all(is_valid) {
        return Err(format!(
            "table must be NAME or SCHEMA.NAME, each of up to {MAX_NAME_BYTES} lowercase letters, digits, _ and -"
        ));
    }
    Ok(name.split_once('.').map_or((None, name), |(schema, table)| (Some(schema), table)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
        url::check_no_secrets(url)?;
        Settings::parse(url, &variables.iter().map(|&(name, value)| (name.into(), value.into())).collect())
    }

    #[test]
    fn the_url_takes_precedence_over_variables() {
        let variables = [("PGHOST", "other"), ("PGPORT", "7\n"), ("PGUSER", "you"), ("PGDATABASE", "yours")];
        for (url, expected) in [
            ("postgres://me@db:1/mine", "me mine at db:1 .headwater"),
            ("postgresql://", "you yours at other:7 .headwater"),
            ("postgresql://me@/mine", "me mine at other:7 .headwater"),
            ("postgres://me%40a@[::1]/my%20db/?table=a.b-c", "me@a my db at ::1:7 a.b-c"),
            ("postgres:///mine?host=/run/a+b&user=me&port=2", "me mine at /run/a+b:2 .headwater"),
            ("postgres://%2Frun%2Fdb/mine", "you mine at /run/db:7 .headwater"),
            ("postgres://a:1,[::1]:2,c?dbname=mine", "you mine at a:1,::1:2,c:5432 .headwater"),
            ("postgres://?host=a,b&port=3", "you yours at a:3,b:3 .headwater"),
        ] {
            let settings = parse(url, &variables).unwrap();
            let schema = settings.schema.as_deref().unwrap_or_default();
            let found = format!("{} {settings} {schema}.{}", settings.user, settings.table);
            assert_eq!(found.replace("PostgreSQL database ", ""), expected);
        }
    }

    #[test]
    fn a_location_is_doubted_if_a_default_or_a_stray_variable_has_chosen_it() {
        for (url, variable, is_doubted) in [
            ("postgres://me@db/mine", ("PGDATABASE", "yours"), false),
            ("postgres://me@db/mine", ("PGPORT", "5432"), false),
            ("postgres://me@db:1/mine", ("PGPORT", "7"), false),
            ("postgres://", ("PGDATABASE", "yours"), false),
            ("postgres:///mine", ("PGPORT", "7"), false),
            ("postgres://me@db/mine", ("PGPORT", "7"), true),
            ("postgres://me@db", ("PGDATABASE", "yours"), true),
            ("postgres://me@db", ("PGPORT", "5432"), true),
            ("postgres://", ("PGPORT", "5432"), true),
        ] {
            let settings = parse(url, &[("PGHOST", "other"), ("PGUSER", "you"), variable]).unwrap();
            assert_eq!(settings.location_doubt.is_some(), is_doubted, "{url} with {variable:?}");
        }
    }

    #[test]
    fn the_strings_of_managed_services_are_accepted() {
        for query in [
            "sslmode=require&channel_binding=require&options=endpoint%3Dep-1",
            "target_session_attrs=read-write&connect_timeout=10&load_balance_hosts=random",
            "sslmode=verify-full&sslrootcert=system&sslcert=/a.crt&sslkey=/a.key&gssencmode=disable",
            "ssl=true&pgbouncer=true&keepalives=1&keepalives_idle=30&keepalives_count=3&tcp_user_timeout=0",
            "sslmode=allow&hostaddr=192.0.2.1&client_encoding=utf8&fallback_application_name=app",
        ] {
            let settings = parse(&format!("postgresql://me@db?{query}"), &[]);
            assert_eq!(settings.map(|it| it.database).as_deref(), Ok("me"), "{query}");
        }
    }

    #[test]
    fn invalid_urls_get_a_remedy_and_are_not_quoted() {
        for (url, remedy) in [
            ("postgres://me:hunter2@db/mine", "PGPASSWORD"),
            ("postgres://me:hun/ter?2@db/mine", "PGPASSWORD"),
            ("postgres://me@db/mine?table=a&password=hunter2", "PGPASSWORD"),
            ("postgres://me@db/mine?pwd=hunter2", "unsupported parameter `pwd`; use table, sslmode"),
            ("postgres://db/mine", "PGUSER"),
            ("postgres://me@/mine", "PGHOST"),
            ("postgres://me@a,,b/mine", "empty entry"),
            ("postgres://me@a,b,c/mine?port=1,2", "one for each host"),
            ("postgres://me@db/mine?target_session_attrs=standby", "read-write or primary"),
            ("postgres://me@db/mine?gssencmode=require", "disable or prefer"),
            ("postgres://me@db/mine?connect_timeout=5s", "whole number"),
            ("postgres://me@db/mine/prefix", "?table=NAME"),
            ("postgres://me@db/mine?table=a&table=b", "exactly one value"),
            ("postgres://me@db/mine?table=", "exactly one value"),
            ("postgres://me@db/mine?table=a%22b", "SCHEMA.NAME"),
            ("postgres://me@db/mine?table=a.b.c", "SCHEMA.NAME"),
            ("postgres://me@db/mine?sslmode=on", "verify-full"),
            ("postgres://me@db/mine?sslmode=verify-ca", "sslrootcert"),
        ] {
            let error = parse(url, &[]).err().unwrap();
            assert!(error.contains(remedy) && !error.contains("hun"), "{url}: {error}");
        }
    }
}
