//! The published points: which of them stay, and which manifests and folders they pin (rule B23).
//!
//! These rules keep a listed point whole:
//!
//! - The executor thins and expires points by their age. It uses only a time that has certainly been reached, so that a
//!   clock that runs ahead expires no point early (V10). It deletes a point before it releases the point's anchors.
//! - After a takeover (B21), in which a new cluster continues in the folders of a lost one, the earlier clusters'
//!   points stay until an operator deletes them, as named points do. A cluster purges no folder that a later cluster
//!   has claimed.
//! - A point's name ends with a store id, by which a cluster recognizes its own points. The cluster gets a new store id
//!   when tiering is turned on again after no topic used it, but its points keep the first one in their names.
//! - A published point changes only when an operator erases a topic from it. The point is then written again without
//!   that topic.
//!
//! The newest three points without a name never expire, and neither does the newest that has left no partition out.

#[cfg(test)]
mod promises;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_host::Host;
use millrace_metadata::Image;
use millrace_metadata::config::REMOTE_BACKUP_RETENTION_MS;
use millrace_metadata::tiering::cluster_folder;
use millrace_mutation::mutation;
use millrace_tier::{Name, PartitionPath, Request};
use millrace_types::{Offset, Timestamp, restore_epoch};

use super::promise::is_promised;
use crate::backup_folder::{self, BackupFolder, OBJECTS_KEPT, PointKind, list_surely, owner, taken_at};
use crate::error::{Error, Result};
use crate::format::Backup;
use crate::host::HostExt;
use crate::restore::{RESTORES, Restore};

/// So many of the newest points are not thinned. Of the others, one stays in each of `SLOTS` parts of the retention.
const RECENT: usize = 12;
const SLOTS: i64 = 24;
/// The most points that thinning spares beside the promised ones (`promise.rs`), because a command has taken them, or
/// because they may precede a loss. The newest come first.
const MAX_SPARED: usize = 300;

/// `remote.backup.retention.ms`.
#[must_use]
pub fn retention(image: &Image) -> i64 {
    image.layers().get(REMOTE_BACKUP_RETENTION_MS)
}

/// A partition's number, manifest and offsets.
type SavedLog = (i32, Name, Range<Offset>);

/// The part of a point that its cluster keeps in memory.
#[derive(Debug, Default)]
struct Summary {
    /// The size of the object, which tells whether a topic was erased from it.
    size: u64,
    taken_at: Timestamp,
    is_complete: bool,
    /// The manifests and their offsets, by folder and ascending partition. An empty topic's folder has none.
    manifests: BTreeMap<String, Vec<SavedLog>>,
    /// Only of the newest points.
    purges: BTreeSet<String>,
    erased: Vec<String>,
    /// Whether its age will end it.
    expires: bool,
}

impl Summary {
    fn of(path: &str, size: u64, point: Backup) -> Self {
        let folders = point.topics.into_iter().filter_map(|topic| Some((topic.folder?, Vec::new())));
        let manifests = point.ends.into_iter().map(|(folder, ends)| {
            (folder, ends.iter().map(|(number, end)| (*number, end.name(), end.start..end.end)).collect())
        });
        Self {
            size,
            taken_at: point.taken_at,
            is_complete: point.left_out.is_empty() && point.unheld.is_empty(),
            manifests: folders.chain(manifests).collect(),
            purges: point.purges.into_iter().collect(),
            erased: point.erased,
            expires: !matches!(PointKind::of(path), PointKind::Named(_)),
        }
    }

    fn manifest(&self, folder: &str, number: i32) -> Option<Name> {
        self.log(folder, number).map(|(_, name, _)| *name)
    }

    fn log(&self, folder: &str, number: i32) -> Option<&SavedLog> {
        let all = self.manifests.get(folder)?;
        all.binary_search_by_key(&number, |(own, ..)| *own).ok().map(|at| &all[at])
    }

