//! The values of `--url` and `--admin`.
//!
//! A default is used only while no variable points elsewhere, because it may then belong to another cluster.

use crate::probe::read_settings;
use clap::builder::{StringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Command};
use headwater_client::internal::{is_loopback, node_url, parse_url};
use headwater_node_admin_api::values::{is_wildcard, listen};
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use std::ffi::OsStr;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::Path;
use url::Host;

pub(crate) const DEFAULT_URL: &str = "http://127.0.0.1:4437";
pub(crate) const DEFAULT_ADMIN_URL: &str = "http://127.0.0.1:4537";
/// Either is right for both listeners, because `--public-admin` puts the admin API on the client port.
const DEFAULT_PORTS: [u16; 2] = [4437, 4537];

/// The settings that name one of a node's listeners.
#[derive(PartialEq)]
struct Listener {
    flag: &'static str,
    url_variable: &'static str,
    /// The id of the flag of `serve`.
    serve_flag: &'static str,
    serve_variable: &'static str,
}

const CLIENT: Listener = Listener {
    flag: "--url",
    url_variable: "HEADWATER_URL",
    serve_flag: "listen",
    serve_variable: "HEADWATER_LISTEN",
};
const ADMIN: Listener = Listener {
    flag: "--admin",
    url_variable: "HEADWATER_ADMIN_URL",
    serve_flag: "admin",
    serve_variable: "HEADWATER_ADMIN",
};

/// The URL or `HOST:PORT` of a node. Call [`NodeAddress::check`] before connecting to it.
#[derive(Clone, Debug)]
pub(crate) struct NodeAddress {
    text: String,
    pub is_default: bool,
    /// The `--admin` of a stream command that has this flag too.
    pub admin_flag: Option<String>,
}

impl NodeAddress {
    /// The given address of an admin API, or else the default.
    pub(crate) fn of_admin(given: Option<String>) -> NodeAddress {
        let is_default = given.is_none();
        NodeAddress {
            text: given.unwrap_or_else(|| DEFAULT_ADMIN_URL.to_owned()),
            is_default,
            admin_flag: None,
        }
    }

    /// Fails if this is a default, and another setting points elsewhere.
    pub(crate) fn check(&self, env: &Env) -> Result<(), ConfigError> {
        if !self.is_default {
            return Ok(());
        }

        let setting = match (variable_pointing_elsewhere(env, self.listener()), &self.admin_flag) {
            (Some(variable), _) => variable,
            (None, Some(url)) if !url.is_empty() && is_elsewhere(url) => ADMIN.flag,
            (None, _) => return Ok(()),
        };

        // The error shows no value, which may hold a secret.
        let Listener { flag, url_variable, .. } = self.listener();
        Err(ConfigError(format!(
            "cannot use the default address {self}: {setting} points elsewhere, so the default may belong to another \
             cluster; pass {flag} URL, or set {url_variable}"
        )))
    }

    fn listener(&self) -> &'static Listener {
        if self.text == DEFAULT_URL { &CLIENT } else { &ADMIN }
    }
}

impl Deref for NodeAddress {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

/// Parses a [`NodeAddress`] with a parser of its text.
#[derive(Clone)]
pub(crate) struct AddressParser<P>(pub P);

/// Leaves it to the client to validate the text.
pub(crate) fn any_address() -> AddressParser<StringValueParser> {
    AddressParser(StringValueParser::new())
}

impl<P: TypedValueParser<Value = String>> TypedValueParser for AddressParser<P> {
    type Value = NodeAddress;

    fn parse_ref(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
    ) -> Result<NodeAddress, clap::Error> {
        self.parse_ref_(command, flag, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<NodeAddress, clap::Error> {
        let text = self.0.parse_ref(command, flag, value)?;
        Ok(NodeAddress { text, is_default: source == ValueSource::DefaultValue, admin_flag: None })
    }
}

fn variable_pointing_elsewhere(env: &Env, wanted: &Listener) -> Option<&'static str> {
    for listener in [&CLIENT, &ADMIN] {
        if variable(listener.url_variable).is_some_and(|url| is_elsewhere(&url)) {
            return Some(listener.url_variable);
        }

        let Some((name, address)) = listen_address(env, listener) else { continue };
        // A platform chooses one port of a container, and the node's other listener keeps its default.
        let is_of_container =
            listener != wanted && listen(&address).is_ok_and(|socket| is_wildcard(socket.ip()));
        if is_elsewhere(&address) && !is_of_container {
            return Some(name);
        }
    }

    // Kubernetes sets this variable of `dev` to a URL, which says nothing about the user's intent.
    let dev_port = variable("HEADWATER_PORT")?.parse().ok()?;
    if DEFAULT_PORTS.contains(&dev_port) { None } else { Some("HEADWATER_PORT") }
}

/// Where a node with the variables of this process listens, with the variable that says so.
fn listen_address(env: &Env, listener: &Listener) -> Option<(&'static str, String)> {
    if let Some(address) = variable(listener.serve_variable) {
        return Some((listener.serve_variable, address));
    }

    let settings = read_settings(env, Some(Path::new(&variable("HEADWATER_CONFIG")?))).ok()?;
    let address: &SocketAddr = settings.get_one(listener.serve_flag)?;
    Some(("HEADWATER_CONFIG", address.to_string()))
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

/// Whether a URL or a listen address is anything but loopback or a wildcard with a default port.
pub(crate) fn is_elsewhere(text: &str) -> bool {
    let text = listen(text).map_or_else(|_| text.to_owned(), |socket| socket.to_string());
    let Ok(url) = node_url(&text).and_then(|url| parse_url(&url)) else { return true };

    let is_here = match url.host() {
        Some(Host::Ipv4(ip)) if is_wildcard(ip.into()) => true,
        Some(Host::Ipv6(ip)) if is_wildcard(ip.into()) => true,
        _ => is_loopback(&url),
    };
    !(is_here && url.port().is_some_and(|port| DEFAULT_PORTS.contains(&port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_with_a_default_port_is_not_elsewhere() {
        for text in [
            ":4437",
            "0.0.0.0:4537",
            "[::]:4437",
            "localhost:4437",
            "https://LOCALHOST:4537/",
            "http://[::1]:4437",
        ] {
            assert!(!is_elsewhere(text), "{text}");
        }
        for text in
            [":8080", "127.0.0.1:4438", "http://localhost", "10.0.0.1:4437", "https://a.example:4537", "4437"]
        {
            assert!(is_elsewhere(text), "{text}");
        }
    }
}
