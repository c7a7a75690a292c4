use super::Decision::{Bootstrap, Join, Refuse, Restore, Resume, TakeOverOrRestore};
use super::Directory::*;
use super::*;

const OURS: ClusterId = ClusterId(1);
const OTHER: ClusterId = ClusterId(2);
const RESUME: Decision = Resume { is_restored: false };
const RESUME_RESTORED: Decision = Resume { is_restored: true };
const FOREIGN: Decision = Refuse(Refusal::TwoClusters { directory: OTHER, store: OURS });
const DAMAGED: Decision = Refuse(Refusal::Damaged);
const EMPTIED: Decision = Refuse(Refusal::EmptyStore(OURS));

fn facts(mode: Mode, directory: Directory, latest: Option<ClusterId>) -> Facts {
    Facts { mode, directory, latest, is_superseded: false, retry_reason: None }
}

#[test]
fn each_directory_on_each_store() {
    // The directory and the store, and the start by default, with --join and with --auto-restore.
    let table = [
        (Empty, None, [Bootstrap, Join(None), Restore]),
        (Bootstrapping(OURS), None, [Bootstrap, Bootstrap, Restore]),
        (Joining(OURS), None, [EMPTIED, EMPTIED, Restore]),
        (Restored(OURS), None, [EMPTIED, EMPTIED, Restore]),
        (Member(OURS), None, [EMPTIED, EMPTIED, EMPTIED]),
        (Empty, Some(OURS), [Join(Some(OURS)), Join(Some(OURS)), TakeOverOrRestore]),
        (Bootstrapping(OURS), Some(OURS), [RESUME, RESUME, TakeOverOrRestore]),
        (Joining(OURS), Some(OURS), [Join(Some(OURS)), Join(Some(OURS)), TakeOverOrRestore]),
        (Restored(OURS), Some(OURS), [RESUME_RESTORED; 3]),
        (Member(OURS), Some(OURS), [RESUME; 3]),
        (Bootstrapping(OTHER), Some(OURS), [Join(Some(OURS)), Join(Some(OURS)), TakeOverOrRestore]),
        (Joining(OTHER), Some(OURS), [FOREIGN, FOREIGN, TakeOverOrRestore]),
        (Restored(OTHER), Some(OURS), [FOREIGN, FOREIGN, TakeOverOrRestore]),
        (Member(OTHER), Some(OURS), [FOREIGN; 3]),
        (Damaged(None), None, [DAMAGED; 3]),
        (Damaged(Some(OURS)), None, [DAMAGED, DAMAGED, EMPTIED]),
        (Damaged(None), Some(OURS), [DAMAGED, DAMAGED, TakeOverOrRestore]),
        (Damaged(Some(OURS)), Some(OURS), [DAMAGED, DAMAGED, TakeOverOrRestore]),
        (Damaged(Some(OTHER)), Some(OURS), [DAMAGED, DAMAGED, FOREIGN]),
    ];

    for (directory, latest, starts) in table {
        for (mode, expected) in [Mode::Default, Mode::Join, Mode::AutoRestore].into_iter().zip(starts) {
            let facts = facts(mode, directory, latest);
            assert_eq!(decide(&facts), expected, "{facts:?}");
        }
    }
}

#[test]
fn a_single_node_prefers_its_directory_and_then_its_predecessor() {
    // The directory, whether its cluster is superseded, and the decision.
    let table = [
        (Empty, false, TakeOverOrRestore),
        (Member(OURS), false, RESUME),
        (Member(OTHER), false, FOREIGN),
        (Member(OURS), true, TakeOverOrRestore),
        (Member(OTHER), true, TakeOverOrRestore),
        (Restored(OURS), true, TakeOverOrRestore),
        (Damaged(Some(OURS)), false, TakeOverOrRestore),
        (Damaged(Some(OTHER)), true, TakeOverOrRestore),
    ];
    for (directory, is_superseded, expected) in table {
        for mode in [Mode::AutoRestore, Mode::Container] {
            let facts = Facts { is_superseded, ..facts(mode, directory, Some(OURS)) };
            assert_eq!(decide(&facts), expected, "{facts:?}");
        }
    }
}

#[test]
fn an_outdated_directory_is_restored_unless_another_process_was_faster() {
    for (latest, expected) in [(OURS, Restore), (OTHER, Refuse(Refusal::Preempted))] {
        let facts = Facts {
            retry_reason: Some(RetryReason::Outdated(OURS)),
            ..facts(Mode::AutoRestore, Member(OURS), Some(latest))
        };
        assert_eq!(decide(&facts), expected, "{facts:?}");
    }
}

#[test]
fn a_standby_returns_only_by_a_restore() {
    for (directory, expected) in
        [(Member(OURS), Restore), (Restored(OURS), Restore), (Member(OTHER), FOREIGN)]
    {
        let facts = Facts {
            retry_reason: Some(RetryReason::Replaced),
            ..facts(Mode::AutoRestore, directory, Some(OURS))
        };
        assert_eq!(decide(&facts), expected, "{facts:?}");
    }
}
