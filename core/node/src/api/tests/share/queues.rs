//! Tests of scheduled topics, order by key and the contents of dead letters.

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest, IncrementalAlterConfigsRequest,
};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{Cause, DeadJob, ShareCall};
use millrace_metadata::config::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, DEAD_LETTER_USER, TAKES_DEAD_LETTERS};
use millrace_metadata::{CONSUMER_OFFSETS, Command};
use millrace_pools::Owner;
use millrace_protocol::{BatchBuilder, Codec, RecordFields, RecordIter};
use millrace_types::acl::{Operation, Permission, ResourceType};
use millrace_types::{ErrorCode, Principal};

use super::{EARLIEST, Fixture, acquired};
use crate::apps::queues::dead_letters::{DeadLetterError, Envelope};
use crate::call::Answer;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::admin::text;
use crate::testing::{fetch, produce};

const SCHEDULED: &[(&str, &str)] = &[("delivery.mode", "scheduled"), ("delivery.max.delay.ms", "86400000")];

impl Fixture {
    /// Writes one batch of keys with their delays to partition 0, and returns the error.
    fn schedule(&mut self, codec: Codec, jobs: &[(&str, i64)]) -> ErrorCode {
        let now = self.world.now.wall;
        let add =
            |batch: BatchBuilder, (key, delay): &(&str, i64)| batch.push_at(now + delay, Some(key.as_bytes()), None);
        let batch = jobs.iter().fold(BatchBuilder::new(now, codec), add).build().unwrap();
        let response = self.world.request(self.sessions["c"].0, 9, &produce(-1, "t", &[(0, batch)]));
        self.coordinate();
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
    }

    /// Sets keys of the group as `user`.
    fn configure(&mut self, user: &str, pairs: &[(&str, &str)]) {
        let config =
            |(key, value): &(&str, &str)| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let resource = AlterConfigsResource::default().with_resource_type(32).with_resource_name(text("g"));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(pairs.iter().map(config).collect())]);
        let connection = self.world.connect_as(Principal::user(user));
        self.world.send(connection, 1, 0, &request);
        let (_, command) = self.world.commands.pop_front().expect("a change of the metadata");
        self.world.change(command);
    }

    fn envelope(&self) -> Result<Envelope, String> {
        let image = self.world.shared.directory.image();
        let result = Envelope::new(&image, "g".into(), image.topic("t").unwrap(), 1);
        result.map_err(|(DeadLetterError::Refused(text) | DeadLetterError::Missing(text))| text)
    }
}

#[test]
fn a_share_group_judges_each_record_of_a_batch_and_gets_only_the_batches_it_needs() {
    let mut fixture = Fixture::with_topic(&[EARLIEST], SCHEDULED);
    assert_eq!(fixture.schedule(Codec::None, &[("a", 86_400_001)]), ErrorCode::InvalidTimestamp);
    fixture.schedule(Codec::Lz4, &[("a", 86_400_000), ("b", 0), ("c", 300)]);
    fixture.schedule(Codec::None, &[("between", 0)]);
    fixture.schedule(Codec::None, &[("d", 300)]);
    assert_eq!(acquired(&fixture.fetch("a", 9)), [(1, 1, 1), (3, 3, 1)]);
    fixture.send("a", |_| {});
    fixture.pass(200);
    assert_eq!(fixture.received("a"), None);
    fixture.pass(100);
    let response = fixture.received("a").expect("the jobs are due");
    assert_eq!(acquired(&response), [(2, 2, 1), (4, 4, 1)]);
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    assert!(!records.windows(7).any(|bytes| bytes == b"between"));
}

#[test]
fn a_fetch_ends_in_front_of_a_batch_that_is_not_due() {
    let mut fixture = Fixture::with_topic(&[], SCHEDULED);
    for delay in [0, 300, 0] {
        fixture.schedule(Codec::None, &[("a", delay)]);
    }
    let connection = fixture.sessions["a"].0;
    let size = |fixture: &mut Fixture| {
        let (_, response) = fixture.world.receive::<FetchRequest>(connection, 12)?;
        response.responses[0].partitions[0].records.as_ref().map(Bytes::len)
    };
    fixture.world.send(connection, 12, 0, &fetch("t", &[(0, 0)]));
    let first = size(&mut fixture).expect("the first batch");
    fixture.world.send(connection, 12, 0, &fetch("t", &[(0, 1)]));
    fixture.pass(200);
    assert_eq!(size(&mut fixture), None);
    fixture.pass(100);
    assert_eq!(size(&mut fixture), Some(2 * first));
}

