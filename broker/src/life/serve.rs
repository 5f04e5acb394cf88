//! Starts a broker in a safe order, serves, and stops it.
//!
//! ```text
//! lock the data directory -> bind listeners -> join a cluster (if `--join` is set and the directory has none)
//! -> write-ahead log (this start's Boot record is durable) -> replay the shared journal and the metadata
//! -> storage threads -> arbiters -> sessions with other brokers -> register, open the logs, elect -> accept connections
//! ```
//!
//! Clients that connect before the last step are not refused, since that would cost them a retry delay. The kernel
//! accepts their connections, and the broker answers them after the last step.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use millrace_cluster::{Contact, Directory};
use millrace_metadata::{Image, Local};
use millrace_node::host::{HostedMetadata, Remembered};
use millrace_node::{FrontState, Settings};
use millrace_raft::ReplicaKey;
use millrace_storage::restored::{Evidence, mark};
use millrace_storage::wal::Wal;
use millrace_storage::{DataDir, JournalOptions, SharedJournalOptions, StorageOptions, StorageThreads, joining};
use millrace_types::{Incarnation, TopicPartition};

use super::entering::{self, Entered};
use super::shutdown::Running;
use super::{banner, duplicate, initial_users, janitor, majority, metadata, orphans, peers, restored};
use crate::actor::journal_thread::JournalThread;
use crate::actor::threads::Arbiters;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::config::{Config, own_id};
use crate::error::StartError;
use crate::listener::Listener;
use crate::logging::{self, Filter};
use crate::net::address::ListenerAddress;
use crate::net::strangers::Strangers;
use crate::server_state::{Expulsion, Parts, ServerState};
use crate::signals::Signals;
use crate::{descriptors, http, metrics, oauth, random};

/// How long a standalone broker waits at startup for all its partitions to have leaders. After that it serves the
/// partitions that have one.
const LEADERS: Duration = Duration::from_secs(30);

/// How long a cluster member waits at startup for partition leaders. It waits less than a standalone broker, since it
/// can direct clients to leaders on other brokers.
const CLUSTER_LEADERS: Duration = Duration::from_secs(5);

/// Runs a broker until a signal ends it, or its cluster removes it.
///
/// # Errors
/// When it cannot start, or a copy of its data directory has taken its place.
pub(crate) fn run(config: Config) -> Result<(), StartError> {
    let filter = logging::start(&config.broker, &config.notices)?;
    config.warn_of_clear_logins();
    logging::abort_on_panic();
    descriptors::raise_limit();
    let ended = System::new().block_on(serve(config, filter));
    logging::finish();
    if ended? { Err(restored::start_again()) } else { Ok(()) }
}

/// Returns whether the broker must start again, because its data directory has turned out to be restored.
async fn serve(config: Config, filter: Filter) -> Result<bool, StartError> {
    let mut signals = Signals::listen().map_err(StartError::Signals)?;
    let path = config.absolute_data_dir();
    let (running, banner) = tokio::select! {
        started = start(config, filter) => started?,
        signal = signals.wait() => {
            // It is safe to exit now: nothing was acknowledged yet, and the next start runs recovery.
            tracing::info!(%signal, "received a signal during startup; exiting");
            return Ok(false);
        }
    };
    if running.shared.expulsion().is_none() {
        print(banner);
    }
    let signal = tokio::select! {
        signal = signals.wait() => Some(signal),
        () = running.shared.until_expelled() => None,
    };
    if let Some(signal) = &signal {
        tracing::info!(%signal, "stopping; press Ctrl-C again after a second to end at once");
    }
    let expulsion = running.shared.expulsion();
    if expulsion == Some(Expulsion::Removed) {
        note_removal(&running.data_dir);
    }
    if let Some(Expulsion::Outdated { known }) = expulsion {
        tracing::error!("another broker knows a later state of this data directory; starting again as a restored one");
        mark(&**running.data_dir.disk(), Evidence::Refused(known))?;
    }
    let clean = tokio::select! {
        clean = running.stop() => clean,
        () = signals.insisted() => {
            tracing::warn!("ended without a clean stop; the next start recovers the logs");
            logging::finish();
            std::process::exit(1);
        }
    };
    tracing::info!(clean, "stopped");
    match expulsion {
        Some(Expulsion::Superseded) => Err(StartError::Superseded { path }),
        Some(Expulsion::Outdated { .. }) => Ok(signal.is_none()),
        Some(Expulsion::Removed) | None => Ok(false),
    }
}

