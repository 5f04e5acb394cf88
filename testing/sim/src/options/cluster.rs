//! Options that apply only to clusters: brokers and their roles, sessions between brokers, and disk replacement.

use std::time::Duration;

use millrace_cluster::sessions::PeerSettings;
use millrace_metadata::log::Settings as LogSettings;
use millrace_raft::Settings;
use millrace_support::SeededRng;

use super::{Options, Profile};

/// The maximum drift of a machine's clock, in microseconds per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drift(pub u64);

impl Drift {
    /// Picks a random drift for one machine, between `-self.0` and `self.0` microseconds per second.
    #[must_use]
    pub fn draw(self, rng: &mut SeededRng) -> i64 {
        if self.0 == 0 {
            return 0;
        }
        i64::try_from(rng.between(0, 2 * self.0)).unwrap_or(0) - i64::try_from(self.0).unwrap_or(0)
    }
}

/// The options that apply only to clusters.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Whether the run uses cluster mode rather than a standalone broker. A cluster can consist of one broker.
    pub founded: bool,
    /// Number of machines. Each has a broker, unless brokers join and leave.
    pub brokers: usize,
    /// The indexes of the witness-only brokers, which vote in elections but store no records.
    pub witnesses: Vec<usize>,
    /// `offsets.topic.replication.factor`.
    pub offsets_replicas: usize,
    /// How much clocks drift.
    pub drift: Drift,
    /// Minimum and maximum network delay between brokers, in microseconds.
    pub wire_delay: (u64, u64),
    /// Bytes per second in each direction of a connection between brokers; 0 for no limit.
    pub bandwidth: u64,
    /// Whether socket writes still complete while the route is blocked.
    pub sockets_take: bool,
    /// When a paused process resumes, the simulator tells its sessions core that the event loop was stalled for this
    /// long. Runs with the real broker's timers report the true time instead.
    pub reported_lag: Duration,
    /// The settings of the sessions between brokers.
    pub sessions: PeerSettings,
    /// If more bytes than this are queued for one peer broker, leaders delay their responses to the out-of-sync
    /// followers on that broker.
    pub room: usize,
    /// The Raft timeouts.
    pub timing: Settings,
    /// How one machine's disk is replaced; `None` if the run replaces no disk.
    pub replaced: Option<Replaced>,
    /// The index of the only machine whose replicated logs get corrupted.
    pub corrupt_machine: Option<usize>,
    /// Whether the logs and journals of all machines get corrupted, as far as one copy of each batch stays intact.
    pub corrupts_all: bool,
    /// `log.scrub.bytes.per.second`.
    pub scrub: u64,
    /// Mean time between two reassignment requests; 0 for no reassignments.
    pub moves_ms: u64,
    /// Whether a broker that stores records may also be a witness, a voter without records (`witness.placement`).
    pub witness_any: bool,
    /// `replica.lag.time.max.ms`, unless it is the default.
    pub lag_max: Option<Duration>,
    /// Number of racks; 0 for none. Consumers can fetch from a replica in their own rack (KIP-392).
    pub racks: u64,
    /// Whether clients write and read the topics that are deleted and recreated.
    pub churned_clients: bool,
    /// Timeouts and limits of the metadata log.
    pub log: LogSettings,
    /// `replica.fetch.max.bytes`.
    pub replica_fetch_bytes: u64,
    /// `group.initial.rebalance.delay.ms`.
    pub rebalance_delay_ms: u64,
    /// How long a preferred leader must be in sync before it asks to lead; `None` for the broker's default.
    pub timeout: Option<Duration>,
}

/// How the disk of one machine is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replaced {
    /// By an empty disk.
    Wiped,
    /// By a copy from before a start, which the peers notice. Later that is replaced by an empty disk.
    Backup,
    /// By a snapshot of the running broker, which is marked as restored, as copied files or an operator do.
    MarkedSnapshot,
    /// By such a snapshot without a mark. The peers notice it by its WAL heartbeats.
    Snapshot,
    /// It stays, but loses parts of its write-ahead log and its metadata journal.
    Journals,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            founded: false,
            brokers: 1,
            witnesses: Vec::new(),
            offsets_replicas: 1,
            drift: Drift(0),
            wire_delay: (0, 0),
            bandwidth: 0,
            sockets_take: false,
            reported_lag: Duration::ZERO,
            sessions: PeerSettings::default(),
            room: 64 << 20,
            timing: Settings::default(),
            replaced: None,
            corrupt_machine: None,
            corrupts_all: false,
            scrub: 0,
            moves_ms: 0,
            witness_any: false,
            lag_max: None,
            racks: 0,
            churned_clients: false,
            timeout: None,
            log: LogSettings::default(),
            replica_fetch_bytes: 1 << 20,
            rebalance_delay_ms: 20,
        }
    }
}

