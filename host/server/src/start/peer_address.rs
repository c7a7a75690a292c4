//! Finds the peer address of a container.

use crate::Settings;
use crate::config::ConfigError;
use headwater_node_admin_api::values::is_wildcard;
use headwater_node_env::Env;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

/// Advertises the address of the host's name for a wildcard peer listener, because one template cannot name the
/// address of each container.
pub(crate) async fn detect(env: &Env, settings: &mut Settings) -> Result<(), ConfigError> {
    if !settings.detects_peer_address() {
        return Ok(());
    }

    let listen = settings.cluster.peer;
    let lookup = async {
        let name = crate::input::read_text(env, Path::new(HOST_NAME_FILE))?;
        let addresses = env.net.resolve(name.trim()).await?;
        choose(addresses, listen).ok_or_else(|| anyhow::anyhow!("it has none for {listen}"))
    };
    let ip = match lookup.await {
        Ok(ip) => ip,
        // Nobody has asked for that listener, and a restore needs none.
        Err(_) if settings.mode().is_container() => Ipv4Addr::LOCALHOST.into(),
        Err(error) => {
            return Err(ConfigError(format!(
                "cannot find the address of this host's name: {error:#}. Set --advertise-peer, or leave --peer on loopback"
            )));
        }
    };

    if ip.is_loopback() && settings.mode().is_container() {
        tracing::info!(
            "this host's name has only a loopback address, so a container on another host restores instead of \
             taking over; to change that, set --advertise-peer"
        );
    } else if ip.is_loopback() {
        tracing::warn!(%ip, "this host's name has only a loopback address; set --advertise-peer to allow takeovers");
    }
    settings.cluster.advertise_peer = Some(SocketAddr::new(ip, listen.port()).to_string());
    Ok(())
}

/// The address that another host most likely reaches. IPv4 wins a tie, because the listener may have only that.
fn choose(mut addresses: Vec<IpAddr>, listen: SocketAddr) -> Option<IpAddr> {
    addresses.retain(|ip| match ip {
        _ if is_wildcard(*ip) => false,
        IpAddr::V4(_) => true,
        // A link-local address is useless without the name of an interface.
        IpAddr::V6(ip) => listen.is_ipv6() && !ip.is_unicast_link_local(),
    });
    addresses.into_iter().min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_reachable_address_is_chosen() {
        for (listen, addresses, expected) in [
            ("[::]:1", "fd00::2 10.0.0.2", Some("10.0.0.2")),
            ("[::]:1", "127.0.1.1 fe80::2 fd00::2", Some("fd00::2")),
            ("[::]:1", "fe80::2 ::1 127.0.1.1", Some("127.0.1.1")),
            ("0.0.0.0:1", "fd00::2 127.0.1.1", Some("127.0.1.1")),
            ("0.0.0.0:1", "fd00::2 0.0.0.0", None),
        ] {
            let found = addresses.split(' ').map(|ip| ip.parse().unwrap()).collect();
            let chosen = choose(found, listen.parse().unwrap());
            assert_eq!(chosen, expected.map(|ip| ip.parse().unwrap()), "{listen}: {addresses}");
        }
    }
}
