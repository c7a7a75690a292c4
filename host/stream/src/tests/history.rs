//! Compares reads of a selection with a full read, over random appends, forks, trims, compactions and restarts.

use super::super::*;
use super::fake::*;
use super::{is_long, pause};
use headwater_node_env::sim::World;
use headwater_node_metadata::*;
use headwater_node_protocol::json::{self, EmptyArray};
use headwater_node_protocol::limits::{MAX_BODY, MAX_TAIL};

const JSON: &str = "application/json";
const TEXT: &str = "text/plain";

/// What a stream should hold, including what was trimmed.
#[derive(Clone)]
struct Model {
    id: StreamId,
    name: String,
    content_type: &'static str,
    data: String,
    /// Where each message or line ends.
    ends: Vec<usize>,
    /// Where each append begins, and when it was accepted.
    appends: Vec<(usize, u64)>,
    start: usize,
    is_closed: bool,
}

struct Simulation {
    random: Env,
    cluster: Arc<Cluster>,
    process: Process,
    models: Vec<Model>,
}

fn start(cluster: &Arc<Cluster>, node: u64) -> Process {
    let commit_age = Duration::from_secs(1);
    let compact_every = Duration::from_secs(5);
    let settings =
        Settings { commit_age, compact_every, run_bytes: 256 << 10, tail_bytes: 8 << 10, ..settings() };
    cluster.start(node, 100, settings, Crash::never())
}

impl Simulation {
    async fn new(seed: u64) -> Simulation {
        let cluster = Cluster::new();
        let random = World::new(seed).env("test");
        let process = start(&cluster, 1);
        let content_type = if seed % 3 == 2 { TEXT } else { JSON };
        let create = Create { content_type: content_type.into(), ..create("/0", "") };
        let Ok(Created::New(info)) = process.create(create).await else { panic!("not created") };
        let model = Model {
            id: info.id,
            name: "/0".into(),
            content_type,
            data: String::new(),
            ends: Vec::new(),
            appends: Vec::new(),
            start: 0,
            is_closed: false,
        };
        Simulation { random, cluster, process, models: vec![model] }
    }

    fn below(&self, bound: usize) -> usize {
        (self.random.entropy.u64() % bound as u64) as usize
    }

