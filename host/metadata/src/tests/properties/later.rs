//! Generates the commands that cluster versions 15 and later have added.

use super::*;
use crate::access::{AccessCommand, RateLimits, TokenId, UrlKey};
use crate::closing::CommitExtension;
use crate::decision::PlacementCause;
use crate::erasure::{Checked, Erased, ErasureCommand, MIN_DEADLINE, Remnant};
use crate::health::{Evidence, Grade};
use crate::metering::{self, Counts, KEEP_MS};
use crate::tenant::Quota;
use crate::wal_server::WalServer;
use std::time::Duration;

/// The steps from this kind on generate these commands.
pub(super) const FIRST_KIND: u8 = 200;

/// What a step has selected in the current state.
pub(super) struct Targets {
    pub by: Session,
    /// A stream that `by` has open, if there is one.
    pub mine: StreamId,
    pub node: NodeId,
    pub policy: Digest,
}

impl Writer {
    pub(super) fn later_command(&mut self, state: &State, targets: Targets, step: Step) -> Command {
        let Targets { by, mine, node, policy } = targets;
        let (kind, _, which, x, y) = step;
        let prefix = ["", "/1", "/2"][usize::from(y % 3)].to_owned();
        let retired: Vec<Session> = state.all_retired().map(|it| it.session).collect();
        let active = state.active_policy().index;

        if let Some(stream) = state.with_runs_to_drop().next().filter(|_| x % 2 == 0) {
            return Command::DropRuns { stream };
        }

        match (kind - FIRST_KIND) % 20 {
            0 if x % 4 == 1 => Command::AddUsage(metering::Report {
                number: state.last_usage_report(by.node) + u64::from(y % 4),
                from_ms: 0,
                to_ms: u64::from(x % 3) * KEEP_MS,
                counts: vec![(prefix.into(), Counts { requests: 1, ..Counts::default() })],
            }),
            0 if x % 4 == 3 => Command::SetHold { prefix, is_held: which % 3 == 0 },
            0 => Command::PruneArchive(ArchiveFloor { segment: x.into(), rebase_at: y.into() }),
            1 | 2 => Command::Pin(pin(state, x, y)),
            3 if x % 2 == 0 => Command::RemoveNode { node },
            3 => {
                let removed = (1..=NODES).map(NodeId).find(|node| state.is_removed(*node));
                Command::ReadmitNode { node: removed.unwrap_or(node) }
            }
            4 => Command::PruneSessions { sessions: retired },
            5 if x % 2 == 0 => Command::ShadowConfigured { policy, config: Config::new(&y.to_string()) },
            5 => Command::Advertise { addresses: [("internal".into(), format!("http://{y}.test"))].into() },
            6 if x % 2 == 0 => {
                Command::SetAutoRebalance(AutoRebalance { enabled: y % 2 == 0, ..AutoRebalance::default() })
            }
            6 => Command::BoundLease { bound: Duration::from_millis(y.into()) },
            7 | 8 => match self.replace(state.stream(mine).map(|it| &**it), by, x, y) {
                Command::Replace { stream, epoch, run } => {
                    Command::Merge { runs: vec![(stream, epoch, run)] }
                }
                other => other,
            },
            9 => Command::Access(access(state, x, y)),
            10 if y % 3 == 0 => {
                let seconds = (x % 2 == 0).then_some(x.into());
                Command::SetTtl { stream: mine, seconds, now_ms: u64::from(y) * 1_000 }
            }
            10 if y % 3 == 1 => {
                let epoch = state.stream(mine).map(|stream| stream.epoch).unwrap_or_default();
                let touched_ms = u64::from(x) * 1_000;
                Command::ExpireStream { stream: mine, epoch, expiry: Expiry::Never, touched_ms }
            }
            10 => Command::UseWalStore(WalStore { id: (x % 2).into(), url: "postgres://db/wal".into() }),
            11 => {
                let session = retired.last().copied().filter(|_| x % 2 == 0).unwrap_or(by);
                Command::SeeWalServer {
                    session,
                    server: WalServer::new((y % 2).into(), Some((y % 3).into())),
                }
            }
            12 if x % 2 == 0 => Command::CreatePlaced(create(&format!("/placed/{}", y % 4))),
            12 => Command::PlaceFirst { stream: mine, cause: PlacementCause::Write },
            13 if which % 2 == 0 => {
                let mut change = LabelChange { prefix, ..LabelChange::default() };
                if x % 3 == 0 {
                    change.remove.insert("plan".into());
                } else {
                    change.set.insert("plan".into(), (x % 3).to_string());
                }
                Command::SetLabels { change, ignored_by: (x % 5 == 0).then_some(active), basis: None }
            }
            13 => {
                let added =
                    DefaultsExtension { open_on_create: y % 2 == 0, close_after: (y % 3 == 0).then_some(5) };
                let defaults = Defaults { ttl: Some(which.into()), retention: Retention::default(), added };
                Command::SetDefaults { prefix, defaults: (x % 4 > 0).then_some(defaults) }
            }
            14 => {
                let quota = Quota::new(Some((which % 16).into()), Some(x.into()), None);
                let requests = std::num::NonZeroU64::new((y % 3).into());
                let requests = requests.filter(|_| state.version() >= crate::version::V23);
                let quota = quota.with_rates(RateLimits { requests, bytes: None });
                Command::SetQuota { prefix, each: x % 2 == 0, quota: (x % 5 > 0).then_some(quota) }
            }
            15 => Command::SetHealth {
                session: state.session_of(node).unwrap_or(by),
                grade: [Grade::Healthy, Grade::Doubtful, Grade::Unfit][usize::from(x % 3)],
                evidence: Evidence::LaggingLog,
            },
            16 if y % 2 == 0 => Command::ChangePlacement(Box::new(PlacementChange {
                basis: PlacementBasis {
                    activation: active,
                    fault_limit: state.fault_limit(),
                    nodes: [(by.node, NodeSettings { slots: (x % 4 == 0).then_some(1), labels: None })]
                        .into(),
                },
                policy,
                settings: Settings { config: Config::new(&(x % 3).to_string()), ..Settings::default() },
                fault_limit: (x % 2 == 0).then_some(3),
                probation: None,
                nodes: [(node, NodeSettings { slots: Some((y % 3).into()), labels: None })].into(),
            })),
            16 | 17 if state.probation().is_none() => Command::ActivateOnProbation {
                policy,
                settings: Settings {
                    config: Config::new(&x.to_string()),
                    can_refuse: true,
                    ..Settings::default()
                },
                after: active,
                period: Duration::from_secs(1),
            },
            16 | 17 => Command::EndProbation { index: active, failure: (x % 2 == 0).then(|| "odd".into()) },
            18 if state.is_evacuating() && y % 2 == 0 => {
                Command::EndEvacuation { basis: state.evacuation_index() }
            }
            18 => Command::Erasure(erasure(state, mine, x, y)),
            _ => self.cut(state.stream(mine).map(|it| &**it), by, x, y),
        }
    }

