//! Reads the leaders at the source from its metadata.

use std::collections::BTreeMap;

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use millrace_metadata::Topic;
use millrace_metadata::adoption::Stop;
use millrace_types::{ErrorCode, LeaderEpoch, generation_above};

/// A partition's leader at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) broker: i32,
    pub(super) epoch: LeaderEpoch,
}

/// The reason why a partition cannot be fetched.
#[derive(Debug, Clone, Copy)]
pub(super) enum NoRoute {
    Stopped(Stop),
    Refused(ErrorCode),
}

/// The topics of a Metadata response by name, each with its partitions in order.
pub(super) struct Routes<'a>(BTreeMap<&'a str, &'a MetadataResponseTopic>);

impl<'a> Routes<'a> {
    pub(super) fn new(response: &'a mut MetadataResponse) -> Self {
        response.topics.iter_mut().for_each(|topic| topic.partitions.sort_by_key(|one| one.partition_index));
        Self(response.topics.iter().filter_map(|topic| Some((topic.name.as_ref()?.as_str(), topic))).collect())
    }

    /// `None` if the request has not asked for the topic.
    pub(super) fn of(&self, ours: &Topic, number: i32) -> Option<Result<Route, NoRoute>> {
        self.0.get(&*ours.name).map(|theirs| route(ours, theirs, number))
    }
}

fn route(ours: &Topic, theirs: &MetadataResponseTopic, number: i32) -> Result<Route, NoRoute> {
    match ErrorCode::from_code(theirs.error_code) {
        ErrorCode::None => {}
        ErrorCode::UnknownTopicOrPartition => return Err(NoRoute::Stopped(Stop::Gone)),
        code => return Err(NoRoute::Refused(code)),
    }
    let id = ours.adopted.as_ref().and_then(|adopted| adopted.source_id);
    if id.is_some_and(|id| id.0 != theirs.topic_id && !theirs.topic_id.is_nil()) {
        return Err(NoRoute::Stopped(Stop::Recreated));
    }
    let at = theirs.partitions.binary_search_by_key(&number, |one| one.partition_index);
    let partition = &theirs.partitions[at.map_err(|_| NoRoute::Refused(ErrorCode::UnknownTopicOrPartition))?];
    if generation_above(partition.leader_epoch) > ours.first_generation {
        return Err(NoRoute::Stopped(Stop::EpochsMet));
    }
    if partition.leader_id.0 < 0 {
        return Err(NoRoute::Refused(ErrorCode::LeaderNotAvailable));
    }
    Ok(Route { broker: partition.leader_id.0, epoch: partition.leader_epoch })
}
