//! The producer snapshot at the local start, which stands for all records that are only in the store (rule B8).
//!
//! A follower that lacks those records does not fetch them. It skips to the *tail*: the leader's segment that contains
//! the tiered offset. The leader finds its snapshot at that offset with a [`SnapshotJob`], and the follower stores it
//! with a [`TailJob`].
//!
//! No replay of local records can rebuild the snapshot at the local start. So the log keeps a second *copy* of it in
//! its own directory, in the file `start-snapshot`.
//!
//! Each job gets a `turn` from `Log::ahead`, the log's background work. The turn lets only one job write snapshots at a
//! time. If the log is truncated after the job was created, the turn writes nothing.

use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Log;
use super::prepare::SnapshotTurn;
use crate::error::LogError;
use crate::flusher::StorageJob;
use crate::producer_state::{
    ProducerLimits, advance, decode_snapshot, encode_snapshot, list_snapshots, read_snapshot, replay_start,
};
use crate::recovery::remove_snapshot;
use crate::segment::SegmentDirectory;
use crate::view::{LogView, ReplayedSnapshot};

/// Finds the producer snapshot at an offset between two batches. It may block on disk I/O.
#[derive(Debug)]
pub struct SnapshotJob {
    home: SegmentDirectory,
    view: LogView,
    turn: SnapshotTurn,
    offset: Offset,
    producer_limits: ProducerLimits,
    /// Compaction may have removed the transaction markers below this offset.
    markers_from: Offset,
}

/// Stores another log's producer snapshot, before this log skips to its offset. It may block on disk I/O.
#[derive(Debug)]
pub struct TailJob {
    home: SegmentDirectory,
    turn: SnapshotTurn,
    offset: Offset,
    snapshot: Bytes,
}

impl Log {
    /// Returns the job that finds the producer snapshot at `offset`.
    #[must_use]
    pub fn snapshot_at(&self, offset: Offset) -> SnapshotJob {
        SnapshotJob {
            home: self.home.clone(),
            view: self.view(),
            turn: self.ahead.snapshot_turn(),
            offset,
            producer_limits: ProducerLimits::of(&self.config),
            markers_from: self.compaction.state.markers_from(self.log_start()),
        }
    }

    /// Returns the job that tries again to write the second copy of the snapshot at the local start. Returns `None` if
    /// no attempt has failed, or while the disk is full.
    pub(super) fn copy_again(&self) -> Option<StorageJob> {
        (self.ahead.lacks_copy() && !self.is_disk_full()).then(|| {
            let home = self.home.clone();
            let turn = self.ahead.snapshot_turn();
            // Without an offset, `copy` takes that of the failed attempt.
            StorageJob::new("copy the producer snapshot", move || turn.copy(&home, None))
        })
    }

    /// Returns the job that stores the `snapshot` at `offset`, for [`Log::skip_to`].
    #[must_use]
    pub fn store_tail(&self, offset: Offset, snapshot: Bytes) -> TailJob {
        TailJob { home: self.home.clone(), turn: self.ahead.snapshot_turn(), offset, snapshot }
    }
}

impl SnapshotJob {
    /// Returns the snapshot.
    ///
    /// # Errors
    /// Its file is missing or corrupt, and the records before it cannot be read.
    pub fn read(&self) -> Result<Bytes, LogError> {
        read_snapshot(&self.home, self.offset).map_or_else(|| self.replay(), Ok)
    }

    /// Makes sure that the snapshot is durable, so that the records before it may leave the disk. Returns its offset.
    /// If it cannot be written, as on a full disk, an earlier snapshot takes its place.
    ///
    /// # Errors
    /// As [`SnapshotJob::read`], or the disk fails.
    pub fn secure(&self) -> Result<Offset, LogError> {
        let home = &self.home;
        let mut offset = self.offset;
        if read_snapshot(home, offset).is_none()
            && let Err(error) = self.replay().and_then(|bytes| Ok(self.turn.write(home, offset, &bytes)?))
        {
            let segments = self.view.segments();
            let earlier = self.view.local_start() + 1..offset;
            let mut bases = segments.iter().map(|segment| segment.base());
            offset = bases.rfind(|base| earlier.contains(base) && read_snapshot(home, *base).is_some()).ok_or(error)?;
        }
        home.disk.sync_dir(&home.dir)?;
        // This offset becomes the local start, so its snapshot needs the second copy.
        self.turn.copy(home, Some(offset));
        Ok(offset)
    }

    /// Computes the snapshot from an earlier one and the batches after that.
    fn replay(&self) -> Result<Bytes, LogError> {
        let Self { home, view, offset, .. } = self;
        let segments = view.segments();
        let start = view.local_start();
        let snapshots = list_snapshots(home)?;
        // The segment in which the replay ends. Its `life` is a counter that rises when it is truncated or removed.
        let last_segment = segments.iter().rfind(|segment| segment.base() < *offset);
        let last_segment = last_segment.map(|segment| (Arc::downgrade(segment), segment.life()));
        let (mut state, mut from) = replay_start(home, &segments, *offset, &snapshots, self.markers_from)?;
        // The result of the previous replay is a closer start if it lies between `from` and `offset`. It is valid only
        // if it ends in the same segment, and that segment was not truncated since.
        let cached = view.published.replayed.lock().clone();
        if let Some((cached, (segment, life))) = cached.zip(last_segment.as_ref())
            && cached.segment.ptr_eq(segment)
            && cached.life == *life
            && (from + 1..*offset).contains(&cached.offset)
            && let Ok(replayed) = decode_snapshot(cached.offset, &cached.bytes)
        {
            state = replayed;
            from = cached.offset;
        }
        let is_corrupt = view.quarantined().iter().any(|corrupt| corrupt.start < *offset && corrupt.end > start);
        // The replay reads only headers, and the snapshot's checksum would hide a corrupt one for good.
        if *offset < start || is_corrupt || view.first_unreadable(from.max(start)..*offset).is_some() {
            let dir = home.dir.display();
            return Err(LogError::Layout(format!("{dir}: the records below offset {offset} are deleted or corrupt")));
        }
        let state = advance(state, &segments, from..*offset, self.producer_limits)?;
        let bytes = Bytes::from(encode_snapshot(*offset, &state));
        *view.published.replayed.lock() = last_segment.map(|(segment, life)| ReplayedSnapshot {
            segment,
            life,
            offset: *offset,
            bytes: bytes.clone(),
        });
        Ok(bytes)
    }
}

impl TailJob {
    /// Makes the snapshot durable, and with it the log's directory.
    ///
    /// # Errors
    /// The snapshot is corrupt, or the disk fails. The log is unchanged.
    pub fn run(self) -> Result<(), LogError> {
        let SegmentDirectory { disk, dir, .. } = &self.home;
        decode_snapshot(self.offset, &self.snapshot).map_err(|error| LogError::Layout(error.to_string()))?;
        disk.create_dir(dir)?;
        dir.ancestors().skip(1).try_for_each(|ancestor| disk.sync_dir(ancestor))?;
        if let Err(error) = self.turn.write(&self.home, self.offset, &self.bytes()) {
            remove_snapshot(&self.home, self.offset)?;
            return Err(error.into());
        }
        self.turn.copy(&self.home, Some(self.offset));
        Ok(())
    }

    #[mutation(ResetWithoutProducers => encode_snapshot(self.offset, &Default::default()).into())]
    fn bytes(&self) -> Bytes {
        self.snapshot.clone()
    }
}
