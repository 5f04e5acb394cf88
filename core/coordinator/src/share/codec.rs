//! The bytes of the calls between a partition's leader and a share group's coordinator, as specified in
//! `docs/peer_protocol.md`.
//!
//! A broker of an older release, which serves only version 1 of `ShareFetch`, ignores the newer tagged fields in routed
//! calls and in the stored state. If that broker is the group's coordinator, `record_limit` has no effect, a renewal
//! fails with `INVALID_RECORD_STATE`, and the rules D7 to D12 do not hold. If it is a partition's leader, that
//! partition has no lag to report, and D8, D9 and D12 do not hold for it.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::{BrokerId, ErrorCode, Offset, TopicId};

use super::record::{read_epochs, read_nonces, write_epochs, write_nonces};
use crate::record::flexible::{decode_tagged, decode_tags, encode_tagged, read_all, read_partition, write_partition};
use crate::record::{FormatError, Reader, Writer};
use crate::request::share::{
    AckType, Acknowledgement, Job, LeaseCall, MAX_SHARE_MEMBER_ID, Offer, PartitionExchange, QueueOffer, ShareCall,
    ShareOrigin,
};
use crate::response::share::{JobCounts, PartitionExchanged, ReadPlan, ShareAnswer};
use crate::state::{DelayCapacity, SharePosition};

const EXCHANGE: i8 = 0;
const CLOSING_EXCHANGE: i8 = 1;
const WAIT: i8 = 2;
/// An exchange that renews locks has kinds of its own. A coordinator that cannot renew then refuses it, and does not
/// take the renewal for a release.
const RENEWING_EXCHANGE: i8 = 3;
const CLOSING_RENEWING_EXCHANGE: i8 = 4;
const COUNT_JOBS: i8 = 5;
const PURGE: i8 = 6;
const RETRY_NOW: i8 = 7;
const LEASE: i8 = 10;
const HOLD_DEAD_LETTERS: i8 = 11;

/// The flags of an exchange with an origin.
const REPEAT: i8 = 1;
const EXACT: i8 = 2;
const CUT: i8 = 4;

/// The positions that are not offsets.
const UNSET: i64 = -1;
const BLOCKED: i64 = -2;
const UNVERIFIED: i64 = -3;
const FENCED: i64 = -4;
const WITHHELD: i64 = -5;

