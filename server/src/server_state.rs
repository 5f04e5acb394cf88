//! The state that all threads of one broker process share.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use millrace_cluster::sessions::PeerStatus;
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_replica::{ROOM_BOUND, Room};
use millrace_storage::{Disk, OpenSegments, StorageHandle, Upkeep};
use millrace_types::{BrokerId, DirectoryId, Incarnation};
use tokio::sync::{Notify, watch};

use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::config::Members;
use crate::descriptors::Shares;
use crate::election_log::Replication;
use crate::inbox::Inbox;
use crate::inbox::placement::Placement;
use crate::login_workers::LoginWorkers;
use crate::metrics::Meters;
use crate::net::arriving::Arriving;
use crate::net::hang_up::HangUps;
use crate::net::in_flight::InFlight;
use crate::net::limits::Limits;
use crate::net::strangers::Strangers;
use crate::peer::ends::Ends;
use crate::peer::handoff::{Arrivals, SocketQueue, record_threads};
use crate::peer::tls::PeerTls;
use crate::pulse::Pulse;
use crate::workers::Workers;

/// The reason why the cluster no longer accepts this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expulsion {
    /// The cluster has removed this broker.
    Removed,
    /// The cluster has accepted another process on a copy of this broker's data directory.
    Superseded,
    /// Another broker knows a later state of this broker's data directory.
    Outdated {
        /// The incarnation of the process that wrote that state.
        known: Incarnation,
    },
}

/// The state that all threads of one broker process share: arbiters, storage threads, peer sockets and the HTTP
/// interface.
#[derive(Debug)]
pub struct ServerState {
    /// The monotonic clock and the wall clock.
    pub clock: Clock,
    /// The assignment of actors to arbiters.
    pub placement: Placement,
    /// The state that all client connections share: cluster metadata, partition views, settings and fetch sessions.
    pub node: Arc<millrace_node::FrontState>,
    /// The storage threads.
    pub storage: StorageHandle,
    /// The capacity of each storage queue, in jobs.
    pub storage_bound: usize,
    /// The data directory.
    pub(crate) disk: Arc<dyn Disk>,
    /// The bound on open segment files.
    pub(crate) open_segments: OpenSegments,
    /// The rate of the scrub (the background check of old segments), and the counts of corrupt and repaired records.
    pub upkeep: Upkeep,
    /// The number of client connections, and its limits.
    pub limits: Arc<Limits>,
    /// The connections that have not finished their TLS handshake and login, and their limits.
    pub strangers: Arc<Strangers>,
    /// How the process's file descriptors are divided between connections and files. This also limits the connections.
    pub descriptors: Shares,
    /// Lets another thread close the client connections when their arbiters hang.
    pub(crate) hang_ups: Arc<HangUps>,
    /// Lets any thread check whether a peer has closed its connections.
    pub(crate) peer_ends: Arc<Ends>,
    /// Limits the total memory that large client requests use.
    pub arriving: Arc<Arriving>,
    /// The audit log.
    pub audit: AuditLog,
    /// Limits the bytes of each user's unanswered Produce requests.
    pub in_flight: Arc<InFlight>,
    /// The metrics of the serving path.
    pub(crate) meters: Meters,
    /// Metrics and rate-limited logging for elections and changes of in-sync replicas.
    pub(crate) replication: Replication,
    /// Identity of the data directory.
    pub(crate) directory_id: DirectoryId,
    /// The brokers of the cluster file; `None` without one.
    pub(crate) members: Option<Arc<ArcSwap<Members>>>,
    /// The queues to and from the threads of the peer sockets; `None` if `peer.listener` is off.
    pub peer_queues: Option<(Arc<SocketQueue>, Arc<Arrivals>)>,
    /// The protection of connections to other brokers; `None` if `peer.listener` is off.
    pub(crate) peer_tls: Option<PeerTls>,
    /// The memory budget for messages queued for other brokers.
    pub(crate) room: Arc<Room>,
    /// Worker threads that check records which must be decompressed or compressed.
    pub(crate) checks: Workers,
    /// Worker threads that build large responses.
    pub(crate) builds: Workers,
    /// Worker threads that do the cryptography of TLS handshakes.
    pub(crate) handshakes: Workers,
    /// Worker threads that check passwords and tokens.
    pub logins: LoginWorkers,
    /// Tracks whether an arbiter or the disk hangs.
    pub pulse: Arc<Pulse>,
    /// Counts the replicas that are still starting and have no leader epoch yet.
    pub(crate) starting: Starting,
    /// The listener whose addresses appear in responses to the broker's own requests.
    pub internal_listener: Arc<str>,
    inboxes: Vec<Arc<Inbox>>,
    /// The number of connections per arbiter, which decides where the next one goes.
    loads: Vec<AtomicUsize>,
    counted: Vec<Counted>,
    peer_report: ArcSwap<PeerReport>,
    ready: AtomicBool,
    /// See [`Self::set_awaited`].
    awaited: arc_swap::ArcSwapOption<String>,
    /// The reason why this broker must stop, once the cluster has given one.
    expulsion: watch::Sender<Option<Expulsion>>,
    /// Whether another broker has refused this one because it knows a different process with the same broker id.
    refused_as_duplicate: AtomicBool,
    /// Whether a log was closed with records that may not be durable.
    unflushed: AtomicBool,
}

