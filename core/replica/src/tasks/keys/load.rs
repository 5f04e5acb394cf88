//! Reads the next part of a log for the key index, on a storage thread.
//!
//! A restarted replica of a store reads its whole log before it answers. To keep that log short, a new store has
//! segments of only 16 MiB, which are compacted sooner than large ones.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_protocol::conditional::KeyedBatch;
use millrace_storage::{AbortedTransaction, LogView, ReadError, Walk};
use millrace_types::Offset;

use crate::settings::MAX_BATCH;

/// The bytes of records after which a load ends. The replica's thread then adds them to the index in one step.
const STEP_BYTES: usize = 128 << 10;
/// The reads of one load. The batches, and then the lists of aborted transactions, may have to come from the disk.
const MAX_READS: usize = 4;

/// A read of stable records.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) view: LogView,
    pub(super) offsets: Range<Offset>,
}

/// The records that a storage thread has read for the key index.
#[derive(Debug)]
pub(super) struct Loaded {
    /// The batches, each with its offsets.
    pub(super) batches: Vec<(Range<Offset>, KeyedBatch)>,
    /// The offsets that are still to be read.
    pub(super) rest: Range<Offset>,
    /// Whether the first of them is corrupt, or the disk has failed there.
    pub(super) is_unreadable: bool,
}

impl Load {
    pub(super) fn run(self) -> Loaded {
        let mut loaded = Loaded { batches: Vec::new(), rest: self.offsets.clone(), is_unreadable: false };
        for _ in 0..MAX_READS {
            match self.view.read_committed(self.offsets.start, self.offsets.end, STEP_BYTES, true) {
                Ok((slice, aborted)) => match slice.cold {
                    Some(job) => {
                        job.run();
                        continue;
                    }
                    None => loaded.add(&slice.bytes, &aborted),
                },
                // The log has changed meanwhile, and the replica begins another load.
                Err(ReadError::OutOfRange { .. }) => {}
                Err(_) => loaded.is_unreadable = true,
            }
            break;
        }
        loaded
    }
}

impl Loaded {
    fn add(&mut self, batches: &[u8], aborted: &[AbortedTransaction]) {
        let mut bytes = 0;
        for walked in Walk::new(batches) {
            if bytes >= STEP_BYTES {
                break;
            }
            let header = walked.header;
            let batch = &batches[walked.position..walked.end()];
            let end = header.last_offset() + 1;
            // A batch from before the topic's setting may be intact, and yet have no records that anybody can read.
            if !header.is_control()
                && !is_aborted(&header, aborted)
                && let Ok(records) = header.plain_records(batch, MAX_BATCH)
            {
                bytes += records.len();
                self.batches.push((header.base_offset..end, KeyedBatch::stored(records.into_owned().into())));
            }
            self.rest.start = end;
        }
    }

    /// The offset at which the log could not be read.
    pub(super) fn unreadable_at(&self) -> Option<Offset> {
        self.is_unreadable.then_some(self.rest.start)
    }
}

#[mutation(IndexAborted => false)]
fn is_aborted(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let has_batch = |one: &AbortedTransaction| {
        one.producer_id == header.producer_id && (one.first_offset..one.marker_offset).contains(&header.base_offset)
    };
    header.is_transactional() && aborted.iter().any(has_batch)
}