    /// Whether `differs` holds for a partition here and in the `later` point.
    fn any_log(&self, later: &Self, differs: impl Fn(&SavedLog, &SavedLog) -> bool) -> bool {
        self.manifests
            .iter()
            .any(|(folder, all)| all.iter().any(|own| later.log(folder, own.0).is_some_and(|new| differs(own, new))))
    }

    /// Whether a partition ends earlier in the `later` point, so that its log has lost records.
    fn is_truncated_in(&self, later: &Self) -> bool {
        self.any_log(later, |(_, _, own), (_, _, new)| new.end < own.end)
    }

    /// Whether a partition has had an election since. A log that has lost records in it may have grown again.
    fn precedes_election(&self, later: &Self) -> bool {
        self.any_log(later, |(_, own, _), (_, new, _)| own.epoch != new.epoch)
    }
}

/// One broker's knowledge of the points, by their paths.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    own: BTreeMap<String, Summary>,
    /// The points of the clusters that have had some folders of this one. They stay until the operator deletes them.
    inherited: BTreeMap<String, Summary>,
    /// The lowest generation in which another cluster may have taken folders of this one.
    lost_in: Option<u32>,
    /// The purges at the last erasure. One that no point names can have records of the erased topic.
    hastened: BTreeSet<String>,
}

impl Catalog {
    /// Reads the points that others have published, changed or deleted.
    pub(super) async fn refresh(&mut self, host: &dyn Host) -> Result<()> {
        let image = host.directory().image();
        let me = cluster_folder(image.cluster_id());
        let mut listed = list_surely(host, &BackupFolder::Points.folder(&image)).await?;
        listed.retain(|path, _| path.ends_with(&owner(&image)));
        update(host, &mut self.own, listed).await?;
        let restores = list_surely(host, RESTORES).await?.into_keys().filter_map(|path| Restore::of(&path));
        let takeovers: Vec<_> = restores.filter(|one| !one.is_copy).collect();
        let last_own = takeovers.iter().filter(|one| one.into == me).map(|one| one.generation).max();
        let later = takeovers.iter().filter(|one| last_own.map_or(one.from == me, |own| one.generation > own));
        self.lost_in = later.map(|one| one.generation).min();
        let mut listed = BTreeMap::new();
        for cluster in relatives(&takeovers, &me) {
            listed.extend(list_surely(host, &BackupFolder::Points.of(cluster)).await?);
        }
        update(host, &mut self.inherited, listed).await
    }

    pub(super) fn newest(&self) -> Option<&String> {
        self.own.keys().next_back()
    }

    /// Whether the points of another broker may have released an anchor of `point`.
    pub(super) fn has_passed(&self, point: &Backup) -> bool {
        point.ends.iter().any(|(folder, ends)| {
            ends.iter().any(|(number, end)| {
                // This is the floor to come, and already that of 0.1.3.
                let oldest = self.expiring(folder, *number).into_iter().min();
                Some(end.name()) < oldest && !self.manifests(folder, *number).0.contains(&end.name())
            })
        })
    }

    /// Whether the newest point has a manifest of the partition.
    pub(super) fn has_records(&self, folder: &str, number: i32) -> bool {
        self.own.values().next_back().is_some_and(|point| point.manifest(folder, number).is_some())
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.own.keys().any(|path| PointKind::matches(path, name))
    }

    pub(super) fn add(&mut self, path: String, size: u64, point: Backup) {
        let summary = Summary::of(&path, size, point);
        self.own.insert(path, summary);
        self.own.values_mut().rev().skip(OBJECTS_KEPT).for_each(|old| old.purges.clear());
    }

    /// The manifests of a partition that points name, and the floor below which all others are released.
    pub(super) fn manifests(&self, folder: &str, number: i32) -> (Vec<Name>, Option<Name>) {
        let all: BTreeSet<_> = self
            .own
            .values()
            .chain(self.inherited.values())
            .filter_map(|point| point.manifest(folder, number))
            .collect();
        let expiring = self.expiring(folder, number);
        // Another broker's point with an earlier anchor may be under way, or missing from the listing.
        let is_settled = expiring.len() >= OBJECTS_KEPT;
        (all.into_iter().collect(), expiring.into_iter().min().filter(|_| is_settled))
    }

