//! Has the dead letters of a shard written (KIP-1191).
//!
//! ```text
//! jobs await dead letters -> their partition's leader composes a batch -> the target's leader appends it -> finished
//!        ^                                 | failure                              | failure
//!        +---------------- pause <---------+--------------------------------------+
//! ```
//!
//! A coordinator sends the dead letters of eight partitions at a time, in batches of up to 500 dead letters or 256 KiB.
//! Before it sends a job's dead letter, it commits to its log that the job awaits one. A deposed coordinator cannot
//! commit that, and so writes no dead letter for a job that the next coordinator delivers again. A failed call is
//! repeated after 100 ms, or after 1 s if the cause needs an operator. For each batch, the leader of the jobs'
//! partition checks the ACLs of the principal and address that configured the dead letters.
//!
//! Before a dead-letter topic is deleted, the broker checks that the deletion drops no jobs (rule Q15). A job could die
//! just after that check, and its dead letter would be deleted with the topic. So if the check passes, the broker
//! repeats it, and this time makes each queue's coordinator *hold* back the dead letters for that topic for 30 s. A
//! hold names the topic id, so it does not affect a new topic of the same name. Holds are kept only in memory, at most
//! 4,096 for each partition of `__consumer_offsets`.
//!
//! A dead letter has no copy of its job if the record was deleted before.
//!
//! A job that dies during a hold waits until a topic of that name exists again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset, TopicId, TopicPartition};

use super::delivery::{Cause, Delivery, Offsets, RecordRun, RecordState};
use super::parked::Awaits;
use super::{Env, GroupDeadline, ShareContext, ShareGroup, ShareGroups};
use crate::record::flexible::{decode, encode, read_all, read_partition, write_partition};
use crate::record::{FormatError, Reader};

/// The most partitions of a shard whose dead letters are on their way.
const MAX_CALLS: usize = 8;
/// The most dead letters of one call.
const MAX_DEAD_LETTERS: usize = 500;
/// The pauses after a failure that passes by itself, and after one that needs an operator.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// How long a topic gets no dead letters once its deletion is announced. The guard's check may take 6 s of this, and
/// the metadata's decision 10 s.
const HOLD: Duration = Duration::from_secs(30);
/// The most topics for which a shard holds back dead letters.
const MAX_HOLDS: usize = 4_096;

/// A call of a coordinator to the leader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeadLetterCall {
    /// Composes the dead letters of a group's jobs, which ascend. The answer is [`DeadLetters`].
    Compose(Arc<str>, Vec<DeadJob>),
    /// Appends a batch of dead letters. It is answered without data, once the batch is committed.
    Append(Bytes),
}

/// A job that awaits its dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadJob {
    /// Its offset.
    pub offset: Offset,
    /// How often it was delivered.
    pub count: i16,
    /// Why it was given up.
    pub cause: Cause,
}

/// The answer to [`DeadLetterCall::Compose`]. With neither field, the records are being loaded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeadLetters {
    /// The target, the batch, and the offsets of the jobs that have a dead letter in it.
    pub batch: Option<(TopicPartition, Bytes, Vec<Offset>)>,
    /// The reason why jobs cannot get a dead letter, as a sentence for the operator.
    pub problem: Option<Arc<str>>,
}

/// A group and one of its partitions.
type Sender = (Arc<str>, TopicPartition);

/// Invariant: `senders` has those that are in `ready`, in `appends`, in `calls`, or pausing; each is in one place.
#[derive(Debug, Default)]
pub(super) struct DeadLetterWriter {
    senders: BTreeSet<Sender>,
    ready: VecDeque<Sender>,
    /// The appends that the host has not taken yet, with their tokens.
    appends: VecDeque<(u64, TopicPartition, DeadLetterCall)>,
    /// The calls without an answer. An append has the offsets of its jobs.
    calls: BTreeMap<u64, (Sender, Option<Vec<Offset>>)>,
    last_token: u64,
    /// The topics that are about to be deleted, each with the end of its hold.
    holds: BTreeMap<TopicId, Instant>,
}

impl DeadLetterWriter {
    /// Notes that jobs of `sender` await their dead letters.
    pub(super) fn post(&mut self, sender: Sender) {
        if self.senders.insert(sender.clone()) {
            self.ready.push_back(sender);
        }
    }

    /// Ends the pause of `sender`.
    pub(super) fn resume(&mut self, sender: Sender) {
        self.ready.push_back(sender);
    }

    /// Holds back the dead letters for `topic`. Returns false if there are too many holds.
    pub(super) fn hold(&mut self, topic: TopicId, now: Instant) -> bool {
        self.holds.retain(|_, end| now < *end);
        let has_room = self.holds.len() < MAX_HOLDS || self.holds.contains_key(&topic);
        self.holds.extend(has_room.then_some((topic, now.after(HOLD))));
        has_room
    }

    /// A dead letter that follows the guard's check would be deleted with its topic (queues Q20).
    #[mutation(WriteDeadLetterDuringDeletion => false)]
    fn is_held(&self, topic: TopicId, now: Instant) -> bool {
        self.holds.get(&topic).is_some_and(|end| now < *end)
    }

