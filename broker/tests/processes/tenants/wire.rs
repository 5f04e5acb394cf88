//! The pools of Kafka connections.

use std::any::Any;
use std::io::Write;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    FetchRequest, GroupId, ListOffsetsRequest, ShareFetchRequest, ShareFetchResponse, TopicName,
};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::ErrorCode;

use super::rig::{Teams, Trial};
use crate::common::{Client, fetch_request, produce_request, text, until};

pub(super) const CONNECTIONS: Trial = Trial {
    settings: &["max.connections=32"],
    flood: |teams, size| {
        let leaked: Vec<Client> = (0..size).map_while(|_| teams.try_wire("red")).collect();
        assert!((size * 3 / 4..size).contains(&leaked.len()), "{} of {size}", leaked.len());
        assert!((leaked.len()..10 * size).all(|_| teams.try_wire("red").is_none()));
        let strangers: Vec<Client> = (0..size).map(|_| teams.broker.connect()).collect();
        Box::new((leaked, strangers))
    },
    work: |teams, user| drop(until("a login", || teams.try_wire(user))),
};

pub(super) const REQUESTS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let stall = |_| {
            let mut client = teams.wire("red");
            client.stream.write_all(&[&2_000_000_i32.to_be_bytes()[..], &[0; 80_000]].concat()).expect("sent");
            client
        };
        let stalled: Vec<Client> = (0..size / 200_000).map(stall).collect();
        until("red waits", || (teams.metric("millrace_memory_waiting_connections") > 10.0).then_some(()));
        Box::new(stalled)
    },
    work: |teams, user| {
        let topic = teams.fresh(user);
        teams.topic(user, &topic, 1, &[]);
        assert_eq!(teams.wire(user).produce(&topic, 0, &[&"v".repeat(900_000)]), Ok(0));
    },
};

pub(super) const RESPONSES: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        teams.topic("red", "red.idle", 1, &[]);
        let waiting: Vec<Client> = (0..100).map_while(|_| waiting_fetch(teams, "red", 500)).collect();
        assert!((3..100).contains(&waiting.len()), "{} fetches wait", waiting.len());
        // A refusal pauses its connection, so each fetch has its own. A call fails if its fetch waits.
        let each = teams.metric(RESPONSE_BYTES) as usize / waiting.len();
        let fetch = wide_fetch("red", std::iter::repeat_n(0, 500), 600_000);
        (waiting.len()..=10 * size / each).for_each(|_| assert_eq!(teams.wire("red").call(&fetch, 12).error_code, 0));
        assert_eq!(teams.metric("millrace_memory_closed_connections_total"), 0.0);
        Box::new(waiting)
    },
    work: |teams, user| {
        teams.topic(user, &format!("{user}.idle"), 1, &[]);
        let before = teams.metric(RESPONSE_BYTES);
        assert!(waiting_fetch(teams, user, 100).is_some());
        until("its memory is free", || (teams.metric(RESPONSE_BYTES) <= before).then_some(()));
    },
};

pub(super) const FETCH_SESSIONS: Trial = Trial {
    settings: &[],
    flood: |teams, size| {
        let mut red = teams.wire("red");
        let opened = (0..size / 5_000).filter(|_| opens_session(&mut red, "red")).count();
        assert!((1..=size / 50_000).contains(&opened), "{opened}");
        Box::new(red)
    },
    work: |teams, user| assert!(opens_session(&mut teams.wire(user), user)),
};

pub(super) const SHARE_SESSIONS: Trial = Trial {
    settings: &["group.share.max.share.sessions=20"],
    flood: |teams, size| {
        let mut red = teams.wire("red");
        let answers: Vec<_> = (0..10 * size).map(|_| share_fetch(teams, &mut red, "red")).collect();
        assert!(answers[..size * 3 / 4].iter().all(|answer| answer.error_code == 0));
        for answer in &answers[size..] {
            assert_eq!(answer.error_code, ErrorCode::ShareSessionLimitReached.code());
            assert!(answer.error_message.as_ref().is_some_and(|message| message.contains("User:red")));
        }
        Box::new(red)
    },
    work: |teams, user| assert_eq!(share_fetch(teams, &mut teams.wire(user), user).error_code, 0),
};

pub(super) const REMOTE_CACHE: Trial = Trial {
    settings: &["log.retention.check.interval.ms=50"],
    flood: hold_remote_blocks,
    work: |teams, user| {
        let topic = tiered_topic(teams, user, 1);
        let mut client = teams.wire(user);
        until("the remote record", || {
            let mut answer = client.call(&fetch_request(&topic, 0, 0, 500), 12);
            answer.responses[0].partitions[0].records.take().filter(|records| records.len() > REMOTE_RECORD)
        });
    },
};

