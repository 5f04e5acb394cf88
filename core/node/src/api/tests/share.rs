//! Tests of `ShareFetch` and `ShareAcknowledge` over the wire, with real replicas and the real logic of a coordinator.

mod faults;
mod queues;
mod remote;
mod version_2;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{self, FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{GroupConfig, GroupRequest, GroupShard, Outcome, ShareCall, ShareHeartbeat, ShareRequest};
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec};
use millrace_replica::{ConnectionId, PartitionOp, ReplyTo};
use millrace_storage::partition_dir;
use millrace_types::acl::{Operation, Permission, ResourceType};
use millrace_types::{
    ErrorCode, Instant, Marker, Offset, Producer, TopicId, TopicPartition, TransactionFlow, TransactionOutcome,
};

use crate::call::Answer;
use crate::group::catalog::ImageCatalog;
use crate::testing::admin::text;
use crate::testing::{START_WALL, World, batch, produce};

const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A broker with the topic `t` of two partitions, and the share group `g` with the members `a` and `b`.
struct Fixture {
    world: World,
    shard: GroupShard,
    topic: TopicId,
    /// The connection and the next session epoch of each member.
    sessions: BTreeMap<&'static str, (ConnectionId, i32)>,
    /// The callers of the coordinator. The index is the token.
    callers: Vec<ReplyTo>,
    /// The error with which calls to the coordinator fail.
    failure: Option<ErrorCode>,
    /// Whether the coordinator's answers are lost after its calls have taken effect.
    loses_answers: bool,
}

/// The acquired records of all partitions, as first offset, last offset and delivery count.
fn acquired(response: &ShareFetchResponse) -> Vec<(Offset, Offset, i16)> {
    let all = response.responses.iter().flat_map(|topic| &topic.partitions).flat_map(|data| &data.acquired_records);
    all.map(|records| (records.first_offset, records.last_offset, records.delivery_count)).collect()
}

impl Fixture {
    fn new(group_config: &[(&str, &str)]) -> Self {
        Self::with_topic(group_config, &[])
    }

    fn with_topic(group_config: &[(&str, &str)], topic_config: &[(&str, &str)]) -> Self {
        let config = [
            ("group.share.max.share.sessions", "2"),
            ("log.cleaner.backoff.ms", "1000"),
            ("authorizer.class.name", "standard"),
            ("allow.everyone.if.no.acl.found", "true"),
            super::remote::STORE,
        ];
        let mut world = World::with_config(1, &config);
        world.finalize();
        let topic = world.topic("t", 2, topic_config);
        let mut image = Image::clone(&world.shared.directory.image());
        let overrides = group_config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        apply(&mut image, &Entry::new(vec![Change::SetGroupConfig { group: "g".to_owned(), overrides }])).unwrap();
        world.shared.directory.publish_image(image.into());
        let config = GroupConfig { pools: world.shared.group_pools.clone(), ..GroupConfig::default() };
        let mut shard = GroupShard::new(config, 1);
        shard.set_catalog(Arc::new(ImageCatalog::new(world.shared.directory.image())));
        let sessions = ["a", "b", "c"].into_iter().map(|member| (member, (world.connect(), 0))).collect();
        let mut fixture =
            Self { world, shard, topic, sessions, callers: Vec::new(), failure: None, loses_answers: false };
        for member in ["a", "b"] {
            fixture.join(member);
        }
        fixture
    }

    fn join(&mut self, member: &str) {
        let topics = Some(vec!["t".into()]);
        let join = ShareHeartbeat { group: "g".into(), member_id: member.into(), topics, ..Default::default() };
        self.shard.handle(
            self.world.now,
            0,
            GroupRequest::Share(ShareRequest::Heartbeat(join)),
            &mut Outcome::default(),
        );
    }

