//! Checks the store after each of its changes, and the tiers of a replica after each of its steps.

use std::ops::Range;

use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_tier::{Name, PartitionPath, TieringProblem};
use millrace_types::{Offset, Tiered, TopicPartition};

use super::{StoreState, Tiering};
use crate::coverage::{Case, Coverage};
use crate::invariant::stored::{self, Stored};
use crate::invariant::{retained, tail};
use crate::ledger;
use crate::observed::Part;
use crate::options::TABLE;
use crate::world::World;

/// A replica after its last step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen {
    /// The log start offset, the local start offset, and the log end offset.
    offsets: [Offset; 3],
    tiered: Tiered,
    /// The local start offset with which the replica's producers and epochs were last checked.
    checked: Offset,
}

impl Tiering {
    /// Accepts that `partition` has lost its committed records from `end` on.
    pub(in crate::world) fn lose(
        &mut self,
        partition: TopicPartition,
        end: Offset,
        is_forced: bool,
        coverage: &mut Coverage,
    ) {
        for (_, store_state) in self.store_states.iter_mut().filter(|((own, _), _)| *own == partition) {
            let is_cut = store_state.stored.manifest.end() > end;
            let stored = &mut store_state.stored;
            if store_state.part.topic == TABLE && (is_cut || is_forced) {
                // A compacted copy may lack values because of the lost records, so the leader may drop all of it.
                stored.outdated = end;
                stored.tiered = 0;
            } else if is_cut {
                stored.tiered = stored.tiered.min(end);
            }
            coverage.count(Case::Cut, is_cut && store_state.gone_since.is_none());
        }
    }

    /// The offset below which `partition` has given up records together with a folder (tiered storage B15).
    pub(in crate::world) fn given_up(&self, partition: TopicPartition) -> Offset {
        let gone = self
            .store_states
            .iter()
            .filter(|((own, _), store_state)| *own == partition && store_state.gone_since.is_some());
        gone.map(|(_, store_state)| store_state.local_start).max().unwrap_or(0)
    }
}

impl World {
    /// Follows the folders in the newest metadata.
    pub(in crate::world) fn watch_folders(&mut self, image: &Image) {
        let now = self.micros();
        let own = &mut self.tiering;
        for ((partition, folder), store_state) in
            own.store_states.iter_mut().filter(|(_, store_state)| store_state.gone_since.is_none())
        {
            let tier = image.topic_by_id(partition.topic).and_then(|topic| topic.settings.tier.as_ref());
            if tier.is_none_or(|tier| tier.folder != *folder) {
                store_state.gone_since = Some(now);
                self.trace.line(now, format_args!("tier {} gives up {}", store_state.part, store_state.place.folder()));
                let has_objects = stored::paths(&own.store, store_state.place.folder()).next().is_some();
                self.history.coverage.count(Case::Purge, has_objects);
            }
        }
        for (topic, tier) in image.topics().filter_map(|topic| Some((topic, topic.settings.tier.as_ref()?))) {
            for number in 0..topic.partition_count() {
                let place = PartitionPath::new(&tier.path, number);
                let part = Part::new(&topic.name, number);
                if own
                    .store_states
                    .values()
                    .any(|store_state| store_state.place == place && store_state.gone_since.is_some())
                {
                    self.history.violated("stored", format!("{part} uses {}, which it has given up", tier.path));
                }
                let store_state =
                    StoreState { place, part, stored: Stored::default(), local_start: 0, gone_since: None };
                own.store_states.entry((TopicPartition::new(topic.id, number), tier.folder)).or_insert(store_state);
            }
        }
    }

