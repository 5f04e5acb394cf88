//! Tests logs under a low limit of open files.
//!
//! There may be more logs with unflushed records than descriptors. If connections use up all descriptors, a log loses
//! nothing: it still flushes, and rejects only appends that need another file.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::ValidBatches;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec};
use millrace_storage::Appended;
use millrace_storage::{AppendError, Disk, Log, LogConfig, RealDisk, RecoveryInput};
use millrace_support::in_own_process;
use millrace_types::{Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

const WALL: i64 = 1_700_000_000_000;
const NOW: Now = Now { instant: Instant::from_micros(0), wall: WALL };

fn open(disk: &Arc<dyn Disk>, number: i32, config: &LogConfig) -> Log {
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), number);
    let dir = format!("topics/t-{number}");
    Log::open(disk, Path::new(&dir), partition, config.clone(), &RecoveryInput::default(), NOW).unwrap().0
}

fn append(log: &mut Log) -> Result<Appended, AppendError> {
    let batch = BatchBuilder::new(WALL, Codec::None).push(None, Some(&[1; 3000])).build().unwrap();
    log.append(ValidBatches::check(batch, &BatchLimits::default(), WALL).unwrap(), 1, NOW)
}

fn flush(log: &mut Log) {
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
}

fn uses_up_its_descriptors() {
    let root = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root.path()).unwrap());
    let mut log = open(&disk, 0, &LogConfig { segment_bytes: 4000, ..LogConfig::default() });
    let mut others = Vec::new();
    while let Ok(file) = std::fs::File::open("/dev/null") {
        others.push(file);
    }

    let refused = append(&mut log).unwrap_err();
    assert!(refused.to_string().contains("ulimit -n") && !log.is_poisoned(), "{refused}");
    // Several flush threads can sync a directory without any free descriptor. They race only when one of them begins
    // just as another frees the spare descriptor, so they need many rounds.
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..2000 {
                    disk.sync_dir(Path::new("")).unwrap();
                }
            });
        }
    });
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        // Under this limit, the place of the spare descriptor is of no use either. The next sync takes it back.
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(3), ..limit }).unwrap();
        let synced = disk.sync_dir(Path::new(""));
        setrlimit(Resource::Nofile, limit).unwrap();
        synced.and_then(|()| disk.sync_dir(Path::new(""))).unwrap();
    }
    // With a single free descriptor, the log can append, flush and roll.
    others.pop();
    for offset in 0..3 {
        assert_eq!(append(&mut log).unwrap().base_offset, offset);
        flush(&mut log);
    }
}

fn writes_more_logs_than_it_has_descriptors() {
    let root = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root.path()).unwrap());
    let config = LogConfig::default();
    let mut logs: Vec<Log> = (0..150).map(|number| open(&disk, number, &config)).collect();
    for offset in 0..3 {
        for log in &mut logs {
            assert_eq!(append(log).unwrap().base_offset, offset);
        }
        // The logs have not used up all descriptors. Opening `/dev/null` stands in for accepting a connection.
        drop(std::fs::File::open("/dev/null").unwrap());
    }
    // All flushes are under way at once, as when the broker stops.
    let works: Vec<_> = logs.iter_mut().map(|log| log.take_flush().unwrap()).collect();
    for (log, work) in logs.iter_mut().zip(works) {
        work.run().unwrap();
        log.flushed(work.upto);
        assert_eq!(log.view().read(0, 3, 1 << 20, true).unwrap().next, 3);
    }
}

#[test]
fn a_log_stays_open_without_free_descriptors() {
    in_own_process("ulimit -n 64", uses_up_its_descriptors);
}

#[test]
fn logs_with_unflushed_records_share_the_descriptors() {
    in_own_process("ulimit -n 64", writes_more_logs_than_it_has_descriptors);
}