    /// Lets the coordinator answer its calls and handle its deadlines, until nothing is left to do.
    fn coordinate(&mut self) {
        loop {
            assert!(self.callers.len() < 1_000, "a fetch calls the coordinator in a busy loop");
            let mut out = Outcome::default();
            self.shard.on_timer(self.world.now, &mut out);
            match (self.world.routed.pop_front(), self.failure) {
                (Some((from, _)), Some(error)) => self.world.answer(from, Answer::Gone(error)),
                (Some((from, RoutedCall::Share { group, body })), None) => {
                    let request = GroupRequest::Share(ShareRequest::Call(group, ShareCall::decode(&body).unwrap()));
                    self.shard.handle(self.world.now, self.callers.len() as u64, request, &mut out);
                    self.callers.push(from);
                }
                _ if out.replies.is_empty() => return,
                _ => {}
            }
            for (token, response) in out.replies {
                let lost = self.loses_answers.then_some(Answer::Gone(ErrorCode::NetworkException));
                self.world.answer(self.callers[token as usize], lost.unwrap_or(Answer::Group(response)));
            }
            self.world.run();
        }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.world.advance(100);
            self.coordinate();
        }
    }

    fn produce(&mut self, partition: i32, values: &[&str]) {
        self.world.request(self.sessions["c"].0, 9, &produce(-1, "t", &[(partition, batch(values))]));
        self.coordinate();
    }

    /// Returns the member's connection and its next session epoch.
    fn next(&mut self, member: &'static str) -> (ConnectionId, i32) {
        let (connection, epoch) = self.sessions[member];
        self.sessions.insert(member, (connection, epoch + 1));
        (connection, epoch)
    }

    /// Sends a fetch that waits 500 ms, after `change` has edited it. The first one of a session names both partitions.
    fn send(&mut self, member: &'static str, change: impl FnOnce(&mut ShareFetchRequest)) {
        let (connection, request) = self.fetch_request(member, change);
        self.world.send(connection, 1, 0, &request);
        self.coordinate();
    }

    fn fetch_request(
        &mut self,
        member: &'static str,
        change: impl FnOnce(&mut ShareFetchRequest),
    ) -> (ConnectionId, ShareFetchRequest) {
        let (connection, epoch) = self.next(member);
        let partitions = [0, 1].map(|number| FetchPartition::default().with_partition_index(number));
        let topic = FetchTopic::default().with_topic_id(self.topic.0).with_partitions(partitions.into());
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("g"))))
            .with_member_id(Some(text(member)))
            .with_share_session_epoch(epoch)
            .with_topics((epoch == 0).then_some(topic).into_iter().collect());
        request.max_wait_ms = 500;
        request.min_bytes = 1;
        request.max_records = 100;
        change(&mut request);
        (connection, request)
    }

    fn received(&mut self, member: &str) -> Option<ShareFetchResponse> {
        self.world.receive::<ShareFetchRequest>(self.sessions[member].0, 1).map(|(_, response)| response)
    }

    /// Fetches without waiting.
    fn fetch(&mut self, member: &'static str, max_records: i32) -> ShareFetchResponse {
        self.send(member, |request| {
            request.max_wait_ms = 0;
            request.max_records = max_records;
        });
        self.received(member).expect("a response")
    }

    fn acknowledge_request(
        &mut self,
        member: &'static str,
        first: Offset,
        last: Offset,
        types: &[i8],
    ) -> (ConnectionId, ShareAcknowledgeRequest) {
        let (connection, epoch) = self.next(member);
        let batch = AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
        let partition = AcknowledgePartition::default()
            .with_acknowledgement_batches(vec![batch.with_acknowledge_types(types.to_vec())]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text("g"))))
            .with_member_id(Some(text(member)))
            .with_share_session_epoch(epoch)
            .with_topics(vec![
                AcknowledgeTopic::default().with_topic_id(self.topic.0).with_partitions(vec![partition]),
            ]);
        (connection, request)
    }

    fn send_acknowledgement(&mut self, member: &'static str, first: Offset, last: Offset, types: &[i8]) {
        let (connection, request) = self.acknowledge_request(member, first, last, types);
        self.world.send(connection, 1, 0, &request);
        self.coordinate();
    }

    /// The error of the whole response, or else that of its partition.
    fn acknowledged(&mut self, member: &str) -> Option<ErrorCode> {
        let (_, response) = self.world.receive::<ShareAcknowledgeRequest>(self.sessions[member].0, 1)?;
        let partition = response.responses.first().map(|topic| topic.partitions[0].error_code);
        Some(ErrorCode::from_code(partition.unwrap_or(response.error_code)))
    }

    /// Acknowledges offsets of partition 0.
    fn acknowledge(&mut self, member: &'static str, first: Offset, last: Offset, types: &[i8]) -> ErrorCode {
        self.send_acknowledgement(member, first, last, types);
        self.acknowledged(member).expect("a response")
    }

    /// Writes a transaction with one record to partition 0, and ends it if there is an `outcome`.
    fn transaction(&mut self, id: i64, outcome: Option<TransactionOutcome>) {
        let records = BatchBuilder::new(START_WALL, Codec::None).producer(id, 0, 0).transactional();
        let request = produce(-1, "t", &[(0, records.push(None, Some(b"x")).build().unwrap())]);
        self.world.send(self.sessions["c"].0, 9, 0, &request.with_transactional_id(Some(text("id").into())));
        self.world.answer_routed(ErrorCode::None.into());
        if let Some(outcome) = outcome {
            self.end(id, outcome);
        }
    }

    fn end(&mut self, id: i64, outcome: TransactionOutcome) {
        let producer = Producer { id, epoch: 0 };
        let flow = TransactionFlow::V1;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: None };
        let op = PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER };
        self.world.call(TopicPartition::new(self.topic, 0), 1, op);
        self.coordinate();
    }
}

