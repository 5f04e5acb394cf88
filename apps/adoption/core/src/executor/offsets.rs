//! Imports offsets once their records have arrived (rule E10), and notes the progress of the mirrors (rule E8).
//!
//! A topic's first copy ends in two steps. When the mirror has reached the first ends that were read, it begins to hold
//! imports back. When it has also reached the ends of the waiting import, it is noted as copied. So a copied topic has
//! the records for every earlier import too. A topic without a mirror counts as being in its first copy.
//!
//! An import follows these rules:
//!
//! - While offsets wait for their import, the executor reads no newer ones, so steady writes cannot postpone an import
//!   for ever. It does read the source's end offsets again, but only to lower the ends that the mirrors must reach, as
//!   after a truncation. A promotion drops the waiting offsets, since their records may never arrive.
//! - Three kinds of topics hold back only the offsets in that topic itself: one that the source lacks, one that the
//!   source has never written to, and a new mirror in its *first copy*.
//! - A transaction that stays open would pin the last stable offset, and block imports. But the offsets need only the
//!   transactions that were decided before the offsets were read, and those normally have their markers within 8 s. So
//!   after 8 s the executor reads a second set of end offsets, and it suffices that our high watermarks reach these.
//!   The second read is put off while the same transaction is in `PrepareCommit` at every check, since it still lacks
//!   markers.
//! - An imported offset has no leader epoch, never exceeds our log end, and does not expire while its topic is a
//!   mirror. It carries our metadata epoch at the time of its read. It is stored only if the group has no offset for
//!   the partition here, or an imported one that is not newer. The start offsets of share groups are imported in the
//!   same way.
//! - The metadata record when the offsets of the last complete import were read, which tells how outdated they are
//!   after a loss of the source. That time is written each minute while offsets change, and when the source becomes
//!   unreachable.
//!
//! If `adopt recopy` replaces a stopped mirror, imports wait for the new copy too. Only the executor's memory records
//! that, so a new executor does not wait.
//!
//! While a coordinator of the source moves to another broker, ListGroups omits its groups without an error. The
//! executor notices the omission only if the link's user may describe `__consumer_offsets`. Kafka lists transactions
//! only from 3.0 on, and only those that the user may describe. For all other transactions, the import of offsets (E10)
//! trusts that a decided transaction has its markers after 8 s.
//!
//! The link copies group offsets again once the stopped mirror is recopied, promoted or deleted.
//!
//! A hanging transaction at the source does not stop the copy of group offsets, but delays it by 10 to 25 s.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Brokers;
use millrace_metadata::Topic;
use millrace_metadata::adoption::{AdoptionCommand, Stop};
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_types::{Timestamp, TopicId, TopicPartition};

use super::findings::Findings;
use crate::change::goals::{TargetOffsets, has_stopped};
use crate::change::pending::Pending;
use crate::change::propose;
use crate::change::scope::mirrors;
use crate::change::sweep::sweep;
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::report::Reports;
use crate::source::Group;
use crate::timing::Timing;

/// The most topics in one note, so that its entry stays below 1 MiB. The others follow in the next round.
const TOPICS_PER_NOTE: usize = 10_000;

pub(super) struct Importer<'a> {
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    findings: &'a RefCell<Findings>,
    /// The ends of the topics that are in their first copy.
    first: TargetOffsets,
    /// The mirrors that have stopped, or whose new copy after a stop is not over.
    broken: BTreeSet<Arc<str>>,
    /// No newer offsets are read while these wait.
    waiting: Option<Pending>,
    /// The groups of the last import that had no error, with the time of their read.
    imported: Option<(Arc<[Group]>, Timestamp)>,
    /// The groups at the last note of that time.
    noted: Option<Arc<[Group]>>,
}

impl<'a> Importer<'a> {
    pub(super) fn new(
        source: &'a dyn Brokers,
        here: &'a dyn LocalCluster,
        timing: Timing,
        findings: &'a RefCell<Findings>,
    ) -> Self {
        Self {
            source,
            here,
            timing,
            findings,
            first: TargetOffsets::default(),
            broken: BTreeSet::new(),
            waiting: None,
            imported: None,
            noted: None,
        }
    }

