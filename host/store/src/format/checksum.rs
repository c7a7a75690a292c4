//! CRC-32C, using SIMD where the CPU has it.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends the checksum of a prefix with `bytes`. The empty prefix has checksum 0.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    fn bit_by_bit(bytes: &[u8]) -> u32 {
        const POLYNOMIAL: u32 = 0x82f6_3b78;
        let shift = |crc: u32, _| (crc >> 1) ^ (POLYNOMIAL * (crc & 1));
        !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
    }

    proptest! {
        #[test]
        fn matches_the_definition(
            bytes in proptest::collection::vec(any::<u8>(), 0..5000),
            split: proptest::sample::Index,
        ) {
            let (head, tail) = bytes.split_at(split.index(bytes.len() + 1));
            prop_assert_eq!(super::crc32c(tail), bit_by_bit(tail));
            prop_assert_eq!(super::crc32c_append(super::crc32c(head), tail), bit_by_bit(&bytes));
        }
    }
}
