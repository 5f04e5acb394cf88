//! Splits a batch that a broker refuses as too large or for invalid records. The producer resends ever smaller parts
//! until each offending record is in a batch of its own. Only those records fail, each with an error that describes the
//! record; the rest are written.
//!
//! After a refusal for size, the producer keeps that topic's later batches smaller.

use std::ops::Range;

use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_types::{ErrorCode, Instant};

use super::accumulator::QueueIndex;
use super::queue::Batch;
use super::{Part, ProducerCore, ProducerEvent, Written};
use crate::error::{ClientError, Result};
use crate::record::{BatchBuilder, Record, RecordFields};

/// Maximum number of characters of a record's key to quote in an error message.
const MAX_KEY_CHARS: usize = 40;

/// Whether the error concerns only some records of the batch, so that the broker may accept the others.
pub(crate) fn is_about_records(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
    )
}

impl ProducerCore {
    /// Splits a refused batch into smaller parts and requeues them. A batch with a single record fails instead.
    pub(super) fn refused_for_records(
        &mut self,
        queue_index: QueueIndex,
        batch: Batch,
        row: &PartitionProduceResponse,
    ) {
        let code = ErrorCode::from_code(row.error_code);
        let records = batch.records();
        if let [record] = records.as_slice() {
            let reason = row.record_errors.first().and_then(|error| error.batch_index_error_message.as_deref());
            let reason =
                reason.or(row.error_message.as_deref()).map(|reason| format!(": {reason}")).unwrap_or_default();
            let message =
                format!("{}-{}, {}{reason}", self.accumulator.topic(queue_index), queue_index.1, name(record));
            return self.refused(queue_index, batch, ClientError::broker_with("Produce", code, Some(&message)));
        }
        if records.is_empty() {
            let error = ClientError::broker_with("Produce", code, row.error_message.as_deref());
            return self.refused(queue_index, batch, error);
        }
        if matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) {
            self.accumulator.learn(queue_index, batch.charge, false);
        }
        let sizes: Vec<usize> = records.iter().map(size).collect();
        let named: Vec<usize> =
            row.record_errors.iter().filter_map(|error| usize::try_from(error.batch_index).ok()).collect();
        self.splits.entry(batch.id).or_insert_with(|| Split { left: batch.count, parts: Vec::new() });
        let ranges = split_ranges(&sizes, &named);
        let mut charge = batch.charge;
        let each = batch.charge / ranges.len().max(1);
        for range in ranges {
            // The batch's buffer memory is divided evenly among the parts. The last part also gets the remainder.
            let share = if range.end == records.len() { charge } else { each };
            charge -= share;
            let from = i32::try_from(range.start).unwrap_or(i32::MAX);
            let part = batch.part(from, records.get(range).unwrap_or_default(), share);
            if let Some(queue) = self.accumulator.queue(queue_index) {
                queue.requeue(part, Instant::ZERO);
            }
        }
    }

    /// Records the result of a batch, or of a part of one. Emits the batch's event once all parts have a result.
    pub(super) fn settled(&mut self, batch: &Batch, result: Result<Written>) {
        self.accumulator.release(batch);
        if self.events.front() != Some(&ProducerEvent::Changed) {
            self.events.push_back(ProducerEvent::Changed);
        }
        if result.is_ok() {
            self.counts.records += u64::from(batch.count.unsigned_abs());
            self.counts.bytes += batch.bytes() as u64;
        } else {
            self.counts.failed_records += u64::from(batch.count.unsigned_abs());
        }
        let mut result = result;
        if let Some(split) = self.splits.get_mut(&batch.id) {
            split.left -= batch.count;
            split.parts.push(Part { first: batch.first, count: batch.count, result });
            if split.left > 0 {
                return;
            }
            let mut parts = self.splits.remove(&batch.id).map(|split| split.parts).unwrap_or_default();
            parts.sort_by_key(|part| part.first);
            result = join(&parts);
            self.finished_splits.insert(batch.id, parts);
        }
        self.accumulator.outstanding.remove(&batch.id);
        self.events.push_back(ProducerEvent::Batch(batch.id, result));
    }
}

/// State of a batch that was split.
#[derive(Debug)]
pub(super) struct Split {
    /// Number of records whose result is still pending.
    left: i32,
    /// The parts that were acknowledged or have failed.
    parts: Vec<Part>,
}

