//! Tests of the reader over a store in memory.

mod bound;
mod faults;
mod fixture;

use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::AbortedTransaction;

use self::fixture::{Fixture, batch, emptied, placed};

#[test]
fn every_offset_reads_back_from_pages_and_entries() {
    let mut fixture = Fixture::new(1 << 20, 100);
    for offset in (0..100).rev() {
        let (slice, _) = fixture.read(offset, 1).unwrap();
        assert_eq!((slice.first, slice.next, slice.bytes), (offset, offset + 1, batch(offset, 1)));
    }
    assert!(fixture.calls.iter().all(|call| fixture.calls.iter().filter(|other| *other == call).count() == 1));
}

#[test]
fn a_batch_above_the_limit_is_returned_only_as_the_first() {
    let mut fixture = Fixture::new(1 << 20, 8);
    let len = batch(0, 1).len();
    let ends = [len - 1, len, 2 * len - 1, 2 * len]
        .map(|max| fixture.settle(|reader, now, log| reader.read(now, log, 0, 8, max, false)).unwrap().0.next);
    assert_eq!(ends, [0, 1, 1, 2]);
}

#[test]
fn a_read_ends_at_the_local_start_and_at_the_end_of_a_cut_entry() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.offsets.end = 3;
    assert_eq!(fixture.read(2, usize::MAX).unwrap().0.next, 3);
    fixture.recover(5, 8);
    assert_eq!(fixture.read(4, usize::MAX).unwrap().0.bytes, batch(4, 1));
    assert_eq!(fixture.read(5, 1).unwrap().0.bytes, batch(5, 2));
}

#[test]
fn a_read_has_the_aborted_transactions_of_its_batches() {
    let mut fixture = Fixture::new(1 << 20, 0);
    let aborted = |(first_offset, marker_offset)| AbortedTransaction { producer_id: 1, first_offset, marker_offset };
    fixture.aborted = [(0, 2), (5, 50)].map(aborted).into();
    fixture.append((0..8).map(|offset| batch(offset, 1)));
    let firsts = [1, 2, 3, 4, 5, 7].map(|at| fixture.read(at, 1).unwrap().1.pop().map(|one| one.first_offset));
    assert_eq!(firsts, [Some(0), Some(0), None, None, Some(5), Some(5)]);
}

#[test]
fn empty_batches_are_skipped_across_objects_and_up_to_the_local_start() {
    let mut fixture = Fixture::new(1 << 20, 0);
    fixture.append((0..30).map(|offset| if offset == 19 { batch(offset, 1) } else { emptied(offset) }));
    assert_eq!(fixture.read(0, 1).unwrap().0.bytes, batch(19, 1));
    let (slice, _) = fixture.read(20, 1).unwrap();
    assert_eq!((slice.bytes.len(), slice.next), (0, 30));
    let (last, _) = fixture.settle(|reader, now, log| reader.read(now, log, 20, 30, 1_000, true)).unwrap();
    assert_eq!((last.bytes.is_empty(), last.next), (false, 30), "the consumer needs a batch to move on");
}

#[test]
fn a_search_reads_one_part_of_each_level() {
    for (since, offset) in [(Some(4_001), 401), (None, 1_023)] {
        let mut fixture = Fixture::new(1 << 20, 1_024);
        assert_eq!(fixture.search(since, None), Some((10 * offset, offset, 1)));
        assert_eq!(fixture.reader.stats().downloads, 5);
    }
    let mut fixture = Fixture::new(1 << 20, 100);
    let local = Some((5_000, 100, 1));
    assert_eq!([fixture.search(Some(991), local), fixture.search(None, local)], [local; 2]);
    assert_eq!(fixture.reader.stats().downloads, 2, "the manifest shows that the local record wins");
}

#[test]
fn searches_agree_with_a_scan_for_any_log_start_and_local_start() {
    let time = |offset: i64| offset * offset * 31 % 211;
    // The cache has room for about two parts.
    let mut fixture = Fixture::new(3_000, 0);
    fixture.append((0..160).step_by(2).map(|at| {
        let builder = BatchBuilder::new(time(at), Codec::None).push_at(time(at), None, None);
        placed(&builder.push_at(time(at + 1), None, None).build().unwrap(), at, 1)
    }));
    for (start, end) in (0..160).flat_map(|start| [2, 14, 70, 160].map(|len| (start, (start / 2 * 2 + len).min(160)))) {
        fixture.offsets = start..end;
        let first = |since| (start..end).map(|at| (time(at), at, 1)).find(|record| record.0 >= since);
        for since in [0, 150, 205] {
            assert_eq!(fixture.search(Some(since), None), first(since), "{start}..{end} since {since}");
        }
        let greatest = (start..end).map(time).max().unwrap();
        assert_eq!(fixture.search(None, None), first(greatest), "{start}..{end}");
        assert_eq!(fixture.search(None, Some((greatest, 999, 1))), first(greatest), "the first of equal ones wins");
    }
}
