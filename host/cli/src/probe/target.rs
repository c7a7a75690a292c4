//! Finds the node to probe from the variables and the configuration file of `serve`.

use crate::serve::{ServeCommand, arguments, config_file};
use anyhow::{Context, Result, anyhow, ensure};
use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use headwater_client::internal::node_url;
use headwater_node_admin_api::values::is_wildcard;
use headwater_node_env::Env;
use std::ffi::OsString;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// The ids of the flags of `serve` that decide how to reach it.
const RELEVANT_FLAGS: [&str; 5] = ["data", "listen", "node_id", "single", "tls_cert"];

/// A client listener.
pub(crate) enum Target {
    /// That of any node.
    Url(String),
    /// That of the node on this machine.
    Local { address: SocketAddr, has_tls: bool },
}

impl Target {
    pub(crate) fn find(env: &Env, config: Option<&Path>) -> Result<Target> {
        let settings = read_settings(env, config)?;
        let has_listen = settings.value_source("listen") != Some(ValueSource::DefaultValue);
        let is_single = settings.get_flag("single");

        // In a node's container, the variable may name a load balancer, which would respond for another node.
        if !has_listen
            && !is_single
            && let Some(url) = std::env::var_os("HEADWATER_URL")
        {
            return Ok(Target::Url(node_url(&url.to_string_lossy()).context("cannot use HEADWATER_URL")?));
        }

        let mut address: SocketAddr = *settings.get_one("listen").expect("--listen has a default");
        // A node without an ID in its settings has probably got `--single` as a flag.
        if !has_listen && (is_single || !settings.contains_id("node_id")) {
            // A `ConfigError` would exit with 2, which Docker reserves.
            address.set_port(arguments::platform().client_port().map_err(|error| anyhow!("{error}"))?);
        }
        ensure!(address.port() != 0, "the node listens on a random port; pass --url");

        // `[::]` accepts IPv4 too, and many containers have no `::1`.
        if is_wildcard(address.ip()) {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(Target::Local { address, has_tls: settings.contains_id("tls_cert") })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Url(url) => url.fmt(f),
            Target::Local { address, .. } => address.fmt(f),
        }
    }
}

/// What the variables and a configuration file say about the node on this machine.
pub(crate) fn read_settings(env: &Env, config: Option<&Path>) -> Result<ArgMatches> {
    let serve = ServeCommand::augment_args(Command::new("serve")).mut_args(make_optional);
    let mut arguments = vec![OsString::from("serve")];
    if let Some(config) = config {
        arguments.extend(["--config".into(), config.into()]);
    }

    let given = parse(&serve, &arguments)?;
    arguments.extend(config_file::read(env, &serve, &given)?.flags);
    parse(&serve, &arguments)
}

/// The node's command line, which this process cannot see, may complete or override any setting.
fn make_optional(flag: Arg) -> Arg {
    let flag = flag.required(false).requires(Resettable::Reset);
    if RELEVANT_FLAGS.contains(&flag.get_id().as_str()) { flag } else { flag.env(None) }
}

fn parse(serve: &Command, arguments: &[OsString]) -> Result<ArgMatches> {
    serve.clone().try_get_matches_from(arguments).map_err(|error| {
        let variable = crate::variables::rejected(serve, arguments, &error);
        let setting = variable.as_deref().unwrap_or("a setting of `serve`");
        anyhow!("cannot find the node, because {setting} is invalid; correct it, or pass --url")
    })
}
