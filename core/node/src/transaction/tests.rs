//! Tests of the transaction APIs, from the client's request to a coordinator on a real replica with a simulated disk.

use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiVersionsRequest, DescribeTransactionsRequest, EndTxnRequest,
    FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, TopicName, TransactionalId,
};
use kafka_protocol::protocol::Request;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::transaction::TransactionRequest;
use millrace_metadata::{CONSUMER_OFFSETS, Command, TRANSACTION_STATE};
use millrace_replica::{ConnectionId, Core, PartitionAnswer, PartitionOp};
use millrace_storage::CrashKind;
use millrace_types::{ErrorCode, Instant, Marker, Producer, TopicPartition, TransactionOutcome};

use super::{TransactionCoordinator, TransactionEffect};
use crate::call::{Answer, Call};
use crate::coordinator::CoordinatorEvent;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::World;
use crate::testing::admin::text;

/// A broker with one transaction coordinator. The test answers its markers.
struct Broker {
    world: World,
    core: TransactionCoordinator,
    connection: ConnectionId,
    timer: Instant,
    /// The markers without an answer, each with its token and topic.
    markers: Vec<(u64, String, Marker)>,
    /// Whether a majority has another leader, of which the coordinator has not heard.
    is_deposed: bool,
}

impl Broker {
    fn new() -> Self {
        let mut world = World::new(1);
        world.finalize();
        world.topic("t", 2, &[]);
        world.topic(TRANSACTION_STATE, 1, &[]);
        world.topic(CONSUMER_OFFSETS, 1, &[]);
        Self::over(world)
    }

    fn over(mut world: World) -> Self {
        let topic = world.shared.directory.image().topic(TRANSACTION_STATE).expect("it was created").id;
        let core = TransactionCoordinator::for_transactions(world.view(TopicPartition::new(topic, 0)), &world.shared);
        let connection = world.connect();
        let mut broker =
            Self { world, core, connection, timer: Instant::NEVER, markers: Vec::new(), is_deposed: false };
        broker.step(CoordinatorEvent::Start);
        broker.settle();
        broker
    }

    fn step(&mut self, event: CoordinatorEvent<TransactionRequest>) {
        let mut effects = Vec::new();
        self.core.step(self.world.now, event, &mut effects);
        for effect in effects {
            match effect {
                TransactionEffect::Answer { to, response } => self.world.answer(to, Answer::Transaction(response)),
                TransactionEffect::Call { token, call: Call::Partition(_, PartitionOp::Confirm) }
                    if self.is_deposed =>
                {
                    self.world.answers.insert(token, PartitionAnswer::Failed(ErrorCode::NotLeaderOrFollower));
                }
                TransactionEffect::Call { token, call: Call::Partition(partition, op) } => {
                    self.world.call(partition, token, op)
                }
                TransactionEffect::Call {
                    token,
                    call: Call::Routed(RoutedCall::WriteMarker { topic, marker, .. }),
                } => {
                    self.markers.push((token, topic.to_string(), marker));
                }
                TransactionEffect::Warm { token, job } => {
                    job.run();
                    self.step(CoordinatorEvent::Warmed { token });
                }
                TransactionEffect::Timer(at) => self.timer = at,
                other => panic!("{other:?} is not expected"),
            }
        }
    }

    /// Delivers requests, answers and due timers until there are none.
    fn settle(&mut self) {
        loop {
            self.world.run();
            if let Some((from, request)) = self.world.transaction_calls.pop_front() {
                self.step(CoordinatorEvent::Request { from, request });
            } else if let Some((token, answer)) = self.world.answers.pop_first() {
                self.step(CoordinatorEvent::Answer { token, answer: Answer::Partition(answer) });
            } else if self.timer <= self.world.now.instant {
                self.timer = Instant::NEVER;
                self.step(CoordinatorEvent::Timer);
            } else {
                return;
            }
        }
    }

    fn answer_markers(&mut self, answer: RoutedAnswer) -> Vec<(String, Marker)> {
        let markers = std::mem::take(&mut self.markers);
        for (token, ..) in &markers {
            self.step(CoordinatorEvent::Answer { token: *token, answer: Answer::Routed(answer.clone()) });
        }
        self.settle();
        markers.into_iter().map(|(_, topic, marker)| (topic, marker)).collect()
    }

