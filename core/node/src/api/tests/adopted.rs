//! Tests of adopted topics: foreign epochs, public ids, and the refusal of writes.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DeleteRecordsRequest, DescribeTopicPartitionsRequest, FetchRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::Request;
use millrace_cluster::calls::{Route, route};
use millrace_metadata::Command;
use millrace_metadata::adoption::{AdoptionCommand, Origin, Promotion, ReturnStage};
use millrace_replica::{ReplicaEvent, Replication, log_config};
use millrace_types::{ErrorCode, Offset, TopicId, TopicPartition};

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{World, batch, fetch, produce, topic_name};

/// A broker with the mirror `t`, which has three records.
struct Fixture {
    world: World,
    own: TopicId,
    public: TopicId,
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::with_config(1, &[("auto.create.topics.enable", "true")]);
        world.finalize();
        let own = world.topic("t", 1, &[]);
        let connection = world.connect();
        world.request(connection, 9, &produce(-1, "t", &[(0, batch(&["a", "b", "c"]))]));
        Self { public: world.adopt(own), world, own }
    }

    fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let connection = self.world.connect();
        self.world.request(connection, version, request)
    }

    fn order_promotion(&mut self) {
        self.world.change(Command::Adoption(AdoptionCommand::Promote(vec![self.own], Promotion::Forced)));
    }

    /// Lets the replica add its cut, whatever the metadata say.
    fn cut(&mut self) {
        let image = self.world.shared.directory.image();
        let log = Box::new(log_config(&image.defaults().topic, &image));
        let replication = Replication { origin: Origin::Promoted, ..Replication::default() };
        self.world.event(TopicPartition::new(self.own, 0), ReplicaEvent::Configure { log, replication });
    }

    fn end_of_epoch_0(&mut self) -> (ErrorCode, Offset) {
        let topic = OffsetForLeaderTopic::default().with_topic(topic_name("t"));
        let topics = vec![topic.with_partitions(vec![OffsetForLeaderPartition::default()])];
        let response = self.ask(4, &OffsetForLeaderEpochRequest::default().with_topics(topics));
        let end = &response.topics[0].partitions[0];
        (ErrorCode::from_code(end.error_code), end.end_offset)
    }

    /// Fetches by the public id, after a batch of epoch 0. Returns the error and the offset of a divergence.
    fn fetch(&mut self, offset: Offset) -> (ErrorCode, Offset) {
        let mut request = fetch("", &[(0, offset)]).with_max_wait_ms(0);
        request.topics[0].topic_id = self.public.0;
        request.topics[0].partitions[0].last_fetched_epoch = 0;
        let topic = self.ask(13, &request).responses.remove(0);
        assert_eq!(topic.topic_id, self.public.0);
        (ErrorCode::from_code(topic.partitions[0].error_code), topic.partitions[0].diverging_epoch.end_offset)
    }
}

#[test]
fn a_foreign_epoch_ends_at_the_cut() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.end_of_epoch_0(), (ErrorCode::None, Offset::MAX));
    assert_eq!([2, 5].map(|at| fixture.fetch(at)), [(ErrorCode::None, -1), (ErrorCode::OffsetNotAvailable, -1)]);
    fixture.order_promotion();
    assert_eq!(fixture.end_of_epoch_0(), (ErrorCode::NotLeaderOrFollower, -1));
    fixture.cut();
    assert_eq!(fixture.end_of_epoch_0(), (ErrorCode::None, 3));
    assert_eq!([3, 5].map(|at| fixture.fetch(at)), [(ErrorCode::None, -1), (ErrorCode::None, 3)]);
}

#[test]
fn a_false_truncation_is_noticed() {
    assert_noticed(
        "a_false_truncation_is_noticed",
        &[(Mutation::ForeignEpochEndsAtStart, a_foreign_epoch_ends_at_the_cut)],
    );
}

#[test]
fn a_fetch_beyond_the_end_waits_before_its_error() {
    let Fixture { mut world, .. } = Fixture::new();
    let connection = world.connect();
    world.send(connection, 12, 1, &fetch("t", &[(0, 5)]));
    assert!(world.receive_bytes(connection).is_none());
    world.advance(500);
    let (_, response) = world.receive::<FetchRequest>(connection, 12).unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::OffsetNotAvailable.code());
}

