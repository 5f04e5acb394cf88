//! Starts a broker in a safe order. Each stage is a type, so that the caller can start the HTTP interface in between.
//!
//! ```text
//! lock the data directory -> bind listeners -> join a cluster (if `--join` is set and the directory has none)
//! -> salvage damaged journals -> write-ahead log (this start's Boot record is durable)
//! -> replay the shared journal and the metadata -> storage threads -> arbiters -> sessions with other brokers
//! -> register, open the logs, elect -> accept connections
//! ```
//!
//! Clients that connect before the last step are not refused, since that would cost them a retry delay. The kernel
//! accepts their connections, and the broker answers them after the last step.
//!
//! The binary (`broker/src/start.rs`) drives the server from stage to stage, and starts the HTTP interface in between.
//! So the server's crate does not depend on the HTTP crate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::{Contact, Directory};
use millrace_metadata::application::Missing;
use millrace_metadata::config::{STORAGE_FLUSH_THREADS, STORAGE_JOURNAL_MAX_BYTES, Share};
use millrace_metadata::{Image, LocalState, PeerAddress};
use millrace_node::host::{HostedMetadata, StoredHardState};
use millrace_node::login::TokenVerifier;
use millrace_node::{FrontState, Settings};
use millrace_raft::ReplicaKey;
use millrace_storage::wal::Wal;
use millrace_storage::{
    BufferOptions, DataDir, JournalOptions, LockedDir, OpenSegments, Scrubber, SharedJournalOptions, StorageOptions,
    StorageThreads,
};
use millrace_stores::DataDisk;
use millrace_types::{Incarnation, SchemaIdRanges, TopicPartition};

use super::entering::{self, JoinedDirectory};
use super::shutdown::RunningBroker;
use super::store_hold::{self, StoreHold};
use super::{banner, duplicate, initial_users, janitor, majority, metadata, orphans, peers, restored};
use crate::actor::journal_thread::JournalThread;
use crate::actor::threads::Arbiters;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::config::{Config, own_id};
use crate::error::StartError;
use crate::listener::Listener;
use crate::logging::Filter;
use crate::metrics::Recorder;
use crate::net::address::ListenerAddress;
use crate::net::unauthenticated_clients::UnauthenticatedConnections;
use crate::remote::{self, StoreThreads};
use crate::state::{Parts, ServerState, StorageState};
use crate::{oauth, random};

/// How long a standalone broker waits at startup for all its partitions to have leaders. After that it serves the
/// partitions that have one.
const LEADER_WAIT: Duration = Duration::from_secs(30);

/// How long a cluster member waits at startup for partition leaders. It waits less than a standalone broker, since it
/// can direct clients to leaders on other brokers.
const CLUSTER_LEADER_WAIT: Duration = Duration::from_secs(5);

/// A broker that has locked its data directory and bound its listeners.
pub struct BoundBroker {
    clock: Clock,
    tokens: Arc<dyn TokenVerifier>,
    locked: LockedDir,
    listeners: Vec<Listener>,
}

/// A broker that has entered its cluster, and has not opened its logs yet.
pub struct JoinedBroker {
    clock: Clock,
    tokens: Arc<dyn TokenVerifier>,
    entered: JoinedDirectory,
    listeners: Vec<Listener>,
}

/// A broker whose threads run, and which does not accept clients yet.
pub struct OpenedBroker {
    /// The broker. It can be asked through its state already.
    pub running: RunningBroker,
    listeners: Vec<Listener>,
    peer: Option<PeerAddress>,
    /// Whether the data directory is restored, and the cluster has not registered it since.
    is_restored: bool,
    /// Whether this is the only voter of the metadata log among several brokers. A copy of its directory could
    /// register unnoticed, so the broker gives its peers time to refuse it, even without any sign of a copy.
    needs_acceptance: bool,
    /// The known ranges of schema ids, if a standalone broker starts on a restored directory. Its original may have
    /// issued further ids.
    copied_ids: Option<SchemaIdRanges>,
    /// The reasons to delay writes to the remote store, until neither the peers nor the store show a running original.
    hold: StoreHold,
}

