//! A shard with a log and topics, on which the tests of the consumer protocol run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millrace_types::{ErrorCode, Instant, Now, Principal, TopicId, TopicPartition};
use uuid::Uuid;

use crate::record::Partitions;
use crate::*;

/// Topics by name, each with the number of its id and its partition count.
#[derive(Debug, Clone, Default)]
pub(super) struct Topics {
    pub(super) version: i64,
    pub(super) topics: BTreeMap<Arc<str>, (u128, i32)>,
    /// The pairs of a user and a topic that the user may not describe.
    pub(super) denied: Vec<(&'static str, &'static str)>,
    pub(super) replaced: Vec<Arc<str>>,
    /// Counts the lookups by name, in all copies.
    pub(super) lookups: Arc<AtomicUsize>,
}

impl Catalog for Topics {
    fn version(&self) -> i64 {
        self.version
    }

    // Assignments must use only public ids (rule E5).
    fn topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        None
    }

    fn topic_name(&self, _id: TopicId) -> Option<Arc<str>> {
        None
    }

    fn public_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        self.topics.get(name).map(|(id, count)| (TopicId(Uuid::from_u128(*id)), *count))
    }

    fn public_name(&self, id: TopicId) -> Option<Arc<str>> {
        self.topics.iter().find(|(_, topic)| topic.0 == id.0.as_u128()).map(|(name, _)| name.clone())
    }

    fn replaced_topics(&self) -> &[Arc<str>] {
        &self.replaced
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        self.topics.keys().cloned().collect()
    }

    fn may_describe(&self, principal: &Principal, _host: &str, name: &str) -> bool {
        !self.denied.iter().any(|denied| *denied == (principal.name(), name))
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}

/// A shard whose only group is `g`.
pub(super) struct Stage {
    pub(super) shard: GroupShard,
    pub(super) config: GroupConfig,
    pub(super) topics: Topics,
    now: Now,
    pub(super) log: Vec<Record>,
    pub(super) replies: BTreeMap<u64, GroupResponse>,
    tokens: u64,
}

impl Stage {
    /// Creates a shard without delays, and the topic `a` with four partitions.
    pub(super) fn new(configure: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut config = GroupConfig { initial_rebalance_delay: Duration::ZERO, ..GroupConfig::default() };
        config.consumer.timing.assignment_interval = Duration::ZERO;
        configure(&mut config);
        let shard = GroupShard::new(config.clone(), 0);
        let now = Now { instant: Instant::from_micros(1), wall: 1 << 40 };
        let mut stage =
            Self { shard, config, topics: Topics::default(), now, log: vec![], replies: BTreeMap::new(), tokens: 0 };
        stage.set_topic("a", 4);
        stage.restart();
        stage
    }

    /// Creates or resizes a topic, or deletes it if `partitions` is 0.
    pub(super) fn set_topic(&mut self, name: &str, partitions: i32) {
        self.topics.version += 1;
        self.topics.topics.entry(name.into()).or_insert((self.topics.version as u128, 0)).1 = partitions;
        self.topics.topics.retain(|_, topic| topic.1 > 0);
        self.shard.set_catalog(Arc::new(self.topics.clone()));
    }

    pub(super) fn run(&mut self, act: impl FnOnce(&mut GroupShard, Now, &mut Outcome)) -> Vec<std::ops::Range<usize>> {
        let mut out = Outcome::default();
        act(&mut self.shard, self.now, &mut out);
        self.log.extend(out.records);
        self.replies.extend(out.replies);
        if !mutation::any_broken() {
            for group in self.shard.groups.values() {
                group.assert_invariants();
                group.consumer().inspect(|consumer| consumer.assert_invariants());
                group.streams().inspect(|streams| streams.assert_invariants());
            }
        }
        out.atomic
    }

    pub(super) fn send(&mut self, request: GroupRequest) -> u64 {
        self.tokens += 1;
        let token = self.tokens;
        self.run(|shard, now, out| shard.handle(now, token, request, out));
        token
    }

    pub(super) fn ask(&mut self, request: GroupRequest) -> GroupResponse {
        let token = self.send(request);
        self.pass(0);
        self.replies.remove(&token).expect("the request is answered")
    }

    pub(super) fn pass(&mut self, millis: u64) {
        self.now =
            Now { instant: self.now.instant.after(Duration::from_millis(millis)), wall: self.now.wall + millis as i64 };
        while self.shard.next_deadline() <= self.now.instant {
            self.run(GroupShard::on_timer);
        }
    }

    /// Replaces the shard by one that has replayed the log.
    pub(super) fn restart(&mut self) {
        self.tokens += 1;
        self.shard = GroupShard::new(self.config.clone(), self.tokens << 32);
        self.shard.set_catalog(Arc::new(self.topics.clone()));
        self.log.iter().for_each(|record| self.shard.replay(&record.key, record.value.as_deref()).unwrap());
        self.run(GroupShard::loaded);
    }

    pub(super) fn beat(&mut self, request: ConsumerHeartbeat) -> Result<ConsumerHeartbeatResult, ErrorCode> {
        let token = self.send(GroupRequest::ConsumerHeartbeat(Box::new(request)));
        let Some(GroupResponse::ConsumerHeartbeat(result)) = self.replies.remove(&token) else { panic!("no reply") };
        result.map_err(|refusal| refusal.error)
    }

    pub(super) fn describe(&self) -> Option<DescribedConsumerGroup> {
        self.shard.describe_consumer_group("g").ok()
    }

    pub(super) fn commit(&mut self, member: &str, epoch: i32, partition: i32) -> ErrorCode {
        let commit = commit_of(member, epoch, partition);
        let GroupResponse::Commit(topics) = self.ask(GroupRequest::Commit(commit)) else { panic!("no commit") };
        topics[0].partitions[0].1
    }
}

/// A commit for one partition of `a`.
pub(super) fn commit_of(member: &str, epoch: i32, partition: i32) -> CommitOffsets {
    let offset = CommitOffset { partition, offset: 7, leader_epoch: -1, metadata: "".into(), commit_timestamp: None };
    CommitOffsets {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        generation: epoch,
        retention: None,
        knows_missing_group: true,
        topics: vec![CommitTopic { name: "a".into(), partitions: vec![offset] }],
    }
}

/// A heartbeat without changes.
pub(super) fn plain(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat { group: "g".into(), member_id: member.into(), epoch, ..ConsumerHeartbeat::default() }
}

/// A heartbeat with all fields, from a subscriber of `a` that owns these partitions of it.
pub(super) fn full(member: &str, epoch: i32, owned: &[i32]) -> ConsumerHeartbeat {
    let owned: BTreeSet<_> = owned.iter().map(|at| TopicPartition::new(TopicId(Uuid::from_u128(1)), *at)).collect();
    let rebalance_timeout = Some(Duration::from_secs(30));
    let topics = Some(vec!["a".into()]);
    ConsumerHeartbeat { rebalance_timeout, topics, owned: Some(owned), ..plain(member, epoch) }
}

pub(super) fn partitions(topics: Vec<(TopicId, Vec<i32>)>) -> Partitions {
    topics
        .into_iter()
        .flat_map(|(id, numbers)| numbers.into_iter().map(move |at| TopicPartition::new(id, at)))
        .collect()
}
