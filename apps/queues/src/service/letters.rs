//! Reads and writes dead letters and the records of their jobs.

use std::time::Duration;

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_host::{Failure, FetchLimits, Leader, LeaderClient, Read};
use millrace_metadata::Image;
use millrace_metadata::config::DEAD_LETTER_TOPIC;
use millrace_node::apps::queues::dead_letters::{HEADERS, REDRIVE_GROUP};
use millrace_protocol::{BatchHeader, Codec, RawRecord, RecordIter};
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_types::{ErrorCode, Offset, Timestamp, TopicPartition};

/// How long a leader may be missing.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The size of a fetch of dead letters, and so about that of a batch of jobs.
pub(crate) const FETCH_BYTES: i32 = 256 << 10;
/// The beginning of the names of the headers that tell a job's origin.
const MARKS: &str = "__redrive.";

/// A record with all its parts.
#[derive(Debug, Clone)]
pub(crate) struct OwnedRecord {
    pub(crate) offset: Offset,
    pub(crate) timestamp: Timestamp,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(Bytes, Option<Bytes>)>,
}

impl OwnedRecord {
    fn read(header: &BatchHeader, record: &RawRecord<'_>, memory: &Bytes) -> Self {
        let part = |bytes: Option<&[u8]>| bytes.map(|bytes| memory.slice_ref(bytes));
        let headers = record.headers().into_iter().flatten().flatten();
        let headers = headers.filter_map(|(name, value)| Some((part(name)?, part(value)))).collect();
        let offset = header.offset_of(record);
        let timestamp = header.timestamp_of(record);
        Self { offset, timestamp, key: part(record.key), value: part(record.value), headers }
    }

    /// The value of one of a dead letter's own headers.
    pub(crate) fn about(&self, name: &str) -> Option<&str> {
        let (_, value) =
            self.headers.iter().rfind(|(key, _)| key.strip_prefix(HEADERS.as_bytes()) == Some(name.as_bytes()))?;
        str::from_utf8(value.as_ref()?).ok()
    }

    /// Turns a dead letter or an original record into a job that only the queue `id` gets (queues Q17).
    pub(crate) fn marked(mut self, id: &str, offset: Offset, timestamp: Option<Timestamp>) -> Self {
        self.headers.retain(|(name, _)| !name.starts_with(HEADERS.as_bytes()) && !name.starts_with(MARKS.as_bytes()));
        let marks = [(REDRIVE_GROUP.to_owned(), id.to_owned()), (format!("{MARKS}offset"), offset.to_string())];
        let marks = marks.into_iter().chain(timestamp.map(|time| (format!("{MARKS}timestamp"), time.to_string())));
        self.headers.extend(marks.map(|(name, value)| (Bytes::from(name), Some(Bytes::from(value)))));
        self
    }
}

/// Whether the topic has refused a record itself, and may well take others.
pub(crate) fn is_about_record(error: &ServiceError) -> bool {
    [ErrorCode::MessageTooLarge, ErrorCode::RecordListTooLarge, ErrorCode::InvalidRecord]
        .into_iter()
        .any(|code| error.body().error == code.name())
}

pub(crate) async fn append(
    ask: LeaderClient<'_>,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Result<(), ServiceError> {
    let answers = ask.produce(topic, &[(partition, batch)], TIMEOUT).await.answers;
    answers.into_iter().try_for_each(|answer| answer.map(drop).map_err(|failure| failed(topic, partition, failure)))
}

fn failed(topic: &str, partition: i32, failure: Failure<ClientError>) -> ServiceError {
    let text = format!("{topic}-{partition}: {}", failure.reason());
    match failure.into_cause().code() {
        Some(
            code @ (ErrorCode::TopicAuthorizationFailed
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::PolicyViolation),
        ) => ServiceError::check(code.code(), Some(&text)).err().unwrap_or_else(|| ServiceError::bad(&text)),
        _ => ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text),
    }
}

/// Returns the records from `offset` on, and the offset after them. There are none if `offset` is deleted.
pub(crate) async fn fetch(
    ask: LeaderClient<'_>,
    topic: &str,
    partition: i32,
    offset: Offset,
    max_bytes: i32,
) -> Result<(Vec<OwnedRecord>, Offset), ServiceError> {
    let reads = [Read { partition, offset, last_epoch: -1, max_bytes }];
    let limits = FetchLimits { max_bytes, wait: Duration::ZERO, is_committed: false };
    let mut rest = match ask.fetch(topic, &reads, limits).await.answers.pop() {
        Some(Ok(data)) => data.records.unwrap_or_default(),
        Some(Err(Failure::Refused(error))) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            return Ok((Vec::new(), offset + 1));
        }
        Some(Err(failure)) => return Err(failed(topic, partition, failure)),
        None => Bytes::new(),
    };
    let mut records = Vec::new();
    let mut next = offset;
    while let Some(header) = BatchHeader::parse(&rest).ok().filter(|header| header.size() <= rest.len()) {
        let batch = rest.split_to(header.size());
        let unreadable = |why: &dyn std::fmt::Display| {
            ServiceError::internal(format!("{topic}-{partition} at offset {}: {why}", header.base_offset))
        };
        if !header.is_checksum_valid(&batch) {
            return Err(unreadable(&"the batch is corrupt"));
        }
        let mut all = RecordIter::new(&batch).map_err(|error| unreadable(&error))?;
        while let Some(record) = all.read_next(|header, record, memory| Ok(OwnedRecord::read(header, record, memory))) {
            records.extend(
                Some(record.map_err(|error| unreadable(&error))?)
                    .filter(|it| it.offset >= offset && !header.is_control()),
            );
        }
        next = header.last_offset() + 1;
        // Further compressed batches could multiply the memory.
        if header.codec() != Some(Codec::None) {
            break;
        }
    }
    if next == offset {
        let text =
            format!("{topic}-{partition} has returned nothing at offset {offset}; the user's quota may be used up");
        return Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "REQUEST_TIMED_OUT", text));
    }
    Ok((records, next))
}

pub(crate) fn leader(caller: &Caller, name: &str, partition: i32) -> Option<Leader> {
    let image = caller.node.directory.image();
    let topic = image.topic(name)?;
    let broker = caller.node.directory.leader(&TopicPartition::new(topic.id, partition))?.broker;
    Some(Leader { broker, epoch: -1, topic_id: topic.public_id().0 })
}

/// Whether a queue other than `id` has the dead-letter topic `name`.
pub(crate) fn is_shared(image: &Image, id: &str, name: &str) -> bool {
    let mut others = image.group_configs().iter().filter(|(group, _)| *group != id);
    others.any(|(_, own)| own.get(DEAD_LETTER_TOPIC.name).is_some_and(|topic| topic == name))
}
