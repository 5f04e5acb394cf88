//! Measures the lag of all groups that this broker coordinates.

use kafka_protocol::messages::{GroupId, ListGroupsRequest};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::TopicId;
use serde::{Deserialize, Serialize};

use super::coordinators;
use super::positions::{self, Lag, Position};
use crate::caller::Caller;
use crate::error::ServiceError;

/// The most groups in one request, so that it does not occupy a coordinator's thread for long.
const GROUPS_PER_REQUEST: usize = 200;

/// The lag of one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupLag {
    pub(crate) id: String,
    pub(crate) members: usize,
    /// The lag by topic, so that a reader can leave out the topics that its ACLs hide.
    pub(crate) topics: Vec<(TopicId, Lag)>,
}

impl GroupLag {
    pub(crate) fn total(&self) -> Lag {
        Lag::total(self.topics.iter().map(|(_, lag)| *lag))
    }
}

/// Returns the lag of this broker's groups. A group that is deleted or moves meanwhile is left out.
pub(crate) async fn sample(broker: &Caller) -> Result<Vec<GroupLag>, ServiceError> {
    if !coordinators::is_one(broker, CONSUMER_OFFSETS) {
        return Ok(Vec::new());
    }
    let listed = broker.call(&ListGroupsRequest::default(), 5).await?;
    ServiceError::check(listed.error_code, None)?;
    let ids: Vec<GroupId> = listed.groups.into_iter().map(|group| group.group_id).collect();
    let mut groups = Vec::with_capacity(ids.len());
    for ids in ids.chunks(GROUPS_PER_REQUEST) {
        let loaded = positions::load(broker, broker.me(), ids).await?;
        groups.extend(loaded.into_iter().flatten().filter(|group| group.described.group_state.as_str() != "Dead"));
    }
    positions::measure(broker, groups.iter_mut().flat_map(|group| &mut group.positions).collect()).await;
    let now = broker.host.now().wall;
    let of_topic = |positions: &[Position]| {
        Some((positions.first()?.partition.topic, Lag::total(positions.iter().map(|position| position.lag(now)))))
    };
    let lags = groups.iter().map(|group| GroupLag {
        id: group.described.group_id.to_string(),
        members: group.described.members.len(),
        topics: group.positions.chunk_by(|one, other| one.topic == other.topic).filter_map(of_topic).collect(),
    });
    Ok(lags.collect())
}
