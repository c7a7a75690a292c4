//! Producer state: a stream's idempotent producers and last `Stream-Seq`. Pure.
//!
//! The state is checkpointed with committed runs and rebuilt from WAL records. The format is a version byte
//! followed by postcard, and unknown versions are rejected.

use crate::api::Producer;
use bytes::Bytes;
use headwater_node_metadata::CloseReason;
use headwater_node_protocol::limits::{MAX_PRODUCER_IDS, MAX_PRODUCERS, MAX_TOKEN, PRODUCER_SILENCE};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const VERSION: u8 = 3;
/// Record metadata that is followed by a close reason.
const WITH_REASON: u8 = 4;

/// The epoch and sequence number of an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerState {
    /// Its epoch.
    pub epoch: u64,
    /// The highest number accepted in it.
    pub seq: u64,
}

/// A tracked producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownProducer {
    /// Its epoch and sequence number.
    pub state: ProducerState,
    /// Time of its last append, in Unix milliseconds.
    pub heard_ms: u64,
}

impl KnownProducer {
    /// Whether it has been idle long enough to be evicted.
    fn is_evictable(&self, now_ms: u64) -> bool {
        u128::from(now_ms.saturating_sub(self.heard_ms)) >= PRODUCER_SILENCE.as_millis()
    }
}

/// The producer state of a stream at one position. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writers {
    /// Idempotent producers by id, at most [`MAX_PRODUCERS`].
    #[serde(deserialize_with = "producers")]
    pub producers: imbl::OrdMap<Arc<str>, KnownProducer>,
    /// The last `Stream-Seq`.
    pub seq: Option<Arc<str>>,
}

/// Decodes through `BTreeMap`, because `OrdMap` preallocates the declared length, which may be huge in
/// corrupt input.
fn producers<'de, D: Deserializer<'de>>(from: D) -> Result<imbl::OrdMap<Arc<str>, KnownProducer>, D::Error> {
    BTreeMap::<Arc<str>, KnownProducer>::deserialize(from).map(|known| known.into_iter().collect())
}

/// Record metadata: the update to [`Writers`] and a timestamp.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordMeta {
    /// The sending producer and its state after this record.
    pub producer: Option<(Arc<str>, ProducerState)>,
    /// Its `Stream-Seq`.
    pub seq: Option<Arc<str>>,
    /// The owner's clock, in Unix milliseconds.
    pub time_ms: u64,
}

/// An error decoding a checkpoint or record metadata.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Unsupported format version.
    #[error("found version {0}, this build reads version {known}", known = VERSION)]
    Version(u8),
    /// Truncated or corrupt.
    #[error("malformed")]
    Malformed,
}

impl Writers {
    /// Whether there is no state to store.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.seq.is_none()
    }

    /// Whether a new producer can be admitted.
    pub fn has_room(&self, now_ms: u64) -> bool {
        !self.is_full() || self.producers.values().any(|it| it.is_evictable(now_ms))
    }

    fn is_full(&self) -> bool {
        let ids = || self.producers.keys().map(|id| id.len()).sum::<usize>();
        let count = self.producers.len();
        count >= MAX_PRODUCERS || (count * MAX_TOKEN >= MAX_PRODUCER_IDS && ids() >= MAX_PRODUCER_IDS)
    }

    /// Applies one record.
    pub fn apply(&mut self, meta: &RecordMeta) {
        if let Some((producer, state)) = &meta.producer {
            if !self.producers.contains_key(producer) && self.is_full() {
                self.evict_idle(meta.time_ms);
            }
            self.producers.insert(producer.clone(), KnownProducer { state: *state, heard_ms: meta.time_ms });
        }
        if let Some(seq) = &meta.seq {
            self.seq = Some(seq.clone());
        }
    }

    /// Evicts the longest-idle producers, at most an eighth of the total.
    ///
    /// After an outage every producer looks idle, and those that were active will retry unacknowledged
    /// appends. Evicting them would store duplicates, so they go last.
    fn evict_idle(&mut self, now_ms: u64) {
        let idle = self.producers.iter().filter(|(_, known)| known.is_evictable(now_ms));
        let mut idle: Vec<_> = idle.map(|(id, known)| (known.heard_ms, id.clone())).collect();
        idle.sort_unstable();
        idle.truncate(self.producers.len() / 8);
        for (_, id) in &idle {
            self.producers.remove(id);
        }
    }

    /// Encodes to the stored format.
    pub fn encode(&self) -> Vec<u8> {
        encode(VERSION, self)
    }

    /// Decodes the stored format.
    pub fn decode(bytes: &[u8]) -> Result<Writers, DecodeError> {
        decode(VERSION, bytes)
    }

    /// Decodes all checkpoints of a stream, oldest first.
    pub fn decode_layers(checkpoints: &[Bytes]) -> Result<Writers, DecodeError> {
        super::layers::Layers::decode(checkpoints).map(|(writers, _)| writers)
    }
}

