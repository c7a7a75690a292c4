//! The random sequences are only useful if every kind of command is sometimes applied.

use super::*;
use crate::access::AccessCommand;
use crate::erasure::ErasureCommand;
use proptest::strategy::ValueTree;

/// Defines `KINDS` and `kind_of`. The match has no wildcard, so a new command does not compile until it is listed.
macro_rules! kinds {
    ($($plain:ident)* ; $($group:ident($inner:ident: $($nested:ident)*))*) => {
        const KINDS: &[&str] = &[$(stringify!($plain),)* $($(stringify!($group::$nested),)*)*];

        pub(super) fn kind_of(command: &Command) -> &'static str {
            match command {
                $(Command::$plain { .. } => stringify!($plain),)*
                $($(Command::$group($inner::$nested { .. }) => stringify!($group::$nested),)*)*
            }
        }
    };
}

kinds! {
    SetNode Evict Disown Leave Report RemoveNode ReadmitNode PruneSessions Advertise SetHealth BoundLease
    CreateStream CreatePlaced DeleteStream Place PlaceFirst PlaceDecided Open OpenChecked Release GiveUp
    Transfer TransferChecked CompleteTransfer CancelTransfer SetAutoRebalance EndEvacuation SetLabels
    Commit CommitLayered Replace Merge Relocate Trim DropRuns Forget SetRetention SetDefaults SetQuota
    CreateWithClosing CreateOpened ReleaseWithRenewal RecoverWithReasons SetHold SetTtl ExpireStream
    AddUsage
    RecoverSession KeepLog AcceptLoss UseWalStore SeeWalServer PruneArchive
    PutPolicy RemovePolicy RefusePolicy ActivatePolicy ActivateConfigured ActivateOnProbation EndProbation
    LimitFaults RollBackPolicy ShadowPolicy ShadowConfigured ChangePlacement ResetPlacement;
    Subscribe(Subscribe: Create Delete Link Unlink Wake Delivered Failed Claim Ack AddKey Change)
    Access(AccessCommand: CreateToken RevokeToken AddUrlKey Authored)
    Erasure(ErasureCommand: Check Finish SetDeadline)
    Pin(PinCommand: Acquire Renew Release Expire Record)
}

/// Releasing a stream completes its transfer, so this command is always redundant or rejected.
const NEVER_APPLIED: &str = "CompleteTransfer";

#[test]
fn random_sequences_cover_every_command() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut applied: BTreeMap<&str, u64> = BTreeMap::new();
    let mut rare = Vec::from_iter(KINDS.iter().filter(|kind| **kind != NEVER_APPLIED));
    for is_latest in [false, true].into_iter().cycle().take(600) {
        let steps = steps().new_tree(&mut runner).expect("a plain strategy").current();
        let (_, writer) =
            run_steps_on(Cluster { is_unchecked: true, ..Cluster::default() }, &steps, is_latest);
        // Each command is applied three times under all checks. The properties check further sequences.
        if rare.iter().any(|kind| writer.applied.contains_key(**kind)) {
            run_steps(&steps, is_latest);
        }
        writer.applied.into_iter().for_each(|(kind, n)| *applied.entry(kind).or_default() += n);
        assert!(!applied.contains_key(NEVER_APPLIED));
        rare.retain(|kind| applied.get(**kind).is_none_or(|n| *n < 3));
        if rare.is_empty() {
            return;
        }
    }
    panic!("{rare:?} are applied fewer than three times: {applied:?}");
}
