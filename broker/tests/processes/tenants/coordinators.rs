//! The pools of groups, transactions and delayed jobs.

use std::time::SystemTime;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AlterShareGroupOffsetsRequest, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest,
    GroupId, InitProducerIdRequest, InitProducerIdResponse, OffsetCommitRequest, ProduceRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, TopicName, TransactionalId,
};
use millrace_protocol::{BatchBuilder, Codec};

use super::rig::{Teams, Trial};
use crate::common::{Client, produce_request, text, until};

const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const POLICY_VIOLATION: i16 = 44;

/// The key types of `FindCoordinator`.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(super) const GROUPS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        teams.topic("red", "red.read", 1, &[]);
        let mut red = connect(teams, "red", GROUP);
        flood(size / 20_000, POLICY_VIOLATION, |number| commit(&mut red, &long_name(number), "red.read"));
        assert_eq!(commit(&mut red, &long_name(0), "red.read"), 0, "an existing group commits");
        Box::new(())
    },
    work: |teams, user| {
        let mut client = connect(teams, user, GROUP);
        let name = teams.fresh(user);
        teams.topic(user, &name, 1, &[]);
        succeed(|| commit(&mut client, &name, &name));
    },
};

pub(super) const GROUP_MEMBERS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut red = connect(teams, "red", GROUP);
        flood(size / 18_000, POLICY_VIOLATION, |number| join(&mut red, &format!("red.{number}")));
        Box::new(())
    },
    work: |teams, user| {
        let mut client = connect(teams, user, GROUP);
        let name = teams.fresh(user);
        succeed(|| join(&mut client, &name));
    },
};

pub(super) const TRANSACTIONS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut red = connect(teams, "red", TRANSACTION);
        let name = |number: usize| format!("red.{number:05000}");
        flood(size / 15_000, COORDINATOR_NOT_AVAILABLE, |number| init(&mut red, &name(number)).error_code);
        assert_eq!(init(&mut red, &name(0)).error_code, 0, "an existing id gets a new epoch");
        Box::new(())
    },
    work: |teams, user| {
        let mut client = connect(teams, user, TRANSACTION);
        let name = teams.fresh(user);
        succeed(|| init(&mut client, &name).error_code);
    },
};

pub(super) const OPEN_TRANSACTIONS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut red = connect(teams, "red", TRANSACTION);
        let topic = format!("red.{}", "t".repeat(180));
        teams.topic("red", &topic, 16, &[]);
        flood(size / 7_000, COORDINATOR_NOT_AVAILABLE, |number| begin(&mut red, &format!("red.{number}"), &topic, 16));
        Box::new(())
    },
    work: |teams, user| {
        let mut client = connect(teams, user, TRANSACTION);
        let name = teams.fresh(user);
        teams.topic(user, &name, 1, &[]);
        succeed(|| begin(&mut client, &name, &name, 1));
    },
};

pub(super) const DELAYED: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut queue = Queue::new(teams, "red");
        let refusal = until("a refusal", || {
            queue.has_job();
            Some(queue.send(4_000, 600_000)).filter(|code| *code != 0)
        });
        assert_eq!(refusal, POLICY_VIOLATION);
        // A job takes at least 24 bytes.
        let request = queue.request(40_000, 600_000);
        for _ in 0..=10 * size / (24 * 40_000) {
            queue.has_job();
            assert_eq!(queue.client.call(&request, 9).responses[0].partition_responses[0].error_code, refusal);
        }
        Box::new(())
    },
    work: |teams, user| {
        // A partition may have 512 delayed jobs without any room.
        let mut queue = Queue::new(teams, user);
        assert_eq!((queue.send(600, 600_000), queue.send(1, 0)), (0, 0));
        until("the job behind the delayed ones", || queue.has_job().then_some(()));
        assert_eq!(queue.send(1, 600_000), 0);
    },
};

#[test]
fn names_without_a_user_leave_room_for_the_teams_and_the_administrator() {
    let teams = Teams::start(&["transaction.state.total.bytes=64KiB"]);
    let mut client = connect(&teams, "admin", TRANSACTION);
    succeed(|| init(&mut client, "first").error_code);
    let names = ('g'..='z').flat_map(|one| ('g'..='p').map(move |two| format!("{one}{two}")));
    let codes: Vec<i16> = names.map(|name| init(&mut client, &name).error_code).collect();
    assert_eq!(codes[100..], [COORDINATOR_NOT_AVAILABLE; 100]);
    ["blue", "admin"].into_iter().for_each(|user| (TRANSACTIONS.work)(&teams, user));
}

