//! The records of share groups in `__consumer_offsets`. Groups and members have Kafka's format. The delivery state has
//! a key type that Kafka does not use, because Kafka keeps that state in another topic.
//!
//! ```text
//! key 11    group                        value: epoch int32, hash of the topics int64
//! key 10    group, member                value: rack, client id, client host, [topic]
//! key 1000  group, topic id, partition   value: next int64, leader epoch int32, metadata version int64, [owner],
//!                                               [first int64, length int32, delivery count int16, owner's index int16]
//!                                        tag 0: topic's first partition count int32, leader's process int64,
//!                                               [leader epoch int32, first offset int64],
//!                                               [connection int64, response int64] for the runs with a lock,
//!                                               metadata epoch int64 only if the start offset is imported
//!                                        tag 1: flags int8 (1 order by key, 2 dead letters),
//!                                               [run's index int32, end of its back-off int64; or -1 if it is
//!                                               rejected, -2 if it is exhausted, and awaits its dead letter],
//!                                               lost jobs int64, [hash of an accepted receipt int64],
//!                                               both only if there are any of either
//!                                        tag 2: [leader epoch int32, its nonce int32]
//! key 1001  as key 1000, page int64      value: [offset - 64 * page int8, due time int64, hash of the key int64]
//! key 1003  as key 1001                  value: [offset - 64 * page int8, delivery count int16, hash of the key int64,
//!                                               hold int64 as in tag 1, or -3 if the job waits for its key],
//!                                               bits of the surplus jobs int64, their earliest due time int64
//! ```
//!
//! All values have version 0 and the flexible encoding. The owner's index is -1 for records without a lock. An
//! unknown process or connection is -1.
//!
//! Each change writes the whole state of one group in one partition as one record, so ordinary compaction suffices. The
//! state record grows by 16 bytes for each range of offsets with a state of its own, and by 32 if the range is locked.
//! The worst case is an application that releases every second record, since each record is then a range. At the
//! default limit of records in flight, each of its requests writes up to 48 KB.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Instant, LeaderEpoch, Offset, TopicPartition};

use super::delayed::{DelayedRecords, PAGE};
use super::delivery::{Cause, Delivery, Lock, RecordRun, RecordState, Response};
use super::leader::Leader;
use super::locks::Custody;
use super::parked::{Awaits, Parked, ParkedJob};
use crate::record::flexible::{decode, decode_tags, encode, encode_tagged, read_all, read_partition, write_partition};
use crate::record::{FormatError, Reader, Writer};
use crate::request::share::Job;

const MEMBER: i16 = 10;
const GROUP: i16 = 11;
const DELIVERY: i16 = 1_000;
const DELAYED_PAGE: i16 = 1_001;
const PARKED_PAGE: i16 = 1_003;

/// The holds that have no time.
const REJECTED: i64 = -1;
const EXHAUSTED: i64 = -2;
const BEHIND_KEY: i64 = -3;

/// The size of one run in a value.
const RUN_BYTES: usize = 16;
/// The acceptances that a new coordinator can confirm again. Only the latest ones can have lost their answers.
const STORED_RECEIPTS: usize = 32;

/// The part of a share group that one record stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ShareKey {
    Group,
    Member(Arc<str>),
    Delivery(TopicPartition),
    /// The delayed jobs of a partition that lie in the page with this number.
    Page(TopicPartition, i64),
    /// The same for the parked jobs.
    Parked(TopicPartition, i64),
}

impl ShareKey {
    /// Decodes a key into its group id and the rest. Returns `None` for a record of another type.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Arc<str>, Self)>, FormatError> {
        let mut reader = Reader::new(bytes);
        let kind = reader.int16("version")?;
        if !matches!(kind, MEMBER | GROUP | DELIVERY | DELAYED_PAGE | PARKED_PAGE) {
            return Ok(None);
        }
        let group = reader.string("groupId")?.into();
        let key = match kind {
            GROUP => Self::Group,
            MEMBER => Self::Member(reader.string("memberId")?.into()),
            DELIVERY => Self::Delivery(read_partition(&mut reader)?),
            PARKED_PAGE => Self::Parked(read_partition(&mut reader)?, reader.int64("page")?),
            _ => Self::Page(read_partition(&mut reader)?, reader.int64("page")?),
        };
        reader.finish("key")?;
        Ok(Some((group, key)))
    }

    pub(super) fn encode(&self, group: &str) -> Bytes {
        let kind = match self {
            Self::Group => GROUP,
            Self::Member(_) => MEMBER,
            Self::Delivery(_) => DELIVERY,
            Self::Page(..) => DELAYED_PAGE,
            Self::Parked(..) => PARKED_PAGE,
        };
        let mut writer = Writer::new(kind, group.len() + 32);
        writer.string(group);
        match self {
            Self::Group => {}
            Self::Member(member) => writer.string(member),
            Self::Delivery(partition) => write_partition(&mut writer, *partition),
            Self::Page(partition, number) | Self::Parked(partition, number) => {
                write_partition(&mut writer, *partition);
                writer.int64(*number);
            }
        }
        writer.finish()
    }
}

