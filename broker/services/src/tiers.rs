//! Asks the brokers of a tiered topic where its records are, and why uploads wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_node::tiers::{Uploads, read_failure};
use millrace_tier::point::OPEN_TRANSACTION;
use millrace_tier::{EMPTY_LOG, HELD_BESIDE_ORIGINAL, HELD_FOR_WATCH, LOST_LOG, NO_STORE};
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{BrokerId, LeaderEpoch};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::{Caller, Question};
use crate::error::ServiceError;
use crate::questions::{from_json, to_json};

const KIND: &str = "tiers";

/// The advice for a problem with the store. Brokers and restore points report its `cause` as text.
pub(crate) fn advice(cause: &str) -> &'static str {
    if cause.contains(EMPTY_LOG) {
        "Stop the topic's clients, and run `millrace backup create --accept-loss` and then `millrace topic restore \
         TOPIC --replace --before now --accept-loss`. To give the records up, delete the topic."
    } else if cause.contains(LOST_LOG) {
        "Run `millrace topic restore TOPIC --point POINT --as NAME` with a point from before the loss, before it \
         expires. Once those points are gone, `millrace remote clean URL` deletes the records and ends this report."
    } else if cause.contains(NO_STORE) {
        "Restore points lack the partitions that this broker leads. Stop all brokers, copy the present store to a \
         place that they share, and start them with its remote.store.url. Or end all uploads: run `millrace cluster \
         config --set remote.backup.all.enable=false`, and for each tiered topic `millrace topic alter TOPIC --set \
         remote.storage.enable=false --set remote.log.delete.on.disable=true`, which deletes the records that are only \
         in the store. A restore point may have tiered the key-value stores and _schemas; these keep all records."
    } else if cause.contains(HELD_BESIDE_ORIGINAL) {
        "Stop this copy. If it must replace its original, stop the original and restart the copy."
    } else if cause.contains(HELD_FOR_WATCH) {
        "Wait about a minute. Uploads then begin by themselves."
    } else if cause.contains("store is slow or") {
        "Look for an old transaction with `millrace transaction list`, and check the store with `millrace remote check URL`."
    } else if cause.contains(OPEN_TRANSACTION) {
        "`millrace transaction list` names the transaction. The first point after its end has the partition again."
    } else {
        "Check the store with `millrace remote check URL`. The brokers try again by themselves."
    }
}

const TIMEOUT: Duration = Duration::from_secs(2);

/// The two tiers of a partition, according to its leader. Uploaded records that are still on the disk count in both.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct PartitionTiers {
    /// The first offset on the leader's disk.
    pub local_start_offset: i64,
    /// The offset after the last uploaded record; `null` if the store has none.
    pub tiered_offset: Option<i64>,
    /// The bytes on the leader's disk.
    pub local_bytes: u64,
    /// The bytes in the remote store; `null` until the leader has read its manifest.
    pub remote_bytes: Option<u64>,
    /// The bytes of the sealed segments that wait for their upload.
    pub upload_lag_bytes: u64,
    /// How long the oldest of them has waited.
    pub upload_lag_seconds: u64,
    /// The objects that the last sweep has left, since they may have records that the log lacks.
    #[serde(default)]
    pub unexplained_objects: u64,
    /// Why the uploads are stalled; `null` if they are not.
    #[serde(rename = "trouble")]
    pub problem: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Answer {
    led: Vec<(LeaderEpoch, i32, PartitionTiers)>,
    notes: Vec<String>,
}

/// The tiers of a topic.
#[derive(Debug, Default)]
pub(crate) struct TopicTiers {
    /// The partitions whose leaders have answered.
    pub(crate) partitions: BTreeMap<i32, PartitionTiers>,
    /// A sentence for each broker that doubts its store, or has failed to read from it.
    pub(crate) notes: Vec<String>,
}

/// Asks nobody unless the topic `name` is tiered. A broker that is down or slow is left out.
pub(crate) async fn gather(caller: &Caller, name: &str) -> TopicTiers {
    let image = caller.node.directory.image();
    let assignments = image.topic(name).filter(|topic| topic.is_tiered()).map(|topic| &topic.partitions);
    let brokers: BTreeSet<BrokerId> = assignments.into_iter().flatten().flat_map(|one| one.involved()).collect();
    let ask = async |id| from_json::<Answer>(&caller.question_within(id, KIND, to_json(&name), TIMEOUT).await?);
    let mut all = Answer::default();
    for answer in join_all(brokers.into_iter().map(&ask)).await.into_iter().flatten() {
        all.led.extend(answer.led);
        all.notes.extend(answer.notes);
    }
    // A deposed leader may answer too. The last entry of a partition wins.
    all.led.sort_by_key(|(epoch, ..)| *epoch);
    TopicTiers { partitions: all.led.into_iter().map(|(_, number, tiers)| (number, tiers)).collect(), notes: all.notes }
}

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    vec![Question::describing(KIND, answer)]
}

async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    let name: String = from_json(&body)?;
    caller.require(Operation::Describe, ResourceType::Topic, &name)?;
    Ok(to_json(&own(&caller, &name).unwrap_or_default()))
}

/// Hides a cause from all but operators. It can name files, other topics, a store or a source, and their users.
pub(crate) fn shown(caller: &Caller, cause: String) -> String {
    let is_operator = caller.may(Operation::Describe, ResourceType::Cluster, CLUSTER);
    if is_operator { cause } else { "the cause is shown with DESCRIBE on the cluster".to_owned() }
}

fn own(caller: &Caller, name: &str) -> Option<Answer> {
    let node = &caller.node;
    let now = caller.host.instant();
    let image = node.directory.image();
    let me = node.settings.broker_id;
    let topic = image.topic(name).filter(|topic| topic.partitions_on(me).next().is_some())?;
    let settings = topic.settings.tier.as_ref()?;
    let shown = |cause| shown(caller, cause);
    let led = topic.partitions_on(me).filter_map(|at| {
        let view = node.directory.partition(&at)?;
        let uploads = Uploads::of(&view, now)?;
        let tiered = view.log.tiered().offset_in(settings.folder);
        let tiers = PartitionTiers {
            local_start_offset: view.log.local_start(),
            tiered_offset: (tiered > view.log.log_start()).then_some(tiered),
            local_bytes: view.log.size_bytes(),
            remote_bytes: uploads.remote_bytes,
            upload_lag_bytes: uploads.lag_bytes,
            upload_lag_seconds: uploads.lag.as_secs(),
            unexplained_objects: uploads.unexplained,
            problem: uploads.problem.map(shown),
        };
        Some((view.leader_epoch()?, at.partition, tiers))
    });
    let notes = [
        ("keeps all segments on its disk", node.directory.store().doubt()),
        ("has lately failed to read remote records, of this topic or another", read_failure(&node.remote, now)),
    ];
    let notes = notes.into_iter().filter_map(|(fact, cause)| Some(format!("Broker {me} {fact}: {}.", shown(cause?))));
    Some(Answer { led: led.collect(), notes: notes.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_transaction_is_no_fault_of_the_store() {
        let said = advice(&format!("partition 0 of t: {OPEN_TRANSACTION} (and 2 more)"));
        assert!(said.contains("transaction list") && !said.contains("remote check"));
        assert!(advice("the store cannot be read").contains("remote check"));
    }
}
