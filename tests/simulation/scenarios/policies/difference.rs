//! A rehearsal as the difference between two policies, also within merged classes.

use super::routes::{Request, texts};
use super::settings::{get, place, post};
use crate::harness::operator::expect_on;
use crate::harness::{Cluster, run, sleep_ms};
use headwater_harness::chaos::Random;
use headwater_node_policy::{Action, Operation};
use http::Method;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

const BACKEND: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
pub(super) const AUDIT: &str =
    "[[route]]\nprefix = '/audit/'\noperations = ['delete']\naction = 'reject'\nreason = 'kept'\n";
/// More than a node has classes.
const FLOOD: u64 = 4_000;

pub(super) async fn with_rules(seed: u64, nodes: u64, config: &str) -> Cluster {
    let mut cluster = Cluster::new(seed);
    cluster.bootstrap(nodes).await;
    cluster.admin(1, Method::POST, "/admin/shipped-policies/rules", "{}").await;
    post(&cluster, "activate", json!({ "digest": "rules", "config": config, "check": false }), 200).await;
    cluster
}

pub(super) async fn rehearse(cluster: &Cluster, config: &str) -> Value {
    post(cluster, "rules/rehearse", json!({ "config": config }), 200).await
}

pub(super) fn breaks_nothing(rehearsal: &Value) -> bool {
    rehearsal["summary"].as_str().unwrap().contains("breaks nothing")
}

fn rejecting(condition: &str) -> String {
    format!("[[route]]\n{condition}\naction = 'reject'\nreason = 'closed'\n")
}

fn append(path: String, client: Ipv4Addr) -> Request {
    Request { operation: Operation::Append, path, client }
}

/// Fills the table, which merges all of it into `/t/*/rooms/*`. That class has only names of their length.
fn merge_rooms(cluster: &Cluster) {
    for number in 0..FLOOD {
        append(format!("/t/{:03}/rooms/{number:04}", number % 500), BACKEND).record(cluster);
    }
}

/// How many of the seeds' rules against 2 % of the recent requests pass their rehearsal.
async fn count_missed_rules(seeds: u64) -> u64 {
    let cluster = with_rules(190, 1, "").await;
    let fresh = |random: &mut Random| {
        let client = Ipv4Addr::from_bits((32 << 24) + random.below(160 << 24) as u32);
        append(format!("/t/{:04}/rooms/{:016x}", random.below(10_000), random.below(u64::MAX)), client)
    };
    let mut random = Random::new(0);
    for _ in 0..FLOOD {
        fresh(&mut random).record(&cluster);
    }

    let mut missed = 0;
    for seed in 1..=seeds {
        sleep_ms(11_000).await;
        let mut random = Random::new(seed);
        let prefix = format!("/t/v{seed:03}/");
        let client = Ipv4Addr::new(200, 0, seed as u8, 7);
        let is_tenant = seed.is_multiple_of(2);

        // Some victims only come at the end of the flood.
        for number in 0..3_000_u64 {
            let mut request = fresh(&mut random);
            let is_victim = if seed.is_multiple_of(3) { number >= 2_940 } else { number.is_multiple_of(50) };
            if is_victim && is_tenant {
                request.path = format!("{prefix}rooms/{number:016x}");
            } else if is_victim {
                request.client = client;
            }
            request.record(&cluster);
        }

        let condition =
            if is_tenant { format!("prefix = '{prefix}'") } else { format!("clients = ['{client}']") };
        let rehearsal = rehearse(&cluster, &rejecting(&condition)).await;
        let victim = if is_tenant { prefix } else { format!("from {client},") };
        assert!(texts(&rehearsal["lockouts"]).iter().all(|line| line.contains(&victim)), "{rehearsal}");
        missed += u64::from(rehearsal["passed"] == true);
    }

    // No victim has had a class of its own.
    let routes = get(&cluster, "/admin/policy-routes").await;
    for row in routes["decisions"].as_array().unwrap().iter().filter(|row| row["merged"] == false) {
        let example = row["example"].as_str().unwrap();
        assert!(!example.contains("/t/v") && !example.contains("from 200."), "{example}");
    }
    missed
}

#[test]
fn a_rule_against_a_small_part_of_a_flood_fails() {
    run(async { assert_eq!(count_missed_rules(6).await, 0) });
}

#[test]
#[ignore = "long"]
fn a_rule_against_a_small_part_of_a_flood_fails_on_99_of_100_seeds() {
    run(async { assert!(count_missed_rules(100).await <= 1) });
}