/// The statistics that an arbiter last published for `/metrics`.
#[derive(Debug, Default)]
pub struct Counted {
    /// Number of events queued for the arbiter's actors.
    pub events: AtomicUsize,
    /// Number of timers that are set.
    pub timers: AtomicUsize,
    /// Number of requests in flight.
    pub requests: AtomicUsize,
    /// Total bytes of the requests in flight.
    pub request_bytes: AtomicUsize,
    /// Produce requests that wait for their acknowledgement.
    pub produces: AtomicUsize,
    /// Total bytes of the Produce requests that wait for their acknowledgement.
    pub produce_bytes: AtomicUsize,
    /// Number of waiting Fetch requests.
    pub fetches: AtomicUsize,
}

/// The parts of [`ServerState`] that exist before the arbiters.
pub(crate) struct Parts {
    /// The monotonic clock and the wall clock.
    pub(crate) clock: Clock,
    /// The audit log.
    pub(crate) audit: AuditLog,
    /// The limits of connections that are not authenticated yet.
    pub(crate) strangers: Arc<Strangers>,
    /// Number of arbiters.
    pub(crate) arbiters: usize,
    /// The state that all client connections share.
    pub(crate) node: Arc<millrace_node::FrontState>,
    /// The storage threads.
    pub(crate) storage: StorageHandle,
    /// The capacity of each storage queue, in jobs.
    pub(crate) storage_bound: usize,
    /// The data directory.
    pub(crate) disk: Arc<dyn Disk>,
    /// Identity of the data directory.
    pub(crate) directory_id: DirectoryId,
    /// The brokers of the cluster file; `None` without one.
    pub(crate) members: Option<Members>,
    /// The protection of connections to other brokers; `None` if `peer.listener` is off.
    pub(crate) peer_tls: Option<PeerTls>,
    /// The listener whose addresses appear in responses to the broker's own requests.
    pub(crate) internal_listener: Arc<str>,
}

/// The latest report about the sessions with other brokers.
#[derive(Debug, Clone, Default)]
pub struct PeerReport {
    /// The session status of each peer broker.
    pub sessions: Vec<(BrokerId, PeerStatus)>,
    /// The number of replicas that have yet to be notified that their leader is unreachable.
    pub waiting: usize,
}

/// Counts the replicas that are starting, so that the broker knows when it is ready.
#[derive(Debug, Default)]
pub(crate) struct Starting {
    registered: AtomicBool,
    replicas: AtomicUsize,
    changed: Notify,
}

impl Starting {
    /// Records that the broker is registered, and that all its known replicas are counted.
    pub(crate) fn set_registered(&self) {
        if !self.registered.swap(true, Ordering::AcqRel) {
            self.changed.notify_waiters();
        }
    }

    /// Adds `count` starting replicas.
    pub(crate) fn add(&self, count: usize) {
        self.replicas.fetch_add(count, Ordering::AcqRel);
    }

