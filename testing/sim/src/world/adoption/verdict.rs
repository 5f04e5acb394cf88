//! The checks at the end of an adoption.
//!
//! L10: after the faults, each mirror is level or names why it has stopped, and each promoted partition takes writes.
//!
//! I54: after a checked promotion, the records and offsets that the source had before the check are here.

use millrace_metadata::Topic;
use millrace_metadata::adoption::{Promotion, Stop};
use millrace_mirror::promotion::Promoted;
use millrace_mirror::report::Report;
use millrace_types::TopicPartition;

use crate::coverage::Case;
use crate::invariant::{aborted, mirrored};
use crate::ledger;
use crate::observed::Part;
use crate::options::{LONG_RETENTION_MS, TABLE};
use crate::queue::Micros;
use crate::world::{World, carry};

impl World {
    fn forgets(&self, part: &Part) -> bool {
        part.topic == TABLE && self.options.adoption.is_some_and(|own| own.delete_retention_ms < LONG_RETENTION_MS)
    }

    /// Whether the source has given `part` a cause to stop, or may do so by compaction.
    pub(super) fn may_stop(&self, part: &Part) -> bool {
        let source = &self.adoption.source;
        self.forgets(part)
            || self.is_explained(part, Stop::EpochsMet)
            || source.script.stop(part).is_some()
            || source.ledger(part).is_some_and(|one| one.losses > 0)
    }

    /// Whether the topic `name` refuses writes after a finished return.
    pub(super) fn has_returned(&self, name: &str) -> bool {
        self.newest.as_deref().and_then(|image| image.return_refusal(image.topic(name)?)).is_some()
    }

    fn is_explained(&self, part: &Part, stop: Stop) -> bool {
        let source = &self.adoption.source;
        let is_recovered = source.cluster.as_ref().is_some_and(|cluster| cluster.options.forces());
        (is_recovered && stop == Stop::EpochsMet)
            || source.script.stop(part) == Some(stop)
            || source.ledger(part).is_some_and(|ledger| mirrored::explains(ledger, stop, self.forgets(part)))
    }

    /// Checks the cuts that a promotion has told the operator.
    pub(super) fn check_cuts(&mut self, promoted: &Promoted) {
        for told in promoted.partitions.iter().filter(|told| !carry::TOPICS.contains(&&*told.topic)) {
            let cut = self.adoption.mirrors.get(&Part::new(&told.topic, told.partition)).and_then(|mirror| mirror.cut);
            if cut != Some(told.cut) {
                self.history.violated("cut", format!("the operator gets {told:?}, but the cut is {cut:?}"));
            }
        }
    }

    /// Describes a task or a partition that has not come to rest.
    pub(in crate::world) fn unfinished_adoption(&self) -> Option<String> {
        let image = self.options.adopts().and(self.newest.as_deref())?;
        let reports = self.reports(0);
        // A stopped mirror keeps its partitions, since the source's may be those of another topic (rule E9).
        let grows = |part: &&Part| !self.is_promoted() && !self.may_stop(&Part::new(&part.topic, 0));
        let added = self.adoption.source.script.logs.keys().filter(grows).filter(|part| !self.may_stop(part));
        self.adoption.mirrors.keys().chain(added).find_map(|part| {
            let topic = image.topic(&part.topic)?;
            let report = reports.get(&TopicPartition::new(topic.id, part.partition));
            let why = report.map_or(Some("has no leader"), |report| self.unrest(part, topic, report))?;
            Some(format!("{part} {why}: {report:?}"))
        })
    }

