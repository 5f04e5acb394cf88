//! Tests of the record format.

use proptest::prelude::*;

use super::*;

/// The value of a commit in progress: producer 7 with epoch 3, a timeout of 60 s, and the partitions 0 and 2 of `t`.
const FIXED_FIELDS: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 7, 0, 3, 0, 0, 0xea, 0x60, 2];
const TIMES: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 8];

fn commit_in_progress() -> TransactionMetadata {
    TransactionMetadata {
        fold: None,
        is_unproven: false,
        cluster: 0,
        read: None,
        producer: Producer { id: 7, epoch: 3 },
        previous: None,
        next_id: None,
        timeout_ms: 60_000,
        state: TransactionState::Prepare(Commit),
        flow: V1,
        partitions: [("t".into(), 0), ("t".into(), 2)].into(),
        updated: 9,
        started: 8,
    }
}

#[test]
fn records_have_kafkas_layout() {
    assert_eq!(record::encode_key("tx"), [0, 0, 0, 2, b't', b'x'][..]);
    let topics = [2, 2, b't', 3, 0, 0, 0, 0, 0, 0, 0, 2, 0];
    let flexible = [&[0, 1], FIXED_FIELDS, &topics, TIMES, &[1, 2, 2, 0, 2]].concat();
    assert_eq!(record::encode_value(&TransactionMetadata { flow: V2, ..commit_in_progress() }), flexible);
    let topics = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 2];
    let oldest = [&[0, 0], FIXED_FIELDS, &topics, TIMES].concat();
    assert_eq!(record::decode_value(&oldest), Ok(commit_in_progress()));
    let null_topics = [&[0, 1], FIXED_FIELDS, &[0], TIMES, &[1, 9, 1, 0]].concat();
    assert!(record::decode_value(&null_topics).unwrap().partitions.is_empty());
}

#[test]
fn every_field_is_read_back_and_a_truncated_value_is_refused() {
    for (state, previous_id) in TransactionState::ALL.into_iter().zip([6, 7].into_iter().cycle()) {
        let previous = Some(Producer { id: previous_id, epoch: 2 });
        let mut stored = TransactionMetadata { state, previous, next_id: Some(8), flow: V2, ..commit_in_progress() };
        stored.partitions.extend((0..200).map(|number| ("u".repeat(200).into(), number)));
        let value = record::encode_value(&stored);
        assert!(record::encode_key(ID).len() + value.len() <= record::max_size(ID, &stored));
        assert!(record::decode_value(&value[..value.len() - 1]).is_err());
        assert_eq!(record::decode_value(&value), Ok(stored));
    }
}

proptest! {
    #[test]
    fn a_changed_byte_never_makes_a_load_panic(at in 0_usize..47, byte: u8) {
        let mut value = record::encode_value(&commit_in_progress()).to_vec();
        value[at] = byte;
        let mut host = Host::new();
        if host.shard.replay(0, &record::encode_key(ID), Some(&value)).is_ok() {
            host.act(TransactionShard::loaded);
            host.advance(u32::MAX);
            host.write_markers();
            host.send(init(None));
        }
    }
}
