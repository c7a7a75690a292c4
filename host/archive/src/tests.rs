//! Tests of the format and of reading and sealing. The simulation tests the writer.

use crate::objects::{LOG, SNAPSHOTS};
use crate::pinned::{PinnedArchive, Written};
use crate::segment::{Segment, frame};
use crate::{Archive, ArchiveError, Scrub, parts};
use headwater_node_env::sim::World;
use headwater_node_metadata::{Digest, LogPoint, State};
use headwater_node_raft::ClusterId;
use headwater_node_store::Store;
use object_store::path::Path;

fn state_at(index: u64) -> State {
    let mut state = State::new();
    state.advance(index);
    state
}

fn segment(after: u64, index: u64) -> Segment {
    Segment { after, index, term: 1, ..Segment::default() }
}

/// A snapshot at index 10, and segments 1 to 3 that end at 20, 30 and 40.
async fn archive() -> PinnedArchive {
    let archive = Archive::new(&Store::open("memory://", World::new(1).env("n1")).unwrap(), ClusterId(7));
    let archive = archive.pinned().await.unwrap();
    archive.initialize(&state_at(10)).await.unwrap();
    for number in 1..=3 {
        archive.write_segment(number, &segment(number * 10, number * 10 + 10)).await.unwrap();
    }
    archive
}

async fn missing(archive: &Archive) -> Path {
    match archive.load().await.err() {
        Some(ArchiveError::Missing(key)) => key,
        other => panic!("expected a missing object: {other:?}"),
    }
}

#[test]
fn corruption_is_damage_and_a_later_version_is_not() {
    let key = Path::from("a");
    let bytes = segment(1, 2).encode(&key);
    assert_eq!(Segment::decode(&key, &bytes).unwrap(), segment(1, 2));
    let is_damaged =
        |key, bytes: &[u8]| matches!(Segment::decode(key, bytes), Err(ArchiveError::Damaged { .. }));
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(is_damaged(&key, &flipped) && is_damaged(&key, &bytes[..bit / 8]), "bit {bit}");
    }
    let other = Path::from("b");
    assert!(is_damaged(&other, &bytes));
    let later = Segment::decode(&key, &frame(&key, 2, b"anything"));
    assert!(matches!(later, Err(ArchiveError::UnsupportedVersion { .. })), "{later:?}");
}

#[tokio::test(start_paused = true)]
async fn each_missing_object_is_named() {
    for (directory, number) in [(SNAPSHOTS, 10), (LOG, 1), (LOG, 2), (LOG, 3)] {
        let archive = archive().await;
        archive.store.note_reached(LogPoint { term: 1, index: 35 }).await.unwrap();
        assert_eq!(archive.load().await.unwrap().state.index(), 40);
        archive.store.delete_objects(&[archive.key(directory, number)]).await.unwrap();
        assert_eq!(missing(&archive).await, archive.key(directory, number));
    }
}

#[tokio::test(start_paused = true)]
async fn a_gap_needs_a_snapshot() {
    let archive = archive().await;
    archive.write_segment(4, &segment(90, 90)).await.unwrap();
    assert_eq!(missing(&archive).await, archive.key(SNAPSHOTS, 90));
    archive.write_snapshot(&state_at(90)).await.unwrap();
    assert_eq!(archive.load().await.unwrap().state.index(), 90);
}

#[tokio::test(start_paused = true)]
async fn a_recreated_segment_below_the_snapshot_is_ignored() {
    let archive = archive().await;
    archive.write_snapshot(&state_at(30)).await.unwrap();
    archive.store.delete_objects(&[archive.key(LOG, 1)]).await.unwrap();
    archive.write_segment(1, &Segment { is_seal: true, ..segment(10, 10) }).await.unwrap();
    let loaded = archive.load().await.unwrap();
    assert_eq!((loaded.state.index(), loaded.sealed), (40, false));
}

#[tokio::test(start_paused = true)]
async fn the_last_digest_must_match() {
    let archive = archive().await;
    archive.write_segment(4, &Segment { digest: Some(Digest([1; 32])), ..segment(40, 41) }).await.unwrap();
    assert!(
        matches!(archive.load().await, Err(ArchiveError::Damaged { object, .. }) if object == archive.key(LOG, 4))
    );
    let digest = Some(State::new().digests().fencing);
    archive.write_segment(5, &Segment { digest, ..segment(41, 42) }).await.unwrap();
    assert_eq!(archive.load().await.unwrap().state.index(), 42);
}

