//! Starts a broker in a safe order, serves, and stops it.
//!
//! ```text
//! lock the data directory -> bind listeners -> write-ahead log (this start's Boot record is durable)
//! -> replay the metadata -> storage threads -> arbiters -> sessions with other brokers
//! -> register, open the logs, elect -> accept connections
//! ```
//!
//! Clients that connect before the last step are not refused, since that would cost them a retry delay. The kernel
//! accepts their connections, and the broker answers them after the last step.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use millrace_cluster::Directory;
use millrace_metadata::log::Members;
use millrace_metadata::membership::FEATURE_LEVEL;
use millrace_metadata::{Broker, BrokerRole, Local, PeerAddress};
use millrace_node::Settings;
use millrace_node::host::{HostedMetadata, Remembered};
use millrace_node::metadata_store::{MetadataStore, StoreOptions};
use millrace_raft::ReplicaKey;
use millrace_storage::wal::{NewStart, Wal};
use millrace_storage::{
    DataDir, Disk, Journal, JournalOptions, METADATA_DIR, NewIdentity, StorageOptions, StorageThreads, WAL_DIR,
};
use millrace_types::{BrokerId, DirectoryId, TopicPartition};

use super::shutdown::Running;
use super::{banner, janitor, orphans, peers};
use crate::actor::journal_thread::JournalThread;
use crate::actor::threads::Arbiters;
use crate::clock::Clock;
use crate::config::{self, Config, own_id};
use crate::error::StartError;
use crate::listener::Listener;
use crate::logging::{self, Filter};
use crate::net::address::ListenerAddress;
use crate::server_state::{Parts, ServerState};
use crate::signals::Signals;
use crate::{descriptors, http, metrics, random};

/// How long a standalone broker waits at startup for all its partitions to have leaders. After that it serves the
/// partitions that have one.
const LEADERS: Duration = Duration::from_secs(30);

/// How long a cluster member waits at startup for partition leaders. It waits less than a standalone broker, since it
/// can direct clients to leaders on other brokers.
const CLUSTER_LEADERS: Duration = Duration::from_secs(5);

/// Runs a broker until a signal ends it.
///
/// # Errors
/// When it cannot start.
pub(crate) fn run(config: Config) -> Result<(), StartError> {
    let filter = logging::start(&config.broker, &config.notices)?;
    logging::abort_on_panic();
    descriptors::raise_limit();
    let ended = System::new().block_on(serve(config, filter));
    logging::finish();
    ended
}

async fn serve(config: Config, filter: Filter) -> Result<(), StartError> {
    let mut signals = Signals::listen().map_err(StartError::Signals)?;
    let (running, banner) = tokio::select! {
        started = start(config, filter) => started?,
        signal = signals.wait() => {
            // It is safe to exit now: nothing was acknowledged yet, and the next start runs recovery.
            tracing::info!(%signal, "received a signal during startup; exiting");
            return Ok(());
        }
    };
    print(banner);
    let signal = signals.wait().await;
    tracing::info!(%signal, "stopping; press Ctrl-C again after a second to end at once");
    let clean = tokio::select! {
        clean = running.stop() => clean,
        () = signals.insisted() => {
            tracing::warn!("ended without a clean stop; the next start recovers the logs");
            logging::finish();
            std::process::exit(1);
        }
    };
    tracing::info!(clean, "stopped");
    Ok(())
}

/// Prints the banner on a thread of its own, since the reader of standard output may be slow.
fn print(text: String) {
    let print = move || drop(writeln!(std::io::stdout(), "{text}"));
    if let Err(error) = std::thread::Builder::new().name("banner".to_owned()).spawn(print) {
        tracing::warn!(%error, "the banner cannot be printed");
    }
}

