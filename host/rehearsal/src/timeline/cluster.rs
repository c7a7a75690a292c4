//! The metadata state machine of a simulated cluster, and the commands that its nodes would propose.

use super::Error;
use headwater_node_control::planner::Step;
use headwater_node_metadata::decision::{PlacementCause, Settings};
use headwater_node_metadata::{
    Answer, AutoRebalance, Batch, Command, CreateStream, Digest, Entry, Epoch, Expiry, Load, LockIdentity,
    NodeId, NodeInfo, Outcome, Position, Register, Rejection, Session, State, StreamId, WalFormat, sha256,
    version,
};
use headwater_node_policy::{Node, Trial, TrialPlacement};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Cluster<'a> {
    pub state: State,
    pub placement: TrialPlacement<'a>,
    pub now: Duration,
    /// How often a stream has changed its owner.
    pub moves: u64,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(policy: &'a Trial) -> Cluster<'a> {
        Cluster { state: State::default(), placement: TrialPlacement(policy), now: Duration::ZERO, moves: 0 }
    }

    pub(crate) fn upgrade(&mut self) -> Result<(), Error> {
        self.apply(Entry::Upgrade(version::LATEST)).map(drop)
    }

    pub(crate) fn join(&mut self, node: &Node) -> Result<(), Error> {
        let id = NodeId(node.id);
        let labels = node.labels.clone();
        let info = NodeInfo {
            address: String::new(),
            slots: node.slots,
            labels: labels.clone(),
            engine: Digest::BUILTIN,
            protocol: version::to_protocol(version::LATEST).into(),
            wal: WalFormat::Objects,
            lock: LockIdentity { boot: "simulation".into(), device: 0, inode: node.id },
            evict_after: Duration::ZERO,
        };
        let session = Session { node: id, epoch: Epoch(self.state.index() + 1) };
        self.apply(Entry::Register(Register {
            session,
            nonce: 0,
            continues: None,
            info,
            added: Default::default(),
        }))?;
        // A node that returns would otherwise keep its earlier settings.
        let slots = Some(node.slots);
        let labels = Some(labels);
        let draining = Some(node.draining);
        self.propose(id, Command::SetNode { node: id, slots, labels, draining })?;
        self.report(id, Load::default())
    }

    /// Ends a node's session. Its streams are released, as after the recovery of its WAL.
    pub(crate) fn leave(&mut self, node: NodeId) -> Result<(), Error> {
        let Some(session) = self.state.session_of(node) else { return Ok(()) };
        for stream in Vec::from_iter(self.state.open_in(session)) {
            self.close(node, stream)?;
        }
        self.apply(Entry::Silent(session)).map(drop)
    }

    pub(crate) fn set_node(
        &mut self,
        node: NodeId,
        slots: Option<u32>,
        draining: Option<bool>,
    ) -> Result<(), Error> {
        self.propose(node, Command::SetNode { node, slots, labels: None, draining }).map(drop)
    }

    /// Proposes only a change, as nodes do.
    pub(crate) fn report(&mut self, node: NodeId, load: Load) -> Result<(), Error> {
        if self.state.reported(node).is_some_and(|it| it.load == load && it.placed_since == 0) {
            return Ok(());
        }
        self.propose(node, Command::Report { load }).map(drop)
    }

    /// Activates the policy and turns on automatic rebalancing. The placement supplies the configuration.
    pub(crate) fn activate(&mut self, component: &[u8], rebalance: AutoRebalance) -> Result<(), Error> {
        let about = self.placement.0.description();
        let name = about.name.as_str().into();
        let version = about.version.as_str().into();
        let settings = Settings { can_refuse: self.placement.can_refuse(), ..Settings::default() };
        let policy = sha256(component);
        for command in [
            Command::PutPolicy { name, version, needs: about.needs, component: component.to_vec().into() },
            Command::ActivateConfigured { policy, settings: settings.for_policy(policy), after: None },
            Command::SetAutoRebalance(rebalance),
        ] {
            self.propose(NodeId(0), command)?;
        }
        Ok(())
    }

    /// Creates a stream, and opens it on `owner` if that node exists.
    pub(crate) fn create(&mut self, name: &Arc<str>, owner: Option<NodeId>) -> Result<StreamId, Error> {
        let create = CreateStream {
            name: name.clone(),
            content_type: "application/json".into(),
            expiry: Expiry::Never,
            now_ms: 0,
            eof: false,
            body: None,
            fork: None,
            retention: Default::default(),
        };
        let is_new = self.state.stream_by_name(name).is_none();
        let stream = match self.propose(NodeId(0), Command::CreateStream(create)) {
            Ok(Answer::Stream(stream)) if is_new => stream,
            Err(error) if is_new => return Err(Error::Stream(name.clone(), error.to_string())),
            _ => return Err(Error::Stream(name.clone(), "it exists already; --names needs {n}".to_owned())),
        };
        if let Some(owner) = owner.filter(|owner| self.state.session_of(*owner).is_some()) {
            self.open(owner, stream)?;
        }
        Ok(stream)
    }

    /// Does what an append does for a stream without an owner. It may stay without one.
    pub(crate) fn place(&mut self, stream: StreamId, proposer: NodeId) -> Result<(), Error> {
        let Some(unowned) = self.state.stream(stream).filter(|it| it.destination().is_none()) else {
            return Ok(());
        };
        let previous = unowned.ownership.last_node();
        if self.state.has_candidate()
            && let Answer::Placed { node, .. } =
                self.propose(proposer, self.state.place_command(stream, PlacementCause::Write))?
        {
            self.moves += u64::from(previous.is_some_and(|previous| previous != node));
            self.open(node, stream)?;
        }
        Ok(())
    }

    /// Completes a transfer at once.
    pub(crate) fn transfer(&mut self, Step { transfer, command, .. }: Step) -> Result<(), Error> {
        self.propose(transfer.source, command)?;
        self.close(transfer.source, transfer.stream)?;
        self.moves += 1;
        self.open(transfer.target, transfer.stream)
    }

    fn open(&mut self, node: NodeId, stream: StreamId) -> Result<(), Error> {
        let epoch = self.state.stream(stream).ok_or(Rejection::NoStream(stream))?.epoch;
        self.propose(node, self.state.open_command(stream, epoch)).map(drop)
    }

    fn close(&mut self, node: NodeId, stream: StreamId) -> Result<(), Error> {
        let epoch = self.state.stream(stream).ok_or(Rejection::NoStream(stream))?.epoch;
        self.propose(node, Command::release(stream, epoch, Position(0), 0, None)).map(drop)
    }

    /// Proposes as `node`, or as any other node if it has no session.
    fn propose(&mut self, node: NodeId, command: Command) -> Result<Answer, Error> {
        let any = || self.state.sessions().next().map(|live| live.session);
        let session = self.state.session_of(node).or_else(any).ok_or(Error::NoNodes)?;
        let number = self.state.progress(session).map_or(0, |progress| progress.number) + 1;
        let at_ms = self.now.as_millis() as u64;
        self.apply(Entry::Batch(Batch { session, number, at_ms, commands: vec![command] }))
    }

    fn apply(&mut self, entry: Entry) -> Result<Answer, Error> {
        let index = self.state.index() + 1;
        match self.state.apply(index, &entry, &self.placement).remove(0) {
            Outcome::Applied(answer) | Outcome::Redundant(answer) => Ok(answer),
            Outcome::Rejected(rejection) => Err(rejection.into()),
        }
    }
}
