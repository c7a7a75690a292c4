//! Finds the routes whose requests all match earlier ones.
//!
//! One path stands for all paths of a route: its own prefix or pattern. A route that matches it also matches every
//! longer path, and only a `*` matches a `*`. In the same way, an unknown address stands for all clients.

use super::{RouteProbe, Rule, Rules};
use crate::routing::RequestData;
use crate::trial::Trial;
use headwater_node_metadata::decision::Config;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

pub(super) type Network = RangeInclusive<IpAddr>;

/// A warning for each route of `config` that never applies. Empty unless `policy` is `rules`.
pub fn hidden_routes(policy: &Trial, config: &Config) -> Vec<String> {
    let routes = Rules::parse(policy, config).route;
    if routes.len() < 2 {
        return Vec::new();
    }

    match RouteProbe::new(policy, &routes) {
        Ok(probe) => find(&probe, &routes).iter().map(|(route, hiding)| describe(route, hiding)).collect(),
        Err(error) => vec![format!("cannot check a copy of the rules for hidden routes: {error}")],
    }
}

/// Each route that never applies, with those that hide it.
pub(super) fn find<'a>(probe: &RouteProbe, routes: &'a [Rule]) -> Vec<(&'a Rule, Vec<&'a Rule>)> {
    let networks = Vec::from_iter(routes.iter().map(networks_of));
    let hidden = routes.iter().enumerate().filter_map(|(index, route)| {
        let hiding = hiding_routes(probe, route, index, &networks)?;
        Some((route, hiding.into_iter().map(|earlier| &routes[earlier]).collect()))
    });
    hidden.collect()
}

/// The earlier routes that take the requests of the one at `index`. `None` if any request reaches it.
fn hiding_routes(
    probe: &RouteProbe,
    route: &Rule,
    index: usize,
    networks: &[Vec<Network>],
) -> Option<BTreeSet<usize>> {
    let mut hiding = BTreeSet::new();
    for operation in route.operations() {
        let find_earlier = |client| {
            let request = RequestData { path: route.path().to_owned(), client, ..RequestData::default() };
            probe.find(operation, &request).filter(|found| *found < index)
        };
        if networks[index].is_empty() {
            hiding.insert(find_earlier(None)?);
        }
        for network in &networks[index] {
            let mut next = Some(*network.start());
            while let Some(client) = next.filter(|client| network.contains(client)) {
                let earlier = find_earlier(Some(client))?;
                hiding.insert(earlier);
                // A route without networks takes all remaining clients.
                let taken = networks[earlier].iter().find(|taken| taken.contains(&client));
                next = taken.and_then(|taken| successor(*taken.end()));
            }
        }
    }
    Some(hiding)
}

pub(super) fn describe(route: &Rule, hiding: &[&Rule]) -> String {
    let cause = match hiding {
        [only] => format!("the route for {:?} on line {} hides it", only.path(), only.line),
        _ => {
            let lines = Vec::from_iter(hiding.iter().map(|earlier| earlier.line.to_string()));
            format!("the routes on lines {} hide it", lines.join(", "))
        }
    };
    format!(
        "line {}: the route for {:?} never applies, because {cause}; the first match applies, so move it up or \
         remove it",
        route.line,
        route.path()
    )
}

pub(super) fn networks_of(route: &Rule) -> Vec<Network> {
    route.values("clients").into_iter().filter_map(parse_network).collect()
}

pub(super) fn parse_network(text: &str) -> Option<Network> {
    let network = match text.split_once('/') {
        Some((address, length)) => IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()?,
        None => IpNet::from(text.parse::<IpAddr>().ok()?),
    };
    Some(network.addr()..=network.broadcast())
}

pub(super) fn successor(address: IpAddr) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().checked_add(1)?).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().checked_add(1)?).into(),
    })
}