#[test]
fn each_type_of_acknowledgement_takes_effect() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.record.lock.duration.ms", "15000")]);
    let values = ["x".repeat(600), "y".repeat(600)];
    fixture.produce(0, &["0", "1", "2", "3"]);
    fixture.produce(0, &[&values[0], &values[1]]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 3, 1)]);
    let response = fixture.fetch("b", 1);
    assert_eq!((acquired(&response), response.acquisition_lock_timeout_ms), (vec![(4, 5, 1)], 15_000));
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    let header = BatchHeader::parse(&records).unwrap();
    assert_eq!((header.base_offset, header.size()), (4, records.len()), "only the acquired batch is sent");

    for (first, last, types) in [(0, 3, &[1, 1][..]), (0, 3, &[4]), (3, 0, &[1]), (0, Offset::MAX, &[1])] {
        assert_eq!(fixture.acknowledge("a", first, last, types), ErrorCode::InvalidRequest);
    }
    assert_eq!(fixture.acknowledge("a", 4, 5, &[1]), ErrorCode::InvalidRecordState);
    assert_eq!(fixture.acknowledge("a", 0, 3, &[0, 1, 2, 3]), ErrorCode::None);
    let batch = share_fetch_request::AcknowledgementBatch::default().with_first_offset(4).with_last_offset(5);
    let partition = FetchPartition::default().with_acknowledgement_batches(vec![batch.with_acknowledge_types(vec![1])]);
    let topic = FetchTopic::default().with_topic_id(fixture.topic.0).with_partitions(vec![partition]);
    fixture.send("b", |request| request.topics.push(topic));
    assert_eq!(acquired(&fixture.received("b").unwrap()), [(2, 2, 2)]);
    fixture.pass(15_000);
    assert_eq!(acquired(&fixture.fetch("a", 100)), [(2, 2, 3)]);
}

#[test]
fn acquired_ranges_are_split_between_batches_by_the_batch_size() {
    let whole = vec![(0, 5, 1)];
    for (mode, size, ranges) in [
        (0, 1, vec![(0, 0, 1), (1, 3, 1), (4, 4, 1), (5, 5, 1)]),
        (0, 2, vec![(0, 3, 1), (4, 5, 1)]),
        (0, 6, whole.clone()),
        (0, 0, whole.clone()),
        (1, 1, whole),
    ] {
        let mut fixture = Fixture::new(&[EARLIEST]);
        for values in [&["0"][..], &["1", "2", "3"], &["4"], &["5"]] {
            fixture.produce(0, values);
        }
        let (connection, request) = fixture.fetch_request("a", |request| {
            request.share_acquire_mode = mode;
            request.batch_size = size;
        });
        fixture.world.send(connection, 2, 0, &request);
        fixture.coordinate();
        let (_, response) = fixture.world.receive::<ShareFetchRequest>(connection, 2).unwrap();
        assert_eq!(acquired(&response), ranges, "mode {mode}, size {size}");
    }
}

