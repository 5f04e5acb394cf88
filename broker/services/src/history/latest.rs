//! The last samples of all brokers, as one user may see them.
//!
//! Lists in the HTTP interface take their figures from the last samples of all brokers, cached for 2 s. A sample has a
//! group's lag by topic, so a list can leave out the topics that ACLs hide from the user. A graph stores only the
//! group's total lag, from which hidden topics cannot be subtracted. So a user sees the graph only with DESCRIBE on all
//! topics that the group reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_host::Pool;
use millrace_metadata::Image;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, TopicId};

use super::state::{History, Sample, Samples};
use crate::caller::{Caller, Question};
use crate::error::{ServiceError, StatusCode};
use crate::lag::coordinators::TIMEOUT;
use crate::lag::positions::Lag;
use crate::missing::Missing;
use crate::questions::{from_json, to_json};

const KIND: &str = "sample";

/// How long the samples of the other brokers are used before they are asked again.
const GATHERED_VALIDITY: Duration = Duration::from_secs(2);

/// The figures of a topic in the last samples.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TopicStats {
    /// The size of the leaders' logs; `None` unless the samples have every partition.
    pub(crate) bytes: Option<u64>,
    pub(crate) records: Option<u64>,
    pub(crate) remote_bytes: Option<u64>,
    pub(crate) bytes_in_per_second: Option<f64>,
    /// The number of groups that read the topic.
    pub(crate) groups: usize,
    /// The lag in this topic of the group that is furthest behind, in records.
    pub(crate) lag: Option<i64>,
    /// Whether the lag of a group in one of the partitions is unknown.
    pub(crate) lacks_lag: bool,
}

/// The figures of a group in the last sample of its coordinator.
#[derive(Debug, Clone)]
pub(crate) struct GroupStats {
    pub(crate) members: usize,
    /// The topics that the user may describe, and the lag in them.
    pub(crate) topics: Vec<Arc<str>>,
    pub(crate) lag: Lag,
    /// Whether the user may describe all topics of the group. The group's history is a total of them all.
    pub(crate) is_whole: bool,
    /// The lag in the last samples, oldest first; empty unless `is_whole`.
    pub(crate) trend: Vec<Option<f64>>,
}

/// Returns the figures of the topics that the caller may describe, by name. A topic that is newer than the samples has
/// none.
pub(crate) async fn topics(caller: &Caller) -> BTreeMap<Arc<str>, TopicStats> {
    let samples = gather(caller).await;
    let mut by_id = BTreeMap::<TopicId, (usize, TopicStats)>::new();
    for topic in samples.known.iter().flat_map(|sample| &sample.topics) {
        let (led, stats) = by_id.entry(topic.id).or_default();
        if topic.led > 0 {
            let sum = if *led == 0 { Some(0) } else { stats.remote_bytes };
            stats.remote_bytes = sum.and_then(|sum| sum.checked_add(topic.remote_bytes?));
            let sum = if *led == 0 { Some(0) } else { stats.records };
            stats.records = sum.and_then(|sum| sum.checked_add(topic.records?));
        }
        *led += topic.led;
        *stats.bytes.get_or_insert(0) += topic.bytes;
        *stats.bytes_in_per_second.get_or_insert(0.0) += topic.bytes_in_per_second;
    }
    // While a group moves, both of its coordinators may have sampled it.
    let groups = samples.known.iter().flat_map(|sample| &sample.groups).map(|(group, _)| (&group.id, &group.topics));
    for (id, topics) in groups.collect::<BTreeMap<_, _>>() {
        for (topic, lag) in topics.iter().filter(|_| caller.may(Operation::Describe, ResourceType::Group, id)) {
            let (_, stats) = by_id.entry(*topic).or_default();
            stats.groups += 1;
            stats.lag = stats.lag.max(lag.records);
            stats.lacks_lag |= lag.all_records().is_none();
        }
    }
    let image = caller.node.directory.image();
    let named = |(id, (led, stats)): (TopicId, (usize, TopicStats))| {
        let is_complete = image.topic_by_id(id)?.partitions.len() <= led;
        let stats = if is_complete {
            stats
        } else {
            TopicStats { bytes: None, records: None, remote_bytes: None, bytes_in_per_second: None, ..stats }
        };
        Some((visible(caller, &image, id)?, stats))
    };
    by_id.into_iter().filter_map(named).collect()
}

