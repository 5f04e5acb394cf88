//! Runs the contract on ext4, XFS and overlayfs, and checks that a flush reaches the device below them.
//!
//! Each test starts this program again in a mount namespace. There the filesystem is on a loop device, whose image is
//! in a small tmpfs. The device counts the flushes of its cache, and refuses writes to new blocks once the tmpfs is full.
//! That needs root and `mkfs`. Without them a test is skipped, unless `MILLRACE_FILESYSTEMS` is `required`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, mpsc};

use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_storage::partition_dir;
use millrace_storage::wal::{NewStart, Wal};
use millrace_storage::{Disk, DiskError, FaultPlan, FileRef, FlushJob, FlushWork, JournalOptions, RealDisk, SimDisk};
use millrace_storage::{
    Log, LogConfig, RecoveryInput, SharedJournal, SharedJournalOptions, StorageOptions, StorageThreads,
};
use millrace_support::{assert_passed, skip, skip_unless_required};
use millrace_types::{DirectoryId, Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

/// The variable with the directory that holds the mounts `backing` and `device`.
const PLACE: &str = "MILLRACE_FILESYSTEM_PLACE";
const PAGE: usize = 4096;
/// More files than the cache of descriptors keeps open, so that some are flushed after they were closed.
const FILES: usize = 48;

#[test]
fn ext4_keeps_the_contract() {
    run_on("mkfs.ext4 -q -b 4096", "export TMPDIR=$PWD/device");
}

#[test]
fn xfs_keeps_the_contract() {
    run_on("mkfs.xfs -q", "export TMPDIR=$PWD/device");
}

#[test]
fn overlayfs_keeps_the_contract() {
    run_on(
        "mkfs.ext4 -q -b 4096",
        "mkdir device/lower device/upper device/work merged && export TMPDIR=$PWD/merged && \
         mount -t overlay -o lowerdir=device/lower,upperdir=device/upper,workdir=device/work overlay merged",
    );
}

/// Runs the tests of the real disk, and those of the device. The latter need blocks that were never written, so each
/// gets a new filesystem. `then` sets the directory for their files.
fn run_on(mkfs: &str, then: &str) {
    for tests in ["disk_contract::real:: disk_contract::all_disks", "--ignored filesystems::child_"] {
        match run_once(mkfs, then, tests) {
            Ok(ran) if ran.stdout.windows(8).any(|text| text == b"running ") => assert_passed(&ran),
            failed => {
                let reason = format!("`{mkfs}` cannot be mounted here: {failed:?}");
                return skip_unless_required("MILLRACE_FILESYSTEMS", &reason);
            }
        }
    }
}

fn run_once(mkfs: &str, then: &str, tests: &str) -> std::io::Result<Output> {
    let script = format!(
        "mkdir backing device && mount -t tmpfs -o size=128m tmpfs backing && truncate -s 320M backing/image && \
         {mkfs} backing/image && mount -o loop backing/image device && {then} && \
         cd \"$CARGO_MANIFEST_DIR\" && exec \"$0\" {tests}"
    );
    let place = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script]).arg(std::env::current_exe().unwrap());
    command.current_dir(place.path()).env(PLACE, place.path()).env("CARGO_MANIFEST_DIR", env!("CARGO_MANIFEST_DIR"));
    command.output()
}

