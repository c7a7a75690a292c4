//! The defaults that `--single` selects.
//!
//! They replace clap's own before the command line is parsed, so flags and variables override them like any default.

use crate::config::ConfigError;
use crate::secret::Variables;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

const DEFAULT_PORT: u16 = 4437;
const PEER_PORT: u16 = 4637;

/// What the defaults take from outside the command line.
#[derive(Debug, Default)]
pub struct Platform {
    /// The secrets in variables.
    pub secrets: Variables,
    /// The variable `PORT`.
    pub port: Option<String>,
    /// The address at which other containers reach this one, if the platform names it.
    pub private_ip: Option<IpAddr>,
    /// The default of `--data`.
    pub data: String,
}

impl Platform {
    /// The default port of the client listener.
    pub fn client_port(&self) -> Result<u16, ConfigError> {
        match self.port.as_deref().map(str::trim) {
            None | Some("") => Ok(DEFAULT_PORT),
            Some(text) => text.parse().map_err(|_| {
                ConfigError(format!(
                    "invalid PORT {text:?}: expected a port number; correct it, or set --listen"
                ))
            }),
        }
    }
}

/// Default values, by the id of their flag.
#[derive(Debug)]
pub struct SingleDefaults(Vec<(&'static str, String)>);

impl SingleDefaults {
    /// The defaults for a command line, which need not be complete. There are none without `--single`.
    pub fn new(given: &ArgMatches, platform: Platform) -> Result<SingleDefaults, ConfigError> {
        if given.get_one("single") != Some(&true) {
            return Ok(SingleDefaults(Vec::new()));
        }
        let mut defaults = vec![
            ("auto_restore", "true".to_owned()),
            ("node_id", "1".to_owned()),
            ("data", platform.data.clone()),
            ("auth", "required".to_owned()),
            ("drain_timeout", "3s".to_owned()),
        ];
        if given.value_source("listen") == Some(ValueSource::DefaultValue) {
            defaults.push(("listen", format!("[::]:{}", platform.client_port()?)));
        }
        if platform.secrets.admin_token.is_some() || given.get_one::<PathBuf>("admin_token_file").is_some() {
            defaults.push(("admin", "[::]:4537".to_owned()));
        }
        if platform.secrets.cluster.is_some() || given.get_one::<PathBuf>("cluster_secret_file").is_some() {
            defaults.push(("peer", format!("[::]:{PEER_PORT}")));
            if let Some(ip) = platform.private_ip
                && given.value_source("peer") == Some(ValueSource::DefaultValue)
            {
                defaults.push(("advertise_peer", SocketAddr::new(ip, PEER_PORT).to_string()));
            }
        }
        Ok(SingleDefaults(defaults))
    }

    /// Leaves the flag with this id its ordinary default.
    pub fn remove(&mut self, id: &str) {
        self.0.retain(|(own, _)| *own != id);
    }

    /// Sets the defaults in the definition of `serve`.
    pub fn apply(&self, serve: Command) -> Command {
        serve.mut_args(|arg| self.apply_to(arg))
    }

    fn apply_to(&self, arg: Arg) -> Arg {
        let Some((_, value)) = self.0.iter().find(|(id, _)| arg.get_id() == id) else { return arg };
        // clap takes only static text.
        let value: &'static str = value.clone().leak();
        arg.required(false).default_value(value)
    }
}
