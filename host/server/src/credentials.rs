//! Loads a node's secrets, tokens and certificates, and rejects those that others could guess.

mod generated;
mod grants;
mod placeholder;

pub(crate) use grants::Grant;
pub(crate) use grants::record_keys;

use crate::config::ConfigError;
use crate::secret::Secret;
use crate::settings::Settings;
use crate::tls::Tls;
use crate::{NodeError, secret};
use headwater_node_auth::{AppToken, KeyFile, Loaded};
use headwater_node_env::Env;
use placeholder::is_placeholder;

const MIN_LENGTH: usize = 32;
const SHORT: &str = "is shorter than 32 characters";
const PLACEHOLDER: &str = "is an unexpanded placeholder";
const REMEDY: &str = "run `openssl rand -hex 32` in a shell, and use the 64 characters that it prints";
const ROTATION: &str =
    "If a cluster already uses this secret, rotate it (docs/tls.md#rotate-the-cluster-secret)";

/// A node's secrets, tokens and certificates.
pub(crate) struct Credentials {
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
    /// Whether `admin_token` is the node's own, instead of a setting.
    pub is_admin_generated: bool,
    /// What is wrong with the secondary cluster secret, which is accepted so that a rotation can end.
    pub secondary_flaw: Option<&'static str>,
}

impl Credentials {
    pub(crate) fn load(settings: &Settings, env: &Env) -> Result<Credentials, NodeError> {
        let mut values = Vec::new();
        for secret in Secret::ALL {
            values.extend(Value::read(settings, env, secret).map_err(NodeError::Secret)?);
        }
        check_all(&values, settings)?;

        let tls = Tls::load(env, settings)?;
        tls.warn_of_plaintext(settings);
        let app_tokens = values.iter().filter(|value| value.secret.is_app_token());
        let secondary = values.iter().find(|value| value.secret == Secret::SecondaryCluster);
        let exposed_secondary = secondary.filter(|value| settings.is_exposed(value.secret));
        let mut credentials = Credentials {
            secret: text_of(&values, Secret::Cluster).unwrap_or_default().into_bytes(),
            secondary_secret: text_of(&values, Secret::SecondaryCluster).map(String::into_bytes),
            tls,
            admin_token: text_of(&values, Secret::AdminToken),
            admin_read_token: text_of(&values, Secret::AdminReadToken),
            app_tokens: app_tokens.map(|value| value.without_bom().to_owned()).collect(),
            key_file: None,
            is_admin_generated: false,
            is_admin_public: settings.admin.public_admin,
            secondary_flaw: exposed_secondary.and_then(Value::flaw),
        };

        if credentials.admin_token.is_none() && settings.access.needs_admin_token() {
            credentials.generate_admin_token(env, &settings.node.data);
        }
        Ok(credentials)
    }
}

/// Checks the secrets that are in variables or in readable files.
pub(crate) fn check_readable(settings: &Settings, env: &Env) -> Result<(), ConfigError> {
    let read = |secret| Value::read(settings, env, secret).ok().flatten();
    check_all(&Vec::from_iter(Secret::ALL.into_iter().filter_map(read)), settings)
}

fn check_all(values: &[Value], settings: &Settings) -> Result<(), ConfigError> {
    for (index, value) in values.iter().enumerate() {
        value.check(settings)?;
        value.check_distinct(&values[..index])?;
    }
    Ok(())
}

