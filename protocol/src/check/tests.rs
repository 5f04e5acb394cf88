//! Tests of the produce check: each of Kafka's rules, with the error code that the client gets.

use bytes::{Bytes, BytesMut};
use millrace_types::ErrorCode;
use proptest::prelude::*;

use super::*;
use crate::{BatchBuilder, Levels, RecordIter};

const NOW: Timestamp = 1_700_000_000_000;

fn batch(codec: Codec) -> Bytes {
    let builder = BatchBuilder::new(NOW, codec).push(Some(b"key"), Some(b"value")).push(None, Some(&[1; 200]));
    builder.build().expect("builds")
}

/// The batch with some header fields changed and a valid checksum.
fn changed(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).expect("a header");
    change(&mut header);
    let mut raw = BytesMut::from(batch.as_ref());
    raw[..HEADER_LEN].copy_from_slice(&header.to_bytes());
    header.crc = crc32c(&raw[CRC_START..]);
    raw[..HEADER_LEN].copy_from_slice(&header.to_bytes());
    raw.freeze()
}

fn code(records: &Bytes, limits: &BatchLimits) -> ErrorCode {
    match ValidBatches::check(records.clone(), limits, NOW) {
        Ok(_) => ErrorCode::None,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            error.error_code()
        }
    }
}

fn stored(valid: &ValidBatches) -> Bytes {
    let mut bytes = BytesMut::from(&valid.header().to_bytes()[..]);
    bytes.extend_from_slice(valid.payload());
    bytes.freeze()
}

#[test]
fn a_good_batch_is_stored_byte_for_byte() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = batch(codec);
        let valid = ValidBatches::check(batch.clone(), &BatchLimits::default(), NOW).expect("valid");
        assert_eq!(stored(&valid), batch);
    }
}

#[test]
fn a_batch_of_the_wrong_length_size_or_checksum_is_refused() {
    let good = batch(Codec::None);
    let limits = BatchLimits::default();
    assert_eq!(code(&Bytes::new(), &limits), ErrorCode::InvalidRecord);
    assert_eq!(code(&good.slice(..good.len() - 1), &limits), ErrorCode::InvalidRecord, "an incomplete batch");
    assert_eq!(code(&good.slice(..30), &limits), ErrorCode::InvalidRecord);
    assert_eq!(code(&[good.clone(), good.clone()].concat().into(), &limits), ErrorCode::InvalidRecord);
    let small = BatchLimits { max_message_bytes: good.len() - 1, ..limits.clone() };
    assert_eq!(code(&good, &small), ErrorCode::MessageTooLarge);
    let mut flipped = BytesMut::from(good.as_ref());
    flipped[HEADER_LEN + 3] ^= 1;
    assert_eq!(code(&flipped.freeze(), &limits), ErrorCode::CorruptMessage);
}

#[test]
fn old_formats_are_invalid_and_unknown_ones_corrupt() {
    let mut batch = BytesMut::from(batch(Codec::None).as_ref());
    for (magic, expected) in [
        (0, ErrorCode::InvalidRecord),
        (1, ErrorCode::InvalidRecord),
        (3, ErrorCode::CorruptMessage),
        (255, ErrorCode::CorruptMessage),
    ] {
        batch[16] = magic;
        assert_eq!(code(&batch.clone().freeze(), &BatchLimits::default()), expected, "magic {magic}");
    }
}

#[test]
fn a_header_with_a_wrong_field_is_refused() {
    let good = batch(Codec::None);
    let limits = BatchLimits::default();
    let changed_code = |change: fn(&mut BatchHeader)| code(&changed(&good, change), &limits);
    assert_eq!(changed_code(|_| ()), ErrorCode::None);
    assert_eq!(changed_code(|h| h.records = 0), ErrorCode::InvalidRecord);
    assert_eq!(changed_code(|h| h.records = 3), ErrorCode::InvalidRecord);
    assert_eq!(
        changed_code(|h| {
            h.records = i32::MAX;
            h.last_offset_delta = i32::MAX - 1;
        }),
        ErrorCode::InvalidRecord
    );
    assert_eq!(changed_code(|h| h.base_offset = 5), ErrorCode::InvalidRecord);
    assert_eq!(changed_code(|h| h.magic = 1), ErrorCode::InvalidRecord);
    assert_eq!(changed_code(|h| h.attributes = 0x20), ErrorCode::InvalidRecord);
    assert_eq!(changed_code(|h| h.attributes = 0x08), ErrorCode::InvalidTimestamp);
    assert_eq!(changed_code(|h| h.attributes = 0x05), ErrorCode::InvalidRecord);
    assert_eq!(changed_code(|h| h.attributes = 0x10), ErrorCode::InvalidRecord);
    assert_eq!(
        changed_code(|h| {
            h.producer_id = 1;
            h.producer_epoch = 0;
        }),
        ErrorCode::InvalidRecord
    );
}

