//! What an owner must remember of a stream's writers: idempotent producers and the last `Stream-Seq`.
//! Stored beside the committed runs, rebuilt from the records of a log.
//!
//! Pure. The stored forms are a version byte and postcard; an unknown version is refused, never
//! guessed at. `tail.rs` decides with this, `commit.rs` and `recover.rs` store it.

use super::api::Producer;
use headwater_node_protocol::limits::{MAX_PRODUCER_IDS, MAX_PRODUCERS, MAX_TOKEN, PRODUCER_SILENCE};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const VERSION: u8 = 3;

/// Where an idempotent producer stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerState {
    /// Its epoch.
    pub epoch: u64,
    /// The highest number accepted in it.
    pub seq: u64,
}

/// What is remembered of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownProducer {
    /// Where it stands.
    pub state: ProducerState,
    /// When it was last heard, milliseconds since 1970.
    pub heard_ms: u64,
}

impl KnownProducer {
    /// Whether it may be forgotten for the sake of another one.
    fn makes_room(&self, now_ms: u64) -> bool {
        u128::from(now_ms.saturating_sub(self.heard_ms)) >= PRODUCER_SILENCE.as_millis()
    }
}

/// What is remembered of a stream's writers, as of one position. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writers {
    /// Idempotent producers, by their own names; at most [`MAX_PRODUCERS`].
    #[serde(deserialize_with = "producers")]
    pub producers: imbl::OrdMap<Arc<str>, KnownProducer>,
    /// The last `Stream-Seq`.
    pub seq: Option<Arc<str>>,
}

/// Takes memory for what comes. The map itself would take it for what is announced, and garbage announces more than
/// there is.
fn producers<'de, D: Deserializer<'de>>(from: D) -> Result<imbl::OrdMap<Arc<str>, KnownProducer>, D::Error> {
    BTreeMap::<Arc<str>, KnownProducer>::deserialize(from).map(|known| known.into_iter().collect())
}

/// What a record carries beside its bytes: how it changes [`Writers`], and when it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordMeta {
    /// The producer that sent it, and its state with it.
    pub producer: Option<(Arc<str>, ProducerState)>,
    /// Its `Stream-Seq`.
    pub seq: Option<Arc<str>>,
    /// The owner's clock, milliseconds since 1970.
    pub time_ms: u64,
}

/// Stored bytes that do not read as what they should be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Of another version of the program, or not ours.
    #[error("it has version {0}, and this build reads version {known}", known = VERSION)]
    Version(u8),
    /// Cut or garbled.
    #[error("malformed")]
    Malformed,
}

impl Writers {
    /// Nothing is remembered: nothing needs to be stored.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.seq.is_none()
    }

    /// Whether a producer that is not known yet finds room.
    pub fn has_room(&self, now_ms: u64) -> bool {
        !self.is_full() || self.producers.values().any(|it| it.makes_room(now_ms))
    }

    fn is_full(&self) -> bool {
        let ids = || self.producers.keys().map(|id| id.len()).sum::<usize>();
        let many = self.producers.len();
        many >= MAX_PRODUCERS || (many * MAX_TOKEN >= MAX_PRODUCER_IDS && ids() >= MAX_PRODUCER_IDS)
    }

    /// Takes in one record.
    pub fn apply(&mut self, meta: &RecordMeta) {
        if let Some((producer, state)) = &meta.producer {
            if !self.producers.contains_key(producer) && self.is_full() {
                self.make_room(meta.time_ms);
            }
            self.producers.insert(producer.clone(), KnownProducer { state: *state, heard_ms: meta.time_ms });
        }
        if let Some(seq) = &meta.seq {
            self.seq = Some(seq.clone());
        }
    }

    /// Forgets an eighth at most, those that were silent longest. After an outage all were silent, and those that were
    /// at work when it began send again what had no answer: it would be stored twice if they were forgotten. They are
    /// the last to go, when most of the others were heard since.
    fn make_room(&mut self, now_ms: u64) {
        let silent = self.producers.iter().filter(|(_, known)| known.makes_room(now_ms));
        let mut silent: Vec<_> = silent.map(|(id, known)| (known.heard_ms, id.clone())).collect();
        silent.sort_unstable();
        silent.truncate(self.producers.len() / 8);
        for (_, id) in &silent {
            self.producers.remove(id);
        }
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Writers, DecodeError> {
        decode(bytes)
    }
}