impl ClusterOptions {
    pub(super) fn draw(rng: &mut SeededRng, profile: Profile) -> Self {
        let brokers = match profile {
            Profile::Single => return Self::default(),
            Profile::Drawn => usize::try_from(rng.pick(&[1, 2, 3, 3, 3, 4, 5, 5])).unwrap_or(3),
            Profile::ExactlyOnce
            | Profile::Streams
            | Profile::Security
            | Profile::Share
            | Profile::Keys
            | Profile::Services => usize::try_from(rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5])).unwrap_or(3),
            Profile::Adoption | Profile::Restore | Profile::Carry => rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 3, 3]),
            Profile::Jobs => 3,
            Profile::Degraded | Profile::Noise => rng.pick(&[3, 3, 3, 5, 5]),
            Profile::Everything => rng.pick(&[3, 3, 3, 3, 4]),
            Profile::Corruption | Profile::Journals => rng.pick(&[3, 3, 3, 3, 3, 4, 5]),
            Profile::Tiered | Profile::Queue => rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 4]),
            Profile::Membership => {
                usize::try_from(rng.pick(&[1, 1, 1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 6])).unwrap_or(3)
            }
            Profile::Brokers(brokers) | Profile::Moving(brokers) => brokers,
        };
        let size = |rng: &mut SeededRng, choices: &[u64]| usize::try_from(rng.pick(choices)).unwrap_or(1);
        let session = rng.pick(&[200, 400, 400, 1_000]);
        let sessions = PeerSettings {
            channels: u8::try_from(rng.between(1, 3)).unwrap_or(2),
            session_timeout: Duration::from_millis(session),
            keepalive: Duration::from_millis(session / rng.between(3, 5)),
            handshake_timeout: Duration::from_millis(rng.pick(&[500, 2_000])),
            backoff_max: Duration::from_millis(rng.pick(&[50, 250])),
            refused_pause: Duration::from_millis(rng.pick(&[100, 1_000])),
            catch_up_rate: rng.pick(&[200_000, 1 << 20, 100 << 20]),
            window: size(rng, &[1, 4_096, 1 << 20]),
            frame_bytes: size(rng, &[1, 1_000, 1 << 20]),
            frame_messages: size(rng, &[1, 3, 4_096]),
            backoff_min: Duration::from_millis(rng.pick(&[1, 10, 50])),
            // Replicas fill the send queue up to `room` bytes (`SEND_BUDGET_BYTES` in the real broker). The queue must be
            // larger than that, because an overflow ends the session.
            queue_bytes: size(rng, &[4 << 20, 256 << 20]),
            ..PeerSettings::default()
        };
        Self {
            founded: true,
            brokers: brokers.clamp(1, 9),
            witnesses: Vec::new(),
            offsets_replicas: brokers.clamp(1, 3),
            drift: Drift(rng.pick(&[0, 200, 20_000])),
            wire_delay: rng.pick(&[(20, 100), (50, 1_000), (500, 10_000)]),
            sockets_take: rng.chance(50),
            reported_lag: Duration::from_millis(rng.pick(&[0, 100, 5_000])),
            room: size(rng, &[10_000, 1 << 20, 64 << 20]).min(sessions.queue_bytes / 4),
            sessions,
            timing: timing(rng),
            replaced: (profile == Profile::Journals).then_some(Replaced::Journals),
            corrupt_machine: None,
            corrupts_all: false,
            scrub: 0,
            moves_ms: 0,
            witness_any: false,
            lag_max: None,
            racks: 0,
            churned_clients: false,
            timeout: None,
            bandwidth: 0,
            log: LogSettings::default(),
            replica_fetch_bytes: 1 << 20,
            rebalance_delay_ms: 20,
        }
    }
}

/// Draws the consensus timers. The session timeout is drawn separately, with the session settings.
fn timing(rng: &mut SeededRng) -> Settings {
    let millis = |rng: &mut SeededRng, choices: &[u64]| Duration::from_millis(rng.pick(choices));
    Settings {
        election_timeout: millis(rng, &[50, 300, 300, 1_000]),
        rank_delay: millis(rng, &[0, 60, 60, 200]),
        jitter: millis(rng, &[1, 20, 20, 100]),
        provisional: millis(rng, &[1, 100, 500, 500, 3_000]),
        lag_max: millis(rng, &[100, 1_000, 10_000]),
        transfer_timeout: millis(rng, &[50, 1_000]),
        watermark_delay: millis(rng, &[0, 20, 200, 200]),
        stream_window: rng.pick(&[0, 1, 4_096, 8 << 20, 8 << 20, 8 << 20]),
        ..Settings::default()
    }
}

impl Options {
    /// Limits the bandwidth between brokers in some runs.
    pub(super) fn slow_a_network(&mut self, rng: &mut SeededRng) {
        self.cluster.bandwidth = rng.pick(&[0, 0, 0, 0, 0, 0, 20_000_000, 2_000_000, 200_000]);
    }

