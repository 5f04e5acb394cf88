//! Advances a run through its phases, and runs the final checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_types::Offset;

use super::{Phase, World};
use crate::broker::{Happening, Process};
use crate::invariant::{FinalLog, answered, metadata};
use crate::ledger::{self, Batch, Record};
use crate::observed::Part;
use crate::workload::decode;

/// How often to check whether the current phase is over, in microseconds.
const PHASE_POLL: u64 = 20_000;

impl World {
    /// Advances to the next phase if the current one is over, and restarts brokers after disk failures.
    pub(super) fn look(&mut self) {
        // A source serves until the cluster that adopts it has its verdict.
        if self.phase == Phase::Healing && self.options.adoption.is_some_and(|own| own.is_source) {
            return;
        }
        self.check_jobs();
        let late = self.micros() > self.deadline && self.phase != Phase::Safety;
        let is_over = match self.phase {
            Phase::Setup => self.founded(),
            Phase::Healing | Phase::Comparison => self.settled(),
            Phase::Safety | Phase::Done => false,
        };
        match self.phase {
            Phase::Setup if is_over => self.begin_safety(),
            Phase::Healing if is_over => {
                self.phase = Phase::Comparison;
                self.trace.line(self.micros(), format_args!("healed"));
                self.check_set_aside();
                self.seat_readers();
                self.probe_decisions();
            }
            Phase::Comparison if is_over => self.verdict(),
            _ => {}
        }
        self.restart_after_late_errors();
        self.restore_segments();
        self.give_up_gaps();
        self.check_leaders();
        self.check_transactions();
        self.read_disk_space();
        self.care();
        self.note_absent();
        self.check_membership();
        if late && self.phase != Phase::Done {
            let missing = self.missing().unwrap_or_else(|| "the broker is not ready".to_owned());
            self.history.violated("liveness", format!("the cluster did not recover in time: {missing}"));
        }
        if self.micros() % 10_000_000 < PHASE_POLL && self.phase != Phase::Safety {
            let missing = self.missing();
            self.trace.line(self.micros(), format_args!("missing {missing:?}"));
        }
        // Act as the operator: after a failed disk operation, only a restart makes the broker work again.
        for at in 0..self.brokers.len() {
            self.start_as_restored(at);
            let needs_restart = self.brokers[at].process.as_deref().is_some_and(Process::needs_restart);
            let is_left_alone = self.degraded.present.is_some();
            if needs_restart && !is_left_alone && !self.has_only_corruption(at) && self.fault_rng.chance(10) {
                self.crash(at, false);
            }
        }
        if self.phase != Phase::Done {
            self.after(self.options.jobs.map_or(PHASE_POLL, |own| 20 * own.unit_ms), Happening::Look);
        }
    }

    /// Whether all failures on this broker come from injected corruption, which a restart cannot fix.
    fn has_only_corruption(&self, at: usize) -> bool {
        let Some(process) = &self.brokers[at].process else { return true };
        let healthy = |view: &&Arc<PartitionView>| view.readable_end() == i64::MAX;
        let failed: Vec<_> = process.views().filter(|view| !healthy(view)).map(|view| view.partition).collect();
        let corrupted =
            |part: Option<Part>| part.and_then(|part| self.history.parts.get(&part)).is_some_and(|known| known.corrupt);
        !failed.is_empty()
            && failed.into_iter().all(|partition| corrupted(self.part(at, partition)))
            && !process.is_closed()
    }

    fn founded(&self) -> bool {
        let topics = &self.options.topics;
        let has = |image: &Image| {
            topics.iter().all(|topic| image.topic(topic.name).is_some())
                && self.admits_workers(image)
                && self.knows_share_group(image)
        };
        let ready = self.members().all(|machine| {
            machine.is_ready() && machine.process.as_deref().is_some_and(|process| has(&process.image()))
        });
        let is_created = self.history.churned.len() >= topics.len() || self.options.adopts().is_some();
        ready && is_created && !self.is_founding_disturbed()
    }

    /// Returns the read view of the newest leader of each partition of the permanent topics.
    pub(super) fn leaders(&self) -> BTreeMap<Part, Arc<PartitionView>> {
        let mut leaders: BTreeMap<Part, Arc<PartitionView>> = BTreeMap::new();
        for (at, machine) in self.brokers.iter().enumerate() {
            for view in machine.process.as_deref().into_iter().flat_map(Process::views) {
                let (Some(part), Some(epoch)) = (self.part(at, view.partition), view.leader_epoch()) else { continue };
                if leaders.get(&part).and_then(|known| known.leader_epoch()).is_none_or(|known| known < epoch) {
                    leaders.insert(part, Arc::clone(view));
                }
            }
        }
        leaders
    }

    /// The high watermarks of the permanent topics.
    fn ends(&self) -> BTreeMap<Part, Offset> {
        let is_intact = |part: &Part| self.history.parts.get(part).is_some_and(|known| !known.corrupt);
        let leaders = self.leaders().into_iter().filter(|(part, _)| is_intact(part));
        leaders.map(|(part, view)| (part, view.log.high_watermark())).collect()
    }

