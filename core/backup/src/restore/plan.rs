//! Chooses the point of a restore, verifies it, and claims its partitions (rules B18, B21).

use std::collections::BTreeMap;
use std::sync::OnceLock;

use millrace_metadata::SCHEMAS;
use millrace_tier::PartitionPath;
use millrace_tier::restore::{Archive, Origin, RestoreError, RestoreRange};
use millrace_types::{Offset, Timestamp, generation_above, restore_epoch};

use super::source::Source;
use super::steps::{Step, StepResult};
use crate::error::{Error, Result};
use crate::format::{Backup, SavedGroup, SavedTopic};

/// Does the work for each number below a count, in any order and on any threads. The text names the items.
pub type ParallelFor<'a> = &'a dyn Fn(&'static str, usize, &(dyn Fn(usize) -> Result<()> + Sync)) -> Result<()>;

/// The operator's choices.
#[derive(Debug, Clone, Default)]
pub struct RestoreChoices {
    /// The topics to restore; all if there is none.
    pub topics: Vec<String>,
    /// The path of a point. Without one, the newest counts that can be verified.
    pub point: Option<String>,
    /// Whether each partition takes all its uploaded records.
    pub is_latest: bool,
    /// Whether the groups have the offsets of the source's backup, and not those of a point.
    pub has_offsets_of_backup: bool,
    /// Whether a partition with objects but no manifest begins empty.
    pub accepts_empty: bool,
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

/// A restore. The command lets the cluster check each topic, calls [`Self::choose`], lets it check them again, and calls
/// [`Self::claim`]. The epochs are read before the second check, so a topic whose new leaders have them gets no claim.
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
    choices: RestoreChoices,
}

#[allow(clippy::missing_errors_doc, reason = "each method fails as Error describes")]
impl Plan {
    /// Selects the topics.
    pub fn new(source: Source, choices: RestoreChoices) -> Result<Self> {
        let all = &source.backup.topics;
        if let Some(name) = choices.topics.iter().find(|name| all.iter().all(|topic| topic.name != **name)) {
            return Err(Error::Missing(format!("the backup has no topic {name}")));
        }
        // A restored mirror would take writes beside its source, and a new link would leave its name out.
        let is_chosen =
            |topic: &&SavedTopic| (choices.topics.is_empty() && !topic.mirror) || choices.topics.contains(&topic.name);
        // The registry creates its own topic if there are no records to restore.
        let chosen = all.iter().filter(is_chosen).filter(|topic| topic.name != SCHEMAS || topic.folder.is_some());
        let planned = |saved: &SavedTopic| {
            let mut saved = saved.clone();
            saved.replication_factor = choices.replication_factor.unwrap_or(saved.replication_factor);
            saved.overrides.extend(choices.configs.clone());
            PlannedTopic { saved, checked: StepResult::default(), origins: Vec::new() }
        };
        let (topics, groups) = (chosen.map(planned).collect(), (source.backup.groups.clone(), source.backup.taken_at));
        Ok(Self {
            source,
            topics,
            point: None,
            rejected: BTreeMap::new(),
            flaws: Vec::new(),
            groups,
            generation: 1,
            choices,
        })
    }

    /// The step that checks or creates the topic at `index`.
    #[must_use]
    pub fn step(&self, index: usize, dry_run: bool) -> Step {
        Step::Topic { topic: self.topics[index].saved.clone(), claimed: restore_epoch(self.generation), dry_run }
    }

    /// Finds the records of each partition, and the generation. This changes nothing in the store.
    pub fn choose(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<()> {
        let earlier = self.source.earlier_choice(archive)?;
        let given =
            self.choices.point.clone().or_else(|| self.choices.is_latest.then(String::new)).or_else(|| earlier.clone());
        let candidates = given
            .map_or_else(|| self.source.points.clone(), |path| Vec::from_iter(Some(path).filter(|it| !it.is_empty())));
        for path in &candidates {
            match self.try_point(archive, path, each) {
                Err(Error::Archive(error @ (RestoreError::Missing(_) | RestoreError::Corrupt(..)))) => {
                    self.point = None;
                    self.rejected.insert(path.clone(), error.to_string());
                }
                result => {
                    result?;
                    break;
                }
            }
        }
        if self.point.is_none() && !candidates.is_empty() {
            let reasons: String = self.rejected.iter().map(|(path, cause)| format!("\n  {path}: {cause}")).collect();
            let advice =
                "Put the objects back, choose topics with --topic, or take all uploaded records with --latest.";
            return Err(Error::Refused(format!("no restore point can be verified{reasons}\n  {advice}")));
        }
        if self.point.is_none() {
            self.take_uploaded(archive, each)?;
        }
        self.check_existing(archive)?;
        let claimed = self.topics.iter().flat_map(|topic| &topic.origins).map(|origin| origin.claimed).max();
        let is_same = earlier.as_deref() == Some(self.choice());
        self.generation = self.source.generation(generation_above(claimed.unwrap_or(0)), is_same);
        Ok(())
    }

    /// Refuses to mix two points. Offsets of the later one would be ahead of the output in the earlier.
    fn check_existing(&self, archive: Archive<'_>) -> Result<()> {
        let existing = self.topics.iter().filter(|topic| topic.checked.exists && topic.saved.folder.is_some());
        let by_generation: BTreeMap<_, _> =
            existing.map(|topic| (generation_above(topic.checked.epoch), &topic.saved.name)).collect();
        for (generation, name) in by_generation {
            if let Some(other) = self.source.choice_of(archive, generation)?.filter(|other| other != self.choice()) {
                let flag = if other.is_empty() { "--latest".to_owned() } else { format!("--point {other}") };
                return Err(Error::Refused(format!(
                    "topic {name} is already restored with {flag}\n  Go on with that, or replace this cluster by a new \
                     one for another choice. Do not delete the topic: that deletes its records in the store."
                )));
            }
        }
        Ok(())
    }

    fn choice(&self) -> &str {
        self.point.as_ref().map_or("", |(path, _)| path)
    }

    fn try_point(&mut self, archive: Archive<'_>, path: &str, each: ParallelFor<'_>) -> Result<()> {
        let point = archive.decode(path.to_owned(), None, Backup::decode)?;
        let groups = (point.groups.clone(), point.taken_at);
        self.point = Some((path.to_owned(), point));
        if let Some(flaw) = self.read_origins(archive, each)?.into_iter().next() {
            return Err(flaw.into());
        }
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

    fn reach(&self, folder: &str, number: i32) -> RestoreRange {
        let Some((_, point)) = &self.point else { return RestoreRange::Uploaded(self.source.first_later_epoch()) };
        point.ends.get(folder).and_then(|ends| ends.get(&number)).map_or(RestoreRange::Nothing, |saved| {
            RestoreRange::Point {
                manifest: saved.name(),
                end: saved.end,
                undecided: saved.undecided,
                needed: saved.needed.unwrap_or(Offset::MAX),
            }
        })
    }

    fn partitions(&self) -> Vec<(&PlannedTopic, i32)> {
        self.topics.iter().flat_map(|topic| (0..topic.saved.partitions).map(move |number| (topic, number))).collect()
    }

    fn set_origins(&mut self, mut origins: impl Iterator<Item = Origin>) {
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
            self.check_manifest(topic, &partition_path, &origin).map(|()| (origin, flaw))
        })?;
        let (origins, flaws): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        self.set_origins(origins.into_iter());
        Ok(flaws.into_iter().flatten().collect())
    }

    /// Describes a partition that an earlier run has restored. Its new leader may have uploaded any part of it again.
    fn existing(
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
    fn check_manifest(&self, topic: &PlannedTopic, partition_path: &PartitionPath, origin: &Origin) -> Result<()> {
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

    /// Registers the restore, and claims the partitions of the topics that do not exist yet.
    pub fn claim(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<()> {
        self.source.register(archive, self.generation, self.choice())?;
        let origins = map(each, "claiming partitions", &self.partitions(), |&(topic, number)| {
            let Some(folder) = &topic.saved.folder else { return Ok(Origin::default()) };
            let (partition_path, verified) =
                (PartitionPath::new(folder, number), topic.origins.get(number.unsigned_abs() as usize));
            if topic.checked.exists {
                return self.existing(archive, topic, &partition_path, number);
            }
            let pinned = archive.pin(&partition_path, restore_epoch(self.generation), self.reach(folder, number))?;
            self.check_manifest(topic, &partition_path, &pinned)?;
            Ok(Origin { later: pinned.later.max(verified.map_or(0, |origin| origin.later)), ..pinned })
        })?;
        self.set_origins(origins.into_iter());
        Ok(())
    }

    /// Returns the groups with their offsets in the restored partitions, and the number of offsets that were moved back
    /// to the end. One above it would skip new records.
    #[must_use]
    pub fn offsets(&self) -> (BTreeMap<String, SavedGroup>, usize) {
        let topics: BTreeMap<&str, &PlannedTopic> =
            self.topics.iter().map(|topic| (topic.saved.name.as_str(), topic)).collect();
        let (mut groups, mut moved) = (self.groups.0.clone(), 0);
        for SavedGroup { is_share, offsets } in groups.values_mut() {
            offsets.retain_mut(|(name, number, offset, _)| {
                let origin =
                    topics.get(name.as_str()).and_then(|topic| topic.origins.get(usize::try_from(*number).ok()?));
                let Some(end) = origin.map(|origin| origin.offsets.end) else { return false };
                moved += usize::from(*offset > end && !*is_share);
                *offset = end.min(*offset);
                true
            });
        }
        groups.retain(|_, group| !group.offsets.is_empty());
        (groups, moved)
    }
}

/// Returns the results of `work` in the order of `items`.
fn map<T: Sync, R: Send + Sync>(
    each: ParallelFor<'_>,
    what: &'static str,
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let slots: Vec<OnceLock<R>> = items.iter().map(|_| OnceLock::new()).collect();
    each(what, items.len(), &|at| work(&items[at]).map(|result| drop(slots[at].set(result))))?;
    Ok(slots.into_iter().filter_map(OnceLock::into_inner).collect())
}
