//! The streams of a snapshot. They are encoded and decoded one at a time, to keep peak memory low.
//!
//! Version 14 stores each as a `Stream`. Later versions store a row, after its content type if that differs
//! from the previous one.

use crate::model::Stream;
use crate::packed::row;
use crate::state::State;
use crate::version::V14;
use bytes::Bytes;
use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// Serializes the streams of a state.
pub(super) struct Streams<'a>(pub &'a State);

impl Serialize for Streams<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let streams = &self.0.streams;
        let mut seq = serializer.serialize_seq(Some(streams.count()))?;
        if self.0.version == V14 {
            streams.scan().try_for_each(|stream| seq.serialize_element(&stream))?;
        } else {
            let mut previous = None;
            for (content_type, row) in streams.rows() {
                let changed = previous.replace(content_type) != Some(content_type);
                seq.serialize_element(&(changed.then_some(content_type), Bytes::copy_from_slice(&row)))?;
            }
        }
        seq.end()
    }
}

/// A state with only the deserialized streams and their indexes.
pub(super) struct RestoredStreams<const FORMAT: u32>(pub State);

impl<const FORMAT: u32> RestoredStreams<FORMAT> {
    fn add<E: Error>(&mut self, stream: Stream) -> Result<(), E> {
        if self.0.streams.contains(stream.id) {
            return Err(E::custom("duplicate stream id"));
        }
        self.0.restore_stream(stream);
        Ok(())
    }
}

impl<'de, const FORMAT: u32> Deserialize<'de> for RestoredStreams<FORMAT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(State::new()))
    }
}

impl<'de, const FORMAT: u32> Visitor<'de> for RestoredStreams<FORMAT> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a sequence of streams")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<Self, A::Error> {
        if FORMAT == V14 {
            while let Some(stream) = seq.next_element()? {
                self.add::<A::Error>(stream)?;
            }
        } else {
            let mut content_type = Arc::default();
            while let Some((changed, bytes)) = seq.next_element::<(Option<Arc<str>>, Bytes)>()? {
                content_type = changed.unwrap_or(content_type);
                self.add::<A::Error>(row::decode(&bytes, content_type.clone()).map_err(A::Error::custom)?)?;
            }
        }
        Ok(self)
    }
}