impl BoundBroker {
    /// Locks the data directory and binds the listeners.
    ///
    /// # Errors
    /// When the directory or an address is in use or unusable.
    pub fn new(config: &Config) -> Result<Self, StartError> {
        let clock = Clock::start();
        let tokens = oauth::start(config)?;
        let locked = entering::lock(config)?;
        let bind = |address: &ListenerAddress| {
            Listener::bind(address.clone(), config.twin_of(address), config.security_of(&address.name))
        };
        let listeners = config.listeners.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { clock, tokens, locked, listeners })
    }

    /// Enters the cluster, and writes the broker's id into `config`. A joining broker may wait without a limit.
    ///
    /// # Errors
    /// When the cluster does not admit the broker, or uses an application that is `missing`.
    pub async fn enter(self, config: &mut Config, missing: Missing<'_>) -> Result<JoinedBroker, StartError> {
        let Self { clock, tokens, locked, listeners } = self;
        let entered = entering::enter(config, locked, &addresses(&listeners), missing).await?;
        Ok(JoinedBroker { clock, tokens, entered, listeners })
    }
}

impl JoinedBroker {
    /// Replays the stored state and starts the threads. With a `filter`, clients can change the log levels.
    ///
    /// # Errors
    /// When the stored state cannot be read, or a thread cannot be started.
    pub fn open(
        self,
        config: &Config,
        recorder: &Recorder,
        filter: Option<Filter>,
    ) -> Result<OpenedBroker, StartError> {
        let Self { clock, tokens, entered, listeners } = self;
        let listening = addresses(&listeners);
        let data = DataDisk { root: config.absolute_data_dir(), disk: Arc::clone(entered.data_dir.disk()) };
        let remote = StoreThreads::open(remote::options(config).as_ref(), Some(&data), clock)?;
        let (mut wal, mut remembered) = open_wal(&entered, clock)?;
        let options = storage_options(config, &entered.data_dir, &wal)?;
        let (core, journal) = metadata::open(config, &entered, &wal, &listening)?;
        // A repair of the journal may have uncovered more than `enter` has seen.
        Missing(config.broker.missing()).check_image(core.image()).map_err(StartError::MissingApplication)?;
        // A standalone broker's registration does not show a restore, so `serve` records the possible loss of schemas.
        let copied_ids =
            (entered.is_restored && entered.is_alone).then(|| core.image().membership().schema_ids.clone());
        let JoinedDirectory { data_dir, port, contacts, is_copy, .. } = entered;
        let peer = port.as_ref().map(|port| port.address.clone());
        let disk = Arc::clone(data_dir.disk());
        let me = ReplicaKey { broker: own_id(&config.broker), directory: data_dir.identity().directory_id };

        // The last process may have exited in the middle of a deletion or a reassignment, and left logs behind.
        let found = orphans::find(&*disk, core.image(), &wal, me)?;
        orphans::forget(&found, &*disk, &mut wal, &mut remembered)?;
        millrace_storage::small_files::mark_unknown_logs(&*disk, found.has_unknown_logs())?;

        // The directory may be a copy whose original still runs. A copy must neither register nor change the store.
        // Unlike `entered.is_restored`, the core's flag outlasts restarts, until the cluster registers the broker.
        let is_restored = core.is_restored();
        let needs_acceptance = duplicate::needs_acceptance(&core, me);
        let core = core.with_found(&found, wal.peers()).with_held_registration(needs_acceptance);
        // `is_copy` rests on evidence in the directory. Without evidence, only a peer can recognize a copy.
        let hold = StoreHold { has_peers: core.started_with_others(), is_copy };
        if hold.has_peers || hold.is_copy {
            remote.hold_changes();
        }

        let audit = AuditLog::start(&config.broker, me.broker, clock)?;
        let mut node = front(config, wal.starts().current.incarnation, core.image(), contacts);
        node.tokens = Some(tokens);
        if let Some(reserve) = disk.reserve() {
            reserve.end_start();
        }
        janitor::read_disk_space(&*disk, node.directory.space());
        if let Some(filter) = filter {
            filter.serve(&node.loggers);
        }

        let identity = peers::Identity::of(&data_dir, &wal);
        let bound = options.queue_capacity;
        let integrity = Scrubber::new(node.settings.scrub_bytes_per_second);
        let storage = StorageThreads::start(options, wal).map_err(StartError::Thread)?;
        let open_segments = OpenSegments::default().with_index_memory(config.broker.memory(Share::Indexes));
        let shared = ServerState::new(Parts {
            clock,
            audit,
            data_dir: config.data_dir.clone(),
            unauthenticated_clients: UnauthenticatedConnections::of(&config.broker),
            arbiters: config.arbiters,
            node: Arc::new(node),
            storage: StorageState { threads: storage.handle(), bound, disk, open_segments, integrity },
            store: remote,
            directory_id: me.directory,
            members: config.members.clone(),
            peer_tls: port.as_ref().map(|port| port.tls.clone()),
            internal_listener: listening.first().map_or("", |address| &address.name).into(),
        });
        let inbox = Arc::clone(shared.arbiters.inbox(shared.arbiters.placement.metadata()));
        let journal = JournalThread::start(journal, inbox).map_err(StartError::Thread)?;
        let sessions = peers::sessions(&shared, identity);
        let arbiters = Arbiters::start(&shared, recorder, (HostedMetadata::new(core, remembered), journal), sessions);
        let arbiters = arbiters.map_err(StartError::Thread)?;
        let peers = peers::sockets(&shared, config, &data_dir, port)?;

        orphans::remove(&found, &shared.storage.disk, &shared.storage.threads);
        super::outgoing_tls::start(&shared, config);
        super::set_aside::start(&shared);
        janitor::start(&shared, recorder.handle());
        let peer_address = peer.clone();
        let running = RunningBroker { shared, accepting: Vec::new(), arbiters, storage, peers, peer_address, data_dir };
        Ok(OpenedBroker { running, listeners, peer, is_restored, needs_acceptance, copied_ids, hold })
    }
}

