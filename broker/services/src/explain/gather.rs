//! Collects the facts about a topic from this broker's own state and from the brokers that host its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::{join_all, join4};
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::protocol::Request;
use millrace_cluster::Directory;
use millrace_metadata::config::AckPolicy;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Assignment, Image, Topic};
use millrace_node::api::reports::{self, ReplicaReport};
use millrace_types::{BrokerId, TopicPartition};

use super::facts::{BrokerFacts, PartitionFacts, TopicFacts, reported_voters};
use crate::caller::Caller;
use crate::codec::topic_name;
use crate::degraded;
use crate::error::ServiceError;
use crate::mirrors::{MirrorFacts, TopicMirrors};
use crate::status::has_majority;
use crate::tiers::shown;
use crate::unmovable::Unmovable;

/// The answer of one broker.
struct ReportedFacts {
    unreachable: Vec<BrokerId>,
    replicas: BTreeMap<i32, ReplicaReport>,
}

/// The facts about some partitions of a topic.
pub(super) struct GatheredFacts {
    pub(super) topic: TopicFacts,
    pub(super) partitions: Vec<PartitionFacts>,
    /// A sentence for each running broker that is degraded or has not reported, and for records that are set aside.
    pub(super) notes: Vec<String>,
}

/// Gathers the facts about the partitions `numbers`. Each of their brokers gets one request, all at the same time.
pub(super) async fn gather(caller: &Caller, image: &Image, topic: &Topic, numbers: Range<i32>) -> GatheredFacts {
    let directory = &caller.node.directory;
    let me = caller.me();
    let assignments = || numbers.clone().filter_map(|number| Some((number, topic.assignment(number)?)));
    let ids: BTreeSet<BrokerId> = assignments().flat_map(|(_, one)| one.involved()).chain([me]).collect();
    let gossip = |id: BrokerId| directory.observed().gossip(id).map(|gossip| gossip.liveness);
    // A request to a broker without a session fails at once. If another broker reaches it, a note says so.
    let answers = ids.iter().copied().map(|id| {
        let numbers = assignments().filter(|(_, one)| one.has_replica(id)).map(|(number, _)| number).collect();
        async move { (id, ask(caller, id, &topic.name, numbers).await) }
    });
    let tiers = crate::tiers::gather(caller, &topic.name);
    let mirrors = mirrors(caller, image, topic, numbers.clone());
    let of_apps = join_all(caller.apps().map(|app| app.notes_of_topic(caller, &topic.name)));
    let (answers, mut tiers, mut mirrors, of_apps) = join4(join_all(answers), tiers, mirrors, of_apps).await;
    let mut answers: BTreeMap<BrokerId, Result<ReportedFacts, String>> = answers.into_iter().collect();
    let verdicts = degraded::verdicts(directory);
    let broker = |id: &BrokerId| BrokerFacts {
        has_session: directory.is_reachable(*id),
        gossip: gossip(*id),
        unreachable: answers.get(id).and_then(|answer| Some(answer.as_ref().ok()?.unreachable.clone())),
        is_leaving: image.membership().is_leaving(*id),
        is_outdated: image.broker(*id).is_some_and(|one| !one.supports(Feature::HealthReports)),
        degradation: verdicts.iter().find(|one| one.broker == *id).copied(),
    };
    let facts = TopicFacts {
        name: topic.name.to_string(),
        min_in_sync: usize::try_from(topic.settings.min_insync_replicas).unwrap_or(1),
        waits_for_all: topic.settings.ack_policy == AckPolicy::InSync,
        me,
        brokers: ids.iter().map(|id| (*id, broker(id))).collect(),
        operations: image.membership().operations.values().map(|one| (one.number, one.kind.name())).collect(),
        has_acceptors: has_majority(caller, image),
    };
    let failed = answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().err()?)));
    let note = |(id, cause)| format!("Broker {id} runs, but the state of its logs and its disk is unknown: {cause}.");
    let alarms = image.brokers().keys().flat_map(|id| set_aside(directory, *id, topic, &numbers));
    let notes = failed.filter(|(id, _)| facts.is_running(*id)).map(note).chain(alarms).chain(tiers.notes);
    let sick = verdicts.iter().filter(|one| ids.contains(&one.broker) && facts.is_running(one.broker));
    let notes = sick.map(|one| degraded::summary(one) + ".").chain(notes);
    let notes = notes.chain(mirrors.notes).chain(of_apps.into_iter().flatten()).collect();
    let partitions = assignments().map(|(number, assignment)| {
        let at = TopicPartition::new(topic.id, number);
        let report = |id| Some((id, answers.get_mut(&id)?.as_mut().ok()?.replicas.remove(&number)?));
        let reports = assignment.involved().filter_map(report).collect();
        PartitionFacts {
            number,
            assignment: assignment.clone(),
            known_leader: directory.leader(&at),
            last_in_sync: directory.last_in_sync(&at).map(|brokers| brokers.to_vec()).unwrap_or_default(),
            wiped: wiped(image, assignment, &reports),
            reports,
            unmovable: unmovable(directory, image, topic, at, &facts),
            tiers: tiers.partitions.remove(&number),
            mirror: mirrors
                .partitions
                .remove(&number)
                .map(|mirror| MirrorFacts { cause: mirror.cause.map(|cause| shown(caller, cause)), ..mirror }),
        }
    });
    GatheredFacts { partitions: partitions.collect(), topic: facts, notes }
}

