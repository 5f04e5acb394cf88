//! The state of the cluster on one page: brokers, acceptors, feature level and operations.
//!
//! The response needs only local state, so it is available even while no majority is reachable. Other brokers add the
//! bytes on their disks if they answer in time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use millrace_cluster::{Directory, GossipedLoad, Liveness};
use millrace_metadata::membership::OperationKind;
use millrace_metadata::{Acceptor, Image, PeerAddress, outdated_brokers, short_topics};
use millrace_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::broker_details::{Stats, stats_within};
use crate::caller::Caller;
use crate::degraded;
use crate::history;
use crate::operation::Operation;

/// How long a stalled broker can delay the status.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The state of the cluster, as one broker sees it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster id.
    pub cluster_id: String,
    /// The broker that sent this response.
    pub broker_id: i32,
    /// The number of metadata entries that this broker has applied.
    pub(crate) metadata_epoch: u64,
    /// Whether the cluster serves clients. A new cluster does so once a majority of its founding brokers has joined.
    pub open: bool,
    /// The finalized feature level.
    pub feature_level: u16,
    /// Whether the cluster uses all features of this broker's release.
    pub finalized: bool,
    /// The brokers that keep the upgrade from being finalized.
    pub outdated_brokers: Vec<i32>,
    /// The brokers that vote on changes of topics, settings and brokers.
    pub acceptors: Vec<i32>,
    /// Whether this broker reaches a majority of the acceptors.
    pub majority_reachable: bool,
    /// The brokers, by id.
    pub brokers: Vec<BrokerStatus>,
    /// The operations in progress.
    pub operations: Vec<Operation>,
    /// The operations that have recently ended, oldest first.
    pub ended_operations: Vec<Operation>,
    /// A sentence for each condition that needs an operator: a stopped metadata log, an internal topic with too few
    /// replicas, a broker on which moves wait for disk space, and a reachable broker whose gossip is lost.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The state of one broker.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BrokerStatus {
    /// The broker id.
    pub id: i32,
    /// Its address for clients; `null` until it registers.
    pub address: Option<String>,
    /// Its address for other brokers, if the metadata log has it.
    pub peer_address: Option<String>,
    /// Its rack.
    pub rack: Option<String>,
    /// `data` or `witness`; `null` until it registers.
    pub role: Option<String>,
    /// `active`, `joining`, `draining`, `leaving` or `lost`.
    pub state: String,
    /// `disk`, `link`, `clock` or `clients` while it works much worse than its peers. The health has the figure.
    pub degraded: Option<String>,
    /// Whether it hands its leaderships over, because it is degraded or has only just recovered.
    #[serde(default)]
    pub drained: bool,
    /// The time without symptoms after which that drain ends by itself.
    #[serde(default)]
    pub drain_seconds_left: Option<u32>,
    /// Whether the responding broker has a session with this broker. True for the responding broker itself.
    pub reachable: bool,
    /// The broker's liveness according to gossip, which also probes it through other brokers: `alive`, `suspect` or
    /// `down`. `null` if gossip does not know the broker.
    pub gossip: Option<String>,
    /// The load that the broker last reported through gossip. It is out of date if `gossip` is `suspect` or `down`. A
    /// broker without gossip reports only its own.
    pub load: Option<BrokerLoad>,
    /// The bytes of the records in its logs; `null` if it does not answer. Unlike `load`, this needs no gossip.
    #[serde(default)]
    pub disk_record_bytes: Option<u64>,
    /// The bytes of all files in its data directory; `null` if it does not answer.
    #[serde(default)]
    pub disk_used_bytes: Option<u64>,
    /// Whether it is an acceptor, that is, votes on metadata changes.
    pub(crate) acceptor: bool,
    /// The highest feature level that it supported when it last registered; `null` until it registers.
    pub(crate) feature_level: Option<u16>,
    /// The number of its replicas, including those that are being added or removed.
    pub replicas: u64,
    /// The number of partitions for which it is a witness: it votes, but stores no records.
    pub witnesses: u64,
    /// The partitions of which it has set committed records aside, as `topic-number`.
    #[serde(default)]
    pub set_aside: Vec<String>,
    /// The number of partitions that it leads.
    pub leaderships: u64,
}

