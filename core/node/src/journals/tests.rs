//! Damages each journal in each way, with and without the notes of their ends.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_metadata::config::BrokerConfig;
use millrace_metadata::{
    Assignment, Broker, BrokerRole, Change, Entry, Image, LocalState, Replay, TopicRecord, apply, entry_record,
};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_raft::ReplicaKey;
use millrace_storage::small_files::note_registration;
use millrace_storage::wal::{Record, TierState};
use millrace_storage::{
    DataDir, Disk, FaultPlan, JOURNAL_ENDS, JournalOptions, Log, LogConfig, NewIdentity, RecoveryInput, SimDisk,
    partition_dir,
};
use millrace_types::{BrokerId, DirectoryId, Now, Tiered, TopicId, TopicPartition, restoration_of};

use super::{Judgement, judge};
use crate::metadata_core::Orphans;
use crate::mutation::{Mutation, assert_noticed};

const BLOCK: u64 = 4_096;
const TOPICS: u128 = 80;
/// The only partition with a log. It belongs to the topic that was created last.
const LOG: TopicPartition = TopicPartition::new(TopicId(uuid::Uuid::from_u128(TOPICS)), 0);
const ME: ReplicaKey = ReplicaKey { broker: BrokerId(1), directory: DirectoryId::from_u128(1) };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    Bit,
    FirstBlock,
    MiddleBlock,
    LastBlock,
    Truncation,
    Removal,
}

fn options() -> JournalOptions {
    JournalOptions { room: 128 << 10, reserve: 4 << 10, ..JournalOptions::default() }
}

fn open(disk: &SimDisk) -> DataDir {
    let new = NewIdentity { directory_id: ME.directory, cluster_id: "c".to_owned() };
    DataDir::open_on(Arc::new(disk.clone()), new, "boot".to_owned()).unwrap()
}

fn judged(dir: &DataDir) -> Judgement {
    judge(dir, &BrokerConfig::default(), false).unwrap()
}

fn registration(id: i32) -> Change {
    Change::RegisterBroker(Broker {
        id: BrokerId(id),
        rack: None,
        endpoints: Vec::new(),
        directory: DirectoryId::from_u128(id.unsigned_abs().into()),
        incarnation: 1,
        role: BrokerRole::Data,
        peer: None,
        feature_level: 0,
        policy: [].into(),
    })
}

fn creation(number: u128) -> Change {
    let id = TopicId(uuid::Uuid::from_u128(number));
    let partitions = vec![Assignment::new(vec![ME.broker])];
    Change::CreateTopic(TopicRecord { id, name: format!("t{number}"), partitions, overrides: BTreeMap::new() })
}

/// Returns the disk of a broker that was killed. Its log has one record in each of the epochs 1 and 2.
fn stopped(brokers: i32) -> SimDisk {
    let disk = SimDisk::new(1, FaultPlan::default());
    let dir = open(&disk);
    let mut wal = dir.open_wal(options(), 1, 0).unwrap();
    let (mut journal, ..) = dir.open_metadata(options()).unwrap();
    let genesis = Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 0 };
    let mut image = Image::new(LocalState::default());
    for change in [genesis].into_iter().chain((1..=brokers).map(registration)).chain((1..=TOPICS).map(creation)) {
        let entry = Entry::new(vec![change]);
        apply(&mut image, &entry).unwrap();
        journal.append(&[&entry_record(&entry, &image).unwrap()]).unwrap();
        journal.flush().unwrap();
    }
    let mut segment = Vec::new();
    for (epoch, start) in [(1, 0_i64), (2, 1)] {
        let mut batch = BatchBuilder::new(5, Codec::None).push(None, Some(b"value")).build().unwrap().to_vec();
        batch[..8].copy_from_slice(&start.to_be_bytes());
        batch[12..16].copy_from_slice(&i32::to_be_bytes(epoch));
        segment.extend(batch);
        for _ in 0..100 {
            wal.write(&[Record::Flushed { tp: LOG, upto: start }]).unwrap();
            wal.flush().unwrap();
        }
        wal.write(&[Record::Vote { tp: LOG, epoch, voted_for: None }, Record::Epoch { tp: LOG, epoch, start }])
            .unwrap();
        wal.flush().unwrap();
    }
    disk.create_dir(&partition_dir(LOG)).unwrap();
    let file = disk.create(&partition_dir(LOG).join("00000000000000000000.log"), BLOCK, BLOCK).unwrap();
    file.write_at(0, &[&segment]).unwrap();
    disk
}

