//! Lets a request make a node register that waits for the cluster to be raised. Only a session can propose.

use crate::AdminState;
use std::time::Duration;
use tokio::sync::watch;

const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Counts the requests that need a session.
#[derive(Clone, Default)]
pub struct SessionDemand(watch::Sender<()>);

impl SessionDemand {
    /// Whether a request needs a session now.
    pub fn exists(&self) -> bool {
        self.0.receiver_count() > 0
    }

    /// Lets a waiting node register. It keeps its session until the result is dropped.
    pub(crate) async fn wait_for_session(&self, state: &AdminState) -> impl Send + use<> {
        let demand = self.0.subscribe();
        if state.metadata.view().awaits_raise() {
            let registered = async {
                while !state.metadata.has_session() {
                    state.env.clock.sleep(POLL_INTERVAL).await;
                }
            };
            // On timeout, the proposal reports that there is no session.
            state.env.timeout(REGISTRATION_TIMEOUT, registered).await;
        }
        demand
    }
}