#[test]
fn a_partition_refuses_jobs_while_its_coordinator_lacks_memory() {
    let mut fixture = Fixture::with_topic(&[EARLIEST], SCHEDULED);
    fixture.schedule(Codec::None, &[("a", 60_000); 600]);
    let taken = ErrorCode::None;
    let refused = ErrorCode::PolicyViolation;
    let account = fixture.world.shared.group_pools.delayed.sized(100 << 20).account(&Owner::of_name("g"));
    for (percent, codes) in [(100, [refused; 2]), (95, [refused, taken]), (0, [taken; 2])] {
        let _other_queues = account.charge(percent << 20);
        fixture.fetch("a", 9);
        assert_eq!([60_000, 0].map(|delay| fixture.schedule(Codec::None, &[("b", delay)])), codes);
    }
}

#[test]
fn a_fetch_does_not_wait_for_a_job_that_waits_for_its_own_member() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.ordering", "key")]);
    fixture.schedule(Codec::None, &[("a", 0), ("a", 0)]);
    assert_eq!(acquired(&fixture.fetch("a", 9)), [(0, 0, 1)]);
    for member in ["a", "b"] {
        fixture.send(member, |_| {});
    }
    fixture.pass(100);
    assert_eq!(acquired(&fixture.received("a").expect("the acknowledgement needs the connection")), []);
    assert_eq!(fixture.received("b"), None);
}

#[test]
fn a_fetch_does_not_wait_if_only_the_last_of_many_jobs_of_its_member_has_a_successor() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.worker.concurrency", "200"), ("share.ordering", "key")]);
    let keys: Vec<String> = (0..100).chain([99]).map(|key| key.to_string()).collect();
    fixture.schedule(Codec::None, &keys.iter().map(|key| (key.as_str(), 0)).collect::<Vec<_>>());
    assert_eq!(acquired(&fixture.fetch("a", 200)), [(0, 99, 1)]);
    fixture.send("a", |_| {});
    fixture.pass(100);
    assert_eq!(acquired(&fixture.received("a").expect("the acknowledgement needs the connection")), []);
}

#[test]
fn a_broken_connection_frees_no_key() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.ordering", "key")]);
    fixture.schedule(Codec::None, &[("a", 0)]);
    assert_eq!(acquired(&fixture.fetch("a", 9)), [(0, 0, 1)]);
    fixture.world.disconnect(fixture.sessions["a"].0);
    fixture.coordinate();
    assert_eq!(acquired(&fixture.fetch("b", 9)), []);
}

#[test]
fn the_keys_of_compressed_batches_keep_their_order() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.worker.concurrency", "9"), ("share.ordering", "key")]);
    fixture.schedule(Codec::Zstd, &[("a", 0), ("a", 0), ("", 0), ("", 0)]);
    fixture.produce(0, &["no key", "no key"]);
    assert_eq!(acquired(&fixture.fetch("a", 9)), [(0, 0, 1), (2, 2, 1), (4, 5, 1)]);
    fixture.send("b", |_| {});
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
    assert_eq!(acquired(&fixture.received("b").expect("the key is free")), [(1, 1, 1)]);
}

#[test]
fn one_call_finishes_a_job_and_acquires_the_next_one_of_its_key() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.ordering", "key")]);
    fixture.schedule(Codec::None, &[("a", 0); 3]);
    assert_eq!(acquired(&fixture.fetch("a", 9)), [(0, 0, 1)]);
    let calls = fixture.callers.len();
    let topic = FetchTopic::default().with_topic_id(fixture.topic.0);
    let accepted = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let partitions = vec![FetchPartition::default().with_acknowledgement_batches(vec![accepted])];
    fixture.send("a", |request| request.topics = vec![topic.with_partitions(partitions)]);
    assert_eq!((acquired(&fixture.received("a").unwrap()), fixture.callers.len()), (vec![(1, 1, 1)], calls + 1));
}

#[test]
fn a_batch_that_cannot_be_decompressed_runs_alone() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.ordering", "key")]);
    fixture.schedule(Codec::None, &[("a", 0)]);
    let value = vec![0; RecordIter::MAX_DECOMPRESSED];
    let batch = BatchBuilder::new(fixture.world.now.wall, Codec::Zstd).push(Some(b"a"), Some(&value)).build().unwrap();
    fixture.world.request(fixture.sessions["c"].0, 9, &produce(-1, "t", &[(0, batch)]));
    fixture.schedule(Codec::None, &[("b", 0), ("c", 0)]);
    for (first, last) in [(0, 0), (1, 1), (2, 3)] {
        assert_eq!(acquired(&fixture.fetch("a", 9)), [(first, last, 1)]);
        assert_eq!(fixture.acknowledge("a", first, last, &[3]), ErrorCode::None);
    }
}

