//! The commands that take, read, delete and erase points. Those that change them belong on the executor.

use millrace_host::Host;
use millrace_metadata::Broker;
use millrace_metadata::membership::Feature;
use millrace_tier::Request;
use millrace_types::Timestamp;

use super::measure::RESTORING;
use super::schedule::{add_folders, follow_setting};
use crate::backup_folder::{self, BackupFolder, PointKind};
use crate::error::{Error, Result};
use crate::format::Backup;
use crate::host::HostExt;
use crate::writer::RETRY_DELAY;

/// The most named points, and the longest name.
const MAX_NAMED: usize = 100;
const MAX_NAME: usize = 64;

fn refuse<T>(text: &str) -> Result<T> {
    Err(Error::Refused(text.to_owned()))
}

fn require(host: &dyn Host, feature: Feature) -> Result<()> {
    let image = host.directory().image();
    if !image.membership().supports(feature) {
        return refuse("restore points need a finalized upgrade: run `millrace cluster finalize`");
    }
    if !image.local().broker.and_then(|id| image.broker(id)).is_some_and(Broker::holds_data) {
        return refuse("this broker is a witness, and reaches no broker that holds data");
    }
    Ok(())
}

/// Lets this broker take a point that begins at `since` or later. One with a `name` stays until it is deleted.
///
/// # Errors
/// The cluster or this broker cannot take points, the name is invalid or taken, or another name waits for its point.
pub async fn request(host: &dyn Host, since: Timestamp, name: Option<&str>) -> Result<()> {
    require(host, if name.is_some() { Feature::Undo } else { Feature::RestorePoints })?;
    if host.latest_image().await?.tiering().is_restoring {
        return refuse(RESTORING);
    }
    let added = follow_setting(host).await.and(add_folders(host).await);
    let image = host.directory().image();
    if !image.tiering().is_used() {
        return added.and_then(|()| refuse("no topic is tiered: set remote.backup.all.enable=true on the cluster, or remote.storage.enable=true on the topics to back up"));
    }
    if let Some(name) = name {
        if !(1..=MAX_NAME).contains(&name.len())
            || !name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
        {
            return refuse(&format!("the name of a point has 1 to {MAX_NAME} letters, digits, '.', '_' or '-'"));
        }
        let paths = BackupFolder::Points.list(host, &image).await?;
        if let Some(path) = paths.iter().find(|path| PointKind::matches(path, name)) {
            return if crate::taken_at(path) >= Some(since) {
                Ok(())
            } else {
                refuse(&format!("a point has the name {name} already"))
            };
        }
        if paths.iter().filter(|path| matches!(PointKind::of(path), PointKind::Named(_))).count() >= MAX_NAMED {
            return refuse(&format!(
                "the cluster has {MAX_NAMED} named points: delete one with `millrace backup delete`"
            ));
        }
    }
    let mut result = Ok(());
    host.directory().store().note_points(|status| {
        if let Some(name) = name
            && *status.orders.name.get_or_insert_with(|| name.to_owned()) != name
        {
            result = Err(Error::Interrupted("another named point is being taken".to_owned()));
        }
        status.wanted = status.wanted.max(Some(since));
    });
    result
}

/// Returns the path of this cluster's point with the id, name or path `given`.
///
/// # Errors
/// The store fails, or has no such point.
pub async fn find(host: &dyn Host, given: &str) -> Result<String> {
    let paths = BackupFolder::Points.list(host, &host.directory().image()).await?;
    let found = backup_folder::find_point(paths.iter().rev(), given)?;
    found.ok_or_else(|| Error::Missing(format!("the cluster has no restore point {given}; see `millrace backup list`")))
}

/// Reads the point at `path`.
///
/// # Errors
/// The store fails, or the point is gone or corrupt.
pub async fn read(host: &dyn Host, path: &str) -> Result<Backup> {
    backup_folder::read(host, path)
        .await?
        .ok_or_else(|| Error::Missing(format!("the restore point {path} is gone or corrupt")))
}

/// Deletes the point with the id, name or path `given`, and returns its path. The next points release its objects.
///
/// # Errors
/// As for [`find`], or an undo reads the point.
pub async fn delete(host: &dyn Host, given: &str) -> Result<String> {
    let path = find(host, given).await?;
    if is_read(host, &path) {
        return refuse("a topic is being restored from this point");
    }
    host.store(Request::Delete(path.clone())).await?;
    Ok(path)
}

/// Whether an undo copies from the point at `path`.
pub(super) fn is_read(host: &dyn Host, path: &str) -> bool {
    host.directory()
        .image()
        .tiering()
        .copies
        .values()
        .any(|copy| copy.running_undo().is_some() && copy.source.point == path)
}

/// Lets this broker erase the topics with the name `topic` from all points. The caller asks again until it gets the
/// number of changed points.
///
/// # Errors
/// The upgrade is not finalized, or the store has failed.
pub fn erase(host: &dyn Host, topic: &str) -> Result<Option<usize>> {
    require(host, Feature::Undo)?;
    let mut ended = None;
    host.directory().store().note_points(|status| {
        // The result of a caller who has left must not pass for that of the next.
        let is_old = status.orders.erased_at.after(RETRY_DELAY) <= host.now().instant;
        let done = status.orders.erase.take_if(|(name, end)| end.is_some() && (is_old || name == topic));
        ended = done.filter(|_| !is_old).and_then(|(_, end)| end);
        if ended.is_none() {
            status.orders.erase.get_or_insert_with(|| (topic.to_owned(), None));
        }
    });
    ended.transpose().map_err(Error::Refused)
}
