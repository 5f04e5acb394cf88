//! Finds the backups and the points of a lost cluster, and the restores that came before (rule B21).
//!
//! Each restore leaves an object `restores/<generation>.<new cluster>.<lost cluster>` with the path of its point. So a
//! second run goes on with the same point, and another cluster takes a higher generation. That of a copy ends
//! with `.copy`, is empty, and lies in the store of the new cluster.

use std::collections::BTreeSet;

use millrace_metadata::tiering::cluster_folder;
use millrace_mutation::mutation;
use millrace_tier::restore::{Archive, RestoreError};
use millrace_tier::{FormatError, ListedObject, Request};
use millrace_types::{LeaderEpoch, SchemaIdRanges, restore_epoch};

use crate::backup_folder::{BackupFolder, taken_at};
use crate::error::{Error, Result};
use crate::format::Backup;

/// The folder of the restores, in the store's root.
pub const RESTORES: &str = "restores/";

/// An earlier restore.
#[derive(Debug)]
pub(crate) struct Restore {
    pub(crate) generation: u32,
    pub(crate) into: String,
    pub(crate) from: String,
    /// Whether it has left the old folders alone.
    pub(crate) is_copy: bool,
}

impl Restore {
    pub(super) fn path(&self) -> String {
        let [into, from] = [&self.into, &self.from].map(|folder| folder.trim_end_matches('/'));
        format!("{RESTORES}{:04}.{into}.{from}{}", self.generation, if self.is_copy { ".copy" } else { "" })
    }

    pub(crate) fn of(path: &str) -> Option<Self> {
        let mut parts = path.strip_prefix(RESTORES)?.split('.');
        let generation = parts.next()?.parse().ok()?;
        let mut folder = || Some(format!("{}/", parts.next()?));
        Some(Self { generation, into: folder()?, from: folder()?, is_copy: parts.next().is_some() })
    }
}

/// All that the store has of a lost cluster, besides its records.
#[derive(Debug)]
pub struct Source {
    /// The path of the backup or point with the newest metadata that can be read.
    pub path: String,
    /// Its content.
    pub backup: Backup,
    /// The reasons why newer ones cannot be read.
    pub unread: Vec<RestoreError>,
    /// The paths of the points, the newest first.
    pub points: Vec<String>,
    /// The folders of the lost cluster and of the new one.
    pub(super) from: String,
    into: String,
    /// The takeovers, and the highest generation of all restores.
    restores: Vec<Restore>,
    pub(super) highest: u32,
    pub(super) nonce: Option<u64>,
    /// The ranges of schema ids in the newest backup that can be read.
    pub(super) schema_ids: SchemaIdRanges,
}

/// The path of the backup or point with the newest metadata in the folder of a cluster.
///
/// # Errors
/// The store fails.
pub fn newest_backup(
    cluster: &str,
    list: impl Fn(&str) -> std::result::Result<Vec<ListedObject>, RestoreError>,
) -> std::result::Result<Option<String>, RestoreError> {
    let all = [list(&BackupFolder::Backups.of(cluster))?, list(&BackupFolder::Points.of(cluster))?];
    Ok(newest_first(all.into_iter().flatten().map(|object| object.path)).into_iter().next())
}

fn newest_first(paths: impl Iterator<Item = String>) -> Vec<String> {
    let mut paths: Vec<_> = paths.filter(|path| taken_at(path).is_some()).collect();
    paths.sort_by(|a, b| b.rsplit('/').next().cmp(&a.rsplit('/').next()));
    paths
}

/// Returns the first of these backups that can be read, with the reasons why the earlier ones cannot.
fn first_readable(archive: Archive<'_>, paths: Vec<String>) -> Result<(String, Backup, Vec<RestoreError>)> {
    let mut unread = Vec::new();
    for path in paths {
        match archive.decode(path.clone(), None, Backup::decode) {
            Ok(backup) => return Ok((path, backup, unread)),
            Err(error @ RestoreError::Store(_)) => return Err(error.into()),
            Err(error) => unread.push(error),
        }
    }
    Err(unread.into_iter().next().map_or_else(|| Error::Missing("the store has no backup".to_owned()), Error::from))
}

#[allow(clippy::missing_errors_doc, reason = "each method fails as Error describes")]
impl Source {
    /// Reads the cluster with the folder `from` for a restore into the cluster `into`. It takes the metadata of the
    /// backup `chosen`, if there is one. A takeover has a `nonce`, which names its probes; a copy writes nothing.
    pub fn read(
        archive: Archive<'_>,
        from: &str,
        into: &str,
        chosen: Option<&str>,
        nonce: Option<u64>,
    ) -> Result<Self> {
        // An old point must not be taken because a listing lags or lies.
        let list =
            |folder: &str| archive.list_probed(folder, nonce).map(|all| all.into_iter().map(|object| object.path));
        let folder = BackupFolder::Points.of(from);
        let witness = format!("{}witness", BackupFolder::Points.of(from));
        let mut points: BTreeSet<_> = list(&folder)?.collect();
        if !points.contains(&witness) && !matches!(archive.get(&witness, None), Err(RestoreError::Missing(_))) {
            // This listing is whole, but it may lag behind the first.
            points.extend(archive.list_with(&folder, &witness)?.into_iter().map(|object| object.path));
        }
        let points = newest_first(points.into_iter());
        let backups = list(&BackupFolder::Backups.of(from))?;
        let mut restores: Vec<_> = list(RESTORES)?.filter_map(|path| Restore::of(&path)).collect();
        let highest = restores.iter().map(|one| one.generation).max().unwrap_or(0);
        restores.retain(|one| !one.is_copy);
        let all = newest_first(points.iter().cloned().chain(backups));
        let (path, backup, unread) = first_readable(archive, chosen.map_or_else(|| all.clone(), |it| vec![it.into()]))?;
        // The records are newer than a chosen backup, and may carry the ids of later schemas.
        let newest = chosen.map(|_| first_readable(archive, [all, vec![path.clone()]].concat())).transpose()?;
        let schema_ids = newest.as_ref().map_or(&backup, |(_, newest, _)| newest).schema_ids.clone();
        let from = from.to_owned();
        let into = cluster_folder(into);
        Ok(Self { path, backup, unread, points, from, into, restores, highest, nonce, schema_ids })
    }

