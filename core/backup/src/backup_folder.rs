//! The two folders with a cluster's backups and its restore points.
//!
//! An object's name is `<metadata epoch>-<time>-<store id>.json`. The epoch comes first, so that a broker with stale
//! metadata never has the newest.

use millrace_metadata::Image;
use millrace_metadata::tiering::cluster_folder;
use millrace_tier::{Request, Response};
use millrace_types::Timestamp;

use crate::error::{Error, Result};
use crate::format::Backup;
use crate::host::Host;

/// The number of objects that stay in a folder.
const OBJECTS_KEPT: usize = 3;

/// One of the two folders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupFolder {
    /// The metadata and the offsets of groups.
    Backups,
    /// The same, with the end of each partition.
    Points,
}

/// The time in the name of a backup or a point.
#[must_use]
pub fn taken_at(path: &str) -> Option<Timestamp> {
    path.rsplit('/').next()?.strip_suffix(".json")?.split('-').nth(1)?.parse().ok()
}

/// A new cluster that was given the same id must not delete the objects of the lost one.
fn owner(image: &Image) -> String {
    format!("-{:016x}.json", image.tiering().store_id.unwrap_or(0))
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
        Ok(own(self.list_all(host, image).await?, image))
    }

    /// Like [`Self::list`], but an empty listing must prove that it is no lie: the folder has an empty object for that.
    pub(crate) async fn list_surely(self, host: &dyn Host, image: &Image) -> Result<Vec<String>> {
        let (witness, mut paths) = (format!("{}witness", self.folder(image)), self.list_all(host, image).await?);
        if !paths.contains(&witness) {
            host.store(Request::Put(witness.clone(), Vec::new())).await?;
            paths = self.list_all(host, image).await?;
        }
        let lacks = || Error::Interrupted(format!("a listing of the store lacks {witness}, which was just put"));
        paths.contains(&witness).then(|| own(paths, image)).ok_or_else(lacks)
    }

    async fn list_all(self, host: &dyn Host, image: &Image) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        loop {
            let request = Request::List { folder: self.folder(image), after: paths.last().cloned() };
            let Response::Page { objects, has_more } = host.store(request).await? else { return Ok(paths) };
            paths.extend(objects.into_iter().map(|object| object.path));
            if !has_more {
                return Ok(paths);
            }
        }
    }

    /// Puts `backup` with the users of `image` under the time `named_at`, and returns its path.
    pub(crate) async fn put(
        self,
        host: &dyn Host,
        image: &Image,
        mut backup: Backup,
        named_at: Timestamp,
    ) -> Result<String> {
        let (credentials, keys) = (image.security().credentials().cloned().collect::<Vec<_>>(), host.keys());
        let encode = move || {
            keys.iter().try_for_each(|(keys, nonce)| backup.seal(&credentials, keys, *nonce))?;
            backup.encode()
        };
        let bytes = host.apart(encode).await?.map_err(|error| Error::Interrupted(error.to_string()))?;
        let path = format!("{}{:012}-{named_at:014}{}", self.folder(image), image.epoch(), owner(image));
        host.store(Request::Put(path.clone(), vec![bytes.into()])).await?;
        Ok(path)
    }
}

fn own(mut paths: Vec<String>, image: &Image) -> Vec<String> {
    paths.retain(|path| path.ends_with(&owner(image)));
    paths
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
