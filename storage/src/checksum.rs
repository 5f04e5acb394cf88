//! The CRC-32C by which each of our file formats notices corruption. `docs/file_format.md` has their layouts.
//!
//! Most formats put it behind the bytes that it covers, as a [`Trailer`]. A journal has it inside its header and inside
//! each frame, and uses [`of_parts`].

use crc_fast::{CrcAlgorithm, Digest};
use millrace_protocol::crc32c;

/// A checksum that follows the bytes which it covers, in the byte order of its format.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trailer {
    BigEndian,
    LittleEndian,
}

impl Trailer {
    pub(crate) const LEN: usize = size_of::<u32>();

    /// The trailer for `covered`.
    pub(crate) fn of(self, covered: &[u8]) -> [u8; Self::LEN] {
        let checksum = crc32c(covered);
        match self {
            Self::BigEndian => checksum.to_be_bytes(),
            Self::LittleEndian => checksum.to_le_bytes(),
        }
    }

    /// Appends the trailer for the bytes from `start` on.
    pub(crate) fn append(self, bytes: &mut Vec<u8>, start: usize) {
        let trailer = self.of(&bytes[start..]);
        bytes.extend(trailer);
    }

    /// Returns `bytes` without the trailer at their end, if that matches.
    pub(crate) fn strip(self, bytes: &[u8]) -> Option<&[u8]> {
        let (covered, trailer) = bytes.split_last_chunk()?;
        (self.of(covered) == *trailer).then_some(covered)
    }
}

/// The checksum of the concatenation of `parts`.
pub(crate) fn of_parts(parts: &[&[u8]]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in parts {
        digest.update(part);
    }
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The input for which the catalogues of CRCs list their check values.
    const CHECK: &[u8] = b"123456789";

    #[test]
    fn all_forms_are_crc32c() {
        assert_eq!(Trailer::BigEndian.of(CHECK), [0xe3, 0x06, 0x92, 0x83]);
        assert_eq!(Trailer::LittleEndian.of(CHECK), [0x83, 0x92, 0x06, 0xe3]);
        assert_eq!(of_parts(&[&CHECK[..4], &[], &CHECK[4..]]), 0xe306_9283);
    }

    #[test]
    fn a_trailer_covers_the_bytes_from_its_start() {
        let mut bytes = [b"head", CHECK].concat();
        Trailer::BigEndian.append(&mut bytes, 4);
        assert_eq!(Trailer::BigEndian.strip(&bytes[4..]), Some(CHECK));
        assert_eq!(Trailer::BigEndian.strip(&bytes), None);
        assert_eq!(Trailer::LittleEndian.strip(&bytes[4..]), None);
        assert_eq!(Trailer::BigEndian.strip(&bytes[..3]), None);
    }
}
