//! `DescribeLogDirs` (key 35): the size of each partition in this broker's data directory (KIP-113).
//!
//! The size of a tiered partition counts only the bytes on the disk. The directory counts as *cordoned* (KIP-1066) if
//! the broker gets no new replicas, as during its decommission.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{ApiKey, DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::{Image, Topic};
use millrace_types::TopicPartition;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::answer::Source;
use super::reports::{self, ReplicaReport, Tags};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DescribeLogDirs`.
pub(super) const API: Api = Api { key: ApiKey::DescribeLogDirs, min: 1, advertised_min: 1, max: 5, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeLogDirsRequest = wire::decode(body.clone(), cx.version)?;
    if let Err(error) = cx.require(Operation::Describe, Resource::Cluster) {
        // Versions 1 and 2 have no error code, so their clients take an empty list as a refusal.
        return cx.reply(&DescribeLogDirsResponse::default().with_error_code(if cx.version >= 3 {
            error.code()
        } else {
            0
        }));
    }
    let size = request
        .topics
        .as_ref()
        .map_or_else(|| cx.directory.len(), |topics| topics.iter().map(|topic| 1 + topic.partitions.len()).sum());
    // The response cache cannot detect that a log's size has changed. With `Source::Moment`, a cached response is
    // reused only for requests that arrived before the broker began to build it, so no client gets stale sizes.
    cx.answer(API.key, size, Source::Moment, || Bytes::copy_from_slice(&body), move |cx| describe(cx, &request))
}

fn describe(cx: &Context<'_>, request: &DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let image = cx.image();
    let with_reports = request.unknown_tagged_fields.contains_key(&reports::TAG);
    let topics = match &request.topics {
        None => image.topics().filter_map(|topic| described(cx, topic, None, with_reports)).collect(),
        Some(_) => wanted(request, &image)
            .into_values()
            .filter_map(|(topic, numbers)| described(cx, topic, Some(&numbers), with_reports))
            .collect(),
    };
    let space = cx.directory.space();
    let bytes = |figure: Option<u64>| figure.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    let result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(cx.settings.log_dir.clone()))
        .with_topics(topics)
        .with_is_cordoned(image.data_brokers().all(|broker| broker.id != cx.settings.broker_id))
        .with_total_bytes(bytes(space.total()))
        .with_usable_bytes(bytes(space.free()));
    let tags = if with_reports { reports::write_unreachable(cx.directory) } else { Tags::new() };
    DescribeLogDirsResponse::default().with_results(vec![result]).with_unknown_tagged_fields(tags)
}

/// Returns the requested topics and their requested partitions, without duplicates or unknown topics.
fn wanted<'a>(request: &DescribeLogDirsRequest, image: &'a Image) -> BTreeMap<&'a str, (&'a Topic, BTreeSet<i32>)> {
    let mut wanted: BTreeMap<&str, (&Topic, BTreeSet<i32>)> = BTreeMap::new();
    for asked in request.topics.iter().flatten() {
        if let Some(topic) = image.topic(&asked.topic) {
            let (_, numbers) = wanted.entry(&topic.name).or_insert_with(|| (topic, BTreeSet::new()));
            numbers.extend(&asked.partitions);
        }
    }
    wanted
}

/// Describes the partitions of `topic` that this broker hosts, limited to `numbers` if given. Returns `None` if no
/// partition matches.
fn described(
    cx: &Context<'_>,
    topic: &Topic,
    numbers: Option<&BTreeSet<i32>>,
    with_reports: bool,
) -> Option<DescribeLogDirsTopic> {
    let full_pool = if with_reports { cx.shared.logs.refusing(&cx.directory.image(), topic) } else { None };
    let partition = |at: TopicPartition| {
        if numbers.is_some_and(|numbers| !numbers.contains(&at.partition)) {
            return None;
        }
        let view = cx.directory.partition(&at)?;
        let size = i64::try_from(view.log.size_bytes()).unwrap_or(i64::MAX);
        let report = || ReplicaReport {
            full_pool: full_pool.map(|kind| kind.name().to_owned()),
            ..ReplicaReport::of(&view, cx.directory.observed().failure(at))
        };
        let tags = if with_reports { report().write() } else { Tags::new() };
        let partition = DescribeLogDirsPartition::default().with_partition_index(at.partition);
        Some(partition.with_partition_size(size).with_unknown_tagged_fields(tags))
    };
    let partitions: Vec<_> = topic.partitions_on(cx.settings.broker_id).filter_map(partition).collect();
    let name = || TopicName(StrBytes::from_string(topic.name.to_string()));
    (!partitions.is_empty()).then(|| DescribeLogDirsTopic::default().with_name(name()).with_partitions(partitions))
}

#[cfg(test)]
mod tests;
