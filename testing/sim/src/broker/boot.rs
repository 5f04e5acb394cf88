//! Starts a simulated broker. Like the real broker, it opens the data directory, then the write-ahead log, then the
//! metadata journal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::leaders::Leaders;
use millrace_cluster::sessions::{LocalBroker, PeerSettings, Sessions, StartId as PeerStart, StoredStart as SeenPeer};
use millrace_cluster::{Contact, Directory};
use millrace_metadata::config::{BROKER_RACK, BrokerConfig};
use millrace_metadata::log::{Member, Members};
use millrace_metadata::membership::{Feature, Founder};
use millrace_metadata::{Broker, BrokerRole, Endpoint, Image, LocalState, PeerAddress};
use millrace_node::host::{Context, HostedMetadata, HostedSessions, StoredHardState};
use millrace_node::journals::{IdentityFault, judge, judge_identity, preview};
use millrace_node::metadata_core::{MetadataCore, MetadataOptions, Orphans};
use millrace_node::{FrontState, Settings};
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_replica::SendBudget;
use millrace_storage::joining::{CoFounder, Joined};
use millrace_storage::small_files::{replace_identity, set_unreadable_aside};
use millrace_storage::wal::{ProcessStart, ReportedStart, SeenStart, Wal};
use millrace_storage::{
    DataDir, Disk, DiskError, Journal, JournalOptions, NewIdentity, SharedJournalOptions, SimDisk, list_logs,
    remove_partition_dir, sync_removals,
};
use millrace_support::SeededRng;
use millrace_types::{BrokerId, DirectoryId, Incarnation, TopicPartition};
use uuid::Uuid;

use super::disk_work::StorageThreads;
use super::host::Services;
use super::process::Process;
use crate::accounts::initial_users;
use crate::options::{SecurityOptions, TieredOptions};

/// The name of the listener that clients connect to.
pub const LISTENER: &str = "PLAINTEXT";

/// How a broker finds its cluster. Each variant stands for a choice of command-line flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The broker is started with a cluster file that lists all brokers, or is the standalone broker of the run.
    File,
    /// The broker has neither a cluster file nor `--join`. It founds a cluster that others can join.
    Alone,
    /// The broker has `--join`.
    Join {
        /// The peer addresses given to `--join`, at which the broker asks to be admitted.
        seeds: Vec<PeerAddress>,
        /// Its `node.id`, if that is set.
        id: Option<BrokerId>,
    },
}

impl Entry {
    /// The `node.id` of a broker that joins.
    #[must_use]
    pub const fn node_id(&self) -> Option<BrokerId> {
        match self {
            Self::Join { id, .. } => *id,
            Self::File | Self::Alone => None,
        }
    }
}

/// The parameters for starting a broker process.
#[derive(Debug)]
pub struct Start<'a> {
    /// The number of this process. A run numbers all its process starts, from 1.
    pub number: u64,
    /// The cluster that the broker belongs to.
    pub cluster: &'a Cluster,
    /// The broker id.
    pub broker: BrokerId,
    /// The flags by which the broker finds its cluster.
    pub entry: &'a Entry,
    /// The address for other brokers. Clients use the same host.
    pub peer: &'a PeerAddress,
    /// The feature level of the release that the broker imitates. It registers with that level, and finalizes no higher
    /// one.
    pub release_level: u16,
    /// If this process has just joined the cluster: the members that it learned of from the broker that admitted it.
    pub contacts: Vec<Contact>,
    /// The disk.
    pub disk: &'a SimDisk,
    /// Whether the simulator has damaged a file on the disk.
    pub is_damaged: bool,
    /// Identifies the current boot of the machine.
    pub boot_id: String,
    /// The broker's configuration.
    pub config: &'a BrokerConfig,
    /// The number of bytes that a journal preallocates.
    pub journal_room: u64,
    /// The sizes of the shared journal.
    pub shared_journal: SharedJournalOptions,
    /// The topics' configured segment sizes are divided by this number, so that even short runs roll segments.
    pub segment_divisor: u64,
    /// The file with which the flush of a group begins, modulo their number. Real threads flush in any order.
    pub first_flushed: usize,
    /// The settings of logins and ACLs; `None` for a listener without SASL.
    pub security: Option<SecurityOptions>,
    /// The settings of tiered storage; `None` for a broker without a store.
    pub tiered: Option<TieredOptions>,
    /// The random source.
    pub rng: SeededRng,
}

