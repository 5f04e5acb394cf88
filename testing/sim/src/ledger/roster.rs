//! The members of one consumer group, according to its committed records in `__consumer_offsets`.
//!
//! The records are decoded here from Kafka's format. A mistake in the broker's own codec therefore cannot hide itself.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};

use super::Record;

/// The record type of a classic group with all its members.
const CLASSIC_GROUP: i16 = 2;
/// The record type of the partitions that one KIP-848 member has, including those that it must give up.
const CURRENT_ASSIGNMENT: i16 = 8;

/// The members of one group.
#[derive(Debug, Default)]
pub struct Roster {
    /// The generation and the whole record of a classic group.
    pub classic: Option<(i32, Bytes)>,
    /// The partition numbers that each member of a KIP-848 group has. The group reads only one topic.
    pub owned: BTreeMap<String, Vec<i32>>,
}

impl Roster {
    /// Applies `record` if it describes the members of `group`. Returns `None` if the record is malformed.
    pub fn apply(&mut self, group: &str, record: &Record) -> Option<()> {
        let mut key = record.key.clone()?;
        let kind = key.try_get_i16().ok()?;
        if !matches!(kind, CLASSIC_GROUP | CURRENT_ASSIGNMENT) || string(&mut key)? != group {
            return Some(());
        }
        match (kind, record.value.clone()) {
            (CLASSIC_GROUP, None) => self.classic = None,
            (CLASSIC_GROUP, Some(value)) => self.classic = Some((generation(value.clone())?, value)),
            (_, None) => drop(self.owned.remove(&string(&mut key)?)),
            (_, Some(value)) => drop(self.owned.insert(string(&mut key)?, partitions(value)?)),
        }
        Some(())
    }

    /// Whether the group is a classic one. `None` if it has neither a classic record nor a KIP-848 member.
    #[must_use]
    pub fn is_classic(&self) -> Option<bool> {
        (self.classic.is_some() || !self.owned.is_empty()).then_some(self.classic.is_some())
    }

    /// Whether the group has a member with this id.
    #[must_use]
    pub fn has(&self, member: &str) -> bool {
        // A member id contains a UUID, so it cannot occur in the record by chance.
        let names = |(_, record): &(i32, Bytes)| record.windows(member.len().max(1)).any(|id| id == member.as_bytes());
        self.owned.contains_key(member) || self.classic.as_ref().is_some_and(names)
    }
}

pub(super) fn string(bytes: &mut Bytes) -> Option<String> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    let text = String::from_utf8(bytes.get(..length)?.to_vec()).ok()?;
    bytes.advance(length);
    Some(text)
}

fn generation(mut value: Bytes) -> Option<i32> {
    let _version = value.try_get_i16().ok()?;
    let _protocol_type = string(&mut value)?;
    value.try_get_i32().ok()
}

/// Reads the assigned partitions and those that wait for their revocation. All lengths in the simulation are below 128,
/// so each takes one byte.
fn partitions(mut value: Bytes) -> Option<Vec<i32>> {
    let _version = value.try_get_i16().ok()?;
    let _epochs = value.try_get_i64().ok()?;
    let _state = value.try_get_i8().ok()?;
    let mut partitions = Vec::new();
    for _list in 0..2 {
        for _topic in 1..value.try_get_u8().ok()? {
            let _topic_id = value.try_get_u128().ok()?;
            for _ in 1..value.try_get_u8().ok()? {
                partitions.push(value.try_get_i32().ok()?);
            }
            for _tagged_field in 0..value.try_get_u8().ok()? {
                let _tag = value.try_get_u8().ok()?;
                let length = usize::from(value.try_get_u8().ok()?);
                value.get(..length)?;
                value.advance(length);
            }
        }
    }
    Some(partitions)
}
