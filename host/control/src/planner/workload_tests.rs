//! Tests of tenants, groups and traffic. Traffic is placed by the SDK's rule, as `locality` does.

use super::*;
use headwater_node_metadata::decision::{GroupRequest, Inputs, PlaceRequest, Settings, Traffic, Verdict};
use headwater_node_metadata::testing::{self, Cluster, session};
use headwater_node_metadata::{
    AutoRebalance, Digest, Entry, Needs, Outcome, Position, least_ratio, sha256, version,
};
use headwater_policy_sdk::v3 as sdk;
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
enum Policy {
    FewestStreams,
    /// Groups by two segments and balances their number. Streams that end in `gpu` need node 1.
    Rooms,
    Locality,
}

impl Placement for Policy {
    fn inputs(&self, _: Digest, _: &headwater_node_metadata::decision::Config) -> Inputs {
        Inputs { traffic: *self == Policy::Locality, groups: *self == Policy::Rooms, ..Inputs::default() }
    }
    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        Ok(sdk::segment_after("/rooms/", request.name).map(Arc::from))
    }
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let mut nodes = Vec::new();
        let context = to_sdk(request);
        for &Candidate { id, slots, assigned, .. } in request.candidates {
            if id.0 == 1 || !request.subject.name.ends_with("gpu") {
                nodes.push(sdk::Candidate { id: id.0, slots, assigned, labels: Vec::new(), load: None });
            }
        }
        let trigger =
            if request.trigger == Trigger::Rebalance { sdk::Trigger::Rebalance } else { sdk::Trigger::Drain };
        let subject =
            sdk::Subject { previous: request.previous.map(|it| it.0), trigger, ..Default::default() };
        let node = match self {
            Policy::FewestStreams => least_ratio::choose(request.candidates).map(|it| it.0),
            Policy::Rooms => context.fewest_groups(&nodes),
            Policy::Locality => {
                sdk::writers::follow(&subject, &Vec::from_iter(&nodes), &context, &Default::default())
                    .map(|it| it.0)
            }
        };
        node.map_or_else(|| Verdict::Refuse("needs node 1".into()), |it| Verdict::Node(NodeId(it), "".into()))
    }
    fn observer(&self) -> &dyn headwater_node_metadata::PlacementObserver {
        &()
    }
    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}

fn to_sdk(request: &PlaceRequest<'_>) -> sdk::Context {
    let context = request.context.cloned().unwrap_or_default();
    let rates = |it: Rates| sdk::Rates { appends: it.appends, ..Default::default() };
    let via = |it: &Traffic| it.via.iter().map(|(node, it)| (node.0, rates(*it))).collect();
    let nodes = context.nodes.iter().map(|it| sdk::NodeContext {
        id: it.id.0,
        labels: Vec::new(),
        groups: it.groups,
        load: it.load.map(rates),
    });
    sdk::Context {
        nodes: nodes.collect(),
        traffic: context.traffic.as_ref().map(|it| sdk::Traffic { total: rates(it.total), via: via(it) }),
        group: context.group.map(|it| sdk::Group { home: it.home.map(|it| it.0), ..Default::default() }),
        ..Default::default()
    }
}

struct World {
    cluster: Cluster,
    policy: Policy,
    traffic: ClusterTraffic,
    rebalancer: Rebalancer,
    now: Duration,
}

impl World {
    /// The streams are opened on their nodes before the policy is activated. Their ids count from 1.
    fn new(nodes: u64, policy: Policy, streams: impl Iterator<Item = (String, u64)>) -> World {
        let mut cluster = Cluster::default();
        (1..=nodes).for_each(|node| cluster.register(session(node, 10)));
        for version in [version::V15, version::V16] {
            cluster.apply(Entry::Upgrade(version));
        }
        for (name, node) in streams {
            cluster.open_stream(session(node, 10), &name);
        }
        let (traffic, rebalancer, now) = Default::default();
        let mut world = World { cluster, policy, traffic, rebalancer, now };
        let name = "p".into();
        let version = "1".into();
        let needs = Needs::default();
        world.apply(1, Command::PutPolicy { name, version, needs, component: b"p".as_slice().into() });
        let settings = Settings { can_refuse: true, ..Settings::default() };
        world.apply(1, Command::ActivateConfigured { policy: sha256(b"p"), settings, after: None });
        // A short cool-down cannot hide further moves.
        let settings =
            AutoRebalance { enabled: true, cooldown: Duration::from_secs(1), ..Default::default() };
        world.apply(1, Command::SetAutoRebalance(settings));
        world
    }