impl ShareCall {
    /// Encodes the call for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode_tagged(|writer| match self {
            Self::Exchange { member, origin, max_records, is_exact, closes, partitions } => {
                writer.int8(match (closes, partitions.iter().any(PartitionExchange::renews)) {
                    (false, false) => EXCHANGE,
                    (true, false) => CLOSING_EXCHANGE,
                    (false, true) => RENEWING_EXCHANGE,
                    (true, true) => CLOSING_RENEWING_EXCHANGE,
                });
                writer.string(member);
                writer.int32(*max_records);
                writer.count(partitions.len());
                partitions.iter().for_each(|partition| write_exchange(writer, partition));
                let Some(origin) = origin else { return writer.no_tags() };
                let first = |writer: &mut Writer| {
                    for number in [origin.process, origin.connection, origin.response] {
                        writer.int64(number.cast_signed());
                    }
                    let flags = [(origin.is_repeat, REPEAT), (*is_exact, EXACT), (origin.is_cut, CUT)];
                    writer.int8(flags.into_iter().map(|(is_set, flag)| i8::from(is_set) * flag).sum());
                    partitions.iter().for_each(|partition| write_epochs(writer, &partition.epochs));
                };
                let queues =
                    |writer: &mut Writer| partitions.iter().for_each(|partition| write_queue(writer, partition));
                let nonces = |writer: &mut Writer| partitions.iter().for_each(|one| write_nonces(writer, &one.nonces));
                let nonces = partitions.iter().any(|one| !one.nonces.is_empty()).then_some(nonces);
                writer.three_tags(first, partitions.iter().any(has_queue_fields).then_some(queues), nonces);
            }
            Self::CountJobs => write_command(writer, COUNT_JOBS, |_| {}),
            Self::HoldDeadLetters(topic) => write_command(writer, HOLD_DEAD_LETTERS, |writer| writer.uuid(topic.0)),
            Self::Lease(call) => write_command(writer, LEASE, |writer| call.write(writer)),
            Self::RetryNow => write_command(writer, RETRY_NOW, |_| {}),
            Self::Purge { ends, epochs } => write_command(writer, PURGE, |writer| {
                writer.count(ends.len());
                for (partition, end) in ends {
                    write_partition(writer, *partition);
                    writer.int64(*end);
                    writer.int32(epochs.get(partition).copied().unwrap_or(0));
                }
            }),
            Self::Wait { member, broker, timeout, seen } => {
                writer.int8(WAIT);
                writer.string(member);
                writer.int32(broker.0);
                writer.int64(i64::try_from(timeout.as_micros()).unwrap_or(i64::MAX));
                writer.count(seen.len());
                for (partition, position) in seen {
                    write_partition(writer, *partition);
                    write_position(writer, *position);
                }
                writer.no_tags();
            }
        })
    }

    /// Decodes a call.
    ///
    /// # Errors
    /// When the bytes are not a call, or its offsets are out of order.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (mut call, [mut tag, mut queues, mut nonces]) = decode_tags(bytes, "ShareCall", |reader| {
            let kind = reader.int8("kind")?;
            let member = reader.string("member")?;
            match kind {
                _ if member.len() > MAX_SHARE_MEMBER_ID => Err(FormatError::Truncated { field: "member" }),
                EXCHANGE | CLOSING_EXCHANGE | RENEWING_EXCHANGE | CLOSING_RENEWING_EXCHANGE => Ok(Self::Exchange {
                    member: member.into(),
                    origin: None,
                    is_exact: false,
                    max_records: reader.int32("maxRecords")?,
                    closes: matches!(kind, CLOSING_EXCHANGE | CLOSING_RENEWING_EXCHANGE),
                    partitions: read_all(reader, 49, "partitions", read_exchange)?,
                }),
                COUNT_JOBS => Ok(Self::CountJobs),
                HOLD_DEAD_LETTERS => Ok(Self::HoldDeadLetters(TopicId(reader.uuid("topicId")?))),
                LEASE => LeaseCall::read(reader).map(Self::Lease),
                RETRY_NOW => Ok(Self::RetryNow),
                PURGE => read_purge(reader),
                WAIT => Ok(Self::Wait {
                    member: member.into(),
                    broker: BrokerId(reader.int32("broker")?),
                    timeout: Duration::from_micros(u64::try_from(reader.int64("timeout")?).unwrap_or(0)),
                    seen: read_all(reader, 28, "seen", |reader| Ok((read_partition(reader)?, read_position(reader)?)))?,
                }),
                _ => Err(FormatError::UnknownVersion { schema: "ShareCall", version: kind.into() }),
            }
        })?;
        if let (Self::Exchange { origin, is_exact, partitions, .. }, Some(reader)) = (&mut call, &mut tag) {
            let mut number = |field| reader.int64(field).map(i64::cast_unsigned);
            let process = number("process")?;
            let connection = number("connection")?;
            let response = number("response")?;
            let flags = reader.int8("flags")?;
            let is_repeat = flags & REPEAT != 0;
            let is_cut = flags & CUT != 0;
            *origin = Some(ShareOrigin { process, connection, response, is_repeat, is_cut });
            *is_exact = flags & EXACT != 0;
            for partition in partitions {
                partition.epochs = read_epochs(reader)?;
                partition.nonces = nonces.as_mut().map(read_nonces).transpose()?.unwrap_or_default();
                queues.iter_mut().try_for_each(|reader| read_queue(reader, partition))?;
            }
        }
        Ok(call)
    }
}

/// Writes a call without a member.
fn write_command(writer: &mut Writer, kind: i8, fields: impl FnOnce(&mut Writer)) {
    writer.int8(kind);
    writer.string("");
    fields(writer);
    writer.no_tags();
}

