//! `--advertise-named` and `--trusted-proxy`: parses them and publishes the named addresses.

use crate::config::ConfigError;
use headwater_node_admin_api::values::advertised;
use headwater_node_env::Env;
use headwater_node_metadata::addresses::{MAX_ADDRESS, MAX_ADDRESS_NAME, MAX_ADDRESSES};
use headwater_node_metadata::{Command, Outcome};
use headwater_node_raft::Metadata;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Parses `NAME=URL`.
pub(crate) fn named_address(text: &str) -> Result<(String, String), String> {
    let (name, url) =
        text.trim().split_once('=').ok_or("expected NAME=URL, such as internal=http://10.0.0.1:4437")?;
    let is_valid = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if !(1..=MAX_ADDRESS_NAME).contains(&name.len()) || !name.bytes().all(is_valid) {
        return Err(format!(
            "the name must have 1 to {MAX_ADDRESS_NAME} lower-case letters, digits or hyphens"
        ));
    }
    let url = advertised(url)?;
    if url.len() > MAX_ADDRESS {
        return Err(format!("the URL is longer than {MAX_ADDRESS} bytes"));
    }
    Ok((name.to_owned(), url))
}

/// Rejects duplicate names and too many addresses.
pub(crate) fn by_name(addresses: &[(String, String)]) -> Result<BTreeMap<String, String>, ConfigError> {
    if addresses.len() > MAX_ADDRESSES {
        return Err(ConfigError(format!("--advertise-named accepts at most {MAX_ADDRESSES} addresses")));
    }
    let mut map = BTreeMap::new();
    for (name, url) in addresses {
        if map.insert(name.clone(), url.clone()).is_some() {
            return Err(ConfigError(format!("--advertise-named has two addresses named `{name}`")));
        }
    }
    Ok(map)
}

/// Parses an IP address or a network in CIDR notation.
pub(crate) fn network(text: &str) -> Result<IpNet, String> {
    let text = text.trim();
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let network = network.map_err(|_| "expected an IP address or a network, such as 10.0.0.0/8")?;
    if network.addr() != network.addr().to_canonical() {
        return Err("an IPv4-mapped address matches no connection; use IPv4 notation".to_owned());
    }
    if network != network.trunc() {
        return Err(format!("host bits are set; use {} or {}", network.trunc(), network.addr()));
    }
    Ok(network)
}

/// Publishes a session's addresses.
pub(crate) async fn advertise(env: Env, metadata: Metadata, addresses: BTreeMap<String, String>) {
    if addresses.is_empty() {
        return;
    }
    loop {
        match metadata.propose(Command::Advertise { addresses: addresses.clone() }).await {
            Ok(Outcome::Rejected(error)) => {
                return tracing::warn!(%error, "failed to advertise named addresses");
            }
            Ok(_) => return,
            Err(error) => tracing::debug!(%error, "failed to advertise named addresses; retrying"),
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_addresses_are_validated() {
        let address = named_address(" internal=http://Node-1:4437/").unwrap();
        assert_eq!(address, ("internal".to_owned(), "http://node-1:4437".to_owned()));
        for (text, error) in [
            ("http://a", "NAME=URL"),
            ("=http://a", "the name"),
            ("Internal=http://a", "lower-case"),
            ("a=http://0.0.0.0:1", "wildcard"),
        ] {
            assert!(named_address(text).unwrap_err().contains(error), "{text}");
        }
        for (count, error) in [(2, "named `internal`"), (9, "at most 8")] {
            assert!(by_name(&vec![address.clone(); count]).unwrap_err().0.contains(error));
        }
    }

    #[test]
    fn networks_are_validated() {
        for (text, expected) in [("10.0.0.1", "10.0.0.1/32"), (" fd00::/8", "fd00::/8")] {
            assert_eq!(network(text).unwrap().to_string(), expected);
        }
        for (text, error) in [
            ("proxy", "expected"),
            ("10.0.0.0/33", "expected"),
            ("10.0.0.1/8", "10.0.0.0/8"),
            ("::ffff:10.0.0.1", "IPv4 notation"),
        ] {
            assert!(network(text).unwrap_err().contains(error), "{text}");
        }
    }
}
