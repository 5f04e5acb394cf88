//! Kafka's rules for sequences and epochs, the window of remembered batches, the limit on producers, expiry, and the
//! snapshot's format.

use millrace_types::{ErrorCode, TransactionFlow};
use proptest::prelude::*;

use super::snapshot::SnapshotError;
use super::*;

const TOKEN: VerificationToken = VerificationToken { leader_epoch: 1, log_end: Offset::MAX, flow: TransactionFlow::V1 };

/// A batch of one or more records of producer 7.
fn batch(epoch: i16, sequence: i32, records: i32, offset: Offset) -> BatchHeader {
    BatchHeader {
        base_offset: offset,
        length: 100,
        leader_epoch: 1,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: records - 1,
        base_timestamp: offset,
        max_timestamp: offset,
        producer_id: 7,
        producer_epoch: epoch,
        base_sequence: sequence,
        records,
    }
}

fn state(batches: &[BatchHeader]) -> ProducerState {
    let mut state = ProducerState::default();
    for header in batches {
        assert_eq!(state.check(header, Some(TOKEN), 100).expect("due"), Sequence::Due);
        state.update(header, &[], 100);
    }
    state
}

fn code(state: &ProducerState, header: &BatchHeader) -> ErrorCode {
    state.check(header, Some(TOKEN), 100).expect_err("refused").error_code()
}

#[test]
fn an_unknown_producer_may_begin_with_any_sequence() {
    assert_eq!(ProducerState::default().check(&batch(0, 55, 1, 0), Some(TOKEN), 100).expect("accepted"), Sequence::Due);
}

#[test]
fn a_repeated_batch_returns_its_first_offsets() {
    let state = state(&[batch(0, 0, 3, 10), batch(0, 3, 2, 20)]);
    let duplicate = Sequence::Duplicate { base_offset: 10, last_offset: 12, timestamp: 10 };
    assert_eq!(state.check(&batch(0, 0, 3, 99), Some(TOKEN), 100).expect("known"), duplicate);
    assert_eq!(
        code(&state, &batch(0, 0, 2, 99)),
        ErrorCode::OutOfOrderSequenceNumber,
        "a batch of another length is no repeat"
    );
}

#[test]
fn five_batches_are_remembered() {
    let batches: Vec<_> = (0..6).map(|at| batch(0, at, 1, i64::from(at))).collect();
    let state = state(&batches);
    assert!(matches!(state.check(&batches[1], Some(TOKEN), 100), Ok(Sequence::Duplicate { base_offset: 1, .. })));
    assert_eq!(code(&state, &batches[0]), ErrorCode::OutOfOrderSequenceNumber, "only the last five are remembered");
}

#[test]
fn a_gap_is_out_of_order() {
    let state = state(&[batch(0, 0, 3, 0)]);
    assert_eq!(code(&state, &batch(0, 4, 1, 3)), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(state.check(&batch(0, 3, 1, 3), Some(TOKEN), 100).expect("due"), Sequence::Due);
}

#[test]
fn sequences_wrap_to_zero() {
    let state = state(&[batch(0, i32::MAX - 1, 2, 0)]);
    assert_eq!(state.check(&batch(0, 0, 1, 2), Some(TOKEN), 100).expect("due"), Sequence::Due);
    let wrapped = batch(0, i32::MAX, 3, 2);
    assert_eq!(wrapped.last_sequence(), 1);
}

#[test]
fn epochs_begin_at_sequence_zero_and_never_fall() {
    let mut state = state(&[batch(3, 0, 1, 0)]);
    assert_eq!(code(&state, &batch(4, 1, 1, 1)), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(state.check(&batch(4, 0, 1, 1), Some(TOKEN), 100).expect("due"), Sequence::Due);
    assert_eq!(code(&state, &batch(2, 0, 1, 1)), ErrorCode::InvalidProducerEpoch);
    state.update(&batch(4, 0, 1, 1), &[], 100);
    assert_eq!(code(&state, &batch(3, 0, 1, 2)), ErrorCode::InvalidProducerEpoch, "no duplicate of a fenced epoch");
}

#[test]
fn an_open_transaction_limits_the_last_stable_offset() {
    let mut open = batch(0, 0, 1, 5);
    open.attributes = 0x10;
    let mut state = state(&[open]);
    assert_eq!(state.open_transactions().next().map(|open| open.first_offset), Some(5));
    assert_eq!(code(&state, &batch(0, 1, 1, 6)), ErrorCode::InvalidTxnState);
    state.expire(i64::MAX, 1);
    assert_eq!(state.len(), 1, "an open transaction does not expire");
    let mut marker = batch(0, -1, 1, 6);
    marker.attributes = 0x30;
    // The record of a commit marker: length 16, attributes, deltas, key of 4 bytes (version, commit), value of 6 bytes
    // (version, coordinator epoch 9).
    let payload = [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0];
    state.update(&marker, &payload, 100);
    assert_eq!(state.open_transactions().next().map(|open| open.first_offset), None);
    assert_eq!(state.summaries().next().expect("one").coordinator_epoch, 9);
}

#[test]
fn the_longest_idle_producer_is_dropped_first() {
    let mut state = ProducerState::default();
    for (offset, id) in [(0, 1), (1, 2), (2, 3), (3, 1), (4, 4)] {
        state.update(&BatchHeader { producer_id: id, ..batch(0, 0, 1, offset) }, &[], 3);
    }
    let ids: Vec<_> = state.summaries().map(|summary| summary.producer_id).collect();
    assert_eq!(ids, [1, 3, 4], "producer 2 was idle for longest");
}

#[test]
fn idle_producers_expire() {
    let mut state = state(&[batch(0, 0, 1, 1000)]);
    assert_eq!(state.next_expiry(50), Some(1050));
    state.expire(1049, 50);
    assert_eq!(state.len(), 1);
    state.expire(1050, 50);
    assert!(state.is_empty());
}

#[test]
fn a_snapshot_is_read_back_and_corruption_is_detected() {
    let state = state(&[batch(0, 0, 3, 10), batch(0, 3, 2, 20)]);
    let bytes = encode_snapshot(22, &state);
    assert_eq!(decode_snapshot(22, &bytes), Ok(state));
    assert_eq!(decode_snapshot(23, &bytes), Err(SnapshotError::Offset(22)));
    for at in 0..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 1;
        assert!(decode_snapshot(22, &bad).is_err(), "byte {at}");
        assert!(decode_snapshot(22, &bytes[..at]).is_err(), "truncated to {at}");
    }
    let mut later = bytes;
    later[5] = 3;
    assert_eq!(decode_snapshot(22, &later), Err(SnapshotError::Version(3)));
}

proptest! {
    #[test]
    fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
        let _ = decode_snapshot(0, &bytes);
    }

    #[test]
    fn a_snapshot_and_a_replay_of_the_rest_give_the_same_state(lens in prop::collection::vec(1_i32..4, 1..20), split in 0_usize..20) {
        let mut offset = 0;
        let mut sequence = 0;
        let mut batches = Vec::new();
        for len in lens {
            batches.push(batch(0, sequence, len, offset));
            offset += i64::from(len);
            sequence += len;
        }
        let split = split.min(batches.len());
        let front = state(&batches[..split]);
        let at = batches.get(split).map_or(offset, |next| next.base_offset);
        let mut resumed = decode_snapshot(at, &encode_snapshot(at, &front)).expect("reads");
        for header in &batches[split..] {
            resumed.update(header, &[], 100);
        }
        prop_assert_eq!(resumed, state(&batches));
    }
}
