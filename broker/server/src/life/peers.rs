//! Starts the sessions with other brokers, and their sockets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Contact;
use millrace_cluster::join::Member;
use millrace_cluster::leaders::Leaders;
use millrace_cluster::sessions::{LocalBroker, PeerSettings, Sessions, StartId, StoredStart};
use millrace_node::Settings;
use millrace_node::host::HostedSessions;
use millrace_storage::DataDir;
use millrace_storage::wal::{ProcessStart, Wal};
use millrace_types::{BrokerId, DirectoryId};

use super::member;
use super::peer_port::PeerPort;
use crate::actor::sessions::SessionsParts;
use crate::config::Config;
use crate::error::StartError;
use crate::peer::common::PeerContext;
use crate::peer::discovery::MAX_DISCOVERY_REQUESTS;
use crate::peer::thread::{Parts, PeerThreads};
use crate::random;
use crate::state::{PeerReport, ServerState};

/// The generation of the metadata log. It is constant, since no operation increments it.
const GENERATION: u32 = 0;

/// The number of keepalives per session timeout.
const KEEPALIVES_PER_TIMEOUT: u32 = 4;

/// The interval between WAL heartbeats. Peers notice a snapshot that is older than two of them.
const WAL_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The recorded process starts of this broker and its peers, each as a start counter (incarnation) and a random nonce.
///
/// They are copied out of the write-ahead log before the storage threads take ownership of that log.
pub(crate) struct Identity {
    cluster_id: String,
    directory: DirectoryId,
    starts: Vec<StartId>,
    seen: Vec<StoredStart>,
    reported: BTreeMap<BrokerId, StartId>,
}

impl Identity {
    /// Reads the broker's identity from `wal`, in which the current process start must already be recorded.
    pub(crate) fn of(data_dir: &DataDir, wal: &Wal) -> Self {
        let start = |boot: &ProcessStart| StartId { incarnation: boot.incarnation, nonce: boot.nonce };
        let boots = wal.starts().earlier.iter().chain([&wal.starts().current]);
        let seen = wal.seen_starts().map(|seen| StoredStart {
            broker: seen.broker,
            directory: seen.directory,
            start: StartId { incarnation: seen.incarnation, nonce: seen.nonce },
            wal_heartbeats: wal.wal_heartbeats_of(seen),
        });
        let reported = wal.reported_starts().map(|reported| {
            let start = StartId { incarnation: reported.incarnation, nonce: reported.nonce };
            (reported.broker, start)
        });
        Self {
            cluster_id: data_dir.identity().cluster_id.clone(),
            directory: data_dir.identity().directory_id,
            starts: boots.map(start).collect(),
            seen: seen.collect(),
            reported: reported.collect(),
        }
    }
}

/// Builds everything needed to start the sessions with other brokers; `None` if `peer.listener` is off.
pub(crate) fn sessions(shared: &ServerState, identity: Identity) -> Option<SessionsParts> {
    shared.node.directory.clock().prove_sleep_by(crate::clock::time_asleep);
    // A broker without sessions is alone with its clock.
    shared.node.directory.clock().start(shared.peers.queues.is_none());
    let (queue, arrivals) = shared.peers.queues.as_ref()?;
    let settings = &shared.node.settings;
    let tuned = tuned(settings);
    let local = LocalBroker {
        cluster_id: identity.cluster_id,
        broker: settings.broker_id,
        directory: identity.directory,
        starts: identity.starts,
        reported: identity.reported,
        generation: GENERATION,
    };
    let directory = Arc::clone(&shared.node.directory);
    let leaders = Leaders::new(settings.broker_id, Arc::clone(&directory), settings.leader_timeout);
    let file = shared.peers.members.as_ref().map(|members| members.load_full());
    let brokers = file.iter().flat_map(|members| members.brokers.keys().copied());
    let core = Sessions::new(&local, brokers, &identity.seen, &tuned, directory, random::seed());
    shared.peers.set_report(PeerReport { sessions: core.status().collect(), waiting: 0 });
    let hosted = HostedSessions::new(core, leaders);
    Some(SessionsParts {
        hosted,
        sockets: Arc::clone(queue),
        arrivals: Arc::clone(arrivals),
        lag_interval: tuned.keepalive,
    })
}

/// Starts the threads of the peer sockets, and the tasks that handle discovery requests. Returns
/// `None` if `peer.listener` is off.
///
/// # Errors
/// When it cannot be started.
pub(crate) fn sockets(
    shared: &Arc<ServerState>,
    config: &Config,
    data_dir: &DataDir,
    port: Option<PeerPort>,
) -> Result<Option<PeerThreads>, StartError> {
    let (Some((queue, arrivals)), Some(PeerPort { sockets, address, tls })) = (&shared.peers.queues, port) else {
        return Ok(None);
    };
    let me = shared.me();
    let identity = data_dir.identity();
    let contact = Contact { broker: me.key.broker, directory: me.key.directory, incarnation: me.incarnation, address };
    let founder = identity.joined.as_ref().map_or(DirectoryId(uuid::Uuid::nil()), |joined| joined.founder);
    let (inbound_connections, visiting) = tokio::sync::mpsc::channel(MAX_DISCOVERY_REQUESTS);
    let me = Member { cluster_id: identity.cluster_id.clone(), founder, contact };
    member::start(shared, tls.clone(), me, config.peering.seeds.clone(), visiting);
    let common = PeerContext {
        arrivals: Arc::clone(arrivals),
        shortcuts: Arc::clone(&shared.peers.shortcuts),
        placement: shared.arbiters.placement,
        inboxes: (0..shared.arbiters.placement.arbiters()).map(|one| Arc::clone(shared.arbiters.inbox(one))).collect(),
        outlets: Arc::clone(&shared.peers.outlets),
        meters: shared.meters.peers.clone(),
        watchdog: Arc::clone(&shared.arbiters.watchdog),
        clock: shared.clock,
        ends: Arc::clone(&shared.peers.ends),
        directory: Arc::clone(&shared.node.directory),
        tls,
    };
    let parts = Parts {
        sockets,
        members: shared.peers.members.clone(),
        inbound_connections,
        queue: Arc::clone(queue),
        common,
        cluster_id: identity.cluster_id.clone(),
        broker: shared.me().key.broker,
        channels: shared.node.settings.replica_fetchers,
    };
    PeerThreads::start(parts).map(Some).map_err(StartError::Thread)
}

fn tuned(settings: &Settings) -> PeerSettings {
    let session_timeout = settings.peer_session_timeout;
    PeerSettings {
        channels: settings.replica_fetchers,
        session_timeout,
        keepalive: (session_timeout / KEEPALIVES_PER_TIMEOUT).min(PeerSettings::default().keepalive),
        wal_heartbeat: Some(WAL_HEARTBEAT_INTERVAL),
        has_vitals: true,
        catch_up_rate: settings.catch_up_bytes_per_second,
        ..PeerSettings::default()
    }
}
