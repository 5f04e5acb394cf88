//! The bytes of a journal file. All numbers are little endian.
//!
//! ```text
//! header, 4096 bytes                           frame, padded with zeros to 8 bytes
//!  0  8  "MRJOURNL"                             0  4  tag: CRC-32C of the generation
//!  8  4  format version, 1                      4  4  CRC-32C of generation, position, bytes 8.. of the frame
//! 12  4  CRC-32C of bytes 0..12 and 16..48      8  4  length of the payload
//! 16  8  generation, from 1                    12  1  kind: 1 snapshot record, 2 record, 3 mark
//! 24  8  sequence of the first record          13  3  zero
//! 32  8  end of the snapshot (position)        16  8  sequence
//! 40  8  records in the snapshot               24  8  position up to which the file was durable
//! 48     zero                                  32     payload
//! ```

use millrace_types::field::{LittleEndian, Reader};
use millrace_types::fields;

use crate::checksum;

/// Bytes before the first frame.
pub(super) const HEADER_LEN: u64 = 4096;
/// Bytes of a frame before its payload.
pub(super) const FRAME_LEN: usize = 32;
/// The format version that this program reads and writes.
pub(super) const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"MRJOURNL";
const USED: usize = 48;

/// The first bytes of a journal file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) generation: u64,
    pub(super) first_sequence: u64,
    pub(super) snapshot_end: u64,
    pub(super) snapshot_records: u64,
}

fields!(LittleEndian, Header { generation, first_sequence, snapshot_end, snapshot_records });

/// Why a header is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BadHeader {
    Corrupt,
    Version(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Snapshot = 1,
    Record = 2,
    Mark = 3,
}

/// A frame of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    pub(super) kind: Kind,
    pub(super) sequence: u64,
    pub(super) durable: u64,
    pub(super) payload: &'a [u8],
}

/// Returns the on-disk size of a frame with `payload` bytes of payload, including header and padding.
pub(super) fn padded_len(payload: usize) -> u64 {
    (FRAME_LEN as u64 + payload as u64).next_multiple_of(8)
}

/// Returns the total on-disk size of the frames for `records`.
pub(super) fn total_len(records: &[&[u8]]) -> u64 {
    records.iter().map(|record| padded_len(record.len())).sum()
}

/// The tag that starts every frame of a generation. It lets a search for frames skip other bytes quickly.
pub(super) fn tag(generation: u64) -> u32 {
    checksum::of_parts(&[&generation.to_le_bytes()])
}

