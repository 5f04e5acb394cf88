//! Serves a coordinator's calls about dead letters, on the leader of the partition that they name.
//!
//! Nothing here waits. If records must be loaded first, the coordinator is told to call again.

use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::calls::{CALL_TIMEOUT, RoutedAnswer};
use millrace_coordinator::{DeadJob, DeadLetterCall, DeadLetters};
use millrace_metadata::config::TAKES_DEAD_LETTERS;
use millrace_metadata::{Command, CreateTopics, NewTopic};
use millrace_protocol::{BatchHeader, BatchLimits, ValidBatches};
use millrace_replica::{Acks, MAX_BATCH, PartitionOp, PartitionView, ReplyTo};
use millrace_storage::{ReadError, StorageJob, WarmJob};
use millrace_types::{ErrorCode, Now, TopicPartition};

use crate::apps::queues::dead_letters::{DeadLetterError, Envelope};
use crate::call::{Answer, Call};
use crate::host::message::{answer_message, reply};
use crate::host::{Host, Message};
use crate::metadata_core::MetadataEvent;
use crate::remote::{BothTiers, Downloads, RemoteReadError};

/// One call reads no further batch above this size.
const READ_BYTES: usize = 1 << 20;
/// Stands for a connection in the reader of remote records.
const READER: u64 = u64::MAX;

pub(in crate::host) fn serve(now: Now, from: ReplyTo, partition: TopicPartition, body: &[u8], host: &mut impl Host) {
    let result = match DeadLetterCall::decode(body) {
        Ok(DeadLetterCall::Compose(group, jobs)) => compose(now, from, partition, group, jobs, host),
        Ok(DeadLetterCall::Append(batch)) => append(now, from, partition, batch, host),
        Err(_) => Err(ErrorCode::InvalidRequest),
    };
    result.unwrap_or_else(|error| reply(from, Answer::Gone(error), host));
}

