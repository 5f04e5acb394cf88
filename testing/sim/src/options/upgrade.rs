//! Options of the runs in which a cluster with all features is upgraded, taken back, and upgraded again.
//!
//! A seed that ends in 2, 4, 5, 8 or 9 upgrades a fixed cluster of three brokers. They begin at the feature level of
//! 0.1.3, and restart one by one with this release, with 0.1.3, and with this release again. Then the operator
//! finalizes the upgrade. The usual clients work more slowly, and four more actors join them:
//!
//! - A degraded broker has a slow disk, pauses or lossy links for up to 4 s, with vitals on. Check: the usual
//!   invariants, without L11's limits for waits.
//! - A careless operator deletes topics and records, lowers retention and resets a group; undoes a mistake after the
//!   finalization. Check: I58.
//! - A greedy user fills a small pool for the members of groups. Check: `shared`: it is refused, and another user is
//!   not.
//! - Slow jobs outlast their locks in a second queue. Check: `accounted`, `early` and `ordered`.
//!
//! The actors have topics and groups of their own, because the other checkers would take a deletion for a loss. In
//! these runs I58 checks the remote store in place of I41, because restore points upload open transactions and keep old
//! objects, which I41 does not expect. I58 applies only from the finalization on, because earlier points do not protect
//! their objects from deletion. Until then, only the clients' reads check the store's contents.
//!
//! Only tests with the released binary check the formats that `returnable` does not cover, and the messages between
//! brokers.

use std::time::Duration;

use millrace_support::SeededRng;

use super::{DegradedOptions, Drift, JobsOptions, Kinds, Lasting, Load, Options, Profile, Routes};

/// The feature level of 0.1.3. The checker `returnable` lists the data that this release cannot read.
pub const RETURN_LEVEL: u16 = 3;
/// The last digits of the seeds with an upgrade. The stored seeds without one have the other digits.
pub const UPGRADING_DIGITS: [u64; 5] = [2, 4, 5, 8, 9];
/// The queue of the slow jobs. The other queue of the run has another checker.
pub const SLOW_WORKERS: &str = "slow";
/// Its dead-letter topic.
pub const SLOW_LETTERS: &str = "dlq.slow";
const BROKERS: usize = 3;
/// The timeout of the careless operator's transactions.
const TIMEOUT_MS: u64 = 3_000;

/// The options of a run with an upgrade.
#[derive(Debug, Clone, Copy)]
pub struct UpgradeOptions {
    /// The lasting fault.
    pub degraded: DegradedOptions,
    /// How many of the three rolling restarts come before that fault.
    pub rolls_before_fault: usize,
    /// Whether the ordinary faults return for the finalization.
    pub has_late_faults: bool,
    /// The slow jobs.
    pub jobs: JobsOptions,
    /// `remote.backup.retention.ms`.
    pub retention_ms: u64,
}

impl UpgradeOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self) -> [(&'static str, String); 4] {
        let numbers = [
            ("remote.backup.interval.ms", 1_000),
            ("remote.backup.retention.ms", self.retention_ms),
            ("default.replication.factor", BROKERS as u64),
            ("group.state.total.bytes", 8 << 20),
        ];
        numbers.map(|(key, value)| (key, value.to_string()))
    }

    fn draw(rng: &mut SeededRng) -> Self {
        let lossy = Lasting::Lossy(Routes { peer: None, inward: true, outward: true }, 10);
        let fault = rng.pick(&[Lasting::SlowDisk(200), Lasting::SlowDisk(500), Lasting::Pauses(300, 400), lossy]);
        let at = rng.pick(&[0, 1, 2]);
        Self {
            degraded: DegradedOptions { fault, at, dead: None, load: Load::Queue, awaits_return: false },
            rolls_before_fault: rng.pick(&[0, 1, 2, 3, 3]),
            has_late_faults: rng.chance(40),
            jobs: JobsOptions {
                longest_ms: 2_400,
                unit_ms: 2_000,
                heartbeat_ms: 300,
                fetch_wait_ms: 500,
                lock_ms: 1_000,
                max_lock_ms: 3_000,
                backoff_ms: rng.pick(&[0, 50]),
                workers: 2,
                partitions: 1,
                is_ordered: rng.chance(50),
                is_scheduled: rng.chance(50),
                ..JobsOptions::default()
            },
            retention_ms: rng.pick(&[4_000, 86_400_000]),
        }
    }
}

impl Options {
    /// Draws a fixed cluster with all features, and its upgrade, from a random stream of their own.
    pub(super) fn draw_upgrade(seed: u64) -> Self {
        let rng = &mut SeededRng::new(!seed);
        let mut options = loop {
            let one = Self::draw(rng, Profile::Everything, Kinds::All);
            let is_fixed = one.membership.is_none() && one.cluster.replaced.is_none();
            if is_fixed && one.cluster.brokers == BROKERS && one.cluster.witnesses.is_empty() {
                break one;
            }
        };
        options.upgrade = Some(UpgradeOptions::draw(rng));
        let sessions = &mut options.cluster.sessions;
        sessions.has_vitals = true;
        sessions.wal_heartbeat = Some(Duration::from_millis(500));
        // The checkers of slow jobs and of restore points compare the brokers' times with the true one.
        options.faults.clock_ms = 0;
        options.cluster.drift = Drift(0);
        // All groups share the pool of one broker with the greedy user.
        options.offsets_partitions = 1;
        options.cluster.rebalance_delay_ms = 0;
        options.security.iter_mut().for_each(|own| own.has_greedy_user = true);
        if let Some(own) = &mut options.tiered {
            // Only the careless operator switches tiering. Restore points list the store, and enlarge the manifests.
            own.toggles = false;
            own.page_len = 1_000;
            own.cache_bytes = 1 << 20;
        }
        if let Some(own) = &mut options.exactly_once {
            own.max_timeout_ms = TIMEOUT_MS;
            own.set("transaction.max.timeout.ms", TIMEOUT_MS);
        }
        options.lower_rates();
        options
    }

    /// Makes up for the length of the run, since its cost is the number of its events.
    fn lower_rates(&mut self) {
        let cluster = &mut self.cluster;
        cluster.sessions.channels = 1;
        cluster.scrub = 0;
        cluster.bandwidth = 0;
        cluster.sessions.session_timeout = cluster.sessions.session_timeout.max(Duration::from_millis(600));
        cluster.sessions.keepalive = cluster.sessions.session_timeout / 3;
        cluster.moves_ms = if cluster.moves_ms > 0 { 2_000 } else { 0 };
        self.safety_ms /= 2;
        self.check_interval_ms = 500;
        if let Some(own) = &mut self.exactly_once {
            own.copiers = 1;
            own.keyed_gap = 300_000;
            own.has_drills = false;
            own.set("log.cleaner.backoff.ms", 500);
            own.set("group.consumer.heartbeat.interval.ms", 300);
        }
        if let Some(own) = &mut self.tiered {
            own.segment_ms = 1_000;
            own.delay = own.delay.min(3_000);
        }
        if let Some(own) = &mut self.keys {
            own.writers = 2;
            own.gap = 300_000;
        }
        self.share.iter_mut().for_each(|own| own.workers = own.workers.min(2));
        if let Some(own) = &mut self.security {
            own.change_ms = 600;
            own.lifetime_ms *= 4;
        }
    }

    /// Whether the brokers take restore points.
    pub(crate) const fn has_points(&self) -> bool {
        self.restore.is_some() || self.upgrade.is_some()
    }
}