#[tokio::test(start_paused = true)]
async fn sealing_is_idempotent_and_takes_the_next_number() {
    let archive = archive().await;
    assert!(!archive.is_superseded().await.unwrap());
    for _ in 0..2 {
        archive.supersede().await.unwrap();
        assert_eq!(archive.seal(None).await.unwrap().index(), 40);
    }
    assert!(archive.is_superseded().await.unwrap());
    assert!(
        matches!(archive.write_segment(4, &segment(40, 50)).await, Ok(Written::Taken(head, _)) if head.is_seal)
    );
    assert_eq!(archive.list(LOG).await.unwrap(), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn the_head_of_a_long_log_takes_few_requests() {
    let archive = archive().await;
    for number in 4..=9_500 {
        archive.write_segment(number, &segment(number * 10, number * 10 + 10)).await.unwrap();
    }
    let before = archive.store.counters().snapshot();
    assert_eq!(archive.find_head(0).await.unwrap().unwrap().number, 9_500);
    let after = archive.store.counters().snapshot();
    assert_eq!((after.lists - before.lists, after.gets - before.gets), (2, 7 + 2));
}

#[tokio::test(start_paused = true)]
async fn only_damage_after_the_snapshot_matters() {
    let archive = archive().await;
    archive.store.delete_objects(&[archive.key(LOG, 1)]).await.unwrap();
    archive.store.create_object(&archive.key(LOG, 1), "spoiled".into()).await.unwrap();
    assert!(matches!(archive.load().await, Err(ArchiveError::Damaged { .. })));
    archive.write_snapshot(&state_at(20)).await.unwrap();
    assert_eq!(archive.load().await.unwrap().state.index(), 40);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_in_parts_is_read_back_and_deleted_whole() {
    use headwater_node_metadata::testing::{session, three};
    let store = Store::open("memory://", headwater_node_env::Env::real()).unwrap();
    let mut cluster = three();
    let archive = Archive::new(&store, ClusterId(1)).pinned().await.unwrap();
    cluster.apply(headwater_node_metadata::Entry::Upgrade(headwater_node_metadata::version::LATEST));
    cluster.open_stream(session(1, 10), "/a");
    let keys = async || store.list_objects(&archive.path(SNAPSHOTS)).await.unwrap();
    archive.initialize(&cluster.state).await.unwrap();
    let first = keys().await;
    assert!(first.len() > 2, "{first:?}");
    archive.write_snapshot(&cluster.state).await.unwrap();
    assert_eq!(keys().await, first, "the loser of a race deletes its parts");
    assert_eq!(archive.load().await.unwrap().state.digests(), cluster.state.digests());

    archive.store.delete_objects(&first[2..3]).await.unwrap();
    assert!(matches!(archive.load().await, Err(ArchiveError::Missing(key)) if key == first[2]));
    archive.delete_before(SNAPSHOTS, cluster.state.index()).await.unwrap();
    assert_eq!(keys().await.len(), first.len() - 1);
    archive.delete_before(SNAPSHOTS, cluster.state.index() + 1).await.unwrap();
    assert_eq!(keys().await, []);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_finds_any_flipped_bit_of_a_snapshot() {
    let store = archive().await.store;
    for (directory, state) in [("whole", state_at(10)), ("parts", State::bootstrapped())] {
        let key = Path::from(format!("{directory}/1"));
        parts::write(&store, &key, &state).await.unwrap();
        let objects = store.list_objects(&directory.into()).await.unwrap();
        let check = async || {
            let mut scrub = Scrub::gradual(&store);
            let keys = parts::open(&store, &key).await?;
            for _ in &objects {
                scrub.snapshot.advance(&store, &keys).await?;
            }
            Ok::<_, ArchiveError>(())
        };
        for object in &objects {
            let intact = store.read_object(object).await.unwrap().unwrap();
            // The last bytes of a manifest would only make it name a million parts.
            let len = if *object == key && objects.len() > 1 { 18 } else { intact.len() };
            for at in 0..len {
                let mut flipped = intact.to_vec();
                // Byte 8 is the version, which has no checksum. Its low bits give others that read the same rows.
                flipped[at] ^= 1 << ((at + 7) % 8);
                store.overwrite_object(object, flipped.into()).await.unwrap();
                assert!(check().await.is_err(), "byte {at} of {object}");
            }
            store.overwrite_object(object, intact).await.unwrap();
            check().await.unwrap();
        }
    }
}
