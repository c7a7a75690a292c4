//! Changes a file of rules at random, and compares each verdict with a model of what the rules permit.

use super::difference::{breaks_nothing, with_rules};
use super::settings::post;
use crate::harness::{Cluster, run};
use headwater_harness::chaos::{self, Random};
use headwater_harness::is_long;
use http::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Write as _;

const STREAMS: [&str; 6] = ["/a/1", "/a/x/1", "/a/x/2", "/b/1", "/b/x/1", "/c"];
const PREFIXES: [&str; 6] = ["/", "/a/", "/a/x/", "/a/x/2", "/b/", "/c"];
/// Each with the start of its addresses.
const NETWORKS: [(&str, &str); 4] = [
    ("10.0.0.0/8", "10."),
    ("10.1.0.0/16", "10.1."),
    ("10.1.2.3/32", "10.1.2.3"),
    ("192.168.0.0/24", "192.168.0."),
];
/// One address in each part into which the networks divide all of them, and an unknown one.
const CLIENTS: [&str; 6] = ["10.9.0.1", "10.1.9.9", "10.1.2.3", "192.168.0.77", "198.51.100.1", "unknown"];
/// A route that rejects `read` must also reject `tail`.
const OPERATIONS: [&[&str]; 6] =
    [&["create"], &["append"], &["read", "tail"], &["tail"], &["inspect"], &["delete"]];
/// Of nodes 1 to 3.
const ZONES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone)]
struct Route {
    prefix: &'static str,
    network: Option<(&'static str, &'static str)>,
    /// All if empty.
    operations: Vec<&'static str>,
    rejects: bool,
}

#[derive(Clone)]
struct Place {
    prefix: &'static str,
    zones: BTreeSet<&'static str>,
    key: &'static str,
}

#[derive(Clone, Default)]
struct Rules {
    routes: Vec<Route>,
    places: Vec<Place>,
}

fn index(random: &mut Random, length: usize) -> usize {
    random.below(length as u64) as usize
}

fn pick<T: Copy>(random: &mut Random, items: &[T]) -> T {
    items[index(random, items.len())]
}

impl Route {
    fn random(random: &mut Random) -> Route {
        let operations = BTreeSet::from_iter((0..random.below(3)).flat_map(|_| pick(random, &OPERATIONS)));
        Route {
            prefix: pick(random, &PREFIXES),
            network: (random.below(2) == 0).then(|| pick(random, &NETWORKS)),
            operations: operations.into_iter().copied().collect(),
            rejects: random.below(3) > 0,
        }
    }

    fn matches(&self, stream: &str, operation: &str, client: &str) -> bool {
        stream.starts_with(self.prefix)
            && (self.operations.is_empty() || self.operations.contains(&operation))
            && self.network.is_none_or(|(_, start)| client.starts_with(start))
    }
}

impl Place {
    fn random(random: &mut Random) -> Place {
        Place {
            prefix: pick(random, &PREFIXES),
            zones: (0..2).map(|_| pick(random, &ZONES)).collect(),
            key: pick(random, &["require", "require", "exclude", "prefer"]),
        }
    }

    fn permits(&self, zone: &str) -> bool {
        match self.key {
            "require" => self.zones.contains(zone),
            "exclude" => !self.zones.contains(zone),
            _ => true,
        }
    }
}

/// Adds, removes, replaces or moves one rule.
fn change<T>(rules: &mut Vec<T>, random: &mut Random, new: fn(&mut Random) -> T) {
    let kind = if rules.len() < 2 { 0 } else { random.below(4) };
    let removed = (kind > 0).then(|| rules.remove(index(random, rules.len())));
    let added = match kind {
        1 => return,
        2 => removed.unwrap(),
        _ => new(random),
    };
    rules.insert(index(random, rules.len() + 1), added);
}

impl Rules {
    fn changed(&self, random: &mut Random) -> Rules {
        let mut next = self.clone();
        if random.below(3) == 0 {
            change(&mut next.places, random, Place::random);
        } else {
            change(&mut next.routes, random, Route::random);
        }
        next
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for Place { prefix, zones, key } in &self.places {
            writeln!(text, "[[place]]\nprefix = '{prefix}'\n{key}.zone = {}", json!(zones)).unwrap();
            if *key != "require" {
                text += "require = {}\n";
            }
        }

        for Route { prefix, network, operations, rejects } in &self.routes {
            let action = if *rejects { "reject" } else { "forward" };
            writeln!(text, "[[route]]\nprefix = '{prefix}'\naction = '{action}'").unwrap();
            if let Some((network, _)) = network {
                writeln!(text, "clients = ['{network}']").unwrap();
            }
            if !operations.is_empty() {
                writeln!(text, "operations = {}", json!(operations)).unwrap();
            }
        }
        text
    }

    /// Each admitted request, and each permitted zone of a stream.
    fn permissions(&self) -> BTreeSet<String> {
        let mut permitted = BTreeSet::new();
        for stream in STREAMS {
            let rules = self.places.iter().filter(|rule| stream.starts_with(rule.prefix));
            let rule = rules.max_by_key(|rule| rule.prefix.len());
            let zones = ZONES.iter().filter(|zone| rule.is_none_or(|rule| rule.permits(zone)));
            permitted.extend(zones.map(|zone| format!("{stream} in zone {zone}")));

            for operation in OPERATIONS.concat() {
                let clients = CLIENTS.iter().filter(|client| self.admits(stream, operation, client));
                permitted.extend(clients.map(|client| format!("{operation} {stream} from {client}")));
            }
        }
        permitted
    }

    fn admits(&self, stream: &str, operation: &str, client: &str) -> bool {
        let route = self.routes.iter().find(|route| route.matches(stream, operation, client));
        route.is_none_or(|route| !route.rejects)
    }
}

async fn start_in_three_zones(seed: u64) -> Cluster {
    let cluster = with_rules(seed, 3, "").await;
    for (node, zone) in (1..).zip(ZONES) {
        cluster.api(1).set_node(node, &json!({ "labels": { "zone": zone } })).await.unwrap();
    }
    for stream in STREAMS {
        cluster.create(1, stream).await;
    }
    cluster
}

#[test]
fn no_change_that_permits_more_passes_its_rehearsal() {
    run(async {
        let seed = chaos::seed();
        let cluster = start_in_three_zones(seed).await;
        let mut random = Random::new(seed);
        let mut rules = Rules::default();
        let mut lifts = 0;
        let mut harmless = 0;

        for _ in 0..if is_long() { 3_000 } else { 150 } {
            let next = rules.changed(&mut random);
            let request = json!({ "config": next.text() }).to_string();
            let response = cluster.admin(1, Method::POST, "/admin/policies/rules/rehearse", &request).await;
            // A hidden rejection, or two rules for one prefix.
            if response.status == 422 {
                continue;
            }

            let rehearsal = response.json();
            let context = format!("seed {seed}, from\n{}to\n{}{rehearsal}", rules.text(), next.text());
            if let Some(lifted) = next.permissions().difference(&rules.permissions()).next() {
                assert!(rehearsal["passed"] == false && !breaks_nothing(&rehearsal), "{lifted}: {context}");
                assert!(rehearsal["lifted"][0].is_string(), "{lifted}: {context}");
                lifts += 1;
            }
            harmless += u32::from(breaks_nothing(&rehearsal));

            post(
                &cluster,
                "activate",
                json!({ "digest": "rules", "config": next.text(), "check": false }),
                200,
            )
            .await;
            rules = next;
        }
        assert!(lifts >= 10 && harmless >= 10, "seed {seed}: {lifts} lifts, {harmless} harmless changes");
    });
}
