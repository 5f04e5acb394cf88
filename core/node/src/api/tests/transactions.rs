//! Tests of transactions on the data path. The test plays the transaction coordinator.

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, FetchRequest, ListOffsetsRequest, ProduceRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedCall;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::{ConnectionId, PartitionOp};
use millrace_storage::CrashKind;
use millrace_types::{
    ErrorCode, Instant, Marker, Offset, Producer, TopicPartition, TransactionFlow, TransactionOutcome,
};

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{START_WALL, World, batch, fetch, produce, topic_name};

const PRODUCER: i64 = 7;

struct Fixture {
    world: World,
    connection: ConnectionId,
    partition: TopicPartition,
    /// The version of Produce.
    version: i16,
}

impl Fixture {
    fn new(version: i16) -> Self {
        let mut world = World::new(1);
        world.finalize();
        let partition = TopicPartition::new(world.topic("t", 1, &[]), 0);
        Self { connection: world.connect(), world, partition, version }
    }

    fn send(&mut self, epoch: i16, sequence: i32) {
        let records = BatchBuilder::new(START_WALL, Codec::None).producer(PRODUCER, epoch, sequence).transactional();
        let request = produce(-1, "t", &[(0, records.push(None, Some(b"x")).build().expect("a batch"))]);
        let request = request.with_transactional_id(Some(StrBytes::from_static_str("id").into()));
        self.world.send(self.connection, self.version, sequence, &request);
    }

    /// Answers the only question to the coordinator, and returns its flow.
    fn coordinator_answers(&mut self, error: ErrorCode) -> TransactionFlow {
        assert_eq!(self.world.routed.len(), 1);
        let RoutedCall::Verify { flow, .. } = self.world.answer_routed(error.into()) else { panic!("no question") };
        flow
    }

    fn produced(&mut self) -> Option<(ErrorCode, Offset)> {
        let (_, response) = self.world.receive::<ProduceRequest>(self.connection, self.version)?;
        let result = &response.responses[0].partition_responses[0];
        Some((ErrorCode::from_code(result.error_code), result.base_offset))
    }

    /// Writes the first batch of a transaction.
    fn begin(&mut self, epoch: i16, sequence: i32) {
        self.send(epoch, sequence);
        self.coordinator_answers(ErrorCode::None);
        assert_eq!(self.produced().map(|(error, _)| error), Some(ErrorCode::None));
    }

    fn end(&mut self, epoch: i16, outcome: TransactionOutcome) {
        let producer = Producer { id: PRODUCER, epoch };
        let flow = TransactionFlow::V1;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: None };
        self.world.call(self.partition, 1, PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER });
    }

    fn fetched(&mut self, consumer: ConnectionId) -> Option<(i32, PartitionData)> {
        let (_, mut response) = self.world.receive::<FetchRequest>(consumer, 12)?;
        Some((response.session_id, response.responses.remove(0).partitions.remove(0)))
    }

    /// The latest offset at an isolation level.
    fn latest(&mut self, isolation_level: i8) -> Offset {
        let wanted = ListOffsetsPartition::default().with_current_leader_epoch(-1).with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(topic_name("t")).with_partitions(vec![wanted]);
        let request = ListOffsetsRequest::default().with_isolation_level(isolation_level).with_topics(vec![topic]);
        self.world.request(self.connection, 7, &request).topics[0].partitions[0].offset
    }
}

#[test]
fn only_the_first_batch_asks_and_later_ones_wait_behind_it() {
    for (version, flow) in [(9, TransactionFlow::V1), (11, TransactionFlow::V1), (12, TransactionFlow::V2)] {
        let mut fixture = Fixture::new(version);
        fixture.send(0, 0);
        fixture.send(0, 1);
        assert_eq!((fixture.produced(), fixture.world.take_log().len()), (None, 0));
        assert_eq!(fixture.coordinator_answers(ErrorCode::None), flow);
        fixture.send(0, 2);
        assert!(fixture.world.routed.is_empty());
        for offset in 0..3 {
            assert_eq!(fixture.produced(), Some((ErrorCode::None, offset)));
        }
    }
}

