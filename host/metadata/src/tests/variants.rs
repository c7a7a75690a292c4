//! The choice among the stored variants of an operation.

use super::*;
use crate::decision::Settings;
use crate::version::{V14, V15, V17, V18, V19, V20};
use std::time::Duration;

fn state_at(version: u32) -> State {
    let mut state = State::new();
    state.version = version;
    state
}

#[test]
fn a_create_needs_only_the_version_of_its_inputs() {
    use InitialOwnership::*;
    let cases = [
        (CloseAfter::Default, Unplaced, V14),
        (CloseAfter::Default, Placed, V19),
        (CloseAfter::Default, Opened, V20),
        (CloseAfter::Seconds(1), Unplaced, V20),
        (CloseAfter::Never, Placed, V20),
    ];
    for (after, ownership, since) in cases {
        let closing = CloseOptions { after, reason: None };
        let command = Command::create(create("/a"), closing, ownership);
        assert_eq!(command.since(), since, "{command:?}");
        assert_eq!(command.calls_policy(), ownership != Unplaced, "{command:?}");
        assert_eq!(command.as_create(), Some(&create("/a")));
    }
}

#[test]
fn close_reasons_are_dropped_only_from_a_recovery_below_version_20() {
    let reasons = || CloseReasons::from([(StreamId(1), CloseReason::Failed)]);
    let recover = |version, reasons| state_at(version).recover_command(session(1, 1), vec![], true, reasons);
    assert_eq!(recover(V19, reasons()).since(), V14);
    assert_eq!(recover(V20, reasons()).since(), V20);
    assert_eq!(recover(V20, CloseReasons::new()).since(), V14);

    let commit = |kept, reasons| Command::commit(vec![], WalSeq(0), kept, reasons);
    assert_eq!(commit(BTreeMap::new(), CloseReasons::new()).since(), V14);
    assert_eq!(commit([(StreamId(1), 1)].into(), CloseReasons::new()).since(), V18);
    assert_eq!(commit(BTreeMap::new(), reasons()).since(), V20);
}

#[test]
fn a_policy_without_settings_needs_no_upgrade() {
    let policy = sha256(b"p");
    let configured = Settings { config: Config::new("a"), ..Settings::default() };
    let cases = [
        (Settings::default(), None, V14),
        (configured, None, V15),
        (Settings::default(), Some(Duration::from_secs(1)), V17),
    ];
    for (settings, probation, since) in cases {
        let command = State::new().activate_command(policy, settings, None, probation);
        assert_eq!((command.since(), command.as_activate()), (since, Some(policy)));
    }

    let plain = Command::shadow(Some((policy, Config::default())));
    assert_eq!(plain, Command::ShadowPolicy { policy: Some(policy) });
    assert_eq!(Command::shadow(Some((policy, Config::new("a")))).since(), V15);
    assert_eq!(Command::shadow(None), Command::ShadowPolicy { policy: None });
}
