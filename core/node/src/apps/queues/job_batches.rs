//! A cache of decompressed batches. The workers of a queue take the jobs of one batch in many small fetches.
//!
//! It borrows from the pool of delayed jobs: at most a quarter, and only while that pool is less than half full.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_pools::{Account, Charge, Pool};
use millrace_protocol::BatchHeader;
use millrace_types::TopicPartition;
use parking_lot::Mutex;

/// The most batches. A lookup visits all of them.
const MAX_ENTRIES: usize = 128;

/// The batches that were decompressed last, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct JobBatches(Mutex<VecDeque<Entry>>);

#[derive(Debug)]
struct Entry {
    /// The header has the offsets, the leader epoch and the checksum, so a replaced batch has another key.
    key: (TopicPartition, BatchHeader),
    /// The records, or the limit within which they could not be decompressed.
    records: Result<Bytes, usize>,
    charge: Charge,
}

impl JobBatches {
    /// The bytes that the cache may have now.
    pub(crate) fn capacity(pool: &Pool) -> usize {
        if pool.used() < pool.size() / 2 { pool.size() / 4 } else { 0 }
    }

    /// Returns the records of a compressed batch, unless it is corrupt or needs more than `limit` new bytes.
    pub(crate) fn records(
        &self,
        partition: TopicPartition,
        header: &BatchHeader,
        batch: &[u8],
        limit: usize,
        payer: impl FnOnce() -> Option<Account>,
    ) -> Option<Bytes> {
        let key = (partition, *header);
        let known = self.0.lock().iter().rfind(|entry| entry.key == key).map(|entry| entry.records.clone());
        match known {
            Some(Ok(records)) => return Some(records),
            Some(Err(tried)) if limit <= tried => return None,
            _ if limit == 0 || !header.is_checksum_valid(batch) => return None,
            _ => {}
        }
        let plain = header.plain_records(batch, limit).ok();
        let records = plain.map(|plain| Bytes::from(plain.into_owned().into_boxed_slice()));
        let size = records.as_ref().map_or(0, Bytes::len);
        let mut entries = self.0.lock();
        if let Some(account) = payer()
            && let Some(room) = Self::capacity(account.pool()).checked_sub(size)
            && let Ok(charge) = account.take(size)
        {
            while entries.len() >= MAX_ENTRIES || entries.iter().map(|it| it.charge.amount()).sum::<usize>() > room {
                entries.pop_front();
            }
            entries.push_back(Entry { key, records: records.clone().ok_or(limit), charge });
        }
        records
    }

    /// Gives the memory back.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
