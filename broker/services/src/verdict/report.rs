//! The facts about its own health that each broker tells the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_cluster::concern::Concern;
use millrace_cluster::{Directory, Leader};
use millrace_host::Pool;
use millrace_metadata::config::{
    DEFAULT_MIN_INSYNC_REPLICAS, Key, LOG_CLEANUP_POLICY, LOG_FLUSH_INTERVAL_MESSAGES, LOG_RETENTION_BYTES,
    LOG_RETENTION_MS, MESSAGE_MAX_BYTES,
};
use millrace_node::FrontState;
use millrace_node::tiers::TierTotals;
use millrace_node::tiers::apps::BackupState;
use millrace_replica::PartitionView;
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use super::holdings::Holdings;
use crate::caller::{Caller, Question};
use crate::error::ServiceError;
use crate::mirrors::Alarms;
use crate::questions::{from_json, to_json};

const KIND: &str = "health";

/// The verdict must not wait long for a slow broker.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The most unknown logs that a report names.
const LOGS_MAX: usize = 10;

/// A fault of a replica's disk, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Fault {
    Hung,
    Corrupt,
    Full,
    Failed,
}

/// The first corrupt records of a replica.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Corrupt {
    pub(super) offsets: Range<Offset>,
    /// Whether they keep a coordinator or the keys from being loaded.
    pub(super) refuses_load: bool,
}

/// The leader, its epoch and the in-sync replicas, by topic id and partition number.
type Leaders = BTreeMap<uuid::Uuid, BTreeMap<i32, (BrokerId, LeaderEpoch, Vec<BrokerId>)>>;

/// The state of one broker that only this broker knows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// The registered brokers with which it has no session.
    pub(super) unreachable: Vec<BrokerId>,
    /// The reason why its metadata log has stopped.
    pub(super) halt: Option<String>,
    /// The free bytes and the size of its disk.
    pub(super) disk: Option<(u64, u64)>,
    /// The sizes of its disk and its logs. An older release reports none.
    pub(super) holdings: Option<Holdings>,
    /// The bytes that its emergency reserve lacks.
    pub(super) reserve_missing: u64,
    /// The worst fault of each of its replicas that has one, by topic id and partition number.
    pub(super) faults: BTreeMap<uuid::Uuid, BTreeMap<i32, Fault>>,
    /// Its replicas with corrupt records, by topic id and partition number. An older release names none.
    pub(super) corrupt: BTreeMap<uuid::Uuid, BTreeMap<i32, Corrupt>>,
    /// The invariant that has stopped each of its replicas and witnesses, by topic id and partition number. They also
    /// have [`Fault::Failed`], since an older release reads only the faults.
    pub(super) violations: BTreeMap<uuid::Uuid, BTreeMap<i32, String>>,
    /// The number of its logs that the metadata neither list nor have deleted, and the first of their folders.
    pub(super) unknown_logs: (u64, Vec<String>),
    /// Its replicas and witnesses that open again by themselves, by topic id. They also have [`Fault::Failed`].
    pub(super) reopening: BTreeMap<uuid::Uuid, BTreeSet<i32>>,
    /// The cause for which the first of those is offline.
    pub(super) reopening_cause: String,
    /// Whether it cannot verify the remote store or upload to it, with the cause.
    #[serde(rename = "store_trouble")]
    pub(super) store_problem: Option<String>,
    /// The topic of each partition whose uploads are stalled, in order.
    pub(super) stalled: Vec<uuid::Uuid>,
    /// The reason why it cannot delete objects in the store.
    pub(super) purge_failure: Option<String>,
    /// The cause of a remote read that has failed lately.
    pub(super) read_failure: Option<String>,
    /// The reason why its backups keep failing.
    pub(super) backup_failure: Option<String>,
    /// The age in seconds of the newest restore point, if this broker takes them.
    pub(super) point_age: Option<u64>,
    pub(super) adoption: Alarms,
    /// The reason why its readiness probe fails.
    pub(super) not_ready: Option<String>,
    /// Its values of [`COMPARED`]. An older release reports none.
    pub(super) defaults: BTreeMap<String, String>,
    /// The milliseconds that its flushes take, if that is a second or more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) slow_flush: Option<u64>,
    /// The reason why it holds deletions back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_hold: Option<String>,
    /// The leaders that it reaches, and the asking broker does not.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) leaders: Leaders,
    /// The problems with its certificates, keys, pools and disk space.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) concerns: Vec<Concern>,
    /// The brokers with which its last TLS handshake has failed, and the reasons.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) tls_failures: Vec<(BrokerId, String)>,
}

