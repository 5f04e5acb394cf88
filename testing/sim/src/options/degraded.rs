//! The options of `--degraded`, in which one fault lasts. These long runs have few partitions and low rates.
//!
//! With `--degraded`, three or five brokers use the real broker's timer settings, and measure their vitals. Of the
//! other runs, only the upgrades of `--everything` have vitals. Producers and a consumer work beside a group,
//! transactions, a queue or locks. Some runs begin with ordinary faults. Then one fault lasts:
//!
//! - a disk is slow, fails or hangs;
//! - one link or all links of a broker are narrow, lossy or cut, or drop all packets of full size, in one direction or
//!   both;
//! - a process pauses again and again, or its clock is eight days off, also after a restart;
//! - all disks are slow, or all brokers are distant and one dies.
//!
//! As in TCP, a lost packet delays all that follows on its connection. In half of the runs with five brokers a second
//! one is dead, and each partition has five replicas.
//!
//! These runs do not cover witnesses, faults between clients and brokers, the time of a failover, and the expiry of
//! offsets.

use std::time::Duration;

use millrace_cluster::sessions::PeerSettings;
use millrace_support::SeededRng;

use super::{COPIES, ClusterOptions, FaultOptions, Noise, Options, TRANSACTION_TIMEOUT_MS, TopicKind};

const HOUR_MS: u64 = 3_600_000;
/// The delay between brokers that are not distant, in microseconds.
pub const NEAR: (u64, u64) = (50, 1_000);

/// A fault that lasts. Times are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lasting {
    /// Each flush takes so much longer.
    SlowDisk(u64),
    /// Each flush fails, and nobody restarts the broker.
    FailedDisk,
    /// No disk operation ends.
    HungDisk,
    /// Each connection carries so many bytes per second.
    Narrow(Routes, u64),
    /// This percentage of packets is lost.
    Lossy(Routes, u64),
    /// Nothing passes.
    Cut(Routes),
    /// Full packets vanish.
    BlackHole(Routes),
    /// The process is paused for the first time, once in each second time.
    Pauses(u64, u64),
    /// The wall clock jumps by so many days.
    Clock(i64),
    /// The wall clock jumps by so many days during a restart.
    ClockAtStart(i64),
    /// Each flush of every broker takes so much longer.
    SlowDisks(u64),
    /// All brokers have this round trip, from their first start on.
    Distance(u64),
    /// No fault lasts, but short ones recur.
    Noise(Noise),
}

/// The routes between the faulty broker and its peers that a fault affects. Clients reach all brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Routes {
    /// The index of the only peer, or `None` for all.
    pub peer: Option<usize>,
    /// Whether the routes to the broker are affected.
    pub inward: bool,
    /// Whether the routes from the broker are affected.
    pub outward: bool,
}

impl Routes {
    /// Whether a fault of the machine `at` affects the route between the machines `from` and `to`.
    #[must_use]
    pub fn contain(self, at: usize, from: usize, to: usize) -> bool {
        let is_peer = |other: usize| self.peer.is_none_or(|peer| peer == other);
        (self.outward && from == at && is_peer(to)) || (self.inward && to == at && is_peer(from))
    }
}

/// The clients that run beside the producers and the consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// No others.
    Records,
    /// A classic group.
    Group,
    /// Transactional writers, and a group of either protocol.
    Transactions,
    /// Writers, and the workers of a queue.
    Queue,
    /// The users of keys and locks.
    Locks,
}

/// The options of a run with a lasting fault.
#[derive(Debug, Clone, Copy)]
pub struct DegradedOptions {
    /// The fault.
    pub fault: Lasting,
    /// The index of its machine.
    pub at: usize,
    /// The index of another machine, which is dead meanwhile.
    pub dead: Option<usize>,
    /// The clients.
    pub load: Load,
    /// Whether the run goes on until the drain has ended, and the preferred leaders lead again.
    pub awaits_return: bool,
}

