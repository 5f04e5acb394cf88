//! One process of a broker: its cores, the state that the invariant checkers read, and its orderly stop.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::join::Member;
use millrace_cluster::sessions::SessionsEvent;
use millrace_cluster::{Contact, Directory};
use millrace_metadata::{Image, PeerAddress};
use millrace_node::FrontState;
use millrace_node::coordinator::CoordinatorId;
use millrace_node::host::{
    Address, HostedConnection, HostedCoordinator, HostedMetadata, HostedPartition, HostedSessions, Stage,
};
use millrace_node::metadata_core::{MetadataEvent, Orphans};
use millrace_raft::{Raft, ReplicaKey};
use millrace_replica::{ConnectionId, PartitionView, ReplicaKind};
use millrace_services::caller::Caller;
use millrace_storage::{DataDir, Disk, ProducerSummary, StorageJob, remove_partition_dir};
use millrace_types::{BrokerId, DirectoryId, TopicPartition};
use uuid::Uuid;

use super::disk_work::Job;
use super::host::Services;
use super::port::{Event, Port};
use super::tap::Tap;
use super::{Notice, Sent};

/// A client connection, and the received frames that its core has not accepted yet.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) hosted: HostedConnection,
    pub(super) frames: VecDeque<Bytes>,
    /// `None` on a listener without SASL.
    pub(super) tap: Option<Box<Tap>>,
}

/// One process of a broker, from its start to its stop or crash.
pub struct Process {
    number: u64,
    data_dir: DataDir,
    /// Partitions that were found on the disk at startup, but not in the metadata.
    orphans: Orphans,
    is_stopped: bool,
    pub(super) services: Services,
    /// The broker as the user of its own services, in runs that have them.
    pub caller: Option<Caller>,
    pub(super) metadata: HostedMetadata,
    /// The sessions with the other brokers; `None` for a single broker.
    pub(super) sessions: Option<HostedSessions>,
    pub(super) partitions: BTreeMap<TopicPartition, HostedPartition>,
    pub(super) coordinators: BTreeMap<CoordinatorId, HostedCoordinator>,
    pub(super) connections: BTreeMap<ConnectionId, Client>,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stage = self.services.supervisor.stage();
        f.debug_struct("Process").field("number", &self.number).field("stage", &stage).finish_non_exhaustive()
    }
}

impl Process {
    pub(super) fn new(
        number: u64,
        data_dir: DataDir,
        orphans: Orphans,
        services: Services,
        metadata: HostedMetadata,
        sessions: Option<HostedSessions>,
    ) -> Self {
        let partitions = BTreeMap::new();
        let coordinators = BTreeMap::new();
        let connections = BTreeMap::new();
        Self {
            number,
            data_dir,
            orphans,
            is_stopped: false,
            services,
            caller: None,
            metadata,
            sessions,
            partitions,
            coordinators,
            connections,
        }
    }

    /// Returns this process's number, which is unique in the run and counts from 1.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the incarnation, which counts the process starts on this data directory.
    #[must_use]
    pub const fn incarnation(&self) -> u64 {
        self.services.context.me.incarnation
    }

    /// Returns the broker id and directory id that identify this process's replicas.
    #[must_use]
    pub const fn key(&self) -> ReplicaKey {
        self.services.context.me.key
    }

    /// Returns the broker id.
    #[must_use]
    pub const fn broker(&self) -> BrokerId {
        self.key().broker
    }