/// The keys that topics inherit, and whose effect would otherwise depend on the broker that leads a partition.
const COMPARED: [&Key; 6] = [
    LOG_CLEANUP_POLICY.key,
    LOG_FLUSH_INTERVAL_MESSAGES.key,
    LOG_RETENTION_BYTES.key,
    LOG_RETENTION_MS.key,
    MESSAGE_MAX_BYTES.key,
    DEFAULT_MIN_INSYNC_REPLICAS.key,
];

impl Report {
    pub(super) fn leader(&self, at: TopicPartition) -> Option<Leader> {
        let (broker, epoch, in_sync) = self.leaders.get(&at.topic.0)?.get(&at.partition)?;
        Some(Leader { broker: *broker, epoch: *epoch, in_sync: in_sync.as_slice().into() })
    }

    pub(super) fn fault(&self, at: TopicPartition) -> Option<Fault> {
        self.faults.get(&at.topic.0)?.get(&at.partition).copied()
    }

    pub(super) fn corrupt(&self, at: TopicPartition) -> Option<&Corrupt> {
        self.corrupt.get(&at.topic.0)?.get(&at.partition)
    }

    pub(super) fn violation(&self, at: TopicPartition) -> Option<&String> {
        self.violations.get(&at.topic.0)?.get(&at.partition)
    }

    pub(super) fn is_reopening(&self, at: TopicPartition) -> bool {
        self.reopening.get(&at.topic.0).is_some_and(|partitions| partitions.contains(&at.partition))
    }

    fn of(front: &FrontState, now: Instant, adoption: Alarms) -> Self {
        let directory = &front.directory;
        let tiers = TierTotals::of(front, now);
        let backups = BackupState::of(&front.directory, now);
        let mut faults: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let mut corrupt: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let refused = front.logs.outlook().unwrap_or_default().refused;
        let fault = |view: &PartitionView| fault(view, refused.contains(&view.partition.topic));
        for view in directory.partitions_where(|view| fault(view).is_some()) {
            let at = view.partition;
            if let Some(offsets) = view.log.corrupt_offsets() {
                let found = Corrupt { offsets, refuses_load: view.refuses_load() };
                corrupt.entry(at.topic.0).or_default().insert(at.partition, found);
            }
            faults.entry(at.topic.0).or_default().extend(fault(&view).map(|fault| (at.partition, fault)));
        }
        let mut violations: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (at, violation) in directory.observed().violations() {
            faults.entry(at.topic.0).or_default().insert(at.partition, Fault::Failed);
            violations.entry(at.topic.0).or_default().insert(at.partition, violation.invariant.formula().to_owned());
        }
        let unknown = directory.observed().unknown_logs();
        let mut reopening = BTreeMap::<_, BTreeSet<_>>::new();
        let mut reopening_cause = None;
        for (at, failure) in directory.observed().failures() {
            faults.entry(at.topic.0).or_default().insert(at.partition, Fault::Failed);
            if failure.is_passing() {
                reopening.entry(at.topic.0).or_default().insert(at.partition);
                reopening_cause.get_or_insert_with(|| failure.to_string());
            }
        }
        Self {
            unreachable: unreachable(directory),
            halt: directory.observed().halt().map(|why| why.to_string()),
            disk: directory.space().free().zip(directory.space().total()),
            holdings: Holdings::of(directory),
            reserve_missing: directory.space().emergency_missing(),
            faults,
            corrupt,
            violations,
            unknown_logs: (unknown.len() as u64, unknown.iter().take(LOGS_MAX).map(ToString::to_string).collect()),
            reopening,
            reopening_cause: reopening_cause.unwrap_or_default(),
            store_problem: tiers.problem,
            stalled: tiers.stalled.iter().map(|at| at.topic.0).collect(),
            purge_failure: tiers.purge_failure,
            read_failure: tiers.read_failure,
            backup_failure: backups.failure,
            point_age: if backups.points.exists { backups.points.age(now).map(|age| age.as_secs()) } else { None },
            adoption,
            not_ready: None,
            concerns: Vec::new(),
            tls_failures: directory.observed().tls_failures(),
            clock_hold: directory.clock().last_hold().map(|hold| hold.to_string()),
            leaders: Leaders::new(),
            slow_flush: None,
            defaults: COMPARED
                .iter()
                .map(|key| (key.name.to_owned(), directory.image().layers().broker_value(key).unwrap_or_default()))
                .collect(),
        }
    }
}