#[test]
fn the_coordinators_errors_become_those_that_the_client_knows() {
    for (version, error, expected) in [
        (9, ErrorCode::TransactionAbortable, ErrorCode::InvalidTxnState),
        (11, ErrorCode::TransactionAbortable, ErrorCode::TransactionAbortable),
        (11, ErrorCode::ConcurrentTransactions, ErrorCode::NotEnoughReplicas),
        (12, ErrorCode::ConcurrentTransactions, ErrorCode::ConcurrentTransactions),
        (12, ErrorCode::NotCoordinator, ErrorCode::NotEnoughReplicas),
        (12, ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch),
        (9, ErrorCode::InvalidProducerIdMapping, ErrorCode::InvalidProducerIdMapping),
    ] {
        let mut fixture = Fixture::new(version);
        fixture.send(0, 0);
        fixture.coordinator_answers(error);
        assert_eq!((fixture.produced(), fixture.latest(0)), (Some((expected, -1)), 0), "{error} in version {version}");
    }
}

fn pipelined_behind_a_refusal() {
    let mut fixture = Fixture::new(9);
    fixture.send(0, 0);
    fixture.send(0, 1);
    fixture.coordinator_answers(ErrorCode::CoordinatorLoadInProgress);
    assert_eq!([fixture.produced(), fixture.produced()], [Some((ErrorCode::NotEnoughReplicas, -1)); 2]);
    fixture.begin(0, 0);
}

fn pipelined_behind_a_refusal_by_the_replica() {
    let mut fixture = Fixture::new(9);
    // The first batch takes its token in another leader epoch, so the replica refuses it. A later token would be valid.
    let epoch = fixture.world.view(fixture.partition).epoch();
    fixture.world.lead(fixture.partition, epoch + 1, &[1]);
    fixture.send(0, 0);
    fixture.send(0, 1);
    fixture.world.lead(fixture.partition, epoch, &[1]);
    while !fixture.world.routed.is_empty() {
        fixture.coordinator_answers(ErrorCode::None);
    }
    assert_eq!([fixture.produced(), fixture.produced()], [Some((ErrorCode::NotEnoughReplicas, -1)); 2]);
    fixture.begin(0, 0);
    fixture.send(0, 1);
    assert_eq!(fixture.produced(), Some((ErrorCode::None, 1)));
}