impl RecordMeta {
    /// Creates the metadata of an append made at `time_ms`.
    pub fn new(producer: Option<&Producer>, seq: Option<&str>, time_ms: u64) -> RecordMeta {
        RecordMeta {
            producer: producer.map(|p| (p.id.clone(), ProducerState { epoch: p.epoch, seq: p.seq })),
            seq: seq.map(Arc::from),
            time_ms,
        }
    }

    /// Encodes to the stored format.
    pub fn encode(&self) -> Vec<u8> {
        encode(VERSION, self)
    }

    /// Like [`RecordMeta::encode`], for a record that may close its stream with a reason. The usual record takes one
    /// allocation.
    pub(crate) fn to_bytes(&self, reason: Option<CloseReason>) -> Bytes {
        if let Some(reason) = reason {
            return encode(WITH_REASON, &(self, reason)).into();
        }
        let mut buffer = [VERSION; 96];
        match postcard::to_slice(self, &mut buffer[1..]).map(|encoded| encoded.len()) {
            Ok(len) => Bytes::copy_from_slice(&buffer[..=len]),
            Err(_) => self.encode().into(),
        }
    }

    /// Decodes the stored format.
    pub fn decode(bytes: &[u8]) -> Result<RecordMeta, DecodeError> {
        RecordMeta::decode_with_reason(bytes).map(|(meta, _)| meta)
    }

    /// The inverse of [`RecordMeta::to_bytes`].
    pub(crate) fn decode_with_reason(bytes: &[u8]) -> Result<(RecordMeta, Option<CloseReason>), DecodeError> {
        if bytes.first() == Some(&WITH_REASON) {
            let (meta, reason) = decode(WITH_REASON, bytes)?;
            return Ok((meta, Some(reason)));
        }
        Ok((decode(VERSION, bytes)?, None))
    }
}

pub(super) fn encode<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![version];
    postcard::to_extend(value, &mut bytes).expect("serializing to memory cannot fail");
    bytes
}