/// Combines the results of a split batch's parts into one result. The batch fails if any part has failed.
fn join(parts: &[Part]) -> Result<Written> {
    let failed = parts.iter().find_map(|part| part.result.as_ref().err());
    if let Some(error) = failed {
        let cause = match error {
            ClientError::NotDelivered { cause, .. } => cause.clone(),
            other => Box::new(other.clone()),
        };
        let written = |part: &Part| part.result.as_ref().map_or_else(ClientError::possibly_written, |_| true);
        return Err(ClientError::NotDelivered { cause, possibly_written: parts.iter().any(written) });
    }
    let start = |part: &Part| part.result.as_ref().map_or(-1, |written| written.base_offset - i64::from(part.first));
    let first = parts.first().and_then(|part| part.result.as_ref().ok().copied());
    let first = first.unwrap_or(Written { base_offset: -1, log_append_time: -1 });
    // Report the base offset as -1 unless the parts are contiguous in the log. Records of other producers may lie
    // between them.
    let base_offset = if parts.iter().all(|part| start(part) == first.base_offset) { first.base_offset } else { -1 };
    Ok(Written { base_offset, ..first })
}

/// Returns the record index ranges into which to split a batch, given the `sizes` of its records.
///
/// `named` holds the indexes of the records that the broker reported as invalid; each gets its own range. If there are
/// none, the batch is split into two halves of similar size in bytes.
fn split_ranges(sizes: &[usize], named: &[usize]) -> Vec<Range<usize>> {
    let mut bounds: Vec<usize> = named.iter().flat_map(|at| [*at, at + 1]).filter(|at| *at < sizes.len()).collect();
    if bounds.iter().all(|at| *at == 0) {
        let half = sizes.iter().sum::<usize>() / 2;
        let before = sizes.iter().scan(0, |sum, size| {
            *sum += size;
            Some(*sum)
        });
        bounds = vec![before.take_while(|sum| *sum <= half).count().clamp(1, sizes.len().saturating_sub(1).max(1))];
    }
    bounds.extend([0, sizes.len()]);
    bounds.sort();
    bounds.dedup();
    bounds.windows(2).filter_map(|pair| Some(*pair.first()?..*pair.get(1)?)).collect()
}

fn size(record: &Record) -> usize {
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    BatchBuilder::upper_bound(&RecordFields { key, value, headers: &record.headers })
}

/// Describes a record by its size and key, for an error message.
fn name(record: &Record) -> String {
    let key = record.key.as_deref().map(|key| {
        let text = String::from_utf8_lossy(key);
        let shown: String = text.chars().take(MAX_KEY_CHARS).collect();
        let more = if shown.len() < text.len() { "..." } else { "" };
        format!(" with the key {shown:?}{more}")
    });
    format!("a record of {} bytes{}", size(record), key.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_split_around_named_records_or_in_the_middle() {
        assert_eq!(split_ranges(&[1, 1, 1, 1], &[1]), [0..1, 1..2, 2..4]);
        assert_eq!(split_ranges(&[1, 1, 1], &[0]), [0..1, 1..3]);
        assert_eq!(split_ranges(&[1, 1, 1], &[2]), [0..2, 2..3]);
        assert_eq!(split_ranges(&[1, 1, 1, 1], &[]), [0..2, 2..4]);
        assert_eq!(split_ranges(&[9, 1, 1], &[7]), [0..1, 1..3], "an index outside the batch is ignored");
        assert_eq!(split_ranges(&[1, 1, 9], &[]), [0..2, 2..3]);
    }

    #[test]
    fn a_split_batch_has_an_offset_if_its_parts_are_adjacent() {
        let part =
            |first, count, base_offset| Part { first, count, result: Ok(Written { base_offset, log_append_time: -1 }) };
        assert_eq!(join(&[part(0, 2, 10), part(2, 1, 12)]).map(|written| written.base_offset), Ok(10));
        assert_eq!(join(&[part(0, 2, 10), part(2, 1, 13)]).map(|written| written.base_offset), Ok(-1));
        let refused = Part { first: 3, count: 1, result: Err(ClientError::Closed) };
        assert!(join(&[part(0, 2, 10), refused]).is_err_and(|error| error.possibly_written()));
    }
}
