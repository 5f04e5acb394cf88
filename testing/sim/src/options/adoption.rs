//! Options of the runs in which a cluster adopts another one. They are small, since such a run simulates both.
//!
//! With `--adoption`, a cluster adopts a second simulated cluster, or a script that answers like Apache Kafka. The
//! source compacts, truncates and loses records. During the faults, an operator fences the source's topics, promotes
//! the mirrors, and hands them back to the source with the command `return`.
//!
//! A mirror notices a truncation at the source by comparing its last batch with the source's. If the source may have
//! removed that batch, I51 accepts that the mirror misses the truncation, which is a limit of E8. I54, and I53's check
//! that an import waits for records, skip a partition whose source has lost records.
//!
//! These runs do not cover:
//!
//! - copied ACLs and quotas, share groups, `recopy`, the promotion of single topics, and a `return` to a simulated
//!   cluster;
//! - mirrors that are tiered, corrupt or recovered by force, or that acknowledge from the page cache;
//! - clocks that drift or jump.

use std::time::Duration;

use millrace_metadata::adoption::Promotion;
use millrace_support::SeededRng;

use super::{Drift, FaultOptions, Kinds, Options, PAYMENTS, Profile, TABLE, TopicKind, carry};

/// A `delete.retention.ms` that no run reaches.
pub const LONG_RETENTION_MS: u64 = 3_600_000;

/// The kind of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A simulated cluster of this many brokers.
    Cluster(usize),
    /// Three simulated brokers, of which an operator gives up two.
    Recovered,
    /// A script that behaves like Apache Kafka.
    Script(Mishap),
    /// The same without topic ids, and without the test for divergence in a fetch.
    OldScript(Mishap),
}

/// An event at a scripted source that can stop a mirror, or the offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// Nothing of the kind happens.
    None,
    /// An unclean election.
    Truncation,
    /// The deletion of a topic.
    Deletion,
    /// The deletion of a topic, and a new one of its name.
    Recreation,
    /// A batch of format 0 or 1.
    OldFormat,
    /// A transaction that never ends.
    Hanging,
}

/// The options that the two sides of an adoption share.
#[derive(Debug, Clone, Copy)]
pub struct AdoptionOptions {
    /// Whether the surrounding options are those of the source.
    pub is_source: bool,
    /// The kind of the source.
    pub source: Source,
    /// The time for which the source runs before our brokers start.
    pub head_start_ms: u64,
    /// The time for which the source takes writes.
    pub writes_ms: u64,
    /// The promotion that the operator asks for, if any.
    pub promotion: Option<Promotion>,
    /// Whether the operator fences the source, which must be a script.
    pub fences: bool,
    /// Whether faults aim at elections, at the order to promote, and at the cut.
    pub aims: bool,
    /// The percentage of the source's responses that are held back, and of copies that meet a full mailbox.
    pub problem_percent: u64,
    /// `delete.retention.ms` at the source.
    pub delete_retention_ms: u64,
    /// Whether the source has a queue too.
    pub has_queue: bool,
}

impl Options {
    /// The options of the adoption, if this cluster is the one that adopts.
    #[must_use]
    pub fn adopts(&self) -> Option<AdoptionOptions> {
        self.adoption.filter(|own| !own.is_source)
    }

    /// Whether an operator gives up the majority of each partition.
    #[must_use]
    pub fn forces(&self) -> bool {
        self.tiered.is_some_and(|own| own.forces)
            || self.adoption.is_some_and(|own| own.is_source && own.source == Source::Recovered)
    }

    /// Returns the settings of the brokers that adopt, as keys and values.
    #[must_use]
    pub fn adopting_broker(&self) -> Vec<(&'static str, String)> {
        let numbers = [
            // A run is far shorter than the default, and ends only when the log starts are level.
            ("adopt.delete.delay.ms", if self.safety_ms.is_multiple_of(2) { 0 } else { 400 }),
            ("default.replication.factor", self.data_brokers()),
            ("log.cleaner.backoff.ms", 500),
            ("log.cleaner.dedupe.buffer.size", 4_096),
            // The source's transactions then look like hanging ones.
            ("transaction.max.timeout.ms", 200),
            ("transaction.state.log.num.partitions", 1),
            ("transaction.state.log.replication.factor", self.replicas_min() as usize),
            ("transaction.state.log.min.isr", 1),
        ];
        let queue = carry::BROKER.into_iter().filter(|_| self.adoption.is_some_and(|own| own.has_queue));
        let numbers = numbers.into_iter().map(|(key, value)| (key, value as u64)).chain(queue);
        numbers.map(|(key, value)| (key, value.to_string())).collect()
    }