    /// The manifest of a partition in each point that expires.
    fn expiring(&self, folder: &str, number: i32) -> Vec<Name> {
        self.own.values().filter(|point| point.expires).filter_map(|point| point.manifest(folder, number)).collect()
    }

    /// The points to delete at the time `now`.
    fn expired(&self, now: Timestamp, retention: i64) -> Vec<String> {
        let points: Vec<_> = self.own.iter().rev().filter(|(_, point)| point.expires).collect();
        let last_complete = points.iter().position(|(_, point)| point.is_complete);
        let slot = |at: usize| points.get(at).map(|(_, point)| point.taken_at / (retention / SLOTS).max(1));
        let precedes_loss = |at: usize| points.get(at).is_some_and(|(_, one)| one.is_truncated_in(points[at - 1].1));
        // A deletion names the last point that is listed, and the put of one more may be under way.
        let is_last_of_topic = |at: usize| {
            let later = &points[at - 2..at];
            points[at].1.manifests.keys().any(|folder| later.iter().any(|(_, one)| !one.manifests.contains_key(folder)))
        };
        // The point after a loss stays too, since a later one may have the same offsets with other records.
        let is_at_loss = |at: usize| is_last_of_topic(at) || precedes_loss(at) || precedes_loss(at + 1);
        let (needed, mut others): (Vec<_>, Vec<_>) = (OBJECTS_KEPT..points.len())
            .partition(|at| is_at_loss(*at) || PointKind::of(points[*at].0) == PointKind::Manual);
        others.retain(|at| points[*at].1.precedes_election(points[at - 1].1));
        let (promised, needed): (Vec<_>, Vec<_>) =
            needed.into_iter().partition(|at| is_promised(points.len() - 1 - at));
        let spared: BTreeSet<_> = needed.into_iter().chain(others).take(MAX_SPARED).chain(promised).collect();
        let mut expired = Vec::new();
        for (at, (path, point)) in points.iter().enumerate().skip(OBJECTS_KEPT) {
            let is_wanted = at < RECENT || spared.contains(&at) || slot(at) != slot(at + 1);
            if Some(at) != last_complete && !(is_wanted && now.saturating_sub(point.taken_at) <= retention) {
                expired.push((*path).clone());
            }
        }
        expired
    }

    /// Deletes the expired points. A clock in doubt only thins them (rule V10).
    pub(super) async fn prune(&mut self, host: &dyn Host) -> Result<()> {
        let clock = host.directory().clock();
        let is_held = clock.last_hold().is_some();
        let (now, doubt) = clock.read(host.now());
        let certain = if is_held { 0 } else { now.wall - doubt };
        // With a short retention, an ordered point could come and go between two requests of its command.
        let is_awaited = host.now().instant < host.directory().store().points().orders.awaited_until;
        let awaited = self.own.keys().rfind(|path| is_awaited && PointKind::of(path) == PointKind::Manual).cloned();
        for path in self.expired(certain, retention(&host.directory().image())).into_iter().rev() {
            if Some(&path) != awaited.as_ref() && !super::orders::is_read(host, &path) {
                host.store(Request::Delete(path.clone())).await?;
                self.own.remove(&path);
            }
        }
        Ok(())
    }

    fn names(&self, folder: &str) -> bool {
        self.own.values().chain(self.inherited.values()).any(|point| point.manifests.contains_key(folder))
    }

    #[mutation(PurgePinnedFolder => false)]
    fn pins(&self, folder: &str) -> bool {
        let all = || self.own.values().chain(self.inherited.values());
        // The put of an earlier point may still be under way.
        let is_settled =
            self.own.values().nth_back(OBJECTS_KEPT - 1).is_some_and(|point| point.purges.contains(folder));
        self.names(folder)
            || !(is_settled
                || self.hastened.contains(folder)
                || all().any(|point| point.erased.iter().any(|own| own == folder)))
    }

