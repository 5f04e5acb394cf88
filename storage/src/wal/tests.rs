//! Encoding, meaning and durability of the write-ahead log's records.

use std::path::Path;
use std::sync::Arc;

use millrace_types::{BrokerId, DirectoryId, LeaderEpoch, Offset, TopicId, TopicPartition};
use proptest::prelude::*;
use uuid::Uuid;

use super::state::State;
use super::*;
use crate::disk::{CrashKind, Disk, Fault, FaultPlan, Operation, SimDisk};
use crate::journal::{JournalError, JournalOptions};

const DIR: &str = "qstate";

fn tp(number: u128) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(number / 4)), (number % 4) as i32)
}

fn directory(number: u128) -> DirectoryId {
    DirectoryId(Uuid::from_u128(number))
}

fn start(nonce: u64) -> NewStart {
    NewStart { directory: directory(1), boot_id: format!("boot {}", nonce / 10), nonce }
}

fn options() -> JournalOptions {
    JournalOptions { room: 8 << 10, reserve: 4 << 10, ..JournalOptions::default() }
}

fn open(disk: &SimDisk, nonce: u64) -> Result<Wal, WalError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    Wal::open(&disk, Path::new(DIR), options(), start(nonce))
}

fn disk(seed: u64) -> SimDisk {
    SimDisk::new(seed, FaultPlan::default())
}

fn voter() -> impl Strategy<Value = Voter> {
    let role = prop_oneof![Just(VoterRole::Data), Just(VoterRole::Witness), Just(VoterRole::Learner)];
    (any::<i32>(), any::<u128>(), role).prop_map(|(broker, dir, role)| Voter {
        broker: BrokerId(broker),
        directory: directory(dir),
        role,
    })
}

fn record() -> impl Strategy<Value = Record> {
    let tps = (0..8_u128).prop_map(tp);
    (tps, 0..12_i32, 0..40_i64).prop_flat_map(|(tp, epoch, offset)| {
        let voted = prop::option::of((any::<i32>(), any::<u128>()));
        let voters = (any::<u32>(), any::<u32>(), prop::collection::vec(voter(), 0..5));
        prop_oneof![
            1 => voted.prop_map(move |vote| Record::Vote {
                tp,
                epoch,
                voted_for: vote.map(|(broker, dir)| (BrokerId(broker), directory(dir))),
            }),
            3 => Just(Record::Epoch { tp, epoch, start: offset }),
            2 => any::<u32>().prop_map(move |nonce| Record::EpochNonce { tp, epoch, nonce }),
            2 => Just(Record::Truncated { tp, to: offset, epoch }),
            1 => voters.prop_map(move |(generation, version, voters)| Record::Configuration {
                tp,
                configuration: Configuration { generation, epoch, version, voters, cut: (offset % 2 == 0).then_some(offset) },
            }),
            1 => any::<bool>().prop_map(move |volatile| Record::Volatile { tp, volatile }),
            2 => Just(Record::Flushed { tp, upto: offset }),
            1 => Just(Record::LogStart { tp, offset }),
            1 => Just(Record::Suspect { tp }),
            1 => any::<bool>().prop_map(move |recovering| Record::Recovering { tp, recovering }),
            2 => Just(Record::Truncating { tp, to: offset, epoch }),
            1 => Just(Record::WitnessEnd { tp, end: offset }),
            1 => any::<(Option<i64>, Option<(i64, i32)>)>().prop_map(move |(horizon, copied)| Record::Compacted {
                tp,
                state: CompactionState { cleaned: offset, compared: offset + 1, purged: offset / 2, horizon, copied },
            }),
            1 => Just(Record::Forget { tp }),
            1 => (any::<i32>(), any::<u128>(), any::<u64>(), any::<u64>()).prop_map(|(broker, dir, incarnation, nonce)| {
                Record::Seen(SeenStart { broker: BrokerId(broker), directory: directory(dir), incarnation, nonce })
            }),
            1 => (any::<i32>(), any::<u64>(), any::<u64>()).prop_map(|(broker, incarnation, nonce)| {
                Record::Reported(ReportedStart { broker: BrokerId(broker), incarnation, nonce })
            }),
        ]
    })
}

fn state_of(records: &[Record]) -> State {
    let mut state = State::default();
    for record in records.iter() {
        state.apply(record);
    }
    state
}

fn encoded(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records.iter() {
        codec::encode(record, &mut bytes).unwrap();
    }
    bytes
}

