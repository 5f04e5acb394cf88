//! Sends dead jobs again: appends the record of each dead letter to the partition that it came from.
//!
//! The progress is stored after the records, so a redrive that is interrupted can send some jobs twice, but skips none.

use std::time::Duration;

use bytes::Bytes;
use millrace_ask::{Failure, FetchLimits, Leader, LeaderClient, Read, RetryBudget};
use millrace_client::ClientError;
use millrace_node::dead_letters::HEADERS;
use millrace_node::group::JobCounts;
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, RawRecord, RecordFields, RecordIter};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Offset, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::describe::{counts, dead_letter_topic_name, dead_letters, redrive_group};
use crate::caller::Caller;
use crate::caller_client::CallerClient;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::groups::set_starts;
use crate::turns::Turns;

/// One request begins no further fetch after this time.
const STEP_TIME_LIMIT: Duration = Duration::from_secs(2);
/// How long a leader may be missing.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The size of a fetch of dead letters, and so about that of a batch of jobs.
const FETCH_BYTES: i32 = 256 << 10;

/// A step of a redrive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Redrive {
    /// The `ends` of the previous step. Without them, jobs that die again meanwhile would be sent again too.
    pub ends: Option<Vec<i64>>,
    /// Passes over the dead letters without sending their jobs.
    pub discard: bool,
}

/// The result of a step.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Redriven {
    /// The jobs that were sent again.
    pub sent: i64,
    /// The dead letters that were discarded.
    pub discarded: i64,
    /// The dead letters whose jobs cannot be sent: the record is deleted and was not copied, or its topic is gone.
    pub lost: i64,
    /// The dead letters that are left. Repeat the request with `ends` until there are none.
    pub remaining: i64,
    /// The end of each partition of the dead-letter topic.
    pub ends: Vec<i64>,
}

/// A record with all its parts.
#[derive(Debug)]
struct OwnedRecord {
    offset: Offset,
    timestamp: Timestamp,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(Bytes, Option<Bytes>)>,
}

impl OwnedRecord {
    fn read(header: &BatchHeader, record: &RawRecord<'_>, memory: &Bytes) -> Self {
        let part = |bytes: Option<&[u8]>| bytes.map(|bytes| memory.slice_ref(bytes));
        let headers = record.headers().into_iter().flatten().flatten();
        let headers = headers.filter_map(|(name, value)| Some((part(name)?, part(value)))).collect();
        let (offset, timestamp) = (header.offset_of(record), header.timestamp_of(record));
        Self { offset, timestamp, key: part(record.key), value: part(record.value), headers }
    }

    /// The value of one of a dead letter's own headers.
    fn about(&self, name: &str) -> Option<&str> {
        let (_, value) =
            self.headers.iter().rfind(|(key, _)| key.strip_prefix(HEADERS.as_bytes()) == Some(name.as_bytes()))?;
        str::from_utf8(value.as_ref()?).ok()
    }
}

fn failed(topic: &str, partition: i32, failure: Failure<ClientError>) -> ServiceError {
    let text = format!("{topic}-{partition}: {}", failure.reason());
    match failure.into_cause().code() {
        Some(
            code @ (ErrorCode::TopicAuthorizationFailed
            | ErrorCode::MessageTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::PolicyViolation),
        ) => ServiceError::check(code.code(), Some(&text)).err().unwrap_or_else(|| ServiceError::bad(&text)),
        _ => ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text),
    }
}

/// Returns the records from `offset` on, and the offset after them. There are none if `offset` is deleted.
async fn fetch(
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
    let (mut records, mut next) = (Vec::new(), offset);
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

/// The state of one request.
struct Run<'a> {
    caller: &'a Caller,
    ask: LeaderClient<'a>,
    id: &'a str,
    /// The partitions that the group reads. A forged dead letter must not make the user write to another topic.
    read: Vec<JobCounts>,
    step: RetryBudget<'a>,
    done: Redriven,
}