#[test]
fn a_batch_does_not_overtake_a_refused_one() {
    let stories: [(Mutation, fn()); 2] = [
        (Mutation::OvertakeRefusedBatch, pipelined_behind_a_refusal),
        (Mutation::OvertakeRefusedBatch, pipelined_behind_a_refusal_by_the_replica),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("a_batch_does_not_overtake_a_refused_one", &stories);
}

#[test]
fn a_marker_during_the_question_keeps_the_batch_out() {
    let mut fixture = Fixture::new(9);
    fixture.send(0, 0);
    fixture.end(0, TransactionOutcome::Abort);
    fixture.coordinator_answers(ErrorCode::None);
    assert_eq!((fixture.produced(), fixture.latest(1)), (Some((ErrorCode::NotEnoughReplicas, -1)), 1));
}

#[test]
fn the_marker_of_the_previous_transaction_costs_the_client_no_retry() {
    let mut fixture = Fixture::new(12);
    fixture.begin(0, 0);
    fixture.send(1, 0);
    fixture.end(1, TransactionOutcome::Commit);
    fixture.coordinator_answers(ErrorCode::None);
    fixture.coordinator_answers(ErrorCode::None);
    assert_eq!(fixture.produced(), Some((ErrorCode::None, 2)));
}

#[test]
fn a_producer_continues_after_it_has_aborted_behind_a_lost_marker() {
    for (version, expected) in [(10, ErrorCode::InvalidTxnState), (11, ErrorCode::TransactionAbortable)] {
        let mut fixture = Fixture::new(version);
        fixture.begin(0, 0);
        fixture.send(1, 0);
        fixture.coordinator_answers(ErrorCode::None);
        assert_eq!(fixture.produced(), Some((expected, -1)));
        fixture.end(1, TransactionOutcome::Abort);
        fixture.begin(1, 0);
    }
}

/// Returns whether the only question to the coordinator names an inherited transaction, and answers it.
fn names_inherited(fixture: &mut Fixture, error: ErrorCode) -> bool {
    assert_eq!(fixture.world.routed.len(), 1);
    matches!(fixture.world.answer_routed(error.into()), RoutedCall::Verify { inherited: Some(_), .. })
}

#[test]
fn a_batch_joins_the_transaction_of_an_earlier_leader_only_if_that_is_ongoing() {
    let mut fixture = Fixture::new(9);
    fixture.begin(0, 0);
    let mut world = fixture.world.reopen(CrashKind::Process, |_| {});
    world.run();
    let mut fixture = Fixture { connection: world.connect(), world, partition: fixture.partition, version: 9 };
    fixture.send(0, 1);
    assert!(names_inherited(&mut fixture, ErrorCode::ConcurrentTransactions));
    assert_eq!(fixture.produced(), Some((ErrorCode::NotEnoughReplicas, -1)), "the marker is lost");
    fixture.send(0, 1);
    assert!(names_inherited(&mut fixture, ErrorCode::None));
    assert_eq!(fixture.produced(), Some((ErrorCode::None, 1)));
    fixture.send(0, 2);
    assert_eq!(fixture.produced(), Some((ErrorCode::None, 2)), "one confirmation is enough");
}

#[test]
fn a_batch_that_joins_without_a_question_is_noticed() {
    assert_noticed(
        "a_batch_that_joins_without_a_question_is_noticed",
        &[(
            Mutation::JoinInheritedTransaction,
            a_batch_joins_the_transaction_of_an_earlier_leader_only_if_that_is_ongoing,
        )],
    );
}

#[test]
fn aborted_transactions_count_against_the_size_of_a_response() {
    let mut fixture = Fixture::new(9);
    fixture.begin(0, 0);
    fixture.end(0, TransactionOutcome::Abort);
    fixture.world.topic("u", 1, &[]);
    fixture.world.request(fixture.connection, 9, &produce(-1, "u", &[(0, batch(&["plain"]))]));
    let mut sizes = |max_bytes: usize| {
        let mut request = fetch("t", &[(0, 0)]).with_isolation_level(1).with_max_wait_ms(0);
        request.topics.extend(fetch("u", &[(0, 0)]).topics);
        let response =
            fixture.world.request(fixture.connection, 12, &request.with_max_bytes(max_bytes.try_into().unwrap()));
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|data| data.records.unwrap_or_default().len()).collect::<Vec<_>>()
    };
    let all = sizes(1 << 20);
    assert!(all[1] > 0);
    assert_eq!(sizes(all[0] + all[1] + 17), all);
    assert_eq!(sizes(all[0] + all[1] + 16), [all[0], 0]);
}

#[test]
fn a_committed_fetch_waits_for_the_marker_and_lists_aborted_transactions() {
    let mut fixture = Fixture::new(9);
    fixture.begin(0, 0);
    let consumer = fixture.world.connect();
    let committed = fetch("t", &[(0, 0)]).with_isolation_level(1);
    fixture.world.send(consumer, 12, 1, &committed.clone().with_session_epoch(0).with_max_wait_ms(0));
    let (session, data) = fixture.fetched(consumer).expect("a response");
    assert_eq!((data.high_watermark, data.last_stable_offset, data.records), (1, 0, Some(Bytes::new())));

    fixture.world.send(
        consumer,
        12,
        2,
        &committed.with_topics(Vec::new()).with_session_id(session).with_session_epoch(1),
    );
    fixture.world.request(fixture.connection, 9, &produce(-1, "t", &[(0, batch(&["plain"]))]));
    assert!(fixture.fetched(consumer).is_none(), "records behind an open transaction are not stable");
    assert_eq!((fixture.latest(0), fixture.latest(1)), (2, 0));

    fixture.end(0, TransactionOutcome::Abort);
    let (_, data) = fixture.fetched(consumer).expect("the marker wakes the fetch");
    let aborted = data.aborted_transactions.iter().flatten().map(|one| (one.producer_id.0, one.first_offset));
    assert_eq!((data.last_stable_offset, aborted.collect::<Vec<_>>()), (3, vec![(PRODUCER, 0)]));

    fixture.begin(0, 1);
    fixture.end(0, TransactionOutcome::Commit);
    fixture.world.send(consumer, 12, 3, &fetch("t", &[(0, 3)]).with_isolation_level(1));
    let (_, data) = fixture.fetched(consumer).expect("a response");
    assert_eq!((data.last_stable_offset, data.aborted_transactions), (5, Some(Vec::new())));
}