#[test]
fn timestamps_are_bounded_on_both_sides() {
    let limits = BatchLimits { before_max_ms: 1000, after_max_ms: 1000, ..BatchLimits::default() };
    for codec in [Codec::None, Codec::Lz4] {
        for (timestamp, expected) in [
            (NOW - 1001, ErrorCode::InvalidTimestamp),
            (NOW - 1000, ErrorCode::None),
            (NOW + 1000, ErrorCode::None),
            (NOW + 1001, ErrorCode::InvalidTimestamp),
        ] {
            let batch = BatchBuilder::new(NOW, codec).push(None, None).push_at(timestamp, None, None).build();
            assert_eq!(code(&batch.expect("builds"), &limits), expected, "{codec:?} {timestamp}");
        }
    }
    let stamped = BatchLimits { timestamp_type: TimestampType::LogAppendTime, ..limits };
    let old = BatchBuilder::new(5, Codec::None).push(None, None).build().expect("builds");
    assert_eq!(code(&old, &stamped), ErrorCode::None, "the leader's clock replaces the producer's");
}

#[test]
fn keys_are_required_where_the_topic_says_so() {
    let limits = BatchLimits { require_key: true, ..BatchLimits::default() };
    for codec in [Codec::None, Codec::Zstd] {
        assert_eq!(code(&batch(codec), &limits), ErrorCode::InvalidRecord);
        let keyed = BatchBuilder::new(NOW, codec).push(Some(b""), None).build().expect("builds");
        assert_eq!(code(&keyed, &limits), ErrorCode::None);
    }
}

#[test]
fn a_delete_horizon_is_refused_only_in_a_compacted_topic() {
    let keyed = BatchBuilder::new(NOW, Codec::None).push(Some(b"key"), None).build().expect("builds");
    let batch = changed(&keyed, |header| header.set_delete_horizon(Some(NOW)));
    assert_eq!(code(&batch, &BatchLimits { require_key: true, ..BatchLimits::default() }), ErrorCode::InvalidRecord);
    assert_eq!(code(&batch, &BatchLimits::default()), ErrorCode::None);
}

#[test]
fn zstd_needs_produce_version_7() {
    let limits = BatchLimits { allow_zstd: false, ..BatchLimits::default() };
    assert_eq!(code(&batch(Codec::Zstd), &limits), ErrorCode::UnsupportedCompressionType);
}

#[test]
fn another_compression_type_keeps_the_records() {
    let original: Vec<_> = RecordIter::new(&batch(Codec::Gzip)).expect("whole").collect();
    for target in [Codec::None, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let limits = BatchLimits { compression: Some(target), ..BatchLimits::default() };
        let valid = ValidBatches::check(batch(Codec::Gzip), &limits, NOW).expect("valid");
        let stored = stored(&valid);
        let header = BatchHeader::parse(&stored).expect("a header");
        assert_eq!(header.codec(), Some(target));
        assert!(header.is_checksum_valid(&stored) && header.size() == stored.len());
        assert_eq!(RecordIter::new(&stored).expect("whole").collect::<Vec<_>>(), original);
    }
}

#[test]
fn the_topics_compression_level_applies_when_the_codec_changes() {
    let long = (0..20_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 28) as u8).collect::<Vec<_>>();
    let sent = |codec| BatchBuilder::new(NOW, codec).push(None, Some(&long)).build().expect("builds");
    let size = |codec, zstd| {
        let levels = Levels { zstd, ..Levels::default() };
        let limits = BatchLimits { compression: Some(Codec::Zstd), levels, ..BatchLimits::default() };
        ValidBatches::check(sent(codec), &limits, NOW).expect("valid").size()
    };
    assert!(size(Codec::None, 19) < size(Codec::None, -131_072));
    assert_eq!(
        size(Codec::Zstd, 19),
        size(Codec::Zstd, -131_072),
        "a batch that already has the codec is not compressed again"
    );
}

#[test]
fn the_leaders_time_gets_a_valid_checksum() {
    let limits = BatchLimits { timestamp_type: TimestampType::LogAppendTime, ..BatchLimits::default() };
    for codec in [Codec::None, Codec::Lz4] {
        let mut valid = ValidBatches::check(batch(codec), &limits, NOW).expect("valid");
        assert!(valid.is_stamped());
        valid.stamp(NOW + 7);
        let stored = stored(&valid);
        let header = BatchHeader::parse(&stored).expect("a header");
        assert!(header.is_checksum_valid(&stored));
        assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
        let times: Vec<_> =
            RecordIter::new(&stored).expect("whole").map(|r| r.expect("well formed").timestamp).collect();
        assert_eq!(times, [NOW + 7, NOW + 7]);
    }
}

#[test]
fn a_wrong_max_timestamp_is_corrected() {
    let wrong = changed(&batch(Codec::None), |header| header.max_timestamp = NOW - 5);
    let valid = ValidBatches::check(wrong, &BatchLimits::default(), NOW).expect("valid");
    let stored = stored(&valid);
    assert_eq!(valid.header().max_timestamp, NOW);
    assert!(valid.header().is_checksum_valid(&stored));
}