    fn try_request<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.world.send(self.connection, version, 1, request);
        self.settle();
        self.world.receive::<R>(self.connection, version).map(|(_, response)| response)
    }

    fn request<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_request(version, request).expect("a response")
    }

    fn init(&mut self) -> Producer {
        let response = self.request(5, &init());
        assert_eq!(response.error_code, 0);
        Producer { id: response.producer_id.0, epoch: response.producer_epoch }
    }

    /// Adds partitions of `t`, and returns their error codes.
    fn add(&mut self, version: i16, producer: Producer, partitions: &[i32], verify_only: bool) -> Vec<ErrorCode> {
        let topics = vec![
            AddPartitionsToTxnTopic::default().with_name(TopicName(text("t"))).with_partitions(partitions.to_vec()),
        ];
        let request = AddPartitionsToTxnRequest::default();
        let results = if version >= 4 {
            let transaction = AddPartitionsToTxnTransaction::default().with_transactional_id(id()).with_topics(topics);
            let transaction = transaction.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch);
            let request = request.with_transactions(vec![transaction.with_verify_only(verify_only)]);
            self.request(version, &request).results_by_transaction.remove(0).topic_results
        } else {
            let request = request.with_v3_and_below_transactional_id(id()).with_v3_and_below_topics(topics);
            let request = request.with_v3_and_below_producer_id(producer.id.into());
            self.request(version, &request.with_v3_and_below_producer_epoch(producer.epoch))
                .results_by_topic_v3_and_below
        };
        results[0].results_by_partition.iter().map(|result| ErrorCode::from_code(result.partition_error_code)).collect()
    }

    fn state(&mut self) -> String {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id(), id()]);
        let states = self.request(0, &request).transaction_states;
        assert_eq!(states.len(), 1);
        states[0].transaction_state.to_string()
    }
}

fn id() -> TransactionalId {
    TransactionalId(text("tx"))
}

fn init() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(Some(id())).with_transaction_timeout_ms(60_000)
}

fn add_offsets(producer: Producer) -> AddOffsetsToTxnRequest {
    let request = AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(text("g").into());
    request.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch)
}

fn commit(producer: Producer) -> EndTxnRequest {
    let request = EndTxnRequest::default().with_transactional_id(id()).with_committed(true);
    request.with_producer_id(producer.id.into()).with_producer_epoch(producer.epoch)
}

/// The errors of all requests that a coordinator refuses if it has missed the latest steps of `producer`.
fn refusals(broker: &mut Broker, producer: Producer) -> Vec<ErrorCode> {
    let later = Producer { epoch: producer.epoch + 2, ..producer };
    let other = Producer { id: producer.id + 1, epoch: 0 };
    let again = init().with_producer_id(later.id.into()).with_producer_epoch(later.epoch);
    let describe = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text("new"))]);
    let codes = [
        broker.add(5, producer, &[0], true)[0].code(),
        broker.add(3, later, &[0], false)[0].code(),
        broker.request(3, &add_offsets(other)).error_code,
        broker.request(4, &commit(producer)).error_code,
        broker.request(5, &commit(producer)).error_code,
        broker.request(5, &again).error_code,
        broker.request(0, &describe).transaction_states[0].error_code,
    ];
    codes.map(ErrorCode::from_code).into()
}

#[test]
fn a_deposed_coordinator_ends_no_producer() {
    let story = || {
        let mut broker = Broker::new();
        broker.core.set_image(&broker.world.shared.directory.image());
        let producer = broker.init();
        let confirmed = [
            ErrorCode::TransactionAbortable,
            ErrorCode::ProducerFenced,
            ErrorCode::InvalidProducerIdMapping,
            ErrorCode::InvalidTxnState,
            ErrorCode::InvalidTxnState,
            ErrorCode::ProducerFenced,
            ErrorCode::TransactionalIdNotFound,
        ];
        assert_eq!(refusals(&mut broker, producer), confirmed);
        broker.is_deposed = true;
        assert_eq!(refusals(&mut broker, producer), [ErrorCode::NotCoordinator; 7]);
    };
    story();
    assert_noticed("a_deposed_coordinator_ends_no_producer", &[(Mutation::RefuseAsDeposedCoordinator, story)]);
}

#[test]
fn a_transaction_commits_at_every_version() {
    let mut broker = Broker::new();
    let found = broker.request(2, &FindCoordinatorRequest::default().with_key_type(1).with_key(text("tx")));
    assert_eq!((found.error_code, found.node_id.0), (0, 1));
    let producer = broker.init();
    for version in 0..=5 {
        assert_eq!(broker.add(version, producer, &[0, 0], false), [ErrorCode::None; 2]);
        assert_eq!(broker.request(version.min(4), &add_offsets(producer)).error_code, 0);
        let ended = broker.request(version, &commit(producer));
        assert_eq!((ended.error_code, ended.producer_epoch), (0, if version == 5 { 1 } else { -1 }));
        assert_eq!(broker.state(), "PrepareCommit");
        let markers = broker.answer_markers(if version == 0 { RoutedAnswer::TopicDeleted } else { RoutedAnswer::Done });
        assert_eq!(markers.iter().map(|(topic, _)| &**topic).collect::<Vec<_>>(), [CONSUMER_OFFSETS, "t"]);
        assert_eq!(markers[0].1.decided_at, Some(3 + 4 * i64::from(version)));
        assert_eq!(broker.state(), "CompleteCommit");
    }
}