/// The state of one partition after `records`.
fn partition(records: &[Record]) -> HardState {
    state_of(records).partitions[&tp(0)].clone()
}

fn epoch(epoch: LeaderEpoch, start: Offset) -> Record {
    Record::Epoch { tp: tp(0), epoch, start }
}

fn truncated(to: Offset, epoch: LeaderEpoch) -> Record {
    Record::Truncated { tp: tp(0), to, epoch }
}

/// A process start within a boot of the operating system.
fn start_in(boot_id: &str) -> Record {
    let directory = directory(1);
    let boot_id = boot_id.to_owned();
    Record::ProcessStart(ProcessStart { directory, incarnation: 1, boot_id, nonce: 1 })
}

fn flushed(upto: Offset) -> Record {
    Record::Flushed { tp: tp(0), upto }
}

#[test]
fn a_record_has_exactly_these_bytes() {
    let tp = TopicPartition::new(TopicId(Uuid::from_bytes([0xAB; 16])), 3);
    let bytes = encoded(&[Record::Flushed { tp, upto: 0x0102_0304 }]);
    let expected = [&[6, 1, 28, 0][..], &[0xAB; 16], &[3, 0, 0, 0], &[4, 3, 2, 1, 0, 0, 0, 0]].concat();
    assert_eq!(bytes, expected);
    let bytes = encoded(&[Record::ProcessStart(ProcessStart {
        directory: DirectoryId(Uuid::from_bytes([7; 16])),
        incarnation: 5,
        boot_id: "ab".into(),
        nonce: 9,
    })]);
    let expected =
        [&[9, 1, 35, 0][..], &[7; 16], &[5, 0, 0, 0, 0, 0, 0, 0], &[9, 0, 0, 0, 0, 0, 0, 0], b"\x02ab"].concat();
    assert_eq!(bytes, expected);
}

#[test]
fn unknown_records_are_refused_by_name_unless_they_are_optional() {
    assert_eq!(codec::decode_all(&[77, 1, 0, 0]), Err(DecodeError::UnknownKind(77)));
    assert_eq!(codec::decode_all(&[0, 1, 0, 0]), Err(DecodeError::UnknownKind(0)));
    let error = codec::decode_all(&[3, 2, 0, 0]).unwrap_err();
    assert_eq!(error.to_string(), "Trunc record of the unknown version 2; it was written by a later version");
    let mut bytes = vec![200, 9, 2, 0, 1, 1];
    bytes.extend(encoded(&[epoch(1, 0)]));
    assert_eq!(codec::decode_all(&bytes), Ok(vec![epoch(1, 0)]));
    assert_eq!(codec::decode_all(&[200, 9, 2, 0, 1]), Err(DecodeError::Truncated));
    assert_eq!(
        codec::decode_all(&[8, 1, 21, 0].into_iter().chain([0; 21]).collect::<Vec<_>>()),
        Err(DecodeError::Malformed("Forget"))
    );
}

#[test]
fn a_log_with_a_record_of_a_later_version_does_not_open() {
    let disk = disk(1);
    let mut wal = open(&disk, 1).unwrap();
    wal.journal.append(&[&[77, 1, 0, 0]]).unwrap();
    let error = open(&disk, 2).unwrap_err();
    assert!(
        error.to_string().ends_with("record 1: record of the unknown kind 77; it was written by a later version"),
        "{error}"
    );
}

#[test]
fn a_truncation_voids_the_epochs_above_it() {
    let before = [epoch(1, 0), epoch(2, 5), epoch(3, 5), epoch(4, 20)];
    let left = |to, last| partition(&[&before[..], &[truncated(to, last)]].concat()).epochs;
    assert_eq!(left(10, 3), [(1, 0), (2, 5), (3, 5)]);
    assert_eq!(left(10, 2), [(1, 0), (2, 5)], "a dropped epoch without records stays dropped");
    assert_eq!(left(4, 1), [(1, 0)]);
    assert_eq!(left(30, 4), [(1, 0), (2, 5), (3, 5), (4, 20)]);
}

#[test]
fn an_epoch_after_a_truncation_stands() {
    let state = partition(&[epoch(1, 0), epoch(2, 5), truncated(3, 1), epoch(5, 3)]);
    assert_eq!((state.epochs, state.truncated), (vec![(1, 0), (5, 3)], Some((3, 1))));
}

