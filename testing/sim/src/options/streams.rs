//! Options of the runs with a streams group (KIP-1071).
//!
//! With `--streams`, the threads of two or three processes run a topology with a repartition topic, a changelog topic
//! and standby tasks. They commit offsets, miss responses, pause, die, leave and return, while an operator adds
//! partitions to their source. The cluster has the faults of `--exactly-once`, and a few of its clients.
//!
//! The threads read and write no records. These runs also do not cover static members, commits in transactions, ACLs,
//! and corruption.

use millrace_support::SeededRng;

use super::Options;

/// The id of the streams group.
pub const STREAMS_GROUP: &str = "counter";

/// The options of a run with a streams group.
#[derive(Debug, Clone, Copy)]
pub struct StreamsOptions {
    /// The number of processes.
    pub processes: usize,
    /// The number of threads, which are dealt out to the processes. At least one process has several.
    pub threads: usize,
    /// `group.streams.num.standby.replicas`.
    pub standbys: usize,
    /// `group.streams.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// The percentage of heartbeats after which a thread pauses, dies or leaves.
    pub mishap_percent: u64,
    /// The percentage of responses to heartbeats that a thread misses.
    pub loss_percent: u64,
}

impl Options {
    /// Adds a streams group to the options of a cluster.
    pub(super) fn draw_streams(&mut self, rng: &mut SeededRng) {
        // The checker must read each record of the group at its commit.
        self.cluster.corrupt_machine = None;
        self.faults.corruption_percent = 0;
        self.draw_exactly_once(rng);
        self.safety_ms = self.safety_ms.max(4_000);
        self.clients = [1, 0, 1, 0];
        let Some(base) = &mut self.exactly_once else { unreachable!("these options have just been drawn") };
        base.writers = 1;
        base.copiers = 1;
        base.keyed_gap = 300_000;
        base.has_drills = false;
        let own = StreamsOptions {
            processes: rng.pick(&[2, 3]),
            threads: rng.pick(&[4, 5]),
            standbys: rng.pick(&[0, 1, 1, 2]),
            session_timeout_ms: base.session_timeout_ms,
            mishap_percent: rng.pick(&[1, 3, 6]),
            loss_percent: rng.pick(&[0, 5, 20]),
        };
        // A segment must hold the records of all members, including the dead ones.
        base.set("offsets.topic.segment.bytes", self.segment_divisor * 16_384);
        base.set("group.streams.num.standby.replicas", own.standbys);
        base.set("group.streams.min.session.timeout.ms", 100);
        base.set("group.streams.session.timeout.ms", own.session_timeout_ms);
        base.set("group.streams.min.heartbeat.interval.ms", 10);
        base.set("group.streams.heartbeat.interval.ms", rng.pick(&[50, 150]));
        base.set("group.streams.assignment.interval.ms", rng.pick(&[0, 200]));
        base.set("group.streams.initial.rebalance.delay.ms", rng.pick(&[0, 200]));
        self.streams = Some(own);
    }
}
