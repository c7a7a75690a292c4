use super::table::MAX_ALIASES;
use super::*;
use crate::routing::{Decision, RequestData};
use headwater_node_metadata::NodeId;
use std::net::Ipv4Addr;

const SERVE: Action = Action::Route(Decision::Here);
const DAY: u64 = 24 * 3600;

fn request(path: &str, client: &str) -> RequestData {
    RequestData { path: path.to_owned(), client: client.parse().ok(), ..RequestData::default() }
}

fn record(table: &RequestClasses, now: u64, operation: Operation, request: &RequestData, action: &Action) {
    let routed = Routed { operation, ownership: Ownership::Unplaced, action, request };
    table.record(Duration::from_secs(now), routed, || vec!["x-key".to_owned()]);
}

fn append(table: &RequestClasses, now: u64, path: &str, client: &str) {
    record(table, now, Operation::Append, &request(path, client), &SERVE);
}

fn report(table: &RequestClasses, now: u64) -> ClassReport {
    table.report(Duration::from_secs(now), &ClassFilter::All)
}

fn describe(class: &RequestClass) -> String {
    let clients = class.key.clients.map(|clients| clients.to_string());
    format!("{} {}", class.key.names, clients.unwrap_or_default())
}

fn total(report: &ClassReport) -> u64 {
    report.classes.iter().flat_map(|class| &class.decisions).map(|decision| decision.count).sum()
}

