//! Makes a group a streams group (KIP-1071), and ends it as one. The committed offsets belong to the group under each
//! protocol.
//!
//! A group changes between the classic and the streams protocol only while it has no members (streams A16). Tasks and
//! partitions are different things, so no rule could keep members of both kinds from reading one partition.

use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::{Group, GroupContext};
use crate::response::Refusal;
use crate::streams::{StreamsHeartbeat, StreamsHeartbeatResult};
use crate::streams_group::StreamsGroup;

impl Group {
    /// The topology, members and assignments, if the group is a streams group.
    pub(crate) fn streams(&self) -> Option<&StreamsGroup> {
        self.streams.as_deref()
    }

    /// Calls `act` if the group is a streams group.
    pub(crate) fn with_streams<R>(
        &mut self,
        work: &mut GroupContext<'_>,
        act: impl FnOnce(&mut StreamsGroup, &mut GroupContext<'_>) -> R,
    ) -> Option<R> {
        let streams = self.streams.as_mut()?;
        let result = act(streams, work);
        streams.set_timer(work);
        Some(result)
    }

    /// Applies a replayed record of a streams group.
    pub(crate) fn apply_streams(&mut self, apply: impl FnOnce(&mut StreamsGroup)) {
        apply(self.streams.get_or_insert_with(|| Box::new(StreamsGroup::new(self.id.clone()))));
        self.streams.take_if(|streams| !streams.is_stored());
    }

    /// Answers a `StreamsGroupHeartbeat`. A joining member converts an empty classic group.
    pub(crate) fn streams_heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        work: &mut GroupContext<'_>,
    ) -> Result<StreamsHeartbeatResult, Refusal> {
        if self.streams.is_none() && request.epoch == 0 && self.may_become_streams() {
            let streams = StreamsGroup::new(self.id.clone());
            // A member that will be refused must not convert the group.
            streams.admit(request, work)?;
            self.end_classic(work);
            self.streams = Some(Box::new(streams));
        }
        self.with_streams(work, |streams, work| streams.heartbeat(request, work)).unwrap_or_else(|| {
            Err(Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {} is not a streams group.", request.group)))
        })
    }

    /// As in Kafka, a group of the consumer protocol must be deleted first, even if it is empty.
    #[mutation(ConvertGroupWithMembers => true)]
    fn may_become_streams(&self) -> bool {
        self.members.is_empty() && self.consumer.is_none()
    }

    /// Deletes the records of the streams group, if the group is one.
    pub(super) fn end_streams(&mut self, work: &mut GroupContext<'_>) {
        if let Some(streams) = self.streams.take() {
            streams.delete(work);
        }
    }
}
