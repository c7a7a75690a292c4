//! Selects the streams of a rehearsal with a bounded number of lookups.

use headwater_node_metadata::{
    Expiry, NodeId, Ownership, Position, Runs, Stream, StreamEpoch, StreamId, View, canonical_name,
};
use headwater_node_policy::{PlacementRecord, Policies};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const BY_PREFIX: usize = 2000;
const BY_ID: usize = 1000;
const RECENT: usize = 1000;
const CONFIGURED: usize = 1024;
const MADE_UP_SEGMENT: &str = "example";

/// A stream to place.
pub(super) struct Case {
    pub stream: Arc<Stream>,
    /// The node that requested its last placement, if that is known.
    pub proposer: Option<NodeId>,
    /// Whether no such stream is known to have existed.
    pub is_made_up: bool,
    /// Whether it stands for a path in a configuration.
    pub is_configured: bool,
    /// Whether it stands for a combination of labels.
    pub is_labelled: bool,
}

impl Case {
    fn known(stream: Arc<Stream>, proposer: Option<NodeId>) -> Case {
        Case { stream, proposer, is_made_up: false, is_configured: false, is_labelled: false }
    }

    /// False if the stream is made up or deleted, and only stands for future ones.
    pub(crate) fn exists(&self, view: &View) -> bool {
        view.stream(self.stream.id).is_some_and(|stream| !stream.deleted)
    }
}

/// At least one case, and each name once.
pub(super) fn cases(view: &View, configs: &[&str], placements: &[PlacementRecord]) -> Vec<Case> {
    let existing = |stream: &Arc<Stream>| Case::known(stream.clone(), None);
    let recent = |record: &PlacementRecord| {
        let id = StreamId(record.id);
        let stream =
            view.stream(id).cloned().unwrap_or_else(|| unplaced(id, &record.stream, &record.content_type));
        Case::known(stream, Some(NodeId(record.proposer)))
    };

    let prefixes = BTreeSet::from_iter(configs.iter().flat_map(|config| prefixes_in(config)));
    let configured = Vec::from_iter(prefixes.iter().map(|prefix| under(view, prefix)));
    let configured_names = BTreeSet::from_iter(configured.iter().map(|case| case.stream.name.clone()));

    let mut cases: Vec<Case> =
        placements.iter().rev().step_by(placements.len().div_ceil(RECENT).max(1)).map(recent).collect();
    cases.extend(configured);
    cases.extend(by_prefix(view, BY_PREFIX).into_iter().map(existing));
    cases.extend(by_id(view).map(existing));
    if cases.is_empty() {
        cases.push(under(view, "/"));
    }

    let mut names = BTreeSet::new();
    cases.retain(|case| names.insert(case.stream.name.clone()));
    for case in &mut cases {
        case.is_configured = configured_names.contains(&case.stream.name);
    }
    cases
}

/// The first stream whose name starts with `prefix`, or else a made-up one.
pub(super) fn under(view: &View, prefix: &str) -> Case {
    let exact = view.stream_by_name(prefix).filter(|stream| !stream.deleted);
    match exact.or_else(|| next(view, prefix, prefix)) {
        Some(stream) => Case::known(stream.clone(), None),
        None => made_up(view, prefix),
    }
}

pub(super) fn made_up(view: &View, prefix: &str) -> Case {
    let stream = unplaced(view.next_stream_id(), &made_up_name(prefix), "application/json");
    Case { is_made_up: true, ..Case::known(stream, None) }
}

/// The cases for comparing the policies of two views.
pub(super) fn to_compare(policies: &Policies, active: &View, next: &View) -> Vec<Case> {
    cases(active, &[next, active].map(|view| view.policy_settings().config.text()), &policies.placements())
}

/// The words of a configuration that look like paths. A policy probably treats them specially, whatever its format.
pub(super) fn paths_in(config: &str) -> impl Iterator<Item = &str> {
    let lines = config.lines().filter_map(|line| line.split('#').next());
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"'=,".contains(c)));
    words.filter(|word| word.starts_with('/') && !word.starts_with("//")).take(CONFIGURED)
}

/// The names that stand for the paths of a configuration, where there is no stream.
pub(super) fn made_up_names(config: &str) -> BTreeSet<String> {
    prefixes_in(config).map(|prefix| made_up_name(&prefix)).collect()
}

fn prefixes_in(config: &str) -> impl Iterator<Item = String> {
    paths_in(config).map(example_prefix)
}

/// The start of a name that a prefix or a pattern matches.
pub(super) fn example_prefix(path: &str) -> String {
    canonical_name(&path.replace('*', MADE_UP_SEGMENT)).into_owned()
}

pub(super) fn made_up_name(prefix: &str) -> String {
    [prefix, if prefix.ends_with('/') { MADE_UP_SEGMENT } else { "" }].concat()
}

/// A uniform sample, which finds what is common anywhere in a name.
fn by_id(view: &View) -> impl Iterator<Item = &Arc<Stream>> {
    let mut stride = view.totals().total() / BY_ID as u64;
    loop {
        let ids = Vec::from_iter(ids_apart(view, stride).take(BY_ID + 1));
        if ids.len() <= BY_ID {
            return ids.into_iter().filter_map(|id| view.stream(id)).filter(|stream| !stream.deleted);
        }

        // Deletes and restores have left gaps between the ids.
        stride = stride.saturating_mul(2).max(1);
    }
}

