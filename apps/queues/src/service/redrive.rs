//! Sends dead jobs again: appends the record of each dead letter to the partition that it came from.
//!
//! The progress is stored after the records, so a redrive that is interrupted can send some jobs twice, but skips none.
//! A dead letter whose job is refused moves to the end of its own topic, so that the others need not wait.
//!
//! Only the queue in which they have failed may get redriven jobs, so the header `__redrive.group` names that queue,
//! and the leader offers the batch to no other share group. To spare the leader the decoding of every batch, a redrive
//! marks its batches: they have no producer id, and the base sequence `0x52445256`. The leader looks for the header
//! only in batches with that mark.
//!
//! `adopt return`, which copies records back to the source of an adoption, writes with a producer id and real sequence
//! numbers, and cannot use that mark. So it sends redriven batches uncompressed, and marks them with its producer id in
//! the header `__redrive.producer`.
//!
//! The progress is stored in a second share group, such as `emails.redrive` for the queue `emails`.

use std::time::Duration;

use millrace_host::{LeaderClient, RetryBudget};
use millrace_metadata::Topic;
use millrace_metadata::tiering::topic_of_folder;
use millrace_node::apps::queues::dead_letters::{Envelope, HEADERS, REDRIVE_SEQUENCE};
use millrace_node::group::JobCounts;
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_services::caller::Caller;
use millrace_services::caller_client::CallerClient;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::groups::set_starts;
use millrace_services::turns::Turns;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use millrace_types::{ErrorCode, Offset};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::describe::{counts, dead_letter_topic_name, dead_letters, redrive_group};
use super::letters::{FETCH_BYTES, OwnedRecord, TIMEOUT, append, fetch, is_about_record, is_shared, leader};

/// One request begins no further fetch after this time.
const STEP_TIME_LIMIT: Duration = Duration::from_secs(2);

/// A step of a redrive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Redrive {
    /// The `ends` of the previous step. Without them, jobs that die again meanwhile would be sent again too.
    pub ends: Option<Vec<i64>>,
    /// Passes over the dead letters without sending their jobs.
    pub discard: bool,
    /// Sends jobs also to a topic that keeps the latest value of each key, where they replace newer values.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The result of a step.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Redriven {
    /// The jobs that were sent again.
    pub sent: i64,
    /// The dead letters that were discarded.
    pub discarded: i64,
    /// The dead letters whose jobs cannot be sent: the record is deleted and was not copied.
    pub lost: i64,
    /// The jobs whose topic has refused them, is missing, or is not read by the queue. They stay dead until the next
    /// redrive.
    #[serde(default)]
    pub refused: i64,
    /// The reason for the first of these refusals.
    pub refusal: Option<String>,
    /// The dead letters that are left. Repeat the request with `ends` until there are none.
    pub remaining: i64,
    /// The end of each partition of the dead-letter topic.
    pub ends: Vec<i64>,
}

impl Redriven {
    /// Returns the causes if there were dead letters, and none of them was sent or discarded.
    fn failure(&self) -> Option<String> {
        let Self { lost, refused, .. } = self;
        let lost = (*lost > 0).then(|| format!("{lost} job(s) could not be sent: their records are gone"));
        let refused = self
            .refusal
            .as_ref()
            .map(|why| format!("{refused} job(s) were refused, and stay dead until the next redrive: {why}"));
        let causes: Vec<String> = lost.into_iter().chain(refused).collect();
        (self.sent + self.discarded == 0 && !causes.is_empty()).then(|| causes.join("; "))
    }
}

/// The job of a dead letter.
enum Found {
    /// Its partition and its record.
    Job((String, i32), OwnedRecord),
    Lost,
    Refused(ServiceError),
}

impl Found {
    fn refused(text: String) -> Self {
        Self::Refused(ServiceError::new(StatusCode::CONFLICT, "INVALID_REQUEST", text))
    }
}

/// The state of one request.
struct Run<'a> {
    caller: &'a Caller,
    ask: LeaderClient<'a>,
    id: &'a str,
    asked: &'a Redrive,
    /// The partitions that the group reads. A forged dead letter must not make the user write to another topic.
    read: Vec<JobCounts>,
    step: RetryBudget<'a>,
    done: Redriven,
}