    fn apply(&mut self, node: u64, command: Command) {
        let outcome = self.cluster.propose(session(node, 10), command);
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    }

    fn carry_out(&mut self, steps: Vec<Step>) -> usize {
        let count = steps.len();
        for Step { transfer: Move { stream, epoch, source, target, .. }, command, .. } in steps {
            self.apply(1, command);
            self.apply(source.0, Command::Release { stream, epoch, end: Position(0), touched_ms: 0 });
            self.apply(target.0, self.cluster.state.open_command(stream, epoch));
        }
        count
    }

    fn rebalance(&mut self) -> usize {
        self.carry_out(
            with_traffic(&self.cluster.state.view(), &self.policy, &self.traffic, None, Scope::All).steps,
        )
    }

    fn drain(&mut self, node: u64) {
        self.apply(1, testing::drain(node));
        loop {
            let view = self.cluster.state.view();
            let streams = open_streams(&view, NodeId(node)).map(|it| it.id);
            if self.carry_out(drain(&view, NodeId(node), &self.policy, &self.traffic, streams, 7).steps) == 0
            {
                return;
            }
        }
    }

    /// Rebalances automatically while each stream, numbered from 0, is written through a node at a rate. Returns
    /// the number of moves.
    fn run(&mut self, seconds: u64, writer: impl Fn(u64, u64) -> (u64, f64)) -> usize {
        let kept = (-0.1f64).exp();
        let mut moves = 0;
        for _ in 0..seconds {
            self.now += Rebalancer::POLL_INTERVAL;
            let view = self.cluster.state.view();
            for id in view.streams_by_name(None, "/").map(|it| it.id) {
                let (node, rate) = writer(id.0 - 1, self.now.as_secs());
                let traffic = self.traffic.streams.entry(id).or_default();
                traffic.total.appends *= kept;
                traffic.via.iter_mut().for_each(|(_, it)| it.appends *= kept);
                let total = Rates { appends: rate * (1.0 - kept), ..Rates::default() };
                *traffic += &Traffic { total, via: vec![(NodeId(node), total)] };
            }
            let steps = self.rebalancer.tick(self.now, &view, &self.policy, &self.traffic);
            moves += self.carry_out(steps);
        }
        moves
    }

    fn owner(&self, stream: u64) -> u64 {
        self.cluster.state.stream(StreamId(stream + 1)).and_then(|it| it.destination()).unwrap().0
    }

    /// The streams under `prefix` on each node.
    fn counts(&self, prefix: &str) -> Vec<usize> {
        let state = &self.cluster.state;
        let on =
            |node| state.streams_by_name(None, prefix).filter(|it| it.destination() == Some(node)).count();
        state.nodes().map(|node| on(node.id)).collect()
    }

    /// The number of rooms on each node. Panics if one is split.
    fn rooms(&self) -> [usize; 3] {
        let mut rooms = [0; 3];
        for room in 0..12 {
            let owners: BTreeSet<_> = (0..5).map(|number| self.owner(number * 12 + room)).collect();
            assert_eq!(owners.len(), 1, "room {room} is on {owners:?}");
            rooms[self.owner(room) as usize - 1] += 1;
        }
        rooms
    }
}

fn numbered(count: u64, node: impl Fn(u64) -> u64) -> impl Iterator<Item = (String, u64)> {
    (0..count).map(move |number| (format!("/s/{number}"), node(number)))
}

fn twelve_rooms(node: impl Fn(u64) -> u64) -> World {
    World::new(3, Policy::Rooms, (0..60).map(|n| (format!("/rooms/{}/{}", n % 12, n / 12), node(n))))
}

#[test]
fn new_nodes_get_a_share_of_every_tenant() {
    for (prefix, nodes, size) in [("", 4, 60), ("", 5, 60), ("", 4, 3), ("/tenants", 4, 6)] {
        for is_default in [false, true] {
            let streams = (0..8 * size).map(|n| (format!("{prefix}/{}/{n}", n / size), n % 3 + 1));
            let mut world = World::new(nodes, Policy::FewestStreams, streams);
            if is_default {
                super::tests::activate_default(&mut world.cluster);
            }
            let busy = &BTreeMap::new();
            let traffic = &ClusterTraffic::default();
            let options = Options { busy, traffic, damping: None, has_time: &|| true };
            let moves =
                world.carry_out(rebalance(&world.cluster.state.view(), &world.policy, &options).steps);
            assert_eq!(moves as u64, 8 * size / nodes * (nodes - 3));
            for tenant in 0..8 {
                let counts = world.counts(&format!("{prefix}/{tenant}/"));
                assert!(
                    counts.iter().max().unwrap() - counts.iter().min().unwrap() <= nodes as usize - 3,
                    "{size}: {counts:?}"
                );
            }
        }
    }
}

