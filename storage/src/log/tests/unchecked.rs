//! Corruption in flushed bytes whose checksums a start leaves to the scrub (rule W8).

use super::*;

const BATCHES: Offset = 5;

/// Opens a log of one idempotent producer after a clean stop, with a wrong bit at `position` of the batch `offset`.
fn opened(offset: u64, position: u64) -> (Log, Recovery) {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for sequence in 0..BATCHES as i32 {
        let builder = BatchBuilder::new(WALL, Codec::None).producer(7, 0, sequence).push(None, Some(b"value"));
        let batch = ValidBatches::check(builder.build().unwrap(), &BatchLimits::default(), WALL).unwrap();
        log.append(batch, 1, now(0)).unwrap();
    }
    flush(&mut log);
    let size = log.size_bytes() / BATCHES as u64;
    let disk = disk.crash(CrashKind::Process);
    disk.flip_bit(&Path::new(DIR).join(names(&disk).last().unwrap()), offset * size + position, 0).unwrap();
    let known = RecoveryInput {
        flushed: Some(BATCHES),
        epoch: Some(1),
        epochs: vec![(1, 0)],
        clean: true,
        ..RecoveryInput::default()
    };
    open_known(&disk, config(), &known)
}

#[test]
fn a_consumer_gets_the_intact_batches_and_an_error_for_the_other() {
    let (log, recovery) = opened(2, 68);
    assert!(recovery.corruption.is_none(), "the start has not looked at the value");
    let view = log.view();
    let read = |from| view.read_records(from, BATCHES, 1 << 20, true).map(|slice| slice.first..slice.next).ok();
    assert_eq!((read(0), read(3), view.take_suspect()), (Some(0..2), Some(3..5), Some(2)));
    assert_eq!((read(2), view.take_suspect(), view.take_suspect()), (None, Some(2), None));
}

#[test]
fn a_start_finds_a_corrupt_producer() {
    for (field, position) in [("attributes", 22), ("id", 50), ("epoch", 52), ("sequence", 56)] {
        assert_eq!(opened(2, position).0.corrupt_range(), Some(2..BATCHES), "{field}");
    }
}

#[test]
fn a_start_finds_a_corrupt_length_of_the_last_batch() {
    assert_eq!(opened(4, 10).0.corrupt_range(), Some(4..BATCHES));
}

/// The batch then seems to end at the flushed offset, and the one behind it looks like a torn tail.
#[test]
fn a_start_finds_a_corrupt_last_offset() {
    assert_eq!(opened(3, 26).0.corrupt_range(), Some(3..BATCHES));
}

#[test]
fn trust_in_unchecked_bytes_is_noticed() {
    assert_noticed(
        "trust_in_unchecked_bytes_is_noticed",
        &[
            (Mutation::TrustReadBytes, a_consumer_gets_the_intact_batches_and_an_error_for_the_other),
            (Mutation::TrustFlushedProducer, a_start_finds_a_corrupt_producer),
            (Mutation::TrustLastLength, a_start_finds_a_corrupt_length_of_the_last_batch),
        ],
    );
}

#[test]
fn a_consumer_verifies_four_mebibytes_at_a_time_or_one_batch() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig::default());
    let limits = BatchLimits { max_message_bytes: 6 << 20, ..BatchLimits::default() };
    for size in [2_000_000, 2_000_000, 5_000_000, 1] {
        let batch = BatchBuilder::new(WALL, Codec::None).push(None, Some(&vec![0; size])).build().unwrap();
        log.append(ValidBatches::check(batch, &limits, WALL).unwrap(), 1, now(0)).unwrap();
    }
    flush(&mut log);
    let log = open_log(&disk.crash(CrashKind::Process), LogConfig::default());
    let next = |from| log.view().read_for_consumer(from, 4, 50 << 20, false, false).unwrap().0.next;
    assert_eq!([0, 2].map(next), [2, 3]);
}