impl DegradedOptions {
    fn draw(rng: &mut SeededRng, brokers: usize) -> Self {
        let mut order: Vec<usize> = (0..brokers).collect();
        rng.shuffle(&mut order);
        let (inward, outward) = rng.pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let routes = Routes { peer: rng.chance(50).then_some(order[1]), inward, outward };
        let fault = match rng.below(16) {
            0 | 1 => Lasting::SlowDisk(rng.pick(&[200, 500, 2_000])),
            2 => Lasting::FailedDisk,
            3 => Lasting::HungDisk,
            4 => Lasting::Narrow(routes, rng.pick(&[2_000, 5_000])),
            5 => Lasting::Lossy(routes, rng.pick(&[5, 10, 30])),
            6..=8 => Lasting::Cut(routes),
            9 => Lasting::BlackHole(routes),
            10 => rng.pick(&[Lasting::Pauses(300, 400), Lasting::Pauses(800, 4_000), Lasting::Pauses(2_000, 3_000)]),
            11 => Lasting::Clock(rng.pick(&[-8, 8])),
            12 => Lasting::ClockAtStart(rng.pick(&[-8, 8])),
            13 | 14 => Lasting::SlowDisks(rng.pick(&[100, 700, 2_000])),
            _ => Lasting::Distance(rng.pick(&[70, 150])),
        };
        let has_dead = match fault {
            Lasting::Distance(_) => true,
            Lasting::SlowDisks(_) => rng.chance(50),
            _ => brokers == 5 && rng.chance(50),
        };
        let load = match fault {
            // The timeouts of commits and transactions are shorter than their writes would be.
            Lasting::SlowDisks(ms) if ms > 100 => Load::Records,
            _ => rng.pick(&[Load::Group, Load::Transactions, Load::Queue, Load::Locks]),
        };
        let awaits_return = matches!(fault, Lasting::SlowDisk(_)) && brokers == 3 && rng.chance(40);
        Self { fault, at: order[0], dead: has_dead.then_some(order[2]), load, awaits_return }
    }

    /// The time of a flush or round trip that no choice of brokers avoids, in milliseconds.
    #[must_use]
    pub const fn slowness_ms(&self) -> u64 {
        if let Lasting::SlowDisks(ms) | Lasting::Distance(ms) = self.fault { ms } else { 0 }
    }
}

impl Options {
    /// Gives a cluster the real broker's timers, a lasting fault, and clients that work all the time.
    pub(super) fn draw_degraded(&mut self, rng: &mut SeededRng) {
        let own = DegradedOptions::draw(rng, self.cluster.brokers);
        self.set_up_degraded(rng, own);
    }

