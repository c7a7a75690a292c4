//! The versioned, checksummed header of WAL and data objects: writer, sequence number and body digest.

use crate::format::checksum::crc32c;
use crate::format::version::UnsupportedVersion;
use bytes::Bytes;
use headwater_node_metadata::{Epoch, NodeId, Session};
use sha2::{Digest, Sha256};

/// Length of a header.
pub(crate) const LEN: usize = 128;
const MAGIC: &[u8; 8] = b"HEADWATR";

/// The format version of an object, which selects the body digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    /// SHA-256. For seals and data objects, and for WAL records that were written at cluster version 14.
    V1 = 1,
    /// CRC-64/NVME, padded with zeros. Only for WAL records.
    V2 = 2,
    /// Like version 2, for a WAL group in which a record points to a data object. Needs cluster version 23.
    V3 = 3,
}

impl Version {
    /// The version of a header that [`Header::decode`] accepts.
    pub(crate) fn of(header: &[u8]) -> Version {
        match u16_at(header, 8) {
            3 => Version::V3,
            2 => Version::V2,
            _ => Version::V1,
        }
    }

    /// The newest version for a stored kind, which may be unknown.
    fn newest(kind: u16) -> Version {
        if kind == Kind::Records as u16 { Version::V3 } else { Version::V1 }
    }

    pub(crate) fn digest(self, parts: &[Bytes]) -> [u8; 32] {
        if self == Version::V1 {
            return digest(parts);
        }
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
        parts.iter().for_each(|part| crc_fast::Digest::update(&mut crc, part));
        let mut padded = [0; 32];
        padded[..8].copy_from_slice(&crc_fast::Digest::finalize(&crc).to_le_bytes());
        padded
    }
}

/// The type of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// WAL records. An object without records is a freshness proof.
    Records = 1,
    /// The end of a write-ahead log.
    Seal = 2,
    /// Committed bytes of streams.
    Data = 3,
}

/// The header of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub kind: Kind,
    /// The session that owns the object.
    pub session: Session,
    /// Nonce of the writing process.
    pub nonce: u128,
    /// WAL sequence number or data object number.
    pub seq: u64,
    /// All lower WAL sequence numbers were durable when this object was written. 0 in a data object.
    pub durable: u64,
    /// Number of records or runs.
    pub count: u32,
    /// Body length.
    pub body: u64,
    /// Digest of the body. In a data object it covers only the index, which has checksums of the rest.
    pub digest: [u8; 32],
}

/// SHA-256 of several pieces.
pub(crate) fn digest(parts: &[Bytes]) -> [u8; 32] {
    let mut hash = Sha256::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}