fn damage(disk: &SimDisk, name: &str, how: Damage) {
    let path = PathBuf::from(format!("{name}/{name}-00000000000000000001.journal"));
    let file = disk.open(&path, 0).unwrap();
    let used = file.copy(0..file.len()).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64;
    // The last frame is a mark, which may have a block of its own.
    let block = |at: u64| at / BLOCK * BLOCK..(at / BLOCK + 1) * BLOCK;
    match how {
        Damage::Bit => disk.flip_bit(&path, BLOCK + 40, 2),
        Damage::FirstBlock => file.zero(block(0)),
        Damage::MiddleBlock => file.zero(block(used / 2)),
        Damage::LastBlock => file.zero(block(used - 40).start..used + 1),
        Damage::Truncation => file.truncate(used * 3 / 4),
        Damage::Removal => disk.remove_dir_all(Path::new(name)),
    }
    .unwrap();
}

fn salvage_keeps_the_log(brokers: i32, name: &str, how: Damage, is_noted: bool) {
    let disk = stopped(brokers);
    let case = format!("{brokers} brokers, {name}, {how:?}, noted: {is_noted}");
    if !is_noted {
        disk.remove_file(Path::new(JOURNAL_ENDS)).unwrap();
    }
    assert_eq!(judged(&open(&disk)).damages(), [], "{case}");
    damage(&disk, name, how);
    let dir = open(&disk);
    let judgement = judged(&dir);
    let is_lossless = matches!(how, Damage::Bit | Damage::FirstBlock);
    let found: Vec<_> = judgement.damages().iter().map(|it| (it.file.starts_with(name), it.is_lossless)).collect();
    assert_eq!(found, [(true, is_lossless)], "{case}");
    // Nothing else in this directory names the other brokers.
    let is_alone = brokers == 1 || (name, how) == ("metadata", Damage::Removal);
    assert_eq!(judgement.needs_operator(), is_alone && !is_lossless, "{case}");
    // The log has no other replica.
    assert_eq!(judgement.losses().is_empty(), is_lossless || (!is_alone && name == "metadata"), "{case}");
    assert_eq!(judgement.salvage(&dir, &options(), 0).unwrap().len(), usize::from(how != Damage::Removal), "{case}");
    for _start in 0..2 {
        assert_eq!(judged(&dir).damages(), [], "{case}");
        let wal = dir.open_wal(options(), 2, 9).unwrap();
        let (_, records, _) = dir.open_metadata(options()).unwrap();
        assert_eq!(restoration_of(wal.starts().current.incarnation) == 0, is_lossless, "{case}");
        let mut replay = Replay::new(LocalState::default());
        for record in records.iter() {
            replay.feed(record).unwrap();
        }
        let remembered = wal.partitions().map(|(partition, state)| (partition, state.into())).collect();
        let orphans = Orphans::find(&replay.finish().unwrap(), &remembered, &[LOG].into(), ME);
        assert!(orphans.deleted().is_empty() && orphans.records().is_empty(), "{case}");
        let known = RecoveryInput::from_state(wal.partition(LOG).unwrap(), true);
        let (log, recovery) =
            Log::open(dir.disk(), &partition_dir(LOG), LOG, LogConfig::default(), &known, Now::default()).unwrap();
        assert_eq!((log.log_end(), recovery.corruption.is_none()), (2, true), "{case}");
    }
}

#[test]
fn every_damage_is_noticed_and_costs_no_record() {
    use Damage::{Bit, FirstBlock, LastBlock, MiddleBlock, Removal, Truncation};
    for how in [Bit, FirstBlock, MiddleBlock, LastBlock, Truncation, Removal] {
        for (brokers, is_noted) in [(1, true), (1, false), (3, true), (3, false)] {
            for name in ["qstate", "metadata"] {
                salvage_keeps_the_log(brokers, name, how, is_noted);
            }
        }
    }
}