/// Returns `None` without `--auth required`.
pub(crate) async fn load_auth(
    settings: &Settings,
    credentials: &mut Credentials,
    env: &Env,
) -> Result<Option<Loaded>, ConfigError> {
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

    /// Why others could guess the secret.
    fn flaw(&self) -> Option<&'static str> {
        let text = self.without_bom();
        if is_placeholder(text) {
            return Some(PLACEHOLDER);
        }
        (text.chars().count() < MIN_LENGTH).then_some(SHORT)
    }

    /// Fails if the secret is unusable.
    fn check(&self, settings: &Settings) -> Result<(), ConfigError> {
        if let Some(flaw) = self.flaw() {
            let is_exposed = settings.is_exposed(self.secret);
            let is_container = settings.mode().is_container();
            return match self.secret {
                Secret::Cluster if is_exposed && !is_container => {
                    Err(ConfigError(format!("{}. {ROTATION}", self.refusal(flaw))))
                }
                // The old secret of a rotation must still decrypt the stored signing keys.
                Secret::Cluster | Secret::SecondaryCluster if !is_container => Ok(()),
                _ if is_exposed || flaw == PLACEHOLDER => Err(self.refusal(flaw)),
                _ => Ok(()),
            };
        }

        if self.secret.is_app_token() && !is_one_word(self.without_bom()) {
            return Err(self.refusal(
                "must be one word of printable ASCII, without a comma or quotes around it (a second value \
                 belongs in HEADWATER_SECONDARY_APP_TOKEN)",
            ));
        }
        Ok(())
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

    /// A node with strong secrets, whose listeners are on loopback.
    fn strong_settings() -> Settings {
        let mut settings = Settings::in_memory(&[]).unwrap();
        settings.secrets.cluster = Some("c".repeat(32));
        settings.secrets.admin_token = Some("a".repeat(32));
        settings.cluster.advertise_peer = Some("http://n:1".to_owned());
        settings
    }

    #[tokio::test]
    async fn a_weak_secret_is_refused_if_its_listener_is_beyond_loopback() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let is_refused = |secret: Secret, text: &str, admin: &str, peer: &str| {
            let mut settings = strong_settings();
            settings.admin.admin = admin.parse().unwrap();
            settings.cluster.peer = peer.parse().unwrap();
            let variable = match secret {
                Secret::Cluster => &mut settings.secrets.cluster,
                Secret::AdminToken => &mut settings.secrets.admin_token,
                _ => &mut settings.secrets.admin_read_token,
            };
            *variable = Some(text.to_owned());

            let is_refused = Credentials::load(&settings, &env).is_err();
            assert_eq!(settings.check_secret_values(&env).is_err(), is_refused);
            is_refused
        };

        let local = "127.0.0.1:1";
        for exposed in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1"] {
            for text in ["admin", "changeme", &"x".repeat(31), &format!("\u{feff}{}", "x".repeat(31))] {
                for token in [Secret::AdminToken, Secret::AdminReadToken] {
                    assert!(is_refused(token, text, exposed, local), "{token:?} {text}");
                    assert!(!is_refused(token, text, local, exposed), "{token:?} {text}");
                }
                assert!(is_refused(Secret::Cluster, text, local, exposed), "{text}");
                assert!(!is_refused(Secret::Cluster, text, exposed, local), "{text}");
            }
            assert!(is_refused(Secret::Cluster, "$(openssl rand -hex 32 | tr -d ' ')", local, exposed));
            assert!(!is_refused(Secret::Cluster, &"x".repeat(32), exposed, exposed));
        }
    }

    #[tokio::test]
    async fn a_weak_secondary_secret_lets_a_rotation_end() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let mut settings = strong_settings();
        settings.cluster.peer = "0.0.0.0:1".parse().unwrap();
        for (text, flaw) in [
            ("changeme", Some(SHORT)),
            ("$(openssl rand -hex 32)", Some(PLACEHOLDER)),
            (&"s".repeat(32), None),
        ] {
            settings.secrets.secondary_cluster = Some(text.to_owned());
            let credentials = Credentials::load(&settings, &env).unwrap();
            assert_eq!(credentials.secondary_secret.as_deref(), Some(text.as_bytes()));
            assert_eq!(credentials.secondary_flaw, flaw);
        }
    }

    #[tokio::test]
    async fn a_public_admin_api_needs_strong_tokens() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let mut settings = Settings::in_memory(&[]).unwrap();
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
