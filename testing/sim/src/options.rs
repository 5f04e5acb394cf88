//! The settings and fault rates of a run. They are drawn from the seed once, and printed in the trace.

mod adoption;
mod carry;
mod cluster;
mod corruption;
mod degraded;
mod everything;
mod exactly_once;
mod faults;
mod focus;
mod jobs;
mod keys;
mod membership;
mod noise;
mod profile;
mod restore;
mod security;
mod services;
mod share;
mod streams;
mod tiered;
mod upgrade;

pub use adoption::{AdoptionOptions, LONG_RETENTION_MS, Mishap, Source};
pub(crate) use cluster::rack_name;
pub use cluster::{ClusterOptions, Drift, Replaced};
pub use degraded::{DegradedOptions, Lasting, Load, NEAR, Routes};
pub use exactly_once::{COPIERS, COPIES, ExactlyOnceOptions, PAYMENTS, TABLE, TRANSACTION_TIMEOUT_MS, TopicKind};
pub use faults::FaultOptions;
pub use focus::Focus;
pub use jobs::{JOBS, JobsOptions};
pub use keys::{KeysOptions, MOST_DRIFT, STORE};
pub use membership::{Action, Ending, FIRST_SEED_OF_ALL_LEVELS, MembershipOptions, Origin};
pub use noise::Noise;
pub use profile::Profile;
pub use restore::RestoreOptions;
pub use security::SecurityOptions;
pub use services::ServicesOptions;
pub use share::{DEAD_LETTERS, MAX_LOCKS, QueueOptions, ShareOptions, WORKERS};
pub use streams::{STREAMS_GROUP, StreamsOptions};
pub use tiered::{SWEEP_INTERVAL_MS, TieredOptions};
pub use upgrade::{RETURN_LEVEL, SLOW_LETTERS, SLOW_WORKERS, UPGRADING_DIGITS, UpgradeOptions};

use std::fmt;

use millrace_storage::SharedJournalOptions;
use millrace_support::SeededRng;

/// Which kinds of faults a run may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Kinds {
    /// All faults that the seed selects.
    #[default]
    All,
    /// Crashes, clean stops, power losses and process pauses.
    Crash,
    /// Connection resets, network partitions and leadership transfers.
    Network,
    /// Disk faults, and power losses that reveal unflushed data.
    Disk,
    /// No faults.
    None,
}