impl Run<'_> {
    async fn job(&self, dead_letter: &OwnedRecord) -> Result<Found, ServiceError> {
        if let Some(offset) = dead_letter.about("returned.offset").filter(|_| dead_letter.about("offset").is_none()) {
            let text = format!(
                "letter {} has no copy of its job, and its offset {offset} is that of the cluster which has returned \
                 it; send the job by hand",
                dead_letter.offset
            );
            return Ok(Found::refused(text));
        }
        let image = self.caller.node.directory.image();
        let origin = || {
            let name = dead_letter.about("topic")?;
            let number = dead_letter.about("partition")?.parse().ok()?;
            Some((name, number, dead_letter.about("offset")?.parse().ok().filter(|at| (0..Offset::MAX).contains(at))?))
        };
        let Some((name, number, offset)) = origin() else { return Ok(Found::Lost) };
        // The deletion of a topic can be undone, so its jobs stay dead.
        let Some(topic) = image.topic(name).filter(|topic| topic.assignment(number).is_some()) else {
            let text = format!(
                "letter {} is from partition {number} of topic {name}, which does not exist; restore or create it, or \
                 give the job up with --discard",
                dead_letter.offset
            );
            return Ok(Found::refused(text));
        };
        if self.read.iter().all(|it| it.partition.topic != topic.id) {
            let name = &topic.name;
            let id = self.id;
            let text = format!(
                "letter {} is from topic {name}, which {id} does not read; start a worker first",
                dead_letter.offset
            );
            return Ok(Found::refused(text));
        }
        if (topic.settings.compact || topic.settings.conditional_bytes.is_some()) && !self.asked.force {
            let text = format!(
                "topic {} is compacted or has conditional appends, so a job would replace newer values of its key; \
                 --force sends it nevertheless",
                topic.name
            );
            return Err(ServiceError::new(StatusCode::CONFLICT, "POLICY_VIOLATION", text));
        }
        let place = (topic.name.to_string(), number);
        let has_headers = dead_letter.headers.iter().any(|(name, _)| !name.starts_with(HEADERS.as_bytes()));
        if dead_letter.key.is_some() || dead_letter.value.is_some() || has_headers {
            let timestamp = dead_letter.about("timestamp").and_then(|text| text.parse().ok());
            return Ok(Found::Job(place, dead_letter.clone().marked(self.id, offset, timestamp)));
        }
        let (records, _) = fetch(self.ask, &place.0, place.1, offset, 1).await?;
        // Kafka's dead letters have no id. There, a newer record belongs to a new topic of the same name.
        let own = [topic.id, topic.public_id()].map(|id| id.to_string());
        let is_same_topic =
            dead_letter.about("topic.id").map(|ids| ids.split(',').any(|id| own.iter().any(|it| it == id)));
        let is_job = |record: &OwnedRecord| {
            let is_older = record.timestamp <= dead_letter.timestamp;
            // A letter from after the point may name an offset that the restored topic has given to a newer record.
            let is_restored = restored_at(topic, dead_letter).is_some_and(|at| is_older || dead_letter.timestamp <= at);
            record.offset == offset && (is_restored || is_same_topic.unwrap_or(is_older))
        };
        let Some(record) = records.into_iter().find(is_job) else { return Ok(Found::Lost) };
        let timestamp = Some(record.timestamp);
        Ok(Found::Job(place, record.marked(self.id, offset, timestamp)))
    }

    /// Sends the first of `jobs` in one batch. Returns their number with the result.
    async fn send<'j>(
        &self,
        place: &(String, i32),
        jobs: impl Iterator<Item = &'j OwnedRecord>,
    ) -> (usize, Result<(), ServiceError>) {
        let (topic, partition) = place;
        let limit = self.caller.node.directory.image().topic(topic).map_or(0, |it| it.settings.max_message_bytes);
        let limit = usize::try_from(limit).unwrap_or(0);
        let now = self.caller.host.now().wall;
        let mut batch = BatchBuilder::new(now, Codec::None);
        let mut jobs = jobs.map(fields).peekable();
        let mut count = 0;
        while let Some(job) = jobs.next_if(|job| count == 0 || batch.size() + job.max_size() <= limit) {
            batch.append(now, &job);
            count += 1;
        }
        let sending = async {
            self.caller.require(Operation::Write, ResourceType::Topic, topic)?;
            // A record above the limit must have come in a compressed batch.
            let codec = if batch.size() > limit { Codec::Zstd } else { Codec::None };
            let mut sealed = batch.seal(codec).map_err(|error| ServiceError::internal(error.to_string()))?;
            append(self.ask, topic, *partition, sealed.stamp(-1, -1, REDRIVE_SEQUENCE)).await
        };
        (count, sending.await)
    }

    /// Appends a dead letter to its topic again in the name of the broker, if the queue may write there (queues Q2).
    async fn put_back(&self, topic: &str, partition: i32, dead_letter: &OwnedRecord) -> Option<()> {
        let image = self.caller.node.directory.image();
        let mut sources = self.read.iter().filter_map(|it| image.topic_by_id(it.partition.topic));
        sources.find(|source| Envelope::new(&image, self.id.into(), source, 0).is_ok())?;
        dead_letter_topic_name(&image, self.id).filter(|name| name == topic)?;
        let mut batch = BatchBuilder::new(dead_letter.timestamp, Codec::None);
        batch.append(dead_letter.timestamp, &fields(dead_letter));
        let broker = self.caller.as_broker();
        let ask = LeaderClient { brokers: &CallerClient::new(&broker), ..self.ask };
        append(ask, topic, partition, batch.build().ok()?).await.ok()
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
        let begun = *from;
        let (dead_letters, mut next) = fetch(self.ask, topic, partition, *from, FETCH_BYTES).await?;
        let mut jobs = Vec::new();
        for dead_letter in dead_letters
            .into_iter()
            .filter(|dead_letter| dead_letter.offset < end && dead_letter.about("group") == Some(self.id))
        {
            if self.asked.discard {
                self.done.discarded += 1;
                continue;
            }
            let offset = dead_letter.offset;
            match if self.step.is_over() && offset > begun { None } else { Some(self.job(&dead_letter).await) } {
                Some(Ok(job)) => jobs.push((dead_letter, job)),
                Some(Err(error)) if offset == begun => return Err(error),
                _ => {
                    next = offset;
                    break;
                }
            }
        }
        let mut rest = &jobs[..];
        let mut most = usize::MAX;
        while let Some((dead_letter, first)) = rest.first() {
            *from = dead_letter.offset;
            if self.step.is_over() && *from > begun {
                return Ok(());
            }
            let (count, result) = match first {
                Found::Job(place, _) => {
                    let same = rest.iter().map_while(|(_, found)| match found {
                        Found::Job(other, job) if other == place => Some(job),
                        _ => None,
                    });
                    self.send(place, same.take(most)).await
                }
                Found::Refused(error) => (1, Err(error.clone())),
                Found::Lost => (1, Ok(())),
            };
            match (first, result) {
                (Found::Lost, _) => self.done.lost += 1,
                (_, Ok(())) => {
                    self.done.sent += count as i64;
                    most = most.saturating_mul(2);
                }
                (Found::Job(..), Err(error)) if !is_about_record(&error) => return Err(error),
                // Single records show which one is refused.
                (_, Err(_)) if count > 1 => {
                    most = 1;
                    continue;
                }
                (_, Err(error)) => {
                    if self.put_back(topic, partition, dead_letter).await.is_none() {
                        return Err(error.with_line(&format!("Its letter cannot be moved to the end of {topic}.")));
                    }
                    self.done.refusal.get_or_insert_with(|| error.message().to_owned());
                    self.done.refused += 1;
                }
            }
            rest = rest.get(count..).unwrap_or_default();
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
    ) -> Result<Offset, ServiceError> {
        // Only reading tells the letters of two queues apart.
        let discards = self.asked.discard && !is_shared(&self.caller.node.directory.image(), self.id, name);
        let broker = self.caller.as_broker();
        let group = redrive_group(self.id);
        let retry_budget = self.ask.retry_budget;
        let store = async |next| {
            retry_budget.read(async || set_starts(&broker, &group, &[(name, partition, next)]).await).await
        };
        if from < end && !self.step.is_over() {
            // No job is sent unless the progress can be stored.
            store(if discards { end } else { from }).await?;
            if discards {
                self.done.discarded = self.done.discarded + end - from;
                from = end;
            }
        }
        while from < end && !self.step.is_over() {
            let result = self.send_some(name, partition, &mut from, end).await;
            store(from).await?;
            result.map_err(|error| {
                let text = format!(
                    "The redrive has stopped at letter {from} of {name}-{partition}, and goes on there the next time. \
                     `millrace group reset-offsets GROUP --topic TOPIC --partition {partition} --shift-by 1` skips it."
                );
                let text = fill(&text, &[("GROUP", &group), ("TOPIC", name)]);
                ServiceError::new(error.status(), "REDRIVE_STOPPED", format!("{}\n  {text}", error.message()))
            })?;
        }
        Ok(from)
    }

    /// Handles the dead letters that are `left` in each partition of the topic `name`.
    async fn pass_all(&mut self, name: &str, left: Vec<(Offset, Offset)>) -> Result<(), ServiceError> {
        for (partition, (from, end)) in (0..).zip(left) {
            let bound = |ends: &Vec<i64>| ends.get(self.done.ends.len()).map_or(0, |asked| end.min(*asked));
            let end = self.asked.ends.as_ref().map_or(end, bound);
            let from = self.pass(name, partition, from, end).await?;
            self.done.remaining += (end - from).max(0);
            self.done.ends.push(end);
        }
        Ok(())
    }
}

