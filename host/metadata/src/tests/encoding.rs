//! Pins the version 15 encoding and tests the procedure for adding fields.

use super::snapshots::{changed_by_most_commands, sealed};
use super::*;
use crate::codec::{DecodeError, Encoding, decode, encode};
use crate::digest::digest_of;
use crate::extension::{extension, is_default};
use crate::version::V15;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[test]
fn entry_bytes_are_pinned() {
    let commands =
        vec![Command::CreateStream(create("/a")), Command::Place { stream: StreamId(300) }, Command::Leave];
    let cases: [(Entry, &[u8]); 3] = [
        (Entry::Upgrade(V15), b"\x81\xa7Upgrade\x0f"),
        (Entry::Silent(session(1, 100)), b"\x81\xa6Silent\x92\x01\x64"),
        (
            Entry::Batch(Batch { session: session(1, 100), number: 2, at_ms: 3, commands }),
            b"\x81\xa5Batch\x94\x92\x01\x64\x02\x03\x93\
              \x81\xacCreateStream\x98\xa2/a\xaatext/plain\xa5Never\xcd\x03\xe8\xc2\xc0\xc0\x92\xc0\xc0\
              \x81\xa5Place\x91\xcd\x01\x2c\xa5Leave",
        ),
    ];
    for (entry, bytes) in cases {
        assert_eq!(encode(&entry), bytes);
        assert_eq!(decode(bytes), Ok(entry));
    }
}

#[test]
fn snapshot_bytes_are_pinned() {
    let mut cluster = changed_by_most_commands();
    cluster.state.version = V15;
    applied(cluster.propose(session(4, 200), Command::RemoveNode { node: NodeId(3) }));
    let bytes = snapshot::encode(&cluster.state);
    assert_eq!(snapshot::peek(&bytes), Ok((cluster.state.digests(), cluster.index)));
    assert_eq!(
        sha256(&bytes).to_string(),
        "2e02a42190fd708fe3bb819cae75ae8f847a034e9e971187d290ba041d6ad0f5"
    );
}

/// Checks that `T` begins with these variants, which serde lists when it meets an unknown one.
fn check_variants<T: DeserializeOwned + std::fmt::Debug>(names: &str) {
    let error = rmp_serde::from_slice::<T>(&encode("?")).unwrap_err().to_string();
    let known: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
    assert!(known.starts_with(&names.split(' ').collect::<Vec<_>>()), "{known:?} must begin with {names}");
}

/// MessagePack stores the name of a variant, and digests hash its position.
#[test]
fn variant_names_and_positions_are_pinned() {
    check_variants::<Entry>("Register Batch Silent Upgrade");
    check_variants::<Command>(
        "SetNode Evict Disown CreateStream DeleteStream Place Open Close Commit Transfer CompleteTransfer \
         CancelTransfer RecoverSession Replace Relocate Trim SetRetention Forget AcceptLoss PutPolicy \
         ActivatePolicy LimitFaults RollBackPolicy ShadowPolicy RemovePolicy Report RefusePolicy \
         ResetPlacement Leave Subscribe GiveUp KeepLog PruneArchive Pin RemoveNode ReadmitNode \
         PruneSessions ActivateConfigured ShadowConfigured PlaceDecided OpenChecked TransferChecked \
         Advertise SetAutoRebalance Merge Access UseWalStore PlaceFirst SetDefaults SeeWalServer SetHealth \
         BoundLease ActivateOnProbation EndProbation SetQuota DropRuns CommitLayered Erasure CreatePlaced \
         CreateWithClosing CloseWithRenewal RecoverWithReasons CreateOpened",
    );

    check_variants::<Piece>("Run Checkpoint");
    check_variants::<Outcome>("Applied Redundant Rejected");
    check_variants::<Answer>("Done Stream Owner Placed Opened Policy Refused Subscribed PlacementRefused");
    check_variants::<Rejection>(
        "NotRegistered NoSession LowerEpoch EpochTaken LaterProcess Number NoNode NoStream NameTaken \
         StreamEpoch OpenElsewhere NotOpen WaitsForRecovery TransferPending NoTransfer SameNode NoSlots \
         NoCandidate NotContiguous NotFlushed ForeignObject MalformedRun UnlinkedObject Eof ForkPoint \
         NotCommitted Damaged NotDamaged NotRetired StillOpen NotCovering NoPolicy PolicyInUse TooLarge \
         Subscription PolicyNamed NeedsVersion OutdatedNode NoPin NodeRemoved LastNode StaleDecision \
         RollbackNotAllowed NoToken TokenTaken TooManyTokens",
    );

    check_variants::<SessionState>("Unknown Registered Retired");
    check_variants::<Ownership>("Unplaced Placed Opened Closed Refused");
    check_variants::<decision::OnFailure>("Fallback Refuse");
    check_variants::<decision::Trigger>(
        "FirstUse Failover Revival Drain Shutdown Rebalance Check Manual Forced",
    );
    check_variants::<Expiry>("Never Ttl At");
    check_variants::<WalFormat>("Objects Files");
    check_variants::<RetiredBy>("Replaced Evicted Silent");
    check_variants::<CachedOutcome>("Fencing Placement");
    check_variants::<PolicyChange>(
        "Put Refused Activated Removed Reset Limited RolledBack ShadowBegun ShadowEnded",
    );

    check_variants::<Delivery>("Webhook WakeStream");
    check_variants::<Origin>("Node Url");
    check_variants::<crate::access::AccessCommand>("CreateToken RevokeToken AddUrlKey");
    check_variants::<PinCommand>("Acquire Renew Release Expire Record");
    check_variants::<Subscribe>("Create Delete Link Unlink Wake Delivered Failed Claim Ack AddKey Change");
    check_variants::<DescriptionChange>("Set Remove");
    check_variants::<Subscribed>("Subscription Woken Idle Done");
    check_variants::<SubscriptionError>(
        "Missing Taken NotPullWake Claimed Fenced NotFollowed TooLarge NoRoom NotWebhook",
    );
}

