//! A replay verifies each batch once, for as long as its pages stay as they are (rule W8).

use std::os::unix::fs::{FileExt, MetadataExt};

use tempfile::TempDir;

use super::*;
use crate::disk::RealDisk;
use crate::mutation::{Mutation, assert_noticed};
use crate::segment::ReadRange;

const BATCHES: Offset = 8;
const VALUE_BYTES: usize = 40_000;

/// A log on a real disk, which an earlier process has written.
fn restarted() -> (TempDir, Log) {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
    let now = Now { instant: millrace_types::Instant::ZERO, wall: 0 };
    let open = || Log::open(&disk, Path::new("log"), partition, LogConfig::default(), &RecoveryInput::default(), now);
    let mut log = open().unwrap().0;
    for _ in 0..BATCHES {
        let batch = BatchBuilder::new(0, Codec::None).push(None, Some(&[1; VALUE_BYTES][..])).build().unwrap();
        log.append(ValidBatches::check(batch, &BatchLimits::default(), 0).unwrap(), 1, now).unwrap();
    }
    log.take_flush().unwrap().run().unwrap();
    drop(log);
    // A replica flushes the records that its start has found. Until then, the segment counts as being written.
    let (mut log, recovery) = open().unwrap();
    recovery.flush.unwrap().run().unwrap();
    log.flushed(BATCHES);
    (dir, log)
}

/// Reads from `from` to `upto` as a consumer does, and returns the offset after the last batch that it gets.
fn consume(view: &LogView, from: Offset, upto: Offset) -> Offset {
    loop {
        match view.read_for_consumer(from, upto, 1 << 20, true, false).unwrap().0 {
            Slice { cold: Some(job), .. } => job.run(),
            slice => return slice.next,
        }
    }
}

fn is_trusted(view: &LogView, from: Offset, upto: Offset) -> bool {
    view.read_unverified(from, upto, 1 << 20).unwrap().is_cached
}

#[test]
fn the_second_consumer_relies_on_the_first_until_pages_are_loaded() {
    let (_dir, log) = restarted();
    let view = log.view();
    assert_eq!(consume(&view, 0, 4), 4);
    assert!(is_trusted(&view, 1, 4) && !is_trusted(&view, 1, 5));
    assert_eq!(consume(&view, 4, BATCHES), BATCHES);
    assert!(is_trusted(&view, 0, BATCHES));
    view.published.segments.load()[0].warm(ReadRange { from: 7, upto: 8, max_bytes: 1, at_least_one: true });
    assert!(!is_trusted(&view, 0, 4), "the kernel may have read other pages too");
}

#[test]
fn a_batch_that_another_program_overwrites_is_verified_again() {
    let (dir, log) = restarted();
    let view = log.view();
    assert_eq!(consume(&view, 0, BATCHES), BATCHES);
    let path = dir.path().join("log").join(file_name(0, FileKind::Log));
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    let changed_at = || file.metadata().map(|metadata| (metadata.ctime(), metadata.ctime_nsec())).unwrap();
    let before = changed_at();
    // Older kernels count file times in steps of milliseconds.
    while changed_at() == before {
        file.write_all_at(&[2], 5 * VALUE_BYTES as u64 / 2).unwrap();
    }
    assert_eq!(consume(&view, 0, BATCHES), 2);
}

#[test]
fn a_long_read_is_followed_by_as_many_bytes_but_never_beyond_its_end() {
    let (_dir, log) = restarted();
    let segment = Arc::clone(&log.view().published.segments.load()[0]);
    let ahead = |max_bytes| segment.ahead_of(ReadRange { from: 0, upto: BATCHES, max_bytes, at_least_one: true });
    assert_eq!([50_000, 100_000].map(ahead), [None, Some(100_000..200_000)]);
    assert_eq!([200_000, 400_000].map(ahead), [Some(200_000..log.size_bytes()), None]);
}

#[test]
fn trust_in_changed_pages_is_noticed() {
    assert_noticed(
        "trust_in_changed_pages_is_noticed",
        &[
            (Mutation::TrustReloadedPages, the_second_consumer_relies_on_the_first_until_pages_are_loaded),
            (Mutation::TrustChangedFile, a_batch_that_another_program_overwrites_is_verified_again),
        ],
    );
}