/// Records in the data directory that the cluster has removed this broker. A later start is then refused even if the
/// removal never reached the local metadata journal.
fn note_removal(data_dir: &DataDir) {
    tracing::warn!(
        "this broker was removed from the cluster and stops; its data directory is kept, and may be deleted"
    );
    if let Err(error) = joining::mark_removed(&**data_dir.disk(), data_dir.identity().directory_id) {
        tracing::warn!(%error, "cannot note the removal in the data directory; the cluster refuses a later start");
    }
}

/// Prints the banner on a thread of its own, since the reader of standard output may be slow.
fn print(text: String) {
    let print = move || drop(writeln!(std::io::stdout(), "{text}"));
    if let Err(error) = std::thread::Builder::new().name("banner".to_owned()).spawn(print) {
        tracing::warn!(%error, "the banner cannot be printed");
    }
}

async fn start(mut config: Config, filter: Filter) -> Result<(Running, String), StartError> {
    let clock = Clock::start();
    let recorder = metrics::install()?;
    let tokens = oauth::start(&config)?;
    let locked = entering::lock(&config)?;
    let bind = |address: &ListenerAddress| Listener::bind(address.clone(), config.security_of(&address.name));
    let listeners = config.listeners.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
    let admin = http::Port::bind(&config, &banner::host_name())?;
    let bound: Vec<ListenerAddress> = listeners.iter().map(|listener| listener.address.clone()).collect();
    let entering = entering::enter(&mut config, locked, &bound);
    let entered = http::waiting::answer_during(admin.as_ref(), entering).await?;
    let (mut wal, mut remembered) = open(&entered, clock)?;
    let options = storage_options(&config, &entered.data_dir, &wal)?;
    let (store, journal) = metadata::open(&config, &entered, &wal, &bound)?;
    let Entered { data_dir, port, contacts, .. } = entered;
    let peer = port.as_ref().map(|port| port.address.clone());
    let disk = Arc::clone(data_dir.disk());
    let me = ReplicaKey { broker: own_id(&config.broker), directory: data_dir.identity().directory_id };
    let found = orphans::find(&*disk, store.image(), &wal, me)?;
    orphans::forget(&found, &*disk, &mut wal, &mut remembered)?;
    let store = store.with_left_behind(found.left_behind());
    let doubts = (store.is_restored(), duplicate::needs_acceptance(store.image(), me));
    let audit = AuditLog::start(&config.broker, me.broker, clock)?;
    let mut node = front(&config, wal.starts().current.incarnation, store.image(), contacts);
    node.tokens = Some(tokens);
    janitor::read_disk_space(&*disk, node.directory.space());
    filter.serve(&node.loggers);

    let identity = peers::Identity::of(&data_dir, &wal);
    let storage_bound = options.queue_capacity;
    let storage = StorageThreads::start(options, wal).map_err(StartError::Thread)?;
    let shared = ServerState::new(Parts {
        clock,
        audit,
        strangers: Strangers::of(&config.broker),
        arbiters: config.arbiters,
        node: Arc::new(node),
        storage: storage.handle(),
        storage_bound,
        disk,
        directory_id: data_dir.identity().directory_id,
        members: config.members.clone(),
        peer_tls: port.as_ref().map(|port| port.tls.clone()),
        internal_listener: bound.first().map_or("", |address| &address.name).into(),
    });
    let journal = JournalThread::start(journal, Arc::clone(shared.inbox(shared.placement.metadata())));
    let journal = journal.map_err(StartError::Thread)?;
    let sessions = peers::sessions(&shared, identity);
    let arbiters = Arbiters::start(&shared, (HostedMetadata::new(store, remembered), journal), sessions);
    let arbiters = arbiters.map_err(StartError::Thread)?;
    let peers = peers::sockets(&shared, &config, &data_dir, port)?;

    orphans::remove(&found, &shared.disk, &shared.storage);
    super::set_aside::start(&shared);
    janitor::start(&shared, recorder.clone());
    let http = admin.as_ref().map(|port| http::start(port, &shared, recorder)).transpose()?;
    tokio::select! {
        () = led(&shared, &config, &data_dir, doubts) => {}
        () = shared.until_expelled() => {}
    }
    let may_serve = shared.expulsion().is_none();
    let accepting = listeners.into_iter().filter(|_| may_serve).flat_map(|one| one.accept(&shared)).collect();
    shared.set_ready(may_serve);
    let banner =
        banner::text(&config, data_dir.identity(), &bound, admin.as_ref().map(|port| &*port.url), peer.as_ref());
    Ok((Running { shared, accepting, http, arbiters, storage, peers, data_dir }, banner))
}