fn is_unsupported<T: DeserializeOwned>(value: &impl Serialize) -> bool {
    matches!(decode::<T>(&encode(value)), Err(DecodeError::UnsupportedVersion(_)))
}

#[test]
fn unknown_contents_differ_from_malformed_bytes() {
    assert!(is_unsupported::<Command>(&"Future"));
    assert!(is_unsupported::<Command>(&BTreeMap::from([("Future", [1])])));
    assert!(is_unsupported::<Command>(&BTreeMap::from([("Place", [1, 2])])));
    for bytes in [&b""[..], b"\x92\x01", b"\x91\x01", b"\x92\x01\x02\x03", b"\x92\xdb\xff\xff\xff\xff"] {
        assert!(matches!(decode::<Session>(bytes), Err(DecodeError::Malformed(_))), "{bytes:?}");
    }
}

#[test]
fn unknown_snapshot_table_is_a_version_error() {
    let state = State { version: V15, ..State::new() };
    let mut body = snapshot::encode(&state).split_off(44);
    // The low byte of the image's field count.
    body[encode(&(state.digests(), 0)).len() + 2] += 1;
    body.extend(encode(&BTreeMap::from([(99, [1])])));
    assert_eq!(
        snapshot::decode(&sealed(V15, &body)).err(),
        Some(snapshot::DecodeError::Version { found: V15 })
    );
}

extension! {
    struct OneField {
        1 => weight: u32,
    }
}

extension! {
    struct TwoFields {
        1 => weight: u32,
        2 => quota: u32,
    }
}

/// [`Session`] as a later build might declare it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Extended<E: Default + PartialEq> {
    node: NodeId,
    epoch: Epoch,
    #[serde(default, skip_serializing_if = "is_default")]
    added: E,
}

/// Followed by another value, to show that decoding consumes only its own bytes.
fn extended<E: Default + PartialEq>(added: E) -> (Extended<E>, u8) {
    (Extended { node: NodeId(1), epoch: Epoch(100), added }, 7)
}

#[test]
fn default_added_fields_change_nothing() {
    let old = (session(1, 100), 7u8);
    let new = extended(TwoFields::default());
    for encoding in [Encoding::Postcard, Encoding::MessagePack] {
        let bytes = encoding.append(&old, Vec::new());
        assert_eq!(encoding.append(&new, Vec::new()), bytes);
        assert_eq!(encoding.decode(&bytes).as_ref(), Ok(&new));
    }
    assert_eq!(digest_of("entry", &new), digest_of("entry", &old));
    // `entry_hash.rs` hashes tuples of fields.
    assert_eq!(digest_of("stream", &(old, &new.0.added)), digest_of("stream", &old));

    let one = extended(OneField { weight: 5 });
    let two = extended(TwoFields { weight: 5, quota: 0 });
    assert_eq!(encode(&one), b"\x92\x93\x01\x64\x81\x01\x05\x07");
    assert_eq!(encode(&two), encode(&one));
    assert_eq!(digest_of("entry", &two), digest_of("entry", &one));
}

#[test]
fn set_added_fields_are_hashed_and_kept() {
    let value = extended(TwoFields { weight: 0, quota: 5 });
    assert_eq!(decode(&encode(&value)).as_ref(), Ok(&value));
    assert!(is_unsupported::<(Session, u8)>(&value));
    assert!(is_unsupported::<(Extended<OneField>, u8)>(&value));
    for other in [TwoFields::default(), TwoFields { weight: 5, quota: 0 }] {
        assert_ne!(digest_of("entry", &value), digest_of("entry", &extended(other)));
    }
}
