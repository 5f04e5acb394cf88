//! The description of a group for administrators.

use std::sync::Arc;

use super::{CONSUMER, Group};
use crate::response::{DescribedGroup, DescribedMember, ListedGroup};
use crate::state::{GroupState, GroupType};
use crate::streams_group::STREAMS;

impl Group {
    /// The group's entry in a `DescribeGroups` response. The members' metadata is included only while the group is
    /// stable. During a rebalance, a member has its last assignment, whose partitions it may still be reading.
    pub(crate) fn describe(&self) -> DescribedGroup {
        let is_stable = self.state == GroupState::Stable;
        let protocol = if is_stable { self.protocol.as_deref() } else { None };
        let describe = |member: &super::Member| DescribedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: member.metadata(protocol),
            assignment: member.assignment.clone(),
        };
        DescribedGroup {
            group: self.id.clone(),
            group_type: GroupType::Classic,
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: protocol.unwrap_or_default().into(),
            members: self.members.values().map(describe).collect(),
        }
    }

    /// The response to `DescribeGroups` for a group that does not exist.
    pub(crate) fn describe_missing(id: Arc<str>) -> DescribedGroup {
        let none: Arc<str> = "".into();
        let state = GroupState::Dead;
        DescribedGroup {
            group: id,
            group_type: GroupType::Classic,
            state,
            protocol_type: none.clone(),
            protocol: none,
            members: Vec::new(),
        }
    }

    /// The group's entry in a `ListGroups` response.
    pub(crate) fn list(&self) -> ListedGroup {
        let (group_type, protocol_type, state) = match (self.consumer(), self.streams()) {
            (_, Some(streams)) => (GroupType::Streams, STREAMS.into(), streams.state().name()),
            (Some(consumer), None) => (GroupType::Consumer, CONSUMER.into(), consumer.state().name()),
            (None, None) => (GroupType::Classic, self.protocol_type.clone().unwrap_or_default(), self.state.name()),
        };
        ListedGroup { group: self.id.clone(), group_type, protocol_type, state, idle_since: self.idle_since() }
    }
}
