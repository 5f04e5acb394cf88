//! A segment's file has one open handle at a time, even while a storage thread allocates space ahead of need.
//!
//! Each handle remembers the file's length. A handle that fails to grow the file truncates it back to that length. With
//! two handles, this could remove acknowledged records that were appended through the other one.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::ValidBatches;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec};
use millrace_storage::{Disk, Log, LogConfig, OpenSegments, RealDisk, RecoveryInput};
use millrace_types::{Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

const WALL: i64 = 1_700_000_000_000;
const NOW: Now = Now { instant: Instant::from_micros(0), wall: WALL };

fn open(disk: &Arc<dyn Disk>, dir: &str, config: &LogConfig) -> Log {
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
    Log::open(disk, Path::new(dir), partition, config.clone(), &RecoveryInput::default(), NOW).unwrap().0
}

fn append(log: &mut Log, len: usize) {
    let batch = BatchBuilder::new(WALL, Codec::None).push(None, Some(&vec![1; len])).build().unwrap();
    log.append(ValidBatches::check(batch, &BatchLimits::default(), WALL).unwrap(), 1, NOW).unwrap();
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
}

/// Counts this process's open file descriptors for `file`.
fn handles(file: &Path) -> usize {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
    descriptors.filter(|entry| std::fs::read_link(entry.as_ref().unwrap().path()).is_ok_and(|to| to == file)).count()
}

#[test]
fn a_file_is_not_opened_again_while_space_is_allocated_for_it() {
    let root = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root.path()).unwrap());
    let config = LogConfig { segment_bytes: 1 << 20, open_segments: OpenSegments::new(1), ..LogConfig::default() };
    let file = root.path().canonicalize().unwrap().join("topics/a-0/00000000000000000000.log");
    let mut log = open(&disk, "topics/a-0", &config);
    let mut other = open(&disk, "topics/b-0", &config);
    append(&mut log, 40_000);
    let ahead = log.prepare().expect("more than half is used");

    // Only one segment may be open, so appending to `other` tries to close the segment of `log`. The job `ahead` still
    // holds that file, so it must stay open and must not be opened a second time.
    for _ in 0..3 {
        append(&mut other, 10);
    }
    append(&mut log, 10);
    assert_eq!(handles(&file), 1, "after the segment was idle");

    log.set_config(LogConfig { segment_bytes: 2 << 20, ..config });
    append(&mut log, 40_000);
    assert_eq!(handles(&file), 1, "after its limit was raised");

    log.prepared(ahead.run());
    for _ in 0..3 {
        append(&mut other, 10);
    }
    assert_eq!(handles(&file), 0, "the file is closed with its last handle");
    let view = log.view();
    assert!(view.read(2, 3, 1 << 20, true).unwrap().bytes.len() > 40_000);
}