#[test]
#[ignore = "needs a filesystem of its own; started by the tests above"]
fn child_finds_that_flushes_reach_the_device() {
    let Some(place) = std::env::var_os(PLACE).map(PathBuf::from) else { return skip("only other tests start it") };
    let disk = RealDisk::open(&std::env::temp_dir()).unwrap();
    disk.set_open_files(0);
    let create = |number: usize| {
        let file = disk.create(Path::new(&number.to_string()), 16 * PAGE as u64, 0).unwrap();
        file.allow_closing();
        file
    };
    let files: Vec<FileRef> = (0..FILES).map(create).collect();
    let write_all = |page: usize| {
        for file in files.iter() {
            file.write_at((page * PAGE) as u64, &[&[7; PAGE]]).unwrap();
        }
    };

    // A file whose writes are guaranteed is never opened again, so it needs no name.
    let guarantees: Vec<_> = files.iter().map_while(|file| file.guarantee_writes()).collect();
    if !guarantees.is_empty() {
        assert_eq!(guarantees.len(), 8, "half of the smallest cache");
        disk.rename(Path::new("0"), Path::new("away")).unwrap();
        for _ in 0..3 {
            write_all(1);
        }
        disk.rename(Path::new("away"), Path::new("0")).unwrap();
    }
    drop(guarantees);

    // From the second round on, the writes change no metadata. The filesystem then has no journal to commit.
    for round in 0..10 {
        write_all(1);
        let before = cache_flushes(&place);
        for result in flush_together(&files) {
            result.unwrap();
        }
        assert!(cache_flushes(&place) > before, "round {round} is left in the device's cache");
    }
    write_all(1);
    for file in &files {
        let before = cache_flushes(&place);
        file.flush().unwrap();
        assert!(cache_flushes(&place) > before, "{:?} is left in the device's cache", file.path());
    }

    journaled_appends_reach_the_device(&place);

    let mut filler = std::fs::File::create(place.join("backing/filler")).unwrap();
    while filler.write_all(&[1; PAGE]).is_ok() {}
    write_all(8);
    assert!(flush_together(&files).iter().all(Result::is_err), "a write that the device refused counts as durable");
    for file in &files {
        assert!(file.flush().is_err(), "a second flush of {:?} hides the failure", file.path());
    }
}

fn journaled_appends_reach_the_device(place: &Path) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&std::env::temp_dir()).unwrap());
    let (journal, _) = SharedJournal::open(&disk, SharedJournalOptions::default(), 1).unwrap();
    let partition = TopicPartition::new(TopicId(Uuid::nil()), 0);
    let now = Now { instant: Instant::ZERO, wall: 1 };
    let config = LogConfig { journal: journal.clone(), ..LogConfig::default() };
    let (mut log, _) =
        Log::open(&disk, &partition_dir(partition), partition, config, &RecoveryInput::default(), now).unwrap();
    for round in 0..10 {
        let batch = BatchBuilder::new(now.wall, Codec::None).push(None, Some(b"small")).build().unwrap();
        log.append(ValidBatches::check(batch, &BatchLimits::default(), now.wall).unwrap(), 1, now).unwrap();
        let work = log.take_flush().unwrap();
        let before = cache_flushes(place);
        let flush_own_files = |files: &[FileRef]| {
            assert_eq!(round, 0, "only the first append to a segment flushes its own file");
            files.iter().try_for_each(|file| file.flush())
        };
        journal.flush_group(&[(partition, &work)], flush_own_files).unwrap();
        assert!(cache_flushes(place) > before, "append {round} is left in the device's cache");
        log.flushed(work.upto);
        if journal.is_checkpoint_due() || round == 0 {
            journal.checkpoint().unwrap();
        }
    }
}

/// Hands all files to the storage threads at once, and returns the results of their flushes.
fn flush_together(files: &[FileRef]) -> Vec<Result<(), DiskError>> {
    // The write-ahead log is on a simulated disk, so that its flushes do not count.
    let elsewhere: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
    let start = NewStart { directory: DirectoryId(Uuid::nil()), boot_id: "boot".into(), nonce: 0 };
    let wal = Wal::open(&elsewhere, Path::new("qstate"), JournalOptions::default(), start).unwrap();
    let threads = StorageThreads::start(StorageOptions::default(), wal).unwrap();
    let (report, results) = mpsc::sync_channel(files.len());
    for (partition, file) in (0..).zip(files) {
        let work = FlushWork::of_file(Arc::clone(file), 1);
        let report = report.clone();
        let done = Arc::new(move |_, result| report.send(result).unwrap());
        threads
            .handle()
            .flush(FlushJob { tp: TopicPartition::new(TopicId(Uuid::nil()), partition), work, done })
            .unwrap();
    }
    let results = results.iter().take(files.len()).collect();
    let _unclean_after_a_failure = threads.stop();
    results
}

/// The number of times that the loop device has flushed its cache.
fn cache_flushes(place: &Path) -> u64 {
    let device = rustix::fs::stat(place.join("device")).unwrap().st_dev;
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    std::fs::read_to_string(path).unwrap().split_whitespace().nth(15).unwrap().parse().unwrap()
}
