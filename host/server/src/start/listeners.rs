//! Opens the client and admin listeners. They come first, because later stages may wait for the store and for other
//! nodes.

use crate::credentials::Credentials;
use crate::sockets::Sockets;
use crate::{NodeError, Settings};
use headwater_node_admin::Admin;
use headwater_node_env::task::critical;
use headwater_node_env::{Env, Listener};
use headwater_node_http::{ProcessRoutes, listen_without_node};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::task::JoinSet;

pub(crate) struct Listeners {
    pub client: Arc<dyn Listener>,
    /// Base URL for clients.
    pub address: String,
    pub admin: Admin,
    pub process: ProcessRoutes,
    /// Responds 503 to clients until it is dropped.
    _unavailable: JoinSet<Infallible>,
}

/// Binds the sockets, unless an earlier attempt has `kept` them.
pub(crate) async fn open(
    settings: &Settings,
    env: &Env,
    credentials: &Credentials,
    tasks: &mut JoinSet<()>,
    kept: &mut Option<Sockets>,
) -> Result<Listeners, NodeError> {
    let tls = &credentials.tls;
    let sockets = match kept {
        Some(sockets) => sockets.clone(),
        None => kept.insert(Sockets::bind(env, settings).await?).clone(),
    };

    let client: Arc<dyn Listener> = tls.secure(Box::new(sockets.client)).into();
    client.limit_unsent(crate::memory::max_unsent(settings.process.memory_limit.budget()));
    let address = tls.advertise(settings, client.local())?;
    tls.spawn_reloaders(tasks);

    let admin_settings = headwater_node_admin::Settings {
        token: credentials.admin_token.clone(),
        is_token_generated: credentials.is_admin_generated,
        read_token: credentials.admin_read_token.clone(),
        https: settings.tls.is_https(),
        client_timeout: settings.client.client_timeout,
    };
    let admin = admin_settings.build(env.clone());
    let public_admin = if credentials.is_admin_public { admin.public() } else { None };
    let process = ProcessRoutes { started: sockets.started, admin: public_admin };

    let mut unavailable = JoinSet::new();
    unavailable.spawn(listen_without_node(client.clone(), env.clone(), process.clone()));
    let admin_listener = tls.secure(Box::new(sockets.admin));
    tasks.spawn(critical("admin-listener", admin.clone().serve(admin_listener)));
    Ok(Listeners { client, address, admin, process, _unavailable: unavailable })
}
