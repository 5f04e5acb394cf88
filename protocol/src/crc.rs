//! CRC-32C (Castagnoli), the checksum of record batches and of all files of a log.

use crc_fast::CrcAlgorithm::{Crc32Iscsi, Crc32IsoHdlc};

/// The checksum of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    narrow(crc_fast::checksum(Crc32Iscsi, bytes))
}

/// The CRC-32 of messages in the formats 0 and 1.
pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    narrow(crc_fast::checksum(Crc32IsoHdlc, bytes))
}

/// Returns the checksum of two joined byte strings, computed from the checksum of each and the length of the second.
pub(crate) fn crc32c_combine(first: u32, second: u32, second_len: usize) -> u32 {
    narrow(crc_fast::checksum_combine(Crc32Iscsi, u64::from(first), u64::from(second), second_len as u64))
}

/// Extracts the 32-bit checksum from the low half of the `u64` that `crc_fast` returns.
#[allow(clippy::cast_possible_truncation)]
fn narrow(sum: u64) -> u32 {
    sum as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc32c() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn two_parts_combine_to_the_whole() {
        let bytes: Vec<u8> = (0..=255).collect();
        for cut in [0, 1, 40, 255, 256] {
            let (first, second) = bytes.split_at(cut);
            assert_eq!(crc32c_combine(crc32c(first), crc32c(second), second.len()), crc32c(&bytes));
        }
    }
}