#[test]
fn a_decision_is_flushed_before_its_markers_and_survives_a_power_loss() {
    let mut broker = Broker::new();
    let producer = broker.init();
    broker.add(3, producer, &[0], false);
    broker.world.hold = true;
    assert!(broker.try_request(3, &commit(producer)).is_none() && broker.markers.is_empty());
    broker.world.hold = false;
    broker.settle();
    let first = broker.answer_markers(RoutedAnswer::Failed(ErrorCode::NotLeaderOrFollower))[0].1;
    let mut broker = Broker::over(broker.world.crash(CrashKind::Power));
    let again = broker.answer_markers(RoutedAnswer::Done)[0].1;
    assert_eq!((again.outcome, again.decided_at), (TransactionOutcome::Commit, first.decided_at));
    assert!(again.coordinator_epoch > first.coordinator_epoch);
    assert_eq!(broker.state(), "CompleteCommit");
}

#[test]
fn each_version_gets_an_error_code_that_it_knows() {
    let mut broker = Broker::new();
    let old = broker.init();
    let new = broker.init();
    for (version, error) in [(1, ErrorCode::InvalidProducerEpoch), (2, ErrorCode::ProducerFenced)] {
        assert_eq!(broker.add(version, old, &[0], false), [error]);
        assert_eq!(broker.request(version, &add_offsets(old)).error_code, error.code());
        assert_eq!(broker.request(version, &commit(old)).error_code, error.code());
        let init = init().with_producer_id(old.id.into()).with_producer_epoch(old.epoch);
        assert_eq!(broker.request(version + 2, &init).error_code, error.code());
    }
    assert_eq!(
        broker.add(3, new, &[0, 2], false),
        [ErrorCode::OperationNotAttempted, ErrorCode::UnknownTopicOrPartition]
    );
    assert_eq!(broker.add(4, new, &[0], true), [ErrorCode::InvalidTxnState]);
    assert_eq!(broker.add(5, new, &[0], true), [ErrorCode::TransactionAbortable]);
    assert_eq!(broker.state(), "Empty");
}

#[test]
fn a_request_on_an_abandoned_connection_closes_it() {
    let mut broker = Broker::new();
    let producer = broker.init();
    let old = broker.connection;
    let new = broker.world.connect();
    broker.connection = new;
    broker.add(3, producer, &[0], false);
    broker.connection = old;
    assert!(broker.try_request(3, &commit(producer)).is_none() && broker.world.closed(old).is_some());
    broker.connection = new;
    assert_eq!(broker.state(), "Ongoing");
}

#[test]
fn a_pattern_matches_whole_ids_and_unknown_states_are_reported() {
    let mut broker = Broker::new();
    broker.init();
    let invalid = ErrorCode::InvalidRegularExpression.code();
    for (pattern, error, count) in [("", 0, 1), ("t.", 0, 1), ("t", 0, 0), ("t|y", 0, 0), ("t)(x", invalid, 0)] {
        let request = ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern)));
        let response = broker.request(2, &request);
        assert_eq!((response.error_code, response.transaction_states.len()), (error, count), "{pattern}");
    }
    let response = broker.request(0, &ListTransactionsRequest::default().with_state_filters(vec![text("Nope")]));
    assert_eq!((response.unknown_state_filters, response.transaction_states.len()), (vec![text("Nope")], 0));
}

#[test]
fn finalizing_the_upgrade_turns_transactions_on() {
    let mut world = World::new(1);
    let connection = world.connect();
    let request =
        ApiVersionsRequest::default().with_client_software_name(text("c")).with_client_software_version(text("1"));
    let before = world.request(connection, 4, &request);
    world.finalize();
    let after = world.request(connection, 4, &request);
    assert!(after.finalized_features_epoch > before.finalized_features_epoch);
    assert!(
        after.finalized_features.iter().any(|one| &*one.name == "transaction.version" && one.max_version_level == 2)
    );
    assert_eq!(world.request(connection, 5, &init()).error_code, ErrorCode::NotCoordinator.code());
    world.change(Command::EnsureInternalTopic { name: TRANSACTION_STATE.to_owned() });
    let image = world.shared.directory.image();
    let topic = image.topic(TRANSACTION_STATE).expect("it was created");
    assert_eq!((topic.partition_count(), topic.settings.flush_messages, topic.settings.compact), (50, 1, true));
}