impl RecordMeta {
    /// Of a request, at a time.
    pub fn new(producer: Option<&Producer>, seq: Option<&str>, time_ms: u64) -> RecordMeta {
        RecordMeta {
            producer: producer.map(|p| (p.id.clone(), ProducerState { epoch: p.epoch, seq: p.seq })),
            seq: seq.map(Arc::from),
            time_ms,
        }
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<RecordMeta, DecodeError> {
        decode(bytes)
    }
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_extend(value, vec![VERSION]).expect("writing to memory does not fail")
}

fn decode<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => match postcard::take_from_bytes(rest) {
            Ok((value, [])) => Ok(value),
            _ => Err(DecodeError::Malformed),
        },
        Some((&version, _)) => Err(DecodeError::Version(version)),
        None => Err(DecodeError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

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
        fn stored_forms_read_back(records in proptest::collection::vec(record(), 0..20)) {
            let mut writers = Writers::default();
            for meta in &records {
                prop_assert_eq!(&RecordMeta::decode(&meta.encode()), &Ok(meta.clone()));
                writers.apply(meta);
            }
            prop_assert_eq!(Writers::decode(&writers.encode()), Ok(writers));
        }

        /// A checkpoint in the middle and the records after it say the same as all records.
        #[test]
        fn a_checkpoint_stands_for_the_records_before_it(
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
    fn garbage_takes_no_memory_for_what_it_announces() {
        let announced = [VERSION, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x1f];
        assert_eq!(Writers::decode(&announced), Err(DecodeError::Malformed));
    }

    #[test]
    fn htp_03_producers_that_were_silent_longest_make_room() {
        let meta = |number: u64, time_ms| {
            let producer = Producer { id: number.to_string().into(), epoch: 0, seq: 0 };
            RecordMeta::new(Some(&producer), None, time_ms)
        };
        let known = |writers: &Writers, number: u64| writers.producers.contains_key(&*number.to_string());
        let most = u64::try_from(MAX_PRODUCERS).unwrap();
        let silence = u64::try_from(PRODUCER_SILENCE.as_millis()).unwrap();
        let mut writers = Writers::default();
        // Each is heard a millisecond after the one before.
        for number in 0..most {
            assert!(writers.has_room(number));
            writers.apply(&meta(number, number));
        }
        assert!(!writers.has_room(silence - 1));
        assert!(writers.has_room(silence));
        // One that is known drives nobody out.
        writers.apply(&meta(0, silence));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS);
        // Two were silent for long enough.
        writers.apply(&meta(most, silence + 2));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS - 1);
        assert!(known(&writers, 0) && !known(&writers, 2) && known(&writers, 3));
        // After an outage all were, and those that were heard last before it are known still.
        writers.apply(&meta(most + 1, silence + 2));
        writers.apply(&meta(most + 2, 9 * silence));
        assert_eq!(writers.producers.len(), MAX_PRODUCERS - MAX_PRODUCERS / 8 + 1);
        assert!(!known(&writers, 2 + most / 8) && known(&writers, 3 + most / 8));
    }

    #[test]
    fn htp_03_producers_with_long_ids_are_fewer() {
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
    fn later_versions_are_refused() {
        assert_eq!(Writers::decode(&[VERSION + 1, 0]), Err(DecodeError::Version(VERSION + 1)));
        assert_eq!(Writers::decode(&[]), Err(DecodeError::Malformed));
        let mut long = Writers::default().encode();
        long.push(0);
        assert_eq!(Writers::decode(&long), Err(DecodeError::Malformed));
    }
}
