//! The flags of commands that work through the admin API or, with a stream token, through a client listener.

use crate::client::{AdminClient, AdminFlags};
use crate::credentials::{Credentials, token_variable};
use crate::node_address::{DEFAULT_URL, NodeAddress, any_address, is_elsewhere};
use crate::stream::connect::connect;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use headwater_client::Client;
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use headwater_node_server::secret::Variables;

#[derive(Args, Clone, Debug)]
pub(crate) struct AnyApiFlags {
    // First, because parsing the other fields consumes their matches.
    #[command(flatten)]
    sources: Sources,
    /// List through this client listener, with the stream token from --token-file or HEADWATER_TOKEN. Also
    /// used without --admin and an admin token, if HEADWATER_TOKEN is set or HEADWATER_URL names another node.
    #[arg(long = "url", env = "HEADWATER_URL", value_name = "URL", default_value = DEFAULT_URL, value_parser = any_address())]
    node: NodeAddress,
    #[command(flatten)]
    admin: AdminFlags,
}

/// A client for the API that the flags select.
pub(crate) enum Api {
    Admin(Box<AdminClient>),
    Streams(Client),
}

impl AnyApiFlags {
    pub(crate) fn json(&self) -> bool {
        self.admin.json
    }

    pub(crate) fn connect(self, env: Env) -> anyhow::Result<Api> {
        let AnyApiFlags { sources, node, admin } = self;
        let is_flag = |source| source == Some(ValueSource::CommandLine);
        if is_flag(sources.node) && is_flag(sources.admin) {
            return Err(ConfigError("--url and --admin select different APIs; pass one".to_owned()).into());
        }
        let has_admin_settings =
            sources.admin.or(sources.token_file).is_some() || Variables::read().admin_token.is_some();
        let has_stream_settings = token_variable().is_some() || is_elsewhere(&node);
        if !is_flag(sources.node) && (has_admin_settings || !has_stream_settings) {
            return Ok(Api::Admin(Box::new(admin.client(env)?)));
        }

        node.check(&env)?;
        // The variable names the admin token, which a client listener must not get.
        let token_file = admin.token_file.filter(|_| is_flag(sources.token_file));
        Ok(Api::Streams(connect(&env, &node, &Credentials { token_file, ca: admin.ca })?))
    }
}

/// Where the values came from. The same variables serve other commands, so they say less than flags do.
#[derive(Clone, Copy, Debug)]
struct Sources {
    node: Option<ValueSource>,
    admin: Option<ValueSource>,
    token_file: Option<ValueSource>,
}

impl FromArgMatches for Sources {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Sources, clap::Error> {
        let given = |id| matches.value_source(id).filter(|source| *source != ValueSource::DefaultValue);
        Ok(Sources { node: given("node"), admin: given("url"), token_file: given("token_file") })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Sources::from_arg_matches(matches).map(|sources| *self = sources)
    }
}

impl Args for Sources {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
