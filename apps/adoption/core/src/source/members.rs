//! Finds the groups whose members read a topic.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ShareGroupDescribeRequest,
};
use millrace_client::core::assignor::protocol::read_subscription;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::groups::Group;
use super::request::{ITEMS_PER_REQUEST, ask, check, optional};
use super::topologies::topologies;
use crate::error::Result;

/// The topics that the members of each group read. Only groups that show members or a topology have an entry.
type Subscriptions = BTreeMap<String, BTreeSet<String>>;

/// Returns each group with members, and each of `topics` that it reads.
///
/// A group shows no subscriptions during a rebalance, or with a protocol that is unknown here. It then counts as a
/// reader of the topics in which it has offsets. A streams group reads all topics of its topology, also the changelogs.
pub async fn readers(brokers: &dyn Brokers, groups: &[Group], topics: &[&str]) -> Result<Vec<(String, String)>> {
    let topics: BTreeSet<&str> = topics.iter().copied().collect();
    let active: Vec<&Group> = groups.iter().filter(|group| group.has_members != Some(false)).collect();
    let mut known = Subscriptions::new();
    for (id, topology) in topologies(brokers, active.iter().copied()).await? {
        known.insert(id, topology.topics().map(str::to_owned).collect());
    }
    let others: Vec<&Group> = active.iter().copied().filter(|group| !group.is_streams).collect();
    let alike = others.chunk_by(|one, next| (one.coordinator, one.is_share) == (next.coordinator, next.is_share));
    for batch in alike.flat_map(|groups| groups.chunks(ITEMS_PER_REQUEST)) {
        let ids: Vec<GroupId> = batch.iter().map(|group| text(&group.id).into()).collect();
        if batch[0].is_share {
            share(brokers, batch[0].coordinator, ids, &mut known).await?;
        } else {
            classic(brokers, batch[0].coordinator, ids.clone(), &mut known).await?;
            optional(consumer(brokers, batch[0].coordinator, ids, &mut known).await)?;
        }
    }
    let mut readers = Vec::new();
    for group in active {
        let read = match known.remove(&group.id) {
            Some(subscribed) if !subscribed.is_empty() => subscribed,
            None if group.has_members.is_none() => continue,
            _ => group.offsets.keys().map(|(topic, _)| topic.clone()).collect(),
        };
        let read = read.into_iter().filter(|topic| topics.contains(topic.as_str()));
        readers.extend(read.map(|topic| (group.id.clone(), topic)));
    }
    Ok(readers)
}

/// A group is not found if it has another protocol. It is hidden if it also reads a topic that the user may not see.
fn check_group(api: &'static str, code: i16, group: &str) -> Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::GroupIdNotFound | ErrorCode::TopicAuthorizationFailed => Ok(()),
        _ => check(api, code, Operation::Describe, group),
    }
}

async fn classic(brokers: &dyn Brokers, broker: i32, ids: Vec<GroupId>, known: &mut Subscriptions) -> Result<()> {
    let request = DescribeGroupsRequest::default().with_groups(ids);
    for group in ask!(brokers, Target::Broker(broker), DescribeGroups, request)?.groups {
        check_group("DescribeGroups", group.error_code, &group.group_id)?;
        for member in group.members {
            let topics = read_subscription(member.member_metadata).into_iter().flat_map(|read| read.topics);
            known.entry(group.group_id.to_string()).or_default().extend(topics.map(|topic| topic.to_string()));
        }
    }
    Ok(())
}

async fn consumer(brokers: &dyn Brokers, broker: i32, ids: Vec<GroupId>, known: &mut Subscriptions) -> Result<()> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
    for group in ask!(brokers, Target::Broker(broker), ConsumerGroupDescribe, request)?.groups {
        check_group("ConsumerGroupDescribe", group.error_code, &group.group_id)?;
        for member in group.members {
            // Only the assignment shows the topics that a regular expression selects.
            let assigned = member.target_assignment.topic_partitions.iter().map(|topic| &topic.topic_name);
            let topics = member.subscribed_topic_names.iter().chain(assigned);
            known.entry(group.group_id.to_string()).or_default().extend(topics.map(|topic| topic.to_string()));
        }
    }
    Ok(())
}

async fn share(brokers: &dyn Brokers, broker: i32, ids: Vec<GroupId>, known: &mut Subscriptions) -> Result<()> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
    for group in ask!(brokers, Target::Broker(broker), ShareGroupDescribe, request)?.groups {
        check_group("ShareGroupDescribe", group.error_code, &group.group_id)?;
        let topics = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
        known.insert(group.group_id.to_string(), topics.map(|topic| topic.to_string()).collect());
    }
    Ok(())
}
