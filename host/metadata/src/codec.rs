//! The serde encodings: postcard at version 14, MessagePack from version 15.
//!
//! MessagePack structs are arrays and variants are names. Decoding rejects unknown fields and variants,
//! because a replica that dropped them would diverge. `docs/design/formats.md` explains how to add either.

use crate::version::{LATEST, V14};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The value has a field or variant that this build does not know.
    #[error("written by a newer version of headwater: {0}")]
    UnsupportedVersion(String),
    /// The bytes do not encode a value of the expected type.
    #[error("{0}")]
    Malformed(String),
}

/// Encodes a value in the extensible encoding.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    Encoding::of(LATEST).append(value, Vec::new())
}

/// Decodes the result of [`encode`]. Verify a checksum first: damage can look like an unknown field.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    Encoding::of(LATEST).decode(bytes)
}

/// The encoding of a cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// Version 14.
    Postcard,
    /// Version 15 and later.
    MessagePack,
}

impl Encoding {
    /// Selects the encoding of `version`.
    pub fn of(version: u32) -> Encoding {
        if version == V14 { Encoding::Postcard } else { Encoding::MessagePack }
    }

    /// Appends an encoded value to `bytes`.
    pub fn append<T: Serialize + ?Sized>(self, value: &T, mut bytes: Vec<u8>) -> Vec<u8> {
        const INFALLIBLE: &str = "serializing to memory cannot fail";
        match self {
            Encoding::Postcard => postcard::to_extend(value, &mut bytes).expect(INFALLIBLE),
            Encoding::MessagePack => rmp_serde::encode::write(&mut bytes, value).expect(INFALLIBLE),
        }
        bytes
    }

    /// Decodes a value that fills `bytes`.
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        match self.take(bytes)? {
            (value, []) => Ok(value),
            (_, rest) => Err(DecodeError::Malformed(format!("{} trailing bytes", rest.len()))),
        }
    }

    /// Decodes the first value and returns the remaining bytes.
    pub(crate) fn take<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
        match self {
            Encoding::Postcard => {
                postcard::take_from_bytes(bytes).map_err(|error| DecodeError::Malformed(error.to_string()))
            }
            Encoding::MessagePack => Ok((rmp_serde::from_read(&mut bytes).map_err(classify)?, bytes)),
        }
    }
}

fn classify(error: rmp_serde::decode::Error) -> DecodeError {
    use rmp_serde::decode::Error::{LengthMismatch, Syntax};
    match error {
        LengthMismatch(known) => {
            DecodeError::UnsupportedVersion(format!("unknown field after field {known}"))
        }
        // Serde reports unknown fields and variants only as text, followed by a list of all known ones.
        Syntax(text) if text.starts_with("unknown ") => {
            DecodeError::UnsupportedVersion(text.split(',').take(1).collect())
        }
        error => DecodeError::Malformed(error.to_string()),
    }
}