#[test]
fn a_waiting_fetch_wakes_for_new_and_for_released_records() {
    let mut fixture = Fixture::new(&[]);
    fixture.produce(0, &["before the group"]);
    fixture.send("a", |_| {});
    let calls = fixture.callers.len();
    fixture.pass(400);
    assert_eq!((fixture.received("a"), fixture.callers.len()), (None, calls), "it does not poll");
    fixture.produce(0, &["1", "2"]);
    assert_eq!(acquired(&fixture.received("a").unwrap()), [(1, 2, 1)]);
    fixture.send("b", |_| {});
    assert_eq!(
        (fixture.acknowledge("a", 1, 1, &[2]), acquired(&fixture.received("b").unwrap())),
        (ErrorCode::None, vec![(1, 1, 2)])
    );
    fixture.send("b", |_| {});
    fixture.world.disconnect(fixture.sessions["a"].0);
    fixture.coordinate();
    assert_eq!(acquired(&fixture.received("b").unwrap()), [(2, 2, 2)]);

    fixture.send("b", |request| request.min_bytes = 1_000);
    fixture.produce(1, &["too little"]);
    assert_eq!(fixture.received("b"), None);
    fixture.pass(500);
    assert_eq!(acquired(&fixture.received("b").unwrap()), [(0, 0, 1)]);
}

#[test]
fn two_fetches_of_one_member_do_not_keep_each_other_busy() {
    let mut fixture = Fixture::new(&[]);
    fixture.send("a", |_| {});
    fixture.send("b", |request| request.member_id = Some(text("a")));
    fixture.pass(500);
    assert!(fixture.received("a").is_some() && fixture.received("b").is_some());
    assert!(fixture.callers.len() < 30, "{} calls", fixture.callers.len());
}

#[test]
fn sessions_have_epochs_and_a_bound() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    let error = |fixture: &mut Fixture, member, epoch| {
        fixture.sessions.entry(member).and_modify(|session| session.1 = epoch);
        ErrorCode::from_code(fixture.fetch(member, 1).error_code)
    };
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::InvalidShareSessionEpoch);
    assert_eq!(error(&mut fixture, "a", 1), ErrorCode::ShareSessionNotFound);
    assert_eq!(["a", "a", "b"].map(|member| error(&mut fixture, member, 0)), [ErrorCode::None; 3]);
    assert_eq!(error(&mut fixture, "c", 0), ErrorCode::ShareSessionLimitReached);
    fixture.send("c", |request| request.share_session_epoch = 0);
    assert_eq!(fixture.received("c"), None, "the client would ask again at once");
    fixture.pass(500);
    assert_eq!(fixture.received("c").unwrap().error_code, ErrorCode::ShareSessionLimitReached.code());
    assert_eq!(
        [2, 1].map(|epoch| error(&mut fixture, "a", epoch)),
        [ErrorCode::InvalidShareSessionEpoch, ErrorCode::None]
    );

    fixture.produce(0, &["0", "1"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 1, 1)]);
    fixture.sessions.entry("a").and_modify(|session| session.1 = -1);
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
    assert_eq!(error(&mut fixture, "c", 0), ErrorCode::None);
    fixture.produce(1, &["forgotten"]);
    let forgotten = ForgottenTopic::default().with_topic_id(fixture.topic.0).with_partitions(vec![1]);
    fixture.send("b", |request| request.forgotten_topics_data.push(forgotten));
    assert_eq!(acquired(&fixture.received("b").unwrap()), [(1, 1, 2)]);
}

#[test]
fn markers_are_never_delivered_and_aborted_records_only_if_uncommitted_ones_are() {
    for (level, at_once) in
        [("read_committed", &[(2, 2, 1)][..]), ("read_uncommitted", &[(0, 0, 1), (2, 2, 1), (4, 4, 1)])]
    {
        let mut fixture = Fixture::new(&[EARLIEST, ("share.isolation.level", level)]);
        fixture.transaction(1, Some(TransactionOutcome::Abort));
        fixture.transaction(2, Some(TransactionOutcome::Commit));
        fixture.transaction(3, None);
        assert_eq!(acquired(&fixture.fetch("a", 100)), at_once);
        fixture.send("a", |_| {});
        fixture.end(3, TransactionOutcome::Commit);
        let later = fixture.received("a").map(|response| acquired(&response));
        assert_eq!(later, (level == "read_committed").then(|| vec![(4, 4, 1)]));
    }
}

