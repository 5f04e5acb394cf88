//! The kinds of writes to the write-ahead log, and the handling of their completion.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::sessions::{PeerEvent, SessionsEvent};
use millrace_raft::ReplicaInstance;
use millrace_replica::{HardState, ReplicaEvent};
use millrace_storage::wal::{Record, ReportedStart, SeenStart, WalHeartbeat};
use millrace_storage::{DiskError, PartitionRemoval, StorageJob, sync_removals};
use millrace_types::{BrokerId, Offset, TopicPartition};

use super::{Host, Message, SeedEvent, SupervisorEvent};
use crate::metadata_core::MetadataEvent;

/// The broker records each peer's incarnation in the write-ahead log. If that write fails, it is retried after this
/// delay.
const SEEN_START_PAUSE: Duration = Duration::from_secs(1);

/// The delay before retrying the write that records a partition's removal, after the disk was full.
pub(super) const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

/// Records for the write-ahead log, with their purpose.
#[derive(Debug, Clone)]
pub struct WalWrite {
    records: Vec<Record>,
    purpose: Purpose,
}

#[derive(Debug, Clone)]
enum Purpose {
    Replica { partition: TopicPartition, token: u64 },
    SeenStart { broker: BrokerId, token: u64 },
    ReportedStart,
    WalHeartbeats,
    Seed(TopicPartition),
    Removal { partition: TopicPartition, retired: Option<Box<HardState>> },
}

impl WalWrite {
    /// Creates a write of a replica's or witness's hard state.
    pub(super) const fn replica(partition: TopicPartition, token: u64, records: Vec<Record>) -> Self {
        Self { records, purpose: Purpose::Replica { partition, token } }
    }

    /// Creates the write that completes the first log of a seeded replica.
    pub(super) const fn seed(partition: TopicPartition, records: Vec<Record>) -> Self {
        Self { records, purpose: Purpose::Seed(partition) }
    }

    /// Creates a write that records which process start (incarnation) of a peer this broker has seen. The session with
    /// that peer begins only after this write.
    pub(super) fn seen_start(token: u64, seen: SeenStart) -> Self {
        Self { records: vec![Record::Seen(seen)], purpose: Purpose::SeenStart { broker: seen.broker, token } }
    }

    /// A peer has reported which incarnation of this broker it has seen. Creates the write that records this report.
    /// Nothing waits for this write to complete.
    pub(super) fn reported_start(reported: ReportedStart) -> Self {
        Self { records: vec![Record::Reported(reported)], purpose: Purpose::ReportedStart }
    }

    /// Creates a write of this process's next WAL heartbeat, and of the last WAL heartbeats of its peers.
    pub(super) fn wal_heartbeats(wal_heartbeats: &[(ReplicaInstance, u32)]) -> Self {
        let record = |&(process, count): &(ReplicaInstance, u32)| {
            Record::WalHeartbeat(WalHeartbeat {
                directory: process.key.directory,
                incarnation: process.incarnation,
                count,
            })
        };
        Self { records: wal_heartbeats.iter().map(record).collect(), purpose: Purpose::WalHeartbeats }
    }

    /// Creates a write that drops a partition's hard state. If the replica was moved away rather than deleted,
    /// `retired` holds the part of the hard state that must be kept, such as the vote.
    ///
    /// The partition's files are removed only after this write. A crash in between leaves files without hard state,
    /// which the next start removes. The opposite order could leave hard state without files, which would look like
    /// lost records.
    pub(super) fn removal(partition: TopicPartition, retired: Option<Box<HardState>>) -> Self {
        let records = match &retired {
            Some(hard_state) => hard_state.retirement(partition),
            None => vec![Record::Forget { tp: partition }],
        };
        Self { records, purpose: Purpose::Removal { partition, retired } }
    }

    /// Returns the records to write.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Handles the result of the write. Depending on the write's purpose, notifies the waiting core, removes the
    /// partition's files, or schedules a retry.
    pub fn done(self, result: Result<(), DiskError>, host: &mut impl Host) {
        match (&self.purpose, result) {
            (&Purpose::Replica { partition, token }, result) => {
                host.send(Message::Replica(partition, ReplicaEvent::WriteDone { token, result }));
            }
            (&Purpose::SeenStart { broker, token }, Ok(())) => {
                host.send(Message::Sessions(SessionsEvent::Peer { broker, event: PeerEvent::Remembered { token } }));
            }
            (Purpose::SeenStart { broker, .. }, Err(error)) => {
                tracing::error!(%broker, %error, "cannot persist a peer's incarnation; no session with the peer until a retry succeeds");
                host.retry_after(SEEN_START_PAUSE, self);
            }
            (&Purpose::Seed(partition), Ok(())) => host.send(SeedEvent::written(partition, self.records)),
            (Purpose::Seed(partition), Err(error)) => {
                tracing::error!(%partition, %error, "cannot restore a replica: the write-ahead log fails; retrying");
                host.retry_after(FULL_DISK_PAUSE, self);
            }
            (Purpose::WalHeartbeats, result) => {
                host.send(Message::Sessions(SessionsEvent::WalHeartbeatWritten { is_durable: result.is_ok() }));
            }
            (Purpose::ReportedStart, Ok(())) => {}
            (Purpose::ReportedStart, Err(error)) => {
                tracing::warn!(%error, "cannot persist the incarnation that a peer reported for this broker");
            }
            (Purpose::Removal { partition, retired }, Ok(())) => remove_data(*partition, retired.clone(), host),
            // Removing the partition frees disk space, so retry instead of waiting for the next restart.
            (Purpose::Removal { partition, .. }, Err(error)) if error.is_full() => {
                tracing::warn!(%partition, %error, "the disk is too full to record the removal of a partition; retrying");
                host.retry_after(FULL_DISK_PAUSE, self);
            }
            (Purpose::Removal { partition, .. }, Err(error)) => {
                tracing::error!(%partition, %error, "cannot record the removal of a partition; its data stays until the next start");
            }
        }
    }
}

/// Removes a partition's files on a storage thread.
///
/// `retired` is set if the replica was moved away rather than deleted. In that case the metadata core is notified once
/// the files are gone. The metadata core may be waiting for this to start a new replica of the same partition.
fn remove_data(partition: TopicPartition, mut retired: Option<Box<HardState>>, host: &mut impl Host) {
    let disk = Arc::clone(&host.context().disk);
    let mut removal = PartitionRemoval::new(Arc::clone(&disk), partition);
    let complete = host.completer();
    let journal = host.context().journal.clone();
    host.run(StorageJob::removal("remove a partition", move || {
        // The shared journal keeps files open, and with them their space. A replay skips a missing file.
        let _space_stays_used = journal.release(partition, Offset::MAX);
        let Some(result) = removal.step() else { return true };
        // A deleted topic never returns.
        let result = result.and_then(|()| if retired.is_some() { sync_removals(&*disk) } else { Ok(()) });
        // On a copy-on-write file system, even the removal of a file needs space.
        if result.as_ref().is_err_and(DiskError::is_full) {
            tracing::warn!(%partition, "the disk is too full to remove the data of a partition; retrying");
            let write = WalWrite::removal(partition, retired.take());
            complete(Message::Supervisor(partition, SupervisorEvent::RetryRemoval(write)));
            return false;
        }
        if let Err(error) = result {
            tracing::error!(%partition, %error, "cannot remove the data of a partition; it stays until the next start");
            return false;
        }
        tracing::debug!(%partition, "removed the data of a partition");
        if let Some(hard_state) = retired.take() {
            complete(MetadataEvent::ReplicaRetired { partition, hard_state }.into());
        }
        false
    }));
}