impl Start<'_> {
    /// Whether the release registers a peer address and accepts brokers that join. Release 0.1.0 does neither.
    const fn has_dynamic_membership(&self) -> bool {
        self.release_level >= Feature::DynamicMembership.level()
    }
}

/// The members and shared settings of a simulated cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The cluster id of a new data directory.
    pub id: &'static str,
    /// The brokers of the cluster file; empty if there is none.
    pub brokers: Vec<BrokerId>,
    /// The witness-only brokers. They vote in the elections of partitions, but store no records.
    pub witnesses: BTreeSet<BrokerId>,
    /// The settings of the sessions between brokers.
    pub sessions: PeerSettings,
    /// If more bytes than this are queued for one peer broker, leaders delay their responses to the out-of-sync
    /// followers on that broker.
    pub room: usize,
    /// The Raft timeouts.
    pub timing: millrace_raft::Settings,
    /// How long a preferred leader must be in sync before it requests leadership.
    pub timeout: Duration,
    /// Timeouts and limits of the metadata log.
    pub log: millrace_metadata::log::Settings,
}

/// Returns the simulated host name of a broker.
#[must_use]
pub fn host(broker: BrokerId) -> String {
    format!("b{broker}")
}

/// Builds the data with which a broker registers in the metadata log.
fn registration(start: &Start<'_>, key: ReplicaKey, incarnation: Incarnation) -> Broker {
    let is_witness = start.cluster.witnesses.contains(&key.broker);
    Broker {
        id: key.broker,
        rack: start.config.get(BROKER_RACK),
        endpoints: vec![Endpoint { listener: LISTENER.to_owned(), host: start.peer.host.clone(), port: 9092 }],
        directory: key.directory,
        incarnation,
        role: if is_witness { BrokerRole::Witness } else { BrokerRole::Data },
        peer: start.has_dynamic_membership().then(|| start.peer.clone()),
        feature_level: start.release_level,
        policy: start.security.map(|_| start.config.policy()).unwrap_or_default(),
    }
}

/// Starts a broker.
///
/// # Errors
/// A description of why the broker failed to start.
pub fn start(mut start: Start<'_>) -> Result<Process, String> {
    let disk: Arc<dyn Disk> = Arc::new(start.disk.clone());
    let uuid = Uuid::from_u64_pair(start.rng.number(), start.rng.number());
    let new = NewIdentity { directory_id: DirectoryId(uuid), cluster_id: start.cluster.id.to_owned() };
    if start.is_damaged {
        heal_small_files(&start, &disk, new.clone()).map_err(|error| error.to_string())?;
    }
    let data_dir = DataDir::open_on(disk, new, start.boot_id.clone()).map_err(|error| error.to_string())?;
    let options = JournalOptions {
        room: start.journal_room,
        reserve: start.journal_room / 4,
        create: data_dir.is_fresh(),
        ..JournalOptions::default()
    };
    heal(&start, &data_dir, &options)?;
    data_dir.examine_journal().map_err(|error| error.to_string())?;
    // The number of the process grows as a wall clock does.
    let wal = data_dir.open_wal(options.clone(), start.rng.number(), start.number.cast_signed());
    let mut wal = wal.map_err(|error| error.to_string())?;
    let (shared, _) = data_dir.open_journal(start.shared_journal, &wal).map_err(|error| error.to_string())?;
    let mut remembered = remembered(&data_dir, &wal);
    let (core, journal) = metadata(&start, &data_dir, &wal, options)?;
    let key = ReplicaKey { broker: start.broker, directory: data_dir.identity().directory_id };
    let orphans = orphans(data_dir.disk(), &core, &mut wal, &mut remembered, key);
    let orphans = orphans.map_err(|error| error.to_string())?;
    let core = core.with_found(&orphans, wal.peers());
    let me = ReplicaInstance { key, incarnation: wal.starts().current.incarnation };
    let mut settings = Settings::new(start.config, me.incarnation, "/data".to_owned());
    settings.remote_cache_bytes = start.tiered.map_or(settings.remote_cache_bytes, |own| own.cache_bytes);
    let local = LocalState {
        broker: Some(settings.broker_id),
        config: start.config.clone(),
        release_level: start.release_level,
    };
    let directory = Arc::new(Directory::new(Image::new(local)));
    directory.contacts().follow(&directory.image(), core.image());
    for contact in std::mem::take(&mut start.contacts) {
        directory.contacts().hear_of(contact);
    }
    let peers = sessions(&mut start, &data_dir.identity().cluster_id, me, &wal, &directory);
    let leaders = Leaders::new(start.broker, Arc::clone(&directory), Some(start.cluster.timeout));
    let context = Context {
        front: Arc::new(FrontState::new(directory, Arc::new(settings), start.rng.number())),
        me,
        disk: Arc::clone(data_dir.disk()),
        journal: shared.clone(),
        send_budget: Arc::new(SendBudget::new(start.cluster.room)),
        timing: start.cluster.timing,
        has_peers: !peers.is_alone() || start.has_dynamic_membership(),
    };
    let sessions = context.has_peers.then(|| HostedSessions::new(peers, leaders));
    let storage = StorageThreads::new(Arc::clone(data_dir.disk()), wal, journal, shared, start.first_flushed);
    let tier_sizes = start.tiered.map(|own| own.sizes).unwrap_or_default();
    let services = Services::new(context, storage, start.segment_divisor, tier_sizes, start.security);
    Ok(Process::new(start.number, data_dir, orphans, services, HostedMetadata::new(core, remembered), sessions))
}