/// Some producers leave the header's max timestamp unset in compressed batches, or write a wrong one. The check must
/// compute it from the records and correct the header.
#[test]
fn an_impossible_greatest_timestamp_is_computed_from_the_records() {
    let limits = BatchLimits::default();
    let times = [NOW - 30, NOW - 10, NOW - 20];
    let [first, second, third] = times;
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let builder = BatchBuilder::new(first, codec).push(None, Some(b"a")).push_at(second, None, None);
        let good = builder.push_at(third, None, None).build().expect("builds");
        for wrong in [-1, 0, first - 1, i64::MIN, i64::MAX, NOW * 1000] {
            let sent = changed(&good, |header| header.max_timestamp = wrong);
            let is_slow = CheckJob::new(sent.clone(), limits.clone(), NOW).is_slow();
            assert_eq!(is_slow, codec != Codec::None, "decompressed on another thread");
            let valid = ValidBatches::check(sent, &limits, NOW).expect("valid");
            assert_eq!(valid.header().max_timestamp, second, "{codec:?}, {wrong}");
            assert_eq!(stored(&valid), good, "the checksum is valid again");
        }
        assert!(!CheckJob::new(good.clone(), limits.clone(), NOW).is_slow(), "a plausible timestamp is trusted");
        let without = changed(&good, |header| {
            header.base_timestamp = -1;
            header.max_timestamp = -1;
        });
        let valid = ValidBatches::check(without, &limits, NOW).expect("valid");
        assert_eq!(valid.header().max_timestamp, second - first - 1, "relative to a base timestamp that was never set");
    }
}

#[test]
fn a_batch_without_timestamps_keeps_none() {
    for codec in [Codec::None, Codec::Lz4] {
        let sent = BatchBuilder::new(-1, codec).push(None, Some(b"a")).build().expect("builds");
        let valid = ValidBatches::check(sent.clone(), &BatchLimits::default(), NOW).expect("valid");
        assert_eq!(stored(&valid), sent);
    }
}

#[test]
fn the_greatest_timestamp_is_found_in_records_that_do_not_fit_into_memory() {
    let value = vec![0; 1 << 20];
    let builder = (0..65).fold(BatchBuilder::new(NOW, Codec::Zstd), |batch, _| batch.push(None, Some(&value)));
    let sent = changed(&builder.build().expect("builds"), |header| header.max_timestamp = -1);
    let valid = ValidBatches::check(sent, &BatchLimits::default(), NOW).expect("valid");
    assert_eq!(valid.header().max_timestamp, NOW);
    assert!(valid.header().is_checksum_valid(&stored(&valid)));
}

/// The decompression limit does not apply to uncompressed batches.
#[test]
fn an_uncompressed_batch_may_be_as_large_as_the_topic_allows() {
    let limits = BatchLimits { max_message_bytes: 100 << 20, ..BatchLimits::default() };
    let large = BatchBuilder::new(NOW, Codec::None).push(None, Some(&vec![7; 80 << 20])).build().expect("builds");
    assert_eq!(code(&large, &limits), ErrorCode::None);
    let packed = BatchBuilder::new(NOW, Codec::Lz4).push(None, Some(&vec![7; 80 << 20])).build().expect("builds");
    let keyed = BatchLimits { before_max_ms: 1000, ..limits };
    assert_eq!(code(&packed, &keyed), ErrorCode::None, "a compressed batch may decompress to as much");
}

proptest! {
    #[test]
    fn garbage_never_panics(mut bytes: Vec<u8>, seal in any::<bool>(), codec in 0_i16..8) {
        if let Some(length) = bytes.len().checked_sub(LENGTH_END).filter(|_| bytes.len() >= HEADER_LEN) {
            let header = BatchHeader { length: i32::try_from(length).expect("short"), ..template(codec) };
            bytes[..HEADER_LEN].copy_from_slice(&header.to_bytes());
            if seal {
                let crc = crc32c(&bytes[CRC_START..]);
                bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            }
        }
        let limits = BatchLimits { before_max_ms: 1, ..BatchLimits::default() };
        let _ = ValidBatches::check(Bytes::from(bytes.clone()), &limits, NOW);
        let limits = BatchLimits { distrust_headers: true, ..BatchLimits::default() };
        let _ = ValidBatches::check(Bytes::from(bytes.clone()), &limits, NOW);
        if let Ok(iter) = RecordIter::new(&Bytes::from(bytes)) {
            prop_assert!(iter.take(100).count() <= 100);
        }
    }
}

fn template(codec: i16) -> BatchHeader {
    let good = BatchHeader::parse(&batch(Codec::None)).expect("a header");
    BatchHeader { attributes: codec, records: 50, last_offset_delta: 49, ..good }
}