/// Returns the figures of the groups that `is_wanted` names and the caller may describe, and the brokers whose groups
/// are missing.
pub(crate) async fn groups(
    caller: &Caller,
    is_wanted: impl Fn(&str) -> bool,
) -> (BTreeMap<String, GroupStats>, Vec<Missing>) {
    let samples = gather(caller).await;
    let image = caller.node.directory.image();
    let mut by_id = BTreeMap::new();
    for (group, trend) in samples.known.iter().flat_map(|sample| &sample.groups) {
        if !is_wanted(&group.id) || !caller.may(Operation::Describe, ResourceType::Group, &group.id) {
            continue;
        }
        let shown = group.topics.iter().filter_map(|(id, lag)| Some((visible(caller, &image, *id)?, *lag)));
        let (topics, lags): (Vec<_>, Vec<_>) = shown.unzip();
        let lag = Lag::total(lags.into_iter());
        let is_whole = topics.len() == group.topics.len();
        let trend = if is_whole { trend.clone() } else { Vec::new() };
        by_id.insert(group.id.clone(), GroupStats { members: group.members, topics, lag, is_whole, trend });
    }
    (by_id, samples.missing.clone())
}

/// Returns the bytes per second that clients have written to this broker in its last sample.
pub(crate) fn own_write_rate(caller: &Caller) -> Option<f64> {
    Some(own(caller).ok()?.topics.iter().map(|topic| topic.bytes_in_per_second).sum())
}

/// Returns the name of a topic that exists and that the caller may describe.
fn visible(caller: &Caller, image: &Image, id: TopicId) -> Option<Arc<str>> {
    let name = &image.topic_by_id(id)?.name;
    caller.may(Operation::Describe, ResourceType::Topic, name).then(|| Arc::clone(name))
}

async fn gather(caller: &Caller) -> Arc<Samples> {
    let mut gathered = caller.state::<History>().gathered.lock().await;
    let clock = &caller.host;
    if let Some((_, samples)) = gathered.as_ref().filter(|(at, _)| clock.instant().since(*at) < GATHERED_VALIDITY) {
        return Arc::clone(samples);
    }
    let brokers: Vec<BrokerId> = caller.node.directory.image().brokers().keys().copied().collect();
    let mut samples = Samples::default();
    for (broker, sample) in brokers.iter().zip(join_all(brokers.iter().map(|broker| ask(caller, *broker))).await) {
        match sample {
            Ok(sample) => samples.known.push(sample),
            Err(error) => samples.missing.push(Missing { broker: Some(broker.0), reason: error.message().to_owned() }),
        }
    }
    Arc::clone(&gathered.insert((clock.instant(), Arc::new(samples))).1)
}

async fn ask(caller: &Caller, broker: BrokerId) -> Result<Arc<Sample>, ServiceError> {
    if broker == caller.me() {
        return own(caller);
    }
    let answer = caller.question_within(broker, KIND, Bytes::new(), TIMEOUT).await?;
    caller.host.work(Pool::Blocking, move || from_json(&answer).map(Arc::new)).await?
}

fn own(caller: &Caller) -> Result<Arc<Sample>, ServiceError> {
    caller.state::<History>().sample(caller.host.instant()).ok_or_else(|| {
        let message = format!("broker {} has no recent sample", caller.me());
        ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", message)
    })
}

/// The answer is not filtered, so that the asking broker can use it for all of its users.
pub(super) fn question() -> Question {
    Question::describing(KIND, answer)
}

async fn answer(caller: Caller, _: Bytes) -> Result<Bytes, ServiceError> {
    let sample = own(&caller)?;
    caller.host.work(Pool::Blocking, move || to_json(&*sample)).await
}