#[test]
fn a_truncation_lowers_the_flushed_offset_and_ends_with_a_later_flush() {
    let state = partition(&[flushed(20), truncated(10, 1)]);
    assert_eq!((state.flushed, state.truncated), (Some(10), Some((10, 1))));
    let state = partition(&[flushed(20), truncated(10, 1), flushed(10)]);
    assert_eq!((state.flushed, state.truncated), (Some(10), Some((10, 1))));
    let state = partition(&[flushed(20), truncated(10, 1), flushed(11), flushed(4)]);
    assert_eq!((state.flushed, state.truncated), (Some(11), None));
}

#[test]
fn a_truncation_that_was_begun_is_kept_until_it_is_done() {
    let truncating = |to, epoch| Record::Truncating { tp: tp(0), to, epoch };
    let begun = [epoch(1, 0), epoch(2, 5), flushed(20), truncating(5, 1)];
    let state = partition(&begun);
    assert_eq!((state.epochs, state.flushed), (vec![(1, 0)], Some(5)), "the truncated part is void already");
    assert_eq!((state.truncating, state.truncated), (Some((5, 1)), None));
    let done = partition(&[&begun[..], &[truncated(5, 1)]].concat());
    assert_eq!((done.truncating, done.truncated), (None, Some((5, 1))));
    let again = partition(&[&begun[..], &[truncated(5, 1), truncating(3, 1)]].concat());
    assert_eq!(again.truncating, Some((3, 1)));
}

#[test]
fn a_reset_keeps_the_epoch_below_the_new_start() {
    let start = Record::LogStart { tp: tp(0), offset: 30 };
    let reset = [Record::Truncating { tp: tp(0), to: 30, epoch: 0 }, start, epoch(4, 22)];
    let state = partition(&[&[epoch(1, 0), epoch(2, 5), flushed(20)], &reset[..]].concat());
    assert_eq!((state.epochs, state.log_start, state.truncating), (vec![(4, 22)], Some(30), Some((30, 0))));
    let state = partition(&[&[epoch(1, 0)], &reset[..], &[truncated(30, 4)]].concat());
    assert_eq!((state.epochs, state.truncating), (vec![(4, 22)], None));
}

#[test]
fn a_replica_recovers_until_a_record_ends_that() {
    let recovering = |recovering| Record::Recovering { tp: tp(0), recovering };
    let lost = [start_in("a"), epoch(1, 0), start_in("b")];
    assert!(partition(&[&lost[..], &[start_in("b")]].concat()).missed_loss, "the log was not opened since");
    let state = partition(&[&lost[..], &[recovering(true), start_in("b")]].concat());
    assert_eq!((state.recovering, state.missed_loss), (true, false), "the record states the loss from here on");
    let state = partition(&[&lost[..], &[recovering(true), start_in("c"), recovering(false)]].concat());
    assert!(!state.recovering);
}

#[test]
fn the_newest_epoch_below_the_start_is_kept() {
    let epochs = |offset| {
        partition(&[epoch(1, 0), epoch(2, 5), epoch(3, 5), epoch(4, 20), Record::LogStart { tp: tp(0), offset }]).epochs
    };
    assert_eq!(epochs(0), [(1, 0), (2, 5), (3, 5), (4, 20)]);
    assert_eq!(epochs(5), [(1, 0), (2, 5), (3, 5), (4, 20)]);
    assert_eq!(epochs(6), [(3, 5), (4, 20)]);
    assert_eq!(epochs(100), [(4, 20)]);
}

#[test]
fn a_mount_counts_only_if_both_starts_name_it() {
    for (earlier, later, is_lost) in
        [("a", "a 1", false), ("a 1", "a 1", false), ("a 1", "a 2", true), ("a", "b 1", true)]
    {
        assert_eq!(
            partition(&[start_in(earlier), flushed(1), start_in(later)]).lost_cache,
            is_lost,
            "{earlier}, {later}"
        );
    }
}

#[test]
fn a_log_stays_suspect_until_it_is_truncated_or_the_machine_reboots() {
    let suspect = Record::Suspect { tp: tp(0) };
    let is_suspect = |later: &[Record]| partition(&[&[start_in("a"), suspect.clone()], later].concat()).suspect;
    assert!(is_suspect(&[flushed(9), start_in("a")]), "a later flush proves nothing");
    assert!(!is_suspect(&[truncated(9, 1)]));
    assert!(!is_suspect(&[start_in("b")]));
    let flushed_upto = |records: &[Record]| partition(records).flushed;
    assert_eq!(flushed_upto(&[flushed(5), suspect.clone(), flushed(9)]), Some(5));
    assert_eq!(flushed_upto(&[flushed(5), suspect, truncated(5, 1), flushed(9)]), Some(9));
}

