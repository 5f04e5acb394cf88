//! Removes data left behind when the process exited during a topic deletion or reassignment ([`Orphans`]). The
//! write-ahead log entries are dropped before the broker serves clients; directories of deleted topics are removed in
//! the background.
//!
//! A log stays unless its deletion or its retirement is recorded (rule W11).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_node::host::StoredHardState;
use millrace_node::metadata_core::Orphans;
use millrace_raft::ReplicaKey;
use millrace_replica::HardState;
use millrace_storage::wal::Wal;
use millrace_storage::{
    Disk, DiskError, PartitionRemoval, StorageHandle, StorageJob, TOPICS_DIR, parse_partition_dir,
    remove_partition_dir, sync_removals,
};
use millrace_types::TopicPartition;

/// Finds the partitions on the disk that do not match `image`, the replayed metadata.
///
/// # Errors
/// The directory of the partitions cannot be listed.
pub(crate) fn find(disk: &dyn Disk, image: &Image, wal: &Wal, me: ReplicaKey) -> Result<Orphans, DiskError> {
    let entries = match disk.list(Path::new(TOPICS_DIR)) {
        Err(error) if error.is_not_found() => Vec::new(),
        entries => entries?,
    };
    let mut found = BTreeSet::new();
    for entry in entries {
        match parse_partition_dir(&entry.name).filter(|_| entry.is_dir) {
            Some(partition) => drop(found.insert(partition)),
            None => tracing::warn!(name = entry.name, "ignoring an entry that is not a partition directory"),
        }
    }
    let remembered = wal.partitions().map(|(partition, state)| (partition, HardState::from(state))).collect();
    Ok(Orphans::find(image, &remembered, &found, me))
}

/// Durably drops the orphans (partitions left over from an interrupted deletion or reassignment) from the write-ahead
/// log.
///
/// Also removes the data of retired replicas (those reassigned away from this broker). This removal cannot run in the
/// background: once the broker is serving, the same partitions may be assigned to it again.
///
/// # Errors
/// Fails if the write-ahead log cannot be written; the caller must then remove no directory. Also fails if the data of
/// a retired replica cannot be removed, since a future replica of that partition would mistake it for its own.
pub(crate) fn forget(
    orphans: &Orphans,
    disk: &dyn Disk,
    wal: &mut Wal,
    remembered: &mut BTreeMap<TopicPartition, StoredHardState>,
) -> Result<(), DiskError> {
    let records = orphans.records();
    if !records.is_empty() {
        wal.write(&records)?;
        wal.flush()?;
    }
    for partition in orphans.former() {
        remove_partition_dir(disk, *partition)?;
        tracing::info!(%partition, "removed the data of a replica that a witness has replaced");
    }
    for (partition, hard_state) in orphans.retired() {
        remove_partition_dir(disk, *partition)?;
        tracing::info!(%partition, "removed the data of an interrupted reassignment");
        remembered.insert(*partition, StoredHardState::of_retired(hard_state));
    }
    remembered.retain(|partition, _| wal.partition(*partition).is_some());
    // This also covers a removal that the previous process has not finished.
    sync_removals(disk)
}

/// Queues a storage job that removes the directories of deleted topics. If a removal fails, the next start tries again.
pub(crate) fn remove(orphans: &Orphans, disk: &Arc<dyn Disk>, storage: &StorageHandle) {
    if orphans.deleted().is_empty() {
        return;
    }
    let removal = |partition: &TopicPartition| (*partition, PartitionRemoval::new(Arc::clone(disk), *partition));
    let mut removals: Vec<_> = orphans.deleted().iter().map(removal).collect();
    let job = StorageJob::removal("remove orphans", move || {
        let Some((partition, removal)) = removals.last_mut() else { return false };
        match removal.step() {
            None => return true,
            Some(Ok(())) => tracing::info!(%partition, "removed the data of an interrupted deletion"),
            Some(Err(error)) => {
                tracing::warn!(%partition, %error, "the directory of a deleted partition cannot be removed");
            }
        }
        removals.pop();
        !removals.is_empty()
    });
    if let Err(error) = storage.run(job) {
        tracing::warn!(%error, "cannot queue the removal of deleted partitions' directories; the next start retries");
    }
}
