//! Chooses the point of a restore and its topics, and verifies it (rules B18, B21).

use std::collections::BTreeMap;
use std::sync::OnceLock;

use millrace_metadata::tiering::CopySource;
use millrace_metadata::{SCHEMAS, is_internal};
use millrace_mutation::mutation;
use millrace_tier::PartitionPath;
use millrace_tier::restore::{Archive, Origin, RestoreError, RestoreRange};
use millrace_types::{Offset, Timestamp, generation_above, restore_epoch};

use super::copies::{Present, RestoredTopic};
use super::source::Source;
use super::steps::{Step, StepResult};
use crate::backup_folder::find_point;
use crate::error::{Error, Result};
use crate::format::{Backup, SavedGroup, SavedTopic};

/// Does the work for each number below a count, in any order and on any threads. The text names the items.
pub type ParallelFor<'a> = &'a dyn Fn(&'static str, usize, &(dyn Fn(usize) -> Result<()> + Sync)) -> Result<()>;

/// The operator's choices.
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RestoreChoices {
    /// The topics to restore; all if there is none.
    pub topics: Vec<String>,
    /// The id, name or path of a point. Without one, the newest counts that can be verified.
    pub point: Option<String>,
    /// Whether each partition takes all its uploaded records.
    pub is_latest: bool,
    /// Whether the groups have the offsets of the source's backup, and not those of a point.
    pub has_offsets_of_backup: bool,
    /// Whether a partition with objects but no manifest begins empty.
    pub accepts_empty: bool,
    /// Whether a copy of the uploaded records begins after a lost object.
    pub accepts_loss: bool,
    /// Replaces the number of replicas.
    pub replication_factor: Option<i16>,
    /// Settings for each topic.
    pub configs: Vec<(String, String)>,
}

/// A topic to restore.
#[derive(Debug)]
pub struct PlannedTopic {
    /// The topic.
    pub saved: SavedTopic,
    /// The cluster's last answer about it.
    pub checked: StepResult,
    /// The first log of each partition.
    pub origins: Vec<Origin>,
}

/// A restore. The command surveys the cluster, calls [`Self::choose`], lets the cluster check each topic, and calls
/// [`Self::copy`] or [`Self::claim`]. The epochs are read before that check, so a topic whose new leaders have them gets
/// no claim.
#[derive(Debug)]
pub struct Plan {
    /// The lost cluster.
    pub source: Source,
    /// The topics.
    pub topics: Vec<PlannedTopic>,
    /// The path and the content of the point; `None` if each partition takes its uploaded records.
    pub point: Option<(String, Backup)>,
    /// The reason why each newer point is not taken, by its path.
    pub rejected: BTreeMap<String, String>,
    /// The missing or corrupt objects among the uploaded records.
    pub flaws: Vec<RestoreError>,
    /// The groups, and the time of their offsets.
    pub groups: (BTreeMap<String, SavedGroup>, Timestamp),
    /// The generation of the restored topics.
    pub generation: u32,
    /// Whether the point is one of 0.1.3, and has lost records that were deleted after it.
    pub follows_deletions: bool,
    pub(super) choices: RestoreChoices,
    /// The state of the new cluster.
    pub present: Present,
}

#[allow(clippy::missing_errors_doc, reason = "each method fails as Error describes")]
impl Plan {
    /// A plan without a point or topics.
    #[must_use]
    pub fn new(source: Source, choices: RestoreChoices, present: Present) -> Self {
        let groups = (source.backup.groups.clone(), source.backup.taken_at);
        Self {
            source,
            topics: Vec::new(),
            point: None,
            rejected: BTreeMap::new(),
            flaws: Vec::new(),
            groups,
            generation: 1,
            follows_deletions: false,
            choices,
            present,
        }
    }

    /// Whether the records are copied. Otherwise the new cluster takes the old folders over.
    #[must_use]
    pub const fn is_copy(&self) -> bool {
        self.source.nonce.is_none()
    }

    /// The path and the content of the backup with the settings, the users and the ACLs: a point that the operator has
    /// named, or else the newest.
    #[must_use]
    pub fn metadata(&self) -> (&str, &Backup) {
        let named = self.point.as_ref().filter(|_| self.choices.point.is_some());
        named.map_or((&self.source.path, &self.source.backup), |(path, point)| (path, point))
    }

    /// The topics of the point. Unless the operator has named it, those that came later are added.
    #[mutation(TopicsOfNewestBackup => self.source.backup.topics.iter().collect())]
    fn all_topics(&self) -> Vec<&SavedTopic> {
        let own = self
            .point
            .iter()
            .filter(|(_, point)| point.is_pinned || self.choices.point.is_some())
            .flat_map(|(_, point)| &point.topics);
        let by_name: BTreeMap<_, _> =
            self.metadata().1.topics.iter().chain(own).map(|topic| (&topic.name, topic)).collect();
        by_name.into_values().collect()
    }

    fn select_topics(&mut self) -> Result<()> {
        let all = self.all_topics();
        let choices = &self.choices;
        if let Some(name) = choices.topics.iter().find(|name| all.iter().all(|topic| topic.name != **name)) {
            return Err(Error::Missing(format!("the backup has no topic {name}")));
        }
        // A restored mirror would take writes beside its source, and a new link would leave its name out.
        let is_chosen =
            |topic: &&SavedTopic| (choices.topics.is_empty() && !topic.mirror) || choices.topics.contains(&topic.name);
        // The registry creates its own topic if there are no records to restore.
        let chosen = all.into_iter().filter(is_chosen).filter(|topic| topic.name != SCHEMAS || topic.folder.is_some());
        let taken: BTreeMap<_, _> =
            self.present.topics.iter().filter(|_| !self.is_copy()).map(|one| (&one.folder, one.generation)).collect();
        let planned = |saved: &SavedTopic| {
            let mut saved = saved.clone();
            saved.replication_factor = choices.replication_factor.unwrap_or(saved.replication_factor);
            millrace_metadata::config::derived::overrule(&mut saved.overrides, choices.configs.clone());
            let epoch = saved.folder.as_ref().and_then(|folder| taken.get(folder)).copied().map(restore_epoch);
            let checked = StepResult { exists: epoch.is_some(), epoch: epoch.unwrap_or(0), ..StepResult::default() };
            PlannedTopic { saved, checked, origins: Vec::new() }
        };
        self.topics = chosen.map(planned).collect();
        Ok(())
    }

    /// The chosen topics that an earlier run has copied from the lost cluster, each with its point.
    fn earlier_copies(&self) -> impl Iterator<Item = (&RestoredTopic, &str)> {
        let chosen = self
            .present
            .topics
            .iter()
            .filter(|one| self.choices.topics.is_empty() || self.choices.topics.contains(&one.name));
        let is_lost = |source: &&CopySource| {
            [&source.point, &source.folder].iter().any(|path| path.starts_with(&self.source.from))
        };
        chosen.filter_map(move |one| Some((one, &*one.source.as_ref().filter(is_lost)?.point)))
    }

    /// The reasons why the restored state is not one that the lost cluster has had.
    #[must_use]
    pub fn losses(&self) -> Vec<String> {
        let Some((_, point)) = &self.point else {
            return self.flaws.iter().map(|flaw| format!("records are lost: {flaw}")).collect();
        };
        let is_planned = |name: &str| self.topics.iter().any(|topic| topic.saved.name == name);
        let left_out = point.left_out.iter().filter(|one| is_planned(&one.topic) || is_internal(&one.topic));
        let mut losses: Vec<_> = left_out.map(|one| format!("the point lacks records of {one}")).collect();
        let unheld = point.unheld.iter().filter(|name| is_planned(name));
        losses.extend(unheld.map(|name| {
            format!("{name} took writes while the point was measured, so it can be ahead of other topics")
        }));
        let empty: Vec<_> = point.unsaved.iter().map(String::as_str).filter(|name| is_planned(name)).collect();
        if !empty.is_empty()
            && self.offsets().0.values().flat_map(|group| &group.offsets).any(|(_, _, offset, _)| *offset > 0)
        {
            losses
                .push(format!("groups have their offsets, but these topics were not backed up: {}", empty.join(", ")));
        }
        losses
    }

    /// The step that tells the new cluster of the lost one's schema ids, if it had any and the upgrade is finalized.
    #[must_use]
    pub fn schema_ids_step(&self) -> Option<Step> {
        let ranges = self.source.schema_ids.clone();
        (self.present.can_copy && !ranges.is_empty()).then_some(Step::SchemaIds { ranges })
    }

    /// The step that checks or creates the topic at `index`.
    #[must_use]
    pub fn step(&self, index: usize, dry_run: bool) -> Step {
        Step::Topic {
            topic: self.topics[index].saved.clone(),
            claimed: restore_epoch(self.generation),
            dry_run,
            copied_from: self.is_copy().then(|| self.choice().to_owned()),
        }
    }

    /// Finds the records of each partition, and the generation. This changes nothing in the store.
    pub fn choose(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<()> {
        // A live cluster may have deleted the point of an unfinished copy.
        let binds = |(one, point): &(&RestoredTopic, &str)| {
            one.exists || point.is_empty() || self.source.points.iter().any(|path| path == point)
        };
        let earlier =
            self.source.earlier_choice(archive)?.or_else(|| Some(self.earlier_copies().find(binds)?.1.to_owned()));
        if let Some(name) = self.choices.point.as_mut().filter(|given| !given.contains('/')) {
            let path = find_point(self.source.points.iter(), name)?;
            *name = path.ok_or_else(|| Error::Missing(format!("the store has no restore point {name}")))?;
        }
        let mut lacking = None;
        let given =
            self.choices.point.clone().or_else(|| self.choices.is_latest.then(String::new)).or_else(|| earlier.clone());
        if given.is_none() {
            self.source.check_one_cluster()?;
        }
        let candidates = given
            .map_or_else(|| self.source.points.clone(), |path| Vec::from_iter(Some(path).filter(|it| !it.is_empty())));
        for path in &candidates {
            match self.try_point(archive, path, each) {
                Err(Error::Archive(error @ (RestoreError::Missing(_) | RestoreError::Corrupt(..)))) => {
                    self.point = None;
                    self.rejected.insert(path.clone(), error.to_string());
                }
                // A deleted topic is only in earlier points.
                Err(error @ Error::Missing(_)) => {
                    self.point = None;
                    lacking = Some(error);
                }
                result => {
                    result?;
                    break;
                }
            }
        }
        if self.point.is_none() && !candidates.is_empty() {
            lacking.filter(|_| self.rejected.is_empty()).map_or(Ok(()), Err)?;
            let reasons: String = self.rejected.iter().map(|(path, cause)| format!("\n  {path}: {cause}")).collect();
            let advice =
                "Put the objects back, choose topics with --topic, or take all uploaded records with --latest.";
            return Err(Error::Refused(format!("no restore point can be verified{reasons}\n  {advice}")));
        }
        if self.point.is_none() {
            self.select_topics()?;
            self.take_uploaded(archive, each)?;
        }
        self.check_existing(archive)?;
        let claimed = self.topics.iter().flat_map(|topic| &topic.origins).map(|origin| origin.claimed).max();
        let is_same = earlier.as_deref() == Some(self.choice());
        let copied =
            self.topics.iter().flat_map(|topic| &topic.origins).filter_map(|one| Some(one.slice.manifest?.epoch)).max();
        // An undo's manifest must not pass for the pin of this restore. Its topic may be only in the point.
        let used = self.point.iter().map(|(_, point)| point.generation).fold(self.source.backup.generation, u32::max);
        let least = generation_above(claimed.max(copied).unwrap_or(0)).max(used + 1);
        let unfinished =
            self.earlier_copies().filter(|(one, _)| !one.exists && is_same).map(|(one, _)| one.generation).max();
        self.generation =
            unfinished.filter(|own| *own >= least).unwrap_or_else(|| self.source.generation(least, is_same));
        Ok(())
    }

    /// Refuses to mix two points. Offsets of the later one would be ahead of the output in the earlier.
    fn check_existing(&self, archive: Archive<'_>) -> Result<()> {
        let flag = |other: &str| if other.is_empty() { "--latest".to_owned() } else { format!("--point {other}") };
        if let Some((one, other)) = self.earlier_copies().find(|(one, other)| one.exists && *other != self.choice()) {
            let advice = "Go on with that, or delete the restored topics for another choice.";
            return Err(Error::Refused(format!(
                "topic {} is already restored with {}\n  {advice}",
                one.name,
                flag(other)
            )));
        }
        let existing = self.topics.iter().filter(|topic| topic.checked.exists && topic.saved.folder.is_some());
        let by_generation: BTreeMap<_, _> =
            existing.map(|topic| (generation_above(topic.checked.epoch), &topic.saved.name)).collect();
        for (generation, name) in by_generation {
            if let Some(other) = self.source.choice_of(archive, generation)?.filter(|other| other != self.choice()) {
                let flag = flag(&other);
                return Err(Error::Refused(format!(
                    "topic {name} is already restored with {flag}\n  Go on with that, or replace this cluster by a new \
                     one for another choice."
                )));
            }
        }
        Ok(())
    }

    pub(super) fn choice(&self) -> &str {
        self.point.as_ref().map_or("", |(path, _)| path)
    }

    fn try_point(&mut self, archive: Archive<'_>, path: &str, each: ParallelFor<'_>) -> Result<()> {
        let point = archive.decode(path.to_owned(), None, Backup::decode)?;
        let groups = (point.groups.clone(), point.taken_at);
        let is_pinned = point.is_pinned;
        self.point = Some((path.to_owned(), point));
        self.select_topics()?;
        let verify = |plan: &mut Self, follows_deletions| {
            plan.follows_deletions = follows_deletions;
            plan.read_origins(archive, each)?.into_iter().next().map_or(Ok(()), |flaw| Err(Error::from(flaw)))
        };
        match verify(self, false) {
            Err(Error::Archive(RestoreError::Missing(_))) if !is_pinned => verify(self, true),
            result => result,
        }?;
        self.groups = groups;
        Ok(())
    }

    fn take_uploaded(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<()> {
        // Partitions may have been added after the backup.
        let counts = map(each, "reading topics", &self.topics, |topic| {
            let names = topic.saved.folder.as_ref().map(|folder| archive.children(folder)).transpose()?;
            let numbers = names.iter().flatten().filter_map(|name| PartitionPath::partition_of(name));
            Ok(numbers.map(|number| number.saturating_add(1)).fold(topic.saved.partitions, i32::max))
        })?;
        self.topics.iter_mut().zip(counts).for_each(|(topic, count)| topic.saved.partitions = count);
        self.flaws = self.read_origins(archive, each)?;
        if let Some(flaw) = self.flaws.first().filter(|_| self.is_copy() && !self.choices.accepts_loss) {
            return Err(Error::Refused(format!(
                "{flaw}\n  Put it back, or let its partition begin after it with --accept-loss."
            )));
        }
        // The offsets of a point are never ahead of their output.
        let points = self.source.points.iter().filter(|_| !self.choices.has_offsets_of_backup);
        for path in points {
            match archive.decode(path.clone(), None, Backup::decode) {
                Err(error @ RestoreError::Store(_)) => return Err(error.into()),
                Err(_) => {}
                Ok(point) => {
                    self.groups = (point.groups, point.taken_at);
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) fn reach(&self, folder: &str, number: i32) -> RestoreRange {
        let Some((_, point)) = &self.point else { return RestoreRange::Uploaded(self.source.first_later_epoch()) };
        point.ends.get(folder).and_then(|ends| ends.get(&number)).map_or(RestoreRange::Nothing, |saved| {
            RestoreRange::Point {
                manifest: saved.name(),
                end: saved.end,
                undecided: saved.undecided,
                needed: if self.follows_deletions { saved.needed.unwrap_or(Offset::MAX) } else { 0 },
            }
        })
    }

    pub(super) fn partitions(&self) -> Vec<(&PlannedTopic, i32)> {
        self.topics.iter().flat_map(|topic| (0..topic.saved.partitions).map(move |number| (topic, number))).collect()
    }

    pub(super) fn set_origins(&mut self, mut origins: impl Iterator<Item = Origin>) {
        for topic in &mut self.topics {
            topic.origins = (0..topic.saved.partitions).zip(&mut origins).map(|(_, origin)| origin).collect();
        }
    }

    /// Returns the missing or corrupt objects. The partitions of a topic that exists are only described.
    fn read_origins(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<Vec<RestoreError>> {
        let found = map(each, "verifying partitions", &self.partitions(), |&(topic, number)| {
            let Some(folder) = &topic.saved.folder else { return Ok((Origin::default(), None)) };
            let partition_path = PartitionPath::new(folder, number);
            if topic.checked.exists {
                return Ok((self.existing(archive, topic, &partition_path, number)?, None));
            }
            let (origin, flaw) = archive.origin(&partition_path, self.reach(folder, number), self.source.nonce)?;
            let is_harmless = flaw.is_some()
                && self.point.is_some()
                && self.is_copy()
                && (self.skips_lost(topic, number) || archive.is_repaired(&partition_path, &origin.slice)?);
            let flaw = flaw.filter(|_| !is_harmless);
            self.check_manifest(topic, &partition_path, &origin).map(|()| (origin, flaw))
        })?;
        let (origins, flaws): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        self.set_origins(origins.into_iter());
        Ok(flaws.into_iter().flatten().collect())
    }

    /// Whether the copy of a partition begins after a lost object.
    pub(super) fn skips_lost(&self, topic: &PlannedTopic, number: i32) -> bool {
        self.is_copy()
            && self
                .point
                .as_ref()
                .map_or(self.choices.accepts_loss, |(_, point)| point.leaves_out(&topic.saved.name, number))
    }

    /// Describes a partition that an earlier run has restored. Its new leader may have uploaded any part of it again.
    pub(super) fn existing(
        &self,
        archive: Archive<'_>,
        topic: &PlannedTopic,
        partition_path: &PartitionPath,
        number: i32,
    ) -> Result<Origin> {
        let mut origin = archive.restored(partition_path, topic.checked.epoch, self.source.nonce)?;
        match self.reach(topic.saved.folder.as_deref().unwrap_or_default(), number) {
            RestoreRange::Point { end, .. } => origin.offsets = origin.offsets.start.min(end)..end,
            RestoreRange::Nothing => origin = Origin::default(),
            RestoreRange::Uploaded(_) => {}
        }
        Ok(origin)
    }

    /// A point knows which partitions were empty. Without one, a missing manifest may hide records.
    pub(super) fn check_manifest(
        &self,
        topic: &PlannedTopic,
        partition_path: &PartitionPath,
        origin: &Origin,
    ) -> Result<()> {
        if !origin.lacks_manifest || self.point.is_some() || self.choices.accepts_empty {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "topic {}: {} has objects, but no manifest\n  If the store is a copy, complete it. If the partition's first \
             upload was interrupted, let it begin empty with --accept-empty.",
            topic.saved.name,
            partition_path.folder()
        )))
    }

    /// Returns the groups with their offsets in the restored partitions, and the number of offsets that were moved back
    /// to the end. One above it would skip new records.
    #[must_use]
    pub fn offsets(&self) -> (BTreeMap<String, SavedGroup>, usize) {
        let topics: BTreeMap<&str, &PlannedTopic> =
            self.topics.iter().map(|topic| (topic.saved.name.as_str(), topic)).collect();
        let end =
            |name: &str, number: i32| Some(topics.get(name)?.origins.get(usize::try_from(number).ok()?)?.offsets.end);
        let all = self.groups.0.values().flat_map(|group| &group.offsets);
        let moved = all.filter(|(name, number, offset, _)| end(name, *number).is_some_and(|end| *offset > end)).count();
        (self.metadata().1.restored_groups(&self.groups.0, end), moved)
    }
}

/// Returns the results of `work` in the order of `items`.
pub(super) fn map<T: Sync, R: Send + Sync>(
    each: ParallelFor<'_>,
    what: &'static str,
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let slots: Vec<OnceLock<R>> = items.iter().map(|_| OnceLock::new()).collect();
    each(what, items.len(), &|at| work(&items[at]).map(|result| drop(slots[at].set(result))))?;
    Ok(slots.into_iter().filter_map(OnceLock::into_inner).collect())
}