#[test]
fn only_offsets_that_compaction_has_left_are_acquired() {
    let topic_config = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")];
    let mut fixture = Fixture::with_topic(&[EARLIEST], &topic_config);
    for (codec, keys) in [(Codec::None, "aa"), (Codec::Lz4, "abcaada"), (Codec::None, "efe")] {
        let add = |builder: BatchBuilder, key: u8| builder.push(Some(&[key]), Some(b"x"));
        let records = keys.bytes().fold(BatchBuilder::new(START_WALL, codec), add).build().unwrap();
        fixture.world.request(fixture.sessions["c"].0, 9, &produce(-1, "t", &[(0, records)]));
    }
    fixture.pass(30_000);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(3, 4, 1)]);
    assert_eq!(acquired(&fixture.fetch("a", 100)), [(7, 8, 1), (10, 11, 1)]);
}

#[test]
fn a_corrupt_batch_is_neither_delivered_nor_skipped() {
    // The bits add 4 to the base offset, add 4 to the last offset, mark the batch as a control batch, and change
    // the record's value.
    for (position, bit) in [(7, 2), (26, 2), (22, 5), (batch(&["x"]).len() as u64 - 2, 0)] {
        let mut fixture = Fixture::new(&[EARLIEST]);
        for _ in 0..8 {
            fixture.produce(0, &["x"]);
        }
        let file = partition_dir(TopicPartition::new(fixture.topic, 0)).join(format!("{:020}.log", 0));
        let position = batch(&["x"]).len() as u64 + position;
        fixture.world.storage.disk.flip_bit(&file, position, bit).unwrap();
        assert_eq!(acquired(&fixture.fetch("a", 100)), [(0, 0, 1)]);
        let response = fixture.fetch("a", 100);
        let error = ErrorCode::from_code(response.responses[0].partitions[0].error_code);
        assert_eq!((acquired(&response), error), (vec![], ErrorCode::KafkaStorageError));
        fixture.world.storage.disk.flip_bit(&file, position, bit).unwrap();
        assert_eq!(acquired(&fixture.fetch("a", 100)), [(1, 7, 1)]);
    }
}

#[test]
fn a_new_group_begins_by_duration_and_follows_the_log_start() {
    let mut fixture = Fixture::new(&[("share.auto.offset.reset", "by_duration:PT1M")]);
    for age in [61_000, 59_000, 0, 0] {
        let records = BatchBuilder::new(START_WALL - age, Codec::None).push(None, Some(b"x")).build().unwrap();
        fixture.world.request(fixture.sessions["c"].0, 9, &produce(-1, "t", &[(0, records)]));
    }
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(1, 1, 1)]);
    let op = PartitionOp::DeleteRecords { before: 3, deadline: Instant::NEVER };
    fixture.world.call(TopicPartition::new(fixture.topic, 0), 1, op);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(3, 3, 1)]);
}

#[test]
fn a_follower_names_the_leader() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.world.neighbour(2, None);
    fixture.world.follow(TopicPartition::new(fixture.topic, 0), 7, Some(2));
    fixture.send("a", |_| {});
    let response = fixture.received("a").unwrap();
    let data = &response.responses[0].partitions[0];
    let leader = (data.current_leader.leader_id, data.current_leader.leader_epoch, &*response.node_endpoints[0].host);
    assert_eq!((data.error_code, leader), (ErrorCode::NotLeaderOrFollower.code(), (2, 7, "broker-2.test")));
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn an_error_that_the_client_has_been_told_does_not_end_the_wait() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    let error = |response: ShareFetchResponse| ErrorCode::from_code(response.responses[0].partitions[0].error_code);
    fixture.send("a", |request| request.topics[0].topic_id = uuid::Uuid::from_u128(9));
    assert_eq!(fixture.received("a").map(error), Some(ErrorCode::UnknownTopicId));
    fixture.send("a", |_| {});
    assert_eq!(fixture.received("a"), None);
    fixture.pass(500);
    assert_eq!(fixture.received("a").map(error), Some(ErrorCode::UnknownTopicId));
}

