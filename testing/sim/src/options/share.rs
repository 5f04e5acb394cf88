//! Options of the runs with a share group.
//!
//! With `--share`, the workers of a share group accept, release and reject records. They crash, hang and leave, and a
//! *poison record* crashes every worker that gets it. Beside the checks of `invariant/delivered.rs`, these hold:
//!
//! - `poison`: no record has its last allowed delivery in the same poll as its partition's poison record, whose crash
//!   would use that delivery up.
//! - `liveness`: after the faults, every committed record is finished.
//!
//! A partition that has lost records is judged only by its final log, `poison` and `liveness`. `locked` cannot judge a
//! lock that is shorter than the worker's request timeout. These runs do not cover offsets that an administrator
//! changes, and version 2 of ShareFetch and ShareAcknowledge.
//!
//! With `--queue`, the workers of `--share` read compacted, transactional and tiered topics as a queue, while clocks
//! drift and jump. The runs of `--queue` do not cover ACLs, the limit of memory, and a redrive.

use millrace_support::SeededRng;

use super::{COPIES, Kinds, Options, PAYMENTS, STORE};

/// The id of the share group.
pub const WORKERS: &str = "workers";
/// The dead-letter topic of a queue.
pub const DEAD_LETTERS: &str = "dlq.workers";
/// `group.share.partition.max.record.locks`, at the lowest value that a broker allows.
pub const MAX_LOCKS: usize = 100;