fn read_purge(reader: &mut Reader<'_>) -> Result<ShareCall, FormatError> {
    let all: Vec<_> = read_all(reader, 32, "ends", |reader| {
        let partition = read_partition(reader)?;
        Ok(((partition, reader.int64("end")?), (partition, reader.int32("leaderEpoch")?)))
    })?;
    let (ends, epochs) = all.into_iter().unzip();
    Ok(ShareCall::Purge { ends, epochs })
}

fn write_exchange(writer: &mut Writer, exchange: &PartitionExchange) {
    write_partition(writer, exchange.partition);
    writer.int32(exchange.leader_epoch);
    writer.int64(exchange.log_start);
    writer.count(exchange.acknowledgements.len());
    for acknowledgement in &exchange.acknowledgements {
        write_offsets(writer, &acknowledgement.offsets);
        writer.int8(match acknowledgement.ack {
            AckType::Finish | AckType::Reject => 0,
            AckType::Release => 1,
            AckType::Renew => 2,
        });
    }
    writer.int64(exchange.initial.unwrap_or(-1));
    writer.int64(exchange.offer.as_ref().map_or(-1, |offer| offer.from));
    if let Some(offer) = &exchange.offer {
        writer.count(offer.batches.len());
        offer.batches.iter().for_each(|batch| write_offsets(writer, batch));
        writer.int64(offer.to);
    }
}

fn read_exchange(reader: &mut Reader<'_>) -> Result<PartitionExchange, FormatError> {
    let partition = read_partition(reader)?;
    let leader_epoch = reader.int32("leaderEpoch")?;
    let log_start = reader.int64("logStart")?;
    let mut end = 0;
    let acknowledgements = read_all(reader, 17, "acknowledgements", |reader| {
        let offsets = read_offsets(reader, &mut end)?;
        let ack = match reader.int8("verdict")? {
            0 => AckType::Finish,
            1 => AckType::Release,
            2 => AckType::Renew,
            _ => return Err(FormatError::Truncated { field: "verdict" }),
        };
        Ok(Acknowledgement { offsets, ack })
    })?;
    let initial = Some(reader.int64("initial")?).filter(|initial| *initial >= 0);
    let from = reader.int64("from")?;
    let mut end = 0;
    let mut offer = None;
    if from >= 0 {
        let batches = read_all(reader, 16, "batches", |reader| read_offsets(reader, &mut end))?;
        offer = Some(Offer { from, batches, to: reader.int64("to")?.max(end), planned: None });
    }
    let epochs = Vec::new();
    let nonces = Vec::new();
    Ok(PartitionExchange { partition, leader_epoch, log_start, acknowledgements, initial, offer, epochs, nonces })
}

fn has_queue_fields(exchange: &PartitionExchange) -> bool {
    exchange.offer.as_ref().is_some_and(|offer| offer.planned.is_some())
        || exchange.acknowledgements.iter().any(|one| one.ack == AckType::Reject)
}

fn write_queue(writer: &mut Writer, exchange: &PartitionExchange) {
    exchange.acknowledgements.iter().for_each(|one| writer.int8((one.ack == AckType::Reject).into()));
    let Some(planned) = exchange.offer.as_ref().and_then(|offer| offer.planned.as_ref()) else {
        return writer.int8(-1);
    };
    writer.int8(planned.has_keys.into());
    writer.int64(planned.inspected_from);
    write_ranges(writer, &planned.unread);
    writer.count(planned.jobs.len());
    for job in &planned.jobs {
        [job.offset, job.due, job.key.cast_signed()].into_iter().for_each(|number| writer.int64(number));
    }
}