impl Run<'_> {
    /// Returns the partition and the record of a dead letter's job, unless it is lost.
    async fn job(&self, dead_letter: OwnedRecord) -> Result<Option<((String, i32), OwnedRecord)>, ServiceError> {
        let image = self.caller.node.directory.image();
        let origin = || {
            let (topic, number) =
                (image.topic(dead_letter.about("topic")?)?, dead_letter.about("partition")?.parse().ok()?);
            Some((topic, number, dead_letter.about("offset")?.parse().ok().filter(|at| (0..Offset::MAX).contains(at))?))
        };
        let Some((topic, number, offset)) = origin().filter(|(topic, at, _)| topic.assignment(*at).is_some()) else {
            return Ok(None);
        };
        if self.read.iter().all(|it| it.partition.topic != topic.id) {
            let (name, id) = (&topic.name, self.id);
            let text = format!(
                "letter {} is from topic {name}, which {id} does not read; start a worker first",
                dead_letter.offset
            );
            return Err(ServiceError::new(StatusCode::CONFLICT, "INVALID_REQUEST", text));
        }
        let place = (topic.name.to_string(), number);
        let has_headers = dead_letter.headers.iter().any(|(name, _)| !name.starts_with(HEADERS.as_bytes()));
        if dead_letter.key.is_some() || dead_letter.value.is_some() || has_headers {
            return Ok(Some((place, dead_letter)));
        }
        let (records, _) = fetch(self.ask, &place.0, place.1, offset, 1).await?;
        // Kafka's dead letters have no id. There, a newer record belongs to a new topic of the same name.
        let own = [topic.id, topic.public_id()].map(|id| id.to_string());
        let is_same_topic =
            dead_letter.about("topic.id").map(|ids| ids.split(',').any(|id| own.iter().any(|it| it == id)));
        let is_job = |record: &OwnedRecord| {
            record.offset == offset && is_same_topic.unwrap_or(record.timestamp <= dead_letter.timestamp)
        };
        Ok(records.into_iter().find(is_job).map(|record| (place, record)))
    }

    /// Sends the first of `jobs` in one batch. Returns their number with the result.
    async fn send<'j>(
        &self,
        place: &(String, i32),
        jobs: impl Iterator<Item = &'j OwnedRecord>,
    ) -> (usize, Result<(), ServiceError>) {
        let (topic, partition) = place;
        let limit = self.caller.node.directory.image().topic(topic).map_or(0, |it| it.settings.max_message_bytes);
        let (limit, now) = (usize::try_from(limit).unwrap_or(0), self.caller.host.now().wall);
        let (mut batch, mut jobs, mut count) = (BatchBuilder::new(now, Codec::None), jobs.map(fields).peekable(), 0);
        while let Some(job) = jobs.next_if(|job| count == 0 || batch.size() + job.max_size() <= limit) {
            batch.append(now, &job);
            count += 1;
        }
        let append = async {
            self.caller.require(Operation::Write, ResourceType::Topic, topic)?;
            // A record above the limit must have come in a compressed batch.
            let codec = if batch.size() > limit { Codec::Zstd } else { Codec::None };
            let mut sealed = batch.seal(codec).map_err(|error| ServiceError::internal(error.to_string()))?;
            let answers = self.ask.produce(topic, &[(*partition, sealed.stamp(-1, -1, -1))], TIMEOUT).await.answers;
            answers
                .into_iter()
                .try_for_each(|answer| answer.map(drop).map_err(|failure| failed(topic, *partition, failure)))
        };
        (count, append.await)
    }

    /// Sends the jobs of some dead letters below `end`, and moves `from` past them. After an error, `from` is at the
    /// dead letter that has failed.
    async fn send_some(
        &mut self,
        topic: &str,
        partition: i32,
        from: &mut Offset,
        end: Offset,
    ) -> Result<(), ServiceError> {
        let (begun, (dead_letters, mut next), mut jobs) =
            (*from, fetch(self.ask, topic, partition, *from, FETCH_BYTES).await?, Vec::new());
        for dead_letter in dead_letters
            .into_iter()
            .filter(|dead_letter| dead_letter.offset < end && dead_letter.about("group") == Some(self.id))
        {
            let offset = dead_letter.offset;
            match if self.step.is_over() && offset > begun { None } else { Some(self.job(dead_letter).await) } {
                Some(Ok(job)) => jobs.push((offset, job)),
                Some(Err(error)) if offset == begun => return Err(error),
                _ => {
                    next = offset;
                    break;
                }
            }
        }
        let (mut rest, mut most) = (&jobs[..], usize::MAX);
        while let Some((offset, first)) = rest.first() {
            *from = *offset;
            if self.step.is_over() && *offset > begun {
                return Ok(());
            }
            let Some((place, _)) = first else {
                (self.done.lost, rest) = (self.done.lost + 1, rest.get(1..).unwrap_or_default());
                continue;
            };
            let same = rest.iter().map_while(|(_, job)| job.as_ref().filter(|(other, _)| other == place));
            match self.send(place, same.map(|(_, job)| job).take(most)).await {
                (count, Ok(())) => {
                    (self.done.sent, rest) = (self.done.sent + count as i64, rest.get(count..).unwrap_or_default())
                }
                // Single records show which one is refused.
                (2.., Err(error)) if error.status() == StatusCode::BAD_REQUEST => most = 1,
                (_, Err(error)) => return Err(error),
            }
        }
        *from = next.min(end);
        Ok(())
    }

    /// Handles the dead letters of one partition from `from` to `end` while there is time. Returns the offset after
    /// them.
    async fn pass(
        &mut self,
        name: &str,
        partition: i32,
        mut from: Offset,
        end: Offset,
        discards: bool,
    ) -> Result<Offset, ServiceError> {
        let (broker, group, retry_budget) = (self.caller.as_broker(), redrive_group(self.id), self.ask.retry_budget);
        let store = async |next| {
            retry_budget.read(async || set_starts(&broker, &group, &[(name, partition, next)]).await).await
        };
        if from < end && !self.step.is_over() {
            // No job is sent unless the progress can be stored.
            store(if discards { end } else { from }).await?;
            if discards {
                (self.done.discarded, from) = (self.done.discarded + end - from, end);
            }
        }
        while from < end && !self.step.is_over() {
            let result = self.send_some(name, partition, &mut from, end).await;
            store(from).await?;
            result.map_err(|error| {
                let text = format!(
                    "{}\n  The redrive has stopped at letter {from} of {name}-{partition}, and goes on there the next time. \
                     `millrace group reset-offsets {group} --topic {name} --partition {partition} --shift-by 1` skips it.",
                    error.message()
                );
                ServiceError::new(error.status(), "REDRIVE_STOPPED", text)
            })?;
        }
        Ok(from)
    }

    /// Handles the dead letters that are `left` in each partition of the topic `name`.
    async fn pass_all(&mut self, name: &str, left: Vec<(Offset, Offset)>, asked: &Redrive) -> Result<(), ServiceError> {
        for (partition, (from, end)) in (0..).zip(left) {
            let bound = |ends: &Vec<i64>| ends.get(self.done.ends.len()).map_or(0, |asked| end.min(*asked));
            let end = asked.ends.as_ref().map_or(end, bound);
            let from = self.pass(name, partition, from, end, asked.discard).await?;
            self.done.remaining += (end - from).max(0);
            self.done.ends.push(end);
        }
        Ok(())
    }
}