/// The ids of streams, about `stride` apart or further.
fn ids_apart(view: &View, stride: u64) -> impl Iterator<Item = StreamId> {
    (0_u64..).scan(0_u64, move |first, step| {
        // Steps of the golden ratio do not follow any cycle in which streams were created.
        let fraction = u128::from(step.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let skipped = ((fraction * u128::from(stride)) >> 63) as u64;

        let id = view.next_stream_from(StreamId(first.saturating_add(skipped)))?;
        *first = id.0 + 1;
        Some(id)
    })
}

/// One stream for each of `limit` branches of the names' radix tree. Siblings get equal shares whatever their sizes,
/// so a single stream is found next to a million others.
fn by_prefix(view: &View, limit: usize) -> Vec<&Arc<Stream>> {
    let Some(first) = next(view, "", "") else { return Vec::new() };
    // The keys are the inverse of the share, and the prefix.
    let mut found = vec![first];
    let mut queue = BTreeMap::from([((1_usize, ""), first)]);
    while found.len() < limit
        && let Some(((divisor, prefix), first)) = queue.pop_first()
    {
        let branches = branches(view, prefix, first);
        let divisor = divisor.saturating_mul(branches.len());
        found.extend(branches.iter().map(|(_, stream)| *stream).filter(|stream| stream.id != first.id));
        queue.extend(branches.into_iter().map(|(prefix, stream)| ((divisor, prefix), stream)));
    }
    found.truncate(limit);
    found
}

/// The prefixes at which the names under `prefix` diverge, each with its first stream.
fn branches<'a>(view: &'a View, prefix: &str, first: &'a Arc<Stream>) -> Vec<(&'a str, &'a Arc<Stream>)> {
    let Some(second) = next(view, prefix, &first.name) else { return Vec::new() };
    let beyond = |branch: &str| next(view, prefix, &format!("{branch}{}", char::MAX));
    let ends: Vec<_> = first.name.char_indices().map(|(at, c)| at + c.len_utf8()).collect();
    let common = ends.partition_point(|end| *end <= prefix.len() || beyond(&first.name[..*end]).is_none());
    let branch = |stream: &'a Arc<Stream>| {
        let (at, c) = stream.name.char_indices().nth(common)?;
        Some((&stream.name[..at + c.len_utf8()], stream))
    };
    // The first name may be the common prefix itself.
    let start = branch(first).or_else(|| branch(second));
    std::iter::successors(start, |(last, _)| branch(beyond(last)?).filter(|(next, _)| next > last))
        .take(BY_PREFIX)
        .collect()
}

/// The first stream above `after`, if its name starts with `prefix`.
fn next<'a>(view: &'a View, prefix: &str, after: &str) -> Option<&'a Arc<Stream>> {
    // Given a prefix that is not canonical, the listing would visit all of its streams.
    view.streams_by_name(Some(after), "").next().filter(|stream| stream.name.starts_with(prefix))
}

fn unplaced(id: StreamId, name: &str, content_type: &str) -> Arc<Stream> {
    Arc::new(Stream {
        id,
        name: name.into(),
        content_type: content_type.into(),
        created_ms: 0,
        expiry: Expiry::Never,
        touched_ms: 0,
        ownership: Ownership::Unplaced,
        epoch: StreamEpoch(0),
        transfer: None,
        start: Position::default(),
        end: Position::default(),
        eof: false,
        runs: Runs::default(),
        checkpoint: None,
        damaged: false,
        offsets: id,
        losses: Vec::new(),
        fork: None,
        forks: 0,
        deleted: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::testing::{session, three};

    const RARE: [&str; 7] = ["/a", "/a/b", "/a/bc", "/logs/audit/x", "/logs/gpu-1", "/z/1", "/z/2"];

    fn with_logs(logs: usize) -> View {
        let mut cluster = three();
        for name in (0..logs).map(|n| format!("/logs/{n}")).chain(RARE.map(str::to_owned)) {
            cluster.create(session(1, 10), &name);
        }
        cluster.state.view()
    }

    #[test]
    fn rare_prefixes_are_sampled_next_to_a_large_one() {
        let view = with_logs(1000);
        let names = |limit| BTreeSet::from_iter(by_prefix(&view, limit).into_iter().map(|it| &*it.name));
        let few = names(30);
        assert!(few.len() == 30 && RARE.iter().all(|name| few.contains(name)), "{few:?}");
        assert_eq!(names(BY_PREFIX).len(), 1000 + RARE.len());
    }

    #[test]
    fn the_uniform_sample_spans_the_gaps_that_restores_leave() {
        let mut cluster = three();
        for restore in 0..3 {
            for n in 0..BY_ID {
                cluster.create(session(1, 10), &format!("/{restore}/{n}"));
            }
            cluster.state.skip_ids(0);
        }

        let view = cluster.state.view();
        for prefix in ["/0/", "/1/", "/2/"] {
            let sampled = by_id(&view).filter(|stream| stream.name.starts_with(prefix)).count();
            assert!((BY_ID / 4..BY_ID / 2).contains(&sampled), "{prefix}: {sampled}");
        }
    }

    #[test]
    fn names_are_made_up_only_where_there_is_no_stream() {
        let made_up = |view: &View, config: &str| {
            let cases = cases(view, &[config], &[]).into_iter().filter(|case| case.is_made_up);
            cases.map(|case| case.stream.name.to_string()).collect::<Vec<_>>()
        };
        let config = "a = '/z/' # not /this\nb=\"/t/*/rooms/\"\nc = '10.0.0.0/8'";
        assert_eq!(made_up(&with_logs(0), config), ["/t/example/rooms/example"]);
        assert_eq!(made_up(&View::default(), ""), ["/example"]);
    }
}