#[test]
fn a_lost_page_cache_is_recorded_until_the_log_has_been_opened() {
    let missed = |starts: &[Record]| {
        let mut state = State::default();
        for record in [&[start_in("a"), epoch(1, 0)], starts].concat().iter() {
            state.apply(record);
        }
        // Rebuild the state from a WAL snapshot. After one more process start, `missed_loss` must be the same as
        // without the snapshot.
        let mut read = State::default();
        for record in state.records() {
            read.apply(&record);
        }
        let last = start_in(&read.starts.last().unwrap().boot_id);
        let next = [state.clone(), read].map(|mut state| {
            state.apply(&last);
            state.partitions[&tp(0)].missed_loss
        });
        assert_eq!(next[0], next[1]);
        state.partitions[&tp(0)].missed_loss
    };
    assert!(!missed(&[start_in("a")]) && !missed(&[start_in("b")]), "the start itself detects that");
    assert!(missed(&[start_in("b"), start_in("b")]) && missed(&[start_in("b"), start_in("c")]));
    assert!(!missed(&[start_in("b"), epoch(2, 0), start_in("b")]));
}

#[test]
fn votes_and_configurations_never_go_back() {
    let vote = |epoch, broker| Record::Vote { tp: tp(0), epoch, voted_for: Some((BrokerId(broker), directory(1))) };
    let state = partition(&[vote(3, 1), vote(2, 2)]);
    assert_eq!((state.epoch, state.voted_for), (3, Some((BrokerId(1), directory(1)))));
    let configuration = |epoch, version| Configuration { epoch, version, ..Configuration::default() };
    let record = |configuration| Record::Configuration { tp: tp(0), configuration };
    let state = partition(&[record(configuration(2, 1)), record(configuration(1, 9))]);
    assert_eq!(state.configuration, Some(configuration(2, 1)));
}

#[test]
fn each_start_has_the_next_number_and_keeps_earlier_ones() {
    let disk = disk(1);
    for nonce in 1..=40_u64 {
        let wal = open(&disk, nonce).unwrap();
        let starts = wal.starts();
        assert_eq!((starts.current.incarnation, starts.current.nonce), (nonce, nonce));
        let earlier: Vec<_> = starts.earlier.iter().map(|start| start.nonce).collect();
        assert_eq!(earlier, (nonce.saturating_sub(31).max(1)..nonce).collect::<Vec<_>>());
        assert_eq!(starts.same_boot(), nonce > 1 && nonce % 10 != 0);
    }
}

/// Opens the WAL repeatedly, losing power at a different point each time. Returns the number of successful opens, or
/// `None` if an incarnation number was reused.
fn starts_with_power_losses() -> Option<u64> {
    let mut disk = disk(7);
    let mut used = 0;
    let mut starts = 0;
    for nonce in 1..200 {
        disk.set_power_off_after(Some(nonce % 40));
        if let Ok(wal) = open(&disk, nonce) {
            let incarnation = wal.starts().current.incarnation;
            if incarnation <= used {
                return None;
            }
            used = incarnation;
            starts += 1;
        }
        disk = disk.crash(CrashKind::Power);
    }
    Some(starts)
}

#[test]
fn an_incarnation_is_durable_before_it_is_used() {
    let starts = starts_with_power_losses();
    assert!(starts.is_some_and(|starts| starts > 50), "{starts:?}");
}

#[test]
fn a_reset_may_lower_the_log_start() {
    let start = |offset| Record::LogStart { tp: tp(0), offset };
    let records = [start(50), Record::Truncating { tp: tp(0), to: 10, epoch: 0 }, start(10), truncated(10, 0)];
    assert_eq!(partition(&records).log_start, Some(10));
    let state = state_of(&records);
    assert_eq!(state_of(&state.records().collect::<Vec<_>>()), state, "a snapshot gives the same state");
}

#[cfg(feature = "mutations")]
#[test]
fn breaking_a_rule_of_the_write_ahead_log_is_noticed() {
    use crate::mutation::{Mutation, with_broken};
    assert_eq!(with_broken(Some(Mutation::IncarnationNotFlushed), starts_with_power_losses), None);
    let records = [epoch(1, 0), epoch(2, 5), truncated(3, 1)];
    assert_eq!(partition(&records).epochs, [(1, 0)]);
    assert_ne!(with_broken(Some(Mutation::TruncVoidsNothing), || partition(&records).epochs), [(1, 0)]);
    for mutation in [Mutation::IncarnationNotFlushed, Mutation::TruncVoidsNothing] {
        println!("noticed {mutation:?}: breaking_a_rule_of_the_write_ahead_log_is_noticed");
    }
}