    /// Checks the store after the object at `path` was put or deleted.
    pub(super) fn watch_store(&mut self, path: &str) -> Result<(), String> {
        let now = self.micros();
        let own = &mut self.tiering;
        let coverage = &mut self.history.coverage;
        let Some(store_state) = own.owner(path).and_then(|key| own.store_states.get_mut(&key)) else { return Ok(()) };
        let StoreState { place, part, stored, gone_since, .. } = store_state;
        let Some(bytes) = own.store.objects.get(path) else {
            let is_needed = gone_since.is_none() && stored.listed.contains(path);
            return if is_needed { Err(format!("manifest {} names it", stored.name)) } else { Ok(()) };
        };
        if own.written.insert(path.to_owned(), (bytes.clone(), now)).is_some_and(|(before, _)| before != *bytes) {
            return Err("the name has had other bytes".to_owned());
        }
        let name = Name::of(path).ok_or("the name is malformed")?;
        let is_manifest = path.starts_with(&place.manifests());
        if !own.written.contains_key(&place.manifest(Name { counter: 0, ..name })) {
            return Err("its leader has not claimed the partition".to_owned());
        }
        coverage.count(Case::Upload, !is_manifest);
        if !is_manifest || name.is_claim() || name <= stored.name || gone_since.is_some() {
            return Ok(());
        }
        let before = stored.name;
        let compared = stored.manifest.compared;
        stored.load(&own.store, place, name)?;
        let spans: Vec<_> = stored.entries.iter().map(|entry| entry.base..entry.end).collect();
        self.trace.line(now, format_args!("tier {part} manifest {name} from {}: {spans:?}", stored.manifest.log_start));
        coverage.count(Case::Page, stored.manifest.pages.last().is_some_and(|page| page.name > before));
        coverage.count(Case::Recopy, stored.manifest.compared > compared);
        let Some(ledger) = self.history.ledgers.get(part) else { return stored.check_covers(0) };
        // A leader from before a loss of committed records may still upload those.
        if name.epoch < ledger.valid_from {
            return Ok(());
        }
        stored.check_covers(ledger.start)?;
        stored.check_contents(ledger, part.topic == TABLE)
    }

    /// Checks the tiers of the replica `view` on machine `at`.
    pub(in crate::world) fn watch_tiers(&mut self, at: usize, view: &PartitionView) {
        let now = self.micros();
        let partition = view.partition;
        let log = &view.log;
        let Some(process) = self.brokers[at].process.as_deref().filter(|_| self.options.checks_tiers()) else {
            return;
        };
        let own = &mut self.tiering;
        let coverage = &mut self.history.coverage;
        let who = process.broker();
        if view.tier_status().is_some_and(|status| matches!(status.problem, Some(TieringProblem::Fenced(_)))) {
            coverage.count(Case::Fenced, own.fenced.insert((partition, view.epoch())));
        }
        let offsets @ [start, local, end] = [log.log_start(), log.local_start(), log.log_end()];
        let tiered = log.tiered();
        let first = Seen { offsets, tiered: Tiered::default(), checked: 0 };
        let seen = own.seen.entry((process.number(), partition)).or_insert(first);
        let before = std::mem::replace(seen, Seen { offsets, tiered, ..*seen });
        if (&before.offsets[..2], before.tiered) != (&offsets[..2], tiered) {
            self.trace.line(now, format_args!("b{who} tier {partition} has {offsets:?}, {tiered:?}"));
            let case = if local > before.offsets[2] { Case::TailStart } else { Case::Eviction };
            coverage.count(case, local > start.max(before.offsets[1]));
        }
        let Some(raft) = process.consensus(partition) else { return };
        let status = raft.status();
        let compared = raft.compacted().compared;
        let ledger = self.names.get(&partition).and_then(|part| self.history.ledgers.get(part));
        // A replica whose log has not reached the epoch of a loss may still count the lost records.
        let is_valid = !status.is_busy && ledger.is_none_or(|ledger| status.position.epoch >= ledger.valid_from);
        let mut found = Vec::new();
        // A leader with stale metadata finds a purged folder empty, and takes the tiered offset back (rule B7).
        let is_gone = own
            .store_states
            .get(&(partition, tiered.folder))
            .is_some_and(|store_state| store_state.gone_since.is_some());
        let is_purged = is_gone && tiered.offset == 0;
        if is_valid && !is_purged && local > ledger.map_or(start, |ledger| ledger.start).max(start).max(tiered.offset) {
            found.push(("stored", Err(format!("its disk begins at {local}, but it has {tiered:?}"))));
        }
        if let Some(store_state) = own.store_states.get_mut(&(partition, tiered.folder)) {
            store_state.local_start = store_state.local_start.max(local);
            if store_state.gone_since.is_none() && tiered.offset > local {
                found.push(("stored", store_state.stored.check_confirmed(status.epoch, tiered.offset)));
            }
            if is_valid
                && store_state.gone_since.is_none()
                && tiered.offset > store_state.stored.tiered.max(store_state.stored.outdated)
            {
                store_state.stored.tiered = tiered.offset;
                found.push(("stored", store_state.stored.check_covers(ledger.map_or(0, |ledger| ledger.start))));
                found.extend(ledger.map(|ledger| ("stored", store_state.stored.check_tiered(ledger))));
            }
            let was_always_tiered = self.options.tiered.is_some_and(|own| !own.toggles);
            let uploaded = ledger
                .filter(|ledger| was_always_tiered && ledger.losses == 0 && !self.options.rebuilds_states())
                .map(|ledger| ledger.start.max(store_state.stored.tiered).max(store_state.stored.outdated));
            if let Some(uploaded) = uploaded.filter(|uploaded| compared > *uploaded) {
                found.push(("stored", Err(format!("it compacts below {compared}, but only {uploaded} is tiered"))));
            }
        }
        let is_committed = is_valid && log.high_watermark() == end && view.readable_end() == Offset::MAX;
        if let Some(ledger) =
            ledger.filter(|ledger| is_committed && end <= ledger.end && local > start.max(ledger.start))
            && std::mem::replace(&mut seen.checked, local) != local
        {
            let forgotten = |at| ledger.entries.get(&at).filter(|_| at < local && self.options.rebuilds_states());
            let epoch_at = |at| log.epoch_at(at).or_else(|| Some(forgotten(at)?.batch.epoch));
            found.push(("tail", tail::check(ledger, end, &process.producers(partition), epoch_at)));
        }
        for (invariant, result) in found {
            self.judge(invariant, partition, result.map_err(|text| format!("on {who}: {text}")));
        }
    }

