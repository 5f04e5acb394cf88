//! Thins a batch out to the jobs that a worker of a queue has acquired.
//!
//! A worker often gets only a few jobs of a large batch. If it gets at most half of a batch, or a quarter of a
//! compressed one, the leader sends a batch with only those records, as if compaction had removed the others. The batch
//! stays whole if these records begin or end a run of consecutive jobs that is longer than the batch. Trimming the edge
//! of such a run would save too little to be worth copying the response. The leader caches decompressed batches for a
//! few seconds, in unused room of the memory pool `delayed_jobs`.

use bytes::Bytes;
use millrace_pools::Kind;
use millrace_protocol::{BatchHeader, Codec, HEADER_LEN, RawRecord};
use millrace_types::TopicPartition;

use crate::api::share::records::{Acquired, within};
use crate::apps::queues::job_batches::JobBatches;
use crate::connection_state::ConnectionState;
use crate::front_state::FrontState;

/// A smaller batch is always sent whole.
const MIN_THINNED_BYTES: usize = 1_024;
/// The bits of a batch's attributes that name its codec.
const CODEC_BITS: i16 = 0x07;

/// Reads the records in the batches of one partition.
#[derive(Clone, Copy)]
pub(in crate::api::share) struct BatchReader<'a> {
    pub(in crate::api::share) front: &'a FrontState,
    /// The connection whose owner pays for cached records.
    pub(in crate::api::share) client: Option<&'a ConnectionState>,
    pub(in crate::api::share) partition: TopicPartition,
}

impl BatchReader<'_> {
    /// Returns the records of `batch`, unless they cannot be decompressed within `limit`.
    pub(in crate::api::share) fn records(&self, header: &BatchHeader, batch: &Bytes, limit: usize) -> Option<Bytes> {
        if header.codec() == Some(Codec::None) {
            return Some(batch.slice(HEADER_LEN..));
        }
        let front = self.front;
        let payer = || Some(front.pools.get(Kind::Delayed).account(&self.client?.owner(&front.directory.image())));
        front.apps.job_batches.records(self.partition, header, batch, limit, payer)
    }

    /// Returns `batch` with only its `acquired` records and without compression, if that pays. It has the form that
    /// compaction leaves, which every client reads. The size of all its records is taken from `budget`.
    pub(in crate::api::share) fn thin(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        acquired: &Acquired,
        budget: &mut usize,
    ) -> Option<Bytes> {
        // At the edge of a long run, the saving is not worth a copy of the whole response.
        let (run, _) = acquired.get(acquired.partition_point(|(offsets, _)| *offsets.end() < header.base_offset))?;
        if run.end() - run.start() >= i64::from(header.records) {
            return None;
        }
        let is_plain = header.codec() == Some(Codec::None);
        let count: i64 = within(header, acquired).map(|span| span.end() - span.start() + 1).sum();
        let is_small_part = count * (if is_plain { 2 } else { 4 }) <= i64::from(header.records);
        // The new checksum would hide corruption from the client. The cache checks compressed batches.
        if batch.len() < MIN_THINNED_BYTES || !is_small_part || (is_plain && !header.is_checksum_valid(batch)) {
            return None;
        }
        let limit = JobBatches::capacity(self.front.pools.get(Kind::Delayed)).min(*budget);
        let plain = self.records(header, batch, limit);
        *budget = budget.saturating_sub(plain.as_ref().map_or(limit, Bytes::len));
        let plain = plain?;
        let mut rest = &*plain;
        let mut records = std::iter::from_fn(|| RawRecord::take(&mut rest).ok());
        let wanted = within(header, acquired).flatten();
        let kept = wanted.map_while(|offset| records.find(|record| header.offset_of(record) == offset));
        let thin = BatchHeader { attributes: header.attributes & !CODEC_BITS, ..*header }.rewritten(kept, None).ok()?;
        let is_complete = i64::from(BatchHeader::parse(&thin).ok()?.records) == count;
        (is_complete && thin.len() < batch.len()).then(|| thin.into())
    }
}