#[test]
fn inspecting_reads_the_log_and_records_no_start() {
    let disk = disk(1);
    let mut wal = open(&disk, 1).unwrap();
    wal.write(&[flushed(5)]).unwrap();
    for _ in 0..2 {
        let contents = Wal::inspect(&disk, Path::new(DIR)).unwrap();
        assert_eq!(contents.starts.len(), 1);
        assert_eq!(contents.partitions[&tp(0)].flushed, Some(5));
    }
}

/// Decoding arbitrary bytes returns an error or records, and never panics.
#[test]
fn fuzz_records() {
    bolero::check!().with_type::<Vec<u8>>().for_each(|bytes| {
        if let Ok(records) = codec::decode_all(bytes) {
            assert!(encoded(&records).len() <= bytes.len());
        }
    });
}

#[test]
fn a_log_of_another_directory_or_a_missing_one_is_refused() {
    let disk = disk(1);
    drop(open(&disk, 1).unwrap());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let other = NewStart { directory: directory(2), ..start(2) };
    let error = Wal::open(&shared, Path::new(DIR), options(), other).unwrap_err();
    assert!(matches!(error, WalError::WrongDirectory { .. }), "{error}");
    disk.remove_dir_all(Path::new(DIR)).unwrap();
    let options = JournalOptions { create: false, ..options() };
    let error = Wal::open(&shared, Path::new(DIR), options, start(2)).unwrap_err();
    assert!(matches!(error, WalError::Journal(JournalError::Missing { .. })), "{error}");
}

#[test]
fn a_snapshot_bounds_the_journal_and_keeps_the_state() {
    let disk = disk(1);
    let mut wal = open(&disk, 1).unwrap();
    for upto in 0..5000 {
        wal.write(&[flushed(upto), Record::Flushed { tp: tp(5), upto }]).unwrap();
        wal.flush().unwrap();
        assert!(wal.journal.tail_len() < 20 << 10);
    }
    let wal = open(&disk.crash(CrashKind::Power), 2).unwrap();
    assert!(wal.report().generation > 10);
    assert_eq!(wal.partition(tp(0)).unwrap().flushed, Some(4999));
    assert_eq!(wal.partitions().map(|(tp, _)| tp).collect::<Vec<_>>(), [tp(0), tp(5)]);
    assert_eq!(wal.partition(tp(1)), None);
}

#[test]
fn a_snapshot_that_cannot_be_written_does_no_harm() {
    let disk = disk(1);
    let mut wal = open(&disk, 1).unwrap();
    disk.inject(Fault::new(Operation::Flush, 1).on("spare"));
    for upto in 0..1000 {
        wal.write(&[flushed(upto)]).unwrap();
        wal.flush().unwrap();
    }
    let wal = open(&disk.crash(CrashKind::Power), 2).unwrap();
    assert_eq!(wal.partition(tp(0)).unwrap().flushed, Some(999));
}

#[test]
fn a_failed_flush_that_could_not_be_recorded_is_an_error() {
    let disk = disk(1);
    let mut wal = open(&disk, 1).unwrap();
    disk.set_capacity(Some(0));
    let mut writes = (0..100_000).map(|number| wal.write(&[Record::LogStart { tp: tp(number), offset: 1 }]));
    assert!(writes.any(|written| written.is_err()), "the disk never gets full");
    drop(writes);
    assert!(wal.write_suspects([(tp(1), None)]).unwrap_err().is_full());
}

#[test]
fn a_record_without_an_encoding_is_refused() {
    let mut wal = open(&disk(1), 1).unwrap();
    let voter = Voter { broker: BrokerId(1), directory: directory(1), role: VoterRole::Data };
    let configuration = Configuration { voters: vec![voter; 256], ..Configuration::default() };
    wal.write(&[Record::Configuration { tp: tp(0), configuration }]).unwrap_err();
    assert_eq!(wal.partition(tp(0)), None);
    wal.write(&[flushed(1)]).unwrap();
}