pub(super) fn read_epochs(reader: &mut Reader<'_>) -> Result<Vec<(LeaderEpoch, Offset)>, FormatError> {
    read_all(reader, 12, "epochs", |reader| Ok((reader.int32("epoch")?, reader.int64("start")?)))
}

pub(super) fn write_epochs(writer: &mut Writer, epochs: &[(LeaderEpoch, Offset)]) {
    writer.count(epochs.len());
    for (epoch, start) in epochs {
        writer.int32(*epoch);
        writer.int64(*start);
    }
}

pub(super) fn read_nonces(reader: &mut Reader<'_>) -> Result<Vec<(LeaderEpoch, u32)>, FormatError> {
    read_all(reader, 8, "nonces", |reader| Ok((reader.int32("epoch")?, reader.int32("nonce")?.cast_unsigned())))
}

pub(super) fn write_nonces(writer: &mut Writer, nonces: &[(LeaderEpoch, u32)]) {
    writer.count(nonces.len());
    for (epoch, nonce) in nonces {
        writer.int32(*epoch);
        writer.int32(nonce.cast_signed());
    }
}

/// Reads the offset of a job in the page `number`. Its index must be at least `from`, which moves behind it.
fn read_offset(reader: &mut Reader<'_>, number: i64, from: &mut i64) -> Result<Offset, FormatError> {
    let index = Some(i64::from(reader.int8("index")?)).filter(|index| (*from..PAGE).contains(index));
    let offset = index.zip(number.checked_mul(PAGE).filter(|_| number >= 0)).map(|(index, first)| first + index);
    let offset = offset.ok_or(FormatError::Truncated { field: "jobs" })?;
    *from = offset % PAGE + 1;
    Ok(offset)
}

impl Parked {
    /// Replaces a page by its record. A job that waited for its key has that checked again.
    pub(super) fn replay(&mut self, number: i64, value: Option<&[u8]>) -> Result<(), FormatError> {
        if !(0..Offset::MAX / PAGE).contains(&number) {
            return Err(FormatError::Truncated { field: "page" });
        }
        let mut from = 0;
        let job = |reader: &mut Reader<'_>| {
            let offset = read_offset(reader, number, &mut from)?;
            let count = reader.int16("deliveryCount")?.max(0);
            let key = reader.int64("key")?.cast_unsigned();
            let (awaits, due, cause) = match reader.int64("hold")? {
                REJECTED => (Awaits::DeadLetter, 0, Some(Cause::Rejected)),
                EXHAUSTED => (Awaits::DeadLetter, 0, Some(Cause::Exhausted)),
                BEHIND_KEY => (Awaits::Place, 0, None),
                due => (Awaits::Retry, due, None),
            };
            Ok(ParkedJob { offset, key, due, count, awaits, cause })
        };
        let (jobs, bits, due): (Vec<ParkedJob>, i64, i64) = match value {
            Some(bytes) => decode(bytes, "ShareParkedValue", |reader| {
                Ok((read_all(reader, 19, "jobs", job)?, reader.int64("surplus")?, reader.int64("due")?))
            })?,
            None => (Vec::new(), 0, 0),
        };
        self.change(number, |old| *old = jobs);
        self.surplus.set(number, bits.cast_unsigned(), due);
        Ok(())
    }

    /// Encodes a page, unless it is empty.
    pub(super) fn encode(&self, number: i64) -> Option<Bytes> {
        let jobs = self.page(number);
        let (bits, due) = self.surplus.page(number);
        let write = |writer: &mut Writer| {
            writer.count(jobs.len());
            for job in jobs {
                writer.int8(i8::try_from(job.offset % PAGE).unwrap_or(0));
                writer.int16(job.count);
                writer.int64(job.key.cast_signed());
                writer.int64(match job.cause {
                    Some(Cause::Rejected) => REJECTED,
                    Some(Cause::Exhausted) => EXHAUSTED,
                    None if job.awaits == Awaits::Retry => job.due.max(0),
                    None => BEHIND_KEY,
                });
            }
            writer.int64(bits.cast_signed());
            writer.int64(due);
        };
        (!jobs.is_empty() || bits != 0).then(|| encode(write))
    }
}

