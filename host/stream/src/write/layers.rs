//! Stores producer state in layers, so that a commit writes about as much as has changed. Pure.
//!
//! The first layer is a whole checkpoint, and each later one has the changes since the one before it. A new layer
//! absorbs those of a similar size, so there are few layers and each change is rewritten only a few times.

use super::checkpoint::{self, DecodeError, KnownProducer, Writers};
use bytes::Bytes;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The first byte of a layer of changes.
const CHANGES_VERSION: u8 = 4;
/// A layer up to this size is always absorbed, so a stream with few producers has one checkpoint.
const SMALL_BYTES: usize = 512;
/// A layer stays if it is more than this many times as large as the one above it.
const SIZE_RATIO: usize = 4;

/// The difference between two producer states.
#[derive(Serialize, Deserialize)]
struct Changes {
    /// `None` for an evicted producer.
    producers: Vec<(Arc<str>, Option<KnownProducer>)>,
    seq: Option<Arc<str>>,
}

/// The stored layers that a new one may build on, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layers(Vec<Layer>);

#[derive(Clone, Debug)]
struct Layer {
    len: usize,
    /// The state up to and including this layer.
    writers: Writers,
}

/// A checkpoint that is ready to be stored.
pub(crate) struct NewLayer {
    pub bytes: Bytes,
    /// How many of the stored layers stay below it.
    pub kept: u8,
    /// The layers once it is committed.
    pub layers: Layers,
}

impl Layers {
    /// Decodes the checkpoints of a stream, oldest first, and returns its producer state.
    pub(crate) fn decode(checkpoints: &[Bytes]) -> Result<(Writers, Layers), DecodeError> {
        let mut writers = Writers::default();
        let mut layers = Layers::default();
        for (index, bytes) in checkpoints.iter().enumerate() {
            match index {
                0 => writers = Writers::decode(bytes)?,
                _ => checkpoint::decode::<Changes>(CHANGES_VERSION, bytes)?.apply(&mut writers),
            }
            if layers.0.len() == index {
                layers.push(bytes.len(), &writers);
            }
        }
        Ok((writers, layers))
    }

    /// Encodes the next state.
    pub(crate) fn next(mut self, writers: &Writers) -> NewLayer {
        let bytes = loop {
            let Some(below) = self.0.last() else { break writers.encode() };
            let bytes = checkpoint::encode(CHANGES_VERSION, &Changes::between(&below.writers, writers));
            if below.len > SIZE_RATIO * bytes.len() {
                break bytes;
            }
            self.0.pop();
        };
        // The sizes fall by a factor, so there are few.
        let kept = self.0.len() as u8;
        self.push(bytes.len(), writers);
        NewLayer { bytes: bytes.into(), kept, layers: self }
    }

    fn push(&mut self, len: usize, writers: &Writers) {
        if len > SMALL_BYTES {
            self.0.push(Layer { len, writers: writers.clone() });
        }
    }
}

impl Changes {
    fn between(old: &Writers, new: &Writers) -> Changes {
        let producers = old.producers.diff(&new.producers).map(|change| match change {
            DiffItem::Add(id, known) | DiffItem::Update { new: (id, known), .. } => {
                (id.clone(), Some(*known))
            }
            DiffItem::Remove(id, _) => (id.clone(), None),
        });
        Changes { producers: producers.collect(), seq: new.seq.clone() }
    }

    fn apply(self, writers: &mut Writers) {
        for (id, known) in self.producers {
            match known {
                Some(known) => writers.producers.insert(id, known),
                None => writers.producers.remove(&id),
            };
        }
        writers.seq = self.seq;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::checkpoint::ProducerState;
    use proptest::prelude::*;

    /// The checkpoints of a stream and its owner's layers.
    #[derive(Default)]
    struct Stream {
        writers: Writers,
        layers: Layers,
        stored: Vec<Bytes>,
    }

    impl Stream {
        fn hear(&mut self, id: u64, seq: u64) {
            let known = KnownProducer { state: ProducerState { epoch: 0, seq }, heard_ms: 1 << 40 };
            self.writers
                .producers
                .insert(format!("{:036x}", id.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into(), known);
        }

        /// Returns the bytes written.
        fn commit(&mut self) -> usize {
            let NewLayer { bytes, kept, layers } = std::mem::take(&mut self.layers).next(&self.writers);
            self.layers = layers;
            self.stored.truncate(kept.into());
            self.stored.push(bytes.clone());
            bytes.len()
        }
    }

    #[test]
    fn a_new_producer_for_each_commit_costs_about_the_same_at_any_count() {
        let mut stream = Stream::default();
        let mut written = Vec::new();
        let mut most_layers = 0;
        for id in 0..9_000 {
            stream.hear(id, 0);
            written.push(stream.commit());
            most_layers = most_layers.max(stream.stored.len());
        }
        let mean = |commits: usize| written[..commits].iter().sum::<usize>() / commits;
        println!(
            "{} bytes per commit up to 900 ids, {} up to 9,000; {most_layers} layers",
            mean(900),
            mean(9_000)
        );
        assert!(mean(9_000) < 1_200 && mean(9_000) < 2 * mean(900));
        assert!(most_layers <= 6);
        assert_eq!(Layers::decode(&stream.stored).unwrap().0, stream.writers);
    }

    #[test]
    fn few_producers_have_one_checkpoint_in_the_released_format() {
        let mut stream = Stream::default();
        for seq in 0..30 {
            stream.hear(seq % 10, seq);
            stream.commit();
            assert_eq!(stream.stored, [stream.writers.encode()]);
        }
    }

    proptest! {
        #[test]
        fn the_layers_decode_to_the_state_across_evictions_and_owners(
            commits in proptest::collection::vec((0..400u64, 0..40u64, 0..6usize, any::<bool>()), 1..25),
        ) {
            let mut stream = Stream::default();
            for (seq, (first, heard, evicted, changes_owner)) in (0..).zip(commits) {
                (first..first + heard).for_each(|id| stream.hear(id, seq));
                for id in Vec::from_iter(stream.writers.producers.keys().step_by(7).take(evicted).cloned()) {
                    stream.writers.producers.remove(&id);
                }
                stream.writers.seq = Some(seq.to_string().into());
                stream.commit();
                let (writers, layers) = Layers::decode(&stream.stored).unwrap();
                prop_assert!(writers.producers.iter().eq(&stream.writers.producers));
                prop_assert_eq!(&writers.seq, &stream.writers.seq);
                if changes_owner {
                    (stream.writers, stream.layers) = (writers, layers);
                }
            }
        }

        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let changes = [&[CHANGES_VERSION], &bytes[..]].concat();
            let _ = Layers::decode(&[Writers::default().encode().into(), changes.into()]);
        }
    }
}
