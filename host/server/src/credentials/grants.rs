//! Keeps a returning standby from accepting a credential that its successor has dropped.

use super::Credentials;
use crate::Settings;
use crate::config::ConfigError;
use headwater_node_auth::KeyFile;
use headwater_node_env::Env;
use headwater_node_restore::starts::StartRecord;

// The kinds are stored, and appear in messages.
const APP_TOKEN: &str = "app token";
const ADMIN_TOKEN: &str = "admin token";
const ADMIN_READ_TOKEN: &str = "read-only admin token";
const CLUSTER_SECRET: &str = "cluster secret";
const JWT_ISSUER: &str = "JWT issuer";
const JWT_KEY: &str = "JWT key";
const PUBLIC_PREFIX: &str = "--public-prefix";
const PUBLIC_ADMIN: &str = "--public-admin";
const NO_AUTH: &str = "--auth none";

/// A secret or a setting that gives somebody access.
pub(crate) struct Grant {
    kind: &'static str,
    pub text: String,
}

impl Grant {
    fn new(kind: &'static str, text: impl AsRef<[u8]>) -> Grant {
        let text = String::from_utf8_lossy(text.as_ref());
        Grant { kind, text: text.trim_start_matches('\u{feff}').to_owned() }
    }

    /// Adds its salted hash to a record.
    pub(crate) fn add_to(&self, record: &mut StartRecord) {
        let hash = record.hash(&self.text);
        record.credentials.entry(self.kind.to_owned()).or_default().insert(hash);
    }

    /// Whether the process of a record gives this access too.
    pub(crate) fn is_in(&self, record: &StartRecord) -> bool {
        // Earlier releases record no keys. The grant of the issuer covers a process that has no file.
        if self.kind == JWT_KEY && !record.credentials.contains_key(JWT_KEY) {
            return true;
        }

        let is_for_streams = [APP_TOKEN, JWT_ISSUER, PUBLIC_PREFIX].contains(&self.kind);
        (is_for_streams && record.credentials.contains_key(NO_AUTH))
            || record
                .credentials
                .get(self.kind)
                .is_some_and(|hashes| hashes.contains(&record.hash(&self.text)))
    }
}

fn key_grants(file: &KeyFile) -> Vec<Grant> {
    file.thumbprints().iter().map(|thumbprint| Grant::new(JWT_KEY, thumbprint)).collect()
}

/// Replaces the keys of a record with those that were loaded last.
pub(crate) fn record_keys(file: &KeyFile, record: &mut StartRecord) {
    // A missing entry would let a standby keep all of its keys.
    record.credentials.insert(JWT_KEY.to_owned(), Default::default());
    for grant in key_grants(file) {
        grant.add_to(record);
    }
}

impl Credentials {
    /// Everything that gives access to this process, and that is not in the metadata.
    pub(crate) fn grants(&self, settings: &Settings) -> Vec<Grant> {
        let mut grants = Vec::from_iter(self.app_tokens.iter().map(|token| Grant::new(APP_TOKEN, token)));
        if !self.is_admin_generated {
            grants.extend(self.admin_token.iter().map(|token| Grant::new(ADMIN_TOKEN, token)));
        }
        grants.extend(self.admin_read_token.iter().map(|token| Grant::new(ADMIN_READ_TOKEN, token)));
        if self.is_admin_public {
            grants.push(Grant::new(PUBLIC_ADMIN, ""));
        }
        if !self.secret.is_empty() {
            grants.push(Grant::new(CLUSTER_SECRET, &self.secret));
        }
        grants.extend(self.secondary_secret.iter().map(|secret| Grant::new(CLUSTER_SECRET, secret)));
        let Some(options) = settings.access.options(true) else {
            grants.push(Grant::new(NO_AUTH, ""));
            return grants;
        };
        grants.extend(options.public.iter().map(|prefix| Grant::new(PUBLIC_PREFIX, prefix.as_str())));
        if let Some(jwt) = options.jwt {
            let text = serde_json::json!([jwt.jwks, jwt.issuer, jwt.audience, jwt.scope_claim]);
            grants.push(Grant::new(JWT_ISSUER, text.to_string()));
        }
        grants.extend(self.key_file.iter().flat_map(key_grants));
        grants
    }

    /// Disables the keys of the `--jwks` file that `successor` lacks.
    pub(crate) fn restrict_keys(&self, successor: &StartRecord) {
        let Some(file) = &self.key_file else { return };
        for grant in key_grants(file) {
            if !grant.is_in(successor) {
                let kid = file.disable(&grant.text);
                tracing::warn!(
                    kid,
                    "disabling a key of this process's --jwks file, which a later one has dropped; deploy again to \
                     change that"
                );
            }
        }

        if file.thumbprints().is_empty() {
            tracing::warn!(
                "no key of the --jwks file remains, so JWTs get 503; deploy again with the current keys"
            );
        }
    }

    /// Drops the grants that `successor` lacks, and returns their kinds. Fails if the process cannot do without one.
    pub(crate) fn restrict(
        &mut self,
        settings: &Settings,
        successor: &StartRecord,
        env: &Env,
    ) -> Result<Vec<&'static str>, ConfigError> {
        let dropped = self.missing_in(settings, successor);
        let is_kept = |kind: &'static str, text: &[u8]| Grant::new(kind, text).is_in(successor);

        self.app_tokens.retain(|token| is_kept(APP_TOKEN, token.as_bytes()));
        self.admin_read_token.take_if(|token| !is_kept(ADMIN_READ_TOKEN, token.as_bytes()));
        self.secondary_secret.take_if(|secret| !is_kept(CLUSTER_SECRET, secret.as_slice()));
        self.is_admin_public &= !dropped.contains(&PUBLIC_ADMIN);
        if dropped.contains(&ADMIN_TOKEN) {
            // Without any token, the admin API would be open.
            self.generate_admin_token(env, &settings.node.data);
        }

        // The application would get 401 and give up, whereas it retries a 503.
        let rejects_application = dropped.contains(&APP_TOKEN)
            && self.app_tokens.is_empty()
            && successor.credentials.contains_key(APP_TOKEN);
        let needed =
            if rejects_application { Some(APP_TOKEN) } else { self.missing_in(settings, successor).pop() };
        match needed {
            None => Ok(dropped),
            Some(kind) => Err(ConfigError(format!(
                "cannot serve again: a later process has served without this one's {kind}. Start a container with \
                 the settings that should apply"
            ))),
        }
    }

    /// The kinds of the grants that the process of a record lacks.
    pub(crate) fn missing_in(&self, settings: &Settings, record: &StartRecord) -> Vec<&'static str> {
        self.grants(settings).iter().filter(|grant| !grant.is_in(record)).map(|grant| grant.kind).collect()
    }
}