/// Creates the state that all client connections share. The other brokers' addresses come from `replayed`, the stored
/// metadata, and from `contacts`, which were learned while joining.
fn front(config: &Config, incarnation: Incarnation, replayed: &Image, contacts: Vec<Contact>) -> FrontState {
    let log_dir = config.absolute_data_dir().display().to_string();
    let settings = Arc::new(Settings::new(&config.broker, incarnation, log_dir));
    let local = Local { broker: Some(settings.broker_id), config: config.broker.clone() };
    let directory = Arc::new(Directory::new(Image::new(local)));
    directory.contacts().follow(&directory.image(), replayed);
    for contact in contacts {
        directory.contacts().hear_of(contact);
    }
    FrontState::new(directory, settings, random::seed())
}

/// Waits, for a limited time, until the partitions of this broker have leaders, and its initial users exist.
///
/// If the broker entered its cluster through seeds, it first waits, without a time limit, until it has
/// registered and the cluster is open to clients. A broker that `is_restored` waits for its registration too. With
/// `needs_acceptance` it also waits for a session with another broker, in case its data directory is a copy.
async fn led(
    shared: &Arc<ServerState>,
    config: &Config,
    data_dir: &DataDir,
    (is_restored, needs_acceptance): (bool, bool),
) {
    if is_restored {
        restored::until_registered(shared).await;
    }
    if data_dir.identity().joined.is_some() {
        majority::until_open(shared).await;
    }
    if needs_acceptance && !is_restored {
        duplicate::until_accepted(shared).await;
    }
    let patience = if shared.has_other_brokers() { CLUSTER_LEADERS } else { LEADERS };
    if tokio::time::timeout(patience, shared.starting.wait()).await.is_err() {
        let missing = shared.starting.missing();
        tracing::warn!(missing, "some partitions have no leader yet; the others are served");
    }
    initial_users::until_created(shared, config, data_dir.is_fresh()).await;
    initial_users::warn_if_unenforced(shared);
    super::redundancy::start(shared);
}

/// Replays the shared journal, and returns it with the other options of the storage threads.
fn storage_options(config: &Config, data_dir: &DataDir, wal: &Wal) -> Result<StorageOptions, StartError> {
    let max_bytes = u64::try_from(config.broker.number("storage.journal.max.bytes")).unwrap_or(0);
    let opened = data_dir.open_journal(SharedJournalOptions { max_bytes, ..SharedJournalOptions::default() }, wal);
    let (journal, replayed) = opened.map_err(StartError::SharedJournal)?;
    if replayed.bytes > 0 {
        tracing::info!(bytes = replayed.bytes, "replayed the shared journal");
    }
    let flush_threads = usize::try_from(config.broker.number("storage.flush.threads")).unwrap_or(1).max(1);
    Ok(StorageOptions { flush_threads, journal, ..StorageOptions::default() })
}

/// Opens the write-ahead log and records this process start in it. Returns the log and each replica's stored state.
fn open(entered: &Entered, clock: Clock) -> Result<(Wal, BTreeMap<TopicPartition, Remembered>), StartError> {
    let data_dir = &entered.data_dir;
    let options = JournalOptions { create: data_dir.is_fresh(), ..JournalOptions::default() };
    let wal = data_dir.open_wal(options, random::seed(), clock.now().wall)?;
    // The logs have lost no written data if the last stop flushed them, or if the machine has not rebooted since: the
    // page cache survives even a killed process. A snapshot has not taken the page cache along.
    let clean = data_dir.was_clean() || (wal.starts().same_boot() && !entered.is_restored);
    let remembered = wal.partitions().map(|(partition, state)| (partition, Remembered::of(state, clean))).collect();
    Ok((wal, remembered))
}
