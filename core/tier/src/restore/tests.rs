//! Restores and audits a partition that the real uploader has written.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, Codec, marker_batch};
use millrace_storage::wal::{HardState, Record};
use millrace_storage::{CrashKind, Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk, TierSizes, partition_dir};
use millrace_types::TransactionOutcome::{Abort, Commit};
use millrace_types::{Instant, Marker, Now, Producer, TierSettings, TopicId, TopicPartition, TransactionFlow};
use parking_lot::Mutex;

use super::*;
use crate::{EpochMark, Failure, FormatError, Manifest, MemoryStore, Name, PartitionPath, StoreError, UploadContext};
use crate::{UploadEffect, Uploader};

const NOW: Now = Now { instant: Instant::ZERO, wall: 1_000 };
const EPOCH: i32 = (1 << 20) - 1;
const ALL: RestoreRange = RestoreRange::Uploaded(i32::MAX);

/// The end of the uploaded records. Producers 7 and 8 have a transaction across it, and only 8 aborts.
const END: i64 = 24;

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicId(uuid::Uuid::nil()), number)
}

fn partition_path() -> PartitionPath {
    PartitionPath::new("c/t/", 0)
}

fn config(keeps_all_local: bool) -> LogConfig {
    let tier = TierSettings {
        folder: 1,
        path: "c/t/".to_owned(),
        is_restored: true,
        copies: true,
        keeps_all_local,
        local_retention_ms: -1,
        local_retention_bytes: -1,
        segment_ms: i64::MAX,
        sweep_interval_ms: 1_000,
    };
    let tier_sizes = TierSizes { block: 150, object: 300, page: 2 };
    LogConfig { segment_bytes: 600, tier: Some(Arc::new(tier)), tier_sizes, ..LogConfig::default() }
}

fn blank(seed: u64) -> SimDisk {
    SimDisk::new(seed, FaultPlan::default())
}

fn open(disk: &SimDisk, config: LogConfig, records: &[Record]) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut state = HardState::default();
    records.iter().for_each(|record| state.apply(record));
    let known = RecoveryInput::from_state(&state, false);
    let (log, recovery) = Log::open(&disk, &partition_dir(partition(0)), partition(0), config, &known, NOW).unwrap();
    assert!(recovery.corruption.is_none() && recovery.corrupt_segments.is_empty(), "{recovery:?}");
    log
}

fn append(log: &mut Log, batch: &[u8]) {
    let mut batch = batch.to_vec();
    batch[..8].copy_from_slice(&log.log_end().to_be_bytes());
    batch[12..16].copy_from_slice(&3_i32.to_be_bytes());
    log.append_replicated(&batch.into(), NOW).unwrap();
}

/// A store with the pinned partition.
fn store() -> Mutex<MemoryStore> {
    let mut log = open(&blank(0), config(false), &[]);
    let mut store = MemoryStore::default();
    let record = |id| BatchBuilder::new(NOW.wall, Codec::None).producer(id, 0, 0).transactional().push(None, None);
    let marker = |id, outcome| {
        let producer = Producer { id, epoch: 0 };
        let flow = TransactionFlow::V1;
        marker_batch(&Marker { producer, outcome, flow, coordinator_epoch: 5, decided_at: None }, NOW.wall).unwrap()
    };
    (0..END - 2).for_each(|offset| append(&mut log, &record(7 + offset % 2).build().unwrap()));
    append(&mut log, &marker(7, Abort));
    append(&mut log, &record(7).build().unwrap());
    log.seal(NOW);
    [marker(7, Commit), marker(8, Abort)].iter().for_each(|batch| append(&mut log, batch));
    log.flushed(END + 2);
    log.view().set_high_watermark(END + 2);
    let settings = &config(false).tier.unwrap();
    let epochs = &|| vec![EpochMark { epoch: 3, start: 0, nonce: 9 }];
    let check_interval = Duration::from_secs(1);
    let fixture = UploadContext {
        now: NOW,
        log: &log,
        settings,
        epochs,
        deleted: 0,
        recovered: 0,
        is_compacting: false,
        store: &crate::StoreHealth::default(),
        check_interval,
    };
    let mut uploader = Uploader::new(settings, 0, 3);
    let mut effects = Vec::new();
    loop {
        uploader.advance(&fixture, &mut effects);
        match effects.pop() {
            Some(UploadEffect::Call(ticket, _, request)) => uploader.answered(ticket, store.call(&request)),
            Some(UploadEffect::Pack(ticket, pack)) => uploader.packed(ticket, pack.run()),
            _ => break,
        }
    }
    let store = Mutex::new(store);
    let origin = Archive(&|request| store.lock().call(request)).pin(&partition_path(), EPOCH, ALL).unwrap();
    assert_eq!((origin.offsets, origin.ends_at, origin.bytes), (0..END, Some(NOW.wall), pin(&store).manifest.bytes()));
    store
}