const RESPONSE_BYTES: &str = "millrace_responses_bytes";
const REMOTE_RECORD: usize = 600_000;

fn wide_fetch(user: &str, partitions: impl Iterator<Item = i32>, wait_ms: i32) -> FetchRequest {
    let mut request = fetch_request(&format!("{user}.idle"), 0, 0, wait_ms);
    let wanted = request.topics[0].partitions.remove(0);
    request.topics[0].partitions.extend(partitions.map(|number| wanted.clone().with_partition(number)));
    request
}

/// Returns a client whose fetch waits, or `None` if the fetch is answered at once.
fn waiting_fetch(teams: &Teams, user: &str, width: usize) -> Option<Client> {
    let mut client = teams.wire(user);
    let before = teams.metric(RESPONSE_BYTES);
    client.send(&wide_fetch(user, std::iter::repeat_n(0, width), 600_000), 12);
    client.stream.set_nonblocking(true).expect("set");
    let waits = until("a wait or an answer", || {
        let is_counted = teams.metric(RESPONSE_BYTES) > before;
        let is_answered = client.stream.peek(&mut [0]).is_ok();
        (is_counted || is_answered).then_some(!is_answered)
    });
    waits.then_some(client)
}

fn opens_session(client: &mut Client, user: &str) -> bool {
    client.call(&wide_fetch(user, 0..100, 0).with_session_epoch(0), 12).session_id != 0
}

fn share_fetch(teams: &Teams, client: &mut Client, user: &str) -> ShareFetchResponse {
    let request = ShareFetchRequest::default().with_group_id(Some(GroupId(text(&format!("{user}.jobs")))));
    client.call(&request.with_member_id(Some(text(&teams.fresh(user)))), 1)
}

/// Creates a topic whose first `records` are only in the store, each in an object of its own.
fn tiered_topic(teams: &Teams, user: &str, records: i64) -> String {
    let topic = teams.fresh(user);
    let mut client = teams.wire(user);
    let value = "v".repeat(REMOTE_RECORD);
    let tiered = [("remote.storage.enable", "true"), ("segment.bytes", "1048576"), ("local.retention.bytes", "1")];
    teams.topic(user, &topic, 1, &tiered);
    (0..=records).for_each(|offset| assert_eq!(client.produce(&topic, 0, &[&value]), Ok(offset)));
    let local_start = vec![ListOffsetsPartition::default().with_timestamp(-4)];
    let wanted = ListOffsetsTopic::default().with_name(TopicName(text(&topic))).with_partitions(local_start);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![wanted]);
    until("the uploads", || (client.call(&request, 9).topics[0].partitions[0].offset >= records).then_some(()));
    topic
}

/// Each of red's consumers asks for one record more often than its socket takes, and reads nothing.
fn hold_remote_blocks(teams: &Teams, size: usize) -> Box<dyn Any> {
    let records = i64::try_from(10 * size / REMOTE_RECORD + 1).expect("small");
    let topic = tiered_topic(teams, "red", records);
    let stall = |offset| {
        let mut client = teams.wire("red");
        (0..30).for_each(|_| _ = client.send(&fetch_request(&topic, 0, offset, 60_000), 12));
        client
    };
    let stalled: Vec<Client> = (0..records).map(stall).collect();
    until("red's downloads wait", || (teams.metric("millrace_remote_read_queue") > 0.0).then_some(()));
    Box::new(stalled)
}

#[test]
fn the_idle_connections_of_a_deleted_user_end() {
    let teams = Teams::start(&[]);
    let mut red = teams.wire("red");
    let mut blue = teams.wire("blue");
    teams.must("admin", "DELETE", "users/red", "");
    assert!(red.is_closed());
    assert_eq!(blue.create_topic("blue.t", 1, &[]), 0);
}

#[test]
fn refused_batches_take_further_places_or_end_their_connection() {
    // Each place has 192 KiB, and the entries of 4,000 refused batches need more.
    let teams = Teams::start(&["max.connections=64"]);
    let batch = BatchBuilder::new(0, Codec::None).producer(1, 0, 0).push(None, None).build().expect("a batch");
    let mut request = produce_request("red.missing", 0, &["x"], -1);
    let data = request.topic_data[0].partition_data.remove(0).with_records(Some(batch));
    request.topic_data[0].partition_data.extend((0..4_000).map(|number| data.clone().with_index(number)));
    let mut first = teams.wire("red");
    let mut second = teams.wire("red");
    assert!(first.try_call(&request, 9).is_some());
    let leaked: Vec<Client> = (0..64).map_while(|_| teams.try_wire("red")).collect();
    assert_eq!(leaked.len(), 56 - 3);
    assert!(second.try_call(&request, 9).is_none());
}
