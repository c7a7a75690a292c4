//! `headwater hold`.

use crate::address::stream_path;
use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{byte_size, cell, sanitize};
use crate::output::{print_json, print_table};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::defaults::PrefixQuery;
use headwater_node_admin_api::holds::{Hold, HoldList, HoldRequest};
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_env::Env;
use headwater_node_metadata::canonical_name;
use serde_json::Value;

const PATH: &str = "/admin/holds";

#[derive(Args, Clone, Debug)]
pub(crate) struct HoldArgs {
    /// Path prefix, such as /tenants/acme/. Matches whole segments. Without it, the holds are listed.
    #[arg(value_parser = stream_path)]
    prefix: Option<String>,
    /// Release the hold. What has expired or exceeds its retention limits is then deleted.
    #[arg(long, requires = "prefix")]
    release: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

pub(crate) async fn run(args: HoldArgs, env: Env) -> anyhow::Result<Exit> {
    let client = args.admin.client(env)?;
    let (body, shown) = match args.prefix {
        Some(prefix) if args.release => release(&client, prefix).await?,
        Some(prefix) => place(&client, prefix).await?,
        None => list(&client).await?,
    };

    if args.admin.json {
        print_json(&body);
    } else if !shown.is_empty() {
        print_table(&["PREFIX", "SINCE", "STREAMS", "BYTES"], &Vec::from_iter(shown.iter().map(row)));
    }
    Ok(Exit::Done)
}

async fn list(client: &AdminClient) -> anyhow::Result<(Value, Vec<Hold>)> {
    let body = client.get(PATH).await?;
    let HoldList { holds } = decode(&body)?;
    if holds.is_empty() {
        note!("no prefix is on hold");
    }
    Ok((body, holds))
}

async fn place(client: &AdminClient, prefix: String) -> anyhow::Result<(Value, Vec<Hold>)> {
    let body = client.submit(PATH, &HoldRequest { prefix }).await?;
    let hold: Hold = decode(&body)?;

    let prefix = sanitize(&hold.prefix);
    note!("{prefix} is on hold: nothing below it is deleted, trimmed or expired");
    if hold.streams == 0 {
        note!("warning: {prefix} has no streams yet; check its spelling");
    }
    Ok((body, vec![hold]))
}

/// Shows the holds that still keep some or all of the prefix.
async fn release(client: &AdminClient, prefix: String) -> anyhow::Result<(Value, Vec<Hold>)> {
    let released = format!("{}/", without_slash(&canonical_name(&prefix)));
    let body = client.delete(&format!("{PATH}?{}", PrefixQuery { prefix })).await?;
    let HoldList { mut holds } = decode(&body)?;
    holds.retain(|hold| hold.prefix.starts_with(&released) || released.starts_with(&hold.prefix));

    let released = sanitize(&released);
    if holds.is_empty() {
        note!("released the hold on {released}: expiry and retention now delete what is due");
    } else {
        note!("released the hold on {released}, but these holds still keep data below it:");
    }
    Ok((body, holds))
}

fn row(hold: &Hold) -> Vec<String> {
    vec![cell(&hold.prefix), cell(&hold.since), hold.streams.to_string(), byte_size(hold.bytes)]
}
