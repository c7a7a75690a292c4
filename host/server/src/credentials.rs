//! Loads a node's secrets, tokens and certificates, and rejects those that others could guess.

mod grants;
mod placeholder;

pub use grants::{Grant, record_keys};

use crate::config::ConfigError;
use crate::secret::Secret;
use crate::settings::Settings;
use crate::tls::Tls;
use crate::{NodeError, secret};
use headwater_env::Env;
use headwater_node_auth::{AppToken, KeyFile, Loaded};
use placeholder::is_placeholder;

const MIN_LENGTH: usize = 32;
const SHORT: &str = "is shorter than 32 characters";
const PLACEHOLDER: &str = "is an unexpanded placeholder";
const REMEDY: &str = "run `openssl rand -hex 32` in a shell, and use the 64 characters that it prints";

/// A node's secrets, tokens and certificates.
pub struct Credentials {
    pub secret: Vec<u8>,
    pub secondary_secret: Option<Vec<u8>>,
    pub tls: Tls,
    pub admin_token: Option<String>,
    pub admin_read_token: Option<String>,
    /// Whether the client listener accepts the admin tokens too.
    pub is_admin_public: bool,
    app_tokens: Vec<String>,
    /// Set by [`load_auth`] if `--jwks` is a file.
    pub key_file: Option<KeyFile>,
    /// Whether `admin_token` is a random text that nobody knows.
    is_admin_locked: bool,
    /// The name and the flaw of each secret that is accepted only so that no upgrade is blocked.
    pub weak: Vec<(&'static str, &'static str)>,
}

impl Credentials {
    pub fn load(settings: &Settings, env: &Env) -> Result<Credentials, NodeError> {
        let mut values = Vec::new();
        let mut weak = Vec::new();
        for secret in Secret::ALL {
            let Some(value) = Value::read(settings, env, secret).map_err(NodeError::Secret)? else {
                continue;
            };
            if let Some(flaw) = value.check(settings)? {
                weak.push((secret.name(), flaw));
            }
            value.check_distinct(&values)?;
            values.push(value);
        }
        let tls = Tls::load(env, settings)?;
        tls.warn_of_plaintext(settings);
        let app_tokens = values.iter().filter(|value| value.secret.is_app_token());
        Ok(Credentials {
            secret: text_of(&values, Secret::Cluster).unwrap_or_default().into_bytes(),
            secondary_secret: text_of(&values, Secret::SecondaryCluster).map(String::into_bytes),
            tls,
            admin_token: text_of(&values, Secret::AdminToken),
            admin_read_token: text_of(&values, Secret::AdminReadToken),
            app_tokens: app_tokens.map(|value| value.without_bom().to_owned()).collect(),
            key_file: None,
            is_admin_locked: false,
            is_admin_public: settings.admin.public_admin,
            weak,
        })
    }
}

/// Returns `None` with `--auth none`.
pub async fn load_auth(
    settings: &Settings,
    credentials: &mut Credentials,
    env: &Env,
) -> Result<Option<Loaded>, ConfigError> {
    settings.access.warn_if_open(settings.client.listen);
    let Some(mut options) = settings.access.options(settings.mode().restores_itself()) else {
        return Ok(None);
    };
    options.app_tokens = credentials.app_tokens.iter().map(|token| AppToken::new(token)).collect();

    let loaded = options.load(env).await.map_err(|error| ConfigError(format!("{error:#}")))?;
    credentials.key_file = loaded.key_file();
    Ok(Some(loaded))
}

fn text_of(values: &[Value], secret: Secret) -> Option<String> {
    values.iter().find(|value| value.secret == secret).map(|value| value.text.clone())
}

/// A secret that was given.
struct Value {
    secret: Secret,
    /// The flag or variable that gave it.
    setting: &'static str,
    text: String,
}

impl Value {
    fn read(settings: &Settings, env: &Env, secret: Secret) -> Result<Option<Value>, String> {
        let variable = secret.variable();
        let Some(file) = settings.secret_file(secret) else {
            let text = settings.secrets.get(secret);
            return Ok(text.map(|text| Value { secret, setting: variable, text: text.to_owned() }));
        };
        let flag = secret.flag();
        match secret::read(env, file) {
            Ok(text) => Ok(Some(Value { secret, setting: flag, text })),
            Err(error) => Err(format!(
                "{flag} or {variable}_FILE: {error:#}. To pass {} without a file, set {variable} instead",
                secret.name()
            )),
        }
    }