/// The figures that a broker gossips about itself.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BrokerLoad {
    /// The number of metadata entries that it has applied.
    pub(crate) metadata_epoch: u64,
    /// The bytes in its logs.
    pub stored_bytes: u64,
    /// The bytes per second that are appended to its logs.
    pub bytes_per_second: u64,
}

/// How many replicas, witnesses (voters without records) and leaderships one broker has.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    replicas: u64,
    witnesses: u64,
    leaderships: u64,
}

/// The brokers, the acceptors, the feature level and the operations.
pub fn cluster_status(caller: Caller) -> LocalBoxFuture<'static, ClusterStatus> {
    Box::pin(async move {
        let directory = &caller.node.directory;
        let stats = gather_stats(&caller).await;
        let image = directory.image();
        let membership = image.membership();
        let acceptors = image.acceptors();
        let outdated = if image.has_upgrade_to_finalize() { outdated_brokers(&image) } else { Vec::new() };
        let counts = counts(&image, directory);
        // Also list the peers that this broker is connected to or is dialing. A broker from the cluster file is dialed
        // even before it appears in the metadata log.
        let dialed = caller.host.sessions().into_iter().map(|(id, _)| id);
        let dialed = dialed.filter(|id| *id != caller.me() && !membership.has_removed_id(*id));
        let named = image.brokers().keys().chain(membership.admitted.keys()).copied();
        let ids: BTreeSet<BrokerId> = named.chain(acceptors.iter().map(|one| one.broker)).chain(dialed).collect();
        let describe = |id: BrokerId| BrokerStatus {
            disk_record_bytes: stats.get(&id).and_then(|stats| stats.disk_record_bytes),
            disk_used_bytes: stats.get(&id).and_then(|stats| stats.disk_used_bytes),
            ..broker(&caller, &image, id, counts.get(&id).copied().unwrap_or_default())
        };
        ClusterStatus {
            cluster_id: image.cluster_id().to_owned(),
            broker_id: caller.node.settings.broker_id.0,
            metadata_epoch: image.epoch(),
            open: membership.is_open(),
            feature_level: membership.feature_level,
            finalized: !image.has_upgrade_to_finalize(),
            outdated_brokers: outdated.into_iter().map(|id| id.0).collect(),
            acceptors: acceptors.iter().map(|acceptor| acceptor.broker.0).collect(),
            majority_reachable: has_majority(&caller, &image),
            brokers: ids.into_iter().map(describe).collect(),
            operations: Operation::running(&image, directory).collect(),
            ended_operations: Operation::ended(&image).collect(),
            warnings: warnings(&image, directory),
        }
    })
}

async fn gather_stats(caller: &Caller) -> BTreeMap<BrokerId, Stats> {
    let directory = &caller.node.directory;
    let image = directory.image();
    let ask = async |id: BrokerId| (id, stats_within(caller, id, TIMEOUT).await);
    let reachable = image.brokers().keys().copied().filter(|id| directory.is_reachable(*id));
    join_all(reachable.map(ask)).await.into_iter().collect()
}

fn warnings(image: &Image, directory: &Directory) -> Vec<String> {
    let halt = directory.observed().halt().map(|why| format!("The metadata log of this broker has stopped: {why}."));
    let short = short_topics(image).into_iter().map(|short| short.to_string());
    let waiting = image.brokers().keys().filter_map(|id| directory.waiting_copies(*id));
    let is_lost = |id| directory.observed().gossip(id).is_some_and(|gossip| gossip.liveness == Liveness::Down);
    let lost = image.brokers().keys().filter(|id| directory.is_reachable(**id) && is_lost(**id)).map(|id| {
        format!("No gossip of broker {id} arrives, so its size and rate are not current. Allow UDP on the peer ports.")
    });
    halt.into_iter().chain(short).chain(waiting).chain(lost).collect()
}

/// Whether this broker reaches a majority of the acceptors (the voters of the metadata log). An acceptor whose broker
/// now runs on a different data directory does not count.
pub(super) fn has_majority(caller: &Caller, image: &Image) -> bool {
    let sessions = caller.host.sessions().into_iter();
    let reachable = sessions.filter_map(|(broker, directory)| Some(Acceptor { broker, directory: directory? }));
    2 * reachable.filter(|one| image.acceptors().contains(one)).count() > image.acceptors().len()
}

