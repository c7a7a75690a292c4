//! Row format of the log database. Each value has a CRC-32C over its key and contents, because redb does not
//! detect corruption on reads.

use crate::error::DecodeError;
use crate::wire;
use headwater_metadata::snapshot::VERSION as METADATA;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Entries by index.
pub(super) const LOG: redb::TableDefinition<u64, &[u8]> = redb::TableDefinition::new("log");
/// Vote, purge point, commit point, owner: by name.
pub(super) const META: redb::TableDefinition<&str, &[u8]> = redb::TableDefinition::new("meta");

/// The version of the metadata whose commands the entries are.
pub(super) const VERSION: &str = "version";
pub(super) const OWNER: &str = "owner";
pub(super) const VOTE: &str = "vote";
pub(super) const PURGED: &str = "purged";
pub(super) const COMMITTED: &str = "committed";

/// Encodes a row.
pub(super) fn encode<T: Serialize>(key: &[u8], value: &T) -> Vec<u8> {
    let body = wire::encode(value);
    let mut bytes = Vec::with_capacity(body.len() + 4);
    bytes.extend_from_slice(&checksum(key, &body).to_le_bytes());
    bytes.extend_from_slice(&body);
    bytes
}

/// Decodes a row, or says what is wrong with it.
pub(super) fn decode<T: DeserializeOwned>(key: &[u8], bytes: &[u8]) -> Result<T, DecodeError> {
    let (crc, body) = bytes.split_first_chunk::<4>().ok_or("row is truncated")?;
    if checksum(key, body) != u32::from_le_bytes(*crc) {
        return Err("row checksum mismatch".into());
    }
    let other = |why| format!("intact row is not in version {METADATA}, which this program reads ({why})");
    wire::decode(body).map_err(|why| DecodeError::OtherVersion(other(why)))
}

fn checksum(key: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), body)
}

/// The key of an entry, as bytes.
pub(super) fn index_key(index: u64) -> [u8; 8] {
    index.to_le_bytes()
}
