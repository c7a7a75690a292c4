//! The streams of an image. They stay encoded until they are added to a state, to keep peak memory low.
//!
//! Version 14 stores each as a `Stream`. Later versions store a row, after its content type if that differs
//! from the previous one.

use super::{DecodeError, LoadError};
use crate::model::Stream;
use crate::row;
use crate::state::State;
use crate::tenant::Usage;
use crate::version::V14;
use bytes::Bytes;
use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// Serializes the streams of a state.
pub(super) struct Streams<'a>(pub &'a State);

impl Serialize for Streams<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let streams = &self.0.streams;
        let mut seq = serializer.serialize_seq(Some(streams.tally().len as usize))?;
        let mut previous = None;
        for stream in streams.scan() {
            if self.0.version == V14 {
                seq.serialize_element(&stream)?;
                continue;
            }
            let content_type = &stream.content_type;
            let changed = previous.replace(content_type.clone()).as_ref() != Some(content_type);
            let row = Bytes::from(row::append(&stream, &stream.runs, Vec::with_capacity(128)));
            seq.serialize_element(&(changed.then_some(content_type), row))?;
        }
        seq.end()
    }
}

/// The content type and the row of each stream.
#[derive(Default)]
pub(super) struct StoredStreams<const FORMAT: u32>(Vec<(Arc<str>, Box<[u8]>)>);

impl<const FORMAT: u32> StoredStreams<FORMAT> {
    pub(super) fn add_to(self, state: &mut State) -> Result<(), LoadError> {
        let malformed = |error: row::Error| DecodeError::Malformed(error.to_string());
        let mut names = Vec::with_capacity(self.0.len());
        for (content_type, row) in self.0 {
            let stream =
                row::decode(&row, content_type, |runs| runs.into_iter().collect()).map_err(malformed)?;
            if state.peek_stream(stream.id).is_some() {
                return Err(DecodeError::Malformed("duplicate stream id".to_owned()).into());
            }
            names.push((stream.name.clone(), stream.id, Usage::of(&stream)));
            state.restore_stream(stream);
            state.spill()?;
        }
        // In any other order, each flush would rewrite most of the index.
        names.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for (name, id, usage) in names {
            state.add_name(&name, id, usage);
            state.spill()?;
        }
        Ok(())
    }
}

impl<'de, const FORMAT: u32> Deserialize<'de> for StoredStreams<FORMAT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, const FORMAT: u32> Visitor<'de> for StoredStreams<FORMAT> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a sequence of streams")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<Self, A::Error> {
        if FORMAT == V14 {
            while let Some(stream) = seq.next_element::<Stream>()? {
                self.0.push((
                    stream.content_type.clone(),
                    row::append(&stream, &stream.runs, Vec::new()).into(),
                ));
            }
        } else {
            let mut content_type = Arc::default();
            while let Some((changed, row)) = seq.next_element::<(Option<Arc<str>>, Bytes)>()? {
                content_type = changed.unwrap_or(content_type);
                self.0.push((content_type.clone(), row[..].into()));
            }
        }
        Ok(self)
    }
}