fn pin(store: &Mutex<MemoryStore>) -> Survey {
    let archive = Archive(&|request| store.lock().call(request));
    archive.pin(&partition_path(), EPOCH, ALL).and_then(|_| archive.survey(&partition_path())).unwrap()
}

/// Runs a seed. Each call fails once.
fn grow(disk: &SimDisk, number: i32, all: bool, store: &Mutex<MemoryStore>) -> Result<Vec<Record>, RestoreError> {
    let mut seed = Seed::new(Arc::new(disk.clone()), partition(number), config(all), EPOCH, false);
    let mut outcome = None;
    loop {
        let request = match seed.advance(outcome)? {
            Next::Call(request) => request,
            Next::Done(records) => return Ok(records),
        };
        seed.advance(Some(Err(StoreError { failure: Failure::Unavailable, cause: "down".to_owned() }))).unwrap_err();
        assert!(matches!(seed.advance(None), Ok(Next::Call(again)) if again == request));
        outcome = Some(store.lock().call(&request));
    }
}

fn restored(all: bool, store: &Mutex<MemoryStore>) -> Log {
    let disk = blank(1);
    let records = grow(&disk, 0, all, store).unwrap();
    open(&disk, config(all), &records)
}

fn aborted_from(log: &Log, from: i64) -> Vec<(i64, i64)> {
    let aborted = log.view().aborted_transactions(from..log.log_end());
    aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect()
}

#[test]
fn a_power_loss_at_any_step_leads_to_the_same_log_without_open_transactions() {
    let store = store();
    for all in [false, true] {
        let mut failures = 0;
        for changes in 0..120 {
            let mut disk = blank(changes);
            disk.set_power_off_after(Some(changes));
            let records = grow(&disk, 0, all, &store).unwrap_or_else(|_| {
                disk = disk.crash(CrashKind::Power);
                failures += 1;
                grow(&disk, 0, all, &store).unwrap()
            });
            let log = open(&disk.crash(CrashKind::Power), config(all), &records);
            let offsets = (log.log_start(), log.local_start(), log.tiered().offset, log.log_end());
            assert_eq!(offsets, (0, if all { 0 } else { END }, END, END + 2), "after {changes} changes");
            assert_eq!(log.epoch_cache().entries(), [(3, 0), (EPOCH, END)]);
            assert_eq!((aborted_from(&log, END), log.view().has_open_transactions()), (vec![(8, 1)], false));
        }
        assert!((5..120).contains(&failures), "{failures}");
    }
}

#[test]
fn a_manifest_that_was_cut_is_replayed_from_its_last_snapshot() {
    let store = store();
    pin(&store);
    let Survey { manifest, entries, .. } =
        Archive(&|request| store.lock().call(request)).survey(&partition_path()).unwrap();
    for end in 3..END - 2 {
        let entries: Vec<_> = entries.iter().filter(|entry| entry.base < end).map(|entry| entry.cut(end)).collect();
        let tail = entries.iter().rfind(|entry| entry.snapshot_len > 0).map_or(1, |entry| entry.end);
        let cut = Manifest { log_start: 1, pages: Vec::new(), entries, ..manifest.clone() };
        store.lock().objects.insert(partition_path().manifest(pinned(EPOCH)), cut.encode());
        let log = restored(false, &store);
        assert_eq!((log.local_start(), log.log_end(), aborted_from(&log, end).len()), (tail, end + 2, 2));
    }
}

