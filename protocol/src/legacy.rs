//! Converts the messages of formats 0 and 1, which Kafka wrote before 0.11, to batches at the same offsets.
//!
//! Each message, or compressed set of them, becomes one batch. So the result does not depend on where a fetch begins.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use millrace_types::{Offset, Timestamp};

use crate::compress::{Codec, Levels};
use crate::crc::{crc32, crc32c};
use crate::header::{BatchHeader, CRC_START, HEADER_LEN, LENGTH_END};
use crate::raw_record::RecordFields;
use crate::record::RecordIter;

/// The position of the format's number, which is the same in all formats. The old checksum covers all from there on.
const MAGIC_AT: usize = 16;
const CODEC_MASK: u8 = 0x07;
const LOG_APPEND_TIME: u8 = 0x08;

/// The position of the checksum in the header of an LZ4 frame without optional fields.
const LZ4_CHECKSUM_AT: usize = 6;

/// Whether `bytes` begin with a message of format 0 or 1.
#[must_use]
pub fn is_legacy(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// Returns the records of a Fetch response in format 2. A converted batch has the leader epoch -1.
///
/// An old message that is cut off is left out. A damaged one ends the conversion, and stays as it is.
#[must_use]
pub fn upgrade(records: Bytes) -> Bytes {
    let mut out = Vec::new();
    let mut kept = 0;
    let mut rest = &records[..];
    while rest.len() > MAGIC_AT {
        let (at, Some(size)) = (records.len() - rest.len(), size_of(rest)) else { break };
        let Some((entry, later)) = rest.split_at_checked(size) else {
            if is_legacy(rest) {
                out.extend_from_slice(records.get(kept..at).unwrap_or_default());
                return out.into();
            }
            break;
        };
        if is_legacy(entry) {
            let Some(batch) = convert(entry) else { break };
            out.extend_from_slice(records.get(kept..at).unwrap_or_default());
            out.extend_from_slice(&batch);
            kept = at + size;
        }
        rest = later;
    }
    if kept == 0 {
        return records;
    }
    out.extend_from_slice(records.get(kept..).unwrap_or_default());
    out.into()
}

fn size_of(entry: &[u8]) -> Option<usize> {
    let length = usize::try_from(entry.get(8..)?.try_get_i32().ok()?).ok()?;
    Some(LENGTH_END + length).filter(|size| *size > MAGIC_AT)
}

struct Message<'a> {
    offset: Offset,
    magic: u8,
    attributes: u8,
    /// -1 in format 0.
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (mut entry, rest) = bytes.split_at_checked(size_of(bytes)?).filter(|(entry, _)| is_legacy(entry))?;
        *bytes = rest;
        let offset = entry.get_i64();
        let _length = entry.get_i32();
        let crc = entry.get_u32();
        if crc != crc32(entry) {
            return None;
        }
        let magic = entry.get_u8();
        let attributes = entry.try_get_u8().ok()?;
        let timestamp = if magic == 0 { -1 } else { entry.try_get_i64().ok()? };
        let mut field = || {
            let Ok(length) = usize::try_from(entry.try_get_i32().ok()?) else { return Some(None) };
            let (field, rest) = entry.split_at_checked(length)?;
            entry = rest;
            Some(Some(field))
        };
        Some(Self { offset, magic, attributes, timestamp, key: field()?, value: field()? })
    }

    /// The messages inside of a compressed one, or `whole` for a plain one.
    fn unpack(&self, codec: Codec, whole: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let limit = RecordIter::MAX_DECOMPRESSED;
        match codec {
            Codec::None => Some(whole.into()),
            // Format 0 computed the checksum of the frame's header over the wrong bytes, and readers ignore it.
            Codec::Lz4 if self.magic == 0 => {
                let mut frame = self.value?.to_vec();
                (0..=u8::MAX).find_map(|checksum| {
                    *frame.get_mut(LZ4_CHECKSUM_AT)? = checksum;
                    Some(codec.decompress(&frame, limit).ok()?.into_owned().into())
                })
            }
            _ => codec.decompress(self.value?, limit).ok(),
        }
    }
}

