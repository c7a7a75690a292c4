//! Matches requests with the routes of a report, and makes up the requests that a route is about.

use super::wit;
use crate::routing::{ClassKey, Operation, SampledRequest};
use headwater_node_metadata::{StreamLabels, canonical_prefix, check_label};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

const MADE_UP_SEGMENT: &str = "example";

/// The conditions of a route, with one of its networks. An earlier route may still take such a request.
pub struct RouteScope {
    /// Its prefix or pattern.
    pub path: String,
    /// The network as it is written. `None` stands for all clients.
    pub clients: Option<String>,
    /// Whether its action is `reject`.
    pub rejects: bool,
    /// The index of its route.
    pub(super) route: usize,
    addresses: Option<RangeInclusive<IpAddr>>,
    operations: Vec<Operation>,
    when: Vec<wit::Condition>,
}

impl RouteScope {
    /// The error completes a sentence about the route.
    pub(super) fn of(index: usize, route: &wit::RouteRule) -> Result<Vec<RouteScope>, String> {
        if !route.path.starts_with('/') {
            return Err("has a path that does not start with /".to_owned());
        }

        let listed = Vec::from_iter(route.operations.iter().copied().map(operation));
        let operations = Operation::ALL.into_iter().filter(|it| listed.is_empty() || listed.contains(it));
        let scope = |clients: Option<&String>, addresses| RouteScope {
            path: canonical_prefix(&route.path),
            clients: clients.cloned(),
            rejects: route.rejects,
            route: index,
            addresses,
            operations: operations.clone().collect(),
            when: route.when.clone(),
        };
        if route.clients.is_empty() {
            return Ok(vec![scope(None, None)]);
        }

        let with_network = |text: &String| match parse_network(text) {
            Some(addresses) => Ok(scope(Some(text), Some(addresses))),
            None => Err(format!("has the invalid network {text:?}")),
        };
        route.clients.iter().map(with_network).collect()
    }

    /// Whether it depends on the labels of the stream.
    pub fn has_conditions(&self) -> bool {
        !self.when.is_empty()
    }

    /// A request for each of its operations, and each value that it accepts for a label.
    pub fn requests(&self) -> Vec<SampledRequest> {
        let name = self.example_name();
        let examples = self.example_labels().into_iter();
        examples.flat_map(|labels| self.requests_for(&name, self.first_client(), &labels)).collect()
    }

    /// Requests for the parts into which `other` may divide it: for the names of both, from the first address of the
    /// other's network and from the first one after it, with the labels of both.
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
        let mut requests = Vec::new();
        for labels in self.labels_shared_with(other) {
            requests.extend(clients.iter().flat_map(|client| self.requests_for(&name, *client, &labels)));
        }
        requests
    }

    fn requests_for(&self, name: &str, client: Option<IpAddr>, labels: &StreamLabels) -> Vec<SampledRequest> {
        let request =
            |operation| SampledRequest::made_up(operation, name, client).with_labels(labels.clone());
        self.operations.iter().copied().map(request).collect()
    }

    /// Labels that meet the conditions. Each accepted value is among them, but not each combination.
    fn example_labels(&self) -> Vec<StreamLabels> {
        let count = self.when.iter().map(|condition| condition.values.len()).max().unwrap_or(1);
        let example = |index: usize| {
            let labels = self.when.iter().filter_map(|wit::Condition { key, values }| {
                Some((key, values.get(index).or(values.first())?))
            });
            labels.filter(|(key, value)| check_label(key, value).is_ok()).collect()
        };
        (0..count).map(example).collect()
    }

    /// Examples of the labels that meet the conditions of both.
    fn labels_shared_with(&self, other: &RouteScope) -> BTreeSet<StreamLabels> {
        let own = self.example_labels().into_iter().next().unwrap_or_default();
        let merge = |theirs: &StreamLabels| StreamLabels::from_iter(own.iter().chain(theirs.iter()));
        other.example_labels().iter().map(merge).filter(|labels| self.has_labels(labels)).collect()
    }

    fn has_labels(&self, labels: &StreamLabels) -> bool {
        self.when.iter().all(|wit::Condition { key, values }| {
            labels.get(key).is_some_and(|own| values.iter().any(|value| value == own))
        })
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
            && self.has_labels(request.labels())
            && path_matches(&self.path, request.path())
    }

    /// A request that meets the conditions and fits the pattern and the network of `class`, if there can be one. It
    /// is `example`, which must be of that class, with as few changes as possible. Labels are ignored.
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
pub(crate) fn depends_on_address(
    routes: &[RouteScope],
    operation: Operation,
    name: &str,
    labels: &StreamLabels,
) -> bool {
    let mut matching = routes.iter().filter(|route| {
        route.operations.contains(&operation) && route.has_labels(labels) && path_matches(&route.path, name)
    });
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

fn parse_network(text: &str) -> Option<RangeInclusive<IpAddr>> {
    let network = match text.split_once('/') {
        Some((address, length)) => IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()?,
        None => IpNet::from(text.parse::<IpAddr>().ok()?),
    };
    Some(network.addr()..=network.broadcast())
}

fn successor(address: IpAddr) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().checked_add(1)?).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().checked_add(1)?).into(),
    })
}

fn operation(from: wit::Operation) -> Operation {
    match from {
        wit::Operation::Create => Operation::Create,
        wit::Operation::Append => Operation::Append,
        wit::Operation::Read => Operation::Read,
        wit::Operation::Tail => Operation::Tail,
        wit::Operation::Inspect => Operation::Inspect,
        wit::Operation::Delete => Operation::Delete,
    }
}
