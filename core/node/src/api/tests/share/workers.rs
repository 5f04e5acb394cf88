//! Tests of what a leader does for the workers of a queue: small responses, lasting sessions, and no foreign jobs.

use bytes::Bytes;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_coordinator::{GroupRequest, LeaseCall, LeaseStep, Outcome, ShareCall, ShareRequest};
use millrace_protocol::{BatchBuilder, BatchHeader, CRC_START, Codec, HEADER_LEN, RecordFields, RecordIter, crc32c};
use millrace_types::{ErrorCode, TopicPartition};

use super::{EARLIEST, Fixture, acquired};
use crate::apps::queues::dead_letters::{REDRIVE_GROUP, REDRIVE_SEQUENCE};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::admin::text;
use crate::testing::{fetch, produce};

const QUEUE: &[(&str, &str)] = &[EARLIEST, ("share.retry.backoff.ms", "1000")];
const SCHEDULED: &[(&str, &str)] = &[("delivery.mode", "scheduled")];
const DAY: i64 = 86_400_000;

fn write(fixture: &mut Fixture, batch: Bytes) -> PartitionProduceResponse {
    let response = fixture.world.request(fixture.sessions["c"].0, 9, &produce(-1, "t", &[(0, batch)]));
    response.responses[0].partition_responses[0].clone()
}

/// Moves the member `a` to a new connection, with its session epoch.
fn reconnect(fixture: &mut Fixture) {
    let (old, epoch) = fixture.sessions["a"];
    fixture.world.disconnect(old);
    fixture.coordinate();
    fixture.sessions.insert("a", (fixture.world.connect(), epoch));
}

#[test]
fn a_job_comes_without_the_rest_of_its_batch() {
    for codec in [Codec::None, Codec::Lz4] {
        let mut fixture = Fixture::with_topic(QUEUE, SCHEDULED);
        let now = fixture.world.now.wall;
        let add = |batch: BatchBuilder, at: i64| {
            let due = if at == 400 { now } else { now + DAY };
            batch.push_at(due, None, Some(at.to_string().as_bytes()))
        };
        write(&mut fixture, (0..900).fold(BatchBuilder::new(now, codec), add).build().unwrap());
        fixture.send("a", |_| {});
        let batch = fixture.received("a").unwrap().responses[0].partitions[0].records.clone().unwrap();
        assert!(batch.len() < 100 && BatchHeader::parse(&batch).unwrap().is_checksum_valid(&batch));
        let jobs = RecordIter::new(&batch).unwrap().map(Result::unwrap).map(|it| (it.offset, it.timestamp, it.value));
        assert_eq!(jobs.collect::<Vec<_>>(), [(400, now, Some(Bytes::from("400")))]);
    }
}

#[test]
fn the_header_of_a_compressed_batch_hides_no_delay() {
    let mut fixture = Fixture::with_topic(&[EARLIEST], SCHEDULED);
    let now = fixture.world.now.wall;
    let hiding = |delay| {
        let add = |batch: BatchBuilder, due| batch.push_at(due, None, None);
        let batch = [now, now + delay, now].into_iter().fold(BatchBuilder::new(now, Codec::Gzip), add).build().unwrap();
        let mut header = BatchHeader { max_timestamp: now, ..BatchHeader::parse(&batch).unwrap() };
        header.crc = crc32c(&[&header.to_bytes()[CRC_START..], &batch[HEADER_LEN..]].concat());
        Bytes::from([&header.to_bytes()[..], &batch[HEADER_LEN..]].concat())
    };
    let refusal = write(&mut fixture, hiding(30 * DAY)).error_message.unwrap();
    assert_eq!(refusal.as_str(), "a delay of 2592000000 ms is above the topic's delivery.max.delay.ms of 604800000");
    assert_eq!(write(&mut fixture, hiding(DAY)).error_code, 0);
    let jobs = acquired(&fixture.fetch("a", 9));
    assert!(jobs.contains(&(0, 0, 1)) && jobs.iter().all(|job| job.0 != 1));
    let response = fixture.world.request(fixture.sessions["b"].0, 12, &fetch("t", &[(0, 0)]).with_max_wait_ms(0));
    assert!(response.responses[0].partitions[0].records.as_ref().is_none_or(Bytes::is_empty));
}

