//! The records of a streams group in `__consumer_offsets`.
//!
//! They are decoded here from Kafka's format. A mistake in the broker's own codec therefore cannot hide itself.

use std::collections::BTreeSet;
use std::fmt;

use bytes::{Buf, Bytes};
use millrace_types::Offset;

use super::Record;
use super::roster::string;

/// The record type of a committed offset.
const OFFSET_COMMIT: i16 = 1;
/// The record type of the tasks that one member has, including those that it must give up.
const CURRENT_ASSIGNMENT: i16 = 22;

/// One copy of a task. It is printed as its role and Kafka's task id, such as `active 1_2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The id of the subtopology, which is a number.
    pub subtopology: u8,
    /// The partition of the subtopology's input.
    pub partition: i32,
    /// Whether the copy is the active one, or a standby.
    pub is_active: bool,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_active { "active" } else { "standby" };
        write!(f, "{role} {}_{}", self.subtopology, self.partition)
    }
}

/// The epoch and the tasks of one member.
#[derive(Debug, Default)]
pub struct Holding {
    /// The member epoch.
    pub epoch: i32,
    /// The tasks that the member may run.
    pub assigned: BTreeSet<Task>,
    /// The tasks that the member still has to give up.
    pub revoking: BTreeSet<Task>,
}

/// The content of one record.
#[derive(Debug)]
pub enum StreamsRecord {
    /// The tasks of the member with this id, or `None` if the member is removed.
    Member(String, Option<Holding>),
    /// A committed offset.
    Commit(Offset),
    /// A record of another group or type, or the deletion of an offset.
    Other,
}

impl StreamsRecord {
    /// Decodes `record` if it belongs to `group`. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(group: &str, record: &Record) -> Option<Self> {
        let mut key = record.key.clone()?;
        let kind = key.try_get_i16().ok()?;
        if !matches!(kind, OFFSET_COMMIT | CURRENT_ASSIGNMENT) || string(&mut key)? != group {
            return Some(Self::Other);
        }
        Some(match (kind, record.value.clone()) {
            (OFFSET_COMMIT, None) => Self::Other,
            (OFFSET_COMMIT, Some(value)) => Self::Commit(value.get(2..)?.try_get_i64().ok()?),
            (_, None) => Self::Member(string(&mut key)?, None),
            (_, Some(value)) => Self::Member(string(&mut key)?, Some(holding(value)?)),
        })
    }
}

fn holding(mut value: Bytes) -> Option<Holding> {
    let _version = value.try_get_i16().ok()?;
    let epoch = value.try_get_i32().ok()?;
    let _previous_epoch = value.try_get_i32().ok()?;
    let _state = value.try_get_i8().ok()?;
    let assigned = tasks(&mut value)?;
    let revoking = tasks(&mut value)?;
    Some(Holding { epoch, assigned, revoking })
}

/// Reads the lists of active, standby and warm-up tasks. All lengths in the simulation are below 128, so each takes one
/// byte.
fn tasks(value: &mut Bytes) -> Option<BTreeSet<Task>> {
    let mut tasks = BTreeSet::new();
    for is_active in [true, false, false] {
        for _list in 1..value.try_get_u8().ok()? {
            let length = value.try_get_u8().ok()?.checked_sub(1)?;
            let subtopology: u8 = std::str::from_utf8(&take(value, length)?).ok()?.parse().ok()?;
            for _ in 1..value.try_get_u8().ok()? {
                tasks.insert(Task { subtopology, partition: value.try_get_i32().ok()?, is_active });
            }
            for _tagged_field in 0..value.try_get_u8().ok()? {
                let _tag = value.try_get_u8().ok()?;
                let length = value.try_get_u8().ok()?;
                take(value, length)?;
            }
        }
    }
    Some(tasks)
}

fn take(value: &mut Bytes, length: u8) -> Option<Bytes> {
    let length = usize::from(length);
    (length <= value.len()).then(|| value.split_to(length))
}