    pub(super) fn set_up_degraded(&mut self, rng: &mut SeededRng, own: DegradedOptions) {
        let brokers = self.cluster.brokers;
        // Each partition keeps a majority without the faulty and the dead broker.
        let replicas = if own.dead.is_some() { brokers } else { 3 };
        let wal_heartbeat = Some(Duration::from_millis(500));
        self.cluster = ClusterOptions {
            founded: true,
            brokers,
            offsets_replicas: replicas,
            wire_delay: if let Lasting::Distance(ms) = own.fault { (500 * ms, 500 * ms + NEAR.1) } else { NEAR },
            sockets_take: self.cluster.sockets_take,
            sessions: PeerSettings { has_vitals: true, wal_heartbeat, ..PeerSettings::default() },
            timeout: (own.awaits_return || rng.chance(50)).then_some(Duration::from_secs(5)),
            ..ClusterOptions::default()
        };
        // Clients that are drawn for a calm run bring no faults of their own.
        let drawn = std::mem::replace(&mut self.faults, FaultOptions::none());
        self.draw_load(rng, own.load);
        if own.slowness_ms() == 0 && !own.awaits_return && rng.chance(30) {
            let FaultOptions { kill_ms, power_ms, stop_ms, wire_ms, outage_ms, pause_ms, .. } = drawn;
            self.faults = FaultOptions { kill_ms, power_ms, stop_ms, wire_ms, outage_ms, pause_ms, ..self.faults };
        }
        for topic in &mut self.topics {
            let is_plain = topic.kind == TopicKind::Plain;
            topic.replicas = replicas;
            topic.min_in_sync = rng.between(1, replicas as u64 / 2 + 1);
            topic.flush_messages = 1;
            topic.trimmed = false;
            topic.manual = false;
            topic.quorum = rng.chance(20);
            topic.segment_bytes = 65_536 * self.segment_divisor;
            topic.segment_ms = Some(10_000);
            topic.partitions = if is_plain { i32::try_from(brokers).unwrap_or(1) } else { 1 };
            // Only a wrong clock reaches this limit.
            topic.retention = is_plain.then_some(("retention.ms", HOUR_MS));
        }
        let partitions = self.topics[0].partitions;
        self.share.iter_mut().for_each(|share| share.first_partitions = partitions);
        self.clients = [1, 0, 1, if matches!(own.load, Load::Group | Load::Transactions) { 2 } else { 0 }];
        self.padding = if matches!(own.fault, Lasting::Narrow(..) | Lasting::BlackHole(_)) { 3_000 } else { 50 };
        self.safety_ms = rng.between(1_000, 3_000);
        self.records = u64::MAX;
        self.send_gap = 700_000 / brokers as u64;
        self.delay = (50, 200);
        self.flush_delay = (500, 3_000);
        self.mailbox_delay = 20;
        self.batch_bytes = 16_384;
        self.fetch_bytes = 1 << 20;
        self.codec = 0;
        self.max_in_flight = 100;
        self.offsets_partitions = 1;
        self.check_interval_ms = 2_000;
        self.journal_room = 65_536;
        self.degraded = Some(own);
    }

    fn draw_load(&mut self, rng: &mut SeededRng, load: Load) {
        match load {
            Load::Records | Load::Group => self.topics.truncate(1),
            Load::Transactions | Load::Queue => self.draw_exactly_once(rng),
            Load::Locks => {
                let mut store = self.topics[0].clone();
                let mut own = self.draw_key_users(rng, false);
                self.make_store(&mut store, rng);
                self.topics.truncate(1);
                self.topics.push(store);
                own.writers = 2;
                own.gap = 300_000;
                own.mishap_percent = 0;
                self.keys = Some(own);
            }
        }
        self.topics.retain(|topic| topic.name != COPIES);
        if load == Load::Queue {
            self.add_queue(rng);
        }
        if let Some(own) = &mut self.share {
            own.workers = 2;
            own.lock_ms = 8_000;
            own.session_timeout_ms = 6_000;
            own.poison = 0;
            own.mishap_percent = 0;
            own.release_percent = 10;
        }
        if let Some(own) = &mut self.exactly_once {
            (own.writers, own.keyed_gap) = if load == Load::Queue { (1, 300_000) } else { (2, 2_000_000) };
            own.copiers = 0;
            own.mishap_percent = 0;
            own.pattern_percent = 0;
            own.has_twins = false;
            own.has_drills = false;
            own.keys = 100;
            own.max_timeout_ms = TRANSACTION_TIMEOUT_MS;
            own.delete_retention_ms = HOUR_MS;
            own.set("transaction.max.timeout.ms", TRANSACTION_TIMEOUT_MS);
            own.set("log.cleaner.delete.retention.ms", HOUR_MS);
            own.set("log.cleaner.backoff.ms", 5_000);
            own.set("group.consumer.session.timeout.ms", 6_000);
            own.set("group.consumer.heartbeat.interval.ms", 500);
        }
    }

    /// Returns the interval `usual`, or `long` in a run with a lasting fault.
    pub(crate) const fn interval(&self, usual: u64, long: u64) -> u64 {
        if self.degraded.is_some() || self.upgrade.is_some() { long } else { usual }
    }
}
