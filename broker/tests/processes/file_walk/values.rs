//! Compares what brokers serve with what was written: records, a committed offset, a topic's setting, and keys.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{DescribeConfigsRequest, GroupId, OffsetFetchRequest, TopicName};
use millrace_protocol::RecordIter;
use millrace_storage::Walk;
use serde_json::Value;

use crate::common::{Broker, DEADLINE, fetch_request, http, poll, text, until};

pub(super) const GROUP: &str = "billing";
pub(super) const OFFSET: i64 = 17;
pub(super) const RETENTION: (&str, &str) = ("retention.ms", "123456789000");
/// The value of each key is the key, a thousand times.
pub(super) const KEYS: [&str; 3] = ["first", "second", "third"];

/// A topic whose active segment is large enough for a recovery point.
pub(super) const LARGE: &str = "large";
pub(super) const LARGE_RECORDS: usize = 10;

const OFFSETS: &str = "__consumer_offsets";

type Records = BTreeMap<i64, Option<Bytes>>;

#[derive(Debug, Clone)]
struct Topic {
    id: String,
    /// The name, which a repair may change.
    name: String,
    has_settings: bool,
    records: Records,
    /// Whether a repair has reported the loss of records.
    has_lost: bool,
}

/// The topics by their first names.
#[derive(Debug, Clone)]
pub(super) struct Expected(BTreeMap<&'static str, Topic>);

/// Reads a topic as far as `broker` serves it.
fn read(broker: &Broker, topic: &str) -> Records {
    let mut client = broker.connect();
    let mut records = Records::new();
    let mut next = 0;
    loop {
        let answer = client.call(&fetch_request(topic, 0, next, 0), 12).responses.remove(0).partitions.remove(0);
        let bytes = answer.records.unwrap_or_default();
        if answer.error_code != 0 || bytes.is_empty() {
            return records;
        }
        for walked in Walk::new(&bytes) {
            let batch = bytes.slice(walked.position..walked.end());
            assert!(walked.header.is_checksum_valid(&batch), "{topic} serves a corrupt batch: {:?}", walked.header);
            let all = RecordIter::new(&batch).expect("a batch").map(|record| record.expect("a record"));
            records.extend(all.map(|record| (record.offset, record.value)));
            next = walked.header.last_offset() + 1;
        }
    }
}

impl Expected {
    pub(super) fn read(brokers: &[Broker]) -> Self {
        let topic = |(name, least): (&'static str, usize)| {
            // A follower serves reads too, and learns of the last commit a moment later.
            let longest = || brokers.iter().map(|broker| read(broker, name)).max_by_key(Records::len);
            let records = until(name, || longest().filter(|records| records.len() >= least));
            let id = brokers[0].connect().metadata(name).topic_id.to_string();
            (name, Topic { id, name: name.to_owned(), has_settings: true, records, has_lost: false })
        };
        Self([("orders", 50), (LARGE, LARGE_RECORDS), ("store", KEYS.len()), (OFFSETS, 2)].map(topic).into())
    }

    /// The folder of a topic's log in a data directory.
    pub(super) fn folder(&self, topic: &str) -> PathBuf {
        Path::new("topics").join(format!("{}-0", self.0[topic].id))
    }

    /// Accepts what a repair has reported. It may give up only the `touched` offsets.
    pub(super) fn excuse(&mut self, report: &Value, touched: &BTreeSet<i64>) {
        for topic in self.0.values_mut() {
            for recreated in report["topics"].as_array().expect("a list").iter().filter(|it| it["id"] == topic.id) {
                topic.name = recreated["name"].as_str().expect("a name").to_owned();
                topic.has_settings = recreated["has_settings"] == true;
            }
            topic.has_settings &= !report["losses"].to_string().contains(&format!("\"{} keeps all", topic.name));
            let is_of_log =
                |loss: &&Value| loss["topic"] == topic.name && !loss["what"].to_string().contains("set aside");
            for loss in report["losses"].as_array().expect("a list").iter().filter(is_of_log) {
                for offset in loss["from"].as_i64().expect("an offset")..loss["to"].as_i64().expect("an offset") {
                    assert!(touched.contains(&offset), "the intact offset {offset} is given up: {report}");
                    topic.records.remove(&offset);
                    topic.has_lost = true;
                }
            }
        }
    }

    pub(super) fn await_all(&self, brokers: &[Broker]) {
        let mut lacking = Ok(());
        let found = poll(DEADLINE, Duration::from_millis(50), || {
            lacking = self.compare(brokers);
            lacking.ok()
        });
        assert!(found.is_some(), "not served: {lacking:?}");
    }

    /// Fails the test if a broker serves a wrong value. Returns the first thing that none serves.
    pub(super) fn compare(&self, brokers: &[Broker]) -> Result<(), &'static str> {
        let by_any = |what, serves: &dyn Fn(&Broker) -> bool| {
            if brokers.iter().filter(|broker| serves(broker)).count() > 0 { Ok(()) } else { Err(what) }
        };
        let records = self.0.iter().map(|(name, topic)| by_any(*name, &|broker| topic.is_served_by(broker)));
        let others = [
            by_any("the offset", &|broker| self.has_offset(broker)),
            by_any("the setting", &|broker| self.has_setting(broker)),
            by_any("the keys", &|broker| KEYS.iter().all(|key| self.has_key(broker, key))),
        ];
        records.collect::<Vec<_>>().into_iter().chain(others).collect()
    }

    fn has_offset(&self, broker: &Broker) -> bool {
        let topic =
            OffsetFetchRequestTopic::default().with_name(TopicName(text("orders"))).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(GroupId(text(GROUP))).with_topics(Some(vec![topic]));
        let response = broker.connect().call(&request, 7);
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let Some(found) = found.filter(|found| response.error_code == 0 && found.error_code == 0) else { return false };
        let may_lack = self.0[OFFSETS].has_lost || self.0["orders"].name != "orders";
        assert!(found.committed_offset == OFFSET || (may_lack && found.committed_offset == -1), "{found:?}");
        true
    }

    fn has_setting(&self, broker: &Broker) -> bool {
        let orders = &self.0["orders"];
        let resource = DescribeConfigsResource::default().with_resource_type(2).with_resource_name(text(&orders.name));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(None)]);
        let configs = broker.connect().call(&request, 4).results.remove(0).configs;
        let Some(found) = configs.iter().find(|config| config.name.as_str() == RETENTION.0) else { return false };
        assert_eq!(found.value.as_deref(), Some(if orders.has_settings { RETENTION.1 } else { "-1" }));
        true
    }

    fn has_key(&self, broker: &Broker, key: &str) -> bool {
        let store = &self.0["store"];
        let stream = TcpStream::connect(broker.admin).expect("it listens");
        let path = format!("/api/v1/topics/{}/keys/{key}", store.name);
        match http::checked_request(stream, Duration::from_secs(1), "GET", &path, "") {
            Ok((200, value)) => assert!(value == key.repeat(1_000), "{key} has a wrong value"),
            Ok((_, error)) if error.contains("KEY_NOT_FOUND") => assert!(store.has_lost, "{key} is absent"),
            _ => return !store.has_settings,
        }
        true
    }
}

impl Topic {
    fn is_served_by(&self, broker: &Broker) -> bool {
        let served = read(broker, &self.name);
        let end = self.records.keys().next_back().map_or(0, |last| last + 1);
        // A coordinator may append records of its own.
        for (offset, value) in served.range(..end) {
            assert!(self.records.get(offset) == Some(value), "{} has a wrong record at offset {offset}", self.name);
        }
        served.range(..end).count() == self.records.len()
    }
}