/// Does what a start does, and what `millrace repair` does for a wrong bit in the format version.
fn heal_small_files(start: &Start<'_>, disk: &Arc<dyn Disk>, new: NewIdentity) -> Result<(), DiskError> {
    set_unreadable_aside(&**disk)?;
    let listed = (*start.entry == Entry::File).then_some(start.cluster.id);
    match judge_identity(&**disk, preview(disk).as_ref(), listed, new) {
        Some(IdentityFault { derived: Some(identity), .. }) => replace_identity(&**disk, &identity).map(drop),
        _ => Ok(()),
    }
}

/// Salvages damaged journals. No run has a fault that would need an operator.
fn heal(start: &Start<'_>, data_dir: &DataDir, options: &JournalOptions) -> Result<(), String> {
    let lists_others = *start.entry == Entry::File && start.cluster.brokers.len() > 1;
    let judgement = judge(data_dir, start.config, lists_others).map_err(|error| error.to_string())?;
    match judgement.damages().first() {
        Some(damage) if !start.is_damaged => Err(format!("nothing has damaged {damage}")),
        Some(damage) if judgement.needs_operator() => Err(format!("no other broker is known to heal {damage}")),
        _ => judgement
            .salvage(data_dir, options, start.number.cast_signed())
            .map(drop)
            .map_err(|error| error.to_string()),
    }
}

fn reported_start(reported: ReportedStart) -> PeerStart {
    PeerStart { incarnation: reported.incarnation, nonce: reported.nonce }
}

fn sessions(
    start: &mut Start<'_>,
    cluster_id: &str,
    me: ReplicaInstance,
    wal: &Wal,
    directory: &Arc<Directory>,
) -> Sessions {
    let brokers = if *start.entry == Entry::File { start.cluster.brokers.clone() } else { Vec::new() };
    let seed = if brokers.is_empty() && !start.has_dynamic_membership() { 0 } else { start.rng.number() };
    let boot = wal.starts();
    let starts = boot.earlier.iter().chain([&boot.current]);
    let start_of = |boot: &ProcessStart| PeerStart { incarnation: boot.incarnation, nonce: boot.nonce };
    let local = LocalBroker {
        cluster_id: cluster_id.to_owned(),
        broker: me.key.broker,
        directory: me.key.directory,
        starts: starts.filter(|boot| boot.directory == me.key.directory).map(start_of).collect(),
        reported: wal.reported_starts().map(|reported| (reported.broker, reported_start(reported))).collect(),
        generation: 0,
    };
    let seen = |seen: SeenStart| {
        let start = PeerStart { incarnation: seen.incarnation, nonce: seen.nonce };
        SeenPeer { broker: seen.broker, directory: seen.directory, start, wal_heartbeats: wal.wal_heartbeats_of(seen) }
    };
    let seen: Vec<SeenPeer> = wal.seen_starts().map(seen).collect();
    Sessions::new(&local, brokers, &seen, &start.cluster.sessions, Arc::clone(directory), seed)
}

