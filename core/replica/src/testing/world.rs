//! A simulated broker that hosts single-replica partitions, and delivers their events and timers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{BrokerConfig, TopicSettings};
use millrace_metadata::{Image, LocalState, TopicIds};
use millrace_storage::{CrashKind, LogConfig, SimDisk};
use millrace_types::{Instant, Now, TopicId, TopicPartition};

use super::storage::{Done, Storage};
use super::{BROKER, at_ms};
use crate::{
    Caller, Core, PartitionAnswer, PartitionOp, PartitionView, Replica, ReplicaEffect, ReplicaEvent, ReplyTo,
    log_config,
};

/// A simulated broker with its replicas. It runs on the test's thread, and its clock moves only when the test advances
/// it.
pub struct World {
    /// The simulated time.
    pub now: Now,
    /// The broker's disk, write-ahead log and pending storage work.
    pub storage: Storage,
    /// While set, storage work is queued but not carried out.
    pub hold: bool,
    /// The answers to [`World::call`], by its token.
    pub answers: BTreeMap<u64, PartitionAnswer>,
    /// The replicas that have stopped.
    pub stopped: BTreeSet<TopicPartition>,
    ids: TopicIds,
    logs: BTreeMap<TopicPartition, LogConfig>,
    replicas: BTreeMap<TopicPartition, Replica>,
    timers: BTreeMap<TopicPartition, Instant>,
    events: VecDeque<(TopicPartition, ReplicaEvent)>,
}

impl World {
    /// A broker without a replica.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::over(Storage::new(seed), at_ms(0))
    }

    fn over(storage: Storage, now: Now) -> Self {
        Self {
            now,
            storage,
            hold: false,
            answers: BTreeMap::new(),
            stopped: BTreeSet::new(),
            ids: TopicIds::new(2),
            logs: BTreeMap::new(),
            replicas: BTreeMap::new(),
            timers: BTreeMap::new(),
            events: VecDeque::new(),
        }
    }

    /// Crashes, and starts the next process on the surviving data.
    #[must_use]
    pub fn crash(&self, kind: CrashKind) -> Self {
        self.crash_after(kind, |_| {})
    }

    /// Like `crash`, but the new process starts with its storage work held back.
    #[must_use]
    pub fn crash_held(&self, kind: CrashKind) -> Self {
        let mut next = self.reopen(kind, |_| {});
        next.hold = true;
        next.run();
        next
    }

    /// Like `crash`, but applies `corrupt` to the disk while the process is down.
    #[must_use]
    pub fn crash_after(&self, kind: CrashKind, corrupt: impl FnOnce(&SimDisk)) -> Self {
        let mut next = self.reopen(kind, corrupt);
        next.run();
        next
    }

    fn reopen(&self, kind: CrashKind, corrupt: impl FnOnce(&SimDisk)) -> Self {
        let mut next = Self::over(self.storage.crash(kind, corrupt), self.now);
        next.ids = self.ids.clone();
        for (partition, config) in &self.logs {
            next.start(*partition, config.clone());
        }
        next
    }

    /// Creates a topic with one partition and the given `configs`, starts its replica, and returns the topic id.
    pub fn topic(&mut self, configs: &[(&str, &str)]) -> TopicId {
        self.partition_with(logs(configs)).topic
    }

    /// Creates a topic whose only partition has a log with the settings `config`, and starts its replica.
    pub fn partition_with(&mut self, config: LogConfig) -> TopicPartition {
        let partition = TopicPartition::new(self.ids.draw(), 0);
        self.start(partition, config);
        self.run();
        partition
    }

    fn start(&mut self, partition: TopicPartition, config: LogConfig) {
        self.logs.insert(partition, config.clone());
        self.replicas.insert(partition, self.storage.replica(partition, config, self.now));
        self.events.push_back((partition, ReplicaEvent::Start));
    }

    /// Changes the settings of a log, as a change of its topic's settings does.
    pub fn configure(&mut self, partition: TopicPartition, configs: &[(&str, &str)]) {
        let config = logs(configs);
        self.logs.insert(partition, config.clone());
        self.event(partition, ReplicaEvent::Configure { log: Box::new(config), replication: Default::default() });
    }

    /// The state machine of the partition's replica.
    #[must_use]
    pub fn replica(&self, partition: TopicPartition) -> &Replica {
        &self.replicas[&partition]
    }

    /// The published view of a replica.
    #[must_use]
    pub fn view(&self, partition: TopicPartition) -> Arc<PartitionView> {
        self.replica(partition).view()
    }

    /// Sends `op` to a replica. The answer appears in `answers` under `token`.
    pub fn call(&mut self, partition: TopicPartition, token: u64, op: PartitionOp) {
        let from = ReplyTo { caller: Caller::Metadata, token };
        self.event(partition, ReplicaEvent::Call { from, op });
    }

    /// Delivers an event to a replica, then runs until nothing is left to do.
    pub fn event(&mut self, partition: TopicPartition, event: ReplicaEvent) {
        self.events.push_back((partition, event));
        self.run();
    }

    /// Advances the clock by `ms` milliseconds, firing the timers that become due in order.
    pub fn advance(&mut self, ms: u64) {
        let end = Now {
            instant: self.now.instant.after(Duration::from_millis(ms)),
            wall: self.now.wall + i64::try_from(ms).expect("small"),
        };
        while let Some((partition, due)) = self.timers.iter().map(|(at, due)| (*at, *due)).min_by_key(|timer| timer.1) {
            if due > end.instant {
                break;
            }
            let passed = i64::try_from(due.since(self.now.instant).as_millis()).expect("small");
            self.now = Now { instant: due.max(self.now.instant), wall: self.now.wall + passed };
            self.timers.remove(&partition);
            self.event(partition, ReplicaEvent::Timer);
        }
        self.now = end;
    }

    /// Number of timers that are set.
    #[must_use]
    pub fn timer_count(&self) -> usize {
        self.timers.len()
    }

    /// Does the oldest piece of storage work that is held back; `false` when there is none.
    pub fn work_once(&mut self) -> bool {
        let Some(work) = self.storage.work.pop_front() else { return false };
        if let Done::Replica(partition, event) = self.storage.finish(work) {
            self.events.push_back((partition, event));
        }
        self.run();
        true
    }

    /// Runs until nothing is left to do.
    fn run(&mut self) {
        loop {
            while let Some((partition, event)) = self.events.pop_front() {
                self.step(partition, event);
            }
            if self.hold || !self.work_once() {
                return;
            }
        }
    }

    fn step(&mut self, partition: TopicPartition, event: ReplicaEvent) {
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let mut effects = Vec::new();
        replica.step(self.now, event, &mut effects);
        for effect in effects {
            match self.storage.take_of_one(partition, effect) {
                None => {}
                Some(ReplicaEffect::Answer { to, answer }) => drop(self.answers.insert(to.token, answer)),
                Some(ReplicaEffect::Timer(at)) => drop(self.timers.insert(partition, at)),
                Some(ReplicaEffect::Stopped) => drop(self.stopped.insert(partition)),
                Some(effect) => panic!("a single replica has no others: {effect:?}"),
            }
        }
    }
}

/// Builds the log settings for a topic with the given configs.
fn logs(configs: &[(&str, &str)]) -> LogConfig {
    let config = BrokerConfig::new([("node.id", "1")]).expect("valid configuration");
    let image = Image::new(LocalState { broker: Some(BROKER), config, ..LocalState::default() });
    let overrides = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    log_config(&TopicSettings::resolve(&overrides, &image.layers()), &image)
}