    /// Takes the output for the network.
    pub fn take_sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.services.sent)
    }

    /// Starts the queued work of each idle storage thread.
    pub fn work(&mut self, port: &mut Port<'_>) {
        self.send_completed(port);
        self.services.storage.begin_work(port);
    }

    /// Publishes the free space of the disk, as the broker does at an interval.
    pub fn read_disk_space(&self) {
        if let Ok(space) = self.data_dir.disk().space() {
            self.directory().space().refresh(space.total, space.free);
        }
    }

    /// Starts the cores.
    pub fn begin(&mut self, port: &mut Port<'_>) {
        self.read_disk_space();
        self.clear_orphans(port);
        port.mail(Address::Metadata, Address::Metadata, Event::Message(MetadataEvent::Start.into()));
        self.notify_sessions(port, SessionsEvent::Start);
    }

    /// Tells the checkers about the replicas that the start removes, and queues the removal of deleted partitions.
    fn clear_orphans(&mut self, port: &mut Port<'_>) {
        // The disk does not show whether the removed member was a data replica or a witness (a voter without records).
        // Report it as a witness, because the `deleted` invariant is less strict for witnesses.
        for (partition, hard_state) in self.orphans.retired() {
            let known = hard_state.configuration.clone();
            port.note(format_args!("{partition} had moved away, by {known:?}"));
            // A write that has failed can still have stored a configuration that the replica has never used.
            port.notices.extend(known.map(|members| Notice::Left { partition: *partition, members }));
            port.notices.push(Notice::Removed { partition: *partition, retired: Some(ReplicaKind::Witness) });
        }
        for &partition in self.orphans.deleted() {
            port.note(format_args!("{partition} was deleted"));
            port.notices.push(Notice::Removed { partition, retired: None });
            let disk = Arc::clone(self.data_dir.disk());
            // Errors are ignored: if the removal fails, a later startup removes the directory.
            let remove = move || drop(remove_partition_dir(&*disk, partition));
            self.services.storage.run(Job::Other(StorageJob::new("remove an orphan", remove)));
        }
    }

    /// Whether the broker accepts connections.
    #[must_use]
    pub fn is_listening(&self) -> bool {
        self.services.is_registered && self.services.supervisor.stage() == Stage::Serving
    }

    /// Whether clients can be served: the broker listens, all logs are open, and no replica still waits for its first
    /// leader.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_listening()
            && self.metadata.opening().is_empty()
            && !self.partitions.values().any(HostedPartition::awaits_first_leader)
    }

    /// Returns the metadata that the broker has published.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.directory().image()
    }

    /// Returns the metadata on the broker's disk. The broker publishes this metadata only after it has registered.
    #[must_use]
    pub const fn durable_image(&self) -> &Arc<Image> {
        self.metadata.core().image()
    }

    /// Returns the state that the broker publishes to its threads.
    #[must_use]
    pub fn directory(&self) -> &Arc<Directory> {
        &self.services.context.front.directory
    }

    /// Returns the state that the request handlers and the services share.
    #[must_use]
    pub const fn front(&self) -> &Arc<FrontState> {
        &self.services.context.front
    }

    /// Returns the data directory.
    #[must_use]
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(self.data_dir.disk())
    }

    /// Returns the id of the cluster that the data directory belongs to.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.data_dir.identity().cluster_id
    }

    /// Returns the identity that this process presents to brokers that have no session with it, with `address` as its
    /// peer address.
    #[must_use]
    pub fn member(&self, address: PeerAddress) -> Member {
        let ReplicaKey { broker, directory } = self.key();
        let incarnation = self.incarnation();
        let founder =
            self.data_dir.identity().joined.as_ref().map_or(DirectoryId(Uuid::nil()), |joined| joined.founder);
        let contact = Contact { broker, directory, incarnation, address };
        Member { cluster_id: self.cluster_id().to_owned(), founder, contact }
    }

    /// Whether other brokers refuse this process because a copy of its disk has also been started. They refuse it until
    /// it restarts.
    #[must_use]
    pub const fn is_cloned(&self) -> bool {
        self.services.is_cloned
    }

    /// The incarnation by which a peer knows a later state of this disk, if it has refused this process for that.
    #[must_use]
    pub const fn later_state(&self) -> Option<u64> {
        self.services.later_state
    }

    /// Whether this process has a session with `broker`.
    #[must_use]
    pub fn has_session(&self, broker: BrokerId) -> bool {
        self.services.reachable.contains_key(&broker)
    }

    /// Returns each registered broker, with its data directory if it is this one or has a session with it.
    #[must_use]
    pub fn reachable_directories(&self) -> Vec<(BrokerId, Option<DirectoryId>)> {
        let directory_of = |broker: BrokerId| match self.services.reachable.get(&broker) {
            Some(peer) => Some(peer.key.directory),
            None => (broker == self.broker()).then(|| self.key().directory),
        };
        self.image().brokers().keys().map(|broker| (*broker, directory_of(*broker))).collect()
    }

    /// Whether a session lacks one of its connections. It ends if the connection stays away for too long.
    #[must_use]
    pub fn has_incomplete_session(&self) -> bool {
        let mut peers = self.sessions.iter().flat_map(|sessions| sessions.core().status());
        peers.any(|(_, peer)| peer.session.is_some() && peer.missing > 0)
    }

    /// Returns the read view (the published log state) of each data replica, ordered by partition.
    pub fn views(&self) -> impl Iterator<Item = &Arc<PartitionView>> {
        self.partitions.values().filter_map(HostedPartition::view)
    }

    /// Returns the Raft state of a replica or witness.
    #[must_use]
    pub fn consensus(&self, partition: TopicPartition) -> Option<&Raft> {
        self.partitions.get(&partition).map(HostedPartition::consensus)
    }

    /// Returns the producers that the replica of `partition` knows.
    #[must_use]
    pub fn producers(&self, partition: TopicPartition) -> Vec<ProducerSummary> {
        self.partitions.get(&partition).map(HostedPartition::producers).unwrap_or_default()
    }

    /// Returns two iterators over this broker's partitions: first its data replicas (running or being opened), then its
    /// witnesses (voters without records).
    pub fn hosted(&self) -> (impl Iterator<Item = TopicPartition> + '_, impl Iterator<Item = TopicPartition> + '_) {
        let replicas = self.views().map(|view| view.partition).chain(self.metadata.opening().iter().copied());
        (replicas, self.partitions.values().filter(|hosted| hosted.view().is_none()).map(HostedPartition::partition))
    }

    /// Returns the read view (the published log state) of this broker's data replica of `partition`, if it has one.
    #[must_use]
    pub fn view(&self, partition: TopicPartition) -> Option<&Arc<PartitionView>> {
        self.partitions.get(&partition)?.view()
    }

    /// Whether only a restart can repair the process: it [is closed](Self::is_closed), or a replica has failed
    /// and does not open again by itself.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        let failures = self.services.context.front.directory.observed().failures();
        let reopens = |partition| failures.get(&partition).is_some_and(millrace_storage::Failure::is_passing);
        self.is_closed() || self.views().any(|view| view.readable_end() != i64::MAX && !reopens(view.partition))
    }

    /// Whether a storage failure has disabled part of the broker: the WAL or the metadata journal rejects all writes,
    /// or a log could not be opened.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.services.has_offline_log || self.metadata.core().is_poisoned() || self.services.storage.is_wal_closed()
    }

    /// Sets whether the next WAL write of a replica or witness finds no space, which takes it offline for a moment.
    pub const fn refuse_write(&mut self, refuses: bool) {
        self.services.storage.refuses_write = refuses;
    }

    /// Begins an orderly stop.
    pub fn stop(&mut self, port: &mut Port<'_>) {
        if self.services.supervisor.stage() == Stage::Serving {
            self.begin_stage(port, Stage::HandOver);
            self.continue_stop(port);
        }
    }

    fn begin_stage(&mut self, port: &mut Port<'_>, stage: Stage) {
        self.services
            .turn(port, Address::Metadata, |host| host.supervise(|supervisor, host| supervisor.begin(stage, host)));
    }

    fn has_finished(&self, stage: Stage) -> bool {
        self.services.supervisor.stage() == stage && self.services.supervisor.is_stage_done()
    }

    /// Begins the next stage of an orderly stop if the current one is done.
    pub(super) fn continue_stop(&mut self, port: &mut Port<'_>) {
        if self.has_finished(Stage::HandOver) {
            self.hang_up_all(port);
            self.begin_stage(port, Stage::StopCoordinators);
        }
        if self.has_finished(Stage::StopCoordinators) {
            self.begin_stage(port, Stage::StopReplicas);
        }
        if self.has_finished(Stage::StopReplicas)
            && self.metadata.opening().is_empty()
            && self.services.storage.are_idle()
            && !std::mem::replace(&mut self.is_stopped, true)
        {
            let has_opened = self.services.context.front.directory.observed().failures().is_empty();
            let is_durable = self.services.storage.close() && has_opened && !self.services.has_unflushed_log;
            let clean = is_durable && self.data_dir.mark_clean(None).is_ok();
            port.note(format_args!("stopped clean={clean}"));
            port.notices.push(Notice::StoppedCleanly);
        }
    }
}
