//! `headwater defaults set`, `list` and `remove`.

use super::inheritance::covering;
use super::limit::{self, Kept, Limit};
use crate::address::stream_path;
use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, cell};
use crate::output::{print_json, print_table};
use clap::{ArgGroup, Args, Subcommand};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::defaults::{Defaults, DefaultsList, DefaultsRequest, PrefixQuery};
use headwater_node_admin_api::values::duration;
use headwater_node_env::Env;
use headwater_node_metadata::canonical_name;
use serde_json::Value;

const PATH: &str = "/admin/defaults";

#[derive(Args)]
pub(crate) struct DefaultsArgs {
    #[command(subcommand)]
    command: DefaultsCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand)]
enum DefaultsCommand {
    /// Set defaults of a prefix. Omitted ones are unchanged, and `none` lifts one. Existing streams do not change.
    ///
    /// A new stream gets the defaults of its longest prefix, unless its request has settings of its own. A new prefix
    /// starts with the defaults that applied to it.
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
    #[arg(long, value_name = "TIME", group = "settings", value_parser = limit::time)]
    ttl: Option<Limit<String>>,
    /// Maximum age of retained data, for example 7d.
    #[arg(long, value_name = "TIME", group = "settings", value_parser = limit::time)]
    retain_age: Option<Limit<String>>,
    /// Maximum size of each stream's retained data, for example 1GiB.
    #[arg(long, value_name = "SIZE", group = "settings", value_parser = limit::size)]
    retain_bytes: Option<Limit<u64>>,
    /// Place and open a stream when it is created, so that its first append is quicker. For streams that are written
    /// at once.
    #[arg(long, group = "settings")]
    open_on_create: bool,
    /// Lift --open-on-create.
    #[arg(long, group = "settings", conflicts_with = "open_on_create")]
    no_open_on_create: bool,
    /// Close a stream as abandoned after this long without an append or a renewal, for example 30s. Its data stays.
    #[arg(long, value_name = "TIME", group = "settings", value_parser = limit::time)]
    close_after: Option<Limit<String>>,
    /// Lift the TTL, the retention limits and the close timer. Those of shorter prefixes do not apply either.
    #[arg(long, group = "settings", conflicts_with_all = ["ttl", "retain_age", "retain_bytes", "close_after"])]
    forever: bool,
}

pub(crate) async fn run(DefaultsArgs { command, admin }: DefaultsArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let (body, shown) = match command {
        DefaultsCommand::Set(args) => {
            let body = set(&client, args).await?;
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

    if admin.json {
        print_json(&body);
    } else if !shown.is_empty() {
        print_table(
            &["PREFIX", "TTL", "RETAIN AGE", "RETAIN BYTES", "OPEN ON CREATE", "CLOSE AFTER"],
            &Vec::from_iter(shown.iter().map(row)),
        );
    }
    Ok(Exit::Done)
}

async fn set(client: &AdminClient, args: SetArgs) -> anyhow::Result<Value> {
    let all: DefaultsList = decode(&client.get(PATH).await?)?;
    let prefix = canonical_name(&args.prefix).into_owned();
    let find = |prefix: &str| all.defaults.iter().find(|defaults| defaults.prefix == prefix);
    let current = covering(&prefix).find_map(find);
    let limits = current.filter(|_| !args.forever);

    let mut kept = Kept::default();
    let mut request = DefaultsRequest {
        prefix: args.prefix,
        ttl: kept.merge("--ttl", args.ttl, limits.and_then(|it| readable(&it.ttl))),
        retain_age: kept.merge(
            "--retain-age",
            args.retain_age,
            limits.and_then(|it| readable(&it.retain_age)),
        ),
        retain_bytes: kept.merge("--retain-bytes", args.retain_bytes, limits.and_then(|it| it.retain_bytes)),
        close_after: kept.merge(
            "--close-after",
            args.close_after,
            limits.and_then(|it| readable(&it.close_after)),
        ),
        open_on_create: args.open_on_create,
    };
    if !args.open_on_create && !args.no_open_on_create && current.is_some_and(|it| it.open_on_create) {
        request.open_on_create = true;
        kept.add("--open-on-create".to_owned());
    }

    let body = client.submit(PATH, &request).await?;
    note!("set the defaults for new streams; existing streams are unchanged");
    let inherited = current.filter(|defaults| defaults.prefix != prefix);
    kept.print(inherited.map(|defaults| format!("the defaults of {}", defaults.prefix)));
    Ok(body)
}

/// The same time in larger units. The API's largest is the minute.
fn readable(time: &Option<String>) -> Option<String> {
    let text = time.as_ref()?;
    Some(duration(text).map_or_else(|_| text.clone(), |time| humantime::format_duration(time).to_string()))
}

fn row(defaults: &Defaults) -> Vec<String> {
    let Defaults { prefix, ttl, retain_age, retain_bytes, open_on_create, close_after } = defaults;
    let time = |text: &Option<String>| cell(readable(text));
    vec![
        cell(prefix),
        time(ttl),
        time(retain_age),
        cell(retain_bytes.map(byte_size)),
        cell(open_on_create.then_some("yes")),
        time(close_after),
    ]
}