fn read_queue(reader: &mut Reader<'_>, exchange: &mut PartitionExchange) -> Result<(), FormatError> {
    for one in &mut exchange.acknowledgements {
        if reader.int8("isRejected")? != 0 {
            one.ack = AckType::Reject;
        }
    }
    let has_keys = reader.int8("hasKeys")?;
    if has_keys >= 0 {
        let inspected_from = reader.int64("inspectedFrom")?;
        let unread = read_ranges(reader)?;
        let jobs = read_all(reader, 24, "jobs", |reader| {
            Ok(Job {
                offset: reader.int64("offset")?,
                due: reader.int64("due")?,
                key: reader.int64("key")?.cast_unsigned(),
            })
        })?;
        let offer = exchange.offer.as_mut().ok_or(FormatError::Truncated { field: "offer" })?;
        offer.planned = Some(QueueOffer { unread, inspected_from, has_keys: has_keys > 0, jobs });
    }
    Ok(())
}

impl ShareAnswer {
    /// Encodes the answer for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode_tagged(|writer| {
            writer.count(self.0.len());
            for partition in &self.0 {
                writer.int16(partition.acknowledged.code());
                writer.count(partition.acquired.len());
                for (offsets, count) in &partition.acquired {
                    write_offsets(writer, offsets);
                    writer.int16(*count);
                }
                write_position(writer, partition.position);
            }
            if self.0.iter().all(|partition| partition.plan.is_none()) {
                return writer.no_tags();
            }
            writer.first_tag(|writer| self.0.iter().for_each(|partition| write_plan(writer, partition.plan.as_ref())));
        })
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// When the bytes are not an answer.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let partition = |reader: &mut Reader<'_>| {
            let mut end = 0;
            let acquired = |reader: &mut Reader<'_>| Ok((read_offsets(reader, &mut end)?, reader.int16("count")?));
            Ok(PartitionExchanged {
                acknowledged: ErrorCode::from_code(reader.int16("error")?),
                acquired: read_all(reader, 18, "acquired", acquired)?,
                position: read_position(reader)?,
                plan: None,
            })
        };
        let (mut answer, mut tag) =
            decode_tagged(bytes, "ShareAnswer", |reader| read_all(reader, 11, "partitions", partition).map(Self))?;
        if let Some(reader) = &mut tag {
            for partition in &mut answer.0 {
                partition.plan = read_plan(reader)?;
            }
        }
        Ok(answer)
    }
}

fn write_plan(writer: &mut Writer, plan: Option<&ReadPlan>) {
    let Some(plan) = plan else { return writer.int8(-1) };
    let flags = i8::from(plan.needs_keys) | ((plan.room as i8) << 1) | (i8::from(plan.awaits_member) << 3);
    writer.int8(flags | (plan.wait_exponent.min(7).cast_signed() << 4));
    writer.int64(plan.inspect_from);
    write_ranges(writer, &plan.ranges);
}

fn read_plan(reader: &mut Reader<'_>) -> Result<Option<ReadPlan>, FormatError> {
    let flags = reader.int8("flags")?;
    if flags < 0 {
        return Ok(None);
    }
    let inspect_from = reader.int64("inspectFrom")?;
    let ranges = read_ranges(reader)?;
    let needs_keys = flags & 1 != 0;
    let awaits_member = flags & 8 != 0;
    let wait_exponent = flags.cast_unsigned() >> 4;
    Ok(Some(ReadPlan { ranges, inspect_from, needs_keys, room: room_of(flags), awaits_member, wait_exponent }))
}

impl JobCounts {
    /// Encodes the counts of a group's partitions for another broker.
    #[must_use]
    pub fn encode(all: &[Self]) -> Bytes {
        encode_tagged(|writer| {
            writer.count(all.len());
            for it in all {
                write_partition(writer, it.partition);
                let due = it.next_due.unwrap_or(-1);
                for number in [it.next, it.free, it.blocked, it.delayed, it.running, it.retrying, it.dead, due] {
                    writer.int64(number);
                }
                writer.int8(i8::from(it.is_full) | ((it.room as i8) << 1));
                writer.nullable_string(it.problem.as_deref());
            }
            writer.first_tag(|writer| {
                for it in all {
                    let due = it.first_due.unwrap_or(-1);
                    let run = it.longest_run.as_millis().try_into().unwrap_or(0);
                    for number in [it.start, due, it.workers, it.idle_workers, run, it.expired_locks, it.lost] {
                        writer.int64(number);
                    }
                }
            });
        })
    }