impl Header {
    /// Encodes the header.
    pub(crate) fn encode(&self, version: Version) -> [u8; LEN] {
        let mut out = [0; LEN];
        out[0..8].copy_from_slice(MAGIC);
        out[8..10].copy_from_slice(&(version as u16).to_le_bytes());
        out[10..12].copy_from_slice(&(self.kind as u16).to_le_bytes());
        out[16..24].copy_from_slice(&self.session.node.0.to_le_bytes());
        out[24..32].copy_from_slice(&self.session.epoch.0.to_le_bytes());
        out[32..48].copy_from_slice(&self.nonce.to_le_bytes());
        out[48..56].copy_from_slice(&self.seq.to_le_bytes());
        out[56..60].copy_from_slice(&self.count.to_le_bytes());
        out[64..72].copy_from_slice(&self.body.to_le_bytes());
        out[72..80].copy_from_slice(&self.durable.to_le_bytes());
        out[80..112].copy_from_slice(&self.digest);
        let crc = crc32c(&out);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes and validates a header.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Header, String> {
        let bytes = verify(bytes)?;
        check_version(bytes).map_err(|error| error.to_string())?;
        let kind = match u16_at(bytes, 10) {
            1 => Kind::Records,
            2 => Kind::Seal,
            3 => Kind::Data,
            other => return Err(format!("unknown object kind {other}")),
        };
        let mut digest = [0; 32];
        digest.copy_from_slice(&bytes[80..112]);
        let (session, nonce) = writer(bytes);
        Ok(Header {
            kind,
            session,
            nonce,
            seq: u64_at(bytes, 48),
            durable: u64_at(bytes, 72),
            count: u32_at(bytes, 56),
            body: u64_at(bytes, 64),
            digest,
        })
    }
}

/// Fails if `bytes` start with an intact header of an unknown version. Damage is left to [`Header::decode`].
pub(crate) fn check_version(bytes: &[u8]) -> Result<(), UnsupportedVersion> {
    let Ok(header) = verify(bytes) else { return Ok(()) };
    let found = u16_at(header, 8);
    let supported = Version::newest(u16_at(header, 10)) as u16;
    if (1..=supported).contains(&found) { Ok(()) } else { Err(UnsupportedVersion { found, supported }) }
}

/// The session and nonce in a header, without validating it.
pub(crate) fn writer(bytes: &[u8; LEN]) -> (Session, u128) {
    let session = Session { node: NodeId(u64_at(bytes, 16)), epoch: Epoch(u64_at(bytes, 24)) };
    (session, u128::from(u64_at(bytes, 32)) | u128::from(u64_at(bytes, 40)) << 64)
}

/// Checks the length, magic number and checksum, which every format version must keep.
fn verify(bytes: &[u8]) -> Result<&[u8; LEN], String> {
    let Some(bytes) = bytes.first_chunk::<LEN>() else {
        return Err(format!("header is truncated to {} bytes", bytes.len()));
    };
    if bytes.iter().all(|byte| *byte == 0) {
        return Err("header is filled with zeros".into());
    }
    if &bytes[0..8] != MAGIC {
        return Err("invalid magic number".into());
    }
    let mut unsigned = *bytes;
    unsigned[12..16].fill(0);
    if crc32c(&unsigned) != u32_at(bytes, 12) {
        return Err("header checksum mismatch".into());
    }
    Ok(bytes)
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

/// Reads a little-endian integer. The caller checks the bounds.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..at + 4].iter().rev().fold(0, |sum, byte| sum << 8 | u32::from(*byte))
}

/// Reads a little-endian integer. The caller checks the bounds.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes[at..at + 8].iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// Rewrites the header at the start of `object` as a valid header of the next format version.
#[cfg(test)]
pub(crate) fn with_next_version(object: Vec<u8>) -> Vec<u8> {
    let next = Version::newest(u16_at(&object, 10)) as u16 + 1;
    with_version(object, next)
}

/// Rewrites a group of WAL records as cluster version 14 stored it.
#[cfg(test)]
pub(crate) fn in_version_1(mut group: Vec<u8>) -> Vec<u8> {
    let digest = Sha256::digest(&group[LEN..]);
    group[80..112].copy_from_slice(&digest);
    with_version(group, 1)
}

#[cfg(test)]
fn with_version(mut object: Vec<u8>, version: u16) -> Vec<u8> {
    object[8..10].copy_from_slice(&version.to_le_bytes());
    object[12..16].fill(0);
    let crc = crc32c(&object[..LEN]);
    object[12..16].copy_from_slice(&crc.to_le_bytes());
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn header() -> impl Strategy<Value = Header> {
        (0usize..3, any::<(u64, u64, u128, u64)>(), any::<(u64, u32, u64, [u8; 32])>()).prop_map(
            |(kind, (node, epoch, nonce, seq), (durable, count, body, digest))| Header {
                kind: [Kind::Records, Kind::Seal, Kind::Data][kind],
                session: Session { node: NodeId(node), epoch: Epoch(epoch) },
                nonce,
                seq,
                durable,
                count,
                body,
                digest,
            },
        )
    }

    #[test]
    fn version_2_has_the_check_value_of_crc64_nvme() {
        let digest = Version::V2.digest(&["1234".into(), Bytes::new(), "56789".into()]);
        assert_eq!(u64_at(&digest, 0), 0xae8b_1486_0a79_9888);
        assert_eq!(digest[8..], [0; 24]);
    }

    proptest! {
        #[test]
        fn round_trip(header in header()) {
            prop_assert_eq!(Header::decode(&header.encode(Version::V1)), Ok(header));
        }

        #[test]
        fn flipped_bit_is_detected(header in header(), at in 0..LEN * 8) {
            let mut bytes = header.encode(Version::V1);
            bytes[at / 8] ^= 1 << (at % 8);
            prop_assert!(Header::decode(&bytes).is_err());
        }

        #[test]
        fn garbage_is_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(Header::decode(&bytes).is_err());
        }
    }
}