#[test]
fn a_late_manifest_of_the_old_leader_changes_nothing() {
    let store = store();
    store
        .lock()
        .objects
        .insert(partition_path().manifest(Name { epoch: 3, counter: 99 }), Manifest::default().encode());
    assert_eq!((pin(&store).manifest.end(), restored(false, &store).local_start()), (END, END));
}

#[test]
fn a_log_begins_empty_only_after_a_leader_or_in_an_added_partition() {
    let store = store();
    let disk = blank(0);
    for number in [0, 1] {
        assert!(matches!(grow(&disk, number, true, &Mutex::default()), Err(RestoreError::Missing(_))), "a wrong store");
    }
    assert_eq!(grow(&disk, 1, true, &store).unwrap(), []);
    grow(&disk, 0, true, &store).unwrap();
    store.lock().objects.remove(&partition_path().manifest(pinned(EPOCH)));
    assert!(matches!(grow(&blank(0), 0, true, &store), Err(RestoreError::Missing(_))));
    store.lock().objects.insert(partition_path().manifest(pinned(EPOCH + 1)), Bytes::new());
    assert_eq!(grow(&disk, 0, true, &store).unwrap(), [Record::Recovering { tp: partition(0), recovering: true }]);
    assert!(disk.list(&partition_dir(partition(0))).is_err(), "the files of the first attempt are gone");
}

#[test]
fn a_flipped_bit_stops_a_seed_and_is_found_by_an_audit() {
    let store = store();
    let last = *pin(&store).entries.last().unwrap();
    let path = partition_path().data(last.name);
    let intact = store.lock().objects[&path].clone();
    for (position, all) in [(3, true), (last.footer().start + 9, true), (last.snapshot().start + 9, false)] {
        let mut bytes = intact.to_vec();
        bytes[position as usize] ^= 1;
        store.lock().objects.insert(path.clone(), bytes.into());
        assert!(matches!(grow(&blank(0), 0, all, &store), Err(RestoreError::Corrupt(named, _)) if named == path));
        let audit = Archive(&|request| store.lock().call(request)).audit(&partition_path(), true).unwrap();
        assert_eq!(audit.flaws[&path], Discrepancy::Corrupt(FormatError::Checksum));
    }
}

#[test]
fn an_audit_tells_the_flaws_apart_in_listings_of_one_name() {
    let store = store();
    let archive = Archive(&|request| store.lock().call(request));
    let entries = pin(&store).entries;
    store.lock().page_len = 1;
    store.lock().objects.remove(&partition_path().data(entries[0].name));
    let last = entries.last().unwrap().name;
    let names = [entries[1].name, Name { counter: last.counter + 2, ..last }, pinned(4), pinned(EPOCH + 1)]
        .map(|name| partition_path().data(name));
    let others = ["c/t/0/data/x", "c/t/1/zz", "c/t/10/a", "c/t/x"].map(str::to_owned);
    store.lock().objects.extend(names.into_iter().chain(others).map(|path| (path, Bytes::new())));
    let flaws: Vec<_> = archive.audit(&partition_path(), true).unwrap().flaws.into_values().take(6).collect();
    let size = Discrepancy::Size(0, entries[1].snapshot().end);
    assert_eq!(
        flaws,
        [
            Discrepancy::Missing,
            size,
            Discrepancy::Orphan,
            Discrepancy::Unexplained,
            Discrepancy::Pending,
            Discrepancy::Unknown
        ]
    );
    assert_eq!(archive.children("c/t/").unwrap(), ["0/", "1/", "10/", "x"]);
}

