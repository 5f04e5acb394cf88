//! The groups of a cluster, and their offsets.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{FindCoordinatorRequest, ListGroupsRequest, OffsetFetchResponse};
use millrace_client::core::raw::Target;
use millrace_host::group_offsets::{self, Row, rows, rows_of_only_group};
use millrace_host::{Brokers, deliveries, text, together};
use millrace_metadata::{CONSUMER_OFFSETS, Topic};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset};

use super::request::{ITEMS_PER_REQUEST, ask, check};
use super::topics::{Cluster, confirm_coordinators, coordinators, known_to};
use crate::error::{Error, Result};

/// A consumer group of either protocol, a streams group, or a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The group id.
    pub id: String,
    /// Whether it is a share group.
    pub is_share: bool,
    /// Whether it is a streams group (KIP-1071). Its offsets are those of a consumer group.
    pub is_streams: bool,
    /// The broker that has listed the group.
    pub coordinator: i32,
    /// Whether the group has members. Kafka's list lacks this before version 2.6.
    pub has_members: Option<bool>,
    /// The committed offsets, or the start offsets of a share group, by topic and partition.
    pub offsets: Offsets,
}

type Offsets = BTreeMap<(String, i32), Committed>;

/// The offset of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to read.
    pub offset: Offset,
    /// The text that the consumer has committed with it, or a share group's deliveries if the cluster tells them.
    pub metadata: String,
}

/// Reads all groups, with their offsets in `topics`. The errors tell which groups or offsets may be missing.
/// An offset that an open transaction is about to replace is such an error.
pub async fn groups(brokers: &dyn Brokers, cluster: &Cluster, topics: &[&str]) -> (Vec<Group>, Vec<Error>) {
    Reader { brokers, topics: topics.iter().copied().collect(), named: None, require_stable: true }.all(cluster).await
}

/// Like [`groups`], but ignores open transactions. A running application may have one at all times.
pub async fn groups_in_use(brokers: &dyn Brokers, cluster: &Cluster, topics: &[&str]) -> (Vec<Group>, Vec<Error>) {
    Reader { brokers, topics: topics.iter().copied().collect(), named: None, require_stable: false }.all(cluster).await
}

/// Reads a group's offsets in the origins of `mirrors` so that a missing one is known to be deleted. A list of groups
/// proves nothing: it lacks those of a missing broker, and those that the user may not describe.
pub(crate) async fn confirmed_offsets(
    brokers: &dyn Brokers,
    id: &str,
    is_share: bool,
    mirrors: &[&Topic],
) -> Result<Offsets> {
    // With `Target::Coordinator`, the client would remember every deleted group.
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(id)]);
    let found = ask!(brokers, Target::Any, FindCoordinator, request)?;
    let (code, coordinator) =
        found.coordinators.first().map_or((found.error_code, found.node_id.0), |row| (row.error_code, row.node_id.0));
    check("FindCoordinator", code, Operation::Describe, id)?;
    let topics = mirrors.iter().map(|topic| &*topic.name).collect();
    let reader = Reader { brokers, topics, named: Some(mirrors), require_stable: false };
    let group = [Group {
        id: id.to_owned(),
        is_share,
        is_streams: false,
        coordinator,
        has_members: None,
        offsets: Offsets::new(),
    }];
    let read =
        if is_share { reader.starts(coordinator, &group).await } else { reader.committed(coordinator, &group).await };
    let offsets = read?.pop().ok_or_else(|| Error::malformed("OffsetFetch", "a group is missing"))?.1?;
    // A deleted topic takes its offsets along, and this broker may be the first to know.
    let cluster = known_to(brokers, Target::Broker(coordinator), &Vec::from_iter(reader.topics)).await?;
    if let Some(gone) = mirrors.iter().find(|topic| cluster.origin_of(topic).is_none()) {
        check("Metadata", ErrorCode::UnknownTopicOrPartition.code(), Operation::Describe, &gone.name)?;
    }
    Ok(offsets)
}

