//! Checks that a log still has the records which a group had read at a restore point.
//!
//! A forced recovery, or a start on old directories, uses offsets again. Two logs that have a record of the same epoch
//! and nonce at one offset are equal up to it (rule R24), so one comparison for each partition is enough.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_backup::{Backup, Error};
use millrace_metadata::membership::Feature;
use millrace_services::caller::{Caller, Question};
use millrace_services::error::{ServiceError, StatusCode};
use millrace_services::questions::{from_json, to_json};
use millrace_tier::{EpochMark, Failure, Manifest, Name, PartitionPath, Request, Response};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use super::broker::refusal;

const KIND: &str = "continuity";
/// The most partitions that are checked at a time.
const MAX_IN_FLIGHT: usize = 8;

/// See [`millrace_backup::SavedGroup::offsets`].
type SavedOffset = (String, i32, Offset, String);

/// A record of a point.
#[derive(Debug, Serialize, Deserialize)]
struct SavedRecord {
    topic: String,
    partition: i32,
    offset: Offset,
    epoch: LeaderEpoch,
    nonce: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Continuity {
    Kept,
    Lost,
    Unknown,
}

/// Refuses `offsets` that may skip newer records. Returns the topics for which that cannot be told.
pub(super) async fn check(
    caller: &Caller,
    point: &Backup,
    offsets: &[SavedOffset],
    is_share: bool,
) -> Result<Vec<String>, ServiceError> {
    let mut unchecked = BTreeSet::new();
    for some in offsets.chunks(MAX_IN_FLIGHT) {
        let found = join_all(some.iter().map(|one| compare(caller, point, one, is_share))).await;
        for ((topic, partition, ..), continuity) in some.iter().zip(found) {
            let continuity = continuity?;
            if continuity == Continuity::Lost {
                return Err(refusal(Error::Refused(format!(
                    "partition {partition} of {topic} has lost records of this point, so these offsets may skip its new records. Choose another point"
                ))));
            }
            unchecked.extend((continuity == Continuity::Unknown).then(|| topic.clone()));
        }
    }
    Ok(unchecked.into_iter().collect())
}

async fn compare(
    caller: &Caller,
    point: &Backup,
    one: &SavedOffset,
    is_share: bool,
) -> Result<Continuity, ServiceError> {
    let topic = &one.0;
    let partition = one.1;
    let position = one.2;
    let folder = point.topics.iter().find(|saved| saved.name == *topic).and_then(|saved| saved.folder.as_ref());
    let saved = folder.and_then(|folder| point.ends.get(folder)?.get(&partition));
    let end = saved.map_or(0, |saved| saved.end);
    // A share group also has finished records above its start offset.
    let read = if is_share { end } else { position.min(end) };
    let best = if position <= end { Continuity::Kept } else { Continuity::Unknown };
    let Some((folder, saved)) = folder.zip(saved).filter(|_| read > 0) else { return Ok(best) };
    let name = Name { epoch: saved.manifest.0, counter: saved.manifest.1 };
    let epochs = saved_epochs(caller, PartitionPath::new(folder, partition).manifest(name)).await?;
    let Some(mark) = epochs.iter().rfind(|mark| mark.start < read) else { return Ok(Continuity::Unknown) };
    let record =
        SavedRecord { topic: topic.clone(), partition, offset: read - 1, epoch: mark.epoch, nonce: mark.nonce };
    let leader = locate(caller, &record).and_then(|at| caller.node.directory.leader(&at));
    match caller.question(leader.ok_or_else(|| unled(&record))?.broker, KIND, to_json(&record)).await {
        Ok(body) => from_json::<Continuity>(&body).map(|found| if found == Continuity::Kept { best } else { found }),
        // A leader of an earlier release does not know the question.
        Err(_) if !caller.node.directory.image().membership().supports(Feature::Undo) => Ok(Continuity::Unknown),
        Err(error) => Err(error),
    }
}

/// The epochs in the manifest at `path`, or none if it is gone or corrupt.
async fn saved_epochs(caller: &Caller, path: String) -> Result<Vec<EpochMark>, ServiceError> {
    let outcome = caller.host.store(Request::Get(path, None)).await;
    match outcome {
        Ok(Response::Bytes(bytes)) => Ok(Manifest::decode(&bytes).unwrap_or_default().epochs),
        Err(error) if error.failure != Failure::NotFound => Err(refusal(Error::Store(error))),
        _ => Ok(Vec::new()),
    }
}

fn locate(caller: &Caller, record: &SavedRecord) -> Option<TopicPartition> {
    caller.node.directory.image().topic(&record.topic).map(|topic| TopicPartition::new(topic.id, record.partition))
}

fn unled(record: &SavedRecord) -> ServiceError {
    let message = format!("partition {} of {} has no leader", record.partition, record.topic);
    ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", message)
}

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    vec![Question::describing(KIND, answer)]
}

async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    let record: SavedRecord = from_json(&body)?;
    caller.require(Operation::Describe, ResourceType::Topic, &record.topic)?;
    let view = locate(&caller, &record).and_then(|at| caller.node.directory.partition(&at));
    let view = view.filter(|view| view.leader_epoch().is_some()).ok_or_else(|| unled(&record))?;
    let own = view.place(record.offset);
    let is_same = own.epoch == record.epoch && (own.nonce == record.nonce || own.nonce == 0 || record.nonce == 0);
    let continuity = if record.offset < view.log.log_start() || (is_same && record.offset < view.log.log_end()) {
        Continuity::Kept
    } else if record.offset < view.log.log_end() && view.log.epoch_at(record.offset).is_none() {
        // A log whose write-ahead log was rebuilt knows no epoch below its segments (rule W10).
        Continuity::Unknown
    } else {
        Continuity::Lost
    };
    Ok(to_json(&continuity))
}