fn remembered(data_dir: &DataDir, wal: &Wal) -> BTreeMap<TopicPartition, StoredHardState> {
    let clean = data_dir.was_clean() || wal.starts().same_boot();
    wal.partitions().map(|(tp, state)| (tp, StoredHardState::of(state, clean))).collect()
}

/// Finds the partitions on this disk that were deleted or reassigned to other brokers, and drops their hard state (vote
/// and epochs). Also removes the directories of the reassigned partitions.
fn orphans(
    disk: &Arc<dyn Disk>,
    core: &MetadataCore,
    wal: &mut Wal,
    remembered: &mut BTreeMap<TopicPartition, StoredHardState>,
    me: ReplicaKey,
) -> Result<Orphans, DiskError> {
    let directories = list_logs(&**disk)?;
    let hard_state = remembered.iter().map(|(partition, known)| (*partition, known.hard_state.clone())).collect();
    let orphans = Orphans::find(core.image(), &hard_state, &directories, me);
    let records = orphans.records();
    if !records.is_empty() {
        wal.write(&records)?;
        wal.flush()?;
    }
    for partition in orphans.former() {
        remove_partition_dir(&**disk, *partition)?;
    }
    for (partition, hard_state) in orphans.retired() {
        remove_partition_dir(&**disk, *partition)?;
        remembered.insert(*partition, StoredHardState::of_retired(hard_state));
    }
    remembered.retain(|partition, _| wal.partition(*partition).is_some());
    sync_removals(&**disk).map(|()| orphans)
}

fn metadata(
    start: &Start<'_>,
    data_dir: &DataDir,
    wal: &Wal,
    options: JournalOptions,
) -> Result<(MetadataCore, Journal), String> {
    let create = data_dir.is_fresh() || wal.partitions().next().is_none();
    let opened = data_dir.open_metadata(JournalOptions { create, ..options });
    let (journal, records, _report) = opened.map_err(|error| error.to_string())?;
    let key = ReplicaKey { broker: start.broker, directory: data_dir.identity().directory_id };
    let broker = registration(start, key, wal.starts().current.incarnation);
    let mut rng = start.rng.clone();
    let options = MetadataOptions {
        cluster_id: data_dir.identity().cluster_id.clone(),
        members: members(start, data_dir.identity().joined.as_ref()),
        broker,
        config: start.config.clone(),
        log: start.cluster.log.clone(),
        seed: u128::from(rng.number()) << 64 | u128::from(rng.number()),
    };
    let core = MetadataCore::new(options, &records).map_err(|error| error.to_string())?;
    Ok((core.with_initial_users(start.security.map(|own| initial_users(own.mechanism, own.has_greedy_user))), journal))
}

fn members(start: &Start<'_>, joined: Option<&Joined>) -> Members {
    let member = |broker: &BrokerId| (*broker, Member { host: host(*broker), port: 9092 });
    let founder = |one: &CoFounder| Founder {
        directory: one.directory_id,
        peer: PeerAddress { host: one.host.clone(), port: one.port },
    };
    let founders: Vec<Founder> = joined.iter().flat_map(|joined| &joined.founders).map(founder).collect();
    match (start.entry, &start.cluster.brokers[..]) {
        (Entry::Join { .. }, _) if founders.is_empty() => Members::joined(),
        (Entry::Join { .. }, _) => Members::named_by(start.broker, founders),
        (Entry::Alone, _) | (Entry::File, []) => Members::alone(start.broker),
        (Entry::File, brokers) => Members::new(brokers.iter().map(member).collect()),
    }
}
