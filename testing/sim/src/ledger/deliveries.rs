//! The records of a share group in `__consumer_offsets`.
//!
//! They are decoded here, so that a mistake in the broker's own codec cannot hide itself.

use std::collections::{BTreeMap, BTreeSet};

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
const DELAYED: i16 = 1_001;
/// The record type of a page of parked jobs.
const PARKED: i16 = 1_003;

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
    /// The records in flight, with the delayed and the parked jobs.
    pub in_flight: BTreeMap<Offset, InFlight>,
    /// The number of them that take a place in flight.
    pub places: usize,
}

/// A committed change of a share group.
#[derive(Debug)]
pub enum ShareChange {
    /// The member with this id has left, or was removed.
    Removed(String),
    /// A partition has a new state, or none any more.
    Delivery(TopicPartition, Option<DeliveryState>),
}

type Page = Vec<(Offset, InFlight)>;

/// The latest records of a run's only share group.
#[derive(Debug, Default)]
pub struct ShareLog {
    states: BTreeMap<TopicPartition, DeliveryState>,
    /// The pages by partition, record type and number.
    pages: BTreeMap<(TopicPartition, i16, i64), Page>,
}

impl ShareLog {
    /// Reads the `records` of a batch. Returns `None` if one is malformed.
    ///
    /// A state and the pages behind it are one change, since jobs move between them. A page that only loses or
    /// reschedules jobs may come before its state, and is valid without it.
    pub fn read(&mut self, records: &[Record]) -> Option<Vec<ShareChange>> {
        let mut changes = Vec::new();
        let mut pending = None;
        let mut seen = BTreeSet::new();
        for record in records {
            let mut key = record.key.clone()?;
            let kind = key.try_get_i16().ok()?;
            if !matches!((kind, &record.value), (MEMBER, None) | (DELIVERY | DELAYED | PARKED, _)) {
                continue;
            }
            let _group = string(&mut key)?;
            if kind == MEMBER {
                changes.extend(pending.take().map(|partition| self.change(partition)));
                changes.push(ShareChange::Removed(string(&mut key)?));
                continue;
            }
            let topic = TopicId(Uuid::from_u128(key.try_get_u128().ok()?));
            let partition = TopicPartition::new(topic, key.try_get_i32().ok()?);
            let number = if kind == DELIVERY { 0 } else { key.try_get_i64().ok()? };
            if kind == DELIVERY || pending != Some(partition) || seen.contains(&(kind, number)) {
                changes.extend(pending.replace(partition).map(|partition| self.change(partition)));
                seen.clear();
            }
            seen.insert((kind, number));
            match (kind, record.value.clone()) {
                (DELIVERY, Some(value)) => drop(self.states.insert(partition, state(value)?)),
                (DELIVERY, None) => drop(self.states.remove(&partition)),
                (_, Some(value)) => drop(self.pages.insert((partition, kind, number), page(kind, 64 * number, value)?)),
                (_, None) => drop(self.pages.remove(&(partition, kind, number))),
            }
        }
        changes.extend(pending.map(|partition| self.change(partition)));
        Some(changes)
    }

    fn change(&self, partition: TopicPartition) -> ShareChange {
        let mut state = self.states.get(&partition).cloned();
        if let Some(state) = &mut state {
            let pages = self.pages.range((partition, DELAYED, 0)..=(partition, PARKED, i64::MAX));
            state.in_flight.extend(pages.flat_map(|(_, jobs)| jobs).cloned());
        }
        ShareChange::Delivery(partition, state)
    }
}

/// Decodes a stored hold. A job that waits for its key has none, as in flight.
const fn hold(time: i64) -> Option<Hold> {
    match time {
        0.. => Some(Hold::Backoff(time)),
        -2..0 => Some(Hold::Dead { is_rejected: time == -1 }),
        _ => None,
    }
}

fn page(kind: i16, first: Offset, mut value: Bytes) -> Option<Page> {
    value.try_get_i16().ok().filter(|version| *version == 0)?;
    let mut jobs = Page::new();
    let delayed = InFlight { count: 0, holder: None, hold: Some(Hold::Delayed) };
    for _ in 0..compact_length(&mut value)? {
        let offset = first + i64::from(value.try_get_i8().ok()?);
        if kind == DELAYED {
            let _due_and_key = value.try_get_u128().ok()?;
            jobs.push((offset, delayed.clone()));
        } else {
            let count = value.try_get_i16().ok()?;
            let _key = value.try_get_u64().ok()?;
            jobs.push((offset, InFlight { count, holder: None, hold: hold(value.try_get_i64().ok()?) }));
        }
    }
    let surplus = if kind == PARKED { value.try_get_u64().ok()? } else { 0 };
    jobs.extend((0..64_i64).filter(|bit| (surplus >> *bit) & 1 == 1).map(|bit| (first + bit, delayed.clone())));
    Some(jobs)
}

fn state(mut value: Bytes) -> Option<DeliveryState> {
    value.try_get_i16().ok().filter(|version| *version == 0)?;
    let next = value.try_get_i64().ok()?;
    let leader_epoch = value.try_get_i32().ok()?;
    let _metadata_version = value.try_get_i64().ok()?;
    let mut owners = Vec::new();
    for _ in 0..compact_length(&mut value)? {
        let length = compact_length(&mut value).filter(|length| *length <= value.len())?;
        owners.push(String::from_utf8(value.split_to(length).to_vec()).ok()?);
    }
    let mut runs = Vec::new();
    for _ in 0..compact_length(&mut value)? {
        let first = value.try_get_i64().ok()?;
        let length = value.try_get_i32().ok()?;
        let count = value.try_get_i16().ok()?;
        let owner = value.try_get_i16().ok()?;
        let holder = usize::try_from(owner).ok().and_then(|at| owners.get(at)).cloned();
        runs.push((first..first + i64::from(length), InFlight { count, holder, hold: None }));
    }
    // The number of tagged fields, a tag and a size are unsigned, while a compact length is one above its value.
    let mut rest = &value[..];
    for _ in 0..take_unsigned(&mut rest)? {
        let tag = take_unsigned(&mut rest)?;
        let size = usize::try_from(take_unsigned(&mut rest)?).ok()?;
        let mut field = Bytes::copy_from_slice(rest.split_off(..size)?);
        if tag == 1 {
            let _flags = field.try_get_i8().ok()?;
            for _ in 0..compact_length(&mut field)? {
                let (_, run) = runs.get_mut(usize::try_from(field.try_get_i32().ok()?).ok()?)?;
                run.hold = hold(field.try_get_i64().ok()?);
            }
        }
    }
    let in_flight: BTreeMap<_, _> =
        runs.into_iter().flat_map(|(offsets, run)| offsets.map(move |offset| (offset, run.clone()))).collect();
    Some(DeliveryState { next, leader_epoch, places: in_flight.len(), in_flight })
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
            let (first, InFlight { count, holder, hold }) = run[0];
            let (last, _) = run[run.len() - 1];
            write!(f, ", {first}..={last} count {count} {}", holder.as_deref().unwrap_or("free"))?;
            hold.iter().try_for_each(|hold| write!(f, " {hold:?}"))?;
        }
        Ok(())
    }
}
