//! Chooses the node for a request: the stream's last known owner, or else a configured node.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// A forgotten owner costs only one redirect.
const MAX_STREAMS: usize = 10_000;
/// After this time the client tries to reach owners directly again.
const FORWARDING_PERIOD: Duration = Duration::from_secs(600);

pub struct Owners {
    nodes: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The index of the configured node in use.
    current: usize,
    /// Stream URLs by path.
    urls: BTreeMap<String, String>,
    /// Monotonic time until which nodes are asked to forward requests.
    forward_until: Duration,
}

/// Where a request is sent first.
pub struct Route {
    pub url: String,
    /// The index of the configured node, or `None` for a cached owner.
    pub node: Option<usize>,
}

impl Owners {
    /// `nodes` are base URLs, at least one.
    pub fn new(nodes: Vec<String>) -> Owners {
        Owners { nodes, state: Mutex::default() }
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub fn route(&self, path: &str) -> Route {
        let state = self.state.lock();
        match state.urls.get(path) {
            Some(url) => Route { url: url.clone(), node: None },
            None => Route { url: format!("{}{path}", self.nodes[state.current]), node: Some(state.current) },
        }
    }

    /// Records the URL that a node redirected to.
    pub fn remember(&self, path: &str, location: &str) {
        let url = location.split_once('?').map_or(location, |(url, _)| url);
        let urls = &mut self.state.lock().urls;
        if urls.len() >= MAX_STREAMS {
            urls.clear();
        }
        urls.insert(path.to_owned(), url.to_owned());
    }

    /// Records that the owner of `path` is running but cannot be reached from here.
    pub fn prefer_forwarding(&self, path: &str, now: Duration) {
        let mut state = self.state.lock();
        state.urls.remove(path);
        state.forward_until = now + FORWARDING_PERIOD;
    }

    pub fn prefers_forwarding(&self, now: Duration) -> bool {
        now < self.state.lock().forward_until
    }

    /// Makes the next request avoid a route that failed.
    pub fn avoid(&self, path: &str, route: &Route) {
        let mut state = self.state.lock();
        state.urls.remove(path);
        // Concurrent failures of one node must not skip the next. A known owner may be a configured node too.
        if route.url.strip_suffix(path) == Some(self.nodes[state.current].as_str()) {
            state.current = (state.current + 1) % self.nodes.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded() {
        let owners = Owners::new(vec!["http://a".to_owned()]);
        for number in 0..=MAX_STREAMS {
            owners.remember(&format!("/{number}"), "http://b/x?offset=1");
        }
        assert_eq!(owners.route("/0").url, "http://a/0");
        assert_eq!(owners.route(&format!("/{MAX_STREAMS}")).url, "http://b/x");
    }
}
