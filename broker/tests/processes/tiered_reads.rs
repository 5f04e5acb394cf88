//! Tests that the HTTP interface and `millrace consume` read records that are only in the store.

use std::time::SystemTime;

use millrace_protocol::{BatchBuilder, Codec};
use serde_json::Value;

use crate::common::{Broker, commit, produce_request, program, until};

const SETTINGS: &[&str] = &["log.retention.check.interval.ms=100", "offsets.topic.num.partitions=1"];
const CONFIGS: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("segment.bytes", "65536"), ("local.retention.bytes", "1")];
const HOUR: i64 = 3_600_000;

fn get(broker: &Broker, path: &str) -> Value {
    let (status, body) = broker.json("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

fn column(rows: &Value, name: &str) -> Vec<i64> {
    rows.as_array().expect("rows").iter().filter_map(|row| row[name].as_i64()).collect()
}

#[test]
fn searches_the_timeline_the_lag_and_consume_reach_into_the_store() {
    let directory = tempfile::tempdir().expect("created");
    let broker = Broker::start(directory.path(), SETTINGS);
    let first = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64 - 30 * HOUR;
    let mut client = broker.connect();
    // Each kind of read has its own topic, so that it finds nothing in the cache.
    let topics = ["oldest", "newest", "timeline", "lag", "consume"];
    for topic in topics {
        assert_eq!(client.create_topic(topic, 1, CONFIGS), 0);
        client.await_leaders(topic);
        for offset in 0..12 {
            let key = format!("k{}", offset % 5);
            let batch = BatchBuilder::new(first + offset * HOUR, Codec::None);
            let mut request = produce_request(topic, 0, &["replaced"], -1);
            request.topic_data[0].partition_data[0].records =
                batch.push(Some(key.as_bytes()), Some(&[b'v'; 20_000])).build().ok();
            assert_eq!(client.call(&request, 9).responses[0].partition_responses[0].error_code, 0);
        }
    }
    for topic in topics {
        let start = || get(&broker, &format!("topics/{topic}/partitions"))[0]["tiers"]["local_start_offset"].as_i64();
        until("local segments are deleted", || start().filter(|start| *start >= 9));
    }

    for (order, offsets) in [("oldest", [1, 6, 11]), ("newest", [11, 6, 1])] {
        let page = get(&broker, &format!("topics/{order}/records?key=k1&order={order}"));
        assert_eq!(column(&page["records"], "offset"), offsets, "{}", page["unreachable"]);
    }

    let spans = &get(&broker, "topics/timeline/timeline")["spans"];
    let filled = column(spans, "records").into_iter().filter(|records| *records == 1).count();
    assert_eq!((column(spans, "from_ms")[0], filled), (first, 12), "{spans}");

    commit(&mut client, "g", "lag", 0, 4);
    let seconds = until("the lag is known", || get(&broker, "groups/g")["offsets"][0]["lag_seconds"].as_f64());
    assert_eq!(seconds as i64 / 3_600, 26);

    let line = format!("consume consume -e -f %o, -o @{} --bootstrap {}", first + 2 * HOUR - 1, broker.address);
    let output = program().args(line.split(' ')).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "2,3,4,5,6,7,8,9,10,11,", "{output:?}");
    assert!(broker.metric("millrace_remote_cache_hits_total") > 0.0);
    assert_eq!(broker.metric("millrace_remote_read_failures_total"), 0.0);
}
