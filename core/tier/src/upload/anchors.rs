//! Decides which manifests stay for restore points (rule B20).
//!
//! A leader keeps the anchors of published restore points. An anchor that no listed point names is *unpublished*, but
//! may still be needed: several brokers may take points at once, and another broker's point may be under way or missing
//! from a listing. So a broker publishes only anchors that were made at its own request. It has the leader release only
//! these unpublished anchors:
//!
//! - its own, except for the newest two;
//! - those of any broker that are older than the anchors of all points without a name, once three such points include
//!   the partition. Points with a name do not count, since they never expire.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, generation_of};

use super::line::CallSequence;
use crate::edit;
use crate::manifest::{Anchor, Manifest};
use crate::name::Name;
use crate::point::{Extent, ManifestRequest};

/// The most anchors of one taker that no point names. A put that seemed to fail may still publish one.
const UNPUBLISHED: usize = 2;

/// Whether compaction has removed records because of others that the point lacks.
#[mutation(AnchorLaterCompaction => false)]
pub(super) fn is_overtaken(want: &ManifestRequest, manifest: &Manifest) -> bool {
    manifest.compared > want.extent.stable.max(manifest.log_start)
}

/// Returns the anchor that serves `want`. One of an earlier leader may have records that this log has given up.
pub(super) fn find(want: &ManifestRequest, manifest: &Manifest, epoch: LeaderEpoch) -> Option<Anchor> {
    let Extent { start, end, .. } = want.extent;
    let is_current = |anchor: &Anchor| anchor.name.epoch == epoch && anchor.copied_at == manifest.copied_at;
    let covers = |anchor: &Anchor| anchor.log_start >= start && anchor.end >= end && anchor.needed <= want.needed;
    // Another taker may release its own anchors at any time, and those below the floor.
    let newest = want.published.iter().filter(|name| name.epoch <= epoch).max();
    let lasts = |anchor: &Anchor| is_own(want, anchor) && Some(&anchor.name) >= newest;
    manifest.anchors.iter().copied().rfind(|anchor| is_current(anchor) && covers(anchor) && lasts(anchor))
}

/// Only the taker knows whether it is about to publish an anchor.
#[mutation(ReleaseOthersAnchors => true)]
fn is_own(want: &ManifestRequest, anchor: &Anchor) -> bool {
    anchor.taker == want.taker
}

/// Returns the anchors that stay.
pub(super) fn retained(want: &ManifestRequest, manifest: &Manifest, epoch: LeaderEpoch) -> Vec<Anchor> {
    let oldest = want.floor.as_ref();
    let serving = find(want, manifest, epoch);
    let is_unpublished = |anchor: &&Anchor| Some(&anchor.name) > oldest && !want.published.contains(&anchor.name);
    let (own, others): (Vec<_>, Vec<_>) =
        manifest.anchors.iter().rev().filter(is_unpublished).partition(|anchor| is_own(want, anchor));
    let recent: Vec<_> = own.into_iter().take(UNPUBLISHED).chain(others).collect();
    // Until a restored cluster has points of its own, only those of the lost one can bring it back.
    let is_inherited = |anchor: &Anchor| oldest.is_none() && generation_of(anchor.name.epoch) < generation_of(epoch);
    let stays = |anchor: &Anchor| {
        want.published.contains(&anchor.name)
            || serving == Some(*anchor)
            || recent.contains(&anchor)
            || is_inherited(anchor)
    };
    manifest.anchors.iter().copied().filter(stays).collect()
}

/// Returns the anchor for `manifest`, which gets `name`. Returns `None` while it waits for a page.
///
/// The objects of a compacted copy are replaced although nobody has deleted their records, so all of them stay.
pub(super) fn new(
    want: &ManifestRequest,
    manifest: &Manifest,
    name: Name,
    is_compacted: bool,
    line: &mut CallSequence,
) -> Option<Anchor> {
    let needed = want.needed;
    let log_start = manifest.log_start;
    let copied_at = manifest.copied_at;
    let first = edit::first_above(manifest, if is_compacted { 0 } else { needed }, &mut |page| line.page(page));
    // A page that cannot be read stops no upload.
    let first = first.or_else(|| line.is_paused().then(|| Some(Name::default())))?;
    Some(Anchor { name, first, needed, log_start, end: manifest.end(), copied_at, taker: want.taker })
}

#[cfg(test)]
mod tests {
    use millrace_types::BrokerId;

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    fn want(published: Vec<Name>) -> ManifestRequest {
        let extent =
            Extent { broker: BrokerId(1), epoch: 1, start: 0, stable: 10, end: 12, last_epoch: Some(1), tiered: 0 };
        ManifestRequest {
            extent,
            needed: 0,
            floor: published.first().copied(),
            published,
            taker: BrokerId(1),
            check: 0,
        }
    }

    /// Such a copy lacks a key's value at the point if a later record has replaced it.
    #[test]
    fn a_copy_that_was_compacted_with_later_records_serves_no_point() {
        let overtaken = |compared| is_overtaken(&want(Vec::new()), &Manifest { compared, ..Manifest::default() });
        assert_eq!([10, 11].map(overtaken), [false, true]);
    }

    #[test]
    fn the_anchor_of_another_taker_stays_until_all_points_are_newer() {
        let name = |counter| Name { epoch: 1, counter };
        let anchor = |(counter, taker)| Anchor {
            name: name(counter),
            first: None,
            needed: 0,
            log_start: 0,
            end: 0,
            copied_at: 0,
            taker: BrokerId(taker),
        };
        let anchors = [(1, 2), (2, 1), (3, 1), (4, 1)].map(anchor).to_vec();
        let manifest = Manifest { anchors, ..Manifest::default() };
        let counters = |published| -> Vec<_> {
            retained(&want(published), &manifest, 1).iter().map(|anchor| anchor.name.counter).collect()
        };
        assert_eq!(counters(Vec::new()), [1, 3, 4]);
        assert_eq!(counters(vec![name(2)]), [2, 3, 4]);
    }

    #[test]
    fn the_mutations_are_noticed() {
        assert_noticed(
            "upload/anchors.rs",
            &[
                (Mutation::AnchorLaterCompaction, a_copy_that_was_compacted_with_later_records_serves_no_point),
                (Mutation::ReleaseOthersAnchors, the_anchor_of_another_taker_stays_until_all_points_are_newer),
            ],
        );
    }
}