/// Asks for ten times the `count` that roughly fills the pool.
fn flood(count: usize, refusal: i16, mut take: impl FnMut(usize) -> i16) {
    succeed(|| take(0));
    let codes: Vec<i16> = (1..10 * count).map(take).collect();
    assert!(codes[..count / 2].iter().all(|code| *code == 0), "{codes:?}");
    assert!(codes[count..].iter().all(|code| *code == refusal), "{codes:?}");
}

/// Repeats a request while its coordinator loads.
fn succeed(mut request: impl FnMut() -> i16) {
    until("a success", || (request() == 0).then_some(()));
}

/// Long names fill a pool with few requests.
fn long_name(number: usize) -> String {
    format!("red.{number:09000}")
}

fn connect(teams: &Teams, user: &str, key_type: i8) -> Client {
    let mut client = teams.wire(user);
    let find = FindCoordinatorRequest::default().with_key(text(&teams.fresh(user))).with_key_type(key_type);
    succeed(|| client.call(&find, 3).error_code);
    client
}

fn commit(client: &mut Client, group: &str, topic: &str) -> i16 {
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text(topic)));
    let topics = vec![topic.with_partitions(vec![OffsetCommitRequestPartition::default()])];
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(topics);
    client.call(&request.with_generation_id_or_member_epoch(-1), 8).topics[0].partitions[0].error_code
}

fn join(client: &mut Client, group: &str) -> i16 {
    let beat = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(group))).with_member_id(text("m"));
    let beat = beat.with_rebalance_timeout_ms(600_000).with_topic_partitions(Some(Vec::new()));
    let beat = beat.with_rack_id(Some(text(&"r".repeat(4_500))));
    client.call(&beat.with_subscribed_topic_names(Some(vec![TopicName(text(group))])), 1).error_code
}

fn init(client: &mut Client, id: &str) -> InitProducerIdResponse {
    let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(text(id))));
    client.call(&request.with_transaction_timeout_ms(900_000), 1)
}

fn begin(client: &mut Client, id: &str, topic: &str, partitions: i32) -> i16 {
    let producer = until("a producer", || Some(init(client, id)).filter(|it| it.error_code == 0));
    let topic = AddPartitionsToTxnTopic::default().with_name(TopicName(text(topic)));
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(text(id)))
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic.with_partitions((0..partitions).collect())]);
    client.call(&request, 3).results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
}

/// A new topic with due times, and a share group of the same name with one member.
struct Queue {
    client: Client,
    name: String,
    fetch: ShareFetchRequest,
}

impl Queue {
    fn new(teams: &Teams, user: &str) -> Self {
        let mut client = connect(teams, user, GROUP);
        let name = teams.fresh(user);
        teams.topic(user, &name, 1, &[("delivery.mode", "scheduled")]);
        let group = GroupId(text(&name));
        let topic = TopicName(text(&name));
        let start = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic.clone());
        let starts = vec![start.with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()])];
        let alter = AlterShareGroupOffsetsRequest::default().with_group_id(group.clone()).with_topics(starts);
        succeed(|| client.call(&alter, 0).responses.first().map_or(-1, |topic| topic.partitions[0].error_code));
        let beat = ShareGroupHeartbeatRequest::default().with_group_id(group.clone()).with_member_id(text("m"));
        let beat = beat.with_subscribed_topic_names(Some(vec![topic]));
        let id = until("an assignment", || Some(client.call(&beat, 1).assignment?.topic_partitions.first()?.topic_id));
        let topics = vec![FetchTopic::default().with_topic_id(id).with_partitions(vec![FetchPartition::default()])];
        let fetch = ShareFetchRequest::default().with_group_id(Some(group)).with_member_id(Some(text("m")));
        Self { client, name, fetch: fetch.with_topics(topics).with_max_records(500).with_max_wait_ms(30) }
    }

    fn request(&self, count: usize, delay_ms: i64) -> ProduceRequest {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis();
        let batch = BatchBuilder::new(i64::try_from(now).expect("fits") + delay_ms, Codec::None);
        let batch = (0..count).fold(batch, |batch, _| batch.push(None, Some(b"j"))).build().expect("fits");
        let mut request = produce_request(&self.name, 0, &["j"], -1);
        request.topic_data[0].partition_data[0].records = Some(batch);
        request
    }

    fn send(&mut self, count: usize, delay_ms: i64) -> i16 {
        let request = self.request(count, delay_ms);
        self.client.call(&request, 9).responses[0].partition_responses[0].error_code
    }

    fn has_job(&mut self) -> bool {
        let response = self.client.call(&self.fetch, 1);
        response.responses.iter().flat_map(|topic| &topic.partitions).any(|it| !it.acquired_records.is_empty())
    }
}
