//! Measures how long a group flush of N dirty files takes with several numbers of threads.
//!
//! `cargo run --release -p millrace-storage --example group_flush -- DIRECTORY [ROUNDS]`. Each round dirties 4 KiB in
//! each of N preallocated files and sends N flush jobs at once; the time runs until the last is done. Prints medians
//! and 90th percentiles in microseconds. Run it on the filesystem of the future data directory, while other programs
//! put their usual load on it.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use millrace_storage::wal::{NewStart, Wal};
use millrace_storage::{Disk, FileRef, FlushJob, FlushWork, JournalOptions, RealDisk};
use millrace_storage::{StorageHandle, StorageOptions, StorageThreads};
use millrace_types::{DirectoryId, TopicId, TopicPartition};
use uuid::Uuid;

const FILE_BYTES: u64 = 1 << 20;
const COUNTS: [usize; 10] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 1024];
const THREADS: [usize; 3] = [1, 4, 8];

fn start(disk: &Arc<dyn Disk>) -> Result<Vec<StorageThreads>, Box<dyn Error>> {
    let mut started = Vec::new();
    for flush_threads in THREADS {
        let boot = NewStart { directory: DirectoryId(Uuid::from_u128(1)), boot_id: "bench".into(), nonce: 0 };
        let dir = format!("qstate-{flush_threads}");
        let wal = Wal::open(disk, Path::new(&dir), JournalOptions::default(), boot)?;
        let options = StorageOptions { flush_threads, ..StorageOptions::default() };
        started.push(StorageThreads::start(options, wal)?);
    }
    Ok(started)
}

/// Writes a page of each file, flushes all files, and returns how long the flushes took.
fn round(handle: &StorageHandle, files: &[FileRef], number: u64) -> Result<Duration, Box<dyn Error>> {
    let page = [number as u8; 4096];
    let (report, outcomes) = mpsc::channel();
    for file in files {
        file.write_at(number * 4096 % FILE_BYTES, &[&page])?;
    }
    let begin = Instant::now();
    for (partition, file) in (0..).zip(files) {
        let tp = TopicPartition::new(TopicId(Uuid::nil()), partition);
        let work = FlushWork::of_file(Arc::clone(file), number as i64);
        let report = report.clone();
        let done = Arc::new(move |_, result| drop(report.send(result)));
        handle.flush(FlushJob { tp, work, done })?;
    }
    for _ in files {
        outcomes.recv()??;
    }
    Ok(begin.elapsed())
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let root = arguments.next().ok_or("give a directory")?;
    let rounds: u64 = arguments.next().map_or(Ok(30), |text| text.parse())?;
    let root = Path::new(&root).join("group_flush");
    std::fs::create_dir_all(&root)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&root)?);
    let threads = start(&disk)?;
    println!("| files | {} |", THREADS.map(|threads| format!("{threads} threads")).join(" | "));
    for count in COUNTS {
        let create = |number| disk.create(Path::new(&format!("{count}-{number}")), FILE_BYTES, FILE_BYTES);
        let files: Vec<FileRef> = (0..count).map(create).collect::<Result<_, _>>()?;
        let mut times = vec![Vec::new(); THREADS.len()];
        for number in 0..rounds * THREADS.len() as u64 {
            // The numbers of threads alternate, so that load from other processes affects all of them.
            let turn = number as usize % THREADS.len();
            times[turn].push(round(&threads[turn].handle(), &files, number)?.as_micros());
        }
        let cells = times.iter_mut().map(|times| {
            times.sort_unstable();
            format!("{} ({})", times[times.len() / 2], times[times.len() * 9 / 10])
        });
        println!("| {count} | {} |", cells.collect::<Vec<_>>().join(" | "));
    }
    threads.into_iter().try_for_each(StorageThreads::stop)?;
    std::fs::remove_dir_all(&root)?;
    Ok(())
}
