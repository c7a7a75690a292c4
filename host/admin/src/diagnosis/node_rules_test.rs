use super::*;
use headwater_node_metadata::{StreamEpoch, StreamId};

const DAY: u64 = 86_400;
const TODAY: u64 = 20_000 * DAY;

fn healthy() -> Facts {
    Facts {
        now_ms: TODAY * 1_000,
        durations: Durations::new(),
        waits_for_store: false,
        consistency: ConsistencyStatus::Sound,
        behind: None,
        is_stuck: false,
        obstacle: None,
        disk_stall: None,
        store: StoreCondition::default(),
        wal_store: None,
        overload: Overload::default(),
        blocked_transfers: BTreeMap::new(),
        policy: PolicyFacts {
            name: "spread".into(),
            failure: None,
            without_effect: None,
            is_broken: false,
            violations: 0,
        },
        certificates: vec![CertificateStatus {
            role: "peer",
            expires: TODAY + 14 * DAY,
            reloads: 0,
            reload_failing: false,
            handshake_failures: 0,
            plaintext_connections: 0,
        }],
    }
}

/// Expects one finding whose description contains `text`, and returns its severity and code.
fn finding(text: &str, change: impl FnOnce(&mut Facts)) -> String {
    let mut facts = healthy();
    change(&mut facts);
    let [found] = <[Finding; 1]>::try_from(findings(&facts)).unwrap();
    assert!(format!("{} {}", found.message, found.remedy).contains(text), "{found:?}");
    format!("{} {}", if found.is_error { "error" } else { "warning" }, found.code)
}

#[test]
fn a_healthy_node_finds_nothing() {
    assert_eq!(findings(&healthy()), []);
}

#[test]
fn store_conditions_are_reported_with_their_cause() {
    let slow = Some(Duration::from_secs(2));
    assert_eq!(finding("2.0 s", |it| it.store.slow = slow), "warning store_slow");
    assert_eq!(finding("quota", |it| it.store.full = Some("quota".into())), "error store_full");
    assert_eq!(finding("GLACIER", |it| it.store.archived = Some("GLACIER".into())), "error store_archived");
    let failing = StoreCondition { failing: Some("403".into()), slow, ..StoreCondition::default() };
    assert_eq!(finding("403", |it| it.store = failing), "error store_failing");
    assert_eq!(
        finding("500", |it| it.store.credentials = Some("500".into())),
        "warning store_credentials_stale"
    );
    let lasted = Some(Duration::from_secs(20));
    assert_eq!(finding("throttling", |it| it.store.throttled = lasted), "warning store_throttled");
    assert_eq!(finding("as versions", |it| it.store.keeps_versions = true), "warning store_keeps_versions");
}

#[test]
fn divergence_is_an_error_only_without_a_majority() {
    let unsettled = finding("keep-state", |it| it.consistency = ConsistencyStatus::Unsettled);
    assert_eq!(unsettled, "error metadata_diverged");
    assert_eq!(
        finding("replaced", |it| it.consistency = ConsistencyStatus::Apart),
        "warning metadata_repairing"
    );
}

#[test]
fn a_policy_fails_by_a_recent_call_or_by_being_broken() {
    let trapped = finding("`spread` is failing: boom", |it| it.policy.failure = Some("boom".into()));
    let suspended = finding("policy log --failures`", |it| {
        (it.policy.without_effect, it.policy.is_broken) = (Some("suspended".into()), true);
        it.durations.insert(Condition::PolicyInactive, Duration::from_secs(60));
    });
    assert_eq!([trapped, suspended], ["error policy_failing"; 2]);
}

#[test]
fn transient_conditions_are_reported_only_once_they_last() {
    let transfer = Condition::Transfer(StreamId(1), StreamEpoch(1));
    for (condition, seconds, text, expected) in [
        (Condition::Starting, 20, "the metadata log", "error node_not_serving"),
        (Condition::Rejoining, 3, "the store", "error node_not_serving"),
        (Condition::NoLeader, 5, "5.0 s", "error no_leader"),
        (Condition::Behind, 5, "ends at entry 4, but the store records entry 9", "error metadata_behind"),
        (Condition::PolicyInactive, 10, "compiling", "warning policy_inactive"),
        (Condition::Unarchived(7), 10, "entry 7", "error archive_lag"),
        (transfer, 30, "1 stream has been stuck for 30 s", "warning transfer_stuck"),
        (
            Condition::TransfersBlocked,
            30,
            "4 streams has been stuck for 30 s: refused",
            "warning transfer_stuck",
        ),
    ] {
        let lasting = |facts: &mut Facts, seconds| {
            facts.durations.insert(condition, Duration::from_secs(seconds));
            facts.waits_for_store = condition == Condition::Rejoining;
            facts.behind = (condition == Condition::Behind).then_some(Behind { own: 4, reached: 9 });
            facts.policy.without_effect = Some("compiling".into());
            if condition == Condition::TransfersBlocked {
                facts.blocked_transfers = [("refused".into(), 3), ("slow".into(), 1)].into();
            }
        };

        let mut early = healthy();
        lasting(&mut early, seconds - 1);
        assert_eq!(findings(&early), [], "{condition:?}");
        assert_eq!(finding(text, |facts| lasting(facts, seconds)), expected);
    }

    let contact = |node, seconds| (Condition::Unreachable(NodeId(node)), Duration::from_secs(seconds));
    assert_eq!(unreachable(&[contact(1, 2), contact(2, 3)].into()), [NodeId(2)]);
}

#[test]
fn certificates_are_reported_before_and_after_they_expire() {
    let expiring = finding("expires in 13 days", |it| it.certificates[0].expires -= 1);
    assert_eq!(expiring, "warning certificate_expiring");
    let expired = finding("expired 2 days ago", |it| it.certificates[0].expires = TODAY - 2 * DAY);
    assert_eq!(expired, "error certificate_expired");
    let reload = finding("--peer-tls-cert", |it| it.certificates[0].reload_failing = true);
    assert_eq!(reload, "warning certificate_reload_failing");
}
