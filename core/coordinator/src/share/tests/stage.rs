//! A shard with a log and the topic `t`, in which the test plays the clients and the partition's leader.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{BrokerId, ErrorCode, Instant, LeaderEpoch, Now, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use crate::*;

pub(super) const ACCEPT: AckType = AckType::Finish;
pub(super) const RELEASE: AckType = AckType::Release;

pub(super) const TOPIC: TopicId = TopicId(Uuid::from_u128(1));
pub(super) const PARTITION: TopicPartition = TopicPartition { topic: TOPIC, partition: 0 };

/// A version of the cluster metadata, and the partition count of `t`, which is 0 if the topic does not exist.
#[derive(Debug, Clone, Copy)]
pub(super) struct Metadata(pub(super) i64, pub(super) i32);

impl Catalog for Metadata {
    fn version(&self) -> i64 {
        self.0
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        (name == "t" && self.1 > 0).then_some((TOPIC, self.1))
    }

    fn topic_name(&self, id: TopicId) -> Option<Arc<str>> {
        (id == TOPIC && self.1 > 0).then(|| "t".into())
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        self.topic_name(TOPIC).into_iter().collect()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}

/// A shard with the share group `g`.
pub(super) struct Stage {
    pub(super) shard: GroupShard,
    pub(super) config: GroupConfig,
    metadata: Metadata,
    pub(super) now: Now,
    pub(super) log: Vec<Record>,
    pub(super) replies: BTreeMap<u64, GroupResponse>,
    /// The epochs of the log of the leader that calls. It leads in the last one.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    pub(super) nonces: Vec<(LeaderEpoch, u32)>,
    /// The origin of the next call. Its response number rises with each call.
    pub(super) origin: ShareOrigin,
    pub(super) is_exact: bool,
    tokens: u64,
}

/// An entry for the partition without acknowledgements and without an offer. The group begins at offset 0.
pub(super) fn plain() -> PartitionExchange {
    let partition = PARTITION;
    let acknowledgements = Vec::new();
    let initial = Some(0);
    let epochs = vec![(1, 0)];
    PartitionExchange {
        partition,
        leader_epoch: 1,
        log_start: 0,
        acknowledgements,
        initial,
        offer: None,
        epochs,
        nonces: Vec::new(),
    }
}

/// Offers the offsets `from..to`, of which `batches` have records.
pub(super) fn offer(from: Offset, to: Offset, batches: &[RangeInclusive<Offset>]) -> PartitionExchange {
    PartitionExchange { offer: Some(Offer { from, to, batches: batches.to_vec(), planned: None }), ..plain() }
}

/// The offsets 0 to 29 in three batches.
pub(super) fn thirty() -> PartitionExchange {
    offer(0, 30, &[0..=9, 10..=19, 20..=29])
}

impl Stage {
    /// Creates the group with the members `a` and `b`.
    pub(super) fn new(configure: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut config = GroupConfig::default();
        configure(&mut config);
        let shard = GroupShard::new(config.clone(), 0);
        let now = Now { instant: Instant::from_micros(1), wall: 1 << 40 };
        let metadata = Metadata(5, 3);
        let log = Vec::new();
        let replies = BTreeMap::new();
        let epochs = vec![(1, 0)];
        let origin = ShareOrigin { process: 1, connection: 1, response: 1, is_repeat: false, is_cut: false };
        let mut stage = Self {
            shard,
            config,
            metadata,
            now,
            log,
            replies,
            epochs,
            nonces: Vec::new(),
            origin,
            is_exact: false,
            tokens: 0,
        };
        stage.restart();
        ["a", "b"].into_iter().for_each(|member| assert!(stage.beat(member, 0).is_ok()));
        stage
    }

    pub(super) fn set_metadata(&mut self, metadata: Metadata) {
        self.metadata = metadata;
        self.shard.set_catalog(Arc::new(metadata));
    }

    pub(super) fn run(&mut self, act: impl FnOnce(&mut GroupShard, Now, &mut Outcome)) {
        let mut out = Outcome::default();
        act(&mut self.shard, self.now, &mut out);
        self.log.extend(out.records);
        self.replies.extend(out.replies);
    }

    /// Compacts the log, and loads a new shard from it.
    pub(super) fn restart(&mut self) {
        let last: BTreeMap<_, _> = self.log.iter().enumerate().map(|(at, record)| (record.key.clone(), at)).collect();
        let kept = self.log.iter().enumerate().filter(|(at, record)| last[&record.key] == *at);
        self.log = kept.map(|(_, record)| record.clone()).collect();
        let mut previous = std::mem::replace(&mut self.shard, GroupShard::new(self.config.clone(), 0));
        self.shard.inherit(&mut previous);
        self.set_metadata(self.metadata);
        for record in &self.log {
            self.shard.replay(&record.key, record.value.as_deref()).expect("it is readable");
        }
        self.run(GroupShard::loaded);
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.now.instant = self.now.instant.after(Duration::from_millis(ms));
        while self.shard.next_deadline() <= self.now.instant {
            self.run(GroupShard::on_timer);
        }
    }

