//! Dispatches the requests of streams groups (KIP-1071).

use millrace_types::{ErrorCode, Now};

use super::GroupShard;
use crate::group::Group;
use crate::outcome::Outcome;
use crate::response::Refusal;
use crate::streams::{DescribedStreamsGroup, StreamsHeartbeat, StreamsHeartbeatResult};
use crate::streams_group::{StreamsGroup, check_heartbeat};

impl GroupShard {
    /// The number of streams groups.
    #[must_use]
    pub fn streams_groups(&self) -> usize {
        self.usage.streams_groups
    }

    pub(super) fn streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        out: &mut Outcome,
    ) -> Result<StreamsHeartbeatResult, Refusal> {
        check_heartbeat(request)?;
        let id = &request.group;
        if self.refuses_consumers(id) {
            return Err(other_type(id));
        }
        if let Some(topology) = &request.topology {
            // Tasks name topics without ids, so a new member would look like one that has yet to be fenced.
            if topology.reads_replaced(&*self.catalog) {
                return Err(ErrorCode::CoordinatorLoadInProgress.into());
            }
            if !self.groups.get(id).and_then(Group::streams).is_some_and(StreamsGroup::has_topology) {
                self.check_topology(id, topology.memory())?;
            }
            self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        }
        self.with_group(now, id, out, |group, work| group.streams_heartbeat(request, work))
            .unwrap_or_else(|| Err(Refusal::new(ErrorCode::GroupIdNotFound, &format!("Streams group {id} not found."))))
    }

    pub(super) fn describe_streams_group(&self, id: &str) -> Result<DescribedStreamsGroup, Refusal> {
        match self.groups.get(id).map(Group::streams) {
            _ if id.is_empty() => Err(ErrorCode::InvalidGroupId.into()),
            Some(Some(streams)) => Ok(streams.describe(&*self.catalog)),
            None if !self.is_share_group(id) => {
                Err(Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {id} not found.")))
            }
            _ => Err(other_type(id)),
        }
    }
}

fn other_type(id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {id} is not a streams group."))
}
