//! Makes up the requests that a route is about, for rehearsals and for the list of unmatched routes.

use super::hidden::{Network, parse_network, successor};
use super::{Rule, Rules};
use crate::routing::{ClassKey, Operation, SampledRequest};
use crate::trial::Trial;
use headwater_node_metadata::canonical_prefix;
use headwater_node_metadata::decision::Config;
use std::collections::BTreeSet;
use std::net::IpAddr;

const MADE_UP_SEGMENT: &str = "example";

/// The conditions of a route, with one of its networks. An earlier route may still take such a request.
pub struct RouteScope {
    /// Its prefix or pattern.
    pub path: String,
    /// The network as it is written. `None` stands for all clients.
    pub clients: Option<String>,
    /// Whether its action is `reject`.
    pub rejects: bool,
    addresses: Option<Network>,
    operations: Vec<Operation>,
}

/// The scopes of all routes in `config`. Empty unless `policy` is `rules`.
pub fn route_scopes(policy: &Trial, config: &Config) -> Vec<RouteScope> {
    Rules::parse(policy, config).route.iter().flat_map(RouteScope::of).collect()
}

impl RouteScope {
    pub(super) fn of(route: &Rule) -> Vec<RouteScope> {
        let scope = |clients: Option<&str>| RouteScope {
            path: canonical_prefix(route.path()),
            clients: clients.map(str::to_owned),
            rejects: route.rejects(),
            addresses: clients.and_then(parse_network),
            operations: route.operations(),
        };

        let networks = route.values("clients");
        if networks.is_empty() {
            return vec![scope(None)];
        }
        networks.into_iter().map(Some).map(scope).collect()
    }

    /// A request for each of its operations.
    pub fn requests(&self) -> Vec<SampledRequest> {
        self.requests_for(&self.example_name(), self.first_client())
    }

    /// Requests for the parts into which `other` may divide it: for the names of both, from the first address of the
    /// other's network and from the first one after it.
    pub fn requests_at_edges_of(&self, other: &RouteScope) -> Vec<SampledRequest> {
        if !may_overlap(&self.path, &other.path) {
            return Vec::new();
        }

        let mut clients = match &other.addresses {
            Some(addresses) => vec![Some(*addresses.start()), successor(*addresses.end())],
            None => Vec::new(),
        };
        clients.retain(|client| client.is_some() && self.has_client(*client));
        if other.has_client(self.first_client()) && !clients.contains(&self.first_client()) {
            clients.push(self.first_client());
        }
        if clients.is_empty() {
            return Vec::new();
        }

        let name = self.name_like(&other.name_like(&self.example_name()));
        clients.into_iter().flat_map(|client| self.requests_for(&name, client)).collect()
    }

    fn requests_for(&self, name: &str, client: Option<IpAddr>) -> Vec<SampledRequest> {
        self.operations.iter().map(|operation| SampledRequest::made_up(*operation, name, client)).collect()
    }

    fn example_name(&self) -> String {
        let mut name = self.path.replace('*', MADE_UP_SEGMENT);
        if name.ends_with('/') {
            name += MADE_UP_SEGMENT;
        }
        name
    }

    fn first_client(&self) -> Option<IpAddr> {
        self.addresses.as_ref().map(|addresses| *addresses.start())
    }

    /// Whether a request meets the conditions.
    pub fn contains(&self, request: &SampledRequest) -> bool {
        self.operations.contains(&request.operation)
            && self.has_client(request.client())
            && path_matches(&self.path, request.path())
    }

    /// A request that meets the conditions and fits the pattern and the network of `class`, if there can be one. It
    /// is `example`, which must be of that class, with as few changes as possible.
    pub fn within(&self, class: &ClassKey, example: &SampledRequest) -> Option<SampledRequest> {
        if !self.operations.contains(&class.operation) {
            return None;
        }

        // Two networks only overlap if one contains the other.
        let mut client = example.client();
        if !self.has_client(client) {
            let first = self.first_client()?;
            if !class.clients?.contains(first) {
                return None;
            }
            client = Some(first);
        }

        let name = self.name_like(example.path());
        class.names.has_pattern_of(&name).then(|| example.with_target(&name, client))
    }

    fn has_client(&self, client: Option<IpAddr>) -> bool {
        match &self.addresses {
            Some(addresses) => client.is_some_and(|client| addresses.contains(&client)),
            None => true,
        }
    }

    /// Replaces or adds the segments of `name` that the path does not match.
    fn name_like(&self, name: &str) -> String {
        let (directory, start) = self.path.rsplit_once('/').unwrap_or_default();
        let mut given = name.split('/');
        let mut segments = Vec::new();
        for wanted in directory.split('/') {
            let segment = given.next().unwrap_or(MADE_UP_SEGMENT);
            segments.push(if wanted == "*" { segment } else { wanted });
        }

        segments.push(given.next().filter(|segment| segment.starts_with(start)).unwrap_or(start));
        segments.extend(given);
        segments.join("/")
    }
}

/// False if no name can match both. It allocates nothing, because it runs for each pair of routes.
fn may_overlap(first: &str, second: &str) -> bool {
    let mut pairs = first.split_inclusive('/').zip(second.split_inclusive('/'));
    pairs.all(|(a, b)| a.starts_with(b) || b.starts_with(a) || a.starts_with('*') || b.starts_with('*'))
}

/// Whether a name has this prefix, in which `*` stands for a segment.
pub fn path_matches(path: &str, name: &str) -> bool {
    let mut segments = name.split_inclusive('/');
    path.split_inclusive('/').all(|wanted| {
        segments.next().is_some_and(|found| match wanted {
            "*/" => found.len() > 1 && found.ends_with('/'),
            _ => found.starts_with(wanted),
        })
    })
}

/// Whether the routes reject an operation for some address, given that they have admitted it for one.
pub(crate) fn depends_on_address(routes: &[RouteScope], operation: Operation, name: &str) -> bool {
    let mut matching =
        routes.iter().filter(|it| it.operations.contains(&operation) && path_matches(&it.path, name));
    let mut has_exception = false;
    let decisive = matching.find(|route| {
        has_exception |= route.addresses.is_some();
        route.rejects || route.addresses.is_none()
    });
    has_exception && decisive.is_some_and(|route| route.rejects)
}

/// The first address of each network that a configuration in any format names, and the first one after it.
pub fn network_edges(config: &str) -> BTreeSet<IpAddr> {
    let words = config.split(|c: char| !c.is_ascii_hexdigit() && !":./".contains(c));
    let networks = words.filter_map(parse_network);
    networks.flat_map(|network| [Some(*network.start()), successor(*network.end())]).flatten().collect()
}
