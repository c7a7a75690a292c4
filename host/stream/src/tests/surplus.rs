//! Cutting the runs of trimmed and deleted sources to what their forks can read.

use super::super::*;
use super::fake::*;
use crate::maintenance::surplus::MAX_VISITS;
use headwater_node_metadata::*;
use headwater_node_store::layout;

const TEXT: &str = "abcdefghijklmnopqrstuvwxyz";

fn start(cluster: &Arc<Cluster>) -> Process {
    cluster.start(1, 100, Settings { tail_bytes: 0, ..settings() }, Crash::never())
}

async fn fork(p: &Process, name: &str, source: &str, at: u64) -> StreamId {
    match p.create(forked(name, source, ReadFrom::At(Position(at)))).await {
        Ok(Created::New(info)) => info.id,
        other => panic!("{other:?}"),
    }
}

fn trim(p: &Process, stream: StreamId, start: u64) {
    assert!(matches!(p.log.now(Command::Trim { stream, start: Position(start) }), Outcome::Applied(_)));
}

fn usage(cluster: &Cluster) -> u64 {
    cluster.view().all_streams().map(|stream| stream.retained_bytes()).sum()
}

/// Cuts, deletes the replaced objects and returns the usage. A second pass must find nothing to do.
async fn cut(cluster: &Cluster, p: &Process) -> u64 {
    p.streams.cut_sources(StreamId(0), &mut Default::default()).await;
    let objects = Vec::from_iter(cluster.view().unlinked());
    for object in &objects {
        cluster.lose(&layout::data(*object)).await;
    }
    p.log.now(Command::Forget { objects });
    let gets = || p.streams.inner.stores.main.counters().snapshot().gets;
    let before = gets();
    p.streams.cut_sources(StreamId(0), &mut Default::default()).await;
    assert_eq!(gets(), before);
    usage(cluster)
}

#[tokio::test(start_paused = true)]
async fn a_deleted_source_shrinks_with_its_forks() {
    let cluster = Cluster::new();
    let p = start(&cluster);
    let source = p.new_stream("/source", TEXT).await;
    let short = fork(&p, "/short", "/source", 6).await;
    let long = fork(&p, "/long", "/source", 25).await;
    assert_eq!(cut(&cluster, &p).await, 26);
    p.streams.delete(source, None).await.unwrap();
    assert_eq!(cut(&cluster, &p).await, 25);
    trim(&p, long, 20);
    assert_eq!(cut(&cluster, &p).await, 11);
    assert_eq!([p.all(short).await, p.all(long).await], ["abcdef", "uvwxy"]);
    p.streams.delete(long, None).await.unwrap();
    assert_eq!(cut(&cluster, &p).await, 6);
    assert_eq!(p.all(short).await, "abcdef");
}

#[tokio::test(start_paused = true)]
async fn forks_of_deleted_forks_keep_their_part_of_each_source() {
    let cluster = Cluster::new();
    let p = start(&cluster);
    let root = p.new_stream("/root", TEXT).await;
    let middle = fork(&p, "/middle", "/root", 6).await;
    p.put(middle, "0123456789").await;
    let early = fork(&p, "/early", "/middle", 2).await;
    let late = fork(&p, "/late", "/middle", 9).await;
    for id in [root, middle] {
        p.streams.delete(id, None).await.unwrap();
    }
    assert_eq!(cut(&cluster, &p).await, 9);
    assert_eq!(p.all(late).await, "abcdef012");
    p.streams.delete(late, None).await.unwrap();
    assert_eq!(cut(&cluster, &p).await, 2);
    assert_eq!(p.all(early).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn a_trimmed_source_is_cut_but_not_for_each_small_trim() {
    let cluster = Cluster::new();
    let p = start(&cluster);
    let source = p.new_stream("/source", TEXT).await;
    let short = fork(&p, "/short", "/source", 2).await;
    for (start, expected) in [(6, 22), (10, 22), (11, 17), (26, 2)] {
        trim(&p, source, start);
        assert_eq!(cut(&cluster, &p).await, expected, "from {start}");
        assert_eq!([p.all(short).await, p.all(source).await], ["ab", &TEXT[start as usize..]]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pass_is_bounded_and_skips_other_streams() {
    let cluster = Cluster::new();
    let p = start(&cluster);
    let count = MAX_VISITS as u64;
    for n in 0..count {
        trim(&p, p.new_stream(&format!("/trimmed/{n}"), TEXT).await, 25);
        let name = format!("/source/{n}");
        let source = p.new_stream(&name, TEXT).await;
        fork(&p, &format!("/fork/{n}"), &name, 1).await;
        p.streams.delete(source, None).await.unwrap();
    }
    let next = p.streams.cut_sources(StreamId(0), &mut Default::default()).await;
    assert_eq!(p.streams.counters().relocated, count / 2);
    assert_eq!(p.streams.cut_sources(next, &mut Default::default()).await, StreamId(0));
    assert_eq!(usage(&cluster), 2 * count);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_run_stays_and_does_not_stop_the_others() {
    let cluster = Cluster::new();
    let p = start(&cluster);
    let mut runs = Vec::new();
    for name in ["/damaged", "/intact"] {
        let source = p.new_stream(name, TEXT).await;
        fork(&p, &format!("{name}/fork"), name, 6).await;
        p.streams.delete(source, None).await.unwrap();
        runs.extend(cluster.view().stream(source).unwrap().runs.scan());
    }
    cluster.damage_at(layout::data(runs[0].object).as_ref(), Some(runs[0].offset)).await;
    p.streams.cut_sources(StreamId(0), &mut Default::default()).await;
    assert_eq!(usage(&cluster), 26 + 6);
    assert!(cluster.view().refers_to(runs[0].object));
}
