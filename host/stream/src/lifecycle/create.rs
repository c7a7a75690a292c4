//! Creates streams.
//!
//! Initial content is uploaded first, so one command creates, fills and optionally closes the stream. The
//! object of a create that loses a race is collected as an orphan.

use crate::api::{ASSIGNED_EXPIRY, Create, Created, Info, RETENTION_HEADERS, StreamError};
use crate::lifecycle::expiry;
use crate::lifecycle::fork::inherited;
use crate::quota::QuotaExceeded;
use crate::write::append::APPEND_LIMIT;
use crate::{Inner, seconds};
use headwater_node_env::{count, fail_point};
use headwater_node_metadata::{
    Answer, CloseAfter, Command, CreateStream, Expiry, ForkOf, InitialOwnership, Outcome, Position,
    Rejection, Retention, Run, StreamEpoch, StreamId,
};
use headwater_node_protocol::media::same_type;
use headwater_node_store::object::{self, Object, Writer};
use std::sync::Arc;
use std::time::Duration;

impl Inner {
    pub(crate) async fn create(self: &Arc<Self>, create: Create) -> Result<Created, StreamError> {
        if create.body.len() as u64 > APPEND_LIMIT {
            return Err(StreamError::TooLarge { limit: APPEND_LIMIT });
        }

        let deadline = self.deadline();
        if create.must_exist {
            self.barrier().await?;
        }

        loop {
            self.check_session()?;
            let existing = self.log.view().stream_by_name(&create.name).map(|stream| stream.id);
            let id = match existing {
                Some(id) => id,
                None if create.must_exist => return Err(StreamError::NotFound),
                None => {
                    self.precheck_create(&create.name, deadline).await?;
                    let registered = match &create.fork {
                        Some(from) => self.register_fork(&create, from, deadline).await?,
                        None => self.register(&create, None, deadline).await?,
                    };
                    match registered {
                        Registered::New(info) => {
                            count(&self.counters.creates);
                            self.ledger.accounts(&create.name).count_create(create.body.len() as u64);
                            return Ok(Created::New(info));
                        }
                        Registered::OverQuota(exceeded) => return Err(exceeded.into()),
                        Registered::Taken(id) => id,
                        Registered::Rejected(why) => {
                            tracing::warn!(name = ?create.name, %why, "stream creation was rejected");
                            return Err(StreamError::unavailable("the stream could not be created"));
                        }
                    }
                }
            };

            match self.existing(id, &create).await {
                // The stream was deleted or has expired, so the name can be reused.
                Err(StreamError::NotFound) if !self.remaining(deadline).is_zero() => {
                    if self.log.view().stream_by_name(&create.name).is_some_and(|s| s.id == id && !s.deleted)
                    {
                        match self.delete_expired(id).await {
                            // `NotFound` means that a concurrent delete won.
                            Ok(()) | Err(StreamError::NotFound) => {}
                            Err(error) => return Err(error),
                        }
                    }
                }
                other => return Ok(Created::Existing(other?)),
            }
        }
    }

    /// Proposes the stream. A fork's content type and expiry must already be resolved.
    pub(crate) async fn register(
        self: &Arc<Self>,
        create: &Create,
        fork: Option<ForkOf>,
        deadline: Duration,
    ) -> Result<Registered, StreamError> {
        let closing = create.closing;
        let begin = fork.map_or(Position(0), |fork| fork.at);
        // The state machine applies the defaults, because this view may be behind.
        let defaults = self.log.view().defaults_for_create(&create.name, closing);
        let expected = defaults.complete(create.expiry, create.retention);
        let has_timer =
            matches!(closing.after, CloseAfter::Seconds(_)) || defaults.added.close_after.is_some();
        let timed = has_timer || expiry::needs_cluster_time(expected.0, expected.1);
        let now_ms = if timed { self.wait_cluster_ms(deadline).await? } else { self.wall_ms() };

        let object = (!create.body.is_empty()).then(|| self.first_object(create, begin, now_ms));
        let _guard = self.orphans.guard(object.as_ref().map(|object| object.key));
        let body = match &object {
            None => None,
            Some(object) => Some(self.store_body(object).await?),
        };

        let new = CreateStream {
            name: create.name.clone(),
            content_type: create.content_type.clone(),
            expiry: create.expiry,
            now_ms: self.latest_ms().unwrap_or(now_ms),
            eof: create.eof,
            body,
            fork,
            retention: create.retention,
        };

        let is_placed = defaults.added.open_on_create && fork.is_none() && !create.eof;
        let slot = if is_placed { self.slot_for_create() } else { None };
        let ownership = match slot {
            Some(_) => InitialOwnership::Opened,
            None if is_placed => InitialOwnership::Placed,
            None => InitialOwnership::Unplaced,
        };
        let command = Command::create(new, closing, ownership);

        match self.propose(command).await? {
            Outcome::Applied(Answer::Stream(id)) => {
                if let Some(slot) = slot {
                    self.load_created(id, slot);
                }
                if is_placed {
                    self.finish_placement(id).await;
                }
                Ok(Registered::New(self.new_info(id, create, begin)))
            }
            Outcome::Redundant(Answer::Stream(id)) | Outcome::Rejected(Rejection::NameTaken(id)) => {
                Ok(Registered::Taken(id))
            }
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(Rejection::QuotaExceeded(exceeded)) => Ok(Registered::OverQuota(exceeded)),
            Outcome::Rejected(why) => Ok(Registered::Rejected(why)),
            outcome => {
                tracing::warn!(name = ?create.name, ?outcome, "unexpected outcome of stream creation");
                Err(StreamError::unavailable("the stream could not be created"))
            }
        }
    }