fn unreachable(directory: &Directory) -> Vec<BrokerId> {
    directory.image().brokers().keys().copied().filter(|id| !directory.is_reachable(*id)).collect()
}

/// Returns the partitions whose leader is reachable, and one of `brokers`.
pub(super) fn led_by(directory: &Directory, brokers: &[BrokerId]) -> Leaders {
    let image = directory.image();
    let mut leaders = Leaders::new();
    if !brokers.iter().any(|id| directory.is_reachable(*id)) {
        return leaders;
    }
    for topic in image.topics() {
        for number in 0..topic.partition_count() {
            let leader = directory.leader(&TopicPartition::new(topic.id, number));
            if let Some(Leader { broker, epoch, in_sync }) = leader.filter(|one| brokers.contains(&one.broker)) {
                leaders.entry(topic.id.0).or_default().insert(number, (broker, epoch, in_sync.to_vec()));
            }
        }
    }
    leaders
}

fn fault(view: &PartitionView, is_refused: bool) -> Option<Fault> {
    let faults = [
        (view.readable_end() != Offset::MAX, Fault::Failed),
        (view.is_full() || is_refused, Fault::Full),
        (view.log.is_corrupt(), Fault::Corrupt),
        (view.is_hung(), Fault::Hung),
    ];
    faults.into_iter().find_map(|(has, fault)| has.then_some(fault))
}

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    vec![Question::describing(KIND, answer)]
}

/// The body lists the brokers that the asking broker does not reach. An older release sends none, and ignores it.
async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    caller.require_on_cluster(Operation::Describe)?;
    let idle = crate::groups::idle_concern(&caller).await;
    let host = caller.host.clone();
    let now = caller.host.instant();
    let own = move || {
        let of_heartbeats = caller.node.directory.vitals().flush_time();
        let flush_time = caller.host.single_broker_flush_time().unwrap_or(of_heartbeats);
        let space = caller.node.directory.space();
        let room = || super::room::concern(&caller.node.logs.outlook()?, space.free()?, space.total()?);
        let topics = crate::full_topics::concerns(&caller.node.directory);
        to_json(&Report {
            slow_flush: u64::try_from(flush_time.as_millis()).ok().filter(|ms| *ms >= 1_000),
            not_ready: caller.host.why_not_ready(),
            concerns: caller.host.concerns().into_iter().chain(idle).chain(topics).chain(room()).collect(),
            leaders: led_by(&caller.node.directory, &from_json::<Vec<BrokerId>>(&body).unwrap_or_default()),
            ..Report::of(&caller.node, now, caller.mirror_alarms())
        })
    };
    host.work(Pool::Blocking, own).await
}

/// Asks all brokers. One that is down, slow or of an old release is left out.
pub(super) async fn gather(broker: &Caller) -> BTreeMap<BrokerId, Report> {
    let image = broker.node.directory.image();
    let body = to_json(&unreachable(&broker.node.directory));
    let ask = async |id: BrokerId| {
        let answer = broker.question_within(id, KIND, body.clone(), TIMEOUT).await.ok()?;
        Some((id, from_json::<Report>(&answer).ok()?))
    };
    join_all(image.brokers().keys().map(|id| ask(*id))).await.into_iter().flatten().collect()
}