    /// Whether the new cluster has begun to take the folders over.
    #[must_use]
    pub fn is_taken_over(&self) -> bool {
        self.own().is_some()
    }

    /// The folders of the other clusters that have used the lost cluster's folders, with that one first.
    #[must_use]
    pub fn owners(&self) -> Vec<&str> {
        let mut all = vec![&*self.from];
        for one in &self.restores {
            if all.contains(&&*one.from) && !all.contains(&&*one.into) && one.into != self.into {
                all.push(&one.into);
            }
        }
        all
    }

    /// Refuses to guess between two clusters that have had the same id. The later one begins with lower epochs.
    pub(super) fn check_one_cluster(&self) -> Result<()> {
        let newest = self.points.first().zip(self.points.iter().max_by_key(|path| taken_at(path)));
        newest.filter(|(a, b)| a.rsplit('-').next() != b.rsplit('-').next()).map_or(Ok(()), |(earlier, later)| {
Err(Error::Refused(format!("two clusters have had this id; choose the last point of one with --point\n  {earlier}\n  {later} (the later cluster)")))
})
    }

    fn own(&self) -> Option<&Restore> {
        self.restores.iter().rfind(|one| (&one.into, &one.from) == (&self.into, &self.from))
    }

    /// The choice of an earlier run into this cluster: the path of its point, or nothing for the uploaded records.
    pub(super) fn earlier_choice(&self, archive: Archive<'_>) -> Result<Option<String>> {
        self.own().map_or(Ok(None), |own| self.choice_of(archive, own.generation))
    }

    /// The choice of the run that has restored topics into this cluster in `generation`, if it has left one.
    pub(super) fn choice_of(&self, archive: Archive<'_>, generation: u32) -> Result<Option<String>> {
        let mut own = self.restores.iter().filter(|one| (&one.into, &one.from) == (&self.into, &self.from));
        let read = |own: &Restore| archive.decode(own.path(), None, choice_in);
        Ok(own.find(|one| one.generation == generation).map(read).transpose()?)
    }

    /// The first epoch of the clusters that came after the lost one.
    pub(super) fn first_later_epoch(&self) -> LeaderEpoch {
        let later = self.restores.iter().filter(|one| one.from == self.from).map(|one| restore_epoch(one.generation));
        later.min().unwrap_or(LeaderEpoch::MAX)
    }

    /// The generation of this restore, which is at least `least`. A pinned manifest never changes, so another choice
    /// than that of the earlier run needs a new one.
    #[mutation(RepeatGeneration => least)]
    pub(super) fn generation(&self, least: u32, is_same_choice: bool) -> u32 {
        let highest = self.highest;
        let is_own = self.own().is_some_and(|own| own.generation == highest && is_same_choice);
        least.max(if is_own { highest } else { highest + 1 })
    }

    /// Leaves the object of this restore in the store.
    pub(super) fn register(&self, archive: Archive<'_>, generation: u32, choice: &str) -> Result<()> {
        let path = Restore { generation, into: self.into.clone(), from: self.from.clone(), is_copy: false }.path();
        let text = format!("{choice}\n{}", checksum_of(choice));
        Ok(archive.call(&Request::Put(path, vec![text.into()])).map(drop)?)
    }
}

fn choice_in(bytes: &[u8]) -> std::result::Result<String, FormatError> {
    let (choice, checksum) = std::str::from_utf8(bytes).unwrap_or_default().rsplit_once('\n').unwrap_or_default();
    (checksum == checksum_of(choice)).then(|| choice.to_owned()).ok_or(FormatError::Checksum)
}

fn checksum_of(choice: &str) -> String {
    format!("{:08x}", millrace_protocol::crc32c(choice.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use millrace_tier::MemoryStore;

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    /// The first restore may have given tokens and ids, and left no epoch in the lost cluster's folders.
    #[test]
    fn each_restore_of_a_store_has_a_higher_generation_but_a_second_run_keeps_its_own() {
        let store = Mutex::new(MemoryStore::default());
        store
            .lock()
            .unwrap()
            .objects
            .insert("a/backups/1-1-1.json".to_owned(), Backup::default().encode().unwrap().into());
        let archive = Archive(&|request| store.lock().unwrap().call(request));
        let restore = |into, choice: &str| {
            let source = Source::read(archive, "a/", into, None, Some(7)).unwrap();
            let generation = source.generation(1, source.earlier_choice(archive).unwrap().as_deref() == Some(choice));
            source.register(archive, generation, choice).unwrap();
            generation
        };
        assert_eq!([restore("b", "x"), restore("b", "x"), restore("c", "x"), restore("c", "y")], [1, 1, 2, 3]);
    }

    #[test]
    fn a_repeated_generation_is_noticed() {
        let scenario = each_restore_of_a_store_has_a_higher_generation_but_a_second_run_keeps_its_own;
        assert_noticed("restore/source.rs", &[(Mutation::RepeatGeneration, scenario)]);
    }
}
