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
use url::Url;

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

        let expected = proof(&challenge, base.port_or_known_default().unwrap_or_default(), &self.0);
        let is_proved = response.headers().get(PROOF).is_some_and(|answer| *answer == expected);
        Ok(if is_proved { Some(&self.0) } else { None })
    }
}
