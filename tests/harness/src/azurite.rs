//! Azurite, Microsoft's emulator of Azure Blob Storage, on loopback with one container.

use crate::watchdog::Watchdog;
use crate::{Client, ports, tools, wait_until};
use anyhow::{Context, Result};
use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A store URL in the container.
pub const STORE_URL: &str = "az://headwater/test";
const ACCOUNT: &str = "testaccount";
const KEY: &[u8] = b"the key of the test account";
/// Fields of shared access signatures.
const EXPIRY: &str = "2999-01-01T00:00:00Z";
const VERSION: &str = "2020-12-06";

/// A running emulator.
pub struct Azurite {
    child: Child,
    _watchdog: Watchdog,
    endpoint: String,
}

impl Azurite {
    /// Starts an emulator with its data in memory and its log in `directory`.
    pub async fn start(directory: &Path) -> Result<Azurite> {
        let port = ports::reserve();
        let log = File::create(directory.join("azurite.log"))?;
        let child = Command::new("node")
            .arg(tools::azurite()?)
            .args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()])
            .args(["--disableTelemetry", "--inMemoryPersistence", "--silent"])
            .current_dir(directory)
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", BASE64_STANDARD.encode(KEY)))
            .env("APPLICATION_INSIGHTS_NO_STATSBEAT", "true")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start Azurite")?;
        let endpoint = format!("http://127.0.0.1:{port}/{ACCOUNT}");
        let url = format!("{endpoint}/headwater?restype=container&{}", account_signature());
        let (azurite, client) =
            (Azurite { _watchdog: Watchdog::start(&child)?, child, endpoint }, Client::new());
        let create = || async { client.put(&url).send().await?.expect(201) };
        wait_until("Azurite", Duration::from_secs(60), create).await?;
        Ok(azurite)
    }

    /// The variables that give a client access with the account key.
    pub fn environment(&self) -> BTreeMap<String, String> {
        self.environment_with("AZURE_STORAGE_ACCOUNT_KEY", &BASE64_STANDARD.encode(KEY))
    }

    /// The variables for a client with another credential.
    pub fn environment_with(&self, credential: &str, value: &str) -> BTreeMap<String, String> {
        let variables = [
            ("AZURE_STORAGE_ENDPOINT", self.endpoint.as_str()),
            // Without valid credentials, the client would contact the real instance metadata service.
            ("AZURE_MSI_ENDPOINT", self.endpoint.as_str()),
            ("AZURE_ALLOW_HTTP", "true"),
            ("AZURE_STORAGE_ACCOUNT_NAME", ACCOUNT),
            (credential, value),
        ];
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }
}

/// A shared access signature for the container, with permissions such as `rwdl`. `sig` is its last parameter.
pub fn signature(permissions: &str) -> String {
    let text =
        format!("{permissions}\n\n{EXPIRY}\n/blob/{ACCOUNT}/headwater\n\n\n\n{VERSION}\nc\n\n\n\n\n\n\n");
    format!("sr=c&sp={permissions}&{}", sign(&text))
}

/// A signature that can create containers. Azurite responds 500 to a batch of deletes with this kind.
fn account_signature() -> String {
    let text = format!("{ACCOUNT}\nwc\nb\nc\n\n{EXPIRY}\n\n\n{VERSION}\n\n");
    format!("ss=b&srt=c&sp=wc&{}", sign(&text))
}

fn sign(text: &str) -> String {
    let tag = BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), text.as_bytes()));
    let tag = tag.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    format!("sv={VERSION}&se={EXPIRY}&sig={tag}")
}

impl Drop for Azurite {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
