//! Byte formats: small postcard files with a magic number and checksum, and peer messages whose first byte
//! selects their encoding. Checksum and version are verified before decoding.

use crate::error::DecodeError;
use headwater_node_metadata::codec::Encoding;
use headwater_node_metadata::version::{self, LATEST};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The newest peer protocol of this build. A cluster uses the protocol of its cluster version.
pub(crate) const PROTOCOL: u8 = version::to_protocol(LATEST);

/// Encodes a value whose layout is the same in all cluster versions.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    Encoding::Postcard.append(value, Vec::new())
}

/// Decodes the whole of `bytes`; left-over bytes are an error.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    Encoding::Postcard.decode(bytes).map_err(|error| error.to_string())
}

/// Encodes a peer message for a cluster version.
pub(crate) fn message<T: Serialize>(version: u32, value: &T) -> Vec<u8> {
    Encoding::of(version).append(value, vec![version::to_protocol(version)])
}

/// Decodes a peer message of any supported protocol.
pub(crate) fn read_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (&protocol, body) = bytes.split_first().ok_or("empty message")?;
    let version = version::from_protocol(protocol.into());
    if !version::is_supported(version) {
        let why = format!("peer protocol {protocol}, this node speaks 1 to {PROTOCOL}");
        return Err(DecodeError::OtherVersion(why));
    }
    // The transport delivers messages whole, so only another build sends unknown contents.
    Encoding::of(version).decode(body).map_err(|error| DecodeError::OtherVersion(error.to_string()))
}

/// A small file: magic, CRC-32C of the rest, postcard.
pub(crate) fn encode_file<T: Serialize>(magic: &[u8; 8], value: &T) -> Vec<u8> {
    let body = encode(value);
    let mut bytes = Vec::with_capacity(body.len() + 12);
    bytes.extend_from_slice(magic);
    bytes.extend_from_slice(&crc_fast::crc32_iscsi(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    bytes
}

/// Decodes a small file. The error describes the damage.
pub(crate) fn decode_file<T: DeserializeOwned>(magic: &[u8; 8], bytes: &[u8]) -> Result<T, DecodeError> {
    let body = strip_magic(magic, bytes)?;
    let (crc, body) = body.split_first_chunk::<4>().ok_or("file is truncated")?;
    if crc_fast::crc32_iscsi(body) != u32::from_le_bytes(*crc) {
        return Err("checksum mismatch".into());
    }
    Ok(decode(body)?)
}

/// Strips the magic number, whose last byte is the format version digit.
pub(crate) fn strip_magic<'a>(magic: &[u8; 8], bytes: &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let [kind @ .., reads] = magic;
    let Some((version, rest)) = bytes.strip_prefix(kind).and_then(<[u8]>::split_first) else {
        return Err("invalid magic number".into());
    };
    match version {
        _ if version == reads => Ok(rest),
        b'0'..=b'9' => Err(DecodeError::OtherVersion(format!(
            "the file has version {}, this program reads version {}",
            char::from(*version),
            char::from(*reads)
        ))),
        _ => Err("invalid magic number".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MAGIC: &[u8; 8] = b"hwtests1";

    #[test]
    fn append_request_layout_is_pinned() {
        use crate::types::{Config, Entry, Vote};
        use openraft::entry::RaftEntry;
        let id = |index| openraft::testing::log_id::<Config>(5, 7, index);
        let request = openraft::raft::AppendEntriesRequest::<Config> {
            vote: Vote::new_committed(5, 7),
            prev_log_id: Some(id(8)),
            entries: vec![Entry::new_blank(id(9))],
            leader_commit: None,
        };
        assert_eq!(message(version::V14, &request), [1, 5, 7, 1, 1, 5, 7, 8, 1, 5, 7, 9, 0, 0]);
        assert_eq!(
            message(version::V15, &request),
            b"\x02\x94\x92\x92\x05\x07\xc3\x92\x92\x05\x07\x08\x91\x92\x92\x92\x05\x07\x09\xa5Blank\xc0"
        );
    }

    proptest! {
        #[test]
        fn file_round_trips_and_damage_is_detected(
            value in any::<(u64, String, Vec<u8>)>(),
            at in any::<prop::sample::Index>(),
            bit in 0..8u32,
        ) {
            let bytes = encode_file(MAGIC, &value);
            prop_assert_eq!(decode_file(MAGIC, &bytes), Ok(value));
            let mut damaged = bytes.clone();
            damaged[at.index(bytes.len())] ^= 1 << bit;
            prop_assert!(decode_file::<(u64, String, Vec<u8>)>(MAGIC, &damaged).is_err());
            let cut = &bytes[..at.index(bytes.len())];
            prop_assert!(decode_file::<(u64, String, Vec<u8>)>(MAGIC, cut).is_err());
        }

        #[test]
        fn file_of_another_version_is_not_damaged(value in any::<u64>()) {
            let refused = decode_file::<u64>(MAGIC, &encode_file(b"hwtests2", &value));
            let both = "the file has version 2, this program reads version 1".to_owned();
            prop_assert_eq!(refused, Err(DecodeError::OtherVersion(both)));
        }

        #[test]
        fn message_round_trips_and_other_versions_are_named(
            value in any::<(u64, Option<String>)>(),
            version in version::V14..=LATEST,
        ) {
            let mut bytes = message(version, &value);
            prop_assert_eq!(read_message(&bytes), Ok(value));
            bytes[0] = PROTOCOL + 1;
            let refused = read_message::<(u64, Option<String>)>(&bytes).unwrap_err();
            prop_assert!(matches!(refused, DecodeError::OtherVersion(why) if why.contains("protocol")));
        }
    }
}
