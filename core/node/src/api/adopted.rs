//! The rules of the Kafka front for adopted topics (adoption E4, E7).

use millrace_coordinator::Pattern;
use millrace_metadata::{Image, Topic};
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

/// The names that are not created automatically, because the link may be about to mirror them. The first promotion
/// frees them, since producers then move here.
pub(super) fn reserved_names(image: &Image) -> Option<Pattern> {
    let link = image.link()?;
    let has_promoted = image.unsorted_topics().any(|topic| image.link_of(topic).is_some() && !topic.is_mirror());
    if has_promoted { None } else { Pattern::new(&link.pattern).ok() }
}
