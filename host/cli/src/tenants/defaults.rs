//! `headwater defaults set`, `list` and `remove`.

use crate::address::stream_path;
use crate::client::{AdminFlags, decode};
use crate::output::format::{byte_size, cell};
use crate::output::{print_json, print_table};
use clap::{ArgGroup, Args, Subcommand};
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_api::defaults::{Defaults, DefaultsList, DefaultsRequest, PrefixQuery};
use headwater_node_api::values::{duration, size};

const PATH: &str = "/admin/defaults";

#[derive(Args)]
pub struct DefaultsArgs {
    #[command(subcommand)]
    command: DefaultsCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand)]
enum DefaultsCommand {
    /// Replace the defaults of a prefix. Existing streams do not change.
    ///
    /// A new stream gets the defaults of its longest prefix, unless its request has settings of its own.
    Set(SetArgs),
    /// List the prefixes and their defaults.
    List,
    /// Remove the defaults of a prefix. Existing streams keep their settings.
    Remove {
        /// The prefix from `headwater defaults list`.
        #[arg(value_parser = stream_path)]
        prefix: String,
    },
}

#[derive(Args)]
#[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
struct SetArgs {
    /// Path prefix, such as /rooms/. Matches whole segments.
    #[arg(value_parser = stream_path)]
    prefix: String,
    /// Delete a stream after it has been idle for this long, for example 30d.
    #[arg(long, value_name = "TIME", group = "settings")]
    ttl: Option<String>,
    /// Maximum age of retained data, for example 7d.
    #[arg(long, value_name = "TIME", group = "settings")]
    retain_age: Option<String>,
    /// Maximum size of each stream's retained data, for example 1GiB.
    #[arg(long, value_name = "SIZE", group = "settings", value_parser = size)]
    retain_bytes: Option<u64>,
    /// Place and open a stream when it is created, so that its first append is quicker. For streams that are written
    /// at once. Requires cluster version 19.
    #[arg(long, group = "settings")]
    open_on_create: bool,
    /// Close a stream as abandoned after this long without an append or a renewal, for example 30s. Its data stays.
    /// Requires cluster version 20.
    #[arg(long, value_name = "TIME", group = "settings")]
    close_after: Option<String>,
    /// Exempt the prefix from the defaults of shorter prefixes.
    #[arg(long, group = "settings", conflicts_with_all = ["ttl", "retain_age", "retain_bytes", "close_after"])]
    forever: bool,
}

pub async fn run(DefaultsArgs { command, admin }: DefaultsArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let (body, shown) = match command {
        DefaultsCommand::Set(SetArgs {
            prefix,
            ttl,
            retain_age,
            retain_bytes,
            open_on_create,
            close_after,
            forever: _,
        }) => {
            let request =
                DefaultsRequest { prefix, ttl, retain_age, retain_bytes, open_on_create, close_after };
            let body = client.submit(PATH, &request).await?;
            note!("set the defaults for new streams; existing streams are unchanged");
            let shown = vec![decode::<Defaults>(&body)?];
            (body, shown)
        }
        DefaultsCommand::List => {
            let body = client.get(PATH).await?;
            let shown = decode::<DefaultsList>(&body)?.defaults;
            (body, shown)
        }
        DefaultsCommand::Remove { prefix } => {
            let body = client.delete(&format!("{PATH}?{}", PrefixQuery { prefix })).await?;
            note!("removed the defaults; existing streams keep their settings");
            (body, Vec::new())
        }
    };

    if admin.json() {
        print_json(&body);
    } else if !shown.is_empty() {
        print_table(
            &["PREFIX", "TTL", "RETAIN AGE", "RETAIN BYTES", "OPEN ON CREATE", "CLOSE AFTER"],
            &Vec::from_iter(shown.iter().map(row)),
        );
    }
    Ok(Exit::Done)
}

fn row(defaults: &Defaults) -> Vec<String> {
    let Defaults { prefix, ttl, retain_age, retain_bytes, open_on_create, close_after } = defaults;
    // The API's largest unit is the minute.
    let time = |text: &Option<String>| match text.as_deref().map(duration) {
        Some(Ok(time)) => humantime::format_duration(time).to_string(),
        _ => cell(text),
    };
    vec![
        cell(prefix),
        time(ttl),
        time(retain_age),
        cell(retain_bytes.map(byte_size)),
        cell(open_on_create.then_some("yes")),
        time(close_after),
    ]
}
