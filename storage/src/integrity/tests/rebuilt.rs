//! Repairs that write segments anew from batches of other lengths.

use millrace_protocol::{BatchHeader, marker_batch};
use millrace_types::{Marker, Producer, TransactionFlow, TransactionOutcome};

use super::*;

/// Sets the base offset and the leader epoch of a batch.
fn placed(batch: &[u8], offset: Offset, epoch: i32) -> Bytes {
    let mut bytes = BytesMut::from(batch);
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
    bytes.freeze()
}

fn filler(offsets: std::ops::Range<Offset>, epoch: i32) -> Bytes {
    Bytes::copy_from_slice(&BatchHeader::filler(&offsets, epoch))
}

fn log_of(batches: impl IntoIterator<Item = Bytes>) -> (SimDisk, Log) {
    let disk = SimDisk::new(3, FaultPlan::default());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (mut log, _) = Log::open(&shared, Path::new(DIR), tp(), config(), &RecoveryInput::default(), now()).unwrap();
    for batch in batches {
        log.append_replicated(&batch, now()).unwrap();
    }
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
    (disk, log)
}

/// Runs `rebuild` until it needs nothing more. It gets `borrowed` whenever it asks for records.
fn run(rebuild: &mut Rebuild, borrowed: &Bytes) -> RebuildStep {
    let mut step = RebuildStep::Continue;
    loop {
        step = match step {
            RebuildStep::Continue => rebuild.advance(None),
            RebuildStep::Borrow => rebuild.advance(Some(borrowed)),
            step => return step,
        };
    }
}

/// The offsets of the log's batches, each with its number of records.
fn layout(log: &Log) -> Vec<(Offset, Offset, i32)> {
    let view = log.view();
    let mut next = view.first_kept();
    let mut batches = Vec::new();
    while next < view.log_end() {
        let header = BatchHeader::parse(&view.read_kept(next, view.log_end(), 1, true).unwrap().bytes).unwrap();
        next = header.last_offset() + 1;
        batches.push((header.base_offset, next, header.records));
    }
    batches
}

#[test]
fn a_borrowed_filler_is_shortened_to_the_segments_that_are_replaced() {
    let (_, mut log) = written();
    log.quarantine(14..16);
    let mut rebuild = log.begin_rebuild(14..16, 0, now()).unwrap();
    assert_eq!(rebuild.offsets(), 10..20);
    assert!(matches!(run(&mut rebuild, &filler(4..20, 1)), RebuildStep::Staged));
    assert!(rebuild.commit().unwrap());
    log.release(14..16);
    assert_eq!(layout(&log)[4..9], [(8, 10, 2), (10, 12, 2), (12, 14, 2), (14, 20, 0), (20, 22, 2)]);
}

#[test]
fn batches_that_do_not_continue_the_log_are_refused() {
    let mut flipped = BytesMut::from(batch(14, 7).as_ref());
    flipped[70] ^= 1;
    let wrong =
        [flipped.freeze(), batch(16, 8), batch(13, 7), batch(12, 6), batch(14, 11), filler(14..20, 2), Bytes::new()];
    for borrowed in wrong {
        let (_, mut log) = written();
        log.quarantine(14..16);
        let mut rebuild = log.begin_rebuild(14..16, 0, now()).unwrap();
        assert!(matches!(run(&mut rebuild, &borrowed), RebuildStep::Refused(_)), "{borrowed:?}");
        assert_eq!(rebuild.next(), 14);
    }
}

#[test]
fn deleted_records_are_not_borrowed() {
    let (_, mut log) = written();
    log.raise_start(5, now().instant);
    let mut rebuild = log.begin_rebuild(5..6, 6, now()).unwrap();
    assert_eq!(rebuild.next(), 5);
    assert!(matches!(run(&mut rebuild, &batch(4, 2)), RebuildStep::Staged));
    assert!(rebuild.commit().unwrap());
    assert_eq!(layout(&log)[..3], [(0, 4, 0), (4, 6, 2), (6, 8, 2)]);
}

#[test]
fn a_filler_with_a_corrupt_base_offset_hides_no_record() {
    let (disk, log) = log_of([batch(0, 0), filler(2..6, 1), batch(6, 3), batch(8, 4)]);
    assert_eq!(log.view().read(4, 10, 1, true).unwrap().first, 2);
    // The filler now claims the offsets 3 to 6.
    disk.flip_bit(&path(0), batch(0, 0).len() as u64 + 7, 0).unwrap();
    assert!(matches!(log.view().read(6, 10, 1, true), Err(ReadError::Quarantined { .. })));
}

/// This log has copied an abort marker without the records of its transaction, and then borrows these records.
fn borrowed_records_of_an_aborted_transaction_are_listed() {
    let producer = Producer { id: 7, epoch: 0 };
    let outcome = TransactionOutcome::Abort;
    let flow = TransactionFlow::V1;
    let marker =
        marker_batch(&Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: None }, WALL).unwrap();
    let before = (1..7).map(|n| batch(2 * n, 0));
    let after = (0..7).map(|n| batch(15 + 2 * n, 0));
    let (_, mut log) = log_of([filler(0..2, 1)].into_iter().chain(before).chain([placed(&marker, 14, 1)]).chain(after));
    let aborted =
        BatchBuilder::new(WALL, Codec::None).producer(7, 0, 0).transactional().push(None, None).push(None, None);
    let borrowed = placed(&aborted.build().unwrap(), 0, 1);
    log.quarantine(0..2);
    let mut rebuild = log.begin_rebuild(0..2, 0, now()).unwrap();
    if let RebuildStep::Widen(upto) = run(&mut rebuild, &borrowed) {
        rebuild.discard();
        rebuild = log.begin_rebuild(0..upto, 0, now()).unwrap();
        assert!(matches!(run(&mut rebuild, &borrowed), RebuildStep::Staged));
    }
    assert!(rebuild.commit().unwrap());
    let listed = log.view().aborted_transactions(0..2);
    assert_eq!(listed.iter().map(|one| (one.first_offset, one.marker_offset)).collect::<Vec<_>>(), [(0, 14)]);
}

#[test]
fn borrowing_an_unlisted_abort_is_noticed() {
    borrowed_records_of_an_aborted_transaction_are_listed();
    let story: fn() = borrowed_records_of_an_aborted_transaction_are_listed;
    assert_noticed("borrowing_an_unlisted_abort_is_noticed", &[(Mutation::BorrowUnlistedAborts, story)]);
}
