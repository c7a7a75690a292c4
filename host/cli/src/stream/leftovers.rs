//! Names what `headwater delete --prefix` leaves behind, which only the admin API lists.

use crate::client::{AdminClient, AdminFlags, decode};
use crate::credentials::CaArgs;
use crate::node_address::{DEFAULT_URL, NodeAddress};
use crate::output::format::{plural, sanitize};
use crate::tenants::labels;
use crate::{paths, secrets};
use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use headwater_node_admin_api::defaults::DefaultsList;
use headwater_node_admin_api::labels::{LabelQuery, LabelReport};
use headwater_node_admin_api::tenants::QuotaList;
use headwater_node_admin_api::tokens::TokenList;
use headwater_node_env::Env;
use http::{Method, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How many of each kind are named.
const NAMED: usize = 20;

/// The admin API to ask.
#[derive(Args, Clone, Debug)]
pub(crate) struct LeftoverArgs {
    /// With --prefix, the admin API that lists the tokens, defaults, quotas and labels left under it.
    /// Defaults to `http://127.0.0.1:4537` if --url has its default.
    #[arg(long, env = "HEADWATER_ADMIN_URL", value_name = "URL")]
    pub admin: Option<String>,
    /// File containing the bearer token for --admin.
    #[arg(long, env = "HEADWATER_ADMIN_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

/// Never fails, because the streams are deleted by now.
pub(crate) async fn report(env: &Env, prefix: &str, node_url: &str, ca: &CaArgs, args: LeftoverArgs) {
    // The default admin API may belong to another cluster than a node that the user named.
    let url = NodeAddress::of_admin(args.admin);
    if url.is_default && node_url != DEFAULT_URL {
        let stream = own_stream(prefix).map(|name| format!(", as does any stream {}", paths::display(name)));
        return note!(
            "Any tokens, defaults, quotas and labels remain{}. To list them, add --admin URL.",
            stream.unwrap_or_default()
        );
    }

    let shown_url = sanitize(&secrets::hide(&url));
    let admin = AdminFlags { url, token_file: args.admin_token_file, json: false, ca: ca.clone() };
    match async { find(&admin.client(env.clone())?.timeout(TIMEOUT), prefix).await }.await {
        Ok(lines) if lines.is_empty() => note!("Nothing is left under {prefix} at {shown_url}."),
        Ok(lines) => note!("Left under {prefix} at {shown_url}:\n{}", lines.join("\n")),
        Err(error) => note!("cannot list what is left under {prefix}: {}", sanitize(&format!("{error:#}"))),
    }
}

/// The stream that has the name of the prefix. Prefixes match whole segments, so `/a` belongs to `/a/`.
fn own_stream(prefix: &str) -> Option<&str> {
    prefix.strip_suffix('/').filter(|name| !name.is_empty())
}

async fn find(client: &AdminClient, prefix: &str) -> Result<Vec<String>> {
    let is_under = |path: &String| path.starts_with(prefix) || own_stream(prefix) == Some(path);
    let mut lines = Vec::new();
    let mut lister = Lister { client, forbidden: Vec::new() };

    if let Some(name) = own_stream(prefix)
        && lister.get::<IgnoredAny>("streams", &paths::admin_stream(name)).await?.is_some()
    {
        lines.extend(section("stream", "`headwater delete STREAM`", vec![name.to_owned()]));
    }

    if let Some(TokenList { tokens }) = lister.get("tokens", "/admin/tokens").await? {
        let tokens = tokens.into_iter().filter(|it| it.prefixes.iter().any(is_under)).map(|token| {
            let name = token.name.map(|name| format!(" ({name})")).unwrap_or_default();
            format!("{}{name} for {}", token.id, token.prefixes.join(" "))
        });
        lines.extend(section("token", "`headwater token revoke ID`", tokens.collect()));
    }

    if let Some(DefaultsList { defaults }) = lister.get("defaults", "/admin/defaults").await? {
        let prefixes = defaults.into_iter().map(|it| it.prefix).filter(is_under);
        lines.extend(section("default", "`headwater defaults remove PREFIX`", prefixes.collect()));
    }

    if let Some(QuotaList { quotas, .. }) = lister.get("quotas", "/admin/quotas").await? {
        let quotas = quotas.into_iter().filter(|it| is_under(&it.prefix));
        let quotas = quotas.map(|it| if it.each { format!("{} --each", it.prefix) } else { it.prefix });
        lines.extend(section("quota", "`headwater quota remove PREFIX`", quotas.collect()));
    }

    let query = LabelQuery { prefix: Some(prefix.to_owned()), ..LabelQuery::default() };
    if let Some(mut report) =
        lister.get::<LabelReport>("labels", &format!("{}?{query}", labels::PATH)).await?
    {
        labels::add_remaining_pages(client, &mut report).await?;

        let below = report.below.iter().map(|below| (&below.prefix, &below.labels));
        let labelled = [(&report.prefix, &report.labels)].into_iter().chain(below);
        let items = labelled.flat_map(|(prefix, labels)| {
            labels.iter().map(move |(key, value)| format!("{prefix} {key}={value}"))
        });
        lines.extend(section("label", "`headwater label PREFIX --remove KEY`", items.collect()));
    }

    if !lister.forbidden.is_empty() {
        let kinds = lister.forbidden.join(", ");
        lines
            .push(format!("  could not look for {kinds}: pass the admin token with --admin-token-file FILE"));
    }
    Ok(lines)
}

/// Reads from the admin API, and remembers what the credential may not see.
struct Lister<'a> {
    client: &'a AdminClient,
    forbidden: Vec<&'static str>,
}

impl Lister<'_> {
    /// Returns `None` if the resource is forbidden or missing.
    async fn get<T: DeserializeOwned>(&mut self, kind: &'static str, path: &str) -> Result<Option<T>> {
        let response = self.client.request(Method::GET, path, Bytes::new()).await?;
        match response.status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => self.forbidden.push(kind),
            StatusCode::NOT_FOUND => {}
            _ => return decode(&response.into_result()?).map(Some),
        }
        Ok(None)
    }
}

fn section(noun: &str, remedy: &str, items: Vec<String>) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![format!("  {}, to remove with {remedy}:", plural(items.len() as u64, noun))];
    lines.extend(items.iter().take(NAMED).map(|item| format!("    {}", sanitize(item))));
    lines.extend((items.len() > NAMED).then(|| format!("    and {} more", items.len() - NAMED)));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockServer;
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn forbidden_lists_are_named_and_missing_ones_skipped() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let defaults = ["/", "/a", "/a/b/", "/ab/"].map(|prefix| json!({ "prefix": prefix }));
        let serve = async {
            server.respond("404 X", "").await;
            server.respond("403 X", "").await;
            server.respond_json(&json!({ "defaults": defaults })).await;
            server.respond("404 X", "").await;
            server.respond("404 X", "").await
        };
        let (lines, _) = tokio::join!(find(&client, "/a/"), serve);
        let heading = "  2 defaults, to remove with `headwater defaults remove PREFIX`:";
        let unseen = "  could not look for tokens: pass the admin token with --admin-token-file FILE";
        assert_eq!(lines.unwrap(), [heading, "    /a", "    /a/b/", unseen]);
    }

    #[test]
    fn a_long_list_is_cut_and_names_stay_text() {
        let lines = section("token", "x", vec!["a\n\u{1b}".to_owned(); NAMED + 3]);
        assert_eq!(lines[NAMED..], ["    a\u{fffd}\u{fffd}", "    and 3 more"]);
    }
}
