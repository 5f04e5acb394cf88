//! Common code of the APIs of share groups (KIP-932).
//!
//! `ShareFetch` and `ShareAcknowledge` go to the leader of a partition, but the group's coordinator decides which
//! member gets which record. The leader offers it the batches that it has read, and delivers those that were acquired.
//!
//! - `session` checks the share session, and collects the partitions of a request.
//! - `part` is one such partition, and `offer` reads its log. `records` finds the batches in what was read.
//! - `apps` has what the applications add to this.
//! - `waiting` calls the coordinator until the request can be answered.
//! - `offsets` is shared by the three APIs about start offsets.

mod apps;
mod offer;
pub(super) mod offsets;
mod part;
mod records;
mod session;
mod waiting;

use millrace_coordinator::{Catalog, Refusal};
use millrace_metadata::membership::Feature;
use millrace_types::ErrorCode;

pub(super) use offer::Wanted;
pub(super) use part::Part;
pub(crate) use session::close_share_sessions;
pub(super) use session::{Named, Request};
pub(super) use waiting::{Outcome, serve};

use super::Context;
use crate::group::catalog::ImageCatalog;

/// How long a member of `group` holds a record.
pub(super) fn lock_duration_ms(cx: &Context<'_>, group: &str) -> i32 {
    let settings = ImageCatalog::new(cx.image()).share_settings(group, cx.settings.share_group);
    i32::try_from(settings.lock_duration.as_millis()).unwrap_or(i32::MAX)
}

/// Refuses share groups until the cluster's upgrade is finalized. A broker of the previous release could not answer
/// their calls, and would skip their records if it became the coordinator.
pub(super) fn check_supported(cx: &Context<'_>) -> Result<(), Refusal> {
    if cx.image().membership().supports(Feature::ShareGroups) {
        return Ok(());
    }
    let why = "Share groups need a finished upgrade of the cluster: run `millrace cluster finalize`.";
    Err(Refusal::new(ErrorCode::UnsupportedVersion, why))
}
