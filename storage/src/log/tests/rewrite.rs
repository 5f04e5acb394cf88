//! A start after a kill, when the page cache may hold records that the disk does not have.

use super::*;

/// The state after a kill, if no flushed offset has reached the write-ahead log.
fn killed() -> RecoveryInput {
    RecoveryInput { flushed: Some(0), clean: true, ..RecoveryInput::default() }
}

/// Returns the disk after a process has appended `batches` and was killed during their failed flush.
fn after_a_failed_flush(config: &LogConfig, batches: usize, size: usize) -> SimDisk {
    let disk = sim();
    let mut log = open_log(&disk, config.clone());
    for _ in 0..batches {
        log.append(valid(size, WALL), 1, now(0)).expect("appends");
    }
    disk.inject(Fault::new(Operation::Flush, 1));
    log.take_flush().expect("dirty").run().expect_err("the disk fails");
    disk.crash(CrashKind::Process)
}

/// Starts on `disk`, and checks that every record of the opened log survives a power failure. Returns the log end.
fn start_and_lose_power(disk: &SimDisk, config: &LogConfig) -> Offset {
    let (log, recovery) = open_known(disk, config.clone(), &killed());
    if let Some(work) = recovery.flush {
        assert!(work.rewritten, "a failure of this flush would truncate acknowledged records");
        work.run().expect("the disk works");
    }
    let known = RecoveryInput { flushed: Some(log.log_end()), ..RecoveryInput::default() };
    let (after, recovery) = open_known(&disk.crash(CrashKind::Power), config.clone(), &known);
    assert_eq!((after.log_end(), recovery.corruption), (log.log_end(), None));
    log.log_end()
}

fn a_large_tail_is_rewritten() {
    let config = LogConfig { retention_ms: -1, ..LogConfig::default() };
    assert_eq!(start_and_lose_power(&after_a_failed_flush(&config, 68, 1_000_000), &config), 68);
}

fn a_page_that_is_dropped_during_the_start_ends_the_log() {
    let config = LogConfig { segment_bytes: 1 << 20, ..config() };
    let ends = (0..6).map(|reads| {
        let disk = after_a_failed_flush(&config, 20, 3_000);
        disk.evict_after(reads);
        start_and_lose_power(&disk, &config)
    });
    let ends: Vec<Offset> = ends.collect();
    assert!(ends[0] < 20 && ends[5] == 20, "the pages go before the scan, or after the start: {ends:?}");
}

#[test]
fn a_start_makes_exactly_the_records_durable_that_it_keeps() {
    a_large_tail_is_rewritten();
    a_page_that_is_dropped_during_the_start_ends_the_log();
    assert_noticed(
        "a_start_makes_exactly_the_records_durable_that_it_keeps",
        &[
            (Mutation::SkipLargeRewrite, a_large_tail_is_rewritten),
            (Mutation::TrustRewrittenBytes, a_page_that_is_dropped_during_the_start_ends_the_log),
        ],
    );
}