fn convert(entry: &[u8]) -> Option<Vec<u8>> {
    let outer = Message::take(&mut &*entry)?;
    let codec = Codec::from_number(outer.attributes & CODEC_MASK)?;
    let plain = outer.unpack(codec, entry)?;
    let mut rest = &*plain;
    let mut records = Vec::new();
    let first = Message::take(&mut &*rest)?;
    let mut header = BatchHeader { last_offset_delta: -1, ..BatchHeader::empty(first.timestamp) };
    while !rest.is_empty() {
        let Message { offset, timestamp, key, value, .. } = Message::take(&mut rest)?;
        let delta =
            i32::try_from(offset.checked_sub(first.offset)?).ok().filter(|at| *at > header.last_offset_delta)?;
        let fields = RecordFields { key, value, headers: std::iter::empty() };
        fields.put(&mut records, timestamp.wrapping_sub(first.timestamp), delta);
        header.last_offset_delta = delta;
        header.records += 1;
        header.max_timestamp = header.max_timestamp.max(timestamp);
    }
    // The inner offsets are absolute in format 0 and relative in format 1. In both, the outer one is that of the last.
    header.base_offset = outer.offset.checked_sub(header.last_offset_delta.into())?;
    if outer.magic == 1 && outer.attributes & LOG_APPEND_TIME != 0 {
        header.set_log_append_time(outer.timestamp);
    }
    let mut batch = vec![0; HEADER_LEN];
    codec.compress(&records, Levels::default(), &mut batch).ok()?;
    header.set_codec(codec);
    header.length = i32::try_from(batch.len() - LENGTH_END).ok()?;
    *batch.first_chunk_mut()? = header.to_bytes();
    header.crc = crc32c(batch.get(CRC_START..)?);
    *batch.first_chunk_mut()? = header.to_bytes();
    Some(batch)
}

/// Writes a message of format `magic`, for the tests of this crate and of others.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub fn legacy_message(offset: Offset, format: (u8, u8), at: Timestamp, fields: [Option<&[u8]>; 2]) -> Vec<u8> {
    let (magic, attributes) = format;
    let length = |bytes: &[u8]| i32::try_from(bytes.len()).unwrap_or(i32::MAX);
    let mut body = vec![magic, attributes];
    body.extend(at.to_be_bytes().into_iter().filter(|_| magic == 1));
    for field in fields {
        body.extend(field.map_or(-1, length).to_be_bytes().iter().chain(field.unwrap_or_default()));
    }
    [&offset.to_be_bytes()[..], &(length(&body) + 4).to_be_bytes(), &crc32(&body).to_be_bytes(), &body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;

    fn read(mut bytes: Bytes) -> Vec<(Offset, Timestamp, Option<Bytes>)> {
        let mut all = Vec::new();
        while let Ok(header) = BatchHeader::parse(&bytes) {
            let batch = bytes.split_to(header.size());
            assert!(header.is_checksum_valid(&batch));
            let records = RecordIter::new(&batch).expect("a batch").map(|record| record.expect("a record"));
            all.extend(records.map(|record| (record.offset, record.timestamp, record.value)));
        }
        assert!(bytes.is_empty());
        all
    }

    fn set(magic: u8, codec: Codec, flags: u8, offsets: [Offset; 2]) -> Vec<u8> {
        let inner = [(offsets[0], 5, Some(&b"v"[..])), (offsets[1], 6, None)];
        let inner = inner.map(|(offset, at, value)| legacy_message(offset, (magic, 0), at, [Some(b"k"), value]));
        let mut packed = Vec::new();
        codec.compress(&inner.concat(), Levels::default(), &mut packed).expect("compresses");
        if (magic, codec) == (0, Codec::Lz4) {
            packed[LZ4_CHECKSUM_AT] ^= 0x55;
        }
        legacy_message(43, (magic, codec as u8 | flags), 9, [None, Some(&packed)])
    }

    #[test]
    fn a_compressed_set_keeps_its_offsets_gaps_and_timestamps() {
        let v = Some(Bytes::from_static(b"v"));
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4] {
            for (magic, flags, offsets, times) in
                [(0, 0, [40, 43], [-1, -1]), (1, 0, [2, 5], [5, 6]), (1, LOG_APPEND_TIME, [0, 3], [9, 9])]
            {
                let found = read(upgrade(set(magic, codec, flags, offsets).into()));
                assert_eq!(found, [(40, times[0], v.clone()), (43, times[1], None)], "{codec:?} {magic}");
            }
        }
    }

    #[test]
    fn formats_mix_and_a_message_that_is_cut_off_is_left_out() {
        let new = BatchBuilder::new(7, Codec::None).push(None, None).build().expect("builds");
        let old = |offset| legacy_message(offset, (1, 0), 8, [None, None]);
        let all = [&new[..], &old(1), &new, &old(2), &new, &old(3)[..20]].concat();
        let offsets: Vec<Offset> = read(upgrade(all.into())).iter().map(|record| record.0).collect();
        assert_eq!(offsets, [0, 1, 0, 2, 0]);
        assert_eq!(upgrade(new.clone()).as_ptr(), new.as_ptr());
    }

    #[test]
    fn no_damaged_message_is_converted() {
        let good = set(1, Codec::Gzip, 0, [0, 1]);
        for at in LENGTH_END..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(upgrade(bad.clone().into()), bad);
        }
        let falling = set(1, Codec::Gzip, 0, [1, 0]);
        assert_eq!(upgrade(falling.clone().into()), falling);
    }
}
