//! All parts of the shared state, and the questions that need several of them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_cluster::concern::Concern;
use millrace_metadata::config::{ADOPT_CLIENT_PROPERTIES, Share};
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_types::{BrokerId, DirectoryId};
use tokio::sync::watch;

use super::arbiters::ArbiterState;
use super::clients::ClientState;
use super::life::LifeState;
use super::peers::PeerState;
use super::storage::StorageState;
use super::workers::WorkerState;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::config::Members;
use crate::election_log::ReplicationLogger;
use crate::flush_watch::FlushWatch;
use crate::metrics::{Concerns, MetricHandles};
use crate::net::unauthenticated_clients::UnauthenticatedConnections;
use crate::peer::tls::PeerTls;
use crate::pool_watch::{PoolState, PoolWatch};
use crate::remote::StoreThreads;

/// The state that all threads of one broker share. A function that needs one part borrows only that part.
#[derive(Debug)]
pub struct ServerState {
    /// The monotonic clock and the wall clock.
    pub clock: Clock,
    /// The state that all client connections share: cluster metadata, partition views, settings and fetch sessions.
    pub node: Arc<millrace_node::FrontState>,
    /// The audit log.
    pub audit: AuditLog,
    /// The metrics of the serving path.
    pub(crate) meters: MetricHandles,
    /// Metrics and rate-limited logging for elections and changes of in-sync replicas.
    pub(crate) replication: ReplicationLogger,
    /// Identity of the data directory.
    pub(crate) directory_id: DirectoryId,
    /// The listener whose addresses appear in responses to the broker's own requests.
    pub internal_listener: Arc<str>,
    /// The arbiters.
    pub arbiters: ArbiterState,
    /// The data directory and its threads.
    pub storage: StorageState,
    /// The threads that call the store of tiered storage.
    pub store: StoreThreads,
    /// The path of the data directory.
    data_dir: PathBuf,
    /// Wakes its subscribers whenever this broker's metadata have changed.
    pub image_published: watch::Sender<()>,
    /// The limits of client connections.
    pub clients: ClientState,
    /// The other brokers.
    pub peers: PeerState,
    /// The worker threads.
    pub workers: WorkerState,
    /// The progress from start to stop.
    pub life: LifeState,
    concerns: Concerns,
    pool_watch: PoolWatch,
    flush_watch: FlushWatch,
}

/// The parts of [`ServerState`] that exist before the arbiters.
pub(crate) struct Parts {
    /// The monotonic clock and the wall clock.
    pub(crate) clock: Clock,
    /// The audit log.
    pub(crate) audit: AuditLog,
    /// The limits of connections that are not authenticated yet.
    pub(crate) unauthenticated_clients: Arc<UnauthenticatedConnections>,
    /// The path of the data directory.
    pub(crate) data_dir: PathBuf,
    /// Number of arbiters.
    pub(crate) arbiters: usize,
    /// The state that all client connections share.
    pub(crate) node: Arc<millrace_node::FrontState>,
    /// The data directory and its threads.
    pub(crate) storage: StorageState,
    /// The threads that call the store of tiered storage.
    pub(crate) store: StoreThreads,
    /// Identity of the data directory.
    pub(crate) directory_id: DirectoryId,
    /// The brokers of the cluster file; `None` without one.
    pub(crate) members: Option<Members>,
    /// The protection of connections to other brokers; `None` if `peer.listener` is off.
    pub(crate) peer_tls: Option<PeerTls>,
    /// The listener whose addresses appear in responses to the broker's own requests.
    pub(crate) internal_listener: Arc<str>,
}

impl ServerState {
    /// Returns this process's identity in partition consensus: broker id, directory id and incarnation.
    pub fn me(&self) -> ReplicaInstance {
        let settings = &self.node.settings;
        let key = ReplicaKey { broker: settings.broker_id, directory: self.directory_id };
        ReplicaInstance { key, incarnation: settings.incarnation }
    }

    /// Creates the state before any thread starts.
    pub(crate) fn new(parts: Parts) -> Arc<Self> {
        let arbiters = ArbiterState::new(parts.arbiters);
        Arc::new(Self {
            clock: parts.clock,
            audit: parts.audit,
            meters: MetricHandles::new(),
            replication: ReplicationLogger::new(),
            directory_id: parts.directory_id,
            internal_listener: parts.internal_listener,
            storage: parts.storage,
            store: parts.store,
            data_dir: parts.data_dir,
            image_published: watch::Sender::new(()),
            clients: ClientState::new(&parts.node, parts.unauthenticated_clients),
            peers: PeerState::new(
                parts.members,
                parts.peer_tls,
                &arbiters,
                [Share::Streams, Share::Calls].map(|share| parts.node.settings.memory(share)),
            ),
            workers: WorkerState::within(parts.node.settings.memory(Share::Unpacked)),
            life: LifeState::default(),
            concerns: Concerns::current(),
            pool_watch: PoolWatch::default(),
            flush_watch: FlushWatch::default(),
            node: parts.node,
            arbiters,
        })
    }

    /// Returns the file with the credentials for an adopted cluster, and whether the operator has named it.
    pub fn source_credentials(&self) -> (PathBuf, bool) {
        let image = self.node.directory.image();
        let named = image.local().config.configured(ADOPT_CLIENT_PROPERTIES).filter(|path| !path.is_empty());
        (named.map_or_else(|| self.data_dir.join("adopt.properties"), PathBuf::from), named.is_some())
    }