#[test]
fn after_a_restart_a_fetch_reports_no_last_stable_offset_until_it_is_known() {
    let mut fixture = Fixture::new(9);
    fixture.begin(0, 0);
    fixture.end(0, TransactionOutcome::Commit);
    let mut world = fixture.world.reopen(CrashKind::Process, |_| {});
    let consumer = world.connect();
    let request = fetch("t", &[(0, 0)]).with_isolation_level(1).with_max_wait_ms(0);
    // While disk work is held back, the high watermark stays below the marker.
    for (hold, expected) in [(true, -1), (false, 2)] {
        world.hold = hold;
        world.run();
        world.lead(fixture.partition, world.view(fixture.partition).epoch(), &[1]);
        let response = world.request(consumer, 12, &request);
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.last_stable_offset), (0, expected));
    }
}

#[test]
fn an_operator_finds_a_hanging_transaction_and_aborts_it() {
    let mut fixture = Fixture::new(9);
    fixture.begin(3, 0);
    let topic = TopicRequest::default().with_name(topic_name("t")).with_partition_indexes(vec![0, 0, 1]);
    let described =
        fixture.world.request(fixture.connection, 0, &DescribeProducersRequest::default().with_topics(vec![topic]));
    let [known, unknown] = &described.topics[0].partitions[..] else { panic!("{described:?}") };
    let producer = &known.active_producers[0];
    assert_eq!((producer.producer_id.0, producer.producer_epoch, producer.current_txn_start_offset), (PRODUCER, 3, 0));
    assert_eq!(unknown.error_code, ErrorCode::UnknownTopicOrPartition.code());

    let topic = WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![1, 0]);
    let abort = WritableTxnMarker::default().with_producer_id(PRODUCER.into()).with_producer_epoch(3);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![abort.with_topics(vec![topic])]);
    fixture.world.send(fixture.connection, 1, 1, &request);
    let call = fixture.world.answer_routed(ErrorCode::NotEnoughReplicas.into());
    let RoutedCall::WriteMarker { partition: 0, marker, .. } = call else { panic!("{call:?}") };
    assert_eq!((marker.producer.epoch, marker.outcome, marker.decided_at), (3, TransactionOutcome::Abort, None));
    assert_eq!(marker.coordinator_epoch, 1, "epoch 0 stands for the first epoch");
    let (_, response) = fixture.world.receive::<WriteTxnMarkersRequest>(fixture.connection, 1).expect("a response");
    let errors = response.markers[0].topics[0].partitions.iter().map(|one| ErrorCode::from_code(one.error_code));
    assert_eq!(errors.collect::<Vec<_>>(), [ErrorCode::UnknownTopicOrPartition, ErrorCode::NotEnoughReplicas]);
}

#[test]
fn a_marker_has_the_transaction_version_that_its_request_names() {
    use millrace_types::TransactionFlow::{V1, V2};
    for (transaction_version, flow) in [(0, V1), (1, V1), (2, V2)] {
        let mut fixture = Fixture::new(9);
        let topic = WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0]);
        let abort = WritableTxnMarker::default().with_transaction_version(transaction_version).with_topics(vec![topic]);
        fixture.world.send(fixture.connection, 2, 1, &WriteTxnMarkersRequest::default().with_markers(vec![abort]));
        let call = fixture.world.answer_routed(ErrorCode::None.into());
        let RoutedCall::WriteMarker { marker, .. } = call else { panic!("{call:?}") };
        assert_eq!(marker.flow, flow);
    }
}

#[test]
fn no_transaction_begins_before_the_upgrade_is_finalized() {
    let mut world = World::new(1);
    let partition = TopicPartition::new(world.topic("t", 1, &[]), 0);
    let mut fixture = Fixture { connection: world.connect(), world, partition, version: 9 };
    fixture.send(0, 0);
    assert_eq!((fixture.produced(), fixture.world.routed.len()), (Some((ErrorCode::InvalidTxnState, -1)), 0));
}

#[test]
fn an_isolated_former_leader_redirects_the_producer_without_asking_the_coordinator() {
    let mut fixture = Fixture::new(9);
    fixture.world.follow(fixture.partition, 5, None);
    fixture.world.shared.directory.vitals().set_handicap(Some(millrace_cluster::vitals::Handicap::Isolated(None)));
    fixture.send(0, 0);
    fixture.world.advance(1_000);
    assert!(fixture.world.routed.is_empty());
    assert_eq!(fixture.produced(), Some((ErrorCode::NotLeaderOrFollower, -1)));
}