impl OpenedBroker {
    /// Returns the addresses of the client listeners, with the ports that were bound.
    #[must_use]
    pub fn listeners(&self) -> Vec<ListenerAddress> {
        addresses(&self.listeners)
    }

    /// Returns the address for other brokers, unless `peer.listener` is off.
    #[must_use]
    pub const fn peer(&self) -> Option<&PeerAddress> {
        self.peer.as_ref()
    }

    /// Waits for leaders, then accepts clients. Returns the banner, which has the names and URLs in `http`.
    pub async fn serve(self, config: &Config, http: &[(&str, &str)]) -> (RunningBroker, String) {
        let Self { mut running, listeners, peer, is_restored, needs_acceptance, copied_ids, hold } = self;
        let shared = &running.shared;
        if let Some(ranges) = copied_ids {
            restored::note_lost_schemas(shared, ranges).await;
        }
        tokio::select! {
            () = wait_until_ready(shared, config, &running.data_dir, is_restored, needs_acceptance, hold) => {}
            () = shared.life.until_expelled() => {}
        }
        super::journals::note_own_registration(shared).await;
        let banner = banner::text(config, running.data_dir.identity(), &addresses(&listeners), http, peer.as_ref());
        let may_serve = shared.life.removal_reason().is_none();
        if may_serve {
            running.accepting = listeners.into_iter().flat_map(|one| one.accept(shared)).collect();
        }
        shared.life.set_ready(may_serve);
        (running, banner)
    }
}

fn addresses(listeners: &[Listener]) -> Vec<ListenerAddress> {
    listeners.iter().map(|listener| listener.address.clone()).collect()
}