fn unmovable(
    directory: &Directory,
    image: &Image,
    topic: &Topic,
    at: TopicPartition,
    facts: &TopicFacts,
) -> Option<Unmovable> {
    let known = topic.assignment(at.partition)?;
    let has_leader = directory.leader(&at).is_some();
    let waits = |number| directory.observed().progress(number).is_some_and(|one| one.waits_for.is_some());
    let mut down = known.involved().filter(|id| !facts.is_running(*id));
    down.find_map(|id| Unmovable::of(image, topic, known, id, has_leader, waits))
}

async fn mirrors(caller: &Caller, image: &Image, topic: &Topic, numbers: Range<i32>) -> TopicMirrors {
    match caller.mirrors() {
        Some(mirrors) if topic.adopted.is_some() => mirrors.of_topic(caller, image, topic, numbers).await,
        _ => TopicMirrors::default(),
    }
}

/// A sentence for each of the partitions `numbers` of which broker `id` has set records aside.
fn set_aside(directory: &Directory, id: BrokerId, topic: &Topic, numbers: &Range<i32>) -> Vec<String> {
    let note = |at: TopicPartition| {
        format!(
            "Partition {} has lost committed records. Broker {id} has set them aside: run `millrace restore list DIR` \
             there.",
            at.partition
        )
    };
    let all = directory.observed().set_aside(id).into_iter();
    all.filter(|at| at.topic == topic.id && numbers.contains(&at.partition)).map(note).collect()
}

fn wiped(image: &Image, assignment: &Assignment, reports: &BTreeMap<BrokerId, ReplicaReport>) -> Vec<BrokerId> {
    let placed = || assignment.hosts().zip(assignment.directories.iter().copied()).collect();
    let voters = reported_voters(reports).map_or_else(placed, |reported| reported.keys.clone()).into_iter();
    let changed = voters.filter(|(id, directory)| image.broker(*id).is_some_and(|now| now.directory != *directory));
    changed.map(|(id, _)| id).collect()
}

async fn ask(caller: &Caller, broker: BrokerId, topic: &str, numbers: Vec<i32>) -> Result<ReportedFacts, String> {
    let wanted = DescribableLogDirTopic::default().with_topic(topic_name(topic)).with_partitions(numbers);
    let request = DescribeLogDirsRequest::default().with_topics(Some(vec![wanted]));
    let request = request.with_unknown_tagged_fields(reports::asking());
    // The request needs DESCRIBE on the cluster, but this one is about a topic that the caller may describe.
    let timeout = caller.timeout(broker, DescribeLogDirsRequest::KEY);
    let response = caller.as_broker().ask_within(broker, &request, 4, timeout).await;
    let response = response.map_err(|error| error.message().to_owned())?;
    ServiceError::check(response.error_code, None).map_err(|error| error.message().to_owned())?;
    let unreachable = reports::read_unreachable(&response.unknown_tagged_fields).ok_or("it has an older release")?;
    let partitions = response.results.iter().flat_map(|result| &result.topics).flat_map(|topic| &topic.partitions);
    let replicas = partitions.filter_map(|one| {
        let mut report = ReplicaReport::read(&one.unknown_tagged_fields)?;
        report.reopening = report.reopening.map(|cause| shown(caller, cause));
        Some((one.partition_index, report))
    });
    Ok(ReportedFacts { unreachable, replicas: replicas.collect() })
}
