//! The two folders with a cluster's backups and its restore points.
//!
//! An object's name is `<metadata epoch>-<time>-<store id>.json`. The epoch comes first, so that a broker with stale
//! metadata never has the newest. A point of a command has `-manual` or `-named-<name>` after the time.
//!
//! The backup with the greatest name counts as the newest. A cluster that was restarted from old copies of its data
//! directories has a lower epoch than its last backup. So that its new backups still count as the newest, it names them
//! with that backup's epoch until its own has caught up.

use std::collections::BTreeMap;

use millrace_host::Host;
use millrace_metadata::Image;
use millrace_metadata::tiering::cluster_folder;
use millrace_tier::{Request, Response};
use millrace_types::Timestamp;

use crate::error::{Error, Result};
use crate::format::Backup;
use crate::host::HostExt;

/// The number of objects that always stay in a folder.
pub(crate) const OBJECTS_KEPT: usize = 3;

/// One of the two folders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupFolder {
    /// The metadata and the offsets of groups.
    Backups,
    /// The same, with the end of each partition.
    Points,
}

/// The reason why a point was taken, which decides how long it stays (rule B23).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointKind<'a> {
    /// The schedule. Such points are thinned.
    Scheduled,
    /// A command. The point stays for the whole retention.
    Manual,
    /// A command with this name. The point stays until it is deleted.
    Named(&'a str),
}

impl<'a> PointKind<'a> {
    /// The kind of the point at `path`.
    #[must_use]
    pub fn of(path: &'a str) -> Self {
        let label = path.rsplit('/').next().and_then(|name| name.splitn(3, '-').nth(2)?.rsplit_once('-'));
        label.map_or(Self::Scheduled, |(label, _)| label.strip_prefix("named-").map_or(Self::Manual, Self::Named))
    }

    /// Whether `given` is the path or the name of the point at `path`.
    pub(crate) fn matches(path: &str, given: &str) -> bool {
        path == given || PointKind::of(path) == PointKind::Named(given)
    }

    fn label(self) -> String {
        match self {
            Self::Scheduled => String::new(),
            Self::Manual => "-manual".to_owned(),
            Self::Named(name) => format!("-named-{name}"),
        }
    }
}

/// The time in the name of a backup or a point.
#[must_use]
pub fn taken_at(path: &str) -> Option<Timestamp> {
    path.rsplit('/').next()?.strip_suffix(".json")?.split('-').nth(1)?.parse().ok()
}

/// The short id of the point at `path`: its time in base 36, which has eight characters. A point's time is later than
/// that of the newest one, so the ids in a folder differ unless two brokers take a point in the same millisecond.
#[must_use]
pub fn point_id(path: &str) -> String {
    let Some(time) = taken_at(path).and_then(|time| u64::try_from(time).ok()) else { return path.to_owned() };
    let digit = |place| char::from_digit(u32::try_from(time / 36_u64.pow(place) % 36).ok()?, 36);
    (0..=time.checked_ilog(36).unwrap_or(0)).rev().filter_map(digit).collect()
}

/// Returns the first of `paths` with the path or name `given`, or else the only one with that id.
///
/// # Errors
/// Several points have the id.
pub fn find_point<'a>(paths: impl Iterator<Item = &'a String> + Clone, given: &str) -> Result<Option<String>> {
    if let Some(path) = paths.clone().find(|path| PointKind::matches(path, given)) {
        return Ok(Some(path.clone()));
    }
    let mut found: Vec<String> = paths.filter(|path| point_id(path) == given).cloned().collect();
    if found.len() > 1 {
        return Err(Error::Refused(format!("several points have the id {given}; name one of {}", found.join(", "))));
    }
    Ok(found.pop())
}

/// A new cluster that was given the same id must not delete the objects of the lost one.
pub(crate) fn owner(image: &Image) -> String {
    format!("-{:016x}.json", image.tiering().first_store_id.or(image.tiering().store_id).unwrap_or(0))
}

impl BackupFolder {
    /// The folder in the folder of a cluster.
    #[must_use]
    pub fn of(self, cluster_folder: &str) -> String {
        format!("{cluster_folder}{}/", if self == Self::Backups { "backups" } else { "points" })
    }

    pub(crate) fn folder(self, image: &Image) -> String {
        self.of(&cluster_folder(image.cluster_id()))
    }