    /// Replaces the topics and clients of a cluster by two mirrors.
    pub(super) fn draw_adoption(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        use Mishap::{Deletion, Hanging, OldFormat, Recreation, Truncation};
        let aims = kinds == Kinds::All && self.cluster.brokers == 3 && rng.chance(40);
        if aims {
            self.faults = FaultOptions { transfer_ms: 500, ..FaultOptions::none() };
        }
        self.make_small();
        let mishaps = [Truncation, Truncation, Truncation, Deletion, Recreation, OldFormat, Hanging];
        let mishap = if rng.chance(50) { rng.pick(&mishaps) } else { Mishap::None };
        let source = match rng.below(100) {
            0..35 => Source::Cluster(1),
            35..48 => Source::Cluster(3),
            48..55 => Source::Recovered,
            55..70 if mishap != Recreation => Source::OldScript(mishap),
            _ => Source::Script(mishap),
        };
        let promotion = rng.pick(&[None, Some(Promotion::Checked), Some(Promotion::Forced)]);
        let promotion = promotion.or_else(|| aims.then_some(Promotion::Forced));
        let head_start_ms = rng.pick(&[0, 200, 600]);
        self.safety_ms = rng.between(1_200, 2_000);
        let writes_ms = head_start_ms + self.safety_ms / if promotion == Some(Promotion::Checked) { 2 } else { 1 };
        self.adoption = Some(AdoptionOptions {
            is_source: false,
            source,
            head_start_ms,
            writes_ms,
            promotion,
            fences: matches!(source, Source::Script(_) | Source::OldScript(_)) && rng.chance(60),
            aims,
            problem_percent: if self.faults.is_calm() { 0 } else { rng.pick(&[0, 3, 10]) },
            delete_retention_ms: rng.pick(&[100, LONG_RETENTION_MS, LONG_RETENTION_MS]),
            has_queue: false,
        });
        self.cluster.moves_ms = if self.cluster.moves_ms > 0 && !aims { 500 } else { 0 };
        let replicas = self.data_brokers();
        self.topics.truncate(2);
        let topics = [(TABLE, TopicKind::Compacted), (PAYMENTS, TopicKind::Transactional)];
        for (topic, (name, kind)) in self.topics.iter_mut().zip(topics) {
            topic.name = name;
            topic.kind = kind;
            topic.partitions = 1;
            topic.replicas = replicas;
            topic.min_in_sync = 1;
            topic.flush_messages = 1;
        }
    }

    /// Draws the options of the source, unless that is a script.
    #[must_use]
    pub fn draw_source(own: AdoptionOptions, rng: &mut SeededRng, kinds: Kinds) -> Option<Self> {
        let brokers = match own.source {
            Source::Cluster(brokers) => brokers,
            Source::Recovered => 3,
            Source::Script(_) | Source::OldScript(_) => return None,
        };
        let mut options = Self::draw(rng, Profile::Brokers(brokers), kinds);
        options.make_small();
        options.cluster.witnesses.clear();
        options.draw_exactly_once(rng);
        options.keep_writers(rng);
        if own.source == Source::Recovered {
            options.make_fast();
            options.faults = FaultOptions { reset_ms: 1_000, ..FaultOptions::none() };
        }
        // Nobody restarts the source's brokers after its faults.
        options.faults.flush_ms = 0;
        options.faults.full_ms = 0;
        options.cluster.moves_ms = 0;
        options.safety_ms = own.writes_ms;
        options.cluster.churned_clients = false;
        options.check_interval_ms = 500;
        for topic in &mut options.topics {
            topic.partitions = 1;
            topic.segment_ms = Some(300);
        }
        let writers = options.exactly_once.as_mut()?;
        writers.writers = 1;
        writers.keyed_gap = 150_000;
        writers.keys = 4;
        writers.tombstone_percent = 30;
        writers.isolate_percent = 0;
        writers.interrupt_percent = 0;
        writers.late_percent = 0;
        writers.delete_retention_ms = own.delete_retention_ms;
        writers.max_timeout_ms = 1_000;
        writers.set("log.cleaner.delete.retention.ms", own.delete_retention_ms);
        writers.set("log.cleaner.backoff.ms", 200);
        writers.set("transaction.max.timeout.ms", 1_000);
        if own.has_queue {
            carry::BROKER.into_iter().for_each(|(key, value)| writers.set(key, value));
            writers.set("default.replication.factor", brokers);
            options.keep_disks_and_clocks();
        }
        options.adoption = Some(AdoptionOptions { is_source: true, ..own });
        Some(options)
    }

    /// Makes a cluster quick, quiet while it is idle, and slow to restart.
    fn make_small(&mut self) {
        self.delay = self.delay.min((100, 2_000));
        self.flush_delay = self.flush_delay.min((500, 3_000));
        self.clients = [0; 4];
        self.offsets_partitions = 1;
        self.segment_divisor = 16;
        self.check_interval_ms = 1_000;
        self.journal_room = 16_384;
        self.initial_segment_bytes = 4_096;
        let Self { cluster, faults, .. } = self;
        cluster.wire_delay = cluster.wire_delay.min((50, 1_000));
        cluster.bandwidth = 0;
        cluster.corrupt_machine = None;
        cluster.scrub = 0;
        cluster.churned_clients = false;
        // The test for a stale mirror compares the wall clocks of brokers.
        cluster.drift = Drift(0);
        faults.clock_ms = 0;
        faults.corruption_percent = 0;
        let [session, keepalive, election] = [400, 160, 100].map(Duration::from_millis);
        let sessions = &mut cluster.sessions;
        sessions.session_timeout = session;
        sessions.keepalive = keepalive;
        sessions.channels = 1;
        sessions.handshake_timeout = session / 2;
        sessions.backoff_min = election / 2;
        sessions.window = 1 << 20;
        sessions.frame_bytes = 1 << 20;
        sessions.frame_messages = 4_096;
        cluster.timing.election_timeout = election;
        cluster.timing.watermark_delay = session / 2;
        cluster.timing.provisional = cluster.timing.provisional.min(session);
        cluster.log.resend = keepalive;
        cluster.log.status = 2 * session;
        let FaultOptions { kill_ms, power_ms, stop_ms, flush_ms, blackout_ms, wire_ms, transfer_ms, .. } = faults;
        let restarts = [kill_ms, power_ms, stop_ms, flush_ms, blackout_ms].map(|mean| (mean, 1_500));
        for (mean, least) in restarts.into_iter().chain([(wire_ms, 500), (transfer_ms, 300)]) {
            *mean = if *mean == 0 { 0 } else { least.max(*mean) };
        }
    }
}
