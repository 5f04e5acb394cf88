//! Asks all brokers for the adopted partitions that they lead, and for the executor's findings.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_host::Pool;
use millrace_metadata::adoption::Link;
use millrace_metadata::{Image, Topic};
use millrace_mirror::executor::Findings;
use millrace_mirror::report::{Report, Reports, newest};
use millrace_services::caller::{Caller, Question};
use millrace_services::error::ServiceError;
use millrace_services::questions::{from_json, to_json};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, Instant, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::connect::own_reports;
use super::progress::Mirror;

const KIND: &str = "adoption";
const ROOM: &str = "adoption-room";

/// The wait for a broker that hangs. A question to a broker without a session fails at once.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of the executor's last round.
pub(super) struct Executor {
    /// The link that it follows. The cluster may have another one for a moment.
    pub(super) link: Option<Link>,
    pub(super) findings: Findings,
    /// Each round since this time has had errors.
    pub(super) failing_since: Option<Instant>,
}

/// `None` unless this broker runs the executor.
pub(super) type LastRound = parking_lot::Mutex<Option<Executor>>;

/// The question.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct AdoptionQuery {
    /// `None` asks for all topics.
    pub(crate) topic: Option<TopicId>,
    pub(crate) findings: bool,
}

type Answer = (Vec<Report>, Option<Findings>);

/// The answers of all brokers. They are not filtered by any user's ACLs.
#[derive(Debug, Default)]
pub(crate) struct BrokerReports {
    pub(super) reports: Reports,
    /// Without an executor's answer, only those that the metadata hold.
    pub(crate) findings: Findings,
}

impl BrokerReports {
    /// Returns `None` unless the topic is adopted.
    pub(crate) fn mirror<'a>(&'a self, image: &'a Image, topic: &'a Topic, number: i32) -> Option<Mirror<'a>> {
        let report = self.reports.get(&TopicPartition::new(topic.id, number));
        Some(Mirror { adopted: topic.adopted.as_ref()?, number, link: image.link(), report })
    }

    pub(super) fn mirrors<'a>(&'a self, image: &'a Image, topic: &'a Topic) -> impl Iterator<Item = Mirror<'a>> {
        (0..topic.partition_count()).filter_map(move |number| self.mirror(image, topic, number))
    }
}

/// A broker that is down or slow is left out.
pub(crate) async fn gather(caller: &Caller, wanted: AdoptionQuery) -> BrokerReports {
    let broker = caller.as_broker();
    let image = caller.node.directory.image();
    let ask = async |id| from_json::<Answer>(&broker.question_within(id, KIND, to_json(&wanted), TIMEOUT).await?);
    let answers = join_all(image.brokers().keys().copied().map(&ask)).await;
    let (reports, findings): (Vec<_>, Vec<_>) = answers.into_iter().flatten().unzip();
    // An executor outlives its role and its link by a moment. The role belongs to the lowest id.
    let findings = findings.into_iter().flatten().next().filter(|_| image.link().is_some());
    let mut findings = findings.unwrap_or_default();
    if wanted.findings {
        findings.add_noted(&image);
    }
    BrokerReports { reports: newest(reports.into_iter().flatten()), findings }
}

/// Asks all brokers for the bytes that fit beside the reserve of their disks.
pub(super) async fn rooms(caller: &Caller) -> BTreeMap<BrokerId, u64> {
    let broker = caller.as_broker();
    let image = caller.node.directory.image();
    let ask = async |id| {
        Some((
            id,
            from_json::<Option<u64>>(&broker.question_within(id, ROOM, Bytes::new(), TIMEOUT).await.ok()?).ok()??,
        ))
    };
    join_all(image.brokers().keys().copied().map(&ask)).await.into_iter().flatten().collect()
}

/// Returns the questions that this module answers.
pub(super) fn questions() -> Vec<Question> {
    let room = async |caller: Caller, _| {
        caller.require_on_cluster(Operation::Describe)?;
        Ok(to_json(&caller.node.directory.space().report().map(|report| report.room)))
    };
    vec![Question::describing(KIND, answer), Question::describing(ROOM, room)]
}

async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    caller.require_on_cluster(Operation::Describe)?;
    let wanted: AdoptionQuery = from_json(&body)?;
    let host = caller.host.clone();
    let own = move || {
        let mut reports = own_reports(&caller);
        reports.retain(|report| wanted.topic.is_none_or(|id| id == report.partition.topic));
        let image = caller.node.directory.image();
        let is_wanted = |it: &&Executor| wanted.findings && it.link.as_ref() == image.link();
        let findings = caller.state::<LastRound>().lock().as_ref().filter(is_wanted).map(|it| it.findings.clone());
        to_json(&(reports, findings))
    };
    host.work(Pool::Blocking, own).await
}