/// The settings of a permanent topic, which exists for the whole run.
#[derive(Debug, Clone)]
pub struct TopicOptions {
    /// The topic name.
    pub name: &'static str,
    /// Whether the topic is compacted or gets transactions.
    pub kind: TopicKind,
    /// Number of partitions.
    pub partitions: i32,
    /// `flush.messages`. With 1, records are flushed before they are acknowledged.
    pub flush_messages: u64,
    /// `flush.ms`.
    pub flush_ms: u64,
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`; `None` for the default, which no run reaches.
    pub segment_ms: Option<i64>,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u64,
    /// Whether a client deletes records of this topic during the run.
    pub trimmed: bool,
    /// The key and the value of a retention limit. Without one, retention deletes nothing.
    pub retention: Option<(&'static str, u64)>,
    /// Number of replicas.
    pub replicas: usize,
    /// `min.insync.replicas`.
    pub min_in_sync: u64,
    /// Whether `ack.policy` is `quorum`.
    pub quorum: bool,
    /// Whether `unclean.recovery.strategy` is `manual`.
    pub manual: bool,
}

impl TopicOptions {
    /// Whether records are flushed before they are acknowledged.
    #[must_use]
    pub const fn is_durable(&self) -> bool {
        self.flush_messages == 1
    }
}

/// All settings of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Length of the phase with faults, in virtual milliseconds.
    pub safety_ms: u64,
    /// The topics.
    pub topics: Vec<TopicOptions>,
    /// Number of clients of each kind: idempotent producers, plain producers, consumers, group members.
    pub clients: [u64; 4],
    /// Maximum number of records that each producer sends during the faults.
    pub records: u64,
    /// The maximum number of filler bytes that a producer appends to a record's value.
    pub padding: u64,
    /// `batch.size` of producers.
    pub batch_bytes: u64,
    /// Maximum time between two sends of a producer, in microseconds.
    pub send_gap: u64,
    /// The producers' compression codec, by its number in the Kafka protocol.
    pub codec: u64,
    /// `fetch.max.bytes` of consumers.
    pub fetch_bytes: u64,
    /// Minimum and maximum network delay between clients and brokers, in microseconds.
    pub delay: (u64, u64),
    /// Maximum delay of a message between cores, in microseconds.
    pub mailbox_delay: u64,
    /// Shortest and longest duration of a flush in microseconds.
    pub flush_delay: (u64, u64),
    /// The file with which the flush of a group begins, modulo their number. Real threads flush in any order.
    pub first_flushed: usize,
    /// Percentage of writes after which the kernel writes a page back by itself.
    pub write_back_percent: u8,
    /// Bytes that a journal allocates for records after its snapshot.
    pub journal_room: u64,
    /// `log.segment.initial.bytes`.
    pub initial_segment_bytes: u64,
    /// Segment sizes are divided by this number, so that segments can be smaller than any topic setting allows.
    pub segment_divisor: u64,
    /// Partitions of `__consumer_offsets`.
    pub offsets_partitions: u64,
    /// `log.retention.check.interval.ms`.
    pub check_interval_ms: u64,
    /// `connection.max.in.flight.requests`.
    pub max_in_flight: u64,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions: u64,
    /// The rate of each kind of fault.
    pub faults: FaultOptions,
    /// The settings that apply only to clusters.
    pub cluster: ClusterOptions,
    /// How brokers join and leave; `None` if the set of brokers is fixed.
    pub membership: Option<MembershipOptions>,
    /// The clients and settings of compaction, transactions and KIP-848 groups; `None` if the run has none.
    pub exactly_once: Option<ExactlyOnceOptions>,
    /// The application of the streams group; `None` if the run has none.
    pub streams: Option<StreamsOptions>,
    /// The settings of logins, ACLs and quotas; `None` if the listener is open to everybody.
    pub security: Option<SecurityOptions>,
    /// The settings of the share group; `None` if the run has none.
    pub share: Option<ShareOptions>,
    /// The queue with slow jobs; `None` if the run has none.
    pub jobs: Option<JobsOptions>,
    /// The settings of the store and of tiered topics; `None` if the run has no store.
    pub tiered: Option<TieredOptions>,
    /// The clients and faults of the key-value store; `None` if the run has none.
    pub keys: Option<KeysOptions>,
    /// The source and the promotion; `None` if the run has only one cluster.
    pub adoption: Option<AdoptionOptions>,
    /// The restore points and the applications; `None` if the run loses no cluster.
    pub restore: Option<RestoreOptions>,
    /// The lasting fault; `None` if the run does not judge the service under one.
    pub degraded: Option<DegradedOptions>,
    /// The upgrade of a cluster with all features, and its further actors; `None` if the run has none.
    pub upgrade: Option<UpgradeOptions>,
    /// The users of the registry and of the health; `None` if the run has none.
    pub services: Option<ServicesOptions>,
}

impl Options {
    /// The sizes of the shared journal. They follow from other options, so that stored seeds keep their values.
    #[must_use]
    pub fn shared_journal(&self) -> SharedJournalOptions {
        let least = 4_096 + 4 * self.journal_room;
        let max_entry = [0, 150, 500, 4_000][self.safety_ms as usize % 4];
        let budget = [0, 0, 2_048, 1 << 20][self.safety_ms as usize / 4 % 4];
        let buffers = millrace_storage::BufferOptions { budget, largest: 2_048, burst: 0 };
        SharedJournalOptions { max_bytes: 4 * least, least, per_log: 2_048, max_entry, buffers }
    }

    /// Picks random options for a run. When adding an option, draw it last, so that existing seeds keep their values
    /// for the other options.
    #[must_use]
    pub fn draw(rng: &mut SeededRng, profile: Profile, kinds: Kinds) -> Self {
        let mut options = Self::draw_single(rng);
        options.cluster = ClusterOptions::draw(rng, profile);
        if options.cluster.founded {
            options.cluster(rng);
            options.slow_a_network(rng);
        }
        options.faults.keep(kinds);
        if options.cluster.founded {
            options.draw_moves(rng, profile);
            options.draw_policies(rng);
        }
        options.fill_disks_for_long(rng);
        if options.cluster.founded {
            options.queue_elections(rng);
            options.lower_bounds(rng);
        }
        match profile {
            Profile::Single | Profile::Drawn | Profile::Brokers(_) | Profile::Moving(_) => {}
            Profile::Membership => options.draw_membership(rng, kinds),
            Profile::ExactlyOnce => {
                options.draw_exactly_once(rng);
                if kinds == Kinds::All {
                    options.draw_focus(rng);
                }
                if rng.chance(15) {
                    options.secure(rng);
                }
            }
            Profile::Streams => options.draw_streams(rng),
            Profile::Security => options.draw_security(rng),
            Profile::Share => options.draw_share(rng),
            Profile::Queue => options.draw_queue(rng),
            Profile::Jobs => options.draw_jobs(rng),
            Profile::Tiered => options.draw_tiered(rng, kinds),
            Profile::Keys => options.draw_keys(rng, kinds),
            Profile::Adoption => options.draw_adoption(rng, kinds),
            Profile::Corruption => options.corrupt_everywhere(rng, kinds),
            Profile::Journals => options.damage_journals(rng),
            Profile::Restore => options.draw_restore(rng, kinds),
            Profile::Carry => options.draw_carry(rng, kinds),
            Profile::Degraded => options.draw_degraded(rng),
            Profile::Noise => options.draw_noise(rng),
            Profile::Services => options.draw_services(rng, kinds),
            Profile::Everything => options.draw_everything(rng, kinds),
        }
        options.fail_in_passing(rng.clone());
        options
    }

    /// Sets the options that follow from the number of the seed, since a draw would change the runs of stored seeds.
    pub(crate) fn vary(&mut self, seed: u64, profile: Profile, kinds: Kinds) {
        if profile == Profile::Everything && kinds == Kinds::All && UPGRADING_DIGITS.contains(&(seed % 10)) {
            *self = Self::draw_upgrade(seed);
        }
        self.choose_old_level(seed);
        self.widen_jobs(seed);
        self.restore.iter_mut().for_each(|own| own.has_slow_points = seed % 10 == 9);
        if profile == Profile::Drawn && seed >= 1_000_000 && seed % 4 == 3 {
            // Replicas take this time from the configuration, not from `timing`.
            self.cluster.lag_max = Some(self.cluster.timing.lag_max);
        }
        if profile == Profile::Membership {
            self.abandon_pairs(seed);
            self.choose_levelling(seed);
        }
        if profile == Profile::Journals && seed % 4 == 3 {
            let rng = &mut SeededRng::new(!seed);
            self.draw_tiered(rng, kinds);
            self.damage_journals(rng);
            // These runs are longer. A manifest without pages would outgrow the smallest cache, which no broker accepts.
            let unpaged = self.tiered.iter_mut().filter(|own| own.sizes.page > 100);
            unpaged.for_each(|own| own.cache_bytes = own.cache_bytes.max(64 << 10));
        }
    }

    /// Adds passing failures to half of the runs that have failed flushes or full disks. It draws from a copy of the
    /// generator, so that the other runs stay as they are.
    fn fail_in_passing(&mut self, mut rng: SeededRng) {
        if self.faults.flush_ms + self.faults.full_ms > 0 && rng.chance(50) {
            self.faults.passing_ms = rng.pick(&[100, 500]);
        }
    }

    /// In some runs, keeps a full disk full for so long that its broker hands over leadership. Such runs get a longer
    /// fault phase.
    fn fill_disks_for_long(&mut self, rng: &mut SeededRng) {
        if self.faults.full_ms > 0 && rng.chance(40) {
            self.faults.full_long_percent = rng.pick(&[20, 60]);
            self.safety_ms = self.safety_ms.max(6_000);
        }
    }

    fn draw_single(rng: &mut SeededRng) -> Self {
        let segment = |rng: &mut SeededRng| rng.pick(&[4_096, 8_192, 32_768, 1 << 20]);
        let topic = |rng: &mut SeededRng, name, durable: bool, trimmed| TopicOptions {
            name,
            kind: TopicKind::Plain,
            partitions: i32::try_from(rng.between(1, 3)).unwrap_or(1),
            flush_messages: if durable { 1 } else { rng.pick(&[2, 10, 100, 1_000_000]) },
            flush_ms: rng.pick(&[5, 50, 500, 1_000_000]),
            segment_bytes: segment(rng),
            segment_ms: None,
            index_interval_bytes: rng.pick(&[0, 100, 4_096]),
            trimmed,
            retention: None,
            replicas: 1,
            min_in_sync: 1,
            quorum: false,
            manual: false,
        };
        let topics = vec![
            topic(rng, "orders", true, false),
            topic(rng, "clicks", false, false),
            topic(rng, "trimmed", true, true),
        ];
        let delay = rng.pick(&[(50, 200), (100, 2_000), (1_000, 20_000)]);
        let flush_delay = rng.pick(&[(20, 100), (500, 3_000), (2_000, 30_000)]);
        Self {
            safety_ms: rng.between(500, 3_000),
            topics,
            clients: [rng.pick(&[1, 1, 2, 3]), rng.pick(&[0, 0, 1, 2]), rng.pick(&[1, 1, 2]), rng.between(0, 2)],
            records: rng.between(20, 150),
            padding: rng.pick(&[0, 50, 400, 3_000]),
            batch_bytes: rng.pick(&[100, 1_000, 16_384]),
            send_gap: rng.pick(&[500, 5_000, 40_000]),
            codec: rng.pick(&[0, 0, 0, 0, 1, 2, 3, 4]),
            fetch_bytes: rng.pick(&[1, 500, 10_000, 1 << 20]),
            delay,
            mailbox_delay: rng.pick(&[0, 20, 500]),
            flush_delay,
            first_flushed: usize::try_from(rng.pick(&[0, 2, 1_000])).unwrap_or(2),
            write_back_percent: u8::try_from(rng.pick(&[0, 10, 60])).unwrap_or(10),
            journal_room: rng.pick(&[2_048, 8_192, 65_536]),
            initial_segment_bytes: rng.pick(&[4_096, 65_536]),
            segment_divisor: rng.pick(&[1, 1, 4, 16]),
            offsets_partitions: rng.between(1, 3),
            check_interval_ms: rng.pick(&[200, 1_000, 300_000]),
            max_in_flight: rng.pick(&[1, 2, 5, 100]),
            fetch_sessions: rng.pick(&[0, 1, 1_000]),
            faults: FaultOptions::draw(rng),
            cluster: ClusterOptions::default(),
            membership: None,
            exactly_once: None,
            streams: None,
            security: None,
            share: None,
            jobs: None,
            tiered: None,
            keys: None,
            adoption: None,
            restore: None,
            degraded: None,
            upgrade: None,
            services: None,
        }
    }

    /// Adjusts the single-broker options for a cluster.
    fn cluster(&mut self, rng: &mut SeededRng) {
        let brokers = self.cluster.brokers;
        for topic in &mut self.topics {
            let all = rng.chance(50);
            topic.replicas = if all { brokers } else { usize::try_from(rng.between(1, brokers as u64)).unwrap_or(1) };
            topic.min_in_sync = rng.between(1, topic.replicas as u64);
        }
        self.journal_room = rng.pick(&[16_384, 65_536]);
        self.safety_ms = rng.between(1_000, 6_000);
        self.faults.draw_cluster(rng);
        match rng.below(100) {
            _ if self.cluster.replaced.is_some() => self.replace_a_disk(rng),
            0..12 if brokers >= 3 => self.replace_a_disk(rng),
            12..24 if brokers >= 3 => {
                self.cluster.corrupt_machine = usize::try_from(rng.below(brokers as u64)).ok();
                self.faults.corruption_percent = rng.pick(&[30, 80]);
                self.faults.kill_ms = rng.pick(&[200, 500]);
                self.segment_divisor = rng.pick(&[4, 16]);
            }
            _ => {}
        }
        let corrupts = self.cluster.corrupt_machine.is_some();
        self.cluster.scrub = match rng.chance(20) {
            _ if corrupts => rng.pick(&[30_000_000, 100_000_000]),
            true => 10_000_000,
            false => 0,
        };
        if rng.chance(6) {
            self.faults = FaultOptions::none();
        }
        if brokers >= 3 && rng.chance(15) {
            self.add_witnesses(rng);
        }
        if !self.faults.is_calm() && rng.chance(20) {
            self.faults.hang_ms = rng.pick(&[500, 2_000]);
        }
    }

    /// Makes one or two brokers witness-only: they vote, but store no records. Most topics get an even number of
    /// replicas, so that they need a witness to break ties.
    fn add_witnesses(&mut self, rng: &mut SeededRng) {
        let brokers = self.cluster.brokers;
        let most = if self.cluster.replaced.is_some() { brokers.saturating_sub(3) } else { brokers - 2 };
        let count = usize::try_from(rng.between(1, 2)).unwrap_or(1).min(most);
        let first = usize::try_from(rng.below(brokers as u64)).unwrap_or(0);
        self.cluster.witnesses = (first..first + count).map(|at| at % brokers).collect();
        let data = self.data_brokers();
        let fewest = self.replicas_min();
        for topic in &mut self.topics {
            let even = rng.pick(&[2, 2, 4]).max(fewest + fewest % 2);
            let even = if even > data as u64 && fewest <= 2 { 2 } else { even };
            let wanted = if rng.chance(70) { even } else { topic.replicas as u64 };
            topic.replicas = usize::try_from(wanted).unwrap_or(2).min(data);
            topic.min_in_sync = rng.between(1, topic.replicas as u64);
        }
        self.cluster.offsets_replicas = usize::try_from(rng.between(2, 3).max(fewest)).unwrap_or(2).min(data);
    }

    /// Number of brokers that hold replicas at the beginning.
    #[must_use]
    pub const fn data_brokers(&self) -> usize {
        match &self.membership {
            Some(membership) => membership.first,
            None => self.cluster.brokers - self.cluster.witnesses.len(),
        }
    }

    /// Whether the run uses cluster mode rather than a standalone broker. A cluster can consist of one broker.
    #[must_use]
    pub const fn is_cluster(&self) -> bool {
        self.cluster.founded
    }

    /// The number of machines, including spare ones that run no broker. No partition can have more copies than this.
    #[must_use]
    pub const fn copies(&self) -> usize {
        self.cluster.brokers
    }

    /// The initial replication factor of a permanent topic.
    #[must_use]
    pub fn replicas_of(&self, topic: &str) -> usize {
        self.topics.iter().find(|known| known.name == topic).map_or(1, |known| known.replicas)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
