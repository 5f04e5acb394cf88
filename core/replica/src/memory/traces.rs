//! The last sequences of evicted producers that may be alive, so that their retries are not appended again.

use millrace_protocol::BatchHeader;
use millrace_storage::AppendError;
use millrace_types::{Now, Offset, ProducerId, Timestamp};

use crate::log::LogWriter;

/// So many ends of an idle period remove a trace from a follower, which sees no retries.
const PERIODS: u8 = 6;

#[derive(Debug)]
struct Trace {
    id: ProducerId,
    epoch: i16,
    sequence: i32,
    periods: u8,
}

/// The traces of one log.
#[derive(Debug, Default)]
pub(super) struct Traces {
    /// Sorted by id. A map would be more than twice as large.
    all: Vec<Trace>,
    /// Their batches are below this offset.
    below: Offset,
}

impl Traces {
    pub(super) const fn bytes(&self) -> usize {
        self.all.capacity() * size_of::<Trace>()
    }

    /// Replaces the producers whose last record is below `below` by traces, if there are more than `few`.
    pub(super) fn evict(&mut self, now: Now, below: Offset, few: usize, log: &mut LogWriter) {
        let stored = log.stored();
        if stored.first_active_producer(Timestamp::MAX, stored.producer_count().saturating_sub(few), below) >= below {
            return;
        }
        let expired = stored.certain(now.wall).saturating_sub(stored.config().producer_expiration_ms);
        let mut all = Vec::new();
        for one in stored.producers().filter(|one| one.last_sequence >= 0 && one.last_timestamp > expired) {
            let (id, epoch, sequence) = (one.producer_id, one.producer_epoch, one.last_sequence);
            all.push(Trace { id, epoch, sequence, periods: PERIODS });
        }
        log.forget_producers(below);
        all.retain(|trace| !log.stored().knows_producer(trace.id));
        // The sort is stable, so the newer trace of a producer stays.
        all.append(&mut self.all);
        all.sort_by_key(|trace| trace.id);
        all.dedup_by_key(|trace| trace.id);
        all.shrink_to_fit();
        *self = Self { all, below: self.below.max(below) };
    }

    /// Ends an idle period. A leader needs only one whole period without a retry.
    pub(super) fn age(&mut self, sees_retries: bool) {
        self.all.retain_mut(|trace| {
            trace.periods = trace.periods.saturating_sub(if sees_retries { PERIODS / 2 } else { 1 });
            trace.periods > 0
        });
        self.all.shrink_to_fit();
    }

    /// Drops all traces if the log may lose one of their batches, whose retry must then be appended.
    pub(super) fn follow(&mut self, log: &LogWriter) {
        let committed = || log.high_watermark().max(log.stored().known_committed());
        if log.stored().log_end() < self.below || (log.is_truncating() && committed() < self.below) {
            *self = Self::default();
        }
    }

    /// Fails if the log has this batch of an unknown producer. Transactional batches are left to their coordinator.
    pub(super) fn check(&mut self, header: &BatchHeader, committed: Offset) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        let at = self.all.binary_search_by_key(&producer_id, |trace| trace.id).ok();
        let Some(trace) = at.and_then(|at| self.all.get_mut(at)) else { return Ok(()) };
        // Sequences wrap to 0 after `i32::MAX`.
        let is_later = (trace.sequence.wrapping_sub(header.last_sequence()) & i32::MAX) > i32::MAX / 2;
        if is_later || sequence < 0 || header.producer_epoch != trace.epoch || header.is_transactional() {
            return Ok(());
        }
        trace.periods = PERIODS;
        // Clients take a duplicate sequence for an acknowledgement.
        if committed < self.below {
            return Err(AppendError::TooManyProducers("this one was evicted, and its batch awaits the commit".into()));
        }
        Err(AppendError::DuplicateSequence { producer_id, sequence })
    }
}
