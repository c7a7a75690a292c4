//! Tests of a live reader that stays attached.

use super::super::*;
use super::attacks::Until;
use super::fake::*;
use super::pause;

const LEASE: Duration = Duration::from_secs(600);
const IDLE_CLOSE: Duration = Duration::from_secs(60);

struct Reader {
    owner: Process,
    env: Env,
    id: StreamId,
    attachment: Attachment,
}

impl Reader {
    /// Attaches to a stream with the appends `a` and `b`.
    async fn start(lease: Duration) -> Reader {
        let cluster = Cluster::new();
        let env = cluster.env();
        let lease = Arc::new(Until(env.clone(), env.clock.monotonic() + lease));
        let settings = Settings { idle_close: IDLE_CLOSE, ..settings() };
        let owner = cluster.start_with(1, 100, settings, Crash::never(), Some(lease));
        let id = owner.new_stream("/a", "").await;
        owner.put(id, "a").await;
        owner.put(id, "b").await;
        let attachment = owner.streams.attach(id).expect("the stream is open");
        Reader { owner, env, id, attachment }
    }

    async fn next(&mut self, from: u64, limit: u64) -> Option<String> {
        let end = self.env.clock.monotonic() + Duration::from_secs(1);
        let new = self.attachment.next(Position(from), limit, end).await?;
        Some(String::from_utf8(new.bytes.into()).unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn it_returns_only_new_bytes_up_to_an_open_tail() {
    let mut reader = Reader::start(LEASE).await;
    assert_eq!(reader.next(0, 2).await.as_deref(), Some("ab"));
    assert_eq!(reader.next(0, 1).await, None, "over the limit");
    assert_eq!(reader.next(2, 9).await, None, "nothing arrives");
    assert_eq!(reader.next(3, 9).await, None, "beyond the tail");

    let streams = reader.owner.streams.clone();
    let id = reader.id;
    let (next, _) = tokio::join!(reader.next(2, 9), streams.append(id, text("c"), &|| {}));
    assert_eq!(next.as_deref(), Some("c"));
    streams.append(id, Append { eof: true, ..text("d") }, &|| {}).await.expect("closes");
    assert_eq!(reader.next(3, 9).await, None, "closed");
}

#[tokio::test(start_paused = true)]
async fn it_returns_nothing_without_the_lease() {
    let mut reader = Reader::start(Duration::from_secs(10)).await;
    assert_eq!(reader.next(1, 9).await.as_deref(), Some("b"));
    pause(Duration::from_secs(10)).await;
    reader.owner.put(reader.id, "c").await;
    assert_eq!(reader.next(2, 9).await, None);
}

#[tokio::test(start_paused = true)]
async fn it_returns_no_trimmed_bytes() {
    let mut reader = Reader::start(LEASE).await;
    reader.owner.streams.trim(reader.id, reader.id, Position(1)).await.expect("trims");
    assert_eq!(reader.next(0, 9).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_does_not_keep_its_stream_open() {
    let mut reader = Reader::start(LEASE).await;
    assert!(reader.next(0, 9).await.is_some());
    pause(3 * IDLE_CLOSE).await;
    assert!(!reader.owner.streams.is_open(reader.id));
    assert_eq!(reader.next(0, 9).await, None);
}