    fn without_bom(&self) -> &str {
        self.text.trim_start_matches('\u{feff}')
    }

    /// Fails if the secret is unusable. Returns a flaw that is tolerated, because earlier releases did.
    fn check(&self, settings: &Settings) -> Result<Option<&'static str>, ConfigError> {
        let text = self.without_bom();
        let is_on_client_port = match self.secret {
            Secret::AdminToken | Secret::AdminReadToken => settings.admin.public_admin,
            secret => secret.is_app_token(),
        };
        let is_strict = settings.mode().is_container() || is_on_client_port;
        let is_token = !matches!(self.secret, Secret::Cluster | Secret::SecondaryCluster);
        if is_placeholder(text) {
            return if is_strict || is_token {
                Err(self.refusal(PLACEHOLDER))
            } else {
                Ok(Some(PLACEHOLDER))
            };
        }
        if text.chars().count() < MIN_LENGTH {
            return if is_strict { Err(self.refusal(SHORT)) } else { Ok(Some(SHORT)) };
        }
        if self.secret.is_app_token() && !is_one_word(text) {
            return Err(self.refusal(
                "must be one word of printable ASCII, without a comma or quotes around it (a second value \
                 belongs in HEADWATER_SECONDARY_APP_TOKEN)",
            ));
        }
        Ok(None)
    }

    /// Fails if a credential with few rights equals one with more. Those come first in [`Secret::ALL`].
    fn check_distinct(&self, earlier: &[Value]) -> Result<(), ConfigError> {
        for other in earlier {
            let must_differ = match self.secret {
                Secret::AdminReadToken => other.secret == Secret::AdminToken,
                Secret::AppToken | Secret::SecondaryAppToken => !other.secret.is_app_token(),
                _ => false,
            };
            if must_differ && self.without_bom() == other.without_bom() {
                return Err(self.refusal(&format!("must differ from {}", other.secret.name())));
            }
        }
        Ok(())
    }

    fn refusal(&self, flaw: &str) -> ConfigError {
        ConfigError(format!("{}: {} {flaw}; {REMEDY}", self.setting, self.secret.name()))
    }
}

/// Quotes remain around a value in an `--env-file`, and a comma suggests a list.
fn is_one_word(text: &str) -> bool {
    let is_quoted = text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']);
    !is_quoted && text.chars().all(|c| c.is_ascii_graphic() && c != ',')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compat::{ServeConfig, settings};
    use headwater_metadata::NodeId;

    #[tokio::test]
    async fn flaws_that_must_not_block_an_upgrade_are_listed() {
        let env = headwater_env::sim::World::new(1).env("n");
        let mut settings = settings(ServeConfig::local(NodeId(1), "/data", "memory://"), &[]).unwrap();
        assert_eq!(Credentials::load(&settings, &env).unwrap().weak, []);
        settings.secrets.cluster = Some("$(openssl rand -hex 32)".to_owned());
        settings.secrets.secondary_cluster = Some("s".repeat(32));
        settings.secrets.admin_token = Some("a".repeat(31));
        assert_eq!(
            Credentials::load(&settings, &env).unwrap().weak,
            [("the cluster secret", PLACEHOLDER), ("the admin token", SHORT)]
        );
    }

    #[tokio::test]
    async fn a_public_admin_api_needs_strong_tokens() {
        let env = headwater_env::sim::World::new(1).env("n");
        let mut settings = settings(ServeConfig::local(NodeId(1), "/data", "memory://"), &[]).unwrap();
        settings.admin.public_admin = true;
        assert!(settings.check().unwrap_err().0.contains("--public-admin requires an admin token"));
        settings.secrets.cluster = Some("short".to_owned());
        for (admin, read, is_refused) in [(31, 32, true), (32, 31, true), (32, 32, false)] {
            settings.secrets.admin_token = Some("a".repeat(admin));
            settings.secrets.admin_read_token = Some("r".repeat(read));
            assert_eq!(Credentials::load(&settings, &env).is_err(), is_refused, "{admin}, {read}");
        }
    }
}
