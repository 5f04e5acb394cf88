//! The records of a share group in `__consumer_offsets`.
//!
//! They are decoded here, so that a mistake in the broker's own codec cannot hide itself.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, Bytes};
use millrace_protocol::take_unsigned;
use millrace_types::{LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition};
use uuid::Uuid;

use super::Record;
use super::roster::string;

/// The record type of a member.
const MEMBER: i16 = 10;
/// The record type of one partition's delivery state.
const DELIVERY: i16 = 1_000;
/// The record type of a page of delayed jobs.
const PAGE: i16 = 1_001;

/// A record in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InFlight {
    /// The delivery count.
    pub count: i16,
    /// The member that has the lock, if any.
    pub holder: Option<String>,
    /// The reason why a job of a queue is not free.
    pub hold: Option<Hold>,
}

/// The states of jobs that only a queue stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// The job is not due. It does not count towards the limit of records in flight.
    Delayed,
    /// The job's back-off ends at this time.
    Backoff(Timestamp),
    /// The job awaits its dead letter.
    Dead {
        /// Whether it was rejected, and not exhausted.
        is_rejected: bool,
    },
}

/// The state of a share group in one partition. An offset below `next` that is not in flight is finished.
#[derive(Debug, Clone, Default)]
pub struct DeliveryState {
    /// No offset from this one on has been delivered.
    pub next: Offset,
    /// The newest leader epoch that the coordinator knows.
    pub leader_epoch: LeaderEpoch,
    /// The records in flight.
    pub in_flight: BTreeMap<Offset, InFlight>,
}

/// The meaning of one record for the checkers of a share group.
#[derive(Debug)]
pub enum ShareChange {
    /// The member with this id has left, or was removed.
    Removed(String),
    /// A partition has a new state, or none any more.
    Delivery(TopicPartition, Option<DeliveryState>),
    /// The delayed jobs of a partition in this range are now those with these offsets.
    Delayed(TopicPartition, Range<Offset>, Vec<Offset>),
    /// The record concerns something else.
    Other,
}

impl ShareChange {
    /// Decodes `record` of a run that has one share group. Returns `None` if the record is malformed.
    #[must_use]
    pub fn decode(record: &Record) -> Option<Self> {
        let mut key = record.key.clone()?;
        let kind = key.try_get_i16().ok()?;
        if !matches!((kind, &record.value), (MEMBER, None) | (DELIVERY | PAGE, _)) {
            return Some(Self::Other);
        }
        let _group = string(&mut key)?;
        if kind == MEMBER {
            return Some(Self::Removed(string(&mut key)?));
        }
        let topic = TopicId(Uuid::from_u128(key.try_get_u128().ok()?));
        let partition = TopicPartition::new(topic, key.try_get_i32().ok()?);
        if kind == PAGE {
            let first = 64 * key.try_get_i64().ok()?;
            let offsets = record.value.clone().map_or(Some(Vec::new()), |value| page(first, value))?;
            return Some(Self::Delayed(partition, first..first + 64, offsets));
        }
        let Some(value) = record.value.clone() else { return Some(Self::Delivery(partition, None)) };
        Some(Self::Delivery(partition, Some(state(value)?)))
    }
}

fn page(first: Offset, mut value: Bytes) -> Option<Vec<Offset>> {
    value.try_get_i16().ok().filter(|version| *version == 0)?;
    let count = compact_length(&mut value)?;
    let job = |_| Some((first + i64::from(value.try_get_i8().ok()?), value.try_get_u128().ok()?).0);
    (0..count).map(job).collect()
}

fn state(mut value: Bytes) -> Option<DeliveryState> {
    value.try_get_i16().ok().filter(|version| *version == 0)?;
    let (next, leader_epoch) = (value.try_get_i64().ok()?, value.try_get_i32().ok()?);
    let _metadata_version = value.try_get_i64().ok()?;
    let mut owners = Vec::new();
    for _ in 0..compact_length(&mut value)? {
        let length = compact_length(&mut value).filter(|length| *length <= value.len())?;
        owners.push(String::from_utf8(value.split_to(length).to_vec()).ok()?);
    }
    let mut runs = Vec::new();
    for _ in 0..compact_length(&mut value)? {
        let (first, length) = (value.try_get_i64().ok()?, value.try_get_i32().ok()?);
        let (count, owner) = (value.try_get_i16().ok()?, value.try_get_i16().ok()?);
        let holder = usize::try_from(owner).ok().and_then(|at| owners.get(at)).cloned();
        runs.push((first..first + i64::from(length), InFlight { count, holder, hold: None }));
    }
    // The number of tagged fields, a tag and a size are unsigned, while a compact length is one above its value.
    let mut rest = &value[..];
    for _ in 0..take_unsigned(&mut rest)? {
        let (tag, size) = (take_unsigned(&mut rest)?, usize::try_from(take_unsigned(&mut rest)?).ok()?);
        let mut field = Bytes::copy_from_slice(rest.split_off(..size)?);
        if tag == 1 {
            let _flags = field.try_get_i8().ok()?;
            for _ in 0..compact_length(&mut field)? {
                let (_, run) = runs.get_mut(usize::try_from(field.try_get_i32().ok()?).ok()?)?;
                let time = field.try_get_i64().ok()?;
                run.hold = Some(if time < 0 { Hold::Dead { is_rejected: time == -1 } } else { Hold::Backoff(time) });
            }
        }
    }
    let in_flight =
        runs.into_iter().flat_map(|(offsets, run)| offsets.map(move |offset| (offset, run.clone()))).collect();
    Some(DeliveryState { next, leader_epoch, in_flight })
}

/// Reads the length of an array or a string in the flexible encoding.
fn compact_length(bytes: &mut Bytes) -> Option<usize> {
    let mut rest = &bytes[..];
    let length = take_unsigned(&mut rest)?.checked_sub(1)?;
    let used = bytes.len() - rest.len();
    bytes.advance(used);
    usize::try_from(length).ok()
}

impl std::fmt::Display for DeliveryState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "next {} in epoch {}", self.next, self.leader_epoch)?;
        let records: Vec<_> = self.in_flight.iter().collect();
        for run in records.chunk_by(|one, next| (one.0 + 1, one.1) == (*next.0, next.1)) {
            let ((first, InFlight { count, holder, hold }), (last, _)) = (run[0], run[run.len() - 1]);
            write!(f, ", {first}..={last} count {count} {}", holder.as_deref().unwrap_or("free"))?;
            hold.iter().try_for_each(|hold| write!(f, " {hold:?}"))?;
        }
        Ok(())
    }
}
