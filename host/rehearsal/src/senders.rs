//! Makes up the addresses, hosts and headers with which the requests for a stream are tried.

use super::hash;
use super::recorded::Recorded;
use super::router::{MADE_UP_VALUE, Routers};
use super::sample::{Case, paths_in};
use headwater_node_admin_api::stream_groups::first_segment;
use headwater_node_metadata::canonical_prefix;
use headwater_node_policy::report::{RouteScope, network_edges, path_matches};
use headwater_node_policy::{Operation, RouteReplay, SampledRequest};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;

/// How many of the recorded hosts, and of the recorded addresses, are tried.
const MAX_RECORDED: usize = 4;
/// So many first segments get all senders, besides those that a configuration names.
const MAX_SEGMENTS: usize = 64;
/// A public address, and one of each kind that the code of a policy may name.
const USUAL_ADDRESSES: [&str; 5] = ["203.0.113.1", "10.0.0.1", "172.16.0.1", "192.168.0.1", "127.0.0.1"];

/// A request without its stream and its operation.
#[derive(Clone)]
pub(super) struct Sender {
    pub request: SampledRequest,
    /// Follows the stream in a report, such as ` from 10.0.0.1 without the header x-tenant`.
    pub remark: String,
    /// Whether the value of a header is made up, so that a rejection says nothing about real clients.
    pub has_made_up_value: bool,
}

pub(super) struct Senders {
    /// The headers that either policy reads, each with a value that was admitted, if one is known.
    headers: BTreeMap<String, Option<String>>,
    /// These are tried with every stream.
    common: Vec<Sender>,
    others: Vec<Sender>,
    paths: Vec<String>,
    /// For each stream that has had all senders, which of the paths it has.
    tried_paths: HashSet<Vec<bool>>,
    tried_segments: HashSet<String>,
}

impl Senders {
    pub(crate) fn new<'a>(
        routers: &Routers<'_>,
        recorded: &[Recorded<'_>],
        routes: impl Iterator<Item = &'a RouteScope>,
    ) -> Senders {
        let configs =
            [routers.active.view, routers.next.view].map(|view| view.policy_settings().config.text());
        let mut paths = BTreeSet::from_iter(configs.into_iter().flat_map(paths_in).map(canonical_prefix));
        paths.extend(routes.map(|route| route.path.clone()));

        let admitted = || recorded.iter().filter(|it| !it.verdict.is_rejection()).map(|it| it.request);
        let value = |name: &String| admitted().find_map(|request| request.header(name)).map(str::to_owned);
        let headers =
            routers.replays().flat_map(RouteReplay::headers).map(|name| (name.clone(), value(name)));
        let mut senders = Senders {
            headers: headers.collect(),
            common: Vec::new(),
            others: Vec::new(),
            paths: Vec::from_iter(paths),
            tried_paths: HashSet::new(),
            tried_segments: HashSet::new(),
        };

        let mut hosts = Vec::new();
        if routers.any(RouteReplay::reads_host) {
            hosts.extend(
                BTreeSet::from_iter(admitted().map(SampledRequest::host)).into_iter().take(MAX_RECORDED),
            );
        }

        let mut addresses = BTreeSet::new();
        let mut remark = "";
        if routers.any(RouteReplay::reads_client) {
            addresses.extend(configs.into_iter().flat_map(network_edges));
            remark = if addresses.is_empty() { "" } else { " from an unknown address" };
            let seen = BTreeSet::from_iter(admitted().filter_map(SampledRequest::client));
            addresses.extend(seen.into_iter().take(MAX_RECORDED));
            addresses.extend(USUAL_ADDRESSES.iter().filter_map(|text| text.parse::<IpAddr>().ok()));
        }

        senders.add_all(&hosts, &addresses, remark);
        senders
    }

    fn add_all(&mut self, hosts: &[&str], addresses: &BTreeSet<IpAddr>, remark: &str) {
        let blank =
            SampledRequest::made_up(Operation::Read, "", None).with_host(hosts.first().unwrap_or(&""));
        self.common = self.with_and_without_headers(&blank, remark);

        for host in hosts.iter().skip(1) {
            let senders = self.with_and_without_headers(&blank.with_host(host), &format!(" at {host}"));
            self.others.extend(senders);
        }
        for address in addresses {
            let request = blank.with_target("", Some(*address));
            let senders = self.with_and_without_headers(&request, &format!(" from {address}"));
            self.others.extend(senders);
        }
        if self.headers.len() > 1 {
            let senders = Vec::from_iter(self.common.iter().flat_map(|it| self.toggle_headers(&it.request)));
            self.others.extend(senders);
        }
    }

    fn with_and_without_headers(&self, request: &SampledRequest, remark: &str) -> Vec<Sender> {
        let mut without =
            Sender { request: request.clone(), remark: remark.to_owned(), has_made_up_value: false };
        if self.headers.is_empty() {
            return vec![without];
        }

        let mut with = without.clone();
        for (name, value) in &self.headers {
            with.request = with.request.with_header(name, value.as_deref().unwrap_or(MADE_UP_VALUE));
            with.has_made_up_value |= value.is_none();
        }

        let noun = if self.headers.len() == 1 { "header" } else { "headers" };
        let names = Vec::from_iter(self.headers.keys().map(String::as_str)).join(", ");
        without.remark += &format!(" without the {noun} {names}");
        with.remark += &format!(" with the {noun} {names}");
        vec![without, with]
    }

    /// For each header, the request without it if it has it, and otherwise with it.
    pub(crate) fn toggle_headers(&self, request: &SampledRequest) -> Vec<Sender> {
        let is_made_up = |request: &SampledRequest| {
            self.headers
                .iter()
                .any(|(name, value)| value.is_none() && request.header(name) == Some(MADE_UP_VALUE))
        };
        let toggle = |(name, value): (&String, &Option<String>)| {
            let (request, remark) = match request.without_header(name) {
                Some(without) => (without, format!(" without the header {name}")),
                None => {
                    let with = request.with_header(name, value.as_deref().unwrap_or(MADE_UP_VALUE));
                    (with, format!(" with the header {name}"))
                }
            };
            Sender { has_made_up_value: is_made_up(&request), request, remark }
        };
        self.headers.iter().map(toggle).collect()
    }

    /// The first stream of each kind gets all senders. Any other gets the common ones, and one that varies.
    pub(crate) fn for_stream(&mut self, case: &Case) -> impl Iterator<Item = &Sender> + use<'_> {
        let name = &*case.stream.name;
        let mut others = 0..self.others.len();
        if !others.is_empty() && !self.is_new_kind(name) && !case.is_labelled {
            let index = hash(name) as usize % others.len();
            others = index..index + 1;
        }
        self.common.iter().chain(&self.others[others])
    }

    fn is_new_kind(&mut self, name: &str) -> bool {
        let has_new_paths =
            self.tried_paths.insert(self.paths.iter().map(|path| path_matches(path, name)).collect());
        let has_room = self.tried_segments.len() < MAX_SEGMENTS;
        let has_new_segment = has_room && self.tried_segments.insert(first_segment(name).to_owned());
        has_new_paths || has_new_segment
    }
}
