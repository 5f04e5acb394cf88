//! The rules of the Kafka front for adopted topics (adoption E4, E7).

use millrace_metadata::Topic;
use millrace_mutation::mutation;
use millrace_replica::PartitionView;
use millrace_types::{ErrorCode, LeaderEpoch, Offset};

/// Whether only the source writes to the partition. The cut can arrive before this broker's metadata have the order.
pub(super) fn is_read_only(topic: &Topic, view: &PartitionView) -> bool {
    topic.is_mirror() && !view.has_cut()
}

/// Returns the end of `epoch` if it is one of the source's. No batch here has such an epoch, so the log would end it at
/// its start, and a consumer that has moved here would begin anew.
///
/// Fails if the partition may have a cut that this replica does not know.
#[mutation(ForeignEpochEndsAtStart => Ok(None))]
pub(super) fn foreign_end(
    topic: &Topic,
    view: &PartitionView,
    epoch: LeaderEpoch,
) -> Result<Option<Offset>, ErrorCode> {
    if !topic.is_foreign(epoch) {
        return Ok(None);
    }
    view.cut()
        .or_else(|| is_read_only(topic, view).then_some(Offset::MAX))
        .map(Some)
        .ok_or(ErrorCode::NotLeaderOrFollower)
}