#[test]
fn a_route_within_a_merged_class_gives_a_warning() {
    run(async {
        let cluster = with_rules(191, 1, "").await;
        merge_rooms(&cluster);

        for (condition, expected) in [
            ("prefix = '/t/quiet/'", Some("`/t/quiet/`")),
            ("pattern = '/t/*/rooms/x'\nclients = ['10.0.0.0/8']", Some("`/t/*/rooms/x` from 10.0.0.0/8")),
            ("prefix = '/t/quiet/billing/'", None),
            ("prefix = '/t/quiet/'\noperations = ['delete']", None),
            ("prefix = '/t/quiet/'\nclients = ['10.0.0.2']", None),
        ] {
            let rehearsal = rehearse(&cluster, &rejecting(condition)).await;
            let warning = expected.map(|requests| {
                format!(
                    "the policy rejects appends to {requests}, which a merged class may include: 403 closed"
                )
            });
            let mut warnings = texts(&rehearsal["warnings"]);
            warnings.retain(|line| line.contains("merged class"));
            assert_eq!(warnings, Vec::from_iter(warning), "{condition}");
            assert!(rehearsal["passed"] == true && !breaks_nothing(&rehearsal), "{rehearsal}");
        }
    });
}

#[test]
fn newly_admitted_requests_fail() {
    run(async {
        let cluster = with_rules(192, 1, AUDIT).await;
        place(&cluster, "/a").await;
        let admits = async |policy: &str, requests: &str| {
            let lift = format!("  admits {requests}, which are rejected now: 403 kept\n");
            let line = format!("policy activate {policy} --check --dry-run");
            let output = expect_on(&cluster, 1, &line, 1, &["rehearsal failed", &lift]).await.unwrap();
            assert!(!output.stdout.contains("breaks nothing"), "{output:?}");
            output.stdout
        };
        let report = admits("least-ratio", "deletes of `/audit/`").await;
        assert_eq!(report.matches("admits").count(), 1, "{report}");

        for host in [5, 6] {
            let client = Ipv4Addr::new(10, 2, 0, host);
            let request = Request { operation: Operation::Delete, path: format!("/audit/{host}"), client };
            request.record_as(&cluster, &Action::Reject(403, "kept".into()));
        }
        for policy in ["least-ratio", "native"] {
            let report = admits(policy, "deletes of `/audit/` from 10.2.0.0/24").await;
            assert!(report.contains("  requests: 2 newly admitted, 2 unchanged\n"), "{report}");
            // The recorded clients do not hide that the route is lost for all.
            assert!(report.contains("admits deletes of `/audit/`, which"), "{report}");
        }

        let preview = post(&cluster, "least-ratio/preview", json!({}), 200).await;
        assert_eq!(preview["rehearsal"]["difference"]["requests"]["newly_admitted"], 2);

        let rehearsal = rehearse(&cluster, &format!("{AUDIT}status = 429")).await;
        let detail =
            "rejects deletes of `/audit/` from 10.2.0.0/24 differently: 429 kept instead of 403 kept";
        assert_eq!(texts(&rehearsal["difference"]["requests"]["details"]), [detail]);
        assert!(breaks_nothing(&rehearsal), "{rehearsal}");

        // The last step knows of the warnings of the earlier ones.
        let last = post(&cluster, "rules/rehearse?step=00-0.0-0", json!({}), 200).await;
        assert!(last["passed"] == true && !breaks_nothing(&last), "{last}");
    });
}

#[test]
fn a_route_that_is_lost_in_part_fails() {
    run(async {
        let office = "[[route]]\nprefix = '/ledger/'\nclients = ['10.0.0.0/24']\naction = 'redirect'\n";
        let ledger = rejecting("prefix = '/ledger/'\nclients = ['10.0.0.0/8']");
        let narrower = rejecting("prefix = '/ledger/'\nclients = ['10.0.0.0/16']");
        let drafts = "[[route]]\npattern = '/*/drafts/'\noperations = ['delete']\naction = 'redirect'\n";
        let cluster = with_rules(196, 1, &format!("{office}{ledger}{AUDIT}")).await;
        place(&cluster, "/a").await;

        let in_ledger = "(a part of `/ledger/` from 10.0.0.0/8), which are rejected now: 403 closed";
        for (config, expected) in [
            (format!("{AUDIT}{office}{ledger}"), None),
            (
                format!("{office}{AUDIT}"),
                Some(format!("all requests for `/ledger/example` from 10.0.1.0 {in_ledger}")),
            ),
            (
                format!("{office}{narrower}{AUDIT}"),
                Some(format!("all requests for `/ledger/example` from 10.1.0.0 {in_ledger}")),
            ),
            (
                format!("{office}{ledger}{drafts}{AUDIT}"),
                Some(
                    "deletes of `/audit/drafts/` (a part of `/audit/`), which are rejected now: 403 kept"
                        .into(),
                ),
            ),
        ] {
            let rehearsal = rehearse(&cluster, &config).await;
            assert_eq!(breaks_nothing(&rehearsal), expected.is_none(), "{rehearsal}");
            assert_eq!(rehearsal["passed"], expected.is_none(), "{rehearsal}");
            let lift = expected.map(|requests| format!("admits {requests}"));
            assert_eq!(texts(&rehearsal["lifted"]), Vec::from_iter(lift), "{config}");
        }
    });
}