    fn unrest(&self, part: &Part, topic: &Topic, report: &Report) -> Option<&'static str> {
        let mirror = self.adoption.mirrors.get(part)?;
        let source = self.adoption.source.ledger(part)?;
        let is_open = topic.is_mirror() && mirror.ledger.stable_between(report.start, report.end) < report.end;
        if report.end != mirror.ledger.end || (!is_open && report.stable < report.end) {
            return Some("hides committed records");
        }
        if !topic.is_mirror() {
            return report.cut.is_none().then_some("has no cut");
        }
        if report.stop.is_some() {
            return None;
        }
        let source_start = match &self.adoption.source.cluster {
            Some(cluster) => cluster.leaders().get(part).map(|view| view.log.log_start()),
            None => Some(source.start),
        };
        if report.end != source.end || source_start.is_none_or(|start| report.start < start) {
            return Some("is not level");
        }
        if self.adoption.source.script.stop(part).is_some() || !mirror.ends_in(source, source, part.topic == TABLE) {
            return Some("has not stopped");
        }
        // A stopped mirror holds back the offsets of all groups (rule E10).
        let is_held = self.reports(0).values().any(|other| other.stop.is_some_and(|stop| stop != Stop::Gone));
        (source.losses == 0 && !is_held && self.lacks_offset(part, Micros::MAX))
            .then_some("lacks the offset of a group")
    }

    /// Whether a group lacks the last offset that the source has acknowledged, if that was `before` this time.
    pub(super) fn lacks_offset(&self, part: &Part, before: Micros) -> bool {
        self.adoption.committed.iter().any(|((group, other), (offset, at))| {
            let stored = self.adoption.imports.stored(group, part);
            other == part && *at < before && stored.is_none_or(|one| one.after.is_some() && one.offset < *offset)
        })
    }

    /// Runs the final checks of each adopted partition.
    pub(in crate::world) fn check_adoption(&mut self) {
        let Some(image) = self.options.adopts().and_then(|_| self.newest.clone()) else { return };
        if let Some(acl) = image.security().acls().iter().next() {
            self.history.violated("fence", format!("{acl:?} was copied"));
        }
        for (partition, report) in self.reports(0) {
            let Some(topic) = image.topic_by_id(partition.topic) else { continue };
            let (Some(adopted), part) = (&topic.adopted, Part::new(&topic.name, partition.partition)) else { continue };
            if let Some(stop) = adopted.stopped.get(&part.partition).copied().or(report.stop) {
                let case = match stop {
                    Stop::Truncated(_) | Stop::Differs(_) => Case::Diverged,
                    Stop::Stale(_) => Case::Stale,
                    _ => Case::OtherStop,
                };
                self.history.coverage.count(case, true);
                if !self.is_explained(&part, stop) {
                    self.history.violated("mirrored", format!("{part} has stopped without a cause: {stop}"));
                }
            }
            self.history.coverage.count(Case::Forced, adopted.promotion == Some(Promotion::Forced));
            if adopted.promotion == Some(Promotion::Checked) {
                self.history.coverage.count(Case::Checked, true);
                self.judge("promoted", partition, self.check_complete(&part, &report));
            }
            self.judge("aborted", partition, self.check_aborted(&part, partition));
        }
    }

    fn check_complete(&self, part: &Part, report: &Report) -> Result<(), String> {
        let source = self.adoption.source.ledger(part).filter(|source| source.losses == 0);
        let (Some(source), Some(cut), Some(began)) = (source, report.cut, self.adoption.checked_at) else {
            return Ok(());
        };
        match source.entries.range(cut.max(source.start)..).find(|(_, entry)| entry.since < began) {
            Some((base, _)) => {
                Err(format!("{part} is cut at {cut}, but the source had offset {base} before the check"))
            }
            None if self.lacks_offset(part, began) => Err(format!("{part} lacks the last offset of a group")),
            None => Ok(()),
        }
    }

    fn check_aborted(&self, part: &Part, partition: TopicPartition) -> Result<(), String> {
        let Some(mirror) = self.adoption.mirrors.get(part) else { return Ok(()) };
        self.brokers.iter().filter_map(|machine| machine.process.as_deref()?.view(partition)).try_for_each(|view| {
            let offsets = view.log.log_start()..view.log.high_watermark();
            let held = ledger::read(&view.log, offsets.clone()).map_err(|why| why.to_string())?;
            aborted::check(&mirror.ledger, &held, &view.log.aborted_transactions(offsets))
        })
    }
}