    /// Decodes the counts.
    ///
    /// # Errors
    /// When the bytes are something else.
    pub fn decode(bytes: &[u8]) -> Result<Vec<Self>, FormatError> {
        let one = |reader: &mut Reader<'_>| {
            let partition = read_partition(reader)?;
            let mut numbers = [0; 8];
            for number in &mut numbers {
                *number = reader.int64("count")?;
            }
            let [next, free, blocked, delayed, running, retrying, dead, due] = numbers;
            let flags = reader.int8("flags")?;
            let next_due = (due >= 0).then_some(due);
            let is_full = flags & 1 != 0;
            let room = room_of(flags);
            let problem = reader.nullable_string("problem")?.map(Into::into);
            Ok(Self {
                partition,
                next,
                free,
                blocked,
                delayed,
                running,
                retrying,
                dead,
                next_due,
                is_full,
                room,
                problem,
                start: 0,
                first_due: None,
                workers: 0,
                idle_workers: 0,
                longest_run: Duration::ZERO,
                expired_locks: 0,
                lost: 0,
            })
        };
        let (mut all, tag): (Vec<Self>, _) =
            decode_tagged(bytes, "JobCounts", |reader| read_all(reader, 86, "partitions", one))?;
        let Some(mut reader) = tag else { return Ok(all) };
        for it in &mut all {
            it.start = reader.int64("start")?;
            it.first_due = Some(reader.int64("firstDue")?).filter(|offset| *offset >= 0);
            it.workers = reader.int64("workers")?;
            it.idle_workers = reader.int64("idleWorkers")?;
            it.longest_run = Duration::from_millis(reader.int64("longestRun")?.unsigned_abs());
            it.expired_locks = reader.int64("expiredLocks")?;
            it.lost = reader.int64("lost")?;
        }
        Ok(all)
    }
}

const fn room_of(flags: i8) -> DelayCapacity {
    match (flags >> 1) & 3 {
        0 => DelayCapacity::Ample,
        1 => DelayCapacity::Scarce,
        _ => DelayCapacity::Full,
    }
}

fn write_ranges(writer: &mut Writer, ranges: &[RangeInclusive<Offset>]) {
    writer.count(ranges.len());
    ranges.iter().for_each(|range| write_offsets(writer, range));
}

fn read_ranges(reader: &mut Reader<'_>) -> Result<Vec<RangeInclusive<Offset>>, FormatError> {
    let mut end = 0;
    read_all(reader, 16, "ranges", |reader| read_offsets(reader, &mut end))
}

fn write_offsets(writer: &mut Writer, offsets: &RangeInclusive<Offset>) {
    writer.int64(*offsets.start());
    writer.int64(*offsets.end());
}

/// Reads the next range of an ascending list. `end` is the offset after the previous range, and is advanced.
fn read_offsets(reader: &mut Reader<'_>, end: &mut Offset) -> Result<RangeInclusive<Offset>, FormatError> {
    let first = reader.int64("first")?;
    let last = reader.int64("last")?;
    let is_ordered = *end <= first && first <= last;
    let after = if is_ordered { last.checked_add(1) } else { None };
    *end = after.ok_or(FormatError::Truncated { field: "offsets" })?;
    Ok(first..=last)
}

fn write_position(writer: &mut Writer, position: SharePosition) {
    writer.int64(match position {
        SharePosition::Unset => UNSET,
        SharePosition::Blocked => BLOCKED,
        SharePosition::Unverified => UNVERIFIED,
        SharePosition::Fenced => FENCED,
        SharePosition::Withheld => WITHHELD,
        SharePosition::At(offset) => offset,
    });
}

fn read_position(reader: &mut Reader<'_>) -> Result<SharePosition, FormatError> {
    Ok(match reader.int64("position")? {
        UNSET => SharePosition::Unset,
        UNVERIFIED => SharePosition::Unverified,
        FENCED => SharePosition::Fenced,
        WITHHELD => SharePosition::Withheld,
        ..0 => SharePosition::Blocked,
        offset => SharePosition::At(offset),
    })
}