#[test]
fn rejecting_a_client_again_after_a_rollback_gives_a_warning() {
    run(async {
        let cluster = with_rules(197, 1, "").await;
        append("/a".into(), BACKEND).record_as(&cluster, &Action::Reject(403, "closed".into()));

        let rehearsal = rehearse(&cluster, &rejecting("prefix = '/a'")).await;
        let warning = "the policy rejects appends to `/a` from 10.0.0.1 again: 403 closed";
        assert_eq!(texts(&rehearsal["warnings"])[0], warning);
        assert!(rehearsal["passed"] == true && !breaks_nothing(&rehearsal), "{rehearsal}");
    });
}

#[test]
fn requests_and_streams_that_go_elsewhere_are_reported() {
    run(async {
        let refusing = "[[place]]\nprefix = '/gpu/'\nrequire = { kind = 'gpu' }\n";
        let cluster = with_rules(193, 2, refusing).await;
        cluster.create(1, "/gpu/a").await;
        let owner = place(&cluster, "/paid/a").await;
        let other = 3 - owner;
        cluster.request(other, Method::GET, "/paid/a", "").await;

        let unchanged = rehearse(&cluster, refusing).await;
        for (subject, tried) in [("requests", "requests"), ("placements", "streams")] {
            let changes = &unchanged["difference"][subject];
            assert!(
                changes["unchanged"] == unchanged[tried] && changes["details"] == json!([]),
                "{unchanged}"
            );
        }
        assert!(breaks_nothing(&unchanged), "{unchanged}");

        let labels = r#"{"labels":{"tier":"fast"}}"#;
        cluster.admin(1, Method::POST, &format!("/admin/nodes/{owner}"), labels).await;
        let config =
            "[[place]]\nprefix = '/paid/'\nrequire = { tier = 'fast' }\n[[route]]\naction = 'forward'";
        let rehearsal = rehearse(&cluster, config).await;
        let difference = &rehearsal["difference"];

        let expected = [
            format!("places `/gpu/a` on node {other}, which is refused now"),
            format!("places `/paid/a` on node {owner} instead of node {other}"),
        ];
        assert_eq!(texts(&difference["placements"]["details"]), expected);
        let is_forwarded = |line: &&str| {
            line.starts_with("sends reads of `/paid/a`") && line.ends_with("forward instead of redirect")
        };
        assert!(texts(&difference["requests"]["details"]).iter().any(is_forwarded), "{rehearsal}");
    });
}

#[test]
fn a_sample_without_requests_passes_but_proves_less() {
    run(async {
        let mut cluster = with_rules(194, 1, "").await;
        place(&cluster, "/a").await;
        cluster.stop(1).await;
        cluster.start(1).await;

        let expected = ["rehearsal passed", "a sample of 1 stream, but was tried on no request"];
        let output =
            expect_on(&cluster, 1, "policy activate least-ratio --check", 0, &expected).await.unwrap();
        assert!(!output.stderr.contains("breaks nothing"), "{output:?}");
    });
}

#[test]
fn the_tenants_of_a_merged_class_are_told_apart() {
    run(async {
        let [first, second, unused] =
            ["/t/aaa/", "/t/bbb/", "/unused/"].map(|it| rejecting(&format!("prefix = '{it}'")));
        let forwarding = "[[route]]\nprefix = '/t/ccc/'\naction = 'forward'\n";
        let cluster = with_rules(195, 1, &format!("{unused}{first}{second}{forwarding}")).await;
        merge_rooms(&cluster);
        for number in 0..600 {
            let tenant = if number < 300 { "aaa" } else { "bbb" };
            let request = append(format!("/t/{tenant}/rooms/{number:04}"), BACKEND);
            request.record_as(&cluster, &Action::Reject(403, "closed".into()));
        }

        let table = cluster.command(1, &["policy", "routes"]).await.unwrap();
        let [_, rejected, _, unmatched] = Vec::from_iter(table.lines())[..] else { panic!("{table}") };
        for text in ["/t/*/rooms/*", " 600 ", "for example /t/aaa/rooms/", ", /t/bbb/rooms/"] {
            assert!(rejected.contains(text), "{table}");
        }
        assert_eq!(unmatched, "the route for /unused/ on line 1 matches no recorded request");

        for (tenant, is_rejected) in [("aaa", true), ("bbb", true), ("ccc", false)] {
            let explanation = get(&cluster, &format!("/admin/explain?stream=/t/{tenant}/rooms/9999")).await;
            assert_eq!(explanation.to_string().contains("403: closed"), is_rejected, "{explanation}");
        }

        let rehearsal = rehearse(&cluster, &format!("{unused}{first}")).await;
        let admitted = "admits appends to `/t/bbb/rooms/*` from 10.0.0.1, which are rejected now: 403 closed";
        let lost = "admits all requests for `/t/bbb/`, which are rejected now: 403 closed";
        assert_eq!(texts(&rehearsal["lifted"]), [admitted, lost]);
    });
}
