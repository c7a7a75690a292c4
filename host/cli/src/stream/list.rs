//! `headwater ls`: one line per stream, with its name, its details or its JSON object.

use crate::any_api::{AnyApiFlags, Api};
use crate::client::{AdminClient, decode};
use crate::output::format::{byte_size, cell};
use crate::output::out;
use crate::paths;
use clap::Args;
use headwater_client::Client;
use headwater_env::Env;
use headwater_node_api::streams::{ListStreamsQuery, StreamPage};
use headwater_node_server::config::ConfigError;

/// Arguments of `headwater ls`.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    /// List only names with this prefix.
    #[arg(default_value = "", value_parser = crate::address::stream_path)]
    prefix: String,
    /// Also show each stream's owner and size. Sizes may be 15 s old. Needs the admin API.
    #[arg(short, long)]
    long: bool,
    #[command(flatten)]
    api: AnyApiFlags,
}

pub async fn run(ListArgs { prefix, long, api }: ListArgs, env: Env) -> anyhow::Result<()> {
    let (prefix, as_json) = (paths::stream(&prefix), api.json());
    match api.connect(env)? {
        Api::Admin(client) => through_admin_api(&client, prefix, long, as_json).await,
        Api::Streams(_) if long => {
            let message =
                "`ls -l` needs the admin API: pass --admin URL, or see sizes with `headwater usage`";
            Err(ConfigError(message.to_owned()).into())
        }
        Api::Streams(client) => through_client_listener(&client, &prefix, as_json).await,
    }
}

async fn through_admin_api(
    client: &AdminClient,
    prefix: String,
    long: bool,
    as_json: bool,
) -> anyhow::Result<()> {
    let mut query = ListStreamsQuery { prefix: Some(prefix), after: None, limit: Some(1000) };
    loop {
        let body = client.get(&format!("/admin/streams?{query}")).await?;
        let page: StreamPage = decode(&body)?;
        if as_json {
            body["streams"].as_array().into_iter().flatten().for_each(|stream| out!("{stream}"));
        } else if long {
            if query.after.is_none() && !page.streams.is_empty() {
                print_row("OWNER", "SIZE", "NAME");
            }
            for stream in &page.streams {
                print_row(&cell(stream.owner), &byte_size(stream.size()), &paths::display(&stream.name));
            }
        } else {
            page.streams.iter().for_each(|stream| out!("{}", paths::display(&stream.name)));
        }
        if page.next.is_none() {
            return Ok(());
        }
        query.after = page.next;
    }
}

/// The widths are fixed, so that each page can be printed as it arrives.
fn print_row(owner: &str, size: &str, name: &str) {
    out!("{owner:<5}  {size:>10}  {name}");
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
