//! `headwater ls`: one line per stream, with its name or its JSON object.

use super::connect::connect;
use crate::client::{AdminClient, AdminFlags, decode};
use crate::credentials::{Credentials, token_variable};
use crate::output::out;
use crate::paths;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use headwater_client::Client;
use headwater_env::Env;
use headwater_node_api::streams::{ListStreamsQuery, StreamPage};
use headwater_node_server::config::ConfigError;

/// Arguments of `headwater ls`.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    // First, because parsing the other fields consumes their matches.
    #[command(flatten)]
    sources: Sources,
    /// List only names with this prefix.
    #[arg(default_value = "", value_parser = crate::address::stream_path)]
    prefix: String,
    /// List through this client listener, with the stream token from --token-file or HEADWATER_TOKEN. Also
    /// used if HEADWATER_TOKEN is set and neither --admin nor --token-file is.
    #[arg(long = "url", env = "HEADWATER_URL", value_name = "URL", default_value = "http://127.0.0.1:4437")]
    node: String,
    #[command(flatten)]
    admin: AdminFlags,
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

pub async fn run(ListArgs { sources, prefix, node, admin }: ListArgs, env: Env) -> anyhow::Result<()> {
    let is_flag = |source| source == Some(ValueSource::CommandLine);
    if is_flag(sources.node) && is_flag(sources.admin) {
        return Err(ConfigError("--url and --admin select different APIs; pass one".to_owned()).into());
    }
    let (prefix, as_json) = (paths::stream(&prefix), admin.json());
    let has_only_stream_token = token_variable().is_some() && sources.admin.or(sources.token_file).is_none();
    if !is_flag(sources.node) && !has_only_stream_token {
        return through_admin_api(&admin.client(env)?, prefix, as_json).await;
    }
    // The variable names the admin token, which a client listener must not get.
    let token_file = admin.args.token_file.filter(|_| is_flag(sources.token_file));
    let client = connect(&env, &node, &Credentials { token_file, ca: admin.ca })?;
    through_client_listener(&client, &prefix, as_json).await
}

async fn through_admin_api(client: &AdminClient, prefix: String, as_json: bool) -> anyhow::Result<()> {
    let mut query = ListStreamsQuery { prefix: Some(prefix), after: None, limit: Some(1000) };
    loop {
        let body = client.get(&format!("/admin/streams?{query}")).await?;
        let page: StreamPage = decode(&body)?;
        if as_json {
            body["streams"].as_array().into_iter().flatten().for_each(|stream| out!("{stream}"));
        } else {
            page.streams.iter().for_each(|stream| out!("{}", paths::display(&stream.name)));
        }
        if page.next.is_none() {
            return Ok(());
        }
        query.after = page.next;
    }
}

async fn through_client_listener(client: &Client, prefix: &str, as_json: bool) -> anyhow::Result<()> {
    let mut after = None;
    loop {
        let page = client.list(prefix, after.as_deref()).await?;
        for stream in &page.streams {
            let line = if as_json { serde_json::to_string(stream)? } else { paths::display(&stream.name) };
            out!("{line}");
        }
        if page.next.is_none() {
            return Ok(());
        }
        after = page.next;
    }
}