#[test]
fn a_session_with_jobs_goes_on_over_a_new_connection() {
    let mut fixture = Fixture::new(QUEUE);
    fixture.produce(0, &["slow"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
    let now = fixture.world.now.instant;
    assert!(fixture.world.connection(fixture.sessions["a"].0).runs_jobs(now));
    reconnect(&mut fixture);
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
    assert!(!fixture.world.connection(fixture.sessions["a"].0).runs_jobs(now));
    fixture.produce(1, &["of a partition that only the first request has named"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
}

#[test]
fn a_parked_session_gives_up_its_place_and_its_job_is_still_accepted() {
    let mut fixture = Fixture::new(QUEUE);
    fixture.produce(0, &["slow"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
    reconnect(&mut fixture);
    assert_eq!(["b", "c"].map(|member| fixture.fetch(member, 1).error_code), [0, 0]);
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
    assert_eq!(fixture.fetch("a", 1).error_code, ErrorCode::ShareSessionNotFound.code());
}

#[test]
fn a_former_leader_takes_the_acceptance_of_a_running_job() {
    let mut fixture = Fixture::new(QUEUE);
    fixture.produce(0, &["slow"]);
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
    fixture.world.follow(TopicPartition::new(fixture.topic, 0), 7, None);
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
}

#[test]
fn thousands_of_takes_keep_no_session_and_no_delivery() {
    let mut fixture = Fixture::new(QUEUE);
    fixture.produce(0, &["job"]);
    for random in 0..2_000 {
        let holder = LeaseCall::holder(None, random);
        let connection = fixture.world.connect();
        fixture.sessions.insert("c", (connection, 0));
        fixture.send("c", |request| {
            request.member_id = Some(text(&holder));
            request.max_wait_ms = 0;
        });
        assert_eq!(acquired(&fixture.received("c").unwrap()), [(0, 0, 1)]);
        fixture.world.disconnect(connection);
        let call = ShareCall::Lease(LeaseCall { holder, step: LeaseStep::Confirm, jobs: Vec::new() });
        let request = GroupRequest::Share(ShareRequest::Call("g".into(), call));
        fixture.shard.handle(fixture.world.now, 0, request, &mut Outcome::default());
        fixture.callers.clear();
    }
    assert_eq!(fixture.world.shared.pools.get(millrace_pools::Kind::ShareSessions).used(), 0);
}

#[test]
fn a_redriven_job_reaches_only_its_own_group() {
    for (config, codec) in [(QUEUE, Codec::None), (&[EARLIEST][..], Codec::Zstd)] {
        let mut fixture = Fixture::new(config);
        let now = fixture.world.now.wall;
        for (group, sequence) in [("other", REDRIVE_SEQUENCE), ("g", REDRIVE_SEQUENCE), ("other", -1)] {
            let mut batch = BatchBuilder::new(now, codec).producer(-1, -1, sequence);
            let headers = std::iter::once((REDRIVE_GROUP.as_bytes(), Some(group.as_bytes())));
            batch.append(now, &RecordFields { key: None, value: None, headers });
            write(&mut fixture, batch.build().unwrap());
        }
        for offset in [1, 2] {
            assert_eq!(acquired(&fixture.fetch("a", 1)), [(offset, offset, 1)]);
            assert_eq!(fixture.acknowledge("a", offset, offset, &[1]), ErrorCode::None);
        }
    }
}

#[test]
fn broken_rules_for_workers_are_noticed() {
    assert_noticed(
        "broken_rules_for_workers_are_noticed",
        &[
            (Mutation::TrustDueTimeOfHeader, the_header_of_a_compressed_batch_hides_no_delay),
            (Mutation::RedriveToAllGroups, a_redriven_job_reaches_only_its_own_group),
        ],
    );
}