#[test]
fn any_archived_object_fails_the_audit_and_the_first_of_a_rule_fails_the_preview() {
    let store = store();
    let entries = pin(&store).entries;
    for entry in &entries {
        let cold = partition_path().data(entry.name);
        let archive = Archive(&|request| match request {
            crate::Request::Get(path, _) if *path == cold => {
                Err(StoreError { failure: Failure::Refused, cause: "archived".into() })
            }
            _ => store.lock().call(request),
        });
        assert!(matches!(archive.audit(&partition_path(), false), Err(RestoreError::Store(_))), "{cold}");
        if first_to_be_archived(&entries).contains(&entry.name) {
            assert!(matches!(archive.origin(&partition_path(), ALL, Some(1)), Err(RestoreError::Store(_))), "{cold}");
        }
    }
}

#[test]
fn a_small_oldest_object_hides_no_larger_one_that_a_rule_archives() {
    let name = |counter| Name { epoch: 1, counter };
    let entries = [(1, 9), (2, 5), (3, 200), (4, 200), (5, 10), (6, 300)].map(|(counter, bytes)| crate::Entry {
        name: name(counter),
        bytes,
        ..crate::Entry::default()
    });
    assert_eq!(first_to_be_archived(&entries), [1, 3, 6].map(name));
}

#[test]
fn a_later_manifest_replaces_a_lost_object_only_if_it_has_the_same_records() {
    let changes: [fn(&mut Manifest); 5] = [
        |_| (),
        |later| later.compared = 5,
        |later| later.epochs[0].nonce += 1,
        |later| later.entries.truncate(1),
        |later| later.entries = later.entries.split_off(1),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let store = store();
        let place = partition_path();
        let archive = Archive(&|request| store.lock().call(request));
        let Survey { name, manifest, mut entries, .. } = pin(&store);
        let bytes = store.lock().objects.remove(&place.data(entries[1].name)).unwrap();
        entries[1].name = pinned(EPOCH + 1);
        // Retention has meanwhile dropped the first object.
        let mut later =
            Manifest { log_start: entries[1].base, pages: Vec::new(), entries: entries[1..].to_vec(), ..manifest };
        change(&mut later);
        store
            .lock()
            .objects
            .extend([(place.data(entries[1].name), bytes), (place.manifest(pinned(EPOCH + 2)), later.encode())]);
        let slice = Slice { manifest: name, offsets: 0..END, undecided: None };
        let is_same = number == 0;
        assert_eq!(archive.entries_of(&place, &slice).unwrap() == entries, is_same, "{number}");
        assert_eq!(archive.is_repaired(&place, &slice).unwrap(), is_same);
        assert_eq!(
            archive.audit_with_points(&place, &[pinned(EPOCH)].into(), true).unwrap().broken.is_empty(),
            is_same
        );
    }
}

#[test]
fn an_abort_of_records_that_were_uploaded_as_committed_is_found() {
    let store = store();
    let entries = pin(&store).entries;
    let archive = Archive(&|request| store.lock().call(request));
    let outcomes = || {
        let flaws = archive.audit(&partition_path(), true).unwrap().flaws;
        flaws.into_values().filter(|flaw| matches!(flaw, Discrepancy::Outcome(..))).collect::<Vec<_>>()
    };
    assert!(outcomes().is_empty());
    let path = partition_path().data(entries[0].name);
    let start = entries[0].bytes as usize;
    let mut object = store.lock().objects[&path].to_vec();
    let part = &mut object[start..start + entries[0].footer_len as usize];
    let mut footer = crate::Footer::decode(part).unwrap();
    footer.aborted.iter_mut().find(|one| one.producer_id == 8).unwrap().producer_id = 9;
    part.copy_from_slice(&footer.encode());
    store.lock().objects.insert(path, object.into());
    assert_eq!(outcomes(), [Discrepancy::Outcome(8, 1)]);
}