#[test]
fn requests_outlast_the_election_of_a_coordinator() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.produce(0, &["0", "1"]);
    fixture.fetch("a", 1);
    fixture.failure = Some(ErrorCode::NotCoordinator);
    fixture.send("b", |_| {});
    fixture.send_acknowledgement("a", 0, 0, &[1]);
    fixture.pass(1_000);
    let response = fixture.received("b").unwrap();
    assert!(response.error_code == 0 && response.responses[0].partitions.iter().all(|data| data.error_code == 0));
    assert_eq!(fixture.acknowledged("a"), None);
    fixture.failure = None;
    fixture.pass(100);
    assert_eq!(fixture.acknowledged("a"), Some(ErrorCode::None));
    fixture.failure = Some(ErrorCode::NetworkException);
    fixture.send_acknowledgement("a", 1, 1, &[1]);
    fixture.pass(10_000);
    assert_eq!(fixture.acknowledged("a"), Some(ErrorCode::CoordinatorNotAvailable));
}

#[test]
fn a_fetch_over_the_quota_acknowledges_but_acquires_nothing() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.produce(0, &["small"]);
    assert_eq!(acquired(&fixture.fetch("b", 10)), [(0, 0, 1)]);
    for _ in 0..2 {
        fixture.produce(0, &[&"x".repeat(20_000)]);
    }
    fixture.world.limit_client(&[(millrace_types::quota::QuotaKey::ConsumerByteRate, 1_000.0)]);
    let first = fixture.fetch("a", 10);
    assert_eq!(acquired(&first), [(1, 1, 1)], "one batch is above the quota of a window");
    let release = share_fetch_request::AcknowledgementBatch::default().with_acknowledge_types(vec![2]);
    let partition = FetchPartition::default().with_acknowledgement_batches(vec![release]);
    let topic = FetchTopic::default().with_topic_id(fixture.topic.0).with_partitions(vec![partition]);
    fixture.send("b", |request| request.topics.push(topic));
    let empty = fixture.received("b").unwrap();
    assert_eq!((acquired(&empty), empty.error_code, empty.throttle_time_ms), (vec![], 0, first.throttle_time_ms));
    fixture.pass(11_000);
    assert_eq!(acquired(&fixture.fetch("b", 10)), [(0, 0, 2)], "the record was released, and the session goes on");
}

#[test]
fn an_open_session_notices_a_revoked_permission() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.produce(0, &["x"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
    fixture.send("a", |_| {});
    fixture.world.acl(Permission::Allow, "ANONYMOUS", Operation::Write, ResourceType::Topic, "t");
    fixture.produce(0, &["y"]);
    let refused = ErrorCode::TopicAuthorizationFailed;
    for response in [fixture.received("a").expect("the waiting fetch ends"), fixture.fetch("a", 1)] {
        assert!(response.responses[0].partitions.iter().all(|data| data.error_code == refused.code()));
        assert_eq!(acquired(&response), []);
    }
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), refused);
    fixture.world.acl(Permission::Deny, "ANONYMOUS", Operation::Read, ResourceType::Group, "g");
    assert_eq!(fixture.fetch("a", 1).error_code, ErrorCode::GroupAuthorizationFailed.code());
}

#[test]
fn a_call_reads_two_mebibytes_however_much_the_client_allows() {
    let mut fixture = Fixture::with_topic(&[EARLIEST], &[("max.message.bytes", "2000000")]);
    fixture.produce(0, &[&"x".repeat(1_500_000)]);
    fixture.produce(1, &[&"x".repeat(900_000)]);
    assert_eq!([(); 2].map(|()| acquired(&fixture.fetch("a", 100)).len()), [1, 1]);
}

#[test]
fn a_waiting_fetch_needs_its_group_still() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.send("a", |_| {});
    fixture.world.acl(Permission::Deny, "ANONYMOUS", Operation::Read, ResourceType::Group, "g");
    fixture.produce(0, &["x"]);
    let response = fixture.received("a").expect("the waiting fetch ends");
    assert_eq!((response.error_code, acquired(&response)), (ErrorCode::GroupAuthorizationFailed.code(), vec![]));
}