fn counts(image: &Image, directory: &Directory) -> BTreeMap<BrokerId, Counts> {
    let mut counts: BTreeMap<BrokerId, Counts> = BTreeMap::new();
    for topic in image.topics() {
        for (number, assignment) in (0..).zip(&topic.partitions) {
            for id in assignment.involved().collect::<BTreeSet<_>>() {
                let count = counts.entry(id).or_default();
                *(if assignment.has_replica(id) { &mut count.replicas } else { &mut count.witnesses }) += 1;
            }
            if let Some(leader) = directory.leader(&TopicPartition::new(topic.id, number)) {
                counts.entry(leader.broker).or_default().leaderships += 1;
            }
        }
    }
    counts
}

/// The load of the broker `id`, if it is this one. A single broker has no peer port, and so no gossip.
fn own_load(caller: &Caller, image: &Image, id: BrokerId) -> Option<BrokerLoad> {
    if id != caller.me() {
        return None;
    }
    let rate = history::own_write_rate(caller)?;
    let (stored_bytes, _) = caller.node.directory.stored_bytes();
    Some(BrokerLoad { metadata_epoch: image.epoch(), stored_bytes, bytes_per_second: rate as u64 })
}

fn broker(caller: &Caller, image: &Image, id: BrokerId, counts: Counts) -> BrokerStatus {
    let directory = &caller.node.directory;
    let membership = image.membership();
    let registered = image.broker(id);
    let admission = membership.admitted.get(&id);
    let endpoint = registered.and_then(|one| one.endpoint(&caller.options.internal_listener));
    // The console shows this address in a browser on the container's host.
    let is_published = caller.node.settings.advertises_localhost() && image.brokers().len() == 1;
    let host = |name: &str| String::from(if is_published { "localhost" } else { name });
    let peer = admission.map(|one| &one.peer).or_else(|| registered?.peer.as_ref());
    let gossip = directory.observed().gossip(id);
    let verdict = degraded::verdicts(directory).into_iter().find(|one| one.broker == id);
    let state = match membership.operation_of(id).map(|operation| operation.kind) {
        Some(OperationKind::Drain { .. }) => "draining",
        Some(OperationKind::Heal { .. }) => "lost",
        Some(_) => "leaving",
        None if registered.is_none() || admission.is_some() => "joining",
        None => "active",
    };
    let liveness = gossip.map(|gossip| match gossip.liveness {
        Liveness::Alive => "alive",
        Liveness::Suspect => "suspect",
        Liveness::Down => "down",
    });
    let load = |GossipedLoad { metadata_epoch, stored_bytes, bytes_per_second, .. }| BrokerLoad {
        metadata_epoch,
        stored_bytes,
        bytes_per_second,
    };
    let name = |at: TopicPartition| match image.topic_by_id(at.topic) {
        Some(topic) => format!("{}-{}", topic.name, at.partition),
        None => at.to_string(),
    };
    BrokerStatus {
        id: id.0,
        address: endpoint.map(|one| PeerAddress { host: host(&one.host), port: one.port }.to_string()),
        peer_address: peer.map(ToString::to_string),
        rack: registered.and_then(|one| one.rack.clone()),
        role: registered.map(|one| if one.holds_data() { "data" } else { "witness" }.to_owned()),
        state: state.to_owned(),
        degraded: verdict.filter(|one| !one.is_over).map(|one| one.symptom.cause().to_owned()),
        drained: verdict.is_some_and(|one| one.is_drained),
        drain_seconds_left: verdict.filter(|one| one.is_drained).and_then(|one| one.quiet_seconds),
        reachable: directory.is_reachable(id),
        gossip: liveness.map(str::to_owned),
        load: gossip.map_or_else(|| own_load(caller, image, id), |gossip| gossip.load.map(load)),
        disk_record_bytes: None,
        disk_used_bytes: None,
        acceptor: image.acceptors().iter().any(|acceptor| acceptor.broker == id),
        feature_level: registered.map(|one| one.feature_level),
        replicas: counts.replicas,
        witnesses: counts.witnesses,
        set_aside: directory.observed().set_aside(id).into_iter().map(name).collect(),
        leaderships: counts.leaderships,
    }
}
