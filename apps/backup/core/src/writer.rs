//! Puts a backup into the store whenever its content has changed, and deletes the old ones (rule B18).
//!
//! The executor takes backups while some topic has a folder in the store, or a folder awaits its deletion. It must
//! first have verified the store's id (B16).
//!
//! - A broker deletes only backups whose names end with its own cluster's store id. A new cluster that was given a lost
//!   cluster's id has another store id, and so keeps the lost cluster's backups.
//! - If a group coordinator does not answer, the backup repeats the previous offsets of its groups.
//! - SCRAM credentials are encrypted with XChaCha20-Poly1305, under a key derived from the cluster key. Only a broker
//!   decrypts them, and the restore command does not.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::keys::KeyRing;
use millrace_host::Host;
use millrace_metadata::config::REMOTE_BACKUP_INTERVAL_MS;
use millrace_metadata::security::UserCredential;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::{BrokerId, Instant, TopicPartition};

use crate::backup_folder::{self, BackupFolder, PointKind};
use crate::error::{Error, Result};
use crate::format::Backup;
use crate::groups::{self, Groups};

/// The time between two looks at the metadata.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the next backup after a failure, or if the metadata has changed. No restore finds a new topic
/// before that backup.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The least time between two warnings.
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The name of the backup that this broker has put last, and the values from which it was made.
type LastBackup = (String, (Backup, Vec<UserCredential>, Option<Arc<KeyRing>>));

pub(crate) fn interval(image: &Image) -> Duration {
    Duration::from_millis(image.local().config.get(REMOTE_BACKUP_INTERVAL_MS).unsigned_abs())
}

/// Takes the backups while this broker is the executor.
pub(crate) async fn run(host: &dyn Host) {
    let directory = host.directory();
    let interval = interval(&directory.image());
    let mut written = None;
    let mut saved_epoch = None;
    let mut tried = None::<Instant>;
    let mut quiet_until = Instant::ZERO;
    let mut failing_since = None;
    loop {
        host.sleep(POLL_INTERVAL.min(interval)).await;
        let image = directory.image();
        let now = host.now().instant;
        // A purge waits for the backup that names it.
        let is_named =
            |folder| written.as_ref().is_some_and(|(_, (last, ..)): &LastBackup| last.purges.contains(folder));
        let pause = match saved_epoch {
            Some(epoch) if epoch == image.epoch() => interval,
            _ if !image.tiering().purges.keys().all(is_named) => Duration::ZERO,
            _ => RETRY_DELAY.min(interval),
        };
        let is_due = image.tiering().is_used() && tried.is_none_or(|at| now.since(at) >= pause);
        if is_due && directory.store().is_verified() && host.is_executor() {
            let result = back_up(host, &image, &mut written).await;
            tried = Some(now);
            saved_epoch = result.is_ok().then(|| image.epoch());
            // A coordinator that moves fails a single backup, which is no reason for an alarm.
            failing_since = failing_since.or(Some(now)).filter(|_| result.is_err());
            let lasting =
                result.as_ref().err().filter(|_| failing_since.is_some_and(|at| now.since(at) >= WARNING_INTERVAL));
            directory.store().set_backup_failure(lasting.map(Error::to_string));
            if let Some(cause) = result.err().filter(|_| quiet_until <= now) {
                quiet_until = now.after(WARNING_INTERVAL);
                tracing::warn!(%cause, "the backup of the metadata and the group offsets is out of date; retrying");
            }
        } else if is_due && failing_since.take().is_some() {
            directory.store().set_backup_failure(None);
        }
    }
}

async fn back_up(host: &dyn Host, image: &Image, written: &mut Option<LastBackup>) -> Result<()> {
    let mut paths = BackupFolder::Backups.list(host, image).await?;
    let (mut groups, gathered) = gather(host, image).await;
    // The groups of a coordinator that does not answer keep their previous offsets.
    if let Some(newest) = paths.last().filter(|_| gathered.is_err()) {
        groups =
            backup_folder::read(host, newest).await?.unwrap_or_default().groups.into_iter().chain(groups).collect();
    }
    let credentials = image.security().credentials().cloned().collect();
    let keys = host.keys();
    let values = (Backup::of(image, groups), credentials, keys);
    if written.as_ref().is_none_or(|(path, earlier)| paths.last() != Some(path) || *earlier != values) {
        let taken_at = host.now().wall;
        let newest = paths.last().map(String::as_str);
        let (path, _) = BackupFolder::Backups
            .put(host, image, Backup { taken_at, ..values.0.clone() }, newest, PointKind::Scheduled)
            .await?;
        host.directory().store().allow_purges(Some(values.0.purges.iter().cloned().collect()));
        paths.push(path.clone());
        *written = Some((path, values));
    }
    backup_folder::prune(host, &mut paths).await.and(gathered)
}

async fn gather(host: &dyn Host, image: &Image) -> (Groups, Result<()>) {
    let leaders = || -> Vec<Option<BrokerId>> {
        let Some(topic) = image.topic(CONSUMER_OFFSETS) else { return Vec::new() };
        let leader = |number| Some(host.directory().leader(&TopicPartition::new(topic.id, number))?.broker);
        (0..topic.partition_count()).map(leader).collect()
    };
    let before = leaders();
    let (groups, result) = groups::gather(host, &before.iter().flatten().copied().collect()).await;
    let moved = || Err(Error::Interrupted("a coordinator of groups is missing or has just moved".to_owned()));
    (groups, if before.contains(&None) || before != leaders() { moved() } else { result })
}
