//! Tests of transactional records.

use super::membership::{committed, group, join, next_rebalance, subscribed};
use super::reading::reading;
use super::*;
use crate::config::{Assignor, Isolation};

#[test]
fn read_committed_skips_aborted_records_and_markers() {
    for (isolation, expected) in [
        (Isolation::ReadCommitted, vec![(12, "plain".to_owned()), (15, "later".to_owned())]),
        (
            Isolation::ReadUncommitted,
            vec![(10, "undone".to_owned()), (12, "plain".to_owned()), (15, "later".to_owned())],
        ),
    ] {
        let mut net = Net::new(&[("t", &[(1, 1)])]);
        let mut config = config();
        config.isolation = isolation;
        config.check_crcs = false;
        let mut core = reading(config, &mut net);
        let sent = net.next();
        // Producer 7 writes a record at offset 10 and aborts it with a marker at 14. The record at 15 belongs to its
        // next transaction. 0x10 is the batch attribute "transactional".
        let records = [
            transactional(batch(10, &["undone"]), 7, 0x10),
            batch(12, &["plain"]),
            marker(14, 7, 0),
            transactional(batch(15, &["later"]), 7, 0x10),
        ];
        let aborted = m::fetch_response::AbortedTransaction::default().with_producer_id(7.into()).with_first_offset(10);
        let ResponseKind::Fetch(mut response) = fetched(1, 0, ErrorCode::None, records.concat()) else { panic!() };
        response.responses[0].partitions[0].aborted_transactions = Some(vec![aborted]);
        net.answer(&mut core, &sent, ResponseKind::Fetch(response));
        assert_eq!(values(poll(&mut core, &mut net).expect("records")), expected, "{isolation:?}");
        poll(&mut core, &mut net).expect("nothing more");
        assert_eq!(core.position(&partition(0)), Ok(Some(16)));
    }
}

#[test]
fn each_setting_that_breaks_exactly_once_is_refused_by_name() {
    for key in ["enable.auto.commit", "isolation.level", "auto.offset.reset"] {
        let mut config = group(Assignor::Range);
        let mut net = Net::new(&[("t", &[(1, 1)])]);
        config.auto_commit = false;
        config.isolation = Isolation::ReadCommitted;
        config.check_crcs = false;
        match key {
            "enable.auto.commit" => config.auto_commit = true,
            "isolation.level" => config.isolation = Isolation::ReadUncommitted,
            _ => config.offset_reset = OffsetReset::Latest,
        }
        let mut core = subscribed(config, &mut net);
        join(&mut core, &mut net, 1, &[partition(0)]);
        next_rebalance(&mut core, &mut net);
        committed(&mut core, &mut net, None);
        let sent = net.next_of(ApiKey::Fetch).expect("a fetch");
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::None, transactional(batch(0, &["a"]), 7, 0x10)));
        poll(&mut core, &mut net).expect("a record");
        let error = core.cover_by_transaction().expect_err("refused");
        assert!(error.to_string().contains(key) && !error.is_abortable() && !core.commits_at_close(), "{error}");
    }
}

fn transactional(mut batch: Vec<u8>, producer: i64, flags: u8) -> Vec<u8> {
    batch[22] |= flags;
    batch[43..51].copy_from_slice(&producer.to_be_bytes());
    batch
}

fn marker(offset: i64, producer: i64, kind: u8) -> Vec<u8> {
    let mut builder = BatchBuilder::with_capacity(0);
    builder.append(5, &RecordFields { key: Some(&[0, 0, 0, kind]), value: Some(&[0; 6]), headers: &[] });
    let mut bytes = builder.seal(Codec::None).expect("seal").stamp(ProducerStamp::NONE).to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    transactional(bytes, producer, 0x30)
}

#[test]
fn batches_without_records_are_stepped_over() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = config();
    config.isolation = Isolation::ReadCommitted;
    config.check_crcs = false;
    let mut core = reading(config, &mut net);
    // Bytes 23 to 26 of a batch are the distance between its first and last offset.
    let emptied = |base: i64, last_delta: i32| {
        let mut bytes = batch(base, &[]);
        bytes[23..27].copy_from_slice(&last_delta.to_be_bytes());
        bytes
    };
    // Compaction has removed the offsets 10 to 19, and the marker at 20 from its control batch.
    let records = [emptied(10, 9), transactional(emptied(20, 0), 7, 0x30)];
    let aborted = m::fetch_response::AbortedTransaction::default().with_producer_id(7.into()).with_first_offset(10);
    let ResponseKind::Fetch(mut response) = fetched(1, 0, ErrorCode::None, records.concat()) else { panic!() };
    response.responses[0].partitions[0].aborted_transactions = Some(vec![aborted]);
    let sent = net.next();
    net.answer(&mut core, &sent, ResponseKind::Fetch(response));
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert_eq!((core.position(&partition(0)), fetch_offsets(&net.next())), (Ok(Some(21)), vec![(0, 21)]));
}

#[test]
fn a_refused_transaction_does_not_end_the_commits_of_run() {
    let (mut core, net) = super::parking::stocked();
    core.begin_lending().expect("subscribed");
    core.set_auto_commit(net.now, true);
    assert!(core.cover_by_transaction().is_err() && core.commits_at_close());
}