    /// Enables the replacement of one disk, and ensures that no record depends on that disk alone.
    ///
    /// If other replicas lost acknowledged records too, an election would need the votes of all data voters (rule R13).
    /// The replicas on the replaced disk can no longer vote, so that election would be stuck until the membership
    /// changes. To prevent such losses, topics flush every record, and flush failures are disabled.
    pub(super) fn replace_a_disk(&mut self, rng: &mut SeededRng) {
        use Replaced::{Backup, MarkedSnapshot, Snapshot, Wiped};
        let drawn = rng.pick(&[Wiped, Wiped, Backup, MarkedSnapshot, MarkedSnapshot, Snapshot]);
        let replaced = self.cluster.replaced.unwrap_or(drawn);
        self.cluster.replaced = Some(replaced);
        self.cluster.sessions.wal_heartbeat = (replaced != Wiped).then_some(Duration::from_millis(100));
        self.faults.replace_ms = rng.pick(&[300, 1_000]);
        self.faults.flush_ms = 0;
        for topic in &mut self.topics {
            topic.flush_messages = 1;
            topic.replicas = topic.replicas.max(3);
        }
    }

    /// Enables reassignments in some runs, and always for [`Profile::Moving`]. In some runs, it also lets preferred
    /// leaders take over sooner.
    pub(super) fn draw_moves(&mut self, rng: &mut SeededRng, profile: Profile) {
        let moves = rng.chance(30) || matches!(profile, Profile::Moving(_));
        let mean = rng.pick(&[50, 200, 1_000]);
        if moves && self.data_brokers() > 1 {
            self.cluster.moves_ms = mean;
        }
        self.cluster.witness_any = rng.chance(30) && self.cluster.moves_ms > 0;
        let timeout = Duration::from_millis(rng.pick(&[100, 1_000, 5_000]));
        self.cluster.timeout = rng.chance(25).then_some(timeout);
    }

    /// Draws `ack.policy`, `unclean.recovery.strategy`, the racks, and whether clients use recreated topics.
    pub(super) fn draw_policies(&mut self, rng: &mut SeededRng) {
        let quorum = rng.chance(25);
        let manual = rng.chance(25);
        // With `manual`, a partition waits for an operator if too many voters have lost acknowledged records. The
        // simulation has no operator, so use `manual` only if no enabled fault can lose acknowledged records.
        let loses =
            self.cluster.replaced.is_some() || self.cluster.corrupt_machine.is_some() || self.faults.flush_ms > 0;
        for topic in &mut self.topics {
            topic.quorum = quorum && rng.chance(50);
            topic.manual = manual && topic.is_durable() && !loses;
        }
        self.cluster.racks = if rng.chance(20) { rng.between(1, 3) } else { 0 };
        self.cluster.churned_clients = rng.chance(50);
    }

    /// Limits concurrent elections in some runs, so that they queue up as in a cluster with thousands of partitions.
    pub(super) fn queue_elections(&mut self, rng: &mut SeededRng) {
        if rng.chance(40) {
            self.cluster.sessions.elections = usize::try_from(rng.pick(&[1, 2, 4, 8])).unwrap_or(1);
        }
    }

    /// In some runs, lowers limits such as the metadata snapshot interval, so that even a short run reaches them.
    pub(super) fn lower_bounds(&mut self, rng: &mut SeededRng) {
        if !rng.chance(40) {
            return;
        }
        let size = |rng: &mut SeededRng, choices: &[u64]| usize::try_from(rng.pick(choices)).unwrap_or(1);
        self.cluster.log = LogSettings {
            snapshot_entries: size(rng, &[2, 10, 256]),
            tail_entries: size(rng, &[1, 10, 1_024]),
            max_batch_commands: size(rng, &[1, 3, 1_000]),
            resend: Duration::from_millis(rng.pick(&[20, 100, 400])),
            status: Duration::from_millis(rng.pick(&[100, 500])),
            ..LogSettings::default()
        };
        self.cluster.replica_fetch_bytes = rng.pick(&[1, 500, 10_000, 1 << 20]);
        self.cluster.rebalance_delay_ms = rng.pick(&[0, 20, 200]);
    }

    /// Returns the lowest replication factor that a reassignment may request. It is 3 if the run replaces or corrupts a
    /// disk, so that two intact copies remain.
    #[must_use]
    pub const fn moved_replicas_min(&self) -> u64 {
        if self.destroys_disks() || self.cluster.corrupt_machine.is_some() { 3 } else { 1 }
    }

    /// Whether leaders have no reason to change: the run has no faults, reassignments or early preferred leader
    /// elections.
    #[must_use]
    pub const fn leaders_stay(&self) -> bool {
        self.faults.is_calm()
            && !self.moves_replicas()
            && self.cluster.timeout.is_none()
            && self.degraded.is_none()
            && self.upgrade.is_none()
    }

    /// Whether a permanent topic has a single replica per partition for the whole run.
    #[must_use]
    pub fn is_alone(&self, topic: &str) -> bool {
        self.replicas_of(topic) == 1 && !self.moves_replicas()
    }

    /// The minimum replication factor of a new topic.
    #[must_use]
    pub const fn replicas_min(&self) -> u64 {
        if self.destroys_disks() { 3 } else { 1 }
    }

    const fn destroys_disks(&self) -> bool {
        self.cluster.replaced.is_some() || matches!(&self.membership, Some(membership) if membership.destroys)
    }

    const fn moves_replicas(&self) -> bool {
        self.cluster.moves_ms > 0 || self.membership.is_some()
    }
}

pub(crate) fn rack_name(rack: u64) -> String {
    format!("rack-{rack}")
}