    fn missing(&mut self) -> Option<String> {
        if let Some(name) = self.tasks.unfinished() {
            return Some(format!("{name} has not finished"));
        }
        if let Some(unsettled) = self.unsettled_membership().or_else(|| self.unfinished_adoption()) {
            return Some(unsettled);
        }
        let mut ends = self.ends();
        match self.recreated_ends() {
            Ok(recreated) => ends.extend(recreated),
            Err(missing) => return Some(missing),
        }
        let missing =
            self.seats.iter_mut().filter_map(|seat| seat.client.as_mut()).find_map(|client| client.missing(&ends));
        let unready = || {
            let unready = self.members().find(|machine| !machine.is_ready())?;
            Some(format!("broker {} is not ready", unready.broker))
        };
        let missing =
            missing.or_else(unready).or_else(|| if self.options.copies() > 1 { self.lagging_replicas() } else { None });
        let missing = missing.or_else(|| self.unfinished_transactions()).or_else(|| self.unfinished_deliveries(&ends));
        let missing =
            missing.or_else(|| self.unrepaired()).or_else(|| self.membership_mismatch()).or_else(|| self.leaderless());
        let missing = missing.or_else(|| self.unfinished_tiering()).or_else(|| self.unexpired_lease());
        missing.or_else(|| self.unreturned_leadership())
    }

    /// Describes an intact partition that has no leader, for example during a leadership transfer.
    fn leaderless(&self) -> Option<String> {
        let leaders = self.leaders();
        let mut intact = self.history.parts.iter().filter(|(_, known)| !known.corrupt).map(|(part, _)| part);
        intact.find(|part| !leaders.contains_key(*part)).map(|part| format!("{part} has no leader"))
    }

    /// The process of the first member, if it runs.
    pub(super) fn first_process(&self) -> Option<&Process> {
        self.members().next()?.process.as_deref()
    }

    /// Whether all running brokers have applied the same metadata.
    fn agrees(&self) -> bool {
        let mut images = self.brokers.iter().filter_map(|machine| Some(machine.process.as_deref()?.image()));
        let Some(first) = images.next() else { return true };
        images.all(|image| (image.epoch(), image.hash()) == (first.epoch(), first.hash()))
    }

    fn settled(&mut self) -> bool {
        self.members().all(super::machine::Machine::is_ready) && self.agrees() && self.missing().is_none()
    }

    fn verdict(&mut self) {
        self.phase = Phase::Done;
        let Some(process) = self.first_process() else { return };
        let mut logs = BTreeMap::new();
        let mut found = Vec::new();
        // The topics with compaction or transactions have checkers of their own.
        let plain = self.options.plain_topics();
        let is_plain = |part: &Part| plain.iter().any(|topic| topic.name == part.topic);
        for (part, view) in self.leaders() {
            if !is_plain(&part) || self.history.parts.get(&part).is_some_and(|known| known.corrupt) {
                continue;
            }
            match self.read_all(&view) {
                Ok(log) => drop(logs.insert(part, log)),
                Err(why) => found.push(format!("{part}: {why}")),
            }
        }
        let image = process.image();
        for part in self.history.parts.iter().filter(|(_, known)| !known.corrupt).map(|(part, _)| part) {
            if is_plain(part) && !logs.contains_key(part) {
                found.push(format!("{part} is missing"));
            }
        }
        for why in found {
            self.history.violated("final log", why);
        }
        let names: Vec<String> = self.history.churned.keys().cloned().collect();
        for name in names {
            let result = metadata::check(self.history.churned.get(&name), &name, image.topic(&name).is_some());
            self.history.check(result);
        }
        self.history.check_final(&logs);
        self.check_deliveries(&logs);
        self.check_recreated();
        self.check_ledgers();
        self.check_adoption();
        self.history.check(answered::check_values(&self.history.keys.log, &self.history.keys.refused));
    }

    /// Reads a log to its high watermark, from both tiers.
    pub(super) fn read_all(&self, view: &PartitionView) -> Result<FinalLog, String> {
        read_from(view, view.log.log_start(), self.remote_batches(view))
    }
}

/// Reads a log from `start` to its high watermark. It begins with the batches `remote`.
pub(super) fn read_from(view: &PartitionView, start: Offset, remote: Vec<Batch>) -> Result<FinalLog, String> {
    let end = view.log.high_watermark();
    let local = remote.last().map_or(start, |last| last.offsets.end);
    let batches = ledger::read(&view.log, local..end).map_err(|why| why.to_string())?;
    let mut records = BTreeMap::new();
    for Record { offset, value, .. } in remote.into_iter().chain(batches).flat_map(|batch| batch.records) {
        let value = value.as_deref().and_then(decode).ok_or_else(|| format!("corrupt bytes at {offset}"))?;
        if (start..end).contains(&offset) {
            records.insert(offset, value);
        }
    }
    Ok(FinalLog { start, end, records })
}
