//! Each way in which a header can contradict its records, with each codec.

use std::io::{BufReader, Write};

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use millrace_types::ErrorCode;

use super::{MAX_BYTES, scan, walk};
use crate::check::{reseal, rules};
use crate::{BatchBuilder, BatchHeader, BatchLimits, CheckJob, Codec, Levels, RecordFields, RecordIter};

const NOW: i64 = 1_700_000_000_000;
const DAY: i64 = 86_400_000;
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const GOOD: [(i64, i32); 3] = [(0, 0), (900, 1), (10, 2)];

fn limits() -> BatchLimits {
    BatchLimits { distrust_headers: true, ..BatchLimits::default() }
}

fn header() -> BatchHeader {
    let one = BatchHeader::parse(&BatchBuilder::new(NOW, Codec::None).push(None, None).build().unwrap()).unwrap();
    BatchHeader { records: 3, last_offset_delta: 2, max_timestamp: NOW + 900, ..one }
}

/// Records with these deltas of timestamp and offset.
fn records(deltas: &[(i64, i32)], size: usize) -> Vec<u8> {
    let mut out = Vec::new();
    let value = vec![0; size];
    let fields = RecordFields { key: None, value: Some(&value[..]), headers: std::iter::once((&b"h"[..], None)) };
    deltas.iter().for_each(|(time, offset)| fields.put(&mut out, *time, *offset));
    out
}

fn packed(codec: Codec, plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    codec.compress(plain, Levels::default(), &mut out).unwrap();
    out
}

fn job(header: BatchHeader, codec: Codec, payload: &[u8], limits: BatchLimits) -> CheckJob {
    let header = reseal(header, codec, header.max_timestamp, payload, &limits).unwrap();
    CheckJob::new([&header.to_bytes()[..], payload].concat().into(), limits, NOW)
}

#[test]
fn a_contradiction_is_repaired_or_refused() {
    let invalid = Some(ErrorCode::InvalidRecord);
    let late = Some(ErrorCode::InvalidTimestamp);
    for (codec, size) in CODECS.into_iter().flat_map(|codec| [(codec, 1), (codec, 100_000)]) {
        let plain = records(&GOOD, size);
        let of = |deltas: &[(i64, i32)]| packed(codec, &records(deltas, size));
        let good = of(&GOOD);
        let cases = [
            (header(), good.clone(), None),
            (BatchHeader { max_timestamp: -1, ..header() }, good.clone(), None),
            (BatchHeader { max_timestamp: NOW + 10, ..header() }, good.clone(), None),
            (BatchHeader { max_timestamp: NOW + 5_000, ..header() }, good.clone(), None),
            (BatchHeader { base_timestamp: NOW + DAY, ..header() }, of(&GOOD.map(|(at, n)| (at - DAY, n))), None),
            (header(), of(&GOOD.map(|(at, _)| (at, 0))), None),
            (header(), of(&[(0, 7), (900, -1), (10, 1)]), None),
            (BatchHeader { last_offset_delta: 5, ..header() }, good.clone(), invalid),
            (BatchHeader { records: 2, last_offset_delta: 1, ..header() }, good.clone(), invalid),
            (header(), of(&GOOD[..2]), invalid),
            (header(), of(&[(0, 0), (DAY, 1), (10, 2)]), late),
            (header(), of(&[(0, 0), (i64::MAX, 1), (10, 2)]), late),
            (header(), packed(codec, &plain[..plain.len() - 1]), invalid),
            (header(), packed(codec, &[&plain[..], &[0]].concat()), invalid),
            (header(), good[..good.len() - 4].to_vec(), invalid),
            (header(), [&good[..], b"tail"].concat(), invalid),
            (header(), good.repeat(2), invalid),
        ];
        for (case, (header, payload, refusal)) in cases.into_iter().enumerate() {
            let mut job = job(header, codec, &payload, limits());
            job.begin();
            let result = job.run().map_err(|error| error.error_code());
            assert_eq!(result.as_ref().err().copied(), refusal, "{codec:?}, {size}, case {case}");
            let Ok(valid) = result else { continue };
            let stored = Bytes::from([&valid.header().to_bytes()[..], valid.payload()].concat());
            assert!(valid.header().is_checksum_valid(&stored));
            assert_eq!(valid.header().latest_timestamp(), NOW + 900, "{codec:?}, {size}, case {case}");
            let read = RecordIter::new(&stored).unwrap().flatten().map(|one| (one.timestamp - NOW, one.offset as i32));
            assert_eq!(read.collect::<Vec<_>>(), GOOD, "{codec:?}, {size}, case {case}");
        }
        assert!(job(header(), codec, &good, BatchLimits { require_key: true, ..limits() }).run().is_err());
    }
}

#[test]
fn only_large_records_need_a_worker_and_none_needs_its_size_in_memory() {
    for codec in CODECS.into_iter().skip(1) {
        for (size, is_slow) in [(1, false), (40_000, false), (100_000, true)] {
            let mut job = job(header(), codec, &packed(codec, &records(&GOOD, size)), limits());
            assert!(job.begin() > 3 * size);
            assert_eq!(job.is_slow(), is_slow, "{codec:?}, {size}");
        }
    }
    let huge = [records(&GOOD[..1], RecordIter::MAX_DECOMPRESSED), records(&GOOD[1..], 1)];
    let frames = huge.map(|plain| packed(Codec::Zstd, &plain)).concat();
    assert!(job(header(), Codec::Zstd, &frames, limits()).run().is_ok());
}

