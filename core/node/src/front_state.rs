//! The state that all client connections of one broker share.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

use millrace_cluster::Directory;
use millrace_coordinator::GroupPools;
use millrace_coordinator::transaction::TransactionPools;
use millrace_metadata::config::Share;
use millrace_pools::{Kind, Pools};
use millrace_tier::Reader;
use millrace_types::Now;
use parking_lot::Mutex;

use crate::apps::AppState;
use crate::connection_state::ParkedSessions;
use crate::fault::Faults;
use crate::fetch_session::FetchSessions;
use crate::group_configs::GroupConfigRoom;
use crate::log_pools::LogPools;
use crate::loggers::Loggers;
use crate::login::TokenVerifier;
use crate::producer_ids::ProducerIds;
use crate::quota::Quotas;
use crate::responses::Responses;
use crate::settings::Settings;

/// The minimum interval, in milliseconds, between warnings that an internal topic cannot be created.
const WARNING_INTERVAL_MS: i64 = 60_000;

/// The state that all client connections of one broker share. Each connection gets a reference when it is created.
#[derive(Debug)]
pub struct FrontState {
    /// The current cluster metadata, and read-only views of this broker's replicas.
    pub directory: Arc<Directory>,
    /// The broker's settings.
    pub settings: Arc<Settings>,
    /// The memory and the places that each owner holds.
    pub pools: Pools,
    /// The replicas, disk space and segments of each owner.
    pub logs: LogPools,
    /// The cache of incremental fetch sessions (KIP-227).
    pub fetch_sessions: FetchSessions,
    /// The reader of remote records, with its cache.
    pub remote: Reader,
    /// The state of the applications.
    pub apps: AppState,
    /// The number of share sessions of all connections (KIP-932).
    pub share_sessions: Arc<AtomicUsize>,
    /// The pools of the group coordinators.
    pub(crate) group_pools: GroupPools,
    /// The clients' parts of the room for configurations of groups.
    pub(crate) group_configs: Mutex<GroupConfigRoom>,
    /// The pools of the transaction coordinators.
    pub(crate) transaction_pools: TransactionPools,
    /// The share sessions of workers whose connections have ended during a job.
    pub(crate) parked_sessions: ParkedSessions,
    /// A random number by which the coordinators of share groups tell this process from earlier ones.
    pub(crate) process: u64,
    /// The generator of producer ids (KIP-98).
    pub producer_ids: ProducerIds,
    /// The rates of the clients that have a quota.
    pub quotas: Quotas,
    /// Large responses, cached so that connections that send the same request can share them.
    pub(crate) responses: Responses,
    /// The process's log levels.
    pub loggers: Loggers,
    /// Checks the signatures of OAUTHBEARER tokens. The host sets it; without it, no token is accepted.
    pub tokens: Option<Arc<dyn TokenVerifier>>,
    /// The faults of a test, for the connections that begin after this is set. `millrace serve` never sets it.
    pub faults: OnceLock<Faults>,
    /// The time of the last warning of [`FrontState::warn_of_internal_topic`], in milliseconds since the Unix epoch.
    warned: AtomicI64,
    /// The number of client connections since the start.
    connections: AtomicU64,
}

impl FrontState {
    /// Creates the shared state at startup. `seed` must be random, so that fetch session ids differ after a restart.
    #[must_use]
    pub fn new(directory: Arc<Directory>, settings: Arc<Settings>, seed: u64) -> Self {
        let pools = Pools::default();
        let fetch_sessions = FetchSessions::new(settings.max_incremental_fetch_session_cache_slots, seed)
            .within(settings.memory(Share::FetchSessions), pools.get(Kind::FetchSessions));
        pools.get(Kind::ShareSessions).sized(settings.max_share_sessions);
        let producer_ids = ProducerIds::new(settings.broker_id);
        pools.get(millrace_pools::Kind::Producers).sized(settings.memory(Share::Producers));
        let apps = AppState::new(&pools, &settings);
        let config_bytes = directory.image().local().config.group_config_bytes();
        let group_bytes = settings.memory(Share::Groups).saturating_sub(config_bytes);
        let responses = Responses::within(settings.memory(Share::ResponseCache));
        let warned = AtomicI64::new(i64::MIN);
        Self {
            logs: LogPools::new(&pools, directory.image().local().config.max_replicas()),
            quotas: Quotas::new(Arc::clone(&directory), &settings),
            remote: Reader::new(pools.get(Kind::RemoteCache).sized(settings.remote_cache_bytes)),
            group_pools: GroupPools::new(&pools, group_bytes, settings.memory(Share::Delayed)),
            transaction_pools: TransactionPools::new(&pools, settings.memory(Share::Transactions)),
            group_configs: Mutex::new(GroupConfigRoom::new(config_bytes)),
            parked_sessions: ParkedSessions::default(),
            pools,
            directory,
            settings,
            fetch_sessions,
            apps,
            share_sessions: Arc::default(),
            process: seed >> 1,
            producer_ids,
            responses,
            loggers: Loggers::default(),
            tokens: None,
            faults: OnceLock::new(),
            warned,
            connections: AtomicU64::new(0),
        }
    }

    /// Drops cached responses that no request has used since the last call, and the caches of the applications.
    /// The host calls it every few seconds.
    pub fn sweep_responses(&self) {
        self.responses.sweep();
        self.apps.sweep();
    }

    /// Counts a new connection, and returns the number of earlier ones.
    pub(crate) fn count_connection(&self) -> u64 {
        self.connections.fetch_add(1, Relaxed)
    }

    /// Warns, at most once a minute, that an internal topic cannot be created. Clients just keep waiting for a
    /// coordinator and report no error, so the operator needs this warning. `key` sets the topic's replication factor.
    pub(crate) fn warn_of_internal_topic(&self, now: Now, topic: &str, key: &str, why: &str) {
        let last = self.warned.load(Relaxed);
        let due = now.wall.saturating_sub(last) >= WARNING_INTERVAL_MS || now.wall < last;
        if due && self.warned.compare_exchange(last, now.wall, Relaxed, Relaxed).is_ok() {
            tracing::warn!(why, "{topic} cannot be created, so its coordinators cannot serve clients; see {key}");
        }
    }
}
