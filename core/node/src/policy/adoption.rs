//! The rules for adopted topics (adoption E4, E7).
//!
//! A promotion gives each partition a *cut*: the offset at which the source's records end, and this cluster's begin.
//! The cut can reach a replica before the promotion reaches its broker's metadata.

use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_replica::PartitionView;
use millrace_types::{ErrorCode, Offset};

use super::Writable;

/// Whether the metadata refuse a write with `code` only because the topic is a mirror. The leader may know a cut.
pub(super) fn is_left_to_leader(topic: &Topic, code: ErrorCode) -> bool {
    code == ErrorCode::PolicyViolation && topic.is_mirror()
}

/// Clients may write from the cut on, until the topic returns to its source.
pub(super) fn writable(image: &Image, topic: &Topic, view: &PartitionView) -> Writable {
    if is_read_only(topic, view) {
        return Writable::NotYet(image.mirror_refusal(topic).into());
    }
    match image.return_refusal(topic) {
        Some(refusal) => Writable::No(refusal.into()),
        None => Writable::Yes,
    }
}

/// Whether the partition has its cut, and the topic refuses deletions for no other reason than being a mirror.
pub(super) fn is_deletable_on_leader(image: &Image, topic: &Topic, view: &PartitionView) -> bool {
    let is_promoted = topic.is_mirror() && view.has_cut();
    is_promoted && topic.settings.allows_trimming() && image.defaults().rules.check_deletion(&topic.name).is_ok()
}

/// Returns the end of the source's epochs. The log would end them at its start, and a consumer that has moved here
/// would begin anew.
///
/// Fails if the partition may have a cut that this replica does not know.
#[mutation(ForeignEpochEndsAtStart => Ok(None))]
pub(super) fn foreign_end(topic: &Topic, view: &PartitionView) -> Result<Option<Offset>, ErrorCode> {
    match view.cut() {
        Some(cut) => Ok(Some(cut)),
        None if is_read_only(topic, view) => Ok(Some(Offset::MAX)),
        None => Err(ErrorCode::NotLeaderOrFollower),
    }
}

/// Whether the replica may still get records of the source.
pub(super) fn follows_source(view: &PartitionView) -> bool {
    view.cut().is_none()
}

/// Whether the partition's transactions are those of the source (rule E7).
#[mutation(AbortMirroredTransaction => false)]
pub(super) fn is_coordinated_by_source(view: &PartitionView) -> bool {
    follows_source(view)
}

/// An adopted topic has a generation too (rule E4), but no restore. A mirror gets its records from the source.
pub(super) fn begins_empty(topic: &Topic, is_alone: bool) -> bool {
    topic.is_mirror() || !is_alone
}

/// Whether only the source writes to the partition.
fn is_read_only(topic: &Topic, view: &PartitionView) -> bool {
    topic.is_mirror() && !view.has_cut()
}