    /// Lets the keeper empty the folders that neither a point nor another cluster needs.
    pub(super) async fn release_purges(&self, host: &dyn Host) -> Result<()> {
        self.release(host, |folder| self.pins(folder)).await
    }

    async fn release(&self, host: &dyn Host, stays: impl Fn(&str) -> bool) -> Result<()> {
        let image = host.directory().image();
        let mut released = BTreeSet::new();
        for folder in image.tiering().purges.keys().filter(|folder| !stays(folder)) {
            let mut is_claimed = false;
            if let Some(generation) = self.lost_in {
                let names = backup_folder::list(host, &PartitionPath::new(folder, 0).manifests()).await?;
                is_claimed =
                    names.keys().filter_map(|path| Name::of(path)).any(|name| name.epoch >= restore_epoch(generation));
            }
            released.extend((!is_claimed).then(|| folder.clone()));
        }
        host.directory().store().release_purges(released);
        Ok(())
    }

    /// Deletes the points without a name that have records of a purge, or below the `starts` of their partitions.
    pub(super) async fn give_up(&mut self, host: &dyn Host, starts: &BTreeMap<(&str, i32), Offset>) -> Result<()> {
        let image = host.directory().image();
        let has_deleted = |(folder, all): (&String, &Vec<SavedLog>)| {
            (image.tiering().purges.contains_key(folder) && !all.is_empty())
                || all.iter().any(|(number, _, range)| starts.get(&(folder.as_str(), *number)) > Some(&range.start))
        };
        self.refresh(host).await?;
        let holding = self.own.iter().filter(|(path, point)| {
            point.expires && point.manifests.iter().any(has_deleted) && !super::orders::is_read(host, path)
        });
        for path in holding.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            tracing::warn!(path, "a restore point is deleted early, since its store is on the full disk");
            host.store(Request::Delete(path.clone())).await?;
            self.own.remove(&path);
        }
        self.release(host, |folder| self.names(folder)).await
    }

    /// Removes each topic with this name from all points. Returns the number of those that had one.
    pub(super) async fn erase(&mut self, host: &dyn Host, name: &str) -> Result<usize> {
        self.refresh(host).await?;
        let image = host.directory().image();
        let mut count = 0;
        for (path, summary) in self.own.iter_mut().chain(&mut self.inherited) {
            let Some(mut point) = backup_folder::read(host, path).await? else { continue };
            let Some(topic) = point.remove(name) else { continue };
            // Another cluster can have its own topic of this name.
            let is_ours = |folder: &String| {
                image.tiering().purges.contains_key(folder)
                    || image.topic(name).is_some_and(|own| own.tiering.has(folder))
            };
            if point.cluster_id != image.cluster_id() && !topic.folder.as_ref().is_some_and(is_ours) {
                continue;
            }
            point.erased.extend(topic.folder);
            let (bytes, point) = host.apart(move || (point.encode(), point)).await?;
            let bytes = bytes.map_err(|error| Error::Interrupted(error.to_string()))?;
            let size = bytes.len() as u64;
            host.store(Request::Put(path.clone(), vec![bytes.into()])).await?;
            *summary = Summary::of(path, size, point);
            count += 1;
        }
        self.hastened = image.tiering().purges.keys().cloned().collect();
        self.release_purges(host).await.map(|()| count)
    }
}

/// The other clusters that takeovers connect with `me`.
#[mutation(IgnoreInheritedPoints => BTreeSet::new())]
fn relatives<'a>(takeovers: &'a [Restore], me: &'a str) -> BTreeSet<&'a str> {
    let mut all = BTreeSet::from([me]);
    while let Some(one) = takeovers.iter().find(|one| all.contains(&*one.from) != all.contains(&*one.into)) {
        all.extend([&*one.from, &*one.into]);
    }
    all.remove(me);
    all
}