async fn start(config: Config, filter: Filter) -> Result<(Running, String), StartError> {
    let clock = Clock::start();
    let recorder = metrics::install()?;
    let data_dir = lock(&config)?;
    let listeners = config.listeners.iter().cloned().map(Listener::bind).collect::<Result<Vec<_>, _>>()?;
    let (mut wal, mut remembered) = open(&data_dir)?;
    let disk = Arc::clone(data_dir.disk());
    let admin = config.admin.map(http::bind).transpose()?;
    let peers = config.members.as_ref().map(peers::bind).transpose()?;
    let bound: Vec<ListenerAddress> = listeners.iter().map(|listener| listener.address.clone()).collect();

    let (store, journal) = metadata(&config, &data_dir, &wal, &bound)?;
    let me = ReplicaKey { broker: own_id(&config.broker), directory: data_dir.identity().directory_id };
    let found = orphans::find(&*disk, store.image(), &wal, me)?;
    orphans::forget(&found, &*disk, &mut wal, &mut remembered)?;
    let store = store.with_left_behind(found.left_behind());
    let incarnation = wal.starts().current.incarnation;
    let log_dir = absolute(&config.data_dir).display().to_string();
    let settings = Arc::new(Settings::new(&config.broker, incarnation, log_dir));
    let local = Local { broker: Some(settings.broker_id), config: config.broker.clone() };
    let directory = Arc::new(Directory::new(millrace_metadata::Image::new(local)));
    directory.contacts().follow(&directory.image(), store.image());
    let node = millrace_node::FrontState::new(directory, settings, random::seed());
    filter.serve(&node.loggers);

    let identity = peers::Identity::of(&data_dir, &wal);
    let options = StorageOptions {
        flush_threads: usize::try_from(config.broker.number("storage.flush.threads")).unwrap_or(1).max(1),
        ..StorageOptions::default()
    };
    let storage_bound = options.queue_capacity;
    let storage = StorageThreads::start(options, Arc::clone(&disk), wal);
    let storage = storage.map_err(StartError::Thread)?;
    let shared = ServerState::new(Parts {
        clock,
        arbiters: config.arbiters,
        node: Arc::new(node),
        storage: storage.handle(),
        storage_bound,
        disk,
        directory_id: data_dir.identity().directory_id,
        members: config.members.clone(),
        internal_listener: bound.first().map_or("", |address| &address.name).into(),
    });
    let journal = JournalThread::start(journal, Arc::clone(shared.inbox(shared.placement.metadata())));
    let journal = journal.map_err(StartError::Thread)?;
    let sessions = peers::sessions(&shared, identity);
    let arbiters = Arbiters::start(&shared, (HostedMetadata::new(store, remembered), journal), sessions);
    let arbiters = arbiters.map_err(StartError::Thread)?;
    let peers = peers.map(|listener| peers::sockets(&shared, listener)).transpose()?.flatten();

    orphans::remove(&found, &shared.disk, &shared.storage);
    janitor::start(&shared, recorder.clone());
    let mut admin_address = None;
    let http = match admin {
        None => None,
        Some((listener, address)) => {
            admin_address = Some(address);
            Some(http::start(listener, http::State::new(&shared, recorder))?)
        }
    };
    led(&shared).await;
    let accepting = listeners.into_iter().flat_map(|listener| listener.accept(&shared)).collect();
    shared.set_ready(true);
    let banner = banner::text(&config, data_dir.identity(), &bound, admin_address);
    Ok((Running { shared, accepting, http, arbiters, storage, peers, data_dir }, banner))
}

/// Waits, for a limited time, until the partitions of this broker have leaders.
async fn led(shared: &ServerState) {
    let patience = if shared.members.is_some() { CLUSTER_LEADERS } else { LEADERS };
    if tokio::time::timeout(patience, shared.starting.wait()).await.is_err() {
        let missing = shared.starting.missing();
        tracing::warn!(missing, "some partitions have no leader yet; the others are served");
    }
}

/// Locks the data directory.
fn lock(config: &Config) -> Result<DataDir, StartError> {
    let path = &config.data_dir;
    let named = config.members.as_ref().map(|members| members.cluster_id.clone());
    let cluster_id = named.clone().unwrap_or_else(|| banner::cluster_id(random::uuid()));
    let identity = NewIdentity { directory_id: DirectoryId(random::uuid()), cluster_id };
    let data_dir =
        DataDir::open(path, identity).map_err(|source| StartError::DataDir { path: absolute(path), source })?;
    let found = &data_dir.identity().cluster_id;
    if let Some(expected) = named.filter(|named| named != found) {
        return Err(StartError::WrongCluster { path: absolute(path), found: found.clone(), expected });
    }
    Ok(data_dir)
}

