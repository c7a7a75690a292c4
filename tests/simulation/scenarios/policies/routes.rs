//! The table of request classes, as rehearsals and operators see it.

use super::settings::{activate, get, place, post, with_probe};
use crate::harness::{Cluster, run, sleep_ms, url};
use headwater_harness::batches;
use headwater_harness::chaos::Random;
use headwater_node_policy::{Action, Decision, Operation, Ownership, RequestSource};
use headwater_node_server::config::Routing;
use http::Method;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr};

const RARE_CLASSES: u64 = 18;
const FLOOD_REQUESTS: u64 = 12_000;

/// A request that is recorded without being sent, so that it can come from any address.
pub(super) struct Request {
    pub operation: Operation,
    pub path: String,
    pub client: Ipv4Addr,
}

impl RequestSource for Request {
    fn path(&self) -> &str {
        &self.path
    }

    fn host(&self) -> Cow<'_, str> {
        "streams.example".into()
    }

    fn client(&self) -> Option<IpAddr> {
        Some(self.client.into())
    }

    fn header(&self, _: &str) -> Option<Cow<'_, str>> {
        None
    }
}

impl Request {
    pub fn record(&self, cluster: &Cluster) {
        self.record_as(cluster, &Action::Route(Decision::Here));
    }

    pub fn record_as(&self, cluster: &Cluster, action: &Action) {
        cluster.parts(1).policies.routed(self.operation, Ownership::Unplaced, action, Some(self));
    }
}

pub(super) fn texts(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect()
}

/// A request for a fresh name, or from a fresh address, or both.
fn flood(kind: u64, random: &mut Random) -> Request {
    let id = random.below(u64::MAX);
    let backend = Ipv4Addr::new(10, 0, 0, 1 + random.below(3) as u8);
    let visitor = Ipv4Addr::from_bits((32 << 24) + random.below(160 << 24) as u32);
    let (path, client) = match kind {
        0 => (format!("/replies/{id:016x}"), backend),
        1 => (format!("/{id:016x}/log"), backend),
        2 => (format!("/chats/{}/{id}", random.below(300)), visitor),
        3 => (format!("/job-{id}"), backend),
        4 => ("/feed".to_owned(), visitor),
        _ => (format!("/replies/{id:016x}"), Ipv4Addr::from_bits(0x0a09_0000 + random.below(1 << 16) as u32)),
    };
    let operation = [Operation::Create, Operation::Append, Operation::Tail][random.below(3) as usize];
    Request { operation, path, client }
}

/// A request that differs from all floods in its name or its network, and a route that rejects only it.
fn rare(number: u64, random: &mut Random) -> (Request, String) {
    let (path, client) = match random.below(3) {
        0 => (format!("/billing{number}/a"), Ipv4Addr::new(10, 0, 0, 1)),
        1 => (format!("/audit{number}"), Ipv4Addr::new(10, 0, 0, 2)),
        _ => (format!("/replies/{:016x}", random.below(u64::MAX)), Ipv4Addr::new(192, 168, number as u8, 5)),
    };
    let route = format!("[[route]]\nprefix = '{path}'\nclients = ['{client}']\naction = 'reject'\n");
    (Request { operation: Operation::Append, path, client }, route)
}

#[test]
fn a_rehearsal_finds_each_rare_class_among_floods() {
    for seed in 1..=3 {
        run(async move {
            let mut random = Random::new(seed);
            let mut cluster = Cluster::new(seed);
            cluster.bootstrap(1).await;
            cluster.admin(1, Method::POST, "/admin/shipped-policies/rules", "{}").await;

            let kinds = [seed - 1, seed + 2, random.below(6)];
            let mut config = String::new();
            let mut expected = Vec::new();
            for number in 10..10 + RARE_CLASSES {
                let (request, route) = rare(number, &mut random);
                request.record(&cluster);
                config += &route;
                expected.push(format!(
                    "rejects appends to `{}` from {}, last seen",
                    request.path, request.client
                ));

                for _ in 0..FLOOD_REQUESTS / RARE_CLASSES {
                    flood(kinds[random.below(3) as usize], &mut random).record(&cluster);
                }
            }

            let rehearsal = post(&cluster, "rules/rehearse", json!({ "config": config }), 200).await;
            let lockouts = texts(&rehearsal["lockouts"]);
            assert_eq!(lockouts.len(), expected.len(), "seed {seed}: {lockouts:#?}");
            for class in expected {
                assert!(lockouts.iter().any(|line| line.starts_with(&class)), "seed {seed}: {class}");
            }
            assert!(texts(&rehearsal["caveats"]).concat().contains("many names or addresses"), "{rehearsal}");
        });
    }
}