async fn update(host: &dyn Host, known: &mut BTreeMap<String, Summary>, listed: BTreeMap<String, u64>) -> Result<()> {
    // Only a get proves that a point is deleted.
    for path in known.keys().filter(|path| !listed.contains_key(*path)).cloned().collect::<Vec<_>>() {
        if host.get(path.clone(), Some(0..1)).await?.is_none() {
            known.remove(&path);
        }
    }
    for (path, size) in listed {
        let Some(named_at) = taken_at(&path).filter(|_| known.get(&path).is_none_or(|point| point.size != size)) else {
            continue;
        };
        let point = match backup_folder::read(host, &path).await? {
            Some(point) => Summary::of(&path, size, point),
            None if known.contains_key(&path) => continue,
            // It is read again each time, and must fail twice before it pins nothing.
            None => {
                known.insert(
                    path.clone(),
                    Summary {
                        taken_at: named_at,
                        is_complete: false,
                        ..Summary::of(&path, u64::MAX, Backup::default())
                    },
                );
                return Err(Error::Interrupted(format!("the restore point {path} is gone or corrupt")));
            }
        };
        known.insert(path, point);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SavedEnd;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn the_first_points_with_a_partition_release_no_anchor_of_another_broker() {
        let point = |counter| {
            let saved = SavedEnd { manifest: (1, counter), start: 0, end: 1, undecided: None, needed: None };
            Backup { ends: BTreeMap::from([("folder".to_owned(), BTreeMap::from([(0, saved)]))]), ..Backup::default() }
        };
        for without_partition in 0..=OBJECTS_KEPT {
            let mut catalog = Catalog::default();
            for number in 0..without_partition {
                catalog.add(format!("c/points/1-{number:03}-0.json"), 0, Backup::default());
            }
            for (number, floor) in [(10, None), (11, None), (12, Some(Name { epoch: 1, counter: 4 }))] {
                catalog.add(format!("c/points/1-{number:03}-0.json"), 0, point(4));
                assert_eq!(catalog.manifests("folder", 0).1, floor);
                assert!(catalog.has_passed(&point(3)) && !catalog.has_passed(&point(4)));
            }
        }
    }

    #[test]
    fn thinning_keeps_an_hour_whole_a_day_by_the_hour_and_the_points_that_matter() {
        let mut catalog = Catalog::default();
        for number in 0..600_i64 {
            let label = match number {
                5 => "-named-a-b",
                7 | 401 => "-manual",
                _ => "",
            };
            let path = format!("c/points/1-{number:03}{label}-0.json");
            let taken_at = number * HOUR / 12;
            let ends = (number <= 403).then(|| ("deleted".to_owned(), BTreeMap::new())).into_iter().collect();
            catalog.add(path, 0, Backup { taken_at, ends, ..Backup::default() });
            for path in catalog.expired(taken_at, 24 * HOUR) {
                catalog.own.remove(&path);
            }
        }
        let kept: BTreeSet<_> = catalog.own.keys().filter_map(|path| taken_at(path)).collect();
        assert_eq!(kept, (312..588).step_by(12).chain(588..600).chain([5, 401, 402, 403]).collect());
        assert!(catalog.has_name("a-b") && catalog.pins("deleted"));
        assert_eq!(catalog.expired(Timestamp::MAX, 24 * HOUR).len(), kept.len() - 1 - OBJECTS_KEPT);
    }

    #[test]
    fn the_last_point_before_a_loss_stays_while_the_log_grows_again() {
        let mut catalog = Catalog::default();
        for number in 0..40_i64 {
            let end = if number <= 5 { number } else { number - 3 };
            let saved =
                SavedEnd { manifest: (1 + i32::from(number > 15), 1), start: 0, end, undecided: None, needed: None };
            let ends = BTreeMap::from([("folder".to_owned(), BTreeMap::from([(0, saved)]))]);
            let point = Backup { taken_at: number, ends, ..Backup::default() };
            catalog.add(format!("c/points/1-{number:03}-0.json"), 0, point);
            for path in catalog.expired(number, 24 * HOUR) {
                catalog.own.remove(&path);
            }
        }
        let kept: BTreeSet<_> = catalog.own.keys().filter_map(|path| taken_at(path)).collect();
        assert_eq!(kept, (28..40).chain([0, 5, 6, 15]).collect());
    }
}
