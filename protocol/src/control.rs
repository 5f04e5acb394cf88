//! The control batch that ends a transaction in one partition (KIP-98). It is called a marker.
//!
//! ```text
//! key     version i16, type i16 (0 abort, 1 commit)
//! value   version i16, coordinator epoch i32
//! header  "decided.at": offset i64 (optional)
//! ```
//!
//! Key and value are those of Apache Kafka. The record header is an addition, which clients ignore. It lets every
//! replica recognize a repeated marker, also after a restart or a change of leader.

use bytes::Bytes;
use millrace_types::{Marker, NO_SEQUENCE, Offset, Timestamp, TransactionOutcome};

use crate::builder::BatchBuilder;
use crate::compress::Codec;
use crate::raw_record::{RawRecord, RecordFields};
use crate::record::RecordError;

const ABORT: u8 = 0;
const COMMIT: u8 = 1;
const DECIDED_AT: &[u8] = b"decided.at";

/// The content of a marker's only record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkerRecord {
    /// Commit or abort.
    pub outcome: TransactionOutcome,
    /// The epoch of the coordinator that has ended the transaction.
    pub coordinator_epoch: i32,
    /// The offset of the coordinator's record that decided the outcome, if the marker names one.
    pub decided_at: Option<Offset>,
}

impl MarkerRecord {
    /// Reads the record from `payload`, the bytes after the header of a control batch. Returns `None` if the batch is
    /// empty or has another kind of control record.
    #[must_use]
    pub fn parse(mut payload: &[u8]) -> Option<Self> {
        let record = RawRecord::take(&mut payload).ok()?;
        let outcome = match record.key?.get(2..4)? {
            [0, ABORT] => TransactionOutcome::Abort,
            [0, COMMIT] => TransactionOutcome::Commit,
            _ => return None,
        };
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        let header = record.headers().ok()?.map_while(Result::ok).find(|(name, _)| *name == Some(DECIDED_AT));
        let decided_at = header.and_then(|(_, value)| Some(Offset::from_be_bytes(*value?.first_chunk()?)));
        Some(Self { outcome, coordinator_epoch, decided_at })
    }
}

/// Returns the control batch for `marker`, with base offset 0 and an unknown leader epoch.
///
/// # Errors
/// As [`BatchBuilder::build`].
pub fn marker_batch(marker: &Marker, timestamp: Timestamp) -> Result<Bytes, RecordError> {
    let key = [0, 0, 0, if marker.outcome == TransactionOutcome::Commit { COMMIT } else { ABORT }];
    let value = [&[0, 0][..], &marker.coordinator_epoch.to_be_bytes()].concat();
    let decided_at = marker.decided_at.map(Offset::to_be_bytes);
    let headers = decided_at.iter().map(|offset| (DECIDED_AT, Some(&offset[..])));
    let builder = BatchBuilder::new(timestamp, Codec::None);
    let mut builder = builder.producer(marker.producer.id, marker.producer.epoch, NO_SEQUENCE).control();
    builder.append(timestamp, &RecordFields { key: Some(&key), value: Some(&value), headers });
    builder.build()
}

#[cfg(test)]
mod tests {
    use millrace_types::{Producer, TransactionFlow};

    use super::*;
    use crate::header::{BatchHeader, HEADER_LEN};

    #[test]
    fn a_marker_has_kafkas_bytes_and_is_read_back() {
        let producer = Producer { id: 7, epoch: 3 };
        let flow = TransactionFlow::V1;
        let commit =
            Marker { producer, outcome: TransactionOutcome::Commit, flow, coordinator_epoch: 9, decided_at: None };
        let batch = marker_batch(&commit, 5).expect("builds");
        assert_eq!(batch[HEADER_LEN..], [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0]);
        let header = BatchHeader::parse(&batch).expect("a header");
        assert_eq!((header.attributes, header.producer_id, header.producer_epoch), (0x30, 7, 3));

        let abort = Marker { outcome: TransactionOutcome::Abort, decided_at: Some(77), ..commit };
        let batch = marker_batch(&abort, 5).expect("builds");
        let record = MarkerRecord { outcome: TransactionOutcome::Abort, coordinator_epoch: 9, decided_at: Some(77) };
        assert_eq!(MarkerRecord::parse(&batch[HEADER_LEN..]), Some(record));
        assert!((HEADER_LEN..batch.len()).all(|end| MarkerRecord::parse(&batch[HEADER_LEN..end]).is_none()));
    }
}