    pub(super) async fn round(&mut self, errors: &mut Vec<Error>) -> Result<()> {
        let result = self.follow(errors).await;
        errors.extend(self.note_age(result.is_err()).await.err());
        result
    }

    async fn follow(&mut self, errors: &mut Vec<Error>) -> Result<()> {
        // This step needs no source, so it also works after a disaster.
        self.settle(errors).await;
        let mirrors = mirrors(&self.here.image());
        let mut complete = None;
        if self.waiting.is_none() {
            if mirrors.is_empty() {
                self.findings.borrow_mut().moved_groups.clear();
                return Ok(());
            }
            let read = self.waiting.insert(Pending::read(self.source, self.here, errors).await?);
            complete = read.is_complete.then(|| (Arc::clone(&read.image), Arc::clone(&read.groups)));
        }
        if let Some(waiting) = &mut self.waiting {
            for (topic, ends) in waiting.read_ends(self.source, self.here, self.timing, errors).await? {
                self.first.lower(topic, &ends);
            }
            let image = self.here.image();
            self.first.retain(|id| image.topic_by_id(id).is_some_and(|topic| !is_copied(topic)));
        }
        // A mirror that is level needs a moment for the newest records.
        self.here.sleep(self.timing.poll).await;
        self.settle(errors).await;
        // This comes last, so that a slow coordinator does not delay the offsets of the others.
        if let Some((image, groups)) = complete {
            errors.extend(sweep(self.source, self.here, self.timing, &image, &mirrors, &groups).await);
        }
        Ok(())
    }

    /// Notes the time of the last import in the metadata. Each entry lets the next import write all offsets again, so
    /// that happens once a minute while they change, and at once when the source is lost.
    async fn note_age(&mut self, has_failed: bool) -> Result<()> {
        let image = self.here.image();
        let (Some((groups, at)), Some(link)) = (&self.imported, image.link()) else { return Ok(()) };
        let interval = match self.noted.as_ref() == Some(groups) {
            _ if has_failed => self.timing.round,
            true => self.timing.note,
            false => self.timing.note / 60,
        };
        let is_due = |noted: Timestamp| u128::try_from(at.saturating_sub(noted)).unwrap_or(0) >= interval.as_millis();
        if image.membership().supports(Feature::OffsetImportTime) && image.imported_offsets_at().is_none_or(is_due) {
            propose(self.here, AdoptionCommand::OffsetsAt(link.cluster_id.clone(), *at)).await?;
            self.noted = Some(Arc::clone(groups));
        }
        Ok(())
    }