    /// Replaces a stream's first run with a part of it, which may lack bytes that can still be read.
    fn cut(&mut self, stream: Option<&Stream>, by: Session, x: u8, y: u8) -> Command {
        let object = object(by, self.object());
        let moved = stream.and_then(|stream| {
            let from = *stream.runs.iter().next()?;
            let start = Position(from.start.0 + u64::from(x % 4)).min(from.end);
            let to = Run { start, object, offset: y.into(), ..from };
            Some(Moved { stream: stream.id, from: Piece::Run(from), to: Piece::Run(to) })
        });
        Command::Relocate { moved: Vec::from_iter(moved) }
    }
}

/// The form of a command that also has a close timer or a close reason, if there is one.
pub(super) fn with_closing(command: Command, x: u8, y: u8) -> Command {
    let reason = [CloseReason::Stopped, CloseReason::Failed, CloseReason::Abandoned][usize::from(x % 3)];
    match command {
        Command::CreateStream(create) => {
            let after =
                [CloseAfter::Default, CloseAfter::Never, CloseAfter::Seconds(x.into())][usize::from(y % 3)];
            let closing = CloseOptions { after, reason: Some(reason) };
            if y % 5 == 1 {
                return Command::CreateOpened { create, closing };
            }
            Command::CreateWithClosing { create, is_placed: y % 5 == 0, closing }
        }
        Command::Release { stream, epoch, end, touched_ms } => {
            Command::ReleaseWithRenewal { stream, epoch, end, touched_ms, renewal: Renewal::at(y.into()) }
        }
        Command::CommitLayered { runs, trim, kept, .. } => {
            let reasons = runs.iter().map(|run| (run.stream, reason)).collect();
            Command::CommitLayered { runs, trim, kept, added: CommitExtension { reasons } }
        }
        Command::RecoverSession { session, streams, last } => {
            let reasons = streams.iter().map(|found| (found.run.stream, reason)).collect();
            Command::RecoverWithReasons { session, streams, last, reasons }
        }
        other => other,
    }
}

fn pin(state: &State, x: u8, y: u8) -> PinCommand {
    match (state.pins().next(), x % 4) {
        (Some(pin), 1) if y % 2 == 0 => {
            PinCommand::Record(pin.id, BackupRun { destination: (y % 10).into(), number: x.into() })
        }
        (Some(pin), 1) => PinCommand::Renew(pin.id),
        (Some(pin), 2) => PinCommand::Release(pin.id),
        (Some(pin), 3) => PinCommand::Expire(Pin { renewed: pin.renewed + u64::from(y % 8 == 0), ..pin }),
        _ => PinCommand::Acquire(y.into()),
    }
}

fn erasure(state: &State, stream: StreamId, x: u8, y: u8) -> ErasureCommand {
    let index = state.index().saturating_sub((y % 3).into());
    let objects = || state.object_ranges().flat_map(|range| state.objects_in(range, None));
    let position = Position((y % 8).into());
    match x % 4 {
        0 => ErasureCommand::SetDeadline(MIN_DEADLINE * u32::from(y)),
        1 => ErasureCommand::Finish(Erased { index, started_ms: y.into() }),
        _ => ErasureCommand::Check(Checked {
            index,
            done: state.unchecked().collect(),
            again: objects().take(1).collect(),
            remnants: objects().map(|object| Remnant { stream, object, position }).collect(),
            sizes: objects().map(|object| (object, y.into())).collect(),
        }),
    }
}

fn access(state: &State, x: u8, y: u8) -> AccessCommand {
    match (state.tokens().next(), x % 3) {
        (_, 0) => {
            let key = UrlKey { secret: [y; 32], created_ms: x.into() };
            AccessCommand::AddUrlKey(state.last_url_key() + u64::from(y % 8 > 0), key)
        }
        (Some((id, _)), 1) => AccessCommand::RevokeToken(id),
        (Some((token, _)), _) if y >= 128 && state.version() >= crate::version::V23 => {
            let refusal =
                Command::RefusePolicy { name: "a".into(), policy: Digest::BUILTIN, why: "b".into() };
            AccessCommand::Authored(crate::access::Author { token, name: None }, Box::new(refusal))
        }
        _ => AccessCommand::CreateToken(TokenId((y % 4).into()), super::super::access::token(x.into(), None)),
    }
}