#[test]
fn an_older_request_only_gives_a_warning() {
    run(async {
        let mut cluster = Cluster::new(181);
        cluster.bootstrap(1).await;
        cluster.admin(1, Method::POST, "/admin/shipped-policies/rules", "{}").await;
        for host in [5, 6] {
            let path = format!("/billing/{host}");
            Request { operation: Operation::Append, path, client: Ipv4Addr::new(10, 2, 0, host) }
                .record(&cluster);
        }
        let request =
            json!({ "config": "[[route]]\nprefix = '/billing/'\naction = 'reject'\nreason = 'closed'" });
        let class = "rejects appends to `/billing/` from 10.2.0.0/24";

        sleep_ms(40 * 60_000).await;
        let rehearsal = post(&cluster, "rules/rehearse", request.clone(), 200).await;
        assert_eq!(rehearsal["passed"], false);
        assert_eq!(texts(&rehearsal["lockouts"]), [format!("{class}, last seen 40 minutes ago: 403 closed")]);
        assert_eq!(
            texts(&rehearsal["caveats"]),
            ["on node 1, requests are known only since the start 40 minutes ago"]
        );

        sleep_ms(21 * 60_000).await;
        let rehearsal = post(&cluster, "rules/rehearse", request, 200).await;
        assert_eq!(rehearsal["passed"], true);
        let warning = format!("the policy {class}, last seen 61 minutes ago: 403 closed");
        let made_up = "the policy rejects all requests for `/billing/example`, which work now: 403 closed";
        assert_eq!(texts(&rehearsal["warnings"]), [&warning, made_up]);
    });
}

#[test]
fn a_node_that_is_down_is_named() {
    run(async {
        let mut cluster = with_probe(186).await;
        cluster.request(3, Method::GET, "/a", "").await;
        cluster.kill(3);
        sleep_ms(30_000).await;

        let rehearsal = post(&cluster, "probe/rehearse", json!({ "config": "echo /a" }), 200).await;
        let routes = get(&cluster, "/admin/policy-routes").await;
        for report in [rehearsal, routes] {
            let caveat = "on node 3, requests are unknown, because no process is running or reachable";
            assert!(texts(&report["caveats"]).contains(&caveat), "{report}");
        }
    });
}

#[test]
fn a_header_is_blamed_only_if_it_may_be_the_cause() {
    run(async {
        let cluster = with_probe(183).await;
        cluster.request(3, Method::GET, "/a", "").await;

        for (config, is_blamed) in [("header x-key\necho /a", false), ("require-header x-key", true)] {
            let rehearsal = post(&cluster, "probe/rehearse", json!({ "config": config }), 200).await;
            assert_eq!(rehearsal["passed"], false, "{config}");
            assert_eq!(texts(&rehearsal["causes"]).concat().contains("x-key"), is_blamed, "{rehearsal}");
        }
    });
}