/// Spreads consecutive numbers like generated ids.
fn id(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[test]
fn a_class_has_its_decisions_with_counts_and_times() {
    let table = RequestClasses::new(Duration::ZERO);
    let billing = request("/billing/a", "10.2.0.5");
    for (now, node) in [(1, 2), (2, 3), (30, 2)] {
        record(&table, now, Operation::Append, &billing, &Action::Route(Decision::Redirect(NodeId(node))));
    }
    table.policy_changed();
    record(&table, 40, Operation::Append, &billing, &Action::Reject(403, "closed".into()));

    let report = report(&table, 100);
    let [class] = &report.classes[..] else { panic!("{report:?}") };
    let decisions = class.decisions.iter().map(|decision| {
        let age = report.age(decision).unwrap().as_secs();
        (decision.verdict.clone(), decision.count, age, report.is_current(decision))
    });
    let expected = [
        (RouteVerdict::Redirect(None), 3, 70, false),
        (RouteVerdict::Reject(403, "closed".into()), 1, 60, true),
    ];
    assert_eq!(Vec::from_iter(decisions), expected);

    for (name, count) in [("/billing/a", 1), ("/billing/b", 0)] {
        let filter = ClassFilter::RejectionsOf(name.to_owned());
        assert_eq!(total(&table.report(Duration::from_secs(100), &filter)), count, "{name}");
    }
}

#[test]
fn a_class_expires_after_eight_days() {
    let table = RequestClasses::new(Duration::ZERO);
    append(&table, 0, "/weekly", "10.0.0.1");
    assert_eq!(report(&table, 7 * DAY).classes.len(), 1);
    assert_eq!(report(&table, 8 * DAY).classes.len(), 0);
}

#[test]
fn changing_reasons_displace_only_rejections_and_quote_no_header() {
    let table = RequestClasses::new(Duration::ZERO);
    append(&table, 0, "/a", "10.0.0.1");
    let mut keyed = request("/a", "10.0.0.1");
    keyed.headers.insert("x-key".to_owned(), "s3cret".repeat(50));
    for now in 1..20 {
        let reason = format!("attempt {now} with {}", "s3cret".repeat(20));
        record(&table, now, Operation::Append, &keyed, &Action::Reject(403, reason.into()));
    }

    let report = report(&table, 20);
    let class = &report.classes[0];
    assert!(class.decisions.iter().any(|decision| decision.verdict == RouteVerdict::Serve));
    let mut reasons = Vec::from_iter(class.decisions.iter().filter_map(|decision| decision.verdict.text()));
    reasons.sort_unstable();
    assert_eq!(reasons, Vec::from_iter((15..20).map(|now| format!("attempt {now} with ..."))));
}

#[test]
fn a_hundred_quiet_classes_outlast_a_million_fresh_names() {
    let table = RequestClasses::new(Duration::ZERO);
    let quiet = Vec::from_iter((0..100).map(|number| format!("/billing/{number}")));
    for name in &quiet {
        append(&table, 0, name, "10.0.0.1");
    }

    let mut fresh = request("", "10.0.0.1");
    for number in 0..1_000_000 {
        fresh.path = format!("/replies/{number}");
        record(&table, number * DAY / 1_000_000, Operation::Append, &fresh, &SERVE);
    }

    let report = report(&table, DAY);
    let classes = Vec::from_iter(report.classes.iter().map(describe));
    assert!(quiet.iter().all(|name| classes.contains(&format!("{name} 10.0.0.1"))));
    assert_eq!(total(&report), 1_000_100);
    assert!(table.records.lock().table.index.len() <= classes.len() + MAX_ALIASES);
}

#[test]
fn no_flood_merges_a_class_elsewhere() {
    type Flood = fn(u64) -> (String, String);
    fn backend(name: String) -> (String, String) {
        (name, "10.0.0.1".to_owned())
    }
    let floods: [(&str, Flood); 9] = [
        ("/replies/* 10.0.0.1", |n| backend(format!("/replies/{:016x}", id(n)))),
        ("/* 10.0.0.1", |n| backend(format!("/{:016x}", id(n)))),
        ("/*/log 10.0.0.1", |n| backend(format!("/{n}/log"))),
        ("/*/* 10.0.0.1", |n| backend(format!("/{:016x}/{:016x}", id(n), id(n + 1)))),
        ("/billing/job-* 10.0.0.1", |n| backend(format!("/billing/job-{n}"))),
        ("/t/*/rooms/* 10.0.0.1", |n| backend(format!("/t/{}/rooms/{n}", n % 500))),
        ("/long/* 10.0.0.1", |n| backend(format!("/long/{n}{}", "x".repeat(4000)))),
        ("/billing/1 172.16.0.0/16", |n| {
            ("/billing/1".to_owned(), Ipv4Addr::from_bits(0xac10_0000 + n as u32 * 13).to_string())
        }),
        ("/feed/* 2001:db8::/32", |n| (format!("/feed/{n}"), format!("2001:db8:{n:x}::1"))),
    ];

    for (merged, flood) in floods {
        let table = RequestClasses::new(Duration::ZERO);
        let mut quiet = Vec::new();
        for number in 0..9_000 {
            let (name, client) = flood(number);
            append(&table, 0, &name, &client);

            if number % 90 == 0 {
                let kinds =
                    [format!("/billing/{number}"), format!("/team{number}/a"), format!("/audit{number}")];
                let name = &kinds[quiet.len() % kinds.len()];
                append(&table, 0, name, "10.0.0.1");
                quiet.push(format!("{name} 10.0.0.1"));
            }
        }

        let report = report(&table, 0);
        let classes = Vec::from_iter(report.classes.iter().map(describe));
        let lost = Vec::from_iter(quiet.iter().filter(|class| !classes.contains(class)));
        assert_eq!(lost, Vec::<&String>::new(), "{merged}");
        assert!(classes.iter().any(|class| class == merged), "{merged}: {:?}", &classes[..3]);
        assert_eq!(total(&report), 9_100, "{merged}");
        let bytes: usize = table.records.lock().table.classes().iter().map(RequestClass::bytes).sum();
        assert!(bytes <= MAX_BYTES, "{merged}");
    }
}

#[test]
fn neither_a_busy_stream_nor_rejections_displace_the_sample() {
    let table = RequestClasses::new(Duration::ZERO);
    for number in 0..5_000 {
        append(&table, 0, &format!("/replies/{number:04}"), "10.0.0.1");
    }
    for number in 0..5_000 {
        append(&table, 20, "/replies/busy", "10.0.0.1");
        let scan = request(&format!("/replies/{}", 5_000 + number), "10.0.0.1");
        record(&table, 20, Operation::Append, &scan, &Action::Reject(403, "no".into()));
    }

    let report = report(&table, 20);
    let decisions = report.classes.iter().flat_map(|class| &class.decisions);
    let admitted =
        decisions.filter(|decision| !decision.verdict.is_rejection() && report.is_recent(decision));
    let others = admitted.filter(|decision| decision.example.path() != "/replies/busy");
    assert_eq!(others.count(), 511);
}

#[test]
fn a_sample_of_long_requests_stays_within_its_memory() {
    let table = RequestClasses::new(Duration::ZERO);
    for number in 0..2_000 {
        let mut long = request(&format!("/long/{number}{}", "x".repeat(1000)), "10.0.0.1");
        long.headers.insert("x-key".to_owned(), "k".repeat(1000));
        record(&table, number, Operation::Append, &long, &SERVE);
    }

    let bytes: usize = table.records.lock().slots.decisions().map(ClassDecision::heap_bytes).sum();
    assert!((slots::MAX_BYTES * 9 / 10..=slots::MAX_BYTES).contains(&bytes), "{bytes}");
}

#[test]
fn a_class_keeps_a_request_without_a_header_among_many_values() {
    let table = RequestClasses::new(Duration::ZERO);
    let plain = request("/a", "10.0.0.1");
    for now in 0..100 {
        let mut keyed = plain.clone();
        keyed.headers.insert("x-key".to_owned(), now.to_string());
        record(&table, now, Operation::Append, if now == 5 { &plain } else { &keyed }, &SERVE);
    }

    let report = report(&table, 100);
    let decisions = &report.classes[0].decisions;
    let have_header = decisions.iter().map(|decision| decision.example.header("x-key").is_some());
    assert_eq!(Vec::from_iter(have_header), [true, true, true, false]);
    assert_eq!(total(&report), 100);
}
