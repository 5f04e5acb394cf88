//! Borrowed batches close a corrupt range (rule W8).

use super::*;

const BATCHES: Offset = 20;

fn known() -> RecoveryInput {
    RecoveryInput { flushed: Some(BATCHES), epoch: Some(2), epochs: vec![(1, 0)], ..RecoveryInput::default() }
}

/// The batches of a log of several segments, and its disk after `harm`.
fn harmed(harm: impl FnOnce(&SimDisk, &Path)) -> (Vec<Bytes>, SimDisk) {
    let disk = SimDisk::new(1, FaultPlan { write_back_percent: 0, ..FaultPlan::default() });
    let mut log = open_log(&disk, config());
    for offset in 0..BATCHES {
        assert_eq!(log.append(valid(1_000, WALL), 1, now(0)).unwrap().base_offset, offset);
    }
    flush(&mut log);
    let good = (0..BATCHES).map(|offset| log.view().read(offset, BATCHES, 1, true).unwrap().bytes).collect();
    let disk = disk.crash(CrashKind::Power);
    harm(&disk, &Path::new(DIR).join(names(&disk).last().unwrap()));
    (good, disk)
}

fn fill(log: &mut Log, records: Vec<u8>) -> CorruptRangeStep {
    let job = log.corrupt_range_job(CorruptRangeWork::Fill { records: records.into(), may_end: true }, now(0)).unwrap();
    log.corrupt_range_done(job.run(), now(0)).unwrap()
}

#[test]
fn only_the_missing_batch_closes_a_corrupt_range() {
    let (good, disk) = harmed(|disk, last| disk.flip_bit(last, 100, 0).unwrap());
    let mut log = open_known(&disk, config(), &known()).0;
    assert_eq!(log.corrupt_range(), Some(18..BATCHES));
    for (what, position) in [("offset", 7), ("epoch", 15), ("checksum", 200)] {
        let mut other = good[18].to_vec();
        other[position] ^= 3;
        assert!(matches!(fill(&mut log, other), CorruptRangeStep::Refused), "{what}");
    }
    assert!(matches!(fill(&mut log, good[18..].concat()), CorruptRangeStep::Reopened(_)));
    assert_eq!((log.corrupt_range(), log.log_end()), (None, BATCHES));
}

#[test]
fn a_filled_corrupt_range_stays_closed_after_a_power_loss() {
    type Harm = fn(&SimDisk, &Path);
    let harms: [Harm; 3] = [
        |disk, last| disk.flip_bit(last, 100, 0).unwrap(),
        |disk, last| disk.open(last, 0).unwrap().truncate(10).unwrap(),
        |disk, last| disk.remove_file(last).unwrap(),
    ];
    for harm in harms {
        let (good, disk) = harmed(harm);
        let mut log = open_known(&disk, config(), &known()).0;
        fill(&mut log, good[18].to_vec());
        for _ in 0..20 {
            assert!(open_known(&disk.crash(CrashKind::Power), config(), &known()).0.log_end() > 18);
        }
        if log.corrupt_range().is_some() {
            fill(&mut log, good[19].to_vec());
        }
        assert_eq!((log.corrupt_range(), log.log_end()), (None, BATCHES));
    }
}

#[test]
fn a_broken_rule_of_corrupt_ranges_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_corrupt_ranges_is_noticed",
        &[
            (Mutation::FillCorruptRangeWithAnyBatch, only_the_missing_batch_closes_a_corrupt_range),
            (Mutation::CorruptRangeNotFlushed, a_filled_corrupt_range_stays_closed_after_a_power_loss),
        ],
    );
}

#[test]
fn a_lost_first_file_is_filled_although_the_log_starts_inside_a_batch() {
    let builder = millrace_protocol::BatchBuilder::new(WALL, millrace_protocol::Codec::None);
    let mut batch = builder.push(None, None).push(None, None).build().unwrap().to_vec();
    let known = RecoveryInput { flushed: Some(2), log_start: Some(1), epochs: vec![(1, 1)], ..known() };
    let mut log = open_known(&SimDisk::new(1, FaultPlan::default()), config(), &known).0;
    for (epoch, left) in [(2_i32, Some(1..2)), (1, None)] {
        batch[12..16].copy_from_slice(&epoch.to_be_bytes());
        fill(&mut log, batch.clone());
        assert_eq!(log.corrupt_range(), left);
    }
    assert_eq!((log.log_start(), log.log_end()), (1, 2));
}
