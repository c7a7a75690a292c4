//! The `serve` flags for access control.

use super::flags::as_duration;
use super::is_loopback;
use crate::config::{ConfigError, duration, show_duration, size};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use headwater_node_auth::{JwksSource, JwtOptions, Options, Prefix};
use headwater_node_metadata::access::RateLimits;
use serde::Serialize;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

/// A view is confirmed once a second, and a confirmation may take as long again.
const MIN_STALENESS: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum AuthMode {
    /// Anyone who reaches the client listener may do anything.
    None,
    /// Requests need a token, a JWT or a signed URL.
    Required,
}

/// Field names are the keys of `--dump-config`.
#[derive(Args, Clone, Debug, Serialize)]
pub(crate) struct AuthFlags {
    /// Whether the client listener requires credentials. Use the same value on every node. Without this flag, the node
    /// is local only: it must listen on loopback, refuses other host names, the pages of other sites and a proxy's
    /// outside clients, and joins no cluster that requires tokens. With --single, the default is `required`.
    #[arg(long, env = "HEADWATER_AUTH", value_enum)]
    auth: Option<AuthMode>,
    /// File containing the app token, which allows every stream operation and no admin request. Defaults to the token
    /// in HEADWATER_APP_TOKEN. Requires --auth required and at least 32 characters. Use the same token on every node.
    #[arg(long, env = "HEADWATER_APP_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub(super) app_token_file: Option<PathBuf>,
    /// File containing a second app token, which is accepted too, for rotation. Defaults to the token in
    /// HEADWATER_SECONDARY_APP_TOKEN.
    #[arg(long, env = "HEADWATER_SECONDARY_APP_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub(super) secondary_app_token_file: Option<PathBuf>,
    /// Path prefix whose streams anyone may read. Can be repeated.
    #[arg(long, env = "HEADWATER_PUBLIC_PREFIX", value_name = "PATH", value_delimiter = ',')]
    public_prefix: Vec<Prefix>,
    /// Let anyone list streams while there is no authentication. With --auth required, listing always needs
    /// the `list` permission.
    #[arg(long, env = "HEADWATER_ALLOW_LISTING", value_parser = crate::input::switch)]
    pub(crate) allow_listing: bool,
    /// URL or file of the JSON Web Key Set that verifies JWTs. Requires --jwt-issuer and --jwt-audience.
    #[arg(long, env = "HEADWATER_JWKS", value_name = "URL|FILE")]
    jwks: Option<JwksSource>,
    /// The `iss` claim that JWTs must have.
    #[arg(long, env = "HEADWATER_JWT_ISSUER", value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    jwt_issuer: Option<String>,
    /// The `aud` claim that JWTs must have. A JWT without `aud` must have it as `client_id`.
    #[arg(long, env = "HEADWATER_JWT_AUDIENCE", value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    jwt_audience: Option<String>,
    /// The claim that holds a JWT's permissions, such as `roles` [default: headwater].
    #[arg(long, env = "HEADWATER_JWT_SCOPE_CLAIM", value_name = "NAME", requires = "jwks", value_parser = NonEmptyStringValueParser::new())]
    jwt_scope_claim: Option<String>,
    /// Requests per second on this node, for each JWT subject and each token without its own limit.
    #[arg(long, env = "HEADWATER_TOKEN_REQUEST_RATE", value_name = "N")]
    token_request_rate: Option<NonZeroU64>,
    /// Body bytes per second on this node, for each JWT subject and each token without its own limit.
    #[arg(long, env = "HEADWATER_TOKEN_BYTE_RATE", value_name = "SIZE", value_parser = positive_size)]
    token_byte_rate: Option<NonZeroU64>,
    /// How long this node accepts stored tokens and the app token without reaching the leader, at least 2s. A higher
    /// value keeps open streams available without a quorum, and delays revocations on a node that is cut off.
    #[arg(long, env = "HEADWATER_AUTH_MAX_STALENESS", value_name = "TIME", default_value = "4s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    auth_max_staleness: Duration,
    /// Origin of the web pages that may read responses, such as https://app.example. Can be repeated. The default is
    /// `*` with --auth, and otherwise the loopback origins.
    #[arg(long, env = "HEADWATER_CORS_ORIGIN", value_name = "ORIGIN", value_delimiter = ',', value_parser = headwater_node_http::parse_origin)]
    cors_origin: Vec<String>,
    /// Generate no admin token, even with --auth required. For `headwater dev`.
    #[arg(long, hide = true)]
    #[serde(skip)]
    no_admin_token: bool,
}

