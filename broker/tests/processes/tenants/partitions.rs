//! The pools of producers and keys.

use std::any::Any;
use std::time::SystemTime;

use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_protocol::{BatchBuilder, Codec};

use super::rig::{Teams, Trial};
use crate::common::{Client, produce_request};

pub(super) const PRODUCERS: Trial =
    Trial { settings: &["producer.ids.total.bytes=64KiB"], flood: flood_producers, work: produce_anew };

pub(super) const KEYS: Trial =
    Trial { settings: &["conditional.append.total.bytes=1MiB"], flood: flood_keys, work: take_lock };

/// The topic's own limit is far above the budget.
const STORE: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("conditional.append.enable", "true"),
    ("conditional.append.max.bytes", "10737418240"),
];

fn send(client: &mut Client, topic: &str, producer: usize, sequence: i32) -> PartitionProduceResponse {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis().try_into().expect("fits");
    let batch = BatchBuilder::new(now, Codec::None).producer(producer.try_into().expect("fits"), 0, sequence);
    let mut request = produce_request(topic, 0, &["x"], -1);
    request.topic_data[0].partition_data[0].records = Some(batch.push(None, None).build().expect("a batch"));
    client.call(&request, 9).responses.remove(0).partition_responses.remove(0)
}

fn flood_producers(teams: &Teams, size: usize) -> Box<dyn Any> {
    teams.topic("red", "red.events", 1, &[]);
    let mut client = teams.wire("red");
    let most = size / 512;
    let mut red = |producer, sequence| send(&mut client, "red.events", producer, sequence);
    let taken = (0..10 * most).filter(|producer| red(*producer, 0).error_code == 0).count();
    assert!((most * 4 / 5..most).contains(&taken), "{taken} of {most}");
    let message = red(10 * most, 0).error_message.expect("a refusal");
    assert!(message.contains("`producers` has no room for User:red"), "{message:?}");
    assert_eq!(red(10 * most, 1).error_code, 19, "no batch overtakes a refused one");
    assert_eq!((red(0, 0).base_offset, red(0, 1).error_code), (0, 0), "the oldest producer is still known");
    assert!(teams.cli("red", "explain red.events").1.contains("room in its pool `producers`"));
    Box::new(())
}

fn produce_anew(teams: &Teams, user: &str) {
    let topic = teams.fresh(user);
    teams.topic(user, &topic, 1, &[]);
    let response = send(&mut teams.wire(user), &topic, 1, 0);
    assert_eq!(response.error_code, 0, "{response:?}");
}

fn flood_keys(teams: &Teams, size: usize) -> Box<dyn Any> {
    teams.topic("red", "red.kv", 1, STORE);
    let lock = "topics/red.kv/locks/job?ttl=10min";
    let held = teams.must("red", "PUT", lock, "worker");
    let mut key = 0;
    for len in [size / 8, size / 64, size / 512, size / 4_096, 1] {
        let refusal = (0..20).find_map(|_| {
            key += 1;
            let (status, body) = teams.http("red", "PUT", &format!("topics/red.kv/keys/{key}"), &"x".repeat(len));
            (status != 200).then_some(body)
        });
        assert!(refusal.as_ref().is_some_and(|body| body.contains("`keys` has no room")), "{refusal:?}");
    }
    for _ in 0..20 {
        let (_, body) = teams.http("red", "PUT", "topics/red.kv/keys/large", &"x".repeat(size / 2));
        assert!(body.contains("`keys` has no room"), "{body}");
    }
    teams.must("red", "PUT", &format!("{lock}&token={}", held["token"]), "worker");
    teams.must("red", "DELETE", "topics/red.kv/keys/1", "");
    teams.must("red", "PUT", "topics/red.kv/keys/1", &"x".repeat(size / 8 - 100));
    Box::new(())
}

fn take_lock(teams: &Teams, user: &str) {
    let topic = teams.fresh(user);
    teams.topic(user, &topic, 1, STORE);
    teams.must(user, "PUT", &format!("topics/{topic}/locks/job?ttl=1min"), "worker");
}