#[test]
fn clients_see_only_the_public_id() {
    let mut fixture = Fixture::new();
    let described = fixture.ask(0, &DescribeTopicPartitionsRequest::default());
    assert_eq!(described.topics[0].topic_id, fixture.public.0);
    for (id, error) in [(fixture.public, ErrorCode::None), (fixture.own, ErrorCode::UnknownTopicId)] {
        let topics = vec![MetadataRequestTopic::default().with_name(None).with_topic_id(id.0)];
        let topic = fixture.ask(12, &MetadataRequest::default().with_topics(Some(topics))).topics.remove(0);
        assert_eq!((topic.topic_id, topic.error_code), (id.0, error.code()));
    }
}

#[test]
fn a_partition_takes_writes_once_it_has_a_cut_although_the_metadata_are_old() {
    let mut fixture = Fixture::new();
    let mut write = produce(-1, "", &[(0, batch(&["d"]))]);
    write.topic_data[0].topic_id = fixture.public.0;
    let topic = DeleteRecordsTopic::default().with_name(topic_name("t"));
    let topics = vec![topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(1)])];
    let delete = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(1_000);
    for error in [ErrorCode::PolicyViolation, ErrorCode::None] {
        let written = fixture.ask(13, &write).responses.remove(0).partition_responses.remove(0);
        assert_eq!(written.error_code, error.code());
        assert_eq!(written.error_message.is_some_and(|text| text.contains("link 'old'")), error != ErrorCode::None);
        assert_eq!(fixture.ask(2, &delete).topics[0].partitions[0].error_code, error.code());
        fixture.cut();
    }
}

#[test]
fn a_mirror_is_in_no_transaction() {
    let mut fixture = Fixture::new();
    let refusal = ErrorCode::PolicyViolation.code();
    let topics = vec![AddPartitionsToTxnTopic::default().with_name(topic_name("t")).with_partitions(vec![0])];
    let added = fixture.ask(3, &AddPartitionsToTxnRequest::default().with_v3_and_below_topics(topics));
    assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, refusal);
    let topics = vec![WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0])];
    let abort = WriteTxnMarkersRequest::default().with_markers(vec![WritableTxnMarker::default().with_topics(topics)]);
    assert_eq!(fixture.ask(1, &abort).markers[0].topics[0].partitions[0].error_code, refusal);

    fixture.order_promotion();
    let connection = fixture.world.connect();
    fixture.world.send(connection, 1, 0, &abort);
    let (_, marker) = fixture.world.routed.pop_front().unwrap();
    fixture.world.adopt(fixture.own);
    let way = route(&fixture.world.shared.directory, &marker);
    assert!(matches!(way, Route::UnknownPartition), "after a recopy, the marker's topic counts as deleted");
}

#[test]
fn the_names_of_the_link_are_not_created_automatically_before_a_promotion() {
    let creates = |fixture: &mut Fixture, name: &str| {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))];
        let connection = fixture.world.connect();
        fixture.world.send(connection, 12, 0, &MetadataRequest::default().with_topics(Some(topics)));
        fixture.world.commands.pop_front().is_some()
    };
    let mut fixture = Fixture::new();
    assert!(creates(&mut fixture, "other") && !creates(&mut fixture, "two"));
    fixture.order_promotion();
    assert!(creates(&mut fixture, "two"));
}

#[test]
fn a_returned_topic_takes_no_writes_until_the_link_ends() {
    let mut fixture = Fixture::new();
    fixture.order_promotion();
    fixture.cut();
    for (command, expected) in [
        (AdoptionCommand::Stage(vec![fixture.own], ReturnStage::Begun), ErrorCode::None),
        (AdoptionCommand::Stage(vec![fixture.own], ReturnStage::Done), ErrorCode::PolicyViolation),
        (AdoptionCommand::End { keep_mirrors: false }, ErrorCode::None),
    ] {
        fixture.world.change(Command::Adoption(command));
        let response = fixture.ask(9, &produce(-1, "t", &[(0, batch(&["d"]))]));
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected.code());
    }
}