    /// Builds the object for the initial content. The stream has no id yet, and readers ignore the id in the
    /// object.
    fn first_object(&self, create: &Create, begin: Position, now_ms: u64) -> Object {
        let mut writer = Writer::new(seconds(now_ms));
        writer.add(StreamId(0), StreamEpoch(0), begin, [create.body.clone()], None, create.eof);
        writer.finish(&self.keys)
    }

    async fn store_body(&self, object: &Object) -> Result<Run, StreamError> {
        self.archive_registration().await?;
        let put = self.env.timeout(self.settings.wait, object::put(&self.stores.main, object)).await;
        match put {
            Some(Ok(())) => {}
            Some(Err(error)) => return Err(StreamError::Store(error.to_string().into())),
            None => return Err(StreamError::unavailable("store request timed out")),
        }
        count(&self.counters.create_objects);
        fail_point!("create.object_put");
        object.runs.first().and_then(|run| run.run).ok_or(StreamError::EmptyBody)
    }

    /// Returns the existing stream if its configuration matches the request.
    async fn existing(self: &Arc<Self>, id: StreamId, create: &Create) -> Result<Info, StreamError> {
        let info = self.info(id).await?;
        let differs = |what| Err(StreamError::ConfigMismatch { what });
        let view = self.log.view();
        let current = view.stream(id).ok_or(StreamError::NotFound)?;

        let (content_type, expiry) = match (&create.fork, current.fork) {
            (None, None) => (&create.content_type, create.expiry),
            (Some(from), Some(fork)) => {
                let Some(source) =
                    view.stream(fork.source).filter(|it| view.is_same_name(&it.name, &from.source))
                else {
                    return differs("Stream-Forked-From");
                };
                if !self.is_fork_point(&view, current, fork.at, from).await? {
                    return differs("Stream-Fork-Offset or Stream-Fork-Sub-Offset");
                }

                let (content_type, expiry) = inherited(create, from, source);
                // After a change of either TTL, the source no longer tells what the fork should have.
                let may_differ = view.has_assigned_ttl(source.id) || view.has_assigned_ttl(id);
                let accepts_any = create.expiry == Expiry::Never && may_differ;
                (content_type, if accepts_any { current.expiry } else { expiry })
            }
            _ => return differs("Stream-Forked-From"),
        };

        if !same_type(&info.content_type, content_type) {
            return differs("Content-Type");
        }
        if !view.matches_expiry(current, expiry) {
            let is_assigned = view.has_assigned_ttl(id);
            return differs(if is_assigned { ASSIGNED_EXPIRY } else { "Stream-TTL or Stream-Expires-At" });
        }
        if info.eof != create.eof {
            return differs("Stream-Closed");
        }
        // Retention can be changed later, so a request that omits it matches any value.
        if create.retention != Retention::default() && create.retention != view.retention(id) {
            return differs(RETENTION_HEADERS);
        }
        // A request without a limit matches any, because it may have come from a default.
        if let CloseAfter::Seconds(seconds) = create.closing.after
            && view.close_after(id) != Some(seconds)
        {
            return differs("Headwater-Close-After");
        }
        Ok(info)
    }

    fn new_info(&self, id: StreamId, create: &Create, begin: Position) -> Info {
        let now = self.wall_ms();
        let expiry = self.log.view().stream(id).map_or(create.expiry, |stream| stream.expiry);
        Info {
            id,
            name: create.name.clone(),
            content_type: create.content_type.clone(),
            expiry,
            expires_ms: expiry::expires_ms(expiry, now),
            start: self.start_of(id),
            tail: Position(begin.0 + create.body.len() as u64),
            eof: create.eof,
        }
    }
}

/// The outcome of a `CreateStream` proposal.
pub(crate) enum Registered {
    /// The stream is new.
    New(Info),
    /// This stream has the name.
    Taken(StreamId),
    /// A quota has no room for it.
    OverQuota(QuotaExceeded),
    /// Nothing was registered.
    Rejected(Rejection),
}