/// Applies `writes` until the power fails, flushing after each write whose flag is set. The recovered state must match
/// a prefix of the writes that includes every flushed write.
fn survives(seed: u64, writes: &[(Vec<Record>, bool)], power_off_after: u64) -> Result<(), TestCaseError> {
    let disk = disk(seed);
    drop(open(&disk, 1).map_err(|error| TestCaseError::fail(error.to_string()))?);
    disk.set_power_off_after(Some(power_off_after));
    let mut done = 0;
    let mut durable = 0;
    if let Ok(mut wal) = open(&disk, 2) {
        for (records, flush) in writes {
            done += 1;
            if wal.write(records).is_err() || (*flush && wal.flush().is_err()) {
                break;
            }
            durable = if *flush { done } else { durable };
        }
    }
    let wal = open(&disk.crash(CrashKind::Power), 3).map_err(|error| TestCaseError::fail(error.to_string()))?;
    let possible = (durable..=done).any(|count| {
        let records: Vec<_> = writes[..count].iter().flat_map(|(records, _)| records.clone()).collect();
        state_of(&records).partitions == wal.state.partitions
    });
    prop_assert!(possible, "{durable} of {done} writes were durable, found {:?}", wal.state.partitions);
    Ok(())
}

proptest! {
    #[test]
    fn records_come_back_from_their_encoding(records in prop::collection::vec(record(), 0..20)) {
        prop_assert_eq!(codec::decode_all(&encoded(&records)), Ok(records));
    }

    #[test]
    fn arbitrary_bytes_are_never_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(records) = codec::decode_all(&bytes) {
            prop_assert!(encoded(&records).len() <= bytes.len());
        }
    }

    #[test]
    fn a_changed_byte_is_never_a_panic(
        records in prop::collection::vec(record(), 1..5), at in any::<usize>(), byte in any::<u8>(),
    ) {
        let mut bytes = encoded(&records);
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = codec::decode_all(&bytes);
    }

    #[test]
    fn the_records_of_a_state_give_the_state(records in prop::collection::vec(record(), 0..80)) {
        let state = state_of(&records);
        let again = state_of(&state.records().collect::<Vec<_>>());
        prop_assert_eq!(&state, &again);
        for partition in state.partitions.values() {
            prop_assert!(partition.epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1));
        }
    }

    #[test]
    fn writes_survive_whole_and_in_order(
        seed in any::<u64>(), power_off_after in 0..120_u64,
        writes in prop::collection::vec((prop::collection::vec(record(), 1..6), any::<bool>()), 1..40),
    ) {
        survives(seed, &writes, power_off_after)?;
    }
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    let tp = tp(7);
    let broker = BrokerId(2);
    let directory = directory(4);
    let incarnation = 5;
    let nonce = 6;
    let voters =
        vec![Voter { broker, directory, role: VoterRole::Witness }, Voter { broker, directory, role: VoterRole::Data }];
    let configuration = Configuration { generation: 1, epoch: 2, version: 3, voters, cut: Some(4) };
    let state = CompactionState { cleaned: 1, compared: 2, purged: 3, horizon: Some(4), copied: Some((5, 6)) };
    let tiered = millrace_types::Tiered { folder: 1, offset: 2 };
    let records = [
        Record::Vote { tp, epoch: 1, voted_for: Some((broker, directory)) },
        Record::Vote { tp, epoch: 1, voted_for: None },
        epoch(1, 2),
        truncated(1, 2),
        flushed(1),
        Record::Configuration { tp, configuration },
        Record::Volatile { tp, volatile: true },
        Record::LogStart { tp, offset: 2 },
        Record::Forget { tp },
        Record::ProcessStart(ProcessStart { directory, incarnation, nonce, boot_id: "boot".into() }),
        Record::Suspect { tp },
        Record::Recovering { tp, recovering: false },
        Record::Truncating { tp, to: 3, epoch: 4 },
        Record::Seen(SeenStart { broker, directory, incarnation, nonce }),
        Record::WitnessEnd { tp, end: 3 },
        Record::Reported(ReportedStart { broker, incarnation, nonce }),
        Record::Compacted { tp, state },
        Record::Tiered { tp, state: TierState { tiered, local_start: 3 } },
        Record::WalHeartbeat(WalHeartbeat { directory, incarnation, count: 1 }),
        Record::EpochNonce { tp, epoch: 1, nonce: 2 },
    ];
    let samples = records.chunks(1).map(encoded);
    let recode = |bytes: &[u8]| {
        Some(codec::decode_all(bytes).map_or_else(|error| error.to_string().into_bytes(), |all| encoded(&all)))
    };
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x65fc_4f6c_eb98_40c9);
}