#[test]
fn a_rebalance_reunites_and_balances_groups() {
    let mut world = twelve_rooms(|n| n / 12 % 3 + 1);
    world.rebalance();
    assert_eq!((world.rooms(), world.rebalance()), ([4, 4, 4], 0));
}

#[test]
fn groups_stay_whole_through_a_drain_and_automatic_rebalancing() {
    let mut world = twelve_rooms(|n| n % 3 + 1);
    world.drain(3);
    assert_eq!(world.rooms(), [6, 6, 0]);
    world.apply(1, testing::undrain(3));
    for _ in 0..20 {
        world.run(1, |_, _| (1, 0.0));
        world.rooms();
    }
    assert_eq!(world.rooms(), [4, 4, 4]);
}

#[test]
fn a_group_goes_only_where_all_its_streams_are_permitted() {
    let names = ["a/chat", "a/gpu", "b/chat", "b/gpu", "c/chat", "c/gpu"];
    let streams =
        names.into_iter().zip([1, 1, 1, 1, 2, 2]).map(|(name, node)| (format!("/rooms/{name}"), node));
    let mut world = World::new(3, Policy::Rooms, streams);
    assert_eq!((world.rebalance(), world.counts("/"), world.rebalance()), (2, vec![6, 0, 0], 0));
}

#[test]
fn streams_reach_their_writers_in_a_minute_also_after_a_drain() {
    // Six streams can only move in a cycle.
    for (count, rate) in [(60, 0.1), (60, 5.0), (6, 100.0)] {
        let mut world = World::new(3, Policy::Locality, numbered(count, |n| (n + 1) % 3 + 1));
        let writer = |n: u64, _: u64| (n % 3 + 1, rate);
        assert_eq!(world.run(60, writer) as u64, count);
        world.drain(3);
        assert_eq!(world.run(60, writer), 0);
        world.apply(1, testing::undrain(3));
        assert_eq!(world.run(60, writer) as u64, count / 3);
        assert!((0..count).all(|n| world.owner(n) == n % 3 + 1));
        assert_eq!(world.run(60, writer), 0);
    }
}

#[test]
fn skewed_load_through_one_node_is_spread_in_a_minute() {
    for (exponent, busiest) in [(1.0, 20.0), (1.0, 1000.0), (1.2, 200.0), (0.7, 50.0)] {
        let mut world = World::new(3, Policy::Locality, numbered(150, |n| n / 50 + 1));
        let rate = |n: u64| busiest / (n as f64 + 1.0).powf(exponent);
        world.run(60, |n, _| (1, rate(n)));
        let loads = [1, 2, 3].map(|node| (0..150).filter(|n| world.owner(*n) == node).map(rate).sum::<f64>());
        assert!(loads.iter().all(|load| load * 3.0 <= loads.iter().sum::<f64>() * 1.1), "{loads:?}");
        world.run(30, |n, _| (1, rate(n)));
        assert_eq!(world.run(60, |n, _| (1, rate(n))), 0);
    }
}

#[test]
fn writers_that_alternate_move_nothing() {
    for turn in [1, 5, 10, 20, 30] {
        let mut world = World::new(3, Policy::Locality, numbered(30, |n| n % 3 + 1));
        world.run(30, |n, _| (n % 3 + 1, 5.0));
        assert_eq!(world.run(180, |n, now| ((n + (now + n) / turn % 2) % 3 + 1, 5.0)), 0, "{turn} s");
    }
}

#[test]
fn nothing_moves_while_a_node_does_not_report_its_traffic() {
    let mut world = World::new(3, Policy::Locality, numbered(3, |_| 1));
    world.traffic.missing.push(NodeId(3));
    assert_eq!(world.run(60, |_, _| (2, 1.0)), 0);
    world.traffic.missing.clear();
    assert_eq!(world.run(40, |_, _| (2, 1.0)), 3);
}