#[test]
fn the_optional_fields_of_lz4_are_read_and_checked() {
    let plain = records(&GOOD, 500);
    let header = BatchHeader { attributes: Codec::Lz4 as i16, ..header() };
    let frame = FrameInfo::new().block_size(BlockSize::Max4MB).block_checksums(true).content_checksum(true);
    let mut encoder = FrameEncoder::with_frame_info(frame.content_size(Some(plain.len() as u64)), Vec::new());
    encoder.write_all(&plain).unwrap();
    let good = encoder.finish().unwrap();
    assert_eq!(scan(&header, &good, &limits(), NOW, MAX_BYTES).unwrap().bytes, plain.len());
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(scan(&header, &bad, &limits(), NOW, MAX_BYTES).is_none(), "byte {at}");
    }
}

#[test]
fn a_split_record_is_judged_like_a_whole_one() {
    let good = records(&GOOD[..1], 2);
    let header = BatchHeader { records: 1, ..header() };
    for (at, byte) in (0..good.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        let mut plain = good.clone();
        plain[at] = byte;
        let is_read = walk(&mut BufReader::with_capacity(1, &plain[..]), &mut |_, _| Some(())).is_some();
        assert_eq!(is_read, rules::check_records(&header, &plain, &limits(), NOW).is_ok(), "{plain:?}");
    }
}

fn lz4(frame: FrameInfo, plain: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn the_framing_of_each_client_is_stored_as_it_is() {
    for size in [1, 30_000, 100_000] {
        let plain = records(&GOOD, size);
        let java = packed(Codec::Lz4, &plain);
        let (blocks, end) = java.split_at(java.len() - 4);
        let of_go = FrameInfo::new().block_size(BlockSize::Max4MB).content_checksum(true);
        let of_python = FrameInfo::new().block_size(BlockSize::Max64KB).content_size(Some(plain.len() as u64));
        let mut forms = vec![
            (Codec::Lz4, lz4(of_go, &plain), true),
            (Codec::Lz4, lz4(of_python, &plain), true),
            (Codec::Lz4, [blocks, &[0, 0, 0, 0x80], end].concat(), true),
            (Codec::Snappy, snap::raw::Encoder::new().compress_vec(&plain).unwrap(), true),
        ];
        // A stream of unknown length declares the window of its level, from 2 MiB at 3 to 128 MiB at 22.
        for window_log in 21..=27_u8 {
            let mut frame = zstd::stream::encode_all(&plain[..], 3).unwrap();
            assert_eq!(frame[4..6], [0, 11 << 3]);
            frame[5] = (window_log - 10) << 3;
            forms.push((Codec::Zstd, frame, window_log <= 23));
        }
        for (form, (codec, payload, is_quick)) in forms.into_iter().enumerate() {
            for before_max_ms in [i64::MAX, DAY] {
                let mut job = job(header(), codec, &payload, BatchLimits { before_max_ms, ..limits() });
                job.begin();
                assert_eq!(job.is_slow(), !is_quick || size == 100_000 || before_max_ms == DAY, "{size}, form {form}");
                let valid = job.run().unwrap();
                assert!(valid.payload() == payload && valid.added_memory() == 0, "{size}, form {form}");
            }
        }
    }
}

#[test]
fn linked_blocks_of_lz4_become_independent() {
    let plain = records(&GOOD, 30_000);
    let linked = lz4(FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked), &plain);
    let valid = job(header(), Codec::Lz4, &linked, limits()).run().unwrap();
    assert_eq!(valid.payload(), packed(Codec::Lz4, &plain));
    assert_eq!(valid.added_memory(), valid.size());
}

#[test]
fn input_without_output_has_a_cost() {
    for codec in [Codec::Gzip, Codec::Zstd] {
        let payload = [packed(codec, &[]).repeat(3_000), packed(codec, &records(&GOOD, 1))].concat();
        let mut job = job(header(), codec, &payload, limits());
        assert_eq!((job.begin(), job.is_slow()), (0, true), "{codec:?}");
    }
}

#[test]
fn a_repair_lets_no_timestamp_overflow() {
    let plain = records(&[(-i64::MAX, 0), (900, 0), (10, 0)], 1);
    assert!(job(header(), Codec::None, &plain, limits()).run().is_err());
}

#[test]
fn several_members_of_gzip_become_one() {
    let plain = records(&GOOD, 1);
    for at in 0..=plain.len() {
        let members = [packed(Codec::Gzip, &plain[..at]), packed(Codec::Gzip, &plain[at..])].concat();
        let valid = job(header(), Codec::Gzip, &members, limits()).run().unwrap();
        assert_eq!(valid.payload(), packed(Codec::Gzip, &plain), "split at {at}");
    }
    let valid = job(header(), Codec::Gzip, &packed(Codec::Gzip, &plain), limits()).run().unwrap();
    assert_eq!(valid.added_memory(), 0);
}
