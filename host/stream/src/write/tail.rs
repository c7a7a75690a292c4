//! Append admission: validates an append and assigns its position. Pure.
//!
//! The state includes positions that are not durable yet, so concurrent requests are validated in WAL order.
//! `append` withholds any result that depends on them until they are durable.
//!
//! The protocol fixes the order of checks: empty body, missing content type, closed, content type, producer,
//! `Stream-Seq`, `Stream-Expected-Offset`, body.

use crate::api::{Append, Appended, Producer, StreamError};
use crate::write::checkpoint::{KnownProducer, ProducerState, RecordMeta, Writers};
use bytes::Bytes;
use headwater_node_metadata::Position;
use headwater_node_protocol::media::same_type;
use std::sync::Arc;

/// The state that appends are validated against.
#[derive(Clone, Debug)]
pub struct Tail {
    /// The stream's content type.
    pub content_type: Arc<str>,
    /// End of everything that was assigned.
    pub end: Position,
    /// An assigned record has closed the stream.
    pub eof: bool,
    /// The producer state as of `end`.
    pub writers: Writers,
    /// A gap begins here: no appends.
    pub damaged: Option<Position>,
    /// Maximum size of an append in bytes.
    pub limit: u64,
}

/// The decision on a valid append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Write this record to the WAL.
    Admit(Admitted),
    /// Nothing to write. Respond once everything assigned so far is durable.
    Duplicate(Appended),
}

/// A record with its assigned position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admitted {
    /// Position of its first byte.
    pub start: Position,
    /// Its bytes; empty when it only closes the stream.
    pub bytes: Bytes,
    /// It closes the stream.
    pub eof: bool,
    /// Its change to the producer state.
    pub meta: RecordMeta,
}

impl Admitted {
    /// Position after its last byte.
    pub fn end(&self) -> Position {
        Position(self.start.0 + self.bytes.len() as u64)
    }
}

impl Tail {
    /// Validates an append without changing state. [`Tail::accept`] applies it.
    pub fn admit(&self, append: &Append, now_ms: u64) -> Result<Admission, StreamError> {
        let empty = matches!(&append.body, Ok(bytes) if bytes.is_empty());
        if empty && !append.eof {
            return Err(StreamError::EmptyBody);
        }
        if !empty && append.content_type.is_none() {
            return Err(StreamError::ContentTypeMissing);
        }

        if self.eof {
            return self.when_closed(append, empty);
        }
        if !empty
            && let Some(given) = &append.content_type
            && !same_type(given, &self.content_type)
        {
            return Err(StreamError::ContentType { expected: self.content_type.clone() });
        }
        if let Some(at) = self.damaged {
            return Err(StreamError::Damaged { at });
        }

        if let Some(producer) = &append.producer
            && let Some(state) = self.check_producer(producer, now_ms)?
        {
            return Ok(Admission::Duplicate(Appended {
                tail: self.end,
                eof: false,
                duplicate: true,
                producer: Some((state.epoch, state.seq)),
            }));
        }
        if let (Some(seq), Some(last)) = (&append.seq, &self.writers.seq)
            && seq.as_bytes() <= last.as_bytes()
        {
            return Err(StreamError::SeqConflict { last: last.clone(), tail: self.end });
        }
        if append.expected.is_some_and(|expected| expected != self.end) {
            return Err(StreamError::NotExpected { tail: self.end });
        }

        let bytes = append.body.clone()?;
        if bytes.len() as u64 > self.limit {
            return Err(StreamError::TooLarge { limit: self.limit });
        }

        let meta = RecordMeta::new(append.producer.as_ref(), append.seq.as_deref(), now_ms);
        Ok(Admission::Admit(Admitted { start: self.end, bytes, eof: append.eof, meta }))
    }

    /// Applies an admitted record, which must be the next one logged for the stream.
    pub fn accept(&mut self, admitted: &Admitted) {
        debug_assert_eq!(admitted.start, self.end);
        self.end = admitted.end();
        self.eof |= admitted.eof;
        self.writers.apply(&admitted.meta);
    }

    /// A closed stream rejects appends, but still recognizes producer duplicates and repeated closes.
    fn when_closed(&self, append: &Append, empty: bool) -> Result<Admission, StreamError> {
        let closed = StreamError::Closed { tail: self.end };
        let producer = match &append.producer {
            Some(producer) => {
                let known = self.writers.producers.get(&producer.id).map(|known| known.state);
                let stored = known.filter(|state| state.epoch == producer.epoch && producer.seq <= state.seq);
                let state = stored.ok_or(closed)?;
                Some((state.epoch, state.seq))
            }
            None if empty && append.eof => None,
            None => return Err(closed),
        };
        Ok(Admission::Duplicate(Appended { tail: self.end, eof: true, duplicate: true, producer }))
    }

    /// Whether an earlier request of the producer is still missing.
    pub(crate) fn is_early(&self, producer: &Producer) -> bool {
        !self.eof && self.check_producer(producer, 0).is_err_and(|rejection| may_be_early(&rejection))
    }

    /// Returns `None` for the producer's next request, or its state for a duplicate.
    fn check_producer(&self, producer: &Producer, now_ms: u64) -> Result<Option<ProducerState>, StreamError> {
        let Some(KnownProducer { state, .. }) = self.writers.producers.get(&producer.id) else {
            return match producer.seq {
                0 if !self.writers.has_room(now_ms) => Err(StreamError::TooManyProducers),
                0 => Ok(None),
                received => Err(StreamError::ProducerGap { expected: 0, received }),
            };
        };

        if producer.epoch < state.epoch {
            return Err(StreamError::ProducerFenced { epoch: state.epoch });
        }
        if producer.epoch > state.epoch {
            return if producer.seq == 0 { Ok(None) } else { Err(StreamError::ProducerStart) };
        }

        match state.seq.checked_add(1) {
            _ if producer.seq <= state.seq => Ok(Some(*state)),
            Some(expected) if producer.seq > expected => {
                Err(StreamError::ProducerGap { expected, received: producer.seq })
            }
            _ => Ok(None),
        }
    }
}

/// Whether the rejection could be caused by an earlier request of the producer, such as the first of an
/// epoch, still being in flight.
pub(crate) fn may_be_early(rejection: &StreamError) -> bool {
    matches!(rejection, StreamError::ProducerGap { .. } | StreamError::ProducerStart)
}

#[cfg(test)]
#[path = "tail_test.rs"]
mod tests;