#[test]
fn dead_letters_need_their_topic_and_the_rights_of_the_user_who_has_configured_them() {
    let mut fixture = Fixture::new(&[]);
    let refused =
        |fixture: &Fixture, cause: &str| assert!(fixture.envelope().is_err_and(|text| text.contains(cause)), "{cause}");
    fixture.configure("bob", &[(DEAD_LETTER_TOPIC.name, "other")]);
    refused(&fixture, "does not begin with 'dlq.'");
    fixture.configure("bob", &[(DEAD_LETTER_TOPIC.name, "dlq.g")]);
    refused(&fixture, "does not exist");
    fixture.world.topic("dlq.g", 1, &[]);
    refused(&fixture, "takes no letters");
    fixture.world.topic("dlq.h", 1, &[(TAKES_DEAD_LETTERS.name, "true")]);
    fixture.configure("bob", &[(DEAD_LETTER_TOPIC.name, "dlq.h")]);
    assert!(fixture.envelope().is_ok());
    fixture.world.acl(Permission::Allow, "alice", Operation::Write, ResourceType::Topic, "dlq.h");
    refused(&fixture, "lacks the permission Write");
    fixture.configure("bob", &[(DEAD_LETTER_USER.name, "User:alice@127.0.0.1"), (DEAD_LETTER_COPY.name, "false")]);
    refused(&fixture, "'User:bob@");
    fixture.world.acl(Permission::Allow, "alice", Operation::Describe, ResourceType::Topic, "t");
    fixture.configure("alice", &[(DEAD_LETTER_TOPIC.name, "dlq.h")]);
    fixture.configure("bob", &[("share.ordering", "key")]);
    assert!(fixture.envelope().is_ok());
    fixture.configure("alice", &[(DEAD_LETTER_COPY.name, "true")]);
    refused(&fixture, "lacks the permission Read");
}

#[test]
fn a_dead_letter_has_its_record_and_kafkas_headers() {
    let mut fixture = Fixture::new(&[]);
    let target = fixture.world.topic("dlq.g", 3, &[(TAKES_DEAD_LETTERS.name, "true"), ("max.message.bytes", "1000")]);
    fixture.configure("bob", &[(DEAD_LETTER_TOPIC.name, "dlq.g"), (DEAD_LETTER_COPY.name, "true")]);
    let mut source = BatchBuilder::new(1, Codec::Gzip);
    let headers = [(&b"trace"[..], None), (b"__dlq.errors.offset", Some(&b"forged"[..]))].into_iter();
    source.append(1, &RecordFields { key: Some(b"k"), value: Some(&[0; 1_000]), headers: headers.clone() });
    source.append(1, &RecordFields { key: Some(b"k"), value: Some(b"v"), headers });
    let job = |offset, cause| DeadJob { offset, count: 3, cause };
    let jobs = [job(0, Cause::Rejected), job(1, Cause::Rejected), job(2, Cause::Exhausted)];
    let dead_letters = fixture.envelope().unwrap().compose(&jobs, &[source.build().unwrap()], 77);
    assert!(dead_letters.problem.is_some_and(|text| text.contains("offset 0 needs")));
    let (partition, batch, offsets) = dead_letters.batch.unwrap();
    assert_eq!((partition.topic, partition.partition, offsets), (target, 1, vec![1, 2]));
    let mut records = RecordIter::new(&batch).unwrap();
    let show = |bytes: Option<&[u8]>| bytes.unwrap_or(b"null").escape_ascii().to_string();
    let shown: Vec<String> = std::iter::from_fn(|| {
        records.read_next(|header, record, _| {
            let headers = record.headers()?.flatten().map(|(name, value)| format!(" {}={}", show(name), show(value)));
            Ok(format!(
                "{} {} {}{}",
                header.timestamp_of(record),
                show(record.key),
                show(record.value),
                headers.collect::<String>()
            ))
        })
    })
    .map(|text| text.unwrap().replace("__dlq.errors.", "").replace(&fixture.topic.to_string(), "ID"))
    .collect();
    assert_eq!(
        shown,
        [
            "77 k v trace=null topic=t partition=1 offset=1 group=g delivery.count=3 message=Offset rejected by client. timestamp=1",
            "77 null null topic=t partition=1 offset=2 group=g delivery.count=3 message=Offset delivery count exceeded the threshold. topic.id=ID"
        ]
    );
}