fn append(
    now: Now,
    from: ReplyTo,
    partition: TopicPartition,
    batch: Bytes,
    host: &mut impl Host,
) -> Result<(), ErrorCode> {
    let image = host.context().front.directory.image();
    let topic = image.topic_by_id(partition.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !topic.settings.takes_dead_letters || topic.is_mirror() {
        return Err(ErrorCode::PolicyViolation);
    }
    // The batch has the time of another broker's clock.
    let limits = BatchLimits { max_message_bytes: MAX_BATCH, after_max_ms: i64::MAX, ..BatchLimits::default() };
    let batches = ValidBatches::check(batch, &limits, now.wall).map_err(|_| ErrorCode::CorruptMessage)?;
    let deadline = now.instant.after(CALL_TIMEOUT);
    let op = PartitionOp::Produce { batches, token: None, at: None, acks: Acks::All, deadline };
    host.send(Message::call(from, Call::Partition(partition, op)));
    Ok(())
}

fn compose(
    now: Now,
    from: ReplyTo,
    partition: TopicPartition,
    group: Arc<str>,
    mut jobs: Vec<DeadJob>,
    host: &mut impl Host,
) -> Result<(), ErrorCode> {
    let front = Arc::clone(&host.context().front);
    let image = front.directory.image();
    let view = front.directory.partition(&partition).filter(|view| view.leader_epoch().is_some());
    let (view, topic) = view.zip(image.topic_by_id(partition.topic)).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let answer = |dead_letters: DeadLetters| Answer::Routed(RoutedAnswer::Data(dead_letters.encode()));
    let envelope = match Envelope::new(&image, group, topic, partition.partition) {
        Ok(envelope) => envelope,
        Err(obstacle) => {
            let problem = Some(overcome(obstacle, host).into());
            reply(from, answer(DeadLetters { batch: None, problem }), host);
            return Ok(());
        }
    };
    let mut downloads = Downloads::default();
    let mut read = Read::default();
    let mut tiers = BothTiers {
        front: &front,
        view: &view,
        consumer: READER,
        client: None,
        now: now.instant,
        downloads: &mut downloads,
    };
    let found = jobs.iter().take_while(|job| read.find(&mut tiers, &view, job)).count();
    // Without a copy, an unreadable record costs its dead letter only the timestamp.
    if envelope.copies || read.problem.take().is_none() {
        jobs.truncate(found);
    }
    if downloads.awaited.is_some() {
        for call in front.remote.calls(now.instant) {
            host.call_store(call);
        }
    }
    // Checksums and decompression take too long for the thread that receives calls.
    let complete = host.completer();
    host.run(StorageJob::new("letters", move || {
        for job in read.cold.drain(..) {
            job.run();
        }
        let is_intact = |batch: &Bytes| BatchHeader::parse(batch).is_ok_and(|header| header.is_checksum_valid(batch));
        let mut dead_letters = DeadLetters::default();
        let count = read.batches.len();
        read.batches.retain(is_intact);
        if read.batches.len() == count || !envelope.copies {
            dead_letters = envelope.compose(&jobs, &read.batches, now.wall);
        } else {
            read.problem = Some("a batch is corrupt".to_owned());
        }
        let unread = read.problem.map(|why| format!("The records of the jobs cannot be read: {why}.").into());
        dead_letters.problem = dead_letters.problem.or(unread);
        if let Some(message) = answer_message(from, answer(dead_letters)) {
            complete(message);
        }
    }));
    Ok(())
}

/// Creates a missing topic, and returns the text for the operator.
fn overcome(obstacle: DeadLetterError, host: &mut impl Host) -> String {
    match obstacle {
        DeadLetterError::Refused(text) => text,
        DeadLetterError::Missing(name) => {
            let configs = vec![(TAKES_DEAD_LETTERS.name.to_owned(), Some("true".to_owned()))];
            let topics = vec![NewTopic { configs, ..NewTopic::with_defaults(&name) }];
            host.send(
                MetadataEvent::Propose(Command::CreateTopics(CreateTopics { topics, validate_only: false })).into(),
            );
            format!(
                "Topic '{name}' is being created. If this lasts, create it with {TAKES_DEAD_LETTERS}=true to see the cause."
            )
        }
    }
}

/// The batches with the records of some jobs.
#[derive(Default)]
struct Read {
    batches: Vec<Bytes>,
    bytes: usize,
    /// The offset after the last batch.
    end: i64,
    cold: Vec<WarmJob>,
    problem: Option<String>,
}

impl Read {
    /// Reads the batch of `job`. Returns true if it and all earlier ones are there, or are deleted for good.
    fn find(&mut self, tiers: &mut BothTiers<'_>, view: &PartitionView, job: &DeadJob) -> bool {
        let end = view.log.high_watermark().min(view.readable_end());
        if job.offset < self.end.max(view.log.log_start()) {
            return true;
        }
        if job.offset >= end {
            self.problem = Some(format!("offset {} is not readable on the leader", job.offset));
        }
        if job.offset >= end || self.bytes >= READ_BYTES {
            return false;
        }
        match tiers.read(job.offset, end, 1, true, false) {
            Ok((slice, _)) if slice.cold.is_some() => self.cold.extend(slice.cold),
            Ok((slice, _)) if slice.next > job.offset => {
                self.bytes += slice.bytes.len();
                self.end = slice.next;
                self.batches.extend(Some(slice.bytes).filter(|batch| !batch.is_empty()));
                return true;
            }
            Ok(_)
            | Err(
                RemoteReadError::Remote { has_failed: false } | RemoteReadError::Failed(ReadError::OutOfRange { .. }),
            ) => {}
            Err(RemoteReadError::Remote { has_failed: true }) => {
                self.problem = Some("the remote store fails".to_owned())
            }
            Err(RemoteReadError::Failed(error)) => self.problem = Some(error.to_string()),
        }
        false
    }
}
