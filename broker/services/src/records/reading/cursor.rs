//! The position of a search or a tail, as text for a URL.
//!
//! ```text
//! cursor  Base64 of: kind (1 byte), topic id (16), runs, CRC-32C (4)
//! run     first partition, number of partitions, an entry for each
//! entry   0 if the range is not known yet; else its start + 1, and for a search its length
//! ```
//!
//! Numbers take 7 bits a byte. The checksum reveals a cursor that was cut off, which would otherwise lose partitions.
//! A cursor proves nothing: a user could name the same offsets in the query.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_protocol::crc32c;
use millrace_types::{Offset, TopicId};
use uuid::Uuid;

/// The longest cursor. The HTTP library takes URLs up to 64 KiB.
const LENGTH_MAX: usize = 60_000;

/// The direction of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Oldest,
    Newest,
}

impl Order {
    /// Maps offsets and timestamps so that those which come first are the smallest.
    pub(super) const fn rank(self, value: i64) -> i64 {
        match self {
            Self::Oldest => value,
            Self::Newest => !value,
        }
    }
}

/// The offsets that are still to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) topic: TopicId,
    /// `None` for a tail, whose ranges are empty: they have no end.
    pub(crate) order: Option<Order>,
    /// By partition. A range is `None` as long as its leader has not answered.
    pub(crate) unread: BTreeMap<i32, Option<Range<Offset>>>,
}

const KINDS: [Option<Order>; 3] = [None, Some(Order::Oldest), Some(Order::Newest)];

impl Cursor {
    pub(crate) fn text(&self) -> String {
        let mut bytes = vec![KINDS.iter().take_while(|kind| **kind != self.order).count() as u8];
        bytes.extend_from_slice(self.topic.0.as_bytes());
        let entries: Vec<_> = self.unread.iter().collect();
        for run in entries.chunk_by(|before, next| *next.0 - 1 == *before.0) {
            put(&mut bytes, run.first().map_or(0, |(partition, _)| i64::from(**partition)));
            put(&mut bytes, run.len() as i64);
            for (_, range) in run {
                put(&mut bytes, range.as_ref().map_or(0, |range| range.start.saturating_add(1)));
                if let (Some(range), Some(_)) = (range, self.order) {
                    put(&mut bytes, range.end - range.start);
                }
            }
        }
        bytes.extend(crc32c(&bytes).to_be_bytes());
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim()).ok()?;
        let (bytes, _) = bytes.split_last_chunk().filter(|(bytes, crc)| crc32c(bytes) == u32::from_be_bytes(**crc))?;
        let (kind, rest) = bytes.split_first()?;
        let (id, mut rest) = rest.split_first_chunk()?;
        let order = *KINDS.get(usize::from(*kind))?;
        let mut unread = BTreeMap::new();
        while !rest.is_empty() {
            let first = take(&mut rest)?;
            for partition in first..first.checked_add(take(&mut rest)?)? {
                let range = match take(&mut rest)? - 1 {
                    -1 => None,
                    start if order.is_none() => Some(start..start),
                    start => Some(start..start.checked_add(take(&mut rest)?)?),
                };
                unread.insert(i32::try_from(partition).ok()?, range);
            }
        }
        Some(Self { topic: TopicId(Uuid::from_bytes(*id)), order, unread })
    }

    /// Fails if this cursor, or a later one of the same search, may not fit into a URL.
    pub(crate) fn check_length(&self) -> Result<(), String> {
        let mut longest = self.clone();
        for range in longest.unread.values_mut().flatten() {
            *range = range.end..range.end.saturating_add(range.end - range.start);
        }
        if longest.text().len() <= LENGTH_MAX {
            return Ok(());
        }
        let count = self.unread.len();
        Err(format!("the offsets of {count} partitions do not fit into a cursor; name fewer, as in partition=0-1999"))
    }
}

fn put(out: &mut Vec<u8>, value: i64) {
    let mut rest = value.max(0);
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Nine bytes hold 63 bits, so the result is never negative.
fn take(bytes: &mut &[u8]) -> Option<i64> {
    let (number, rest) = bytes.split_at(bytes.iter().take(9).position(|byte| *byte < 0x80)? + 1);
    *bytes = rest;
    Some(number.iter().rev().fold(0, |value, byte| value << 7 | i64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_unless_it_is_cut() {
        let unread = [(0, Some(0..5)), (1, None), (2, Some(1 << 40..i64::MAX)), (i32::MAX, Some(7..7))].into();
        let cursor = Cursor { topic: TopicId(Uuid::from_u128(9)), order: Some(Order::Newest), unread };
        let text = cursor.text();
        assert_eq!(Cursor::parse(&text).as_ref(), Some(&cursor));
        assert!((0..text.len()).all(|length| Cursor::parse(&text[..length]).is_none()));
        let tail = Cursor { order: None, unread: [(3, Some(300..300))].into(), ..cursor };
        assert_eq!(Cursor::parse(&tail.text()), Some(tail));
    }

    #[test]
    fn five_thousand_large_partitions_fit_into_a_url() {
        let of = |count: i32| Cursor {
            topic: TopicId(Uuid::nil()),
            order: Some(Order::Oldest),
            unread: (0..count).map(|partition| (partition, Some(0..200_000_000))).collect(),
        };
        assert_eq!(of(5_000).check_length(), Ok(()));
        assert!(of(6_000).check_length().is_err());
    }
}
