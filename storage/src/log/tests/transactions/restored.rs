//! Producers that still run when their earlier records are restored.

use super::*;

fn restored() -> LogConfig {
    LogConfig { restored_below: 1, ..config() }
}

/// Appends a record of the idempotent producer `id`. Returns whether it was new.
fn send(log: &mut Log, id: i64, sequence: i32, leader_epoch: i32) -> Result<bool, ErrorCode> {
    let batch = BatchBuilder::new(WALL, Codec::None).producer(id, 0, sequence).push(None, None).build().unwrap();
    let batch = ValidBatches::check(batch, &BatchLimits::default(), WALL).unwrap();
    log.append(batch, leader_epoch, now(0)).map(|appended| !appended.duplicate).map_err(|error| error.error_code())
}

#[test]
fn restored_sequences_do_not_count_even_after_a_replay() {
    let disk = sim();
    let mut log = open_log(&disk, restored());
    log.set_config(config());
    for (id, sequence) in [(7, 0), (7, 1), (8, 0), (9, 0)] {
        send(&mut log, id, sequence, 0).unwrap();
    }
    assert_eq!([send(&mut log, 7, 0, 1), send(&mut log, 8, 50, 1)], [Ok(true); 2]);
    flush(&mut log);
    let known = RecoveryInput { flushed: Some(log.log_end()), ..RecoveryInput::default() };
    drop(log);
    let mut log = open_known(&disk, restored(), &known).0;
    assert_eq!([send(&mut log, 7, 1, 1), send(&mut log, 9, 0, 1)], [Ok(true); 2]);
    assert_eq!(send(&mut log, 7, 0, 1), Ok(false));
    assert_eq!(send(&mut log, 8, 52, 1), Err(ErrorCode::OutOfOrderSequenceNumber));
}

#[test]
fn a_restored_snapshot_keeps_only_open_transactions() {
    let mut log = open_log(&sim(), config());
    send(&mut log, 7, 0, 1).unwrap();
    verified(&mut log, (8, 0));
    let snapshot = crate::restored_snapshot(2, crate::producer_state::encode_snapshot(2, &log.producers).into());
    let state = crate::producer_state::decode_snapshot(2, &snapshot).unwrap();
    assert!(state.summaries().map(|one| one.producer_id).eq([8]));
}

#[test]
fn a_restored_marker_fences_nobody_and_any_sequence_follows_the_first_new_one() {
    let mut log = open_log(&sim(), restored());
    log.append_marker(Marker { coordinator_epoch: 9, ..marker((7, 3), Abort, 90) }, 0, now(0)).unwrap();
    assert_eq!(end(&mut log, marker((7, 0), Abort, 5)), Ok(true));
    let old = token(&log, V1);
    let new = token(&log, V2);
    assert_eq!(write(&mut log, (7, 0), 50, new), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(write(&mut log, (7, 0), 50, old), Ok(2));
    assert_eq!(write(&mut log, (7, 0), 52, old), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(end(&mut log, marker((7, 0), Commit, 6)), Ok(true));
}