    /// Returns the current state of each pool that has a limit.
    pub fn read_pools(&self) -> Vec<PoolState> {
        self.pool_watch.read(&self.node.pools, self.clock.instant())
    }

    /// Notes the flushes of records since the last call.
    pub(crate) fn sample_flushes(&self) {
        self.flush_watch.sample(self.storage.threads.stats().snapshot(), self.clock.instant());
    }

    /// Returns the time that flushes of records have taken lately, if this is the only broker.
    pub fn single_broker_flush_time(&self) -> Option<Duration> {
        self.flush_watch.flush_time(self.clock.instant()).filter(|_| !self.peers.has_other_brokers())
    }

    /// Returns the problems with this broker's certificates, keys and pools.
    pub fn concerns(&self) -> Vec<Concern> {
        let mut all = self.concerns.list();
        all.extend(self.read_pools().iter().filter(|pool| pool.is_alarming).map(PoolState::concern));
        all.extend(crate::pool_watch::group_configs_concern(&self.node.directory.image()));
        all.extend(crate::outdated_records::concern(&self.node.directory.image(), &self.data_dir));
        all
    }

    /// Returns the 99th percentile of the times of Produce requests since the last call; `None` if there was none.
    pub fn take_produce_p99(&self) -> Option<Duration> {
        self.meters.produce_times.take_p99()
    }

    /// Lets segment files use the file descriptors that client connections do not currently need.
    pub(crate) fn share_descriptors(&self) {
        self.storage.disk.set_open_files(self.clients.descriptors.files(self.clients.limits.total()));
    }

    /// Finds brokers whose connections have ended, although the sessions actor still treats them as reachable.
    ///
    /// Client requests for partition leaders then wait until that actor has handled the disconnect, so that they are
    /// not told of a dead leader.
    pub(crate) fn look_for_lost_brokers(&self) {
        if self.peers.has_other_brokers() {
            let lost = self.peers.ends.take_closed().into_iter();
            lost.for_each(|broker| self.node.directory.note_disconnect(self.clock.instant(), broker));
        }
    }

    /// Whether clients can be served: not during start and stop, and not while the disk hangs.
    pub fn is_ready(&self) -> bool {
        self.life.ready.load(Ordering::Acquire) && self.arbiters.watchdog.is_well()
    }

    /// Whether ACLs are on, but this broker has not loaded them yet. A broker with a new data directory has no metadata
    /// until it reaches a majority. Meanwhile, `allow.everyone.if.no.acl.found` would allow everything (security S14).
    pub fn lacks_acls(&self) -> bool {
        let image = self.node.directory.image();
        image.authorizer().is_enabled() && image.cluster_id().is_empty()
    }

    /// Whether calls to and from other brokers may carry records and changes.
    pub fn relays_everything(&self) -> bool {
        self.peers.relays_everything(self.node.directory.image().authorizer().is_enabled())
    }

    /// Whether client connections must be closed, because this broker hangs and others may serve the clients.
    pub(crate) fn leaves_clients(&self) -> bool {
        self.arbiters.watchdog.is_silent() && self.peers.has_other_brokers()
    }

    /// Returns an explanation if the reachable brokers, counting this broker, are not a majority. Returns `None` if
    /// they are a majority.
    ///
    /// A broker that is still joining does not count, so adding a broker never makes the existing ones fail their
    /// readiness check. Nor do the lost brokers of a forced log, as long as its acceptors have a majority.
    pub(crate) fn without_majority(&self) -> Option<String> {
        let image = self.node.directory.image();
        let report = self.peers.report();
        let is_up = |id: BrokerId| id == self.node.settings.broker_id || self.node.directory.is_reachable(id);
        let voting = image.acceptors().iter().filter(|acceptor| is_up(acceptor.broker)).count();
        if image.generation() > 0 && 2 * voting > image.acceptors().len() {
            return None;
        }
        let is_listed =
            |id: BrokerId| self.peers.members.as_ref().is_some_and(|file| file.load().address(id).is_some());
        let counts = |id: BrokerId| image.cluster_id().is_empty() || image.broker(id).is_some() || is_listed(id);
        let others = report.sessions.iter().filter(|(id, _)| counts(*id));
        let brokers = others.clone().count() + 1;
        let reachable = others.filter(|(_, status)| status.session.is_some()).count() + 1;
        let majority = brokers / 2 + 1;
        (reachable < majority).then(|| {
            format!(
                "{reachable} of {brokers} brokers are reachable, including this one, and a majority needs {majority}"
            )
        })
    }

    /// The reason why a load balancer or an orchestrator should not count on this broker; `None` if it may.
    pub fn why_not_ready(&self) -> Option<String> {
        let starting = (!self.is_ready()).then(|| "starting or stopping".to_owned());
        let halted = || self.node.directory.observed().halt().map(|why| format!("the metadata log has stopped: {why}"));
        let awaited = || self.life.awaited.load().as_deref().cloned();
        let failed = self.life.disk_failure.load().as_ref().map(|error| format!("the filesystem has failed: {error}"));
        let is_closed = self.storage.threads.stats().snapshot().wal_closed;
        let closed = || is_closed.then(|| "a flush of the write-ahead log has failed".to_owned());
        failed.or_else(closed).or_else(halted).or(starting).or_else(|| self.without_majority()).or_else(awaited)
    }
}
