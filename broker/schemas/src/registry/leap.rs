//! Lets the ids leap over those that the log may have lost (`docs/internals/registry.md`, "Lost ids").

use millrace_types::{LeaderEpoch, SKIPPED_EPOCHS, SchemaIdRanges, generation_of};
use serde_json::Value;

use super::delete;
use super::model::{Id, SchemaKey};
use super::view::{Plan, View};

const RANGE: Id = SchemaIdRanges::SIZE;

/// The least leap after skipped epochs within one generation.
const SHORT_LEAP: Id = RANGE / 10;

/// The ids that each further skipped epoch adds to it. The sum stays well below the leap of a generation.
const IDS_PER_EPOCH: Id = 800;

impl View {
    /// Adds the ranges of this registry's ids to those that are `recorded`. All of them count as lost if the leader of
    /// `epoch` may lack the end of the log.
    #[must_use]
    pub fn id_ranges(&self, mut recorded: SchemaIdRanges, epoch: Option<LeaderEpoch>) -> SchemaIdRanges {
        let next = |id: &Id| self.catalog.first_id_from((id / RANGE + 1).checked_mul(RANGE)?);
        recorded.used.extend(std::iter::successors(self.catalog.first_id_from(1), next).map(SchemaIdRanges::range_of));
        if self.least_leap(epoch) > 0 {
            recorded.lose_all();
        }
        recorded
    }

    /// Plans the leap that must precede any change by the leader of `epoch`, if one is due. `ranges` is the result of
    /// [`Self::id_ranges`].
    #[must_use]
    pub fn plan_leap(&self, ranges: &SchemaIdRanges, epoch: Option<LeaderEpoch>) -> Option<Plan> {
        let (highest, least) = (self.catalog.highest_id(), self.least_leap(epoch));
        let range_after = |id: Id| id.checked_add(1).map(SchemaIdRanges::range_of);
        // A lost range does not count towards the leap, so leaps of different lengths end in different ranges.
        let land = |leap: Id| {
            let mut lost = ranges.lost.range(range_after(highest.checked_add(leap.min(RANGE))?)?..);
            let pass = |id: Id, lost: &u16| id.checked_add(if *lost <= range_after(id)? { RANGE } else { 0 });
            lost.try_fold(highest.checked_add(leap)?, pass)
        };
        // Without a free range, the registry refuses new schemas rather than repeat an id.
        let id = land(least).or_else(|| land(least.min(SHORT_LEAP))).unwrap_or(Id::MAX);
        (id > highest).then(|| Plan {
            records: vec![delete::retirement(&self.catalog, &SchemaKey::of("", id), 0)],
            at: self.position.offset,
            answer: Value::Null,
            growth: None,
        })
    }

    /// A restore, a forced recovery or a repair skips many epochs, and may have lost the newest schemas. The leap depends
    /// on the skip, so two restores of one copy give different ids although neither knows of the other's.
    fn least_leap(&self, epoch: Option<LeaderEpoch>) -> Id {
        let (last, epoch) = (self.position.epoch, epoch.unwrap_or(0));
        let skipped = i64::from(epoch) - i64::from(last);
        match generation_of(epoch).saturating_sub(generation_of(last)) {
            _ if skipped < SKIPPED_EPOCHS => 0,
            0 => SHORT_LEAP + Id::try_from(skipped % SKIPPED_EPOCHS).unwrap_or(0) * IDS_PER_EPOCH,
            generations => Id::try_from(generations).unwrap_or(Id::MAX).saturating_mul(RANGE),
        }
    }
}
