//! Tests of the memory limit and of codecs.

use super::*;
use crate::config::RunConfig;
use crate::core::run::Scheduler;
use crate::record::RecordError;

const LIMIT: usize = 400_000;
const PARTITIONS: usize = 20;

/// Each partition has a batch of ten records, which takes a quarter of the limit without compression.
fn loaded(codec: Codec) -> ConsumerCore {
    let mut builder = BatchBuilder::with_capacity(0);
    for _ in 0..10 {
        builder.append(5, &RecordFields { value: Some(&[0; 10_000]), ..RecordFields::default() });
    }
    let response = bytes::Bytes::from(builder.seal(codec).expect("seal").stamp(ProducerStamp::NONE).to_vec());
    let mut config = config();
    config.prefetch_max_bytes = LIMIT;
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    core.readers.add((0..).take(PARTITIONS).map(partition).collect());
    core.readers.for_each(|entry| {
        entry.reader.start_at(0, -1);
        entry.reader.fetched(response.clone(), Vec::new()).expect("intact");
    });
    assert!(response.is_unique(), "no reader keeps the response alive");
    core.readers.file_dirty();
    core
}

#[test]
#[cfg(feature = "gzip")]
fn partitions_that_are_read_in_step_stay_within_the_limit() {
    let mut core = loaded(Codec::Gzip);
    for offset in (0..10).map(Some).chain([None]) {
        for slot in 0..PARTITIONS {
            assert_eq!(core.readers.take(slot, &core.config).expect("intact").map(|it| it.offset), offset);
            assert!(core.readers.buffered() <= LIMIT);
        }
    }
    assert_eq!(core.readers.buffered(), 0);
}

#[test]
fn a_hung_handler_counts_with_its_batch_and_stops_no_other_partition() {
    for codec in [Codec::None, Codec::Gzip].into_iter().filter(|codec| codec.is_built_in()) {
        let (mut core, mut loans, mut done) = (loaded(codec), Loans::default(), 0);
        let mut scheduler = Scheduler::new(RunConfig::default(), Random::new(1));
        for _ in 0..20 {
            core.review_loans(&mut loans, &mut scheduler);
            core.readers.file_dirty();
            core.lend(&mut loans, &mut scheduler).expect("intact");
            while let Some((task, record)) = scheduler.start() {
                if (record.partition, record.offset) != (0, 9) {
                    scheduler.succeeded(task);
                    done += 1;
                }
            }
        }
        assert_eq!((done, core.readers.buffered() / 10_000), (10 * PARTITIONS - 1, 10));
        core.end_lending(&mut loans, &mut scheduler);
        assert_eq!(core.readers.buffered(), 0);
    }
}

#[test]
fn a_partition_that_is_parked_with_a_window_returns_to_its_first_record() {
    let mut core = loaded(Codec::None);
    core.lend(&mut Loans::default(), &mut Scheduler::new(RunConfig::default(), Random::new(1))).expect("intact");
    core.readers.for_each(|entry| entry.may_return = true);
    core.park(&[partition(0)]);
    assert_eq!(core.readers.parked[&partition(0)].reader.position, 0);
}

#[test]
fn a_missing_codec_names_its_feature_and_is_no_corruption() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let error = reader::corrupt(&partition(0), 0, &RecordError::Compression { codec, reason: String::new() });
        assert_eq!(matches!(error, ClientError::Corrupt { .. }), codec.is_built_in());
        assert_ne!(error.to_string().contains(&format!("feature `{}`", codec.name())), codec.is_built_in());
    }
}