struct Reader<'a> {
    brokers: &'a dyn Brokers,
    topics: BTreeSet<&'a str>,
    /// The topics that the requests name. A request for all omits those that the user may not describe.
    named: Option<&'a [&'a Topic]>,
    require_stable: bool,
}

impl Reader<'_> {
    async fn all(&self, cluster: &Cluster) -> (Vec<Group>, Vec<Error>) {
        let mut groups = Vec::new();
        let mut errors = Vec::new();
        let before = coordinators(self.brokers, Target::Any, CONSUMER_OFFSETS).await;
        // A coordinator may have been down when `cluster` was read.
        let coordinators = before.iter().flatten().filter_map(|leader| leader.broker);
        let asked: BTreeSet<i32> = cluster.brokers.iter().copied().chain(coordinators).collect();
        for read in together(asked.iter().map(|broker| self.of_broker(*broker))).await {
            let (listed, failed) = read.unwrap_or_else(|error| (Vec::new(), vec![error]));
            groups.extend(listed);
            errors.extend(failed);
        }
        errors.extend(async { confirm_coordinators(self.brokers, CONSUMER_OFFSETS, &before?).await }.await.err());
        // A deposed coordinator may still answer, with old offsets.
        let mut ids = BTreeSet::new();
        let twice: BTreeSet<String> =
            groups.iter().map(|group| &group.id).filter(|id| !ids.insert(*id)).cloned().collect();
        groups.retain(|group| !twice.contains(&group.id));
        let moving = |id: &String| check("ListGroups", ErrorCode::NotCoordinator.code(), Operation::Describe, id).err();
        errors.extend(twice.iter().filter_map(moving));
        (groups, errors)
    }

    async fn of_broker(&self, coordinator: i32) -> Result<(Vec<Group>, Vec<Error>)> {
        let list = ask!(self.brokers, Target::Broker(coordinator), ListGroups, ListGroupsRequest::default())?;
        check("ListGroups", list.error_code, Operation::Describe, "")?;
        let groups = list.groups.iter().map(|row| Group {
            id: row.group_id.to_string(),
            is_share: &*row.protocol_type == "share",
            is_streams: &*row.protocol_type == "streams",
            coordinator,
            has_members: (!row.group_state.is_empty()).then(|| !matches!(&*row.group_state, "Empty" | "Dead")),
            offsets: Offsets::new(),
        });
        let (shares, mut groups): (Vec<Group>, Vec<Group>) = groups.partition(|group| group.is_share);
        let mut read = BTreeMap::new();
        for batch in groups.chunks(ITEMS_PER_REQUEST) {
            read.extend(self.committed(coordinator, batch).await?);
        }
        let mut errors = Vec::new();
        for batch in shares.chunks(ITEMS_PER_REQUEST) {
            match self.starts(coordinator, batch).await {
                Ok(starts) => read.extend(starts),
                Err(error) => read.extend(batch.iter().map(|group| (group.id.clone(), Err(error.clone())))),
            }
        }
        groups.extend(shares);
        for group in &mut groups {
            match read.remove(&group.id).unwrap_or_else(|| Err(Error::malformed("OffsetFetch", "a group is missing"))) {
                Ok(offsets) => group.offsets = offsets,
                Err(error) => errors.push(error),
            }
        }
        Ok((groups, errors))
    }

    async fn committed(&self, broker: i32, groups: &[Group]) -> Result<Vec<(String, Result<Offsets>)>> {
        const API: &str = "OffsetFetch";
        let all = self.fetch(broker, groups).await?.groups;
        if !all.is_empty() {
            let read = all.iter().map(|one| self.offsets(API, &one.group_id, one.error_code, rows(one)));
            return Ok(read.collect());
        }
        // Before version 8, a request has room for one group.
        let responses = together(groups.chunks(1).map(|one| self.fetch(broker, one))).await;
        let read = groups.iter().zip(responses).map(|(group, response)| {
            response.map(|one| self.offsets(API, &group.id, one.error_code, rows_of_only_group(&one)))
        });
        read.collect()
    }

    async fn fetch(&self, broker: i32, groups: &[Group]) -> Result<OffsetFetchResponse> {
        let ids = groups.iter().map(|group| group.id.as_str());
        let request = group_offsets::fetch(ids, self.named).with_require_stable(self.require_stable);
        ask!(self.brokers, Target::Broker(broker), OffsetFetch, request)
    }

    async fn starts(&self, broker: i32, groups: &[Group]) -> Result<Vec<(String, Result<Offsets>)>> {
        let ids = groups.iter().map(|group| group.id.as_str());
        let request =
            if self.named.is_some() { group_offsets::fetch_starts(ids, self.named) } else { deliveries::describe(ids) };
        let response = ask!(self.brokers, Target::Broker(broker), DescribeShareGroupOffsets, request)?;
        let read = response.groups.iter().map(|group| {
            self.offsets("DescribeShareGroupOffsets", &group.group_id, group.error_code, deliveries::rows(group))
        });
        Ok(read.collect())
    }

    fn offsets<'a>(
        &self,
        api: &'static str,
        group: &str,
        code: i16,
        rows: impl Iterator<Item = Row<'a>>,
    ) -> (String, Result<Offsets>) {
        let read = || {
            let mut offsets = Offsets::new();
            // The group may have been deleted since it was listed.
            if code != ErrorCode::GroupIdNotFound.code() {
                check(api, code, Operation::Describe, group)?;
            }
            for row in rows.filter(|row| self.topics.contains(row.topic)) {
                let name = if row.error_code == ErrorCode::TopicAuthorizationFailed.code() { row.topic } else { group };
                check(api, row.error_code, Operation::Describe, name)?;
                if row.offset >= 0 {
                    let committed = Committed { offset: row.offset, metadata: row.metadata.to_owned() };
                    offsets.insert((row.topic.to_owned(), row.partition), committed);
                }
            }
            Ok(offsets)
        };
        (group.to_owned(), read())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::LocalBoxFuture;
    use kafka_protocol::messages::{RequestKind, ResponseKind};

    use super::*;
    use crate::source::cluster_without_topics;
    use crate::tests::kafka;

    type Answer = std::result::Result<ResponseKind, millrace_client::ClientError>;

    /// A cluster whose coordinator has resigned, as only its own broker knows.
    struct Resigned(kafka::Cluster);

    impl Brokers for Resigned {
        fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Answer> {
            let is_own = matches!(to, Target::Broker(_));
            Box::pin(self.0.ask(to, request).map(move |mut answer| {
                if let (true, Ok(ResponseKind::Metadata(metadata))) = (is_own, &mut answer) {
                    metadata.topics[0].partitions[0].leader_id.0 = -1;
                }
                answer
            }))
        }
    }

    #[test]
    fn the_groups_are_incomplete_if_a_coordinator_has_resigned() {
        let errors = |source: &dyn Brokers| {
            let read = async { groups(source, &cluster_without_topics(source).await.unwrap(), &[]).await };
            read.now_or_never().expect("the fake answers at once").1.len()
        };
        let source = kafka::Cluster::new(&[CONSUMER_OFFSETS], 0);
        assert_eq!((errors(&source), errors(&Resigned(source))), (0, 1));
    }

    /// A cluster whose ListGroups fails.
    struct Loading(kafka::Cluster);

    impl Brokers for Loading {
        fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Answer> {
            Box::pin(self.0.ask(to, request).map(|mut answer| {
                if let Ok(ResponseKind::ListGroups(list)) = &mut answer {
                    list.error_code = ErrorCode::CoordinatorLoadInProgress.code();
                }
                answer
            }))
        }
    }

    #[test]
    fn a_coordinator_is_asked_although_it_was_down_before() {
        let source = Loading(kafka::Cluster::new(&[CONSUMER_OFFSETS], 0));
        let read = async {
            let earlier = Cluster { brokers: Vec::new(), ..cluster_without_topics(&source).await.unwrap() };
            groups(&source, &earlier, &[]).await
        };
        assert_eq!(read.now_or_never().expect("the fake answers at once").1.len(), 1);
    }
}