#[test]
fn no_report_shows_a_header_or_a_query() {
    run(async {
        let cluster = with_probe(184).await;
        activate(&cluster, json!({ "config": "header x-key\necho /a" })).await;
        for path in ["/a?offset=s3cret", "/b?offset=-1&s3cret"] {
            cluster.client().get(url(2, path)).header("x-key", "s3cret").send().await.unwrap();
        }
        cluster.client().get(url(2, "/a")).header("x-key", "s3cret").send().await.unwrap();

        let routes = get(&cluster, "/admin/policy-routes").await;
        let explanation = get(&cluster, "/admin/explain?stream=/a").await;
        let rehearsal =
            post(&cluster, "probe/rehearse", json!({ "config": "header x-key\necho /" }), 200).await;
        for report in [routes, explanation, rehearsal].map(|report| report.to_string()) {
            assert!(report.contains("headers=x-key:...") && !report.contains("s3cret"), "{report}");
        }
    });
}

#[test]
fn a_shadow_names_the_path_and_the_client() {
    run(async {
        let cluster = with_probe(185).await;
        activate(&cluster, json!({ "config": "echo /a" })).await;
        // This policy does not see requests.
        post(&cluster, "shadow", json!({ "digest": "least-ratio" }), 200).await;
        sleep_ms(1_000).await;
        cluster.request(2, Method::GET, "/a", "").await;
        sleep_ms(5_000).await;

        let report = get(&cluster, "/admin/policies/shadow").await;
        let example = &report["routes"]["differed"]["serve-here"]["examples"][0];
        let [asked, decided] = ["asked", "decided"].map(|key| example[key].as_str().unwrap_or_default());
        assert!(
            asked.starts_with("read /a from ") && asked.ends_with(" at node 2 (no such stream)"),
            "{report}"
        );
        assert!(
            decided.starts_with("reject with 403 path=/a") && example["candidate"] == "serve",
            "{report}"
        );
    });
}

#[test]
fn a_shadow_has_a_row_for_each_class() {
    run(async {
        let cluster = with_probe(187).await;
        post(&cluster, "shadow", json!({ "digest": "probe", "config": "echo /a" }), 200).await;
        sleep_ms(70_000).await;
        for host in [1].into_iter().chain([2; 20]) {
            let client = Ipv4Addr::new(10, 0, 0, host);
            Request { operation: Operation::Append, path: "/a".to_owned(), client }.record(&cluster);
        }
        cluster.request(3, Method::GET, "/a3", "").await;
        sleep_ms(5_000).await;

        let report = cluster.command(2, &["policy", "shadow"]).await.unwrap();
        assert!(report.contains("on nodes 1,2,3, counting began 1 minute ago"), "{report}");
        let rows = Vec::from_iter(report.lines().map(|line| Vec::from_iter(line.split_whitespace())));
        for expected in [["append", "/a", "10.0.0.1", "1"], ["append", "/a", "10.0.0.2", "20"]] {
            assert!(rows.iter().any(|row| row.starts_with(&expected) && row.contains(&"403:")), "{report}");
        }
    });
}

#[test]
fn a_request_that_is_forwarded_instead_of_redirected_says_so() {
    for (routing, plain) in [(Routing::Redirect, "redirect"), (Routing::Forward, "forward")] {
        run(async move {
            let mut cluster = Cluster::new(188);
            cluster.configure(move |config| config.client.routing = routing);
            cluster.bootstrap(2).await;
            let other = 3 - place(&cluster, "/a").await;

            let client = cluster.client();
            client.get(url(other, "/a")).send().await.unwrap();
            client
                .request("HEAD", url(other, "/a"))
                .header("headwater-follow-redirects", "0")
                .send()
                .await
                .unwrap();
            let entry = batches::entry("/a", &[("content-type".to_owned(), "text/plain".to_owned())], b"x");
            let batch = client.request("POST", url(other, "/__ds/appends")).body(batches::body(&[entry]));
            batches::results(batch.send().await.unwrap()).unwrap();

            let routes = get(&cluster, "/admin/policy-routes").await;
            for (operation, expected) in [("read", plain), ("inspect", "forward"), ("append", "forward")] {
                let rows = routes["decisions"].as_array().unwrap().iter();
                let sent = rows.filter(|row| row["operation"] == operation && row["action"] != "serve");
                assert_eq!(Vec::from_iter(sent.map(|row| &row["action"])), [expected], "{routes}");
            }
        });
    }
}
