//! Passes the steps of adopted partitions, and the offsets of groups, to the checkers.

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_raft::{Configuration, RoleKind};
use millrace_replica::PartitionView;
use millrace_types::{LeaderEpoch, Offset, TopicPartition};

use crate::coverage::Case;
use crate::ledger::{self, Batch, Kind};
use crate::observed::Part;
use crate::options::TABLE;
use crate::world::{World, carry};

/// A replica after its last step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Seen {
    led: Option<LeaderEpoch>,
    start: Offset,
    high_watermark: Offset,
    end: Offset,
    /// The cut of its configuration, which a later leader may lack.
    proposed: Option<Offset>,
    /// The cut that it shows to clients.
    cut: Option<Offset>,
}

impl World {
    /// Checks the replica `view` on machine `at`.
    pub(in crate::world) fn watch_adopted(&mut self, at: usize, view: &PartitionView) {
        let (Some(_), Some(process)) = (self.options.adopts(), self.brokers[at].process.as_deref()) else { return };
        let partition = view.partition;
        let log = &view.log;
        let Some(raft) = process.consensus(partition) else { return };
        let now = Seen {
            led: (raft.role() == RoleKind::Leader).then(|| raft.epoch()),
            start: log.log_start(),
            high_watermark: log.high_watermark(),
            end: log.log_end(),
            proposed: raft.configuration().cut,
            cut: view.cut(),
        };
        let before = self.adoption.seen.insert((process.number(), partition), now).unwrap_or_default();
        let image = self.newest.as_deref().filter(|_| now != before);
        let Some(topic) = image.and_then(|image| image.topic_by_id(partition.topic)) else { return };
        if &*topic.name == CONSUMER_OFFSETS {
            return self.watch_imports(view);
        }
        if topic.adopted.is_none() || carry::TOPICS.contains(&&*topic.name) {
            return;
        }
        let part = Part::new(&topic.name, partition.partition);
        let is_mirror = topic.is_mirror();
        if let Some(epoch) = now.led.filter(|_| now.led == before.led && now.end > before.end) {
            self.judge("cut", partition, self.check_held(partition, epoch, raft.configuration()));
        }
        self.trace.line(self.micros(), format_args!("mirror {part} on b{}: {now:?}", at + 1));
        if let Err(text) = self.follow_mirror(&part, view, now, is_mirror) {
            self.history.violated("mirrored", format!("{part}: {text}"));
        }
        match now.led {
            Some(_) if now.led != before.led => self.aim_at_configuration(at, partition),
            Some(_) if now.proposed != before.proposed => self.aim_at_cut(at, partition),
            Some(_) if now.cut != before.cut => self.aim_at_writes(at, partition),
            _ => {}
        }
        self.history.coverage.count(Case::AbandonedCut, before.proposed.is_some() && now.proposed != before.proposed);
    }

    /// Checks that a marker for `partition` is not meant for a mirror (rule E7). A refusal would hide the attempt.
    pub(in crate::world) fn watch_marker(&mut self, partition: TopicPartition) {
        let topic = self.newest.as_deref().and_then(|image| image.topic_by_id(partition.topic));
        if topic.is_some_and(|topic| topic.is_mirror()) {
            self.history.violated("mirrored", format!("{partition} is asked to end a transaction of the source"));
        }
    }

    /// Checks that no configuration with another cut can win an election after the leader of `epoch` has appended.
    fn check_held(&self, partition: TopicPartition, epoch: LeaderEpoch, own: &Configuration) -> Result<(), String> {
        // After a change of members, the majority that has settled the cut may be an earlier one.
        let keeps_members = self.options.cluster.moves_ms == 0 && self.gone.is_empty() && own.voters.len() > 1;
        let Some(ghost) = self.ghosts.get(&partition).filter(|_| keeps_members) else { return Ok(()) };
        let held = own.voters.iter().filter_map(|voter| ghost.held.get(&voter.key));
        let count = held.filter(|held| held.id.epoch > epoch || (held.id.epoch, held.cut) == (epoch, own.cut)).count();
        if count < own.majority() {
            return Err(format!("epoch {epoch} appends while {count} voters hold its cut {:?}", own.cut));
        }
        Ok(())
    }

    fn follow_mirror(&mut self, part: &Part, view: &PartitionView, now: Seen, is_mirror: bool) -> Result<(), String> {
        let moment = self.micros();
        let mirror = self.adoption.mirrors.entry(part.clone()).or_default();
        let Some(source) = self.adoption.source.ledger(part) else { return Ok(()) };
        let passed = now.proposed.filter(|cut| now.high_watermark > mirror.ledger.end.max(*cut));
        now.cut.or(passed).map_or(Ok(()), |cut| mirror.cut_at(cut))?;
        mirror.carried = self.newest.as_deref().and_then(|image| image.topic(&part.topic)?.settings.carried.clone());
        mirror.start_at(now.start, source, is_mirror)?;
        // A failed disk may hide the batches. The verdict waits until they are read.
        for batch in ledger::read(&view.log, mirror.ledger.end..now.high_watermark).unwrap_or_default() {
            let Batch { offsets, kind, producer, records, .. } = &batch;
            self.trace
                .line(moment, format_args!("ledger {part} {offsets:?} {kind:?} of {producer:?}, {}", records.len()));
            let case = match (mirror.cut.is_some_and(|cut| cut < offsets.end), kind) {
                (true, Kind::Marker(_)) => Case::AbortAtCut,
                (true, _) => Case::Produced,
                (false, Kind::Plain) if records.is_empty() => Case::Gap,
                (false, _) => Case::Copied,
            };
            self.history.coverage.count(case, true);
            let has_records = |one: &ledger::Entry| !one.batch.records.is_empty();
            if matches!(case, Case::Gap)
                && part.topic != TABLE
                && source.losses == 0
                && !mirror.ledger.entries.is_empty()
                && source.entries.range(offsets.clone()).any(|(_, entry)| has_records(entry))
            {
                self.history.coverage.count(Case::NotedGap, true);
                let adopted = self.newest.as_deref().and_then(|image| image.topic(&part.topic)?.adopted.as_deref());
                if !adopted.is_some_and(|adopted| adopted.has_gap(part.partition, &(offsets.start..offsets.start + 1)))
                {
                    return Err(format!("{offsets:?} were never copied, and the metadata do not say so"));
                }
            }
            mirror.commit(batch, source, part.topic == TABLE)?;
        }
        Ok(())
    }

    fn watch_imports(&mut self, view: &PartitionView) {
        let mut imports = std::mem::take(&mut self.adoption.imports);
        for batch in ledger::read(&view.log, imports.end..view.log.high_watermark()).unwrap_or_default() {
            imports.end = batch.offsets.end;
            for record in batch.records {
                let end_of = |part: &Part| self.adoption.mirrors.get(part).map_or(0, |mirror| mirror.ledger.end);
                match imports.store(record, end_of, |part| !self.may_stop(part)) {
                    Ok(is_import) => self.history.coverage.count(Case::Import, is_import),
                    Err(text) => self.history.violated("imported", text),
                }
            }
        }
        self.adoption.imports = imports;
    }
}
