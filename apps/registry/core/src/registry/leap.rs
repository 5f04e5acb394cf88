//! Lets the ids leap over those that the log may have lost.
//!
//! `_schemas` can lose schemas. Records in other topics still carry their ids, and would be decoded wrongly if the
//! registry chose those ids again. So the ids *leap*: before its next change, the leader retires a higher id, and new
//! ids follow that one.
//!
//! A leap passes over the lost ranges, and then over a million ids or more. Metadata from an old copy lacks the newest
//! ranges, so the length must also avoid ids that nobody knows. It is a million for each generation that the leader has
//! skipped, and at least one million, plus a random number below 900,000. Without that number, two restores of one copy
//! would continue at the same id.
//!
//! The registry also leaps after 1,024 elections without any change of the registry, which it cannot tell from a loss.

use millrace_types::{LeaderEpoch, SKIPPED_EPOCHS, SchemaIdRanges, generation_of};
use serde_json::Value;

use super::delete;
use super::model::{Id, SchemaKey};
use super::view::{Plan, View};

const RANGE: Id = SchemaIdRanges::SIZE;

/// The bound of the random part of a leap. Leaps over different numbers of ranges stay a tenth of a range apart.
const SPREAD: u64 = 900_000;

impl View {
    /// Adds the ranges of this registry's ids to those that are `recorded`. All of them count as lost if the leader of
    /// `epoch` may lack the end of the log.
    #[must_use]
    pub fn id_ranges(&self, mut recorded: SchemaIdRanges, epoch: Option<LeaderEpoch>) -> SchemaIdRanges {
        let next = |id: &Id| self.catalog.first_id_from((id / RANGE + 1).checked_mul(RANGE)?);
        recorded.used.extend(std::iter::successors(self.catalog.first_id_from(1), next).map(SchemaIdRanges::range_of));
        if epoch.and_then(|epoch| self.skipped_generations(epoch)).is_some() {
            recorded.lose_all();
        }
        recorded
    }

    /// Plans the leap that must precede any change by the leader of `epoch`, if one is due. `ranges` is the result of
    /// [`Self::id_ranges`].
    ///
    /// Metadata from an old copy lacks the newest ranges. The `random` part of the leap makes it unlikely to end at the
    /// ids in them, or where another restore of that copy has ended.
    #[must_use]
    pub fn plan_leap(&self, ranges: &SchemaIdRanges, epoch: LeaderEpoch, random: u64) -> Option<Plan> {
        let highest = self.catalog.highest_id();
        let range_after = |id: Id| id.checked_add(1).map(SchemaIdRanges::range_of);
        let is_next_lost = ranges.lost.contains(&range_after(highest)?);
        let count = self.skipped_generations(epoch).or_else(|| is_next_lost.then_some(0))?.max(1);
        // A lost range does not count towards the leap, so two generations end at different ids.
        let land = |count: u32| {
            let length = u64::from(count) * u64::from(RANGE.unsigned_abs()) + random % SPREAD;
            let pass = |id: Id, lost: &u16| id.checked_add(if *lost <= range_after(id)? { RANGE } else { 0 });
            let mut ahead = ranges.lost.range(SchemaIdRanges::range_of(highest) + 1..);
            ahead.try_fold(highest.checked_add(length.try_into().ok()?)?, pass)
        };
        // Without a free range, the registry refuses new schemas rather than repeat an id.
        let id = land(count).or_else(|| land(1)).unwrap_or(Id::MAX);
        Some(Plan {
            records: vec![delete::retirement(&self.catalog, &SchemaKey::of("", id), 0)],
            at: self.position.offset,
            answer: Value::Null,
            growth: None,
        })
    }

    /// The generations between the last record and `epoch`, if many epochs lie between them. A restore, a forced recovery
    /// and a repair skip that many, and may have lost the newest schemas.
    fn skipped_generations(&self, epoch: LeaderEpoch) -> Option<u32> {
        let last = self.position.epoch;
        let has_skipped = i64::from(epoch) - i64::from(last) >= SKIPPED_EPOCHS;
        has_skipped.then(|| generation_of(epoch).saturating_sub(generation_of(last)))
    }
}