    /// Lists the cluster's own objects, the newest last.
    ///
    /// # Errors
    /// The store fails.
    pub async fn list(self, host: &dyn Host, image: &Image) -> Result<Vec<String>> {
        Ok(list(host, &self.folder(image)).await?.into_keys().filter(|path| path.ends_with(&owner(image))).collect())
    }

    /// Puts `backup` with the users of `image` after the `newest` object, and returns its path and size.
    pub(crate) async fn put(
        self,
        host: &dyn Host,
        image: &Image,
        mut backup: Backup,
        newest: Option<&str>,
        kind: PointKind<'_>,
    ) -> Result<(String, u64)> {
        // Pruning goes by name, and an earlier clock may have been ahead (rule V10).
        let named_at = newest.and_then(taken_at).map_or(backup.taken_at, |newest| backup.taken_at.max(newest + 1));
        let epoch = match newest.and_then(|path| path.rsplit('/').next()?.split('-').next()?.parse::<u64>().ok()) {
            // A cluster on old data directories has forgotten that epoch, and its objects must still be the newest.
            Some(later) if later > image.epoch() && later > host.latest_image().await?.epoch() => later,
            _ => image.epoch(),
        };
        let credentials = image.security().credentials().cloned().collect::<Vec<_>>();
        let keys = host.keys().map(|keys| (keys, host.random()));
        let encode = move || {
            keys.iter().try_for_each(|(keys, nonce)| backup.seal(&credentials, keys, *nonce))?;
            backup.encode()
        };
        let bytes = host.apart(encode).await?.map_err(|error| Error::Interrupted(error.to_string()))?;
        let path = format!("{}{epoch:012}-{named_at:014}{}{}", self.folder(image), kind.label(), owner(image));
        let size = bytes.len() as u64;
        host.store(Request::Put(path.clone(), vec![bytes.into()])).await?;
        Ok((path, size))
    }
}

/// Returns the size of each object in `folder`.
pub(crate) async fn list(host: &dyn Host, folder: &str) -> Result<BTreeMap<String, u64>> {
    let store = |request| host.store(request);
    Ok(millrace_tier::restore::list(&store, folder).await?)
}

/// Like [`list`], but a short listing must prove that it is no lie: the folder ends with an empty object for that.
pub(crate) async fn list_surely(host: &dyn Host, folder: &str) -> Result<BTreeMap<String, u64>> {
    let witness = format!("{folder}witness");
    let mut all = list(host, folder).await?;
    if !all.contains_key(&witness) {
        host.store(Request::Put(witness.clone(), Vec::new())).await?;
        all = list(host, folder).await?;
    }
    let lacks = || Error::Interrupted(format!("a listing of the store lacks {witness}, which was just put"));
    all.remove(&witness).map(|_| all).ok_or_else(lacks)
}

/// Reads a backup or a point. Returns `None` if it is missing, or corrupt twice.
pub(crate) async fn read(host: &dyn Host, path: &str) -> Result<Option<Backup>> {
    for _ in 0..2 {
        let Some(Response::Bytes(bytes)) = host.get(path.to_owned(), None).await? else { break };
        if let Ok(backup) = host.apart(move || Backup::decode(&bytes)).await? {
            return Ok(Some(backup));
        }
    }
    Ok(None)
}

/// Deletes all but the newest of `paths`.
pub(crate) async fn prune(host: &dyn Host, paths: &mut Vec<String>) -> Result<()> {
    paths.sort();
    paths.dedup();
    while paths.len() > OBJECTS_KEPT {
        host.store(Request::Delete(paths[0].clone())).await?;
        paths.remove(0);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_finds_one_point_and_never_hides_a_name() {
        let path =
            |epoch: u64, time: u64, label: &str| format!("c/points/{epoch:012}-{time:014}{label}-{:016x}.json", 7);
        let time = 36_u64.pow(7) * 22;
        let paths = [
            path(1, time, ""),
            path(1, time + 1, "-manual"),
            path(1, time + 2, "-named-m0000001"),
            path(1, time + 35, ""),
            path(2, time + 35, ""),
        ];
        let find = |given: &str| find_point(paths.iter(), given);
        assert_eq!(point_id(&paths[0]), "m0000000");
        for (given, at) in [("m0000000", 0), (&paths[1], 1), ("m0000001", 2), ("m0000002", 2), (&paths[4], 4)] {
            assert_eq!(find(given).unwrap().as_ref(), Some(&paths[at]), "{given}");
        }
        assert_eq!(find("m000000").unwrap(), None);
        assert!(matches!(find("m000000z"), Err(Error::Refused(_))));
    }
}