/// The record of a job, without the headers of its dead letter.
fn fields(job: &OwnedRecord) -> RecordFields<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone> {
    let headers = job.headers.iter().filter(|(name, _)| !name.starts_with(HEADERS.as_bytes()));
    RecordFields {
        key: job.key.as_deref(),
        value: job.value.as_deref(),
        headers: headers.map(|(name, value)| (&**name, value.as_deref())),
    }
}

fn permit(caller: &Caller, id: &str) -> Result<(), ServiceError> {
    caller.require(Operation::Read, ResourceType::Group, id)?;
    // The broker writes the progress in its own name, which must not reach the group of another owner.
    let (image, progress) = (caller.node.directory.image(), redrive_group(id));
    let owner = image.resource_owner(ResourceType::Group, &progress);
    let is_foreign = owner.is_some() && owner != image.resource_owner(ResourceType::Group, id);
    if is_foreign && image.security().acls().sets_group_apart(&progress, id) {
        caller.require(Operation::Read, ResourceType::Group, &progress)?;
    }
    caller.require_record_access()
}

/// Sends dead jobs again for a few seconds, in the name of the user.
pub fn redrive(caller: Caller, id: String, asked: Redrive) -> Reply<'static, Redriven> {
    Box::pin(async move {
        permit(&caller, &id)?;
        let directory = &caller.node.directory;
        let missing = || {
            ServiceError::missing(
                ErrorCode::GroupIdNotFound,
                format!("there is no queue {id} with a dead-letter topic"),
            )
        };
        let name = dead_letter_topic_name(&directory.image(), &id).ok_or_else(missing)?;
        caller.require(Operation::Read, ResourceType::Topic, &name)?;
        let RedriveLock(turns, lock) = caller.state::<RedriveLock>();
        let _turn = (turns.take(&caller).await, lock.lock().await);
        // The ACLs may have changed during the wait.
        permit(&caller, &id)?;
        let (left, read) = (dead_letters(&caller, &id, &name).await?, counts(&caller, &id).await?.unwrap_or_default());
        let leaders = &|name: &str, partition| {
            let image = directory.image();
            let topic = image.topic(name)?;
            let broker = directory.leader(&TopicPartition::new(topic.id, partition))?.broker;
            Some(Leader { broker, epoch: -1, topic_id: topic.public_id().0 })
        };
        let ask = LeaderClient {
            brokers: &CallerClient::new(&caller),
            leaders,
            retry_budget: RetryBudget::new(&caller, STEP_TIME_LIMIT + TIMEOUT),
        };
        let mut run = Run {
            caller: &caller,
            ask,
            id: &id,
            read,
            step: RetryBudget::new(&caller, STEP_TIME_LIMIT),
            done: Redriven::default(),
        };
        let result = run.pass_all(&name, left, &asked).await;
        let Redriven { sent, discarded, lost, .. } = run.done;
        if result.is_ok() || sent + discarded + lost > 0 {
            caller.changed(format!("sent {sent} dead jobs of queue {id} again, and discarded {discarded}"));
        }
        // The next redrive begins behind these dead letters, so it will not report them.
        let before = format!("Before that, it has sent {sent} job(s), and skipped {lost} whose records are gone.");
        result.map_err(|error| if sent + lost > 0 { error.with_line(&before) } else { error })?;
        Ok(run.done)
    })
}

/// Lets the redrives of one broker take turns. That bounds their memory, and a double click sends nothing twice.
#[derive(Default)]
struct RedriveLock(Turns<1>, tokio::sync::Mutex<()>);
