//! Where recovery ends a log whose flushed records are corrupt.

use super::*;

/// The file is zeroed from the middle of the second batch's header on, so that this batch of three records looks like a
/// batch of one. Recovery must end the log before that batch.
///
/// If the log ended after the batch's first record, it could not be continued with the batches of another replica.
#[test]
fn a_corrupt_log_ends_at_a_batch_boundary() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    let batch = BatchBuilder::new(WALL, Codec::None)
        .push(None, None)
        .push(None, None)
        .push(None, None)
        .build()
        .expect("builds");
    for _ in 0..3 {
        log.append(ValidBatches::check(batch.clone(), &BatchLimits::default(), WALL).expect("valid"), 1, now(0))
            .expect("appends");
    }
    flush(&mut log);
    let file = log.segments()[0].file().expect("open");
    let size = batch.len() as u64;
    // The checksum begins at byte 17 of a batch, and the last offset delta at byte 23.
    file.zero(size + 17..3 * size).expect("zeroed");
    let (log, recovery) =
        open_known(&disk, config(), &RecoveryInput { clean: true, flushed: Some(9), ..RecoveryInput::default() });
    assert_eq!((recovery.corruption.map(|corruption| corruption.offset), log.log_end()), (Some(3), 3));
}