/// The options of a run in which a share group works on the permanent topics.
#[derive(Debug, Clone, Copy)]
pub struct ShareOptions {
    /// The number of members.
    pub workers: u64,
    /// `group.share.record.lock.duration.ms`.
    pub lock_ms: u64,
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `group.share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// Whether `share.auto.offset.reset` is `earliest`. Otherwise it has its default, `latest`.
    pub from_earliest: bool,
    /// The number of partitions with which the first topic is created. It gets its others during the faults.
    pub first_partitions: i32,
    /// The value of the record that ends every worker that gets it. With 0, there is none.
    pub poison: u64,
    /// The percentage of records that workers release. They reject a quarter as many.
    pub release_percent: u64,
    /// The percentage of polls after which a worker crashes, hangs or leaves.
    pub mishap_percent: u64,
    /// The percentage of requests during which their connection is reset, or the coordinator moves.
    pub disturb_percent: u64,
    /// The settings that make the group a queue.
    pub queue: Option<QueueOptions>,
}

/// The options of a run whose share group is a queue.
#[derive(Debug, Clone, Copy)]
pub struct QueueOptions {
    /// `share.retry.backoff.ms`.
    pub backoff_ms: u64,
    /// Whether `share.ordering` is `key`.
    pub is_ordered: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// The longest delay of a record of the transactional topic. With 0, that topic is not scheduled.
    pub delay_ms: u64,
    /// How long after the start the dead-letter topic is created; `None` if the group has none.
    pub dead_letters_after_ms: Option<u64>,
    /// Whether the dead letters have the keys and values of their records.
    pub copies: bool,
}

impl QueueOptions {
    /// Returns the settings of the group, as keys and values.
    #[must_use]
    pub fn group(&self) -> [(&'static str, String); 6] {
        [
            ("share.retry.backoff.ms", self.backoff_ms.to_string()),
            ("share.retry.backoff.max.ms", (4 * self.backoff_ms).to_string()),
            ("share.ordering", if self.is_ordered { "key" } else { "none" }.to_owned()),
            ("share.isolation.level", if self.is_committed { "read_committed" } else { "read_uncommitted" }.to_owned()),
            ("errors.deadletterqueue.topic.name", self.dead_letters_after_ms.map_or("", |_| DEAD_LETTERS).to_owned()),
            ("errors.deadletterqueue.copy.record.enable", self.copies.to_string()),
        ]
    }
}

impl ShareOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self) -> [(&'static str, String); 8] {
        [
            ("group.share.min.record.lock.duration.ms", "1000".to_owned()),
            ("group.share.record.lock.duration.ms", self.lock_ms.to_string()),
            ("group.share.min.session.timeout.ms", "100".to_owned()),
            ("group.share.session.timeout.ms", self.session_timeout_ms.to_string()),
            ("group.share.min.heartbeat.interval.ms", "10".to_owned()),
            ("group.share.heartbeat.interval.ms", (self.session_timeout_ms / 5).to_string()),
            ("group.share.delivery.count.limit", self.delivery_limit.to_string()),
            ("group.share.partition.max.record.locks", MAX_LOCKS.to_string()),
        ]
    }
}

impl Options {
    /// Adds a share group to the options of a cluster.
    pub(super) fn draw_share(&mut self, rng: &mut SeededRng) {
        let first_partitions = self.topics[0].partitions;
        self.topics[0].partitions += rng.pick(&[0, 1, 2]);
        self.share = Some(ShareOptions {
            workers: rng.between(1, 5),
            lock_ms: rng.pick(&[1_000, 1_000, 2_000, 8_000]),
            session_timeout_ms: rng.pick(&[1_000, 3_000]),
            delivery_limit: rng.pick(&[2, 3, 5, 5]),
            from_earliest: rng.chance(60),
            first_partitions,
            poison: if rng.chance(40) { rng.between(1, 40) } else { 0 },
            release_percent: rng.pick(&[0, 10, 60]),
            mishap_percent: rng.pick(&[0, 5, 20]),
            disturb_percent: if self.faults.is_calm() { 0 } else { rng.pick(&[0, 2, 10]) },
            queue: None,
        });
        self.safety_ms = self.safety_ms.max(rng.between(2_000, 6_000));
        self.padding = self.padding.min(400);
        // The other runs test the remaining clients. Some producers finish before the group begins, so that it has a
        // backlog.
        self.clients = [1, rng.pick(&[0, 1]), 0, 0];
        self.send_gap = rng.pick(&[100, 1_000, 2_000, 2_000]) * self.safety_ms / self.records;
        self.cluster.churned_clients = false;
    }

    /// Adds a queue on a compacted and a transactional topic. In half of the runs both are tiered.
    pub(super) fn draw_queue(&mut self, rng: &mut SeededRng) {
        self.draw_tiered(rng, Kinds::None);
        self.tiered.take_if(|_| rng.chance(50));
        self.add_queue(rng);
    }

    pub(super) fn add_queue(&mut self, rng: &mut SeededRng) {
        let partitions = self.topics[0].partitions;
        self.draw_share(rng);
        self.topics[0].partitions = partitions;
        self.clients = [0; 4];
        self.safety_ms = rng.between(1_500, 3_500);
        let queue = QueueOptions {
            backoff_ms: rng.pick(&[0, 20, 200]),
            is_ordered: rng.chance(60),
            is_committed: rng.chance(70),
            delay_ms: rng.pick(&[0, 300, 3_000, 3_000]),
            dead_letters_after_ms: rng.chance(75).then(|| rng.pick(&[0, 0, 3_000])),
            copies: rng.chance(70),
        };
        for topic in &mut self.topics {
            topic.flush_messages = 1;
            topic.retention.take_if(|(key, _)| *key == "retention.bytes" && queue.delay_ms > 0);
        }
        if let Some(own) = &mut self.share {
            own.from_earliest = true;
            own.queue = Some(queue);
        }
        // The state of a queue with many runs is larger than the records of other groups.
        self.exactly_once.iter_mut().for_each(|own| own.set("offsets.topic.segment.bytes", 16 * 32_768));
        // These runs are longer than the tiered ones, and a manifest must fit into the cache.
        self.tiered.iter_mut().for_each(|own| own.sizes.page = own.sizes.page.min((own.cache_bytes >> 10) as u32));
    }

    /// Whether the share group works on `topic`.
    #[must_use]
    pub fn shares(&self, topic: &str) -> bool {
        // The checkers of a queue need a ledger, which the plain topic lacks.
        let is_plain = self.degraded.is_some() && topic == self.topics[0].name;
        self.share.is_some() && ![COPIES, STORE].contains(&topic) && !is_plain
    }

    /// The options of the queue, if the run has one.
    #[must_use]
    pub fn queue(&self) -> Option<QueueOptions> {
        self.share?.queue
    }

    /// The longest delay of a record of `topic`, if that is scheduled.
    #[must_use]
    pub fn delay_ms(&self, topic: &str) -> Option<u64> {
        self.queue().map(|own| own.delay_ms).filter(|delay| *delay > 0 && topic == PAYMENTS)
    }
}