pub(super) fn decode_page(number: i64, bytes: &[u8]) -> Result<Vec<Job>, FormatError> {
    let mut from = 0;
    let job = |reader: &mut Reader<'_>| {
        let offset = read_offset(reader, number, &mut from)?;
        Ok(Job { offset, due: reader.int64("due")?, key: reader.int64("key")?.cast_unsigned() })
    };
    decode(bytes, "ShareDelayedValue", |reader| read_all(reader, 17, "jobs", job))
}

pub(super) fn encode_page(delayed: &DelayedRecords, number: i64) -> Option<Bytes> {
    let jobs = delayed.page(number)?;
    Some(encode(|writer| {
        writer.count(jobs.len());
        for job in jobs {
            writer.int8(i8::try_from(job.offset % PAGE).unwrap_or(0));
            writer.int64(delayed.own_time(job));
            writer.int64(job.key.cast_signed());
        }
    }))
}

/// A member's client and subscription.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct MemberValue {
    pub(super) rack: Option<Arc<str>>,
    pub(super) client_id: Arc<str>,
    pub(super) client_host: Arc<str>,
    pub(super) topics: BTreeSet<Arc<str>>,
}

impl MemberValue {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "ShareGroupMemberMetadataValue", |reader| {
            Ok(Self {
                rack: reader.nullable_string("rackId")?.map(Arc::from),
                client_id: reader.string("clientId")?.into(),
                client_host: reader.string("clientHost")?.into(),
                topics: read_all(reader, 1, "topics", |reader| reader.string("topic").map(Arc::from))?,
            })
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.nullable_string(self.rack.as_deref());
            writer.string(&self.client_id);
            writer.string(&self.client_host);
            writer.count(self.topics.len());
            self.topics.iter().for_each(|topic| writer.string(topic));
        })
    }
}