    /// Notes the progress, and imports the waiting offsets unless a partition holds them back.
    async fn settle(&mut self, errors: &mut Vec<Error>) {
        let Some(waiting) = &self.waiting else { return };
        let reports = self.here.reports().await;
        let image = self.here.image();
        // A forced promotion has stopped its copy, so records for which these offsets wait may never arrive.
        let is_promoted = |topic: &Arc<Topic>| image.topic_by_id(topic.id).is_some_and(|now| !now.is_mirror());
        if mirrors(&waiting.image).iter().any(is_promoted) {
            self.waiting = None;
            self.findings.borrow_mut().offsets_wait_for = None;
            return;
        }
        let mirrors = mirrors(&image);
        let mut copied = Vec::new();
        let mut holder = None;
        for topic in &mirrors {
            match waiting.behind(topic, &reports) {
                None if !is_copied(topic) && copied.len() < TOPICS_PER_NOTE => copied.push(topic.id),
                Some(index) if holder.is_none() && self.holds_back(topic, &reports) => {
                    holder = Some(format!("{}-{index}", topic.name));
                }
                _ => {}
            }
        }
        let copied = (!copied.is_empty()).then_some(AdoptionCommand::Copied(copied));
        for note in copied.into_iter().chain(level_note(&mirrors, &reports, self.timing.note)) {
            errors.extend(propose(self.here, note).await.err());
        }
        let is_late = self.here.now().instant.since(waiting.read_at.instant) > self.timing.round / 2;
        let broken = mirrors
            .iter()
            .filter(|topic| !waiting.unwritten.contains(&topic.id))
            .filter(|topic| misses_output(topic, &reports) || (!is_copied(topic) && self.broken.contains(&topic.name)));
        let broken: BTreeSet<Arc<str>> = broken.map(|topic| Arc::clone(&topic.name)).collect();
        for topic in broken.difference(&self.broken) {
            tracing::warn!(%topic, "a stopped mirror holds back the offsets of all groups");
        }
        self.broken = broken;
        let broken = self.broken.first().map(ToString::to_string);
        self.findings.borrow_mut().offsets_wait_for = broken.or_else(|| holder.clone().filter(|_| is_late));
        // Offsets behind a broken mirror are dropped, so that the next read follows the settings of queues.
        let Some(waiting) = self.waiting.take_if(|_| holder.is_none()).filter(|_| self.broken.is_empty()) else {
            return;
        };
        let results = waiting.import(self.here, self.timing, &reports).await;
        if waiting.is_complete && results.iter().all(Result::is_ok) {
            self.imported = Some((Arc::clone(&waiting.groups), waiting.read_at.wall));
        }
        let imported = results.iter().flatten().count();
        if imported > 0 || waiting.groups.iter().all(|group| group.offsets.is_empty()) {
            let mut findings = self.findings.borrow_mut();
            findings.imported_at = Some(waiting.read_at.wall);
            findings.groups = imported;
            findings.moved_groups = results.iter().flatten().flatten().cloned().collect();
        }
        errors.extend(results.into_iter().filter_map(Result::err));
    }

    /// Whether the offsets of all topics wait for `topic`. An application's output may be in it.
    #[mutation(ImportBeforeRecords => false)]
    fn holds_back(&self, topic: &Topic, reports: &Reports) -> bool {
        is_copied(topic) || self.first.behind(topic, reports, |at, _, end| self.first.is_reached(at, end)).is_none()
    }
}

/// Whether a partition has stopped while applications can still write to it at the source.
#[mutation(ImportPastStop => false)]
fn misses_output(topic: &Topic, reports: &Reports) -> bool {
    let stop = |index| reports.get(&TopicPartition::new(topic.id, index))?.stop;
    topic.adopted.as_ref().is_some_and(|adopted| !adopted.stopped.is_empty())
        || (0..topic.partition_count()).filter_map(stop).any(|stop| stop != Stop::Gone)
}

fn is_copied(topic: &Topic) -> bool {
    topic.adopted.as_ref().is_some_and(|adopted| adopted.is_copied)
}

/// Notes when the compacted mirrors were last level, if that is due for one of them. The topics that are half due share
/// its entry.
fn level_note(mirrors: &[Arc<Topic>], reports: &Reports, longest: Duration) -> Option<AdoptionCommand> {
    let mut is_due = false;
    let level = |topic: &Arc<Topic>| -> Option<(TopicId, Timestamp)> {
        let all = (0..topic.partition_count()).map(|index| (index, reports.get(&TopicPartition::new(topic.id, index))));
        // A partition whose stop can end must then know for how long it was behind.
        let running = all.filter(|(index, _)| !has_stopped(topic, *index, None));
        let level_at = running.map(|(_, report)| report.map_or(0, |report| report.level_at)).min()?;
        let gain = level_at.saturating_sub(topic.adopted.as_ref()?.level_at);
        let interval = i64::try_from(longest.as_millis()).ok()?.min(topic.settings.delete_retention_ms / 4).max(1);
        is_due |= gain >= interval;
        (gain > interval / 2).then_some((topic.id, level_at))
    };
    let levels =
        mirrors.iter().filter(|topic| topic.settings.compact).filter_map(level).take(TOPICS_PER_NOTE).collect();
    is_due.then_some(AdoptionCommand::Level(levels))
}
