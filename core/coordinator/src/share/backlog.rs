//! Tells a partition's leader which records a queue still needs (queues Q16).
//!
//! Retention must not delete unfinished jobs. So a leader that has found expired records, on its disk or in the remote
//! store, first asks each queue of the topic for its oldest unfinished job (`core/replica/src/tasks/queues/mod.rs`). Followers
//! and mirrors delete only what a leader has deleted.
//!
//! - The leader asks anew before each deletion, since a queue's position can move back, as when an operator resets it.
//! - The query carries the log's leader epochs. So the coordinator notices if the log has lost records and the queue
//!   must go back (rule D8), even while no worker fetches.
//! - The coordinator confirms that it still leads, and answers only with committed state.
//! - On a full disk, the coordinator reloads its state after each failed write. It then answers these queries first, so
//!   that retention can free space.
//! - A topic's settings name its queues. If a named group is not a queue, it holds back no records, except during a
//!   restore.
//!
//! While a log is larger than `queue.max.bytes` and grows, its leader also queries the topic's queues four times a
//! second. From the answers it estimates the size of each queue's backlog, which that setting limits.
//!
//! A burst of jobs can exceed `queue.max.bytes` before the leader refuses, and those jobs are kept too. Only unfinished
//! jobs count towards that limit, but finished records behind a delayed job still count towards the owner's share of
//! the disk.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::Offset;

use super::delayed::{KEY_BYTES, PAGE, PAGE_BYTES};
use super::record::{read_epochs, read_nonces, write_epochs, write_nonces};
use super::{Env, ShareContext, ShareGroup, ShareGroups};
use crate::record::FormatError;
use crate::record::flexible::{decode, encode, read_partition, write_partition};
use crate::request::share::{BacklogQuery, Job};
use crate::response::share::Backlog;

/// The query travels like a [`ShareCall`](crate::ShareCall), and none of those has this kind.
const KIND: i8 = 20;
/// How long room is kept for unread jobs. Their leader repeats its question.
const PROMISE: Duration = Duration::from_secs(10);

impl ShareGroup {
    /// Keeps room for the unread jobs of `query`, so that no other queue is offered it. Returns all room that is kept
    /// for their topic. This writes no record.
    fn promise(&mut self, query: &BacklogQuery, work: &mut ShareContext<'_, '_>) -> usize {
        let [jobs, from, to] = query.unread;
        let at = query.partition;
        if let Some(delivery) = self.partitions.get_mut(&at).filter(|it| jobs > 0 || it.queue.promised.0 > 0) {
            let offsets = to.saturating_sub(from.max(delivery.next)).clamp(0, i64::from(i32::MAX));
            let wanted = usize::try_from(Backlog::delay_bytes(jobs.clamp(0, offsets), offsets, true)).unwrap_or(0);
            let room = work.charges.delayed.account().room().saturating_add(delivery.queue.promised.0);
            delivery.queue.promised = (wanted.min(room), work.env.now.instant.after(PROMISE));
            delivery.report(&mut work.usage.queues);
            self.set_timer(at, work);
        }
        self.partitions.iter().filter(|(other, _)| other.topic == at.topic).map(|(_, it)| it.queue.promised.0).sum()
    }
}

impl ShareGroups {
    /// Returns the backlog that the group will have once it follows the caller's log, so the answer needs no worker.
    pub(crate) fn backlog(&mut self, id: &str, query: &BacklogQuery, env: &mut Env<'_>) -> Backlog {
        let promised = self.with_group(id, env, |group, work| group.promise(query, work)).unwrap_or(0);
        let charges = self.groups.get(id).and_then(|group| group.charges.as_ref());
        let owner = env.config.pools.owner(env.catalog.group_owner(id), charges);
        let room = env.config.pools.delayed.account(&owner).room().saturating_add(promised);
        let delay_room = i64::try_from(room).unwrap_or(i64::MAX);
        let at = query.partition;
        let found = self.groups.get(id).and_then(|group| Some((group, group.partitions.get(&at)?)));
        let Some((group, delivery)) = found else { return Backlog { delay_room, ..Backlog::default() } };
        let known = &delivery.leader;
        let offset = group.offset(Some(at.topic), at.partition);
        let end = if (known.epoch, known.process) == (query.leader_epoch, Some(query.process)) {
            Offset::MAX
        } else {
            known.common_end(query.leader_epoch, &query.epochs, &query.nonces)
        };
        let start = offset.start.min(end);
        let next = delivery.next.min(end);
        Backlog { start, next, between: (delivery.next - offset.finished).min(next - start), delay_room }
    }
}

impl BacklogQuery {
    /// Encodes the query for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.int8(KIND);
            write_partition(writer, self.partition);
            writer.int32(self.leader_epoch);
            writer.int64(self.process.cast_signed());
            write_epochs(writer, &self.epochs);
            write_nonces(writer, &self.nonces);
            self.unread.into_iter().for_each(|number| writer.int64(number));
        })
    }

    /// Decodes a query.
    ///
    /// # Errors
    /// When the bytes are something else.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "BacklogQuery", |reader| match reader.int8("kind")? {
            KIND => Ok(Self {
                partition: read_partition(reader)?,
                leader_epoch: reader.int32("leaderEpoch")?,
                process: reader.int64("process")?.cast_unsigned(),
                epochs: read_epochs(reader)?,
                nonces: read_nonces(reader)?,
                unread: [reader.int64("jobs")?, reader.int64("from")?, reader.int64("to")?],
            }),
            kind => Err(FormatError::UnknownVersion { schema: "BacklogQuery", version: kind.into() }),
        })
    }
}

impl Backlog {
    /// The most memory that so many delayed `jobs` take if they lie within so many `offsets`.
    #[must_use]
    pub fn delay_bytes(jobs: i64, offsets: i64, is_ordered: bool) -> i64 {
        let each = size_of::<Job>() + usize::from(is_ordered) * KEY_BYTES;
        jobs * each as i64 + jobs.min(offsets.max(jobs) / PAGE + 1) * PAGE_BYTES as i64
    }

    /// Encodes the answer for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            for number in [self.start, self.next, self.between, self.delay_room] {
                writer.int64(number);
            }
        })
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// When the bytes are something else.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "Backlog", |reader| {
            let start = reader.int64("start")?;
            let next = reader.int64("next")?;
            Ok(Self { start, next, between: reader.int64("between")?, delay_room: reader.int64("delayRoom")? })
        })
    }
}
