//! Row format of the log database. Each value has a CRC-32C over its key and contents, because redb does not
//! detect corruption on reads.

use crate::error::DecodeError;
use crate::types::Entry;
use crate::{stored, wire};
use headwater_node_metadata::codec::Encoding;
use headwater_node_metadata::version::{LATEST, V14, is_supported};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Entries by index.
pub(super) const LOG: redb::TableDefinition<u64, &[u8]> = redb::TableDefinition::new("log");
/// Vote, purge point, commit point and owner, by name.
pub(super) const META: redb::TableDefinition<&str, &[u8]> = redb::TableDefinition::new("meta");

/// The stamp: the cluster version that a build must support to open the log. No entry is newer.
pub(super) const VERSION: &str = "version";
pub(super) const OWNER: &str = "owner";
pub(super) const VOTE: &str = "vote";
pub(super) const PURGED: &str = "purged";
pub(super) const COMMITTED: &str = "committed";

/// Precedes the version of an entry from version 15 on. A version 14 entry starts with a varint, and postcard
/// never writes this overlong zero.
const VERSIONED: [u8; 2] = [0x80, 0];

/// Encodes a row of [`META`].
pub(super) fn encode<T: Serialize>(key: &[u8], value: &T) -> Vec<u8> {
    with_checksum(key, &wire::encode(value))
}

/// Decodes a row of [`META`].
pub(super) fn decode<T: DeserializeOwned>(key: &[u8], bytes: &[u8]) -> Result<T, DecodeError> {
    wire::decode(verify(key, bytes)?).map_err(unknown_contents)
}

/// Encodes a row of [`LOG`].
pub(super) fn encode_entry(version: u32, entry: &Entry) -> Vec<u8> {
    let prefix = if version == V14 { Vec::new() } else { [&VERSIONED[..], &version.to_le_bytes()].concat() };
    let body = Encoding::of(version).append(&stored::Entry::from(entry), prefix);
    with_checksum(&index_key(entry.log_id.index), &body)
}

/// Decodes a row of [`LOG`] in any supported version.
pub(super) fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, DecodeError> {
    let body = verify(&index_key(index), bytes)?;
    let (version, body) = match body.strip_prefix(&VERSIONED).and_then(<[u8]>::split_first_chunk) {
        Some((version, rest)) => (u32::from_le_bytes(*version), rest),
        None => (V14, body),
    };
    if !is_supported(version) {
        return Err(unknown_contents(format!("it has version {version}")));
    }
    Encoding::of(version).decode::<stored::Entry>(body).map_err(unknown_contents)?.load()
}

fn unknown_contents(why: impl std::fmt::Display) -> DecodeError {
    DecodeError::OtherVersion(format!(
        "cannot decode an intact row ({why}), this program reads versions {V14} to {LATEST}"
    ))
}

fn with_checksum(key: &[u8], body: &[u8]) -> Vec<u8> {
    [&checksum(key, body).to_le_bytes(), body].concat()
}

fn verify<'a>(key: &[u8], bytes: &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let (crc, body) = bytes.split_first_chunk::<4>().ok_or("row is truncated")?;
    if checksum(key, body) != u32::from_le_bytes(*crc) {
        return Err("row checksum mismatch".into());
    }
    Ok(body)
}

fn checksum(key: &[u8], body: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(key);
    digest.update(body);
    digest.finalize() as u32
}

/// The key of an entry, as bytes.
fn index_key(index: u64) -> [u8; 8] {
    index.to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Config;
    use openraft::entry::RaftEntry;
    use openraft::testing::log_id;

    #[test]
    fn rows_describe_their_own_version() {
        for (version, term, body) in [
            (14, 0, &b"\0\x07\x09\0"[..]),
            (14, 128, b"\x80\x01\x07\x09\0"),
            (15, 5, b"\x80\0\x0f\0\0\0\x92\x93\x05\x07\x09\xa5Blank"),
        ] {
            let entry = Entry::new_blank(log_id::<Config>(term, 7, 9));
            let row = encode_entry(version, &entry);
            assert_eq!(&row[4..], body);
            assert_eq!(decode_entry(9, &row), Ok(entry));
        }
    }

    #[test]
    fn newer_rows_are_not_damaged() {
        for body in [
            &b"\x80\0\x63\0\0\0\x92\x93\x05\x07\x09\xa5Blank"[..],
            b"\x80\0\x0f\0\0\0\x92\x93\x05\x07\x09\xa5Other",
            b"\x80\0\x0f\0\0\0\x93\x93\x05\x07\x09\xa5Blank\x01",
        ] {
            let row = with_checksum(&index_key(9), body);
            assert!(matches!(decode_entry(9, &row), Err(DecodeError::OtherVersion(_))));
            assert!(matches!(decode_entry(8, &row), Err(DecodeError::Damaged(_))));
        }
    }
}