fn fields(job: &OwnedRecord) -> RecordFields<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone> {
    RecordFields {
        key: job.key.as_deref(),
        value: job.value.as_deref(),
        headers: job.headers.iter().map(|(name, value)| (&**name, value.as_deref())),
    }
}

/// If `topic` is a restored copy of the one that a dead letter names: the time of the point, or 0 without one.
fn restored_at(topic: &Topic, dead_letter: &OwnedRecord) -> Option<i64> {
    let ids = dead_letter.about("topic.id")?;
    let source = topic.tiering.folder.as_ref()?.source.as_ref()?;
    let is_named = |folder: &str| topic_of_folder(folder).is_some_and(|id| ids.contains(&id.to_string()));
    source.history().find(|(folder, _)| is_named(folder)).map(|(_, at)| millrace_backup::taken_at(&at).unwrap_or(0))
}

fn permit(caller: &Caller, id: &str) -> Result<(), ServiceError> {
    caller.require(Operation::Read, ResourceType::Group, id)?;
    // The broker writes the progress in its own name, which must not reach the group of another owner.
    let image = caller.node.directory.image();
    let progress = redrive_group(id);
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
        let left = dead_letters(&caller, &id, &name).await?;
        let read = counts(&caller, &id).await?.unwrap_or_default();
        let leaders = &|name: &str, partition| leader(&caller, name, partition);
        let ask = LeaderClient {
            brokers: &CallerClient::new(&caller),
            leaders,
            retry_budget: RetryBudget::new(&caller, STEP_TIME_LIMIT + TIMEOUT),
        };
        let mut run = Run {
            caller: &caller,
            ask,
            id: &id,
            asked: &asked,
            read,
            step: RetryBudget::new(&caller, STEP_TIME_LIMIT),
            done: Redriven::default(),
        };
        let result = run.pass_all(&name, left).await;
        let Redriven { sent, discarded, lost, .. } = run.done;
        if result.is_ok() || sent + discarded + lost > 0 {
            caller.changed(format!("sent {sent} dead jobs of queue {id} again, and discarded {discarded}"));
        }
        // The next redrive begins behind these dead letters, so it will not report them.
        let before = format!("Before that, it has sent {sent} job(s), and skipped {lost} whose records are gone.");
        result.map_err(|error| if sent + lost > 0 { error.with_line(&before) } else { error })?;
        // A step of a longer redrive is no failure, since the next step may send jobs.
        let is_whole = asked.ends.is_none() && run.done.remaining == 0;
        match run.done.failure() {
            Some(text) if is_whole => Err(ServiceError::new(StatusCode::CONFLICT, "NO_JOB_SENT", text)),
            _ => Ok(run.done),
        }
    })
}

/// Lets the redrives of one broker take turns. That bounds their memory, and a double click sends nothing twice.
#[derive(Default)]
struct RedriveLock(Turns<1>, tokio::sync::Mutex<()>);