#[test]
fn a_dead_letter_without_a_copy_has_only_the_timestamp_of_its_record() {
    let mut fixture = Fixture::new(&[]);
    fixture.world.topic("dlq.g", 1, &[(TAKES_DEAD_LETTERS.name, "true")]);
    fixture.configure("bob", &[(DEAD_LETTER_TOPIC.name, "dlq.g")]);
    let mut source = BatchBuilder::new(4_711, Codec::None);
    let headers = std::iter::once((&b"secret"[..], None));
    source.append(4_711, &RecordFields { key: Some(b"secret"), value: Some(b"secret"), headers });
    let jobs = [DeadJob { offset: 0, count: 1, cause: Cause::Rejected }];
    let (_, batch, _) = fixture.envelope().unwrap().compose(&jobs, &[source.build().unwrap()], 77).batch.unwrap();
    let text = String::from_utf8_lossy(&batch);
    assert!(text.contains("timestamp\u{8}4711") && !text.contains("secret"), "{text}");
}

#[test]
fn a_deletion_of_all_records_spares_a_job_that_comes_after_the_check() {
    let mut fixture = Fixture::with_topic(&[EARLIEST, ("share.ordering", "key")], &[("queue.names", "g")]);
    let rows = vec![DeleteRecordsPartition::default().with_offset(-1)];
    let topics = vec![DeleteRecordsTopic::default().with_name(text("t").into()).with_partitions(rows)];
    let connection = fixture.sessions["b"].0;
    fixture.world.send(connection, 2, 0, &DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(9_000));
    let (from, _) = fixture.world.routed.pop_front().expect("the question for the log's end");
    fixture.produce(0, &["late"]);
    fixture.world.answer(from, Answer::Routed(RoutedAnswer::Data(Bytes::from_static(&[0; 16]))));
    fixture.world.run();
    let (_, response) = fixture.world.receive::<DeleteRecordsRequest>(connection, 2).expect("a response");
    assert_eq!(response.topics[0].partitions[0].low_watermark, 0);
}

#[test]
fn a_dead_letter_topic_is_deleted_only_if_it_is_still_empty_under_a_hold() {
    // Each case has the topic's end in each round of the check.
    for (ends, is_deleted) in [(&[0_i64, 0][..], true), (&[0, 1][..], false), (&[1][..], false)] {
        let mut world = Fixture::new(&[("share.ordering", "key"), (DEAD_LETTER_TOPIC.name, "dlq.g")]).world;
        let topic = world.topic("dlq.g", 1, &[(TAKES_DEAD_LETTERS.name, "true")]);
        world.change(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
        let connection = world.connect();
        let request = DeleteTopicsRequest::default().with_topic_names(vec![text("dlq.g").into()]);
        world.send(connection, 5, 0, &request.with_timeout_ms(9_000));
        for (end, call) in ends.iter().zip([ShareCall::CountJobs, ShareCall::HoldDeadLetters(topic)]) {
            let asked = world.answer_routed(RoutedAnswer::Failed(ErrorCode::GroupIdNotFound));
            assert_eq!(asked, RoutedCall::Share { group: "g".into(), body: call.encode() });
            // The second question is about the redrives.
            world.answer_routed(RoutedAnswer::Failed(ErrorCode::GroupIdNotFound));
            world.answer_routed(RoutedAnswer::Data(Bytes::copy_from_slice(&end.to_be_bytes())));
        }
        let Some((_, Command::DeleteTopics(deletion))) = world.commands.pop_back() else { panic!("{ends:?}") };
        assert_eq!((deletion.topics.len(), world.routed.len()), (usize::from(is_deleted), 0));
    }
}

#[test]
fn broken_rules_of_queues_are_noticed() {
    assert_noticed(
        "broken_rules_of_queues_are_noticed",
        &[
            (Mutation::FetchBeforeDue, a_fetch_ends_in_front_of_a_batch_that_is_not_due),
            (
                Mutation::WriteDeadLettersForAnybody,
                dead_letters_need_their_topic_and_the_rights_of_the_user_who_has_configured_them,
            ),
        ],
    );
}
