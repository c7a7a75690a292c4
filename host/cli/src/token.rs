//! `headwater token create`, `list` and `revoke`.

use crate::client::{AdminFlags, decode};
use crate::output::format::{cell, sanitize};
use crate::output::{out, print_json, print_table};
use anyhow::Context;
use clap::{Args, Subcommand};
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::tokens::{Revocation, Token, TokenList, TokenRequest};
use headwater_node_admin_api::values::size;
use headwater_node_env::Env;
use headwater_node_metadata::access::TokenId;
use headwater_node_server::config::ConfigError;

const PATH: &str = "/admin/tokens";

#[derive(Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Subcommand)]
enum TokenCommand {
    /// Create a token and print it. It cannot be shown again.
    Create(CreateArgs),
    /// List the tokens, without their secrets.
    List,
    /// Revoke a token. This also ends its live reads and signed URLs.
    Revoke {
        /// The id from `headwater token list`.
        id: String,
    },
}

#[derive(Args)]
struct CreateArgs {
    /// Path prefix that the token may use, such as /a/. Matches whole segments. Can be repeated.
    #[arg(long, value_name = "PATH", required = true)]
    prefix: Vec<String>,
    /// Comma-separated permissions. `append` can also close a stream, and `append-only` cannot. `manage` and `admin`
    /// are for the admin API.
    #[arg(
        long,
        value_name = "PERMISSION",
        required = true,
        value_delimiter = ',',
        value_parser = ["create", "append", "append-only", "read", "trim", "delete", "list", "subscribe", "manage", "admin"]
    )]
    allow: Vec<String>,
    /// Lifetime, such as 30d. By default the token does not expire.
    #[arg(long, value_name = "TIME")]
    expires: Option<String>,
    /// A label for `headwater token list` and the log of changes.
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Requests per second on each node. Defaults to the node's --token-request-rate.
    #[arg(long, value_name = "N")]
    request_rate: Option<u64>,
    /// Body bytes per second on each node, such as 10MiB. Defaults to the node's --token-byte-rate.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    byte_rate: Option<u64>,
}

pub(crate) async fn run(TokenArgs { command, admin }: TokenArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let body = match &command {
        TokenCommand::Create(args) => client.submit(PATH, &args.request()).await?,
        TokenCommand::List => client.get(PATH).await?,
        TokenCommand::Revoke { id } => {
            // Parsed here, because clap would echo a token that was passed by mistake.
            let id: TokenId = id.parse().map_err(|error: &str| ConfigError(error.to_owned()))?;
            client.delete(&format!("{PATH}/{id}")).await?
        }
    };

    match command {
        _ if admin.json => print_json(&body),
        TokenCommand::Create(_) => {
            let Token { id, token, .. } = decode(&body)?;
            out!("{}", token.context("the admin API returned no token")?);
            note!("created token {}; store it now, because it cannot be shown again", sanitize(&id));
        }
        TokenCommand::List => {
            let rows: Vec<_> = decode::<TokenList>(&body)?.tokens.iter().map(row).collect();
            print_table(&["ID", "NAME", "PREFIXES", "ALLOW", "EXPIRES", "REQUESTS/S", "BYTES/S"], &rows);
        }
        TokenCommand::Revoke { .. } => {
            let Revocation { id, unconfirmed_nodes } = decode(&body)?;
            out!("revoked token {id}");
            for node in unconfirmed_nodes {
                note!(
                    "node {node} did not confirm; it stops accepting the token within its --auth-max-staleness"
                );
            }
        }
    }
    Ok(Exit::Done)
}

impl CreateArgs {
    fn request(&self) -> TokenRequest {
        TokenRequest {
            prefixes: self.prefix.clone(),
            allow: self.allow.clone(),
            name: self.name.clone(),
            expires: self.expires.clone(),
            request_rate: self.request_rate,
            byte_rate: self.byte_rate,
        }
    }
}

fn row(token: &Token) -> Vec<String> {
    vec![
        cell(&token.id),
        cell(&token.name),
        cell(token.prefixes.join(" ")),
        cell(token.allow.join(",")),
        if token.expired { cell("expired") } else { cell(&token.expires_at) },
        cell(token.request_rate),
        cell(token.byte_rate),
    ]
}
