//! `headwater ls`: one line per stream, with its name, its details or its JSON object.

use crate::any_api::{AnyApiFlags, Api};
use crate::client::{AdminClient, decode};
use crate::output::format::{byte_size, cell, sanitize};
use crate::output::out;
use crate::paths;
use clap::Args;
use headwater_client::{Client, ListOptions};
use headwater_node_admin_api::streams::{ListStreamsQuery, Order, Stream, StreamPage};
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use std::fmt::Display;

/// Arguments of `headwater ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListArgs {
    /// List only names with this prefix.
    #[arg(default_value = "", value_parser = crate::address::stream_path)]
    prefix: String,
    /// Also show each stream's owner and size. Sizes may be 15 s old. Needs the admin API.
    #[arg(short, long)]
    long: bool,
    /// Also show each stream's state: open, closed, or the reason of its close. A close may appear late.
    #[arg(long)]
    state: bool,
    /// List from the last name to the first.
    #[arg(short, long)]
    reverse: bool,
    #[command(flatten)]
    api: AnyApiFlags,
}

/// What is printed of each stream, and in which order.
#[derive(Clone, Copy)]
struct Layout {
    as_json: bool,
    long: bool,
    state: bool,
    reverse: bool,
}

pub(crate) async fn run(
    ListArgs { prefix, long, state, reverse, api }: ListArgs,
    env: Env,
) -> anyhow::Result<()> {
    let prefix = paths::stream(&prefix);
    let layout = Layout { as_json: api.json(), long, state, reverse };
    match api.connect(env)? {
        Api::Admin(client) => through_admin_api(&client, prefix, layout).await,
        Api::Streams(_) if long => {
            let message =
                "`ls -l` needs the admin API: pass --admin URL, or see sizes with `headwater usage`";
            Err(ConfigError(message.to_owned()).into())
        }
        Api::Streams(client) => through_client_listener(&client, &prefix, layout).await,
    }
}

async fn through_admin_api(client: &AdminClient, prefix: String, layout: Layout) -> anyhow::Result<()> {
    let order = layout.reverse.then_some(Order::Desc);
    let mut query = ListStreamsQuery { prefix: Some(prefix), after: None, limit: Some(1000), order };
    loop {
        let body = client.get(&format!("/admin/streams?{query}")).await?;
        let page: StreamPage = decode(&body)?;
        if layout.as_json {
            body["streams"].as_array().into_iter().flatten().for_each(|stream| out!("{stream}"));
        } else {
            if layout.long && query.after.is_none() && !page.streams.is_empty() {
                layout.print_line("STATE", &long_columns("OWNER", "SIZE", "NAME"));
            }
            page.streams.iter().for_each(|stream| layout.print_stream(stream));
        }
        if page.next.is_none() {
            return Ok(());
        }
        query.after = page.next;
    }
}

async fn through_client_listener(client: &Client, prefix: &str, layout: Layout) -> anyhow::Result<()> {
    let mut options = ListOptions::default().descending(layout.reverse);
    loop {
        let page = client.list_with(prefix, options.clone()).await?;
        for stream in &page.streams {
            if layout.as_json {
                out!("{}", serde_json::to_string(stream)?);
            } else {
                let state = describe_state(stream.is_closed(), stream.close_reason());
                layout.print_line(&state, &paths::display(&stream.name));
            }
        }
        let Some(next) = page.next else { return Ok(()) };
        options = options.after(next);
    }
}

impl Layout {
    fn print_stream(self, stream: &Stream) {
        let state = describe_state(Some(stream.eof), stream.close_reason.as_ref());
        let name = paths::display(&stream.name);
        if self.long {
            self.print_line(&state, &long_columns(&cell(stream.owner), &byte_size(stream.bytes), &name));
        } else {
            self.print_line(&state, &name);
        }
    }

    fn print_line(self, state: &str, rest: &str) {
        if self.state {
            out!("{state:<9}  {rest}");
        } else {
            out!("{rest}");
        }
    }
}

/// The widths are fixed, so that each page can be printed as it arrives.
fn long_columns(owner: &str, size: &str, name: &str) -> String {
    format!("{owner:<5}  {size:>10}  {name}")
}

fn describe_state(is_closed: Option<bool>, reason: Option<impl Display>) -> String {
    match (is_closed, reason) {
        (_, Some(reason)) => sanitize(&reason.to_string()),
        (Some(true), None) => "closed".to_owned(),
        (Some(false), None) => "open".to_owned(),
        (None, None) => "unknown".to_owned(),
    }
}