impl Delivery {
    /// Decodes a state. Deadlines are not stored, so its locks never expire until they are given new ones.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (mut delivery, [mut tag, mut queue, mut nonces]) = decode_tags(bytes, "ShareDeliveryValue", |reader| {
            let next = reader.int64("next")?;
            let leader_epoch = reader.int32("leaderEpoch")?;
            let known_at = reader.int64("metadataVersion")?;
            let owners: Vec<Arc<str>> = read_all(reader, 1, "owners", |reader| reader.string("owner").map(Arc::from))?;
            let mut end = 0;
            let runs = read_all(reader, RUN_BYTES, "runs", |reader| {
                let first = reader.int64("first")?;
                let length = i64::from(reader.int32("length")?);
                let count = reader.int16("deliveryCount")?;
                let owner = reader.int16("owner")?;
                if first < end || length < 1 || count < 0 || length > next.saturating_sub(first) {
                    return Err(FormatError::Truncated { field: "runs" });
                }
                end = first + length;
                let owner = usize::try_from(owner).ok().and_then(|at| owners.get(at).cloned());
                let custody = Custody::default();
                let lock = owner.map(|owner| Lock { owner, until: Instant::NEVER, response: None, custody });
                Ok(RecordRun { first, last: end - 1, count, lock, hold: None })
            })?;
            Ok(Self { next, runs, leader: Leader::of_epoch(leader_epoch), known_at, ..Self::default() })
        })?;
        if let Some(reader) = &mut tag {
            let known = |number: i64| (number != -1).then_some(number.cast_unsigned());
            delivery.first_partitions = reader.int32("partitions")?;
            delivery.leader.process = known(reader.int64("process")?);
            delivery.leader.epochs = read_epochs(reader)?;
            let locks = delivery.runs.iter_mut().filter_map(|run| run.lock.as_mut());
            for lock in locks.take(reader.count(16, "responses")?) {
                let connection = known(reader.int64("connection")?);
                let number = reader.int64("response")?;
                lock.response = connection.map(|connection| Response { connection, number: number.cast_unsigned() });
            }
            delivery.leader.imported_in = reader.int64("importedIn").ok().map(i64::cast_unsigned);
        }
        delivery.leader.nonces = nonces.as_mut().map(read_nonces).transpose()?.unwrap_or_default();
        queue.iter_mut().try_for_each(|reader| delivery.read_queue(reader))?;
        Ok(delivery)
    }

    fn read_queue(&mut self, reader: &mut Reader<'_>) -> Result<(), FormatError> {
        let flags = reader.int8("flags")?;
        self.queue.is_ordered = flags & 1 != 0;
        self.queue.has_dead_letters = flags & 2 != 0;
        for _ in 0..reader.count(12, "holds")? {
            let run = usize::try_from(reader.int32("run")?).ok().and_then(|at| self.runs.get_mut(at));
            let run = run.filter(|run| run.lock.is_none()).ok_or(FormatError::Truncated { field: "holds" })?;
            run.hold = Some(match reader.int64("hold")? {
                REJECTED => RecordState::DeadLetter(Cause::Rejected),
                EXHAUSTED => RecordState::DeadLetter(Cause::Exhausted),
                due => RecordState::Backoff(Instant::NEVER, due),
            });
        }
        self.queue.lost = reader.int64("lost").unwrap_or(0);
        self.queue.ended.accepted =
            read_all(reader, 8, "receipts", |it| it.int64("receipt").map(i64::cast_unsigned)).unwrap_or_default();
        Ok(())
    }

    /// Returns `None` unless the group is a queue.
    fn queue_writer(&self) -> Option<impl FnOnce(&mut Writer)> {
        let stored = |(at, run): (i32, &RecordRun)| match run.hold? {
            RecordState::DeadLetter(Cause::Rejected) => Some((at, REJECTED)),
            RecordState::DeadLetter(Cause::Exhausted) => Some((at, EXHAUSTED)),
            RecordState::Backoff(_, due) => Some((at, due.max(0))),
            RecordState::Key => None,
        };
        let holds: Vec<(i32, i64)> = (0..).zip(&self.runs).filter_map(stored).collect();
        let flags = i8::from(self.queue.is_ordered) | (i8::from(self.queue.has_dead_letters) << 1);
        let lost = self.queue.lost;
        let receipts: Vec<u64> = self.queue.ended.accepted.iter().rev().take(STORED_RECEIPTS).copied().collect();
        let has_tail = lost > 0 || !receipts.is_empty();
        (flags != 0 || has_tail || !holds.is_empty()).then_some(move |writer: &mut Writer| {
            writer.int8(flags);
            writer.count(holds.len());
            for (at, hold) in holds {
                writer.int32(at);
                writer.int64(hold);
            }
            if has_tail {
                writer.int64(lost);
                writer.count(receipts.len());
                receipts.iter().rev().for_each(|hash| writer.int64(hash.cast_signed()));
            }
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        let owners: BTreeSet<&str> = self.runs.iter().filter_map(|run| Some(&*run.lock.as_ref()?.owner)).collect();
        let owners: BTreeMap<&str, i16> = owners.into_iter().zip(0..i16::MAX).collect();
        encode_tagged(|writer| {
            writer.int64(self.next);
            writer.int32(self.leader.epoch);
            writer.int64(self.known_at);
            writer.count(owners.len());
            owners.keys().for_each(|owner| writer.string(owner));
            writer.count(self.runs.len());
            for run in &self.runs {
                writer.int64(run.first);
                writer.int32(i32::try_from(run.last - run.first + 1).unwrap_or(i32::MAX));
                writer.int16(run.count);
                writer.int16(run.lock.as_ref().and_then(|lock| owners.get(&*lock.owner).copied()).unwrap_or(-1));
            }
            let first = |writer: &mut Writer| {
                writer.int32(self.first_partitions);
                writer.int64(self.leader.process.map_or(-1, u64::cast_signed));
                write_epochs(writer, &self.leader.epochs);
                let locks = self.runs.iter().filter_map(|run| run.lock.as_ref());
                writer.count(locks.clone().count());
                for Lock { response, .. } in locks {
                    writer.int64(response.map_or(-1, |response| response.connection.cast_signed()));
                    writer.int64(response.map_or(-1, |response| response.number.cast_signed()));
                }
                self.leader.imported_in.into_iter().for_each(|epoch| writer.int64(epoch.cast_signed()));
            };
            let nonces = |writer: &mut Writer| write_nonces(writer, &self.leader.nonces);
            writer.three_tags(first, self.queue_writer(), (!self.leader.nonces.is_empty()).then_some(nonces));
        })
    }
}