    /// Records the size and the time by which the replica `view` of `part` on machine `at` could apply retention.
    pub(in crate::world) fn measure(&mut self, at: usize, part: &Part, view: &PartitionView) {
        let (Some(_), Some(ledger)) = (self.retention_of(part), self.history.ledgers.get(part)) else { return };
        let wall = self.brokers[at].clock.now(self.micros()).wall;
        let most = self.tiering.retained.entry(view.partition).or_default();
        // The log of a deposed leader can differ from the ledger above its own high watermark.
        let committed = view.log.high_watermark().min(ledger.end);
        let open = ledger::read(&view.log, committed..view.log.log_end()).unwrap_or_default();
        let bytes = retained::bytes_below(ledger, committed) + open.iter().map(|batch| batch.size).sum::<u64>();
        most.bytes = most.bytes.max(bytes);
        most.wall = most.wall.max(wall);
    }

    /// Checks that the retention limit of `part` allows the deletion of the offsets `deleted`.
    pub(in crate::world) fn check_expired(&mut self, part: &Part, partition: TopicPartition, deleted: Range<Offset>) {
        let Some((key, limit)) = self.retention_of(part).filter(|_| !deleted.is_empty()) else { return };
        self.history.coverage.count(Case::Expiry, true);
        let mut most = self.tiering.retained.get(&partition).copied().unwrap_or_default();
        let store_states = self.tiering.store_states.iter().filter(|((own, _), _)| *own == partition);
        most.bytes += store_states.map(|(_, store_state)| store_state.stored.cut_bytes(deleted.end)).sum::<u64>();
        let result = most.check(&self.history.ledgers[part], key, limit, deleted);
        self.judge("retained", partition, result);
    }

    /// The retention limit of a tiered topic without compaction. The ledger does not tell the size of a compacted log.
    fn retention_of(&self, part: &Part) -> Option<(&'static str, u64)> {
        let is_checked = self.options.tiered.is_some() && part.topic != TABLE;
        self.options.topics.iter().find(|topic| is_checked && topic.name == part.topic)?.retention
    }
}