    fn begin(&mut self, sender: Sender, offsets: Option<Vec<Offset>>) -> u64 {
        self.last_token += 1;
        self.calls.insert(self.last_token, (sender, offsets));
        self.last_token
    }
}

/// A job is finished only when its dead letter is committed (queues Q1).
#[mutation(TrustFailedDeadLetter => true)]
fn is_committed(answer: &Result<Bytes, ErrorCode>) -> bool {
    answer.is_ok()
}

fn awaits_letter(delivery: &Delivery, offset: Offset) -> bool {
    delivery.overlapping(&(offset..=offset)).any(RecordRun::awaits_dead_letter)
        || delivery.queue.parked.within(offset..=offset).any(|job| job.awaits == Awaits::DeadLetter)
}

/// Returns the next jobs that await their dead letters. Those that were passed over come after all others.
fn dead_jobs(delivery: &mut Delivery) -> Vec<DeadJob> {
    let mut jobs = dead_jobs_from(delivery, delivery.queue.dead_letters_from);
    if jobs.is_empty() {
        jobs = dead_jobs_from(delivery, 0);
    }
    delivery.queue.dead_letters_from = jobs.first().map_or(0, |job| job.offset);
    jobs
}

fn dead_jobs_from(delivery: &Delivery, from: Offset) -> Vec<DeadJob> {
    let dead = delivery.runs.iter().filter_map(|run| match run.hold {
        Some(RecordState::DeadLetter(cause)) => {
            Some((run.first..=run.last).map(move |offset| DeadJob { offset, count: run.count, cause }))
        }
        _ => None,
    });
    let mut jobs: Vec<DeadJob> = dead.flatten().filter(|job| job.offset >= from).take(MAX_DEAD_LETTERS).collect();
    let parked = delivery.queue.parked.awaiting(Awaits::DeadLetter, from).take(MAX_DEAD_LETTERS);
    jobs.extend(parked.filter_map(|job| Some(DeadJob { offset: job.offset, count: job.count, cause: job.cause? })));
    jobs.sort_by_key(|job| job.offset);
    jobs.truncate(MAX_DEAD_LETTERS);
    jobs
}

impl ShareGroups {
    pub(crate) fn inherit_holds(&mut self, previous: &mut Self) {
        self.dead_letter_writer.holds = std::mem::take(&mut previous.dead_letter_writer.holds);
    }

    /// Returns the next call with its token and its partition. The host makes it once all records so far are committed.
    pub(crate) fn next_dead_letter_call(&mut self) -> Option<(u64, TopicPartition, DeadLetterCall)> {
        let dead_letter_writer = &mut self.dead_letter_writer;
        if let Some(append) = dead_letter_writer.appends.pop_front() {
            return Some(append);
        }
        while dead_letter_writer.calls.len() < MAX_CALLS {
            let (id, partition) = dead_letter_writer.ready.pop_front()?;
            let jobs = self.groups.get_mut(&id).and_then(|group| group.partitions.get_mut(&partition)).map(dead_jobs);
            match jobs.filter(|jobs| !jobs.is_empty()) {
                Some(jobs) => {
                    return Some((
                        dead_letter_writer.begin((id.clone(), partition), None),
                        partition,
                        DeadLetterCall::Compose(id, jobs),
                    ));
                }
                None => _ = dead_letter_writer.senders.remove(&(id, partition)),
            }
        }
        None
    }

    /// Handles the answer to a call.
    pub(crate) fn on_dead_letter_answer(&mut self, token: u64, answer: Result<Bytes, ErrorCode>, env: &mut Env<'_>) {
        let Some(((id, partition), offsets)) = self.dead_letter_writer.calls.remove(&token) else { return };
        let handled = self.with_group(&id, env, |group, work| match offsets {
            None => group.composed(partition, answer, work),
            Some(offsets) => group.appended(partition, &offsets, &answer, work),
        });
        if handled.is_none() {
            self.dead_letter_writer.senders.remove(&(id, partition));
        }
    }
}

impl ShareGroup {
    fn composed(
        &mut self,
        partition: TopicPartition,
        answer: Result<Bytes, ErrorCode>,
        work: &mut ShareContext<'_, '_>,
    ) {
        let dead_letters =
            match answer.and_then(|body| DeadLetters::decode(&body).map_err(|_| ErrorCode::CorruptMessage)) {
                Ok(dead_letters) => dead_letters,
                Err(error) => return self.failed(partition, "The leader of the jobs' partition", error, work),
            };
        let pause = if dead_letters.problem.is_some() { LONG_PAUSE } else { SHORT_PAUSE };
        if dead_letters != DeadLetters::default()
            && let Some(delivery) = self.partitions.get_mut(&partition)
        {
            // The first job may be the cause of a problem, as with a dead letter that is too large.
            delivery.queue.dead_letters_from =
                dead_letters.problem.as_ref().map_or(0, |_| delivery.queue.dead_letters_from + 1);
        }
        self.set_problem(partition, dead_letters.problem);
        let Some((target, batch, offsets)) = dead_letters.batch else { return self.pause(partition, pause, work) };
        if work.dead_letter_writer.is_held(target.topic, work.env.now.instant) {
            let text = format!("Dead letters wait for up to {HOLD:?} after a request to delete their topic.");
            self.set_problem(partition, Some(text.into()));
            return self.pause(partition, LONG_PAUSE, work);
        }
        if work.settings.is_queue
            && let Some(delivery) = self.partitions.get_mut(&partition)
        {
            // A late acceptance may have finished a job while its letter was composed.
            if !offsets.iter().all(|offset| awaits_letter(delivery, *offset)) {
                return work.dead_letter_writer.resume((self.id.clone(), partition));
            }
            delivery.queue.ended.note_letters(&offsets);
        }
        let token = work.dead_letter_writer.begin((self.id.clone(), partition), Some(offsets));
        work.dead_letter_writer.appends.push_back((token, target, DeadLetterCall::Append(batch)));
    }

