//! Liveness L8: after the faults, uploads and local deletions catch up, purges end, and only listed names stay.
//!
//! The store then has only the greatest manifests, the objects that they name, and claims. A purge lists its folder
//! twice, and may leave an object whose delayed upload arrives after the second listing.

use millrace_replica::PartitionView;
use millrace_tier::Name;
use millrace_types::{TierSettings, Tiered};

use super::StoreState;
use crate::invariant::stored;
use crate::ledger::Batch;
use crate::options::SWEEP_INTERVAL_MS;
use crate::world::World;

impl World {
    /// Describes work of tiered storage that is not done yet.
    pub(in crate::world) fn unfinished_tiering(&self) -> Option<String> {
        let image = self.options.tiered.and(self.newest.as_deref())?;
        let own = &self.tiering;
        if self.micros() <= own.late_until {
            return Some("a call is on its way to the store".to_owned());
        }
        if let Some(purge) = image.tiering().purges.iter().find(|(folder, _)| !self.is_pinned(folder)) {
            return Some(format!("{purge:?} has not ended"));
        }
        own.store_states.iter().find_map(|((partition, _), store_state)| {
            let mut paths = stored::paths(&own.store, store_state.place.folder());
            if let Some(since) = store_state.gone_since {
                // A purge cannot find a put that lands after its second listing. Clocks drift by up to 2 %.
                let left = paths.find(|path| own.written[*path].1 < since + 980 * SWEEP_INTERVAL_MS)?;
                return Some(format!("the purge has left {left}"));
            }
            let tier = image.topic_by_id(partition.topic)?.settings.tier.as_ref()?;
            // Without uploads, a compacted copy from before a recovery stays as it is (rule B17).
            let valid_from = self.history.ledgers.get(&store_state.part).map_or(0, |ledger| ledger.valid_from);
            if !tier.copies && store_state.stored.manifest.compared > 0 && store_state.stored.name.epoch < valid_from {
                return None;
            }
            let behind = self.brokers.iter().find_map(|machine| {
                let view = machine.process.as_deref()?.view(*partition)?;
                let what = self.lag(store_state, tier, view)?;
                let status = view.tier_status();
                Some(format!("{} ({partition}) on {}: {what}, {status:?}", store_state.part, machine.broker))
            });
            // The claims of the manifest's epoch and of later ones still fence earlier leaders.
            let fences = |name: Name| name.is_claim() && name.epoch >= store_state.stored.name.epoch;
            // A cut spares its names for some time, which a jump of a wall clock can stretch to minutes.
            let spared =
                store_state.stored.manifest.spared.filter(|_| self.options.faults.clock_ms > 0).map(|(name, _)| name);
            let stays =
                |name: Name| fences(name) || Some(name) <= spared || store_state.stored.manifest.is_unexplained(name);
            let is_orphan =
                |path: &&String| !store_state.stored.listed.contains(*path) && !Name::of(path).is_some_and(stays);
            behind.or_else(|| {
                Some(format!("manifest {} does not name {}", store_state.stored.name, paths.find(is_orphan)?))
            })
        })
    }

    fn lag(&self, store_state: &StoreState, tier: &TierSettings, view: &PartitionView) -> Option<String> {
        let start = view.log.log_start();
        let local = view.log.local_start();
        let end = view.log.log_end();
        let tiered = view.log.tiered();
        if tier.copies && start < end && tiered != (Tiered { folder: tier.folder, offset: end }) {
            return Some(format!("the log ends at {end}, but has {tiered:?}"));
        }
        view.leader_epoch()?;
        if let Some(first) = store_state.stored.entries.first().filter(|first| first.end <= start) {
            return Some(format!("the log begins at {start}, but the manifest has {first:?}"));
        }
        // A wall clock that has jumped back keeps segments young for minutes.
        let expires = (0..1_000).contains(&tier.local_retention_ms) && self.options.faults.clock_ms == 0;
        (expires && tier.copies && !tier.keeps_all_local && local < end).then(|| format!("{local}..{end} are local"))
    }

    /// The batches that the replica `view` has only in the store.
    pub(in crate::world) fn remote_batches(&self, view: &PartitionView) -> Vec<Batch> {
        let store_state = self.tiering.store_states.get(&(view.partition, view.log.tiered().folder));
        let batches =
            store_state.into_iter().flat_map(|store_state| store_state.stored.batches()).map(|(batch, _)| batch);
        batches.filter(|batch| batch.offsets.start < view.log.local_start()).cloned().collect()
    }
}