#[test]
fn a_broken_rule_of_damaged_journals_is_noticed() {
    let lost_topics: fn() = || salvage_keeps_the_log(3, "metadata", Damage::LastBlock, true);
    let broken = [(Mutation::SalvageAsIntact, lost_topics), (Mutation::DeleteUnknownTopic, lost_topics)];
    assert_noticed("a_broken_rule_of_damaged_journals_is_noticed", &broken);
}

#[test]
fn a_power_loss_during_a_salvage_never_leaves_a_journal_that_passes_for_intact() {
    for changes in 0..80 {
        let disk = stopped(3);
        for name in ["qstate", "metadata"] {
            damage(&disk, name, Damage::LastBlock);
        }
        disk.write_back_all();
        let dir = open(&disk);
        disk.set_power_off_after(Some(changes));
        let _interrupted = judged(&dir).salvage(&dir, &options(), 0);
        let dir = open(&disk.crash(millrace_storage::CrashKind::Power));
        judged(&dir).salvage(&dir, &options(), 0).unwrap();
        let wal = dir.open_wal(options(), 2, 9).unwrap();
        assert!(restoration_of(wal.starts().current.incarnation) > 0, "after {changes} changes");
        assert_eq!(wal.partition(LOG).unwrap().epochs, [(1, 0), (2, 1)], "after {changes} changes");
    }
}

#[test]
fn a_note_that_a_power_loss_has_set_back_hides_no_lost_epoch() {
    let disk = stopped(1);
    // The note of a directory that has only started is that of an earlier moment of this one.
    let early = SimDisk::new(1, FaultPlan::default());
    open(&early).open_wal(options(), 1, 0).unwrap();
    let note = early.open(Path::new(JOURNAL_ENDS), 0).unwrap().copy(0..512).unwrap();
    disk.open(Path::new(JOURNAL_ENDS), 0).unwrap().write_at(0, &[&note]).unwrap();
    let rebooted = || {
        let new = NewIdentity { directory_id: ME.directory, cluster_id: "c".to_owned() };
        DataDir::open_on(Arc::new(disk.clone()), new, "next boot".to_owned()).unwrap()
    };
    assert_eq!(judged(&rebooted()).damages(), []);
    damage(&disk, "qstate", Damage::LastBlock);
    assert!(judged(&rebooted()).needs_operator());
}

#[test]
fn a_rebuilt_log_guesses_no_epoch_below_its_segments() {
    for (first, epochs) in [(1, &[(2, 1)][..]), (2, &[])] {
        let disk = stopped(3);
        let path = |base: i64| partition_dir(LOG).join(format!("{base:020}.log"));
        let size = BatchBuilder::new(5, Codec::None).push(None, Some(b"value")).build().unwrap().len() as u64;
        let rest = disk.open(&path(0), 0).unwrap().copy(size * first..size * 3).unwrap();
        disk.create(&path(first.cast_signed()), BLOCK, BLOCK).unwrap().write_at(0, &[&rest]).unwrap();
        disk.remove_file(&path(0)).unwrap();
        damage(&disk, "qstate", Damage::Removal);
        let dir = open(&disk);
        judged(&dir).salvage(&dir, &options(), 0).unwrap();
        assert_eq!(dir.open_wal(options(), 2, 9).unwrap().partition(LOG).unwrap().epochs, epochs);
    }
}

#[test]
fn a_start_that_two_generations_have_is_listed_once() {
    let disk = stopped(3);
    damage(&disk, "qstate", Damage::Bit);
    let dir = open(&disk);
    judged(&dir).salvage(&dir, &options(), 0).unwrap();
    disk.open(Path::new("qstate/qstate-00000000000000000002.journal"), 0).unwrap().zero(2 * BLOCK..3 * BLOCK).unwrap();
    assert!(!judged(&dir).salvage(&dir, &options(), 0).unwrap().is_empty());
    assert_eq!(dir.open_wal(options(), 2, 9).unwrap().starts().earlier.len(), 1);
}