    fn appended(
        &mut self,
        partition: TopicPartition,
        offsets: &[Offset],
        answer: &Result<Bytes, ErrorCode>,
        work: &mut ShareContext<'_, '_>,
    ) {
        if !is_committed(answer)
            && let Err(error) = answer
        {
            return self.failed(partition, "The leader of the dead-letter topic", *error, work);
        }
        work.usage.queues.dead_letters += offsets.len() as u64;
        work.dead_letter_writer.resume((self.id.clone(), partition));
        if let Some(delivery) = self.partitions.get_mut(&partition) {
            let spans: Vec<Offsets> = offsets.iter().map(|offset| *offset..=*offset).collect();
            delivery.edit(&spans, |run, _| Some(run).filter(|run| !run.awaits_dead_letter()));
            delivery.finish_parked(&spans, |job| job.awaits == Awaits::DeadLetter);
            self.store(partition, work);
        }
    }

    fn failed(&mut self, partition: TopicPartition, leader: &str, error: ErrorCode, work: &mut ShareContext<'_, '_>) {
        self.set_problem(partition, Some(format!("{leader} cannot be reached, or refuses: {error}").into()));
        self.pause(partition, if error == ErrorCode::NotLeaderOrFollower { SHORT_PAUSE } else { LONG_PAUSE }, work);
    }

    fn set_problem(&mut self, partition: TopicPartition, problem: Option<Arc<str>>) {
        self.partitions
            .get_mut(&partition)
            .into_iter()
            .for_each(|delivery| delivery.queue.problem.clone_from(&problem));
    }

    fn pause(&self, partition: TopicPartition, time: Duration, work: &mut ShareContext<'_, '_>) {
        work.timers.set((self.id.clone(), GroupDeadline::DeadLetters(partition)), work.env.now.instant.after(time));
    }
}

impl DeadLetterCall {
    /// Encodes the call for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| match self {
            Self::Compose(group, jobs) => {
                writer.int8(0);
                writer.string(group);
                writer.count(jobs.len());
                for job in jobs {
                    writer.int64(job.offset);
                    writer.int16(job.count);
                    writer.int8(i8::from(job.cause == Cause::Rejected));
                }
            }
            Self::Append(batch) => {
                writer.int8(1);
                writer.bytes(batch);
            }
        })
    }

    /// Decodes a call.
    ///
    /// # Errors
    /// When the bytes are not a call.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let job = |reader: &mut Reader<'_>| {
            let offset = reader.int64("offset")?;
            let count = reader.int16("count")?;
            Ok(DeadJob {
                offset,
                count,
                cause: if reader.int8("cause")? == 1 { Cause::Rejected } else { Cause::Exhausted },
            })
        };
        decode(bytes, "LetterCall", |reader| match reader.int8("kind")? {
            0 => Ok(Self::Compose(reader.string("group")?.into(), read_all(reader, 11, "jobs", job)?)),
            1 => Ok(Self::Append(reader.bytes("batch")?)),
            kind => Err(FormatError::UnknownVersion { schema: "LetterCall", version: kind.into() }),
        })
    }
}

impl DeadLetters {
    /// Encodes the answer for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.nullable_string(self.problem.as_deref());
            writer.int8(self.batch.is_some().into());
            if let Some((target, batch, offsets)) = &self.batch {
                write_partition(writer, *target);
                writer.bytes(batch);
                writer.count(offsets.len());
                offsets.iter().for_each(|offset| writer.int64(*offset));
            }
        })
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// When the bytes are not an answer, or its offsets are out of order.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "Letters", |reader| {
            let mut dead_letters = Self { batch: None, problem: reader.nullable_string("problem")?.map(Arc::from) };
            if reader.int8("hasBatch")? != 0 {
                let target = read_partition(reader)?;
                let batch = reader.bytes("batch")?;
                let offsets: Vec<Offset> = read_all(reader, 8, "offsets", |reader| reader.int64("offset"))?;
                if !offsets.is_sorted_by(|one, next| one < next) {
                    return Err(FormatError::Truncated { field: "offsets" });
                }
                dead_letters.batch = Some((target, batch, offsets));
            }
            Ok(dead_letters)
        })
    }
}