    /// Sends a request, and returns its token.
    fn send(&mut self, request: GroupRequest) -> u64 {
        self.tokens += 1;
        let token = self.tokens;
        self.run(|shard, now, out| shard.handle(now, token, request, out));
        token
    }

    pub(super) fn ask(&mut self, request: GroupRequest) -> GroupResponse {
        let token = self.send(request);
        self.replies.remove(&token).expect("it is answered at once")
    }

    pub(super) fn share(&mut self, request: ShareRequest) -> ShareResponse {
        match self.ask(GroupRequest::Share(request)) {
            GroupResponse::Share(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a heartbeat. Returns the member's epoch, and its partitions if the response has them.
    pub(super) fn beat(&mut self, member: &str, epoch: i32) -> Result<(i32, Option<Vec<i32>>), ErrorCode> {
        let topics = (epoch == 0).then(|| vec!["t".into()]);
        let request =
            ShareHeartbeat { group: "g".into(), member_id: member.into(), epoch, topics, ..Default::default() };
        let ShareResponse::Heartbeat(result) = self.share(ShareRequest::Heartbeat(request)) else { panic!() };
        let numbers = |topics: Vec<(TopicId, Vec<i32>)>| topics.into_iter().flat_map(|topic| topic.1).collect();
        result.map(|beat| (beat.epoch, beat.assignment.map(numbers))).map_err(|refusal| refusal.error)
    }

    /// Makes an exchange as another broker would: the call and its answer are encoded and decoded.
    pub(super) fn call(
        &mut self,
        member: &str,
        max_records: i32,
        closes: bool,
        one: PartitionExchange,
    ) -> PartitionExchanged {
        let origin = Some(self.origin);
        let is_exact = self.is_exact;
        let epochs = self.epochs.clone();
        let partitions = vec![PartitionExchange {
            leader_epoch: epochs[epochs.len() - 1].0,
            epochs,
            nonces: self.nonces.clone(),
            ..one
        }];
        self.origin.response += 1;
        self.origin.is_repeat = false;
        self.exchange(&ShareCall::Exchange { member: member.into(), origin, max_records, is_exact, closes, partitions })
            .remove(0)
    }

    pub(super) fn exchange(&mut self, call: &ShareCall) -> Vec<PartitionExchanged> {
        let call = ShareCall::decode(&call.encode()).expect("a call");
        let ShareResponse::Call(answer) = self.share(ShareRequest::Call("g".into(), call)) else { panic!() };
        ShareAnswer::decode(&answer.encode()).expect("an answer").0
    }

    /// Returns the acquired records as first offset, last offset and delivery count.
    pub(super) fn fetch(
        &mut self,
        member: &str,
        max_records: i32,
        one: PartitionExchange,
    ) -> Vec<(Offset, Offset, i16)> {
        let acquired = self.call(member, max_records, false, one).acquired.into_iter();
        acquired.map(|(offsets, count)| (*offsets.start(), *offsets.end(), count)).collect()
    }

    pub(super) fn acknowledge(&mut self, member: &str, acks: &[(Offset, Offset, AckType)]) -> ErrorCode {
        let ack = |&(first, last, ack)| Acknowledgement { offsets: first..=last, ack };
        let one = PartitionExchange { acknowledgements: acks.iter().map(ack).collect(), ..plain() };
        self.call(member, 0, false, one).acknowledged
    }

    /// Begins a wait of one second, and returns its token.
    pub(super) fn wait(&mut self, member: &str, seen: SharePosition) -> u64 {
        let broker = BrokerId(1);
        let timeout = Duration::from_secs(1);
        let seen = BTreeMap::from([(PARTITION, seen)]);
        let call = ShareCall::Wait { member: member.into(), broker, timeout, seen };
        self.send(GroupRequest::Share(ShareRequest::Call(
            "g".into(),
            ShareCall::decode(&call.encode()).expect("a call"),
        )))
    }

    /// The start offset of the partition, or -1.
    pub(super) fn start(&mut self) -> Offset {
        self.offset().start
    }

    pub(super) fn offset(&mut self) -> ShareOffset {
        let asked = vec![TopicPartitions { name: "t".into(), partitions: vec![0] }];
        let ShareResponse::Offsets(topics) = self.share(ShareRequest::DescribeOffsets("g".into(), Some(asked))) else {
            panic!()
        };
        topics.expect("the offsets")[0].partitions[0]
    }
}