impl AuthFlags {
    pub(crate) fn check(&self, listen: SocketAddr) -> Result<(), ConfigError> {
        let invalid = |message: &str| Err(ConfigError(message.to_owned()));
        let jwt = [self.jwks.is_some(), self.jwt_issuer.is_some(), self.jwt_audience.is_some()];
        if jwt.contains(&true) && jwt.contains(&false) {
            return invalid("--jwks, --jwt-issuer and --jwt-audience must be set together");
        }
        let dependent = [
            ("--jwks", self.jwks.is_some()),
            ("--public-prefix", !self.public_prefix.is_empty()),
            ("--token-request-rate", self.token_request_rate.is_some()),
            ("--token-byte-rate", self.token_byte_rate.is_some()),
        ];
        if let Some((flag, _)) = dependent.iter().find(|(_, is_set)| *is_set && !self.is_required()) {
            return invalid(&format!("{flag} has no effect without --auth required"));
        }
        if self.auth_max_staleness < MIN_STALENESS {
            return invalid(&format!(
                "--auth-max-staleness must be at least {}",
                show_duration(MIN_STALENESS)
            ));
        }
        if self.cors_origin.len() > 1 && self.allows_any_origin() {
            return invalid("--cors-origin `*` cannot be combined with other origins");
        }
        if self.is_local_only() && !is_loopback(listen) {
            return invalid(&format!(
                "the client listener {listen} is not on a loopback address: set --auth required (HEADWATER_AUTH), \
                 or listen on 127.0.0.1. To let anyone who reaches it read, write and delete every stream, set \
                 --auth none"
            ));
        }
        Ok(())
    }

    pub(crate) fn is_required(&self) -> bool {
        self.auth == Some(AuthMode::Required)
    }

    /// Whether the admin API needs a token even on loopback, because it can create tokens for every stream.
    pub(crate) fn needs_admin_token(&self) -> bool {
        self.is_required() && !self.no_admin_token
    }

    pub(super) fn has_jwks(&self) -> bool {
        self.jwks.is_some()
    }

    pub(crate) fn token_limits(&self) -> RateLimits {
        RateLimits { requests: self.token_request_rate, bytes: self.token_byte_rate }
    }

    /// `None` without `--auth required`. Has no app tokens yet.
    pub(crate) fn options(&self, is_single_node: bool) -> Option<Options> {
        let jwt = || {
            let (issuer, audience) = self.jwt_issuer.clone().zip(self.jwt_audience.clone())?;
            let scope_claim = self.jwt_scope_claim.as_deref().unwrap_or("headwater").to_owned();
            Some(JwtOptions { jwks: self.jwks.clone()?, issuer, audience, scope_claim })
        };
        self.is_required().then(|| Options {
            public: self.public_prefix.clone(),
            app_tokens: Vec::new(),
            jwt: jwt(),
            limits: self.token_limits(),
            max_staleness: self.auth_max_staleness,
            is_single_node,
        })
    }

    fn allows_any_origin(&self) -> bool {
        self.cors_origin.iter().any(|origin| origin == "*")
    }

    /// `None` if every origin is allowed.
    pub(super) fn cors_origins(&self) -> Option<Vec<String>> {
        let is_any_by_default = self.auth.is_some() && self.cors_origin.is_empty();
        (!is_any_by_default && !self.allows_any_origin()).then(|| self.cors_origin.clone())
    }

    /// Whether `--auth` was omitted, so that the node serves only its own machine.
    pub(crate) fn is_local_only(&self) -> bool {
        self.auth.is_none()
    }
}

fn positive_size(text: &str) -> Result<NonZeroU64, String> {
    NonZeroU64::new(size(text)?).ok_or_else(|| "must be greater than 0".to_owned())
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn invalid_combinations_name_the_flag() {
        for flags in [
            "--public-prefix /a/",
            "--public-prefix a --auth required",
            "--jwks keys.json --auth required",
            "--jwks keys.json --jwt-issuer i --jwt-audience a",
            "--token-request-rate 5",
            "--token-byte-rate 0 --auth required",
            "--auth-max-staleness 1s",
            "--cors-origin *,https://app.example",
            "--admin-read-token-file token",
        ] {
            let flags: Vec<_> = flags.split(' ').collect();
            let error = Settings::in_memory(&flags).and_then(|settings| settings.check()).unwrap_err();
            assert!(error.0.contains(flags[0]), "{error}");
        }
    }

    #[test]
    fn a_listener_beyond_loopback_needs_a_choice() {
        let check = |listen: &str, flags: &[&str]| {
            let listener = ["--listen", listen, "--advertise", "http://node.example"];
            Settings::in_memory(&[&listener, flags].concat()).unwrap().check()
        };

        for listen in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[fd00::1]:1", "[::ffff:10.0.0.1]:1"] {
            for flags in [&[][..], &["--cors-origin=*"], &["--allow-listing"]] {
                let error = check(listen, flags).unwrap_err();
                assert!(error.0.contains("--auth required") && error.0.contains("--auth none"), "{error}");
            }
            check(listen, &["--auth=none"]).unwrap();
            check(listen, &["--auth=required"]).unwrap();
        }
        for listen in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            check(listen, &[]).unwrap();
        }
    }
}