pub(super) fn decode<T: for<'a> Deserialize<'a>>(version: u8, bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&found, rest)) if found == version => {
            postcard::from_bytes_exact(rest).map_err(|_| DecodeError::Malformed)
        }
        Some((&found, _)) => Err(DecodeError::Version(found)),
        None => Err(DecodeError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn both_encodings_agree_at_any_length() {
        for len in 0..200 {
            let meta = RecordMeta::new(None, Some(&"s".repeat(len)), 1 << 40);
            assert_eq!(meta.to_bytes(None), meta.encode());
        }
    }

    #[test]
    fn a_close_reason_follows_the_metadata() {
        let meta = RecordMeta::new(None, None, 7);
        let bytes = meta.to_bytes(Some(CloseReason::Abandoned));
        assert_eq!(*bytes, [4, 0, 0, 7, 2]);
        assert_eq!(RecordMeta::decode_with_reason(&bytes), Ok((meta, Some(CloseReason::Abandoned))));
    }

    fn record() -> impl Strategy<Value = RecordMeta> {
        let producer = proptest::option::of(("[a-c]", any::<u64>(), any::<u64>()));
        (producer, proptest::option::of("[a-z0-9]{0,6}"), any::<u64>()).prop_map(
            |(producer, seq, time_ms)| {
                let producer =
                    producer.map(|(id, epoch, seq)| (Arc::from(id.as_str()), ProducerState { epoch, seq }));
                RecordMeta { producer, seq: seq.map(|s| Arc::from(s.as_str())), time_ms }
            },
        )
    }

    proptest! {
        #[test]
        fn stored_formats_round_trip(records in proptest::collection::vec(record(), 0..20)) {
            let mut writers = Writers::default();
            for meta in &records {
                prop_assert_eq!(&RecordMeta::decode(&meta.encode()), &Ok(meta.clone()));
                writers.apply(meta);
            }
            prop_assert_eq!(Writers::decode(&writers.encode()), Ok(writers));
        }

        /// A checkpoint plus the later records equals a replay of all records.
        #[test]
        fn checkpoint_equals_replay_of_earlier_records(
            records in proptest::collection::vec(record(), 0..20),
            cut in any::<prop::sample::Index>(),
        ) {
            let cut = cut.index(records.len() + 1);
            let mut whole = Writers::default();
            records.iter().for_each(|meta| whole.apply(meta));
            let mut first = Writers::default();
            records[..cut].iter().for_each(|meta| first.apply(meta));
            let mut rest = Writers::decode(&first.encode()).expect("just encoded");
            records[cut..].iter().for_each(|meta| rest.apply(meta));
            prop_assert_eq!(rest, whole);
        }

        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Writers::decode(&bytes);
            let _ = RecordMeta::decode(&bytes);
        }
    }

    #[test]
    fn claimed_lengths_allocate_no_memory() {
        let announced = [VERSION, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x1f];
        assert_eq!(Writers::decode(&announced), Err(DecodeError::Malformed));
    }

    /// Cases: HTP-03.
    #[test]
    fn least_recent_producers_are_evicted() {
        let meta = |number: u64, time_ms| {
            let producer = Producer { id: number.to_string().into(), epoch: 0, seq: 0 };
            RecordMeta::new(Some(&producer), None, time_ms)
        };
        let known = |writers: &Writers, number: u64| writers.producers.contains_key(&*number.to_string());
        let most = u64::try_from(MAX_PRODUCERS).unwrap();
        let silence = u64::try_from(PRODUCER_SILENCE.as_millis()).unwrap();

        let mut writers = Writers::default();
        // Producers append one millisecond apart. Admitting them all takes quadratic time, so the short
        // form starts with an almost full table.
        let prefilled = if crate::tests::is_long() { 0 } else { most - 100 };
        for number in 0..prefilled {
            let producer = KnownProducer { state: ProducerState { epoch: 0, seq: 0 }, heard_ms: number };
            writers.producers.insert(number.to_string().into(), producer);
        }
        for number in prefilled..most {
            assert!(writers.has_room(number));
            writers.apply(&meta(number, number));
        }
        assert!(!writers.has_room(silence - 1));
        assert!(writers.has_room(silence));

        // A known producer evicts no other.
        writers.apply(&meta(0, silence));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS);

        // Two have been idle long enough.
        writers.apply(&meta(most, silence + 2));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS - 1);
        assert!(known(&writers, 0) && !known(&writers, 2) && known(&writers, 3));

        // After an outage all are idle, and the most recently active ones are kept.
        writers.apply(&meta(most + 1, silence + 2));
        writers.apply(&meta(most + 2, 9 * silence));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS - MAX_PRODUCERS / 8 + 1);
        assert!(!known(&writers, 2 + most / 8) && known(&writers, 3 + most / 8));
    }

    /// Cases: HTP-03.
    #[test]
    fn long_ids_lower_the_producer_limit() {
        let mut writers = Writers::default();
        let mut number = 0;
        while writers.has_room(0) {
            let producer = Producer { id: format!("{number:0MAX_TOKEN$}").into(), epoch: 0, seq: 0 };
            writers.apply(&RecordMeta::new(Some(&producer), None, 0));
            number += 1;
        }
        assert_eq!((number, writers.producers.len()), (MAX_PRODUCER_IDS / MAX_TOKEN, number));
    }

    #[test]
    fn later_versions_are_rejected() {
        assert_eq!(Writers::decode(&[VERSION + 1, 0]), Err(DecodeError::Version(VERSION + 1)));
        assert_eq!(Writers::decode(&[]), Err(DecodeError::Malformed));
        let mut long = Writers::default().encode();
        long.push(0);
        assert_eq!(Writers::decode(&long), Err(DecodeError::Malformed));
    }
}