    fn pick<T: Copy>(&self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Some results are longer than the first windows of a scan.
    fn text(&self, parts: &[&str]) -> String {
        let text: String = (0..self.below(6)).map(|_| self.pick(parts)).collect();
        text.repeat(if self.below(25) == 0 { self.below(3_000) } else { 1 })
    }

    fn message(&self, depth: usize) -> String {
        let string =
            || format!("\"{}\"", self.text(&[r"\\", r#"\""#, ",", "[", "]", "{", "}", "é", r"\n", "1,"]));
        match self.below(if depth == 0 { 2 } else { 4 }) {
            0 => self.pick(&["0", "-1.5e3", "null", "[]", "{}"]).to_owned(),
            1 => string(),
            2 => format!("[{},\n{}]", self.message(depth - 1), self.message(depth - 1)),
            _ => format!("{{{} :\r\n{}, \"\":0}}", string(), self.message(depth - 1)),
        }
    }

    /// The start, the tail, or the end of a message between them.
    fn boundary(&self, model: &Model) -> usize {
        let mut all = vec![model.start, model.data.len()];
        all.extend(model.ends.iter().filter(|end| **end > model.start));
        self.pick(&all)
    }

    async fn append(&mut self, index: usize, eof: bool) {
        let mut model = self.models[index].clone();
        if model.is_closed {
            return;
        }
        let at = model.data.len();
        let body = if model.content_type == JSON {
            let messages: Vec<_> = (0..=self.below(3)).map(|_| self.message(2)).collect();
            let mut end = at;
            for (number, message) in messages.iter().enumerate() {
                end += usize::from(number > 0) + message.len() + 1;
                model.ends.push(end);
            }
            let stored = json::split(format!("[{}]", messages.join(" , ")).as_bytes(), EmptyArray::Rejected);
            String::from_utf8(stored.unwrap().into()).unwrap()
        } else {
            let text = self.text(&["\n", "\r\n", "\"", "a,", "é"]) + self.pick(&["\n", "x"]);
            model.ends.extend(text.match_indices('\n').map(|(index, _)| at + index + 1));
            text
        };
        model.appends.push((at, self.cluster.env().now_ms()));
        let append = Append { content_type: Some(model.content_type.into()), eof, ..text(&body) };
        self.process.streams.append(model.id, append, &|| {}).await.unwrap();
        model.data += &body;
        model.is_closed = eof;
        self.models[index] = model;
    }

    /// Leaves enough runs for a compaction.
    async fn burst(&mut self, index: usize) {
        for _ in 0..50 {
            self.append(index, false).await;
            pause(Duration::from_millis(self.pick(&[300, 1_500, 2_500]))).await;
        }
    }

    async fn fork(&mut self, index: usize) {
        let mut model = self.models[index].clone();
        let at = self.boundary(&model);
        let name = format!("/{}", self.models.len());
        let fork = forked(&name, &model.name, ReadFrom::At(Position(at as u64)));
        let created = self.process.create(Create { content_type: model.content_type.into(), ..fork }).await;
        let Ok(Created::New(info)) = created else { panic!("{created:?}") };
        model.data.truncate(at);
        model.ends.retain(|end| *end <= at);
        model.appends.retain(|(start, _)| *start < at);
        self.models.push(Model {
            id: info.id,
            name,
            start: info.start.0 as usize,
            is_closed: false,
            ..model
        });
    }

    fn trim(&mut self, index: usize) {
        let model = &self.models[index];
        let start = self.boundary(model).min(self.boundary(model));
        let trim = Command::Trim { stream: model.id, start: Position(start as u64) };
        // Only committed data can be trimmed.
        if matches!(self.process.log.now(trim), Outcome::Applied(_)) {
            self.models[index].start = start;
        }
    }

    async fn restart(&mut self) {
        let session = self.process.session;
        self.process.crash.now();
        self.process = start(&self.cluster, session.node.0 + 1);
        self.cluster.evict(&self.process, session);
        pause(Duration::from_secs(3)).await;
        self.process.streams.recover(session).await.unwrap();
    }

    async fn step(&mut self) {
        let index = self.below(self.models.len());
        match self.below(40) {
            0 => self.burst(index).await,
            1 => self.append(index, true).await,
            2..=3 => self.trim(index),
            4..=6 => self.fork(index).await,
            7..=9 => self.restart().await,
            10..=12 => self.process.streams.release(self.models[index].id).await.unwrap(),
            13..=22 => pause(Duration::from_millis(self.below(4_000) as u64)).await,
            _ => self.append(index, false).await,
        }
        let model = &self.models[index];
        assert_eq!(self.process.all(model.id).await, model.data[model.start..]);
        for _ in 0..3 {
            self.check(model).await;
        }
    }

    async fn check(&self, model: &Model) {
        let before = (self.below(2) == 0).then(|| self.boundary(model));
        let end = before.unwrap_or(model.data.len());
        let whole = Selection { before: before.map(|at| Position(at as u64)), ..Selection::default() };

        let count = self.pick(&[1, 2, 3, 10, 50, 100_000]);
        let starts = model.ends.iter().rev().filter(|at| (model.start..end).contains(*at));
        let expected = starts.copied().nth(count - 1).unwrap_or(model.start);
        let last = Selection { last: Some(count as u64), ..whole };
        assert_eq!(self.read(model, last, end).await, expected, "{last:?}");

        let times: Vec<_> =
            model.appends.iter().map(|(_, time)| *time).chain([self.cluster.env().now_ms()]).collect();
        let since_ms = self.pick(&times) + self.pick(&[0, 999, 1_000, 1_001, 2_001]) - 1_000;
        let first_from = |ms| {
            let append = model.appends.iter().find(|(_, time)| *time >= ms);
            append.map_or(end, |(start, _)| (*start).clamp(model.start, end))
        };
        let since = Selection { since_ms: Some(since_ms), ..whole };
        let start = self.read(model, since, end).await;
        assert!(start <= first_from(since_ms), "{since:?} skips data: it starts at {start}");
        assert!(start >= first_from(since_ms - 1_000), "{since:?} starts early, at {start}");

        // A commit since the last read may have rounded the times to seconds.
        let allowed = first_from(since_ms - 1_000).max(expected)..=first_from(since_ms).max(expected);
        let both = Selection { last: last.last, ..since };
        let start = self.read(model, both, end).await;
        assert!(allowed.contains(&start), "{both:?} starts at {start}, outside {allowed:?}");
    }

    /// Reads a selection as a client does, checks its bytes and returns its start.
    async fn read(&self, model: &Model, mut selection: Selection, end: usize) -> usize {
        let limit = self.pick(&[1_000, u64::MAX, u64::MAX]);
        let mut data = String::new();
        loop {
            let read = self.process.streams.read_history(model.id, selection, limit).await.unwrap();
            let next = read.next;
            let up_to_date = read.up_to_date;
            assert_eq!(read.eof, model.is_closed && next.0 == model.data.len() as u64);
            assert_eq!(up_to_date, next.0 == end as u64);
            data += &bytes_of(read).await.unwrap();
            if up_to_date {
                assert_eq!(data, model.data[end - data.len()..end]);
                return end - data.len();
            }
            selection = Selection { from: Some(next), before: selection.before, ..Selection::default() };
        }
    }
}

#[test]
fn selections_match_a_full_read() {
    for seed in 0..if is_long() { 600 } else { 12 } {
        println!("seed {seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let mut simulation = Simulation::new(seed).await;
            simulation.check(&simulation.models[0]).await;
            while simulation.process.streams.counters().compactions == 0 {
                simulation.burst(0).await;
            }
            for _ in 0..60 {
                simulation.step().await;
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn tail_is_limited_in_bytes() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let id = p.new_stream("/s", "").await;
    let line = "x".repeat(MAX_BODY - 1) + "\n";
    for body in ["\n", &line, &line] {
        p.put(id, body).await;
    }
    let last = async |count| {
        let selection = Selection { last: Some(count), ..Selection::default() };
        p.streams.read_history(id, selection, u64::MAX).await.map(|read| read.len())
    };
    assert_eq!(last(2).await, Ok(MAX_TAIL as u64));
    assert_eq!(last(3).await, Err(HistoryError::TooLarge { fitting: 2 }));
}
