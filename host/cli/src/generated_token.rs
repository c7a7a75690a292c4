//! The admin token that a node on this machine has generated.
//!
//! A loopback port may be a tunnel, or belong to another user. So a listener gets the token only after it has proved
//! that it has it already.

use crate::remedy;
use crate::serve::data_directory;
use anyhow::Result;
use bytes::Bytes;
use headwater_client::internal::{Transport, is_loopback};
use headwater_node_admin_api::access::{CHALLENGE, PROOF, proof};
use headwater_node_env::Env;
use headwater_node_server::secret::{self, admin_token_file};
use http::Request;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use url::{Host, Url};

pub(crate) struct GeneratedToken(String);

impl GeneratedToken {
    /// Reads the token, if there is one and `base` could be its node.
    pub(crate) fn find(env: &Env, base: &Url) -> Option<GeneratedToken> {
        if !is_loopback(base) {
            return None;
        }

        let data = data_directory::of_local_node(env)?;
        secret::read(env, &admin_token_file(&data)).ok().map(GeneratedToken)
    }

    /// Returns the token if the listener at `base` has generated it.
    pub(crate) async fn for_listener(
        &self,
        env: &Env,
        transport: &Transport,
        base: &Url,
    ) -> Result<Option<&str>> {
        let challenge = format!("{:032x}", env.entropy.u128());
        let url = format!("{}://{}/health", base.scheme(), base.authority());
        let request = Request::get(url).header(CHALLENGE, &challenge).body(Bytes::new())?;
        let response = transport.send(request).await.map_err(|error| remedy::admin(&error))?;

        let Some(answer) = response.headers().get(PROOF) else { return Ok(None) };
        let port = base.port_or_known_default().unwrap_or_default();
        let is_proof_of = |ip| *answer == proof(&challenge, SocketAddr::new(ip, port), &self.0);

        // A name has two addresses, and the one that the node does not use may have a relay.
        let mut token = None;
        for ip in addresses_of(base) {
            if listeners_for(ip).into_iter().any(is_proof_of) {
                token = Some(self.0.as_str());
            } else if env.net.connect(&SocketAddr::new(ip, port).to_string()).await.is_ok() {
                return Ok(None);
            }
        }
        Ok(token)
    }
}

/// Where a loopback URL may lead.
fn addresses_of(base: &Url) -> Vec<IpAddr> {
    match base.host() {
        Some(Host::Ipv4(ip)) => vec![ip.into()],
        Some(Host::Ipv6(ip)) => vec![ip.to_canonical()],
        _ => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
    }
}

/// The addresses with which a listener gets the connections to `ip`. `[::]` accepts IPv4 too.
fn listeners_for(ip: IpAddr) -> Vec<IpAddr> {
    let mut listeners = vec![ip, Ipv6Addr::UNSPECIFIED.into()];
    if ip.is_ipv4() {
        listeners.push(Ipv4Addr::UNSPECIFIED.into());
    }
    listeners
}