    /// Marks one replica as no longer starting: it has a leader epoch now, or will never get one.
    pub(crate) fn sub(&self) {
        if self.replicas.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.changed.notify_waiters();
        }
    }

    /// Waits until the broker is registered and no replica is still starting.
    pub(crate) async fn wait(&self) {
        loop {
            // Subscribes before the check, so that a change in between is not missed.
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.registered.load(Ordering::Acquire) && self.missing() == 0 {
                return;
            }
            changed.await;
        }
    }

    /// Returns the number of starting replicas.
    pub(crate) fn missing(&self) -> usize {
        self.replicas.load(Ordering::Acquire)
    }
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
        let placement = Placement::new(parts.arbiters);
        let upkeep = Upkeep::new(parts.node.settings.scrub_bytes_per_second);
        let inboxes: Vec<Arc<Inbox>> = (0..placement.arbiters()).map(|_| Inbox::new()).collect();
        let peer_queues = inboxes
            .get(placement.sessions())
            .filter(|_| parts.peer_tls.is_some())
            .map(|inbox| (Arc::new(SocketQueue::new(placement.arbiters())), Arrivals::new(Arc::clone(inbox))));
        let room = Arc::new(Room::new(ROOM_BOUND));
        let hang_ups = Arc::<HangUps>::default();
        let arriving = Arriving::new(parts.node.settings.queued_max_request_bytes, Arc::clone(&hang_ups));
        Arc::new(Self {
            room,
            checks: Workers::default(),
            builds: Workers::default(),
            handshakes: Workers::default(),
            strangers: parts.strangers,
            logins: LoginWorkers::default(),
            pulse: Arc::new(Pulse::new(placement.arbiters() + record_threads(placement.arbiters()))),
            clock: parts.clock,
            audit: parts.audit,
            placement,
            in_flight: InFlight::new(parts.node.settings.principal_max_in_flight_bytes),
            node: parts.node,
            storage: parts.storage,
            storage_bound: parts.storage_bound,
            disk: parts.disk,
            open_segments: OpenSegments::default(),
            upkeep,
            limits: Arc::default(),
            descriptors: Shares::of_process(),
            peer_ends: Arc::default(),
            arriving: Arc::new(arriving),
            hang_ups,
            meters: Meters::new(),
            replication: Replication::new(),
            directory_id: parts.directory_id,
            starting: Starting::default(),
            internal_listener: parts.internal_listener,
            members: parts.members.map(|members| Arc::new(ArcSwap::from_pointee(members))),
            peer_queues,
            peer_tls: parts.peer_tls,
            peer_report: ArcSwap::default(),
            inboxes,
            loads: (0..placement.arbiters()).map(|_| AtomicUsize::new(0)).collect(),
            counted: (0..placement.arbiters()).map(|_| Counted::default()).collect(),
            ready: AtomicBool::new(false),
            awaited: arc_swap::ArcSwapOption::empty(),
            expulsion: watch::Sender::new(None),
            refused_as_duplicate: AtomicBool::new(false),
            unflushed: AtomicBool::new(false),
        })
    }

    /// Returns the inbox of an arbiter; `arbiter` is below [`Placement::arbiters`].
    pub fn inbox(&self, arbiter: usize) -> &Arc<Inbox> {
        &self.inboxes[arbiter % self.inboxes.len()]
    }

    /// Returns the arbiter with the fewest connections.
    pub(crate) fn least_loaded(&self) -> usize {
        let loads = self.loads.iter().map(|load| load.load(Ordering::Relaxed)).enumerate();
        loads.min_by_key(|(_, load)| *load).map_or(0, |(arbiter, _)| arbiter)
    }

    /// Lets segment files use the file descriptors that client connections do not currently need.
    pub(crate) fn share_descriptors(&self) {
        self.disk.set_open_files(self.descriptors.files(self.limits.total()));
    }

    /// Returns the number of connections of an arbiter.
    pub fn load(&self, arbiter: usize) -> &AtomicUsize {
        &self.loads[arbiter % self.loads.len()]
    }

    /// Returns the latest statistics of an arbiter.
    pub fn counted(&self, arbiter: usize) -> &Counted {
        &self.counted[arbiter % self.counted.len()]
    }

    /// Returns the latest report about the sessions with other brokers.
    pub fn peer_report(&self) -> Arc<PeerReport> {
        self.peer_report.load_full()
    }

    /// Publishes a report about the sessions with other brokers.
    pub(crate) fn set_peer_report(&self, report: PeerReport) {
        self.peer_report.store(Arc::new(report));
    }

    /// Whether the cluster has other brokers now, reachable or not.
    pub(crate) fn has_other_brokers(&self) -> bool {
        !self.peer_report.load().sessions.is_empty()
    }

    /// Makes this broker stop.
    pub(crate) fn expel(&self, why: Expulsion) {
        self.expulsion.send_replace(Some(why));
    }

    /// The reason why this broker must stop, if there is one.
    pub fn expulsion(&self) -> Option<Expulsion> {
        *self.expulsion.borrow()
    }

    /// Waits for a call of [`Self::expel`].
    pub async fn until_expelled(&self) {
        // The wait cannot fail, since `self` holds the sender.
        let _expelled = self.expulsion.subscribe().wait_for(Option::is_some).await.is_ok();
    }

    pub(crate) fn set_refused_as_duplicate(&self) {
        self.refused_as_duplicate.store(true, Ordering::Release);
    }

    pub(crate) fn was_refused_as_duplicate(&self) -> bool {
        self.refused_as_duplicate.load(Ordering::Acquire)
    }

    /// Finds brokers whose connections have ended, although the sessions actor still treats them as reachable.
    ///
    /// Client requests for partition leaders then wait until that actor has handled the disconnect, so that they are
    /// not told of a dead leader.
    pub(crate) fn look_for_lost_brokers(&self) {
        if self.has_other_brokers() {
            let lost = self.peer_ends.take_closed().into_iter();
            lost.for_each(|broker| self.node.directory.note_disconnect(self.clock.instant(), broker));
        }
    }

    /// Whether clients can be served: not during start and stop, and not while the disk hangs.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Acquire) && self.pulse.is_well()
    }

    /// Whether ACLs are on, but this broker has not loaded them yet. A broker with a new data directory has no metadata
    /// until it reaches a majority. Meanwhile, `allow.everyone.if.no.acl.found` would allow everything (security S14).
    pub fn lacks_acls(&self) -> bool {
        self.node.settings.authorizer.is_enabled() && self.node.directory.image().cluster_id().is_empty()
    }

    /// Whether client connections must be closed, because this broker hangs and others may serve the clients.
    pub(crate) fn leaves_clients(&self) -> bool {
        self.pulse.is_silent() && self.has_other_brokers()
    }

    /// Returns an explanation if the reachable brokers, counting this broker, are not a majority. Returns `None` if
    /// they are a majority.
    ///
    /// A broker that is still joining does not count, so adding a broker never makes the existing ones fail their
    /// readiness check.
    pub(crate) fn without_majority(&self) -> Option<String> {
        let (image, report) = (self.node.directory.image(), self.peer_report.load());
        let is_listed = |id: BrokerId| self.members.as_ref().is_some_and(|file| file.load().address(id).is_some());
        let counts = |id: BrokerId| image.cluster_id().is_empty() || image.broker(id).is_some() || is_listed(id);
        let others = report.sessions.iter().filter(|(id, _)| counts(*id));
        let brokers = others.clone().count() + 1;
        let (reachable, majority) =
            (others.filter(|(_, status)| status.session.is_some()).count() + 1, brokers / 2 + 1);
        (reachable < majority).then(|| {
            format!(
                "{reachable} of {brokers} brokers are reachable, including this one, and a majority needs {majority}"
            )
        })
    }

    /// Whether all logs finished opening, and none was closed with unflushed records. Only then may the clean-shutdown
    /// marker be written.
    pub(crate) fn is_flushed(&self) -> bool {
        self.starting.missing() == 0 && !self.unflushed.load(Ordering::Acquire)
    }

    /// Records that a log was closed with records that may not be durable.
    pub(crate) fn set_unflushed(&self) {
        self.unflushed.store(true, Ordering::Release);
    }

    /// The reason why a load balancer or an orchestrator should not count on this broker; `None` if it may.
    pub fn why_not_ready(&self) -> Option<String> {
        let starting = (!self.is_ready()).then(|| "starting or stopping".to_owned());
        let halted = || self.node.directory.observed().halt().map(|why| format!("the metadata log has stopped: {why}"));
        let awaited = || self.awaited.load().as_deref().cloned();
        halted().or(starting).or_else(|| self.without_majority()).or_else(awaited)
    }

    /// Sets the redundancy that this broker has yet to add to the cluster after its start.
    pub(crate) fn set_awaited(&self, reason: Option<String>) {
        self.awaited.store(reason.map(Arc::new));
    }

    /// Sets whether clients can be served.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }
}