impl Header {
    pub(super) fn encode(&self) -> [u8; USED] {
        let mut bytes = [0; USED];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        let fields = [self.generation, self.first_sequence, self.snapshot_end, self.snapshot_records];
        for (field, place) in fields.iter().zip(bytes[16..].chunks_exact_mut(8)) {
            place.copy_from_slice(&field.to_le_bytes());
        }
        let crc = checksum::of_parts(&[&bytes[..12], &bytes[16..]]);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Like [`Header::decode`], but corrects one wrong bit.
    pub(super) fn correct(bytes: &[u8]) -> Result<Self, BadHeader> {
        Self::decode(bytes).or_else(|bad| {
            let mut guesses = bytes.first_chunk::<USED>().into_iter().flat_map(|used| with_one_bit_flipped(*used));
            guesses.find_map(|guess| Self::decode(&guess).ok()).ok_or(bad)
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BadHeader> {
        let bytes = bytes.get(..USED).ok_or(BadHeader::Corrupt)?;
        if bytes[..8] != MAGIC {
            return Err(BadHeader::Corrupt);
        }
        let fields = Reader::<LittleEndian>::new(&bytes[8..]).get("header");
        let ((version, sum), header): ((u32, u32), Self) = fields.map_err(|_| BadHeader::Corrupt)?;
        if version != VERSION {
            return Err(BadHeader::Version(version));
        }
        (sum == checksum::of_parts(&[&bytes[..12], &bytes[16..]])).then_some(header).ok_or(BadHeader::Corrupt)
    }
}

impl<'a> Frame<'a> {
    /// Encodes the frame header, for a frame at `position` in a file of `generation`.
    pub(super) fn encode(&self, generation: u64, position: u64) -> [u8; FRAME_LEN] {
        let mut bytes = [0; FRAME_LEN];
        bytes[..4].copy_from_slice(&tag(generation).to_le_bytes());
        bytes[8..12].copy_from_slice(&(self.payload.len() as u32).to_le_bytes());
        bytes[12] = self.kind as u8;
        bytes[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[24..].copy_from_slice(&self.durable.to_le_bytes());
        let crc = checksum::of_parts(&[&generation.to_le_bytes(), &position.to_le_bytes(), &bytes[8..], self.payload]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the frame at `position` in the file contents `bytes`. Returns `None` if the frame is incomplete or
    /// invalid. The checksum covers `generation` and `position`, so a stale or misplaced frame is invalid too.
    pub(super) fn decode(bytes: &'a [u8], generation: u64, position: u64) -> Option<Self> {
        let bytes = bytes.get(usize::try_from(position).ok()?..)?;
        let mut from = Reader::<LittleEndian>::new(bytes);
        if from.get("tag") != Ok(tag(generation)) {
            return None;
        }
        let (sum, len): (u32, u32) = from.get("head").ok()?;
        let head = bytes.first_chunk()?;
        let payload = bytes.get(FRAME_LEN..)?.get(..len as usize)?;
        let found =
            checksum::of_parts(&[&generation.to_le_bytes(), &position.to_le_bytes(), &bytes[8..FRAME_LEN], payload]);
        if found == sum { Self::of_head(head, payload) } else { None }
    }

    /// Finds the intact frames from the position `from` on, with their positions.
    pub(super) fn search(bytes: &'a [u8], generation: u64, from: u64) -> impl Iterator<Item = (u64, Self)> {
        let tag = tag(generation).to_le_bytes();
        let rest = usize::try_from(from).ok().and_then(|from| bytes.get(from..)).unwrap_or_default();
        let words = (from..).step_by(8).zip(rest.as_chunks::<8>().0);
        let tagged = words.filter(move |(_, word)| word.first_chunk() == Some(&tag));
        tagged.filter_map(move |(position, _)| Some((position, Self::decode(bytes, generation, position)?)))
    }

    /// Builds a frame from bytes whose checksum the caller verifies.
    pub(super) fn of_head(head: &[u8; FRAME_LEN], payload: &'a [u8]) -> Option<Self> {
        let fields = Reader::<LittleEndian>::new(&head[12..]).get("head");
        let ([kind, ..], (sequence, durable)): ([u8; 4], (u64, u64)) = fields.ok()?;
        let kind = match kind {
            1 => Kind::Snapshot,
            2 => Kind::Record,
            3 => Kind::Mark,
            _ => return None,
        };
        Some(Self { kind, sequence, durable, payload })
    }
}

/// Returns the payload of the frame at `position` with its one wrong bit corrected, if a single bit explains its checksum.
///
/// Other corruption passes for that with a probability of 2 in a billion for each byte of the frame.
pub(super) fn corrected(bytes: &[u8], generation: u64, position: u64) -> Option<Vec<u8>> {
    corrected_frame(bytes, generation, position).map(|(_, payload)| payload)
}

/// Like [`corrected`], and also returns the head of the frame.
pub(super) fn corrected_frame(bytes: &[u8], generation: u64, position: u64) -> Option<([u8; FRAME_LEN], Vec<u8>)> {
    let bytes = bytes.get(usize::try_from(position).ok()?..)?;
    let head: [u8; FRAME_LEN] = *bytes.first_chunk()?;
    let word = |head: &[u8; FRAME_LEN], at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| head[at + byte]));
    let payload = |head: &[u8; FRAME_LEN]| bytes[FRAME_LEN..].get(..word(head, 8) as usize);
    let syndrome = |head: &[u8; FRAME_LEN]| {
        if word(head, 0) != tag(generation) {
            return None;
        }
        let payload = payload(head)?;
        Some(
            checksum::of_parts(&[&generation.to_le_bytes(), &position.to_le_bytes(), &head[8..], payload])
                ^ word(head, 4),
        )
    };
    if let Some(head) = with_one_bit_flipped(head).find(|head| syndrome(head) == Some(0)) {
        return Some((head, payload(&head)?.to_vec()));
    }
    // A wrong bit changes the checksum by a value that depends only on its distance from the end.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let syndrome = syndrome(&head)?;
    let mut payload = payload(&head)?.to_vec();
    let changes = std::iter::successors(Some(POLYNOMIAL), |change| Some(change >> 1 ^ ((change & 1) * POLYNOMIAL)));
    let (bit, _) = (0..8 * payload.len()).rev().zip(changes).find(|(_, change)| *change == syndrome)?;
    payload[bit / 8] ^= 1 << (bit % 8);
    Some((head, payload))
}

fn with_one_bit_flipped<const N: usize>(bytes: [u8; N]) -> impl Iterator<Item = [u8; N]> {
    (0..8 * N).map(move |bit| {
        let mut flipped = bytes;
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let encoded = |frame: Frame<'_>| [&frame.encode(1, 0)[..], frame.payload].concat();
        let header = Header { generation: 1, first_sequence: 2, snapshot_end: 3, snapshot_records: 4 };
        let samples =
            [header.encode().to_vec(), encoded(Frame { kind: Kind::Mark, sequence: 5, durable: 6, payload: b"ab" })];
        let recode = |bytes: &[u8]| match Header::decode(bytes) {
            Ok(header) => Some(header.encode().to_vec()),
            Err(BadHeader::Version(version)) => Some(version.to_le_bytes().to_vec()),
            Err(BadHeader::Corrupt) => Frame::decode(bytes, 1, 0).map(encoded),
        };
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x204b_d16c_8b34_274c);
    }
}