/// Creates the state that all client connections share. The other brokers' addresses come from `replayed`, the stored
/// metadata, and from `contacts`, which were learned while joining.
fn front(config: &Config, incarnation: Incarnation, replayed: &Image, contacts: Vec<Contact>) -> FrontState {
    let log_dir = config.absolute_data_dir().display().to_string();
    let mut settings = Settings::new(&config.broker, incarnation, log_dir);
    settings.began_empty = replayed.cluster_id().is_empty();
    let local = LocalState { broker: Some(settings.broker_id), config: config.broker.clone(), ..LocalState::default() };
    let directory = Arc::new(Directory::new(Image::new(local).with_switches_of(replayed)));
    directory.contacts().follow(&directory.image(), replayed);
    for contact in contacts {
        directory.contacts().hear_of(contact);
    }
    FrontState::new(directory, Arc::new(settings), random::seed())
}

/// Waits, for a limited time, until the partitions of this broker have leaders, and its initial state exists.
///
/// If the broker entered its cluster through seeds, it first waits, without a time limit, until it has
/// registered and the cluster is open to clients. A broker that `is_restored` waits for its registration too. With
/// `needs_acceptance` it also waits for a session with another broker, in case its data directory is a copy.
async fn wait_until_ready(
    shared: &Arc<ServerState>,
    config: &Config,
    data_dir: &DataDir,
    is_restored: bool,
    needs_acceptance: bool,
    hold: StoreHold,
) {
    let start = shared.clock.instant();
    if needs_acceptance {
        actix_rt::spawn(duplicate::release_registration(Arc::clone(shared), start));
    }
    if is_restored {
        restored::until_registered(shared).await;
    }
    actix_rt::spawn(store_hold::release(Arc::clone(shared), hold, data_dir.identity().directory_id, start));
    if data_dir.identity().joined.is_some() {
        majority::until_open(shared).await;
    }
    if needs_acceptance {
        duplicate::until_accepted(shared).await;
    }
    let timeout = if shared.peers.has_other_brokers() { CLUSTER_LEADER_WAIT } else { LEADER_WAIT };
    if tokio::time::timeout(timeout, shared.life.starting.wait()).await.is_err() {
        let missing = shared.life.starting.missing();
        tracing::warn!(missing, "some partitions have no leader yet; the others are served");
    }
    initial_users::until_created(shared, config, data_dir.is_fresh()).await;
    super::declared::create(shared, config).await;
    initial_users::warn_if_unenforced(shared);
    super::redundancy::start(shared);
}

/// Replays the shared journal, and returns it with the other options of the storage threads.
fn storage_options(config: &Config, data_dir: &DataDir, wal: &Wal) -> Result<StorageOptions, StartError> {
    let max_bytes = u64::try_from(config.broker.get(STORAGE_JOURNAL_MAX_BYTES)).unwrap_or(0);
    let buffers = BufferOptions::within(config.broker.memory(Share::WriteBuffers));
    let opened =
        data_dir.open_journal(SharedJournalOptions { max_bytes, buffers, ..SharedJournalOptions::default() }, wal);
    let (journal, replayed) = opened.map_err(StartError::SharedJournal)?;
    if replayed.bytes > 0 {
        tracing::info!(bytes = replayed.bytes, "replayed the shared journal");
    }
    let flush_threads = usize::try_from(config.broker.get(STORAGE_FLUSH_THREADS)).unwrap_or(1).max(1);
    Ok(StorageOptions { flush_threads, journal, ..StorageOptions::default() })
}

/// Opens the write-ahead log and records this process start in it. Returns the log and each replica's stored state.
fn open_wal(
    entered: &JoinedDirectory,
    clock: Clock,
) -> Result<(Wal, BTreeMap<TopicPartition, StoredHardState>), StartError> {
    let data_dir = &entered.data_dir;
    let options = JournalOptions { create: data_dir.is_fresh(), ..JournalOptions::default() };
    let open = if entered.is_alone { DataDir::open_wal_alone } else { DataDir::open_wal };
    let wal = open(data_dir, options, random::seed(), clock.now().wall)?;
    // The logs have lost no written data if the last stop flushed them, or if the machine has not rebooted since: the
    // page cache survives even a killed process. A snapshot has not taken the page cache along.
    let clean = data_dir.was_clean() || (wal.starts().same_boot() && !entered.is_restored);
    let remembered =
        wal.partitions().map(|(partition, state)| (partition, StoredHardState::of(state, clean))).collect();
    Ok((wal, remembered))
}
