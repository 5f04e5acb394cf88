//! The records of a share group in `__consumer_offsets`.
//!
//! They are decoded here, so that a mistake in the broker's own codec cannot hide itself.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use millrace_protocol::take_unsigned;
use millrace_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::Record;
use super::roster::string;

/// The record type of a member.
const MEMBER: i16 = 10;
/// The record type of one partition's delivery state.
const DELIVERY: i16 = 1_000;

/// A record in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InFlight {
    /// The delivery count.
    pub count: i16,
    /// The member that has the lock, if any.
    pub holder: Option<String>,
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
    /// The record concerns something else.
    Other,
}

impl ShareChange {
    /// Decodes `record` of a run that has one share group. Returns `None` if the record is malformed.
    #[must_use]
    pub fn decode(record: &Record) -> Option<Self> {
        let mut key = record.key.clone()?;
        let kind = key.try_get_i16().ok()?;
        if !matches!((kind, &record.value), (MEMBER, None) | (DELIVERY, _)) {
            return Some(Self::Other);
        }
        let _group = string(&mut key)?;
        if kind == MEMBER {
            return Some(Self::Removed(string(&mut key)?));
        }
        let topic = TopicId(Uuid::from_u128(key.try_get_u128().ok()?));
        let partition = TopicPartition::new(topic, key.try_get_i32().ok()?);
        let Some(value) = record.value.clone() else { return Some(Self::Delivery(partition, None)) };
        Some(Self::Delivery(partition, Some(state(value)?)))
    }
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
    let mut in_flight = BTreeMap::new();
    for _ in 0..compact_length(&mut value)? {
        let (first, length) = (value.try_get_i64().ok()?, value.try_get_i32().ok()?);
        let (count, owner) = (value.try_get_i16().ok()?, value.try_get_i16().ok()?);
        let holder = usize::try_from(owner).ok().and_then(|at| owners.get(at));
        let record = |offset| (offset, InFlight { count, holder: holder.cloned() });
        in_flight.extend((first..first + i64::from(length)).map(record));
    }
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
            let ((first, InFlight { count, holder }), (last, _)) = (run[0], run[run.len() - 1]);
            write!(f, ", {first}..={last} count {count} {}", holder.as_deref().unwrap_or("free"))?;
        }
        Ok(())
    }
}
