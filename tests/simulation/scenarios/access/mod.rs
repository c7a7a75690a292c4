//! Clusters with `--auth required`.

mod admins;
mod app_token;
mod batches;
mod billing;
mod dry_runs;
mod endings;
mod jwt;
mod managers;
mod omitted;
mod open;
mod outages;
mod peers;
mod permissions;
mod rates;
mod restored_keys;
mod revocation;
mod routes;
mod standby;
mod tenants;

use crate::harness::{BINARY, Cluster, NODES, admin_url, machine, until, url};
use anyhow::{Context, Result};
use headwater_harness::Response;
use headwater_harness::openapi::{Description, Seen};
use serde_json::{Value, json};
use std::path::Path;

const ALL: [&str; 6] = ["create", "append", "read", "delete", "list", "subscribe"];
const APP_TOKEN: &str = "0123456789abcdef0123456789abcdef";
const ADMIN_TOKEN: &str = "the-token-of-the-operator-0123456789";
const READ_TOKEN: &str = "the-token-of-the-observer-0123456789";
/// Has all streams.
const OWNER: u64 = 1;
/// Has no slots.
const ENTRY: u64 = 2;

struct Token {
    id: String,
    text: String,
}

impl Cluster {
    fn write_file(&self, node: u64, name: &str, contents: &str) -> Result<()> {
        // A new environment would take the disk away from a running process.
        let env = match self.running().contains(&node) {
            true => self.parts(node).env.clone(),
            false => self.world.env(&machine(node)),
        };
        env.disk.create_dir_all(Path::new("/etc"))?;
        Ok(env.disk.write_atomic(&Path::new("/etc").join(name), contents.as_bytes())?)
    }

    fn write_admin_tokens(&self, node: u64) -> Result<()> {
        self.write_file(node, "admin", ADMIN_TOKEN)?;
        self.write_file(node, "read", READ_TOKEN)
    }

    /// Starts three nodes that require credentials on both listeners.
    async fn start_secured(&mut self, flags: &[&'static str]) -> Result<()> {
        self.flags = [&["--auth", "required", "--admin-read-token-file", "/etc/read"], flags].concat();
        self.configure(|config| {
            config.admin.admin_token_file = Some("/etc/admin".into());
            config.client.advertise = Some(url(config.node.node_id, ""));
            config.node.slots = u32::from(config.node.node_id == OWNER);
            config.cluster.evict_after = std::time::Duration::from_secs(30);
        });
        NODES.into_iter().try_for_each(|node| self.write_admin_tokens(node))?;
        self.bootstrap(3).await;
        self.assert_converged().await;
        Ok(())
    }

    /// Starts node 1 with `--single` and the app token.
    async fn start_single(&mut self) -> Result<()> {
        self.flags = vec!["--single", "--app-token-file", "/etc/app"];
        self.write_file(1, "app", APP_TOKEN)?;
        self.start(1).await;
        Ok(())
    }

    /// Sends a request without following redirects. An empty token is left out.
    async fn call_url(&self, token: &str, method: &str, url: String, body: &str) -> Result<Response> {
        let client = self.client();
        let mut request = client.request(method, url).content_type(BINARY).body(body.to_owned());
        if !token.is_empty() {
            request = request.header("authorization", &format!("Bearer {token}"));
        }
        request.send().await
    }

    async fn call(&self, node: u64, token: &str, method: &str, target: &str, body: &str) -> Result<Response> {
        let response = self.call_url(token, method, url(node, target), body).await?;
        let path = target.split('?').next().unwrap_or_default();
        if let Some(rest @ ("streams" | "signed-urls" | "appends")) =
            path.split_once("/__ds/").map(|(_, rest)| rest)
        {
            Description::clients().verify(&Seen::of(method, &format!("/root/__ds/{rest}"), &response))?;
        }
        Ok(response)
    }

    async fn call_admin(
        &self,
        node: u64,
        token: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Response> {
        self.call_url(token, method, format!("{}{path}", admin_url(node)), body).await
    }

    async fn create_token(&self, node: u64, request: Value) -> Result<Token> {
        let response =
            self.call_admin(node, ADMIN_TOKEN, "POST", "/admin/tokens", &request.to_string()).await?;
        let token = response.expect(200)?.json()?;
        let text = |key: &str| token[key].as_str().map(str::to_owned).context("incomplete token");
        Ok(Token { id: text("id")?, text: text("token")? })
    }

    async fn token(&self, prefix: &str, allow: &[&str]) -> Result<Token> {
        self.create_token(OWNER, json!({ "prefixes": [prefix], "allow": allow })).await
    }

    async fn revoke(&self, node: u64, token: &Token) -> Result<Response> {
        self.call_admin(node, ADMIN_TOKEN, "DELETE", &format!("/admin/tokens/{}", token.id), "").await
    }

    /// Opens streams with the content `first,`. Returns a token that may do anything.
    async fn open_secured(&self, streams: &[&str]) -> Result<Token> {
        let root = self.token("/", &ALL).await?;
        for stream in streams {
            self.call(OWNER, &root.text, "PUT", stream, "").await?.expect(201)?;
            self.call(OWNER, &root.text, "POST", stream, "first,").await?.expect(204)?;
            until(|| self.running().into_iter().all(|node| self.owner(node, stream) == Some(OWNER))).await;
        }
        Ok(root)
    }

    /// Returns the path and query of a signed URL.
    async fn sign(&self, node: u64, token: &str, stream: &str, seconds: u64) -> Result<String> {
        let request = json!({ "stream": stream, "expires_in": seconds }).to_string();
        let signed =
            self.call(node, token, "POST", "/__ds/signed-urls", &request).await?.expect(200)?.json()?;
        let target = signed["url"].as_str().and_then(|signed| signed.strip_prefix(&url(node, "")));
        Ok(target.with_context(|| format!("unexpected URL in {signed}"))?.to_owned())
    }
}