#[test]
fn the_salvage_of_the_only_broker_takes_its_numbers_from_the_other_files() {
    let disk = stopped(1);
    let dir = open(&disk);
    let tp = TopicPartition::new(TopicId(uuid::Uuid::from_u128(1)), 0);
    let state = TierState { tiered: Tiered { folder: 500, offset: 1 }, local_start: 1 };
    let mut wal = dir.open_wal(options(), 2, 9).unwrap();
    wal.write(&[Record::Tiered { tp, state }]).unwrap();
    wal.flush().unwrap();
    let origin = format!(r#"{{"format_version":1,"directory_id":"{}","inode":1,"born":null}}"#, ME.directory);
    let size = origin.len() as u64;
    disk.create(Path::new("origin.json"), size, size).unwrap().write_at(0, &[origin.as_bytes()]).unwrap();
    note_registration(&disk, 9_000, 12_000).unwrap();
    for name in ["qstate", "metadata"] {
        damage(&disk, name, Damage::MiddleBlock);
    }
    judged(&dir).salvage(&dir, &options(), 0).unwrap();
    // A repair may be interrupted here.
    let mut replay = Replay::new(LocalState::default());
    for record in dir.open_metadata(options()).unwrap().1.iter() {
        replay.feed(record).unwrap();
    }
    let image = replay.finish().unwrap();
    assert_eq!(image.topic("t1").unwrap().tiering.folder.as_ref().map(|folder| folder.id), Some(500));
    assert_eq!(image.start_of(ME.broker), Some(12_000));
    assert!(image.epoch() > 9_000, "{}", image.epoch());
    assert!(dir.open_wal_alone(options(), 3, 9).unwrap().starts().current.incarnation > 9_000);
}

#[test]
fn a_log_whose_topic_is_forgotten_may_lack_tombstones_up_to_its_last_gap() {
    let disk = stopped(3);
    let mut batch = BatchBuilder::new(5, Codec::None).push(None, Some(b"value")).build().unwrap().to_vec();
    batch[12..16].copy_from_slice(&2_i32.to_be_bytes());
    for base in [3_i64, 4] {
        batch[..8].copy_from_slice(&base.to_be_bytes());
        let file = disk.create(&partition_dir(LOG).join(format!("{base:020}.log")), BLOCK, BLOCK).unwrap();
        file.write_at(0, &[&batch]).unwrap();
    }
    for name in ["qstate", "metadata"] {
        damage(&disk, name, Damage::LastBlock);
    }
    let dir = open(&disk);
    judged(&dir).salvage(&dir, &options(), 0).unwrap();
    assert_eq!(dir.open_wal(options(), 2, 9).unwrap().partition(LOG).unwrap().compacted.purged, 3);
}

#[test]
fn a_rebuilt_log_accepts_the_records_that_fill_its_lost_front() {
    let dir = open(&stopped(3));
    let known = RecoveryInput { flushed: Some(2), epoch: Some(2), epochs: vec![(2, 1)], ..RecoveryInput::default() };
    let (log, recovery) =
        Log::open(dir.disk(), &partition_dir(LOG), LOG, LogConfig::default(), &known, Now::default()).unwrap();
    assert_eq!((log.log_end(), recovery.corruption.is_none()), (2, true));
}

#[test]
fn a_rebuilt_replica_deletes_what_it_has_noted_and_nothing_else() {
    for (deleted, loses_front) in [(0, true), (1, false)] {
        let disk = stopped(3);
        let dir = open(&disk);
        let path = |base: i64| partition_dir(LOG).join(format!("{base:020}.log"));
        let known = RecoveryInput { log_start: Some(deleted), ..RecoveryInput::default() };
        let log = Log::open(dir.disk(), &partition_dir(LOG), LOG, LogConfig::default(), &known, Now::default());
        log.unwrap().0.note_start();
        if loses_front {
            disk.remove_file(&path(0)).unwrap();
            disk.create(&path(2), BLOCK, BLOCK).unwrap();
        }
        for name in ["qstate", "metadata"] {
            damage(&disk, name, Damage::LastBlock);
        }
        judged(&dir).salvage(&dir, &options(), 0).unwrap();
        let state = dir.open_wal(options(), 2, 9).unwrap().partition(LOG).unwrap().clone();
        assert_eq!((state.log_start.unwrap_or(0), state.tier.local_start, state.flushed), (deleted, 0, Some(2)));
    }
}
