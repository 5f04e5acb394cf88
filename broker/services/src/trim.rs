//! Deletes the oldest records of a topic.

use std::collections::BTreeMap;

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_host::LATEST;
use millrace_metadata::kinds;
use millrace_metadata::stakes::{self, Place};
use millrace_types::{BrokerId, ErrorCode, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::caller::Caller;
use crate::codec::topic_name;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::offsets::{Partitions, offsets};
use crate::position::Target;

/// How long a leader waits for its followers to delete.
const TIMEOUT_MS: i32 = 10_000;
/// The offset by which DeleteRecords names the end.
const HIGH_WATERMARK: Offset = -1;

/// The records to delete.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub struct Trim {
    /// `end`, an offset such as `1000`, or a time such as `-2h` or `2026-01-31`.
    before: String,
    /// By default all partitions. An offset needs one, unless the topic has no other.
    partition: Option<i32>,
}

/// A partition after a deletion.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Trimmed {
    /// The partition.
    pub partition: i32,
    /// Its first offset.
    pub log_start_offset: i64,
}

/// Deletes records. Nothing is deleted unless all partitions have a leader, and a time is found in all of them.
pub fn delete_records(caller: Caller, name: String, trim: Trim) -> Reply<'static, Vec<Trimmed>> {
    Box::pin(async move {
        // The response of DeleteRecords has no message that could name the reason.
        let image = caller.node.directory.image();
        let deletion = kinds::Request::DeleteRecords { passes_corruption: false };
        let refusal = image.topic(&name).and_then(|topic| kinds::check(&image, topic, deletion).err());
        let topic = image.topic(&name).filter(|topic| topic.settings.allows_trimming());
        let has_jobs =
            topic.is_some_and(|topic| !stakes::of_deletion(&image, topic, Place::Topic(topic.id)).is_empty());
        let has_locks = topic.is_some_and(|topic| topic.settings.conditional_bytes.is_some_and(|bytes| bytes > 0));
        let mut done = Vec::new();
        for (leader, partitions) in plan(&caller, &name, &trim).await? {
            let topic = DeleteRecordsTopic::default().with_name(topic_name(&name)).with_partitions(partitions);
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
            let response = caller.ask(leader, &request, 2).await?;
            for one in response.topics.into_iter().flat_map(|topic| topic.partitions) {
                let partition = one.partition_index;
                let code = ErrorCode::from_code(one.error_code);
                let why = match (code, &refusal) {
                    (_, Some(refusal)) if refusal.code == code => refusal.message.trim_end_matches('.'),
                    (ErrorCode::PolicyViolation, None) if has_jobs => {
                        "the records include unfinished or dead jobs of a queue; to force their deletion, first set \
                         queue.guard.enable=false for the topic"
                    }
                    (ErrorCode::PolicyViolation, None) if has_locks => {
                        "the records may include that of a held lock, as any may if the keys exceed their memory \
                         limit; to give up the locks, first set conditional.append.max.bytes=0 for the topic"
                    }
                    (ErrorCode::PolicyViolation, None) => {
                        "the leader refuses, although this broker's metadata allow the deletion, so try again"
                    }
                    _ => code.message(),
                };
                let failed = format!("{name}-{partition}: {why}; other partitions may have deleted their records");
                ServiceError::check(one.error_code, Some(&failed))?;
                caller
                    .changed(format!("deleted the records of {name}-{partition} before offset {}", one.low_watermark));
                done.push(Trimmed { partition, log_start_offset: one.low_watermark });
            }
        }
        done.sort_by_key(|one| one.partition);
        Ok(done)
    })
}

/// Returns the new start of each partition, by leader.
async fn plan(
    caller: &Caller,
    name: &str,
    trim: &Trim,
) -> Result<BTreeMap<BrokerId, Vec<DeleteRecordsPartition>>, ServiceError> {
    let missing = |text| ServiceError::missing(ErrorCode::UnknownTopicOrPartition, text);
    let image = caller.node.directory.image();
    let topic = image.topic(name).ok_or_else(|| missing(format!("there is no topic {name}")))?;
    let numbers = match trim.partition {
        Some(number) if topic.assignment(number).is_none() => {
            return Err(missing(format!("{name} has no partition {number}")));
        }
        Some(number) => vec![number],
        None => (0..topic.partition_count()).collect(),
    };
    let target = match Target::parse(&trim.before, caller.host.now().wall) {
        Ok(Target::Offset(_)) if numbers.len() > 1 => Err("each partition has its own offsets, so name the partition"),
        Ok(target @ (Target::Offset(_) | Target::Time(_) | Target::Latest)) => Ok(target),
        Ok(_) => Err("`before` takes end, an offset such as 1000, or a past time such as -2h or 2026-01-31"),
        Err(reason) => return Err(ServiceError::bad(&format!("`before` takes end, an offset, or a time: {reason}"))),
    };
    let target = target.map_err(|why| ServiceError::bad(&why))?;
    let wanted = Partitions::from([(name.to_owned(), numbers.clone())]);
    // The ends come first. Records that arrive after the search by time must stay.
    let ends = offsets(caller, &wanted, LATEST).await;
    let found = if let Target::Time(time) = target { offsets(caller, &wanted, time).await } else { ends.clone() };
    let mut plan: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    for number in numbers {
        let key = (name.to_owned(), number);
        let leader = caller.node.directory.leader(&TopicPartition::new(topic.id, number));
        let offset: Option<Offset> = match (target, ends.get(&key).zip(found.get(&key))) {
            (Target::Offset(offset), Some((end, _))) if offset > *end => {
                let text = format!("{name}-{number} ends at offset {end}, so nothing was deleted");
                return Err(ServiceError::bad(&text));
            }
            (_, Some((end, found))) => Some(target.offset(0..=*end, None, *found)),
            // A new leader tells no end while its followers lack the room to catch up, but it deletes (rule H8).
            (Target::Offset(offset), None) => Some(offset.max(0)),
            (Target::Latest, None) => Some(HIGH_WATERMARK),
            (_, None) => None,
        };
        let Some((offset, leader)) = offset.zip(leader) else {
            let text = format!("{name}-{number} has no leader that answers, so nothing was deleted");
            return Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text));
        };
        plan.entry(leader.broker)
            .or_default()
            .push(DeleteRecordsPartition::default().with_partition_index(number).with_offset(offset));
    }
    Ok(plan)
}