/// Opens the write-ahead log and records this process start in it. Returns the log and each replica's stored state.
fn open(data_dir: &DataDir) -> Result<(Wal, BTreeMap<TopicPartition, Remembered>), StartError> {
    let boot = NewStart {
        directory: data_dir.identity().directory_id,
        boot_id: data_dir.boot_id().to_owned(),
        nonce: random::seed(),
    };
    let options = JournalOptions { create: data_dir.is_fresh(), ..JournalOptions::default() };
    let wal = Wal::open(data_dir.disk(), Path::new(WAL_DIR), options, boot)?;
    // The logs have lost no written data if the last stop flushed them, or if the machine has not rebooted since: the
    // page cache survives even a killed process.
    let clean = data_dir.was_clean() || wal.starts().same_boot();
    let remembered = wal.partitions().map(|(partition, state)| (partition, Remembered::of(state, clean))).collect();
    Ok((wal, remembered))
}

/// Fails if the data directory belongs to a cluster member but no cluster file is configured. The broker would
/// otherwise wait forever for peers that it never connects to.
fn refuse_without_members(config: &Config, store: &MetadataStore) -> Result<(), StartError> {
    let me = own_id(&config.broker);
    let mut deciders: Vec<BrokerId> = store.image().acceptors().iter().map(|acceptor| acceptor.broker).collect();
    deciders.sort_unstable();
    if config.members.is_some() || deciders.is_empty() || deciders == [me] {
        return Ok(());
    }
    Err(StartError::NoClusterFile { path: absolute(&config.data_dir), me, deciders })
}

/// Opens the metadata store and its journal.
fn metadata(
    config: &Config,
    data_dir: &DataDir,
    wal: &Wal,
    bound: &[ListenerAddress],
) -> Result<(MetadataStore, Journal), StartError> {
    let disk: &Arc<dyn Disk> = data_dir.disk();
    // A missing journal may also be created if the write-ahead log has no partitions yet: the very first start may have
    // been interrupted before it created the journal.
    let create = data_dir.is_fresh() || wal.partitions().next().is_none();
    let options = JournalOptions { create, ..JournalOptions::default() };
    disk.create_dir(Path::new(METADATA_DIR))?;
    disk.sync_dir(Path::new(""))?;
    let (journal, records, report) = Journal::open(disk, Path::new(METADATA_DIR), "metadata", options)?;
    tracing::debug!(records = records.len(), ?report, "opened the metadata journal");
    let id = own_id(&config.broker);
    let member = config.members.as_ref().and_then(|members| members.brokers.get(&id));
    let role = member.map_or(BrokerRole::Data, |member| member.role.of_log());
    let broker = Broker {
        id,
        rack: config.broker.value("broker.rack").filter(|rack| !rack.is_empty()),
        endpoints: config.advertised.endpoints(bound, &banner::host_name()),
        directory: data_dir.identity().directory_id,
        incarnation: wal.starts().current.incarnation,
        role,
        peer: member.map(|member| PeerAddress { host: member.peer.host().to_owned(), port: member.peer.port() }),
        feature_level: FEATURE_LEVEL,
    };
    let finalize_after = u64::try_from(config.broker.number("cluster.finalize.delay.ms")).ok().map(Duration::from_millis);
    let options = StoreOptions {
        cluster_id: data_dir.identity().cluster_id.clone(),
        members: config.members.as_ref().map_or_else(|| Members::alone(id), config::Members::of_log),
        broker,
        config: config.broker.clone(),
        log: millrace_metadata::log::Settings { finalize_after, ..Default::default() },
        seed: random::uuid().as_u128(),
    };
    let store = MetadataStore::new(options, &records)?;
    refuse_without_members(config, &store)?;
    Ok((store, journal))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
