//! `--auto-restore`: the peer address of a container, and the cleanup after its restore. See
//! `docs/design/auto-restore.md`.

use crate::config::ConfigError;
use crate::{Components, Settings};
use headwater_env::Env;
use headwater_node_api::values::is_wildcard;
use headwater_node_recovery::auto;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(60);
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

/// Deletes the archives that restores have left, once the store is known to be the cluster's.
pub async fn clean_up(parts: Arc<Components>) {
    parts.registered().await;
    while let Err(error) = auto::delete_leftovers(&parts.stores.main).await {
        tracing::warn!(
            "failed to delete the metadata archives from before the restore; will retry: {error:#}"
        );
        parts.env.clock.sleep(CLEANUP_RETRY_DELAY).await;
    }
}

/// Advertises the address of the host's name for a wildcard peer listener, because one template cannot name the
/// address of each container.
pub async fn detect_peer_address(env: &Env, settings: &mut Settings) -> Result<(), ConfigError> {
    if !settings.detects_peer_address() {
        return Ok(());
    }
    let listen = settings.cluster.peer;
    let lookup = async {
        let name = crate::input::read_text(env, Path::new(HOST_NAME_FILE))?;
        let addresses = env.net.resolve(name.trim()).await?;
        let usable =
            addresses.into_iter().filter(|ip| (ip.is_ipv4() || listen.is_ipv6()) && !is_wildcard(*ip));
        usable.min_by_key(|ip| ip.is_loopback()).ok_or_else(|| anyhow::anyhow!("it has none for {listen}"))
    };
    let ip = match lookup.await {
        Ok(ip) => ip,
        // Nobody has asked for that listener, and a restore needs none.
        Err(_) if settings.cluster.single => Ipv4Addr::LOCALHOST.into(),
        Err(error) => {
            return Err(ConfigError(format!(
                "cannot find the address of this host's name: {error:#}. Set --advertise-peer, or leave --peer on loopback"
            )));
        }
    };
    if ip.is_loopback() && settings.cluster.single {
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
