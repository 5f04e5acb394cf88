//! The outcomes of records, and the failures that no application has seen.

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use millrace_types::Timestamp;

use crate::core::producer::{Appended, Part, Written};
use crate::error::{ClientError, Result};
use crate::model::{ProducerRecord, RecordMetadata};

/// The shortest time between two warnings about unobserved failures, unless the producer's watch reports them.
const WARNING_INTERVAL: Duration = Duration::from_secs(2);

/// Outcome of a batch.
#[derive(Debug)]
pub(super) enum BatchOutcome {
    /// All records have the same outcome.
    Whole(Result<Written>),
    /// A broker refused the batch, and it was resent in smaller parts. Each part has its own outcome.
    Parts(Arc<[Part]>),
}

impl BatchOutcome {
    /// Returns the result for the record at index `position` in the batch. In the result, `base_offset` is that
    /// record's own offset, or -1 if the broker reported none.
    fn of(&self, position: i32) -> Result<Written> {
        let (first, result) = match self {
            Self::Whole(result) => (0, result),
            Self::Parts(parts) => {
                let part = parts.iter().rfind(|part| part.first <= position).ok_or(ClientError::Closed)?;
                (part.first, &part.result)
            }
        };
        let written = result.clone()?;
        let offset = if written.base_offset < 0 { -1 } else { written.base_offset + i64::from(position - first) };
        Ok(Written { base_offset: offset, ..written })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The failures of records whose [`Delivery`] was dropped without returning them.
#[derive(Debug, Default)]
pub(super) struct UnobservedFailure(Mutex<Unobserved>);

#[derive(Debug, Default)]
struct Unobserved {
    /// The first one since the last flush.
    first: Option<ClientError>,
    /// The number of those that the log lacks, and the topic and the error of the last.
    unlogged: Option<(u64, Arc<str>, ClientError)>,
    logged_at: Option<Instant>,
    is_transactional: bool,
}

impl UnobservedFailure {
    pub(super) fn take(&self) -> Result<()> {
        lock(&self.0).first.take().map_or(Ok(()), Err)
    }

    /// Logs no failures, since each makes its transaction fail.
    pub(super) fn leave_to_commits(&self) {
        lock(&self.0).is_transactional = true;
    }

    fn note(&self, topic: &Arc<str>, error: ClientError) {
        let mut state = lock(&self.0);
        state.first.get_or_insert_with(|| error.clone());
        if !state.is_transactional {
            let earlier = state.unlogged.as_ref().map_or(0, |(records, ..)| *records);
            state.unlogged = Some((earlier + 1, Arc::clone(topic), error));
        }
        if state.logged_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            drop(state);
            self.report();
        }
    }

    /// Logs the failures since the last warning.
    pub(super) fn report(&self) {
        let mut state = lock(&self.0);
        let Some((records, topic, error)) = state.unlogged.take() else { return };
        state.logged_at = Some(Instant::now());
        drop(state);
        tracing::warn!(records, %topic, %error, "records are not delivered, and nothing has awaited their Delivery");
    }
}

/// The outcome of a batch, which the deliveries of its records share.
#[derive(Debug)]
pub(super) struct Outcome {
    topic: Arc<str>,
    partition: i32,
    pub(super) created: Instant,
    result: OnceLock<BatchOutcome>,
    waiting: Mutex<Waiting>,
    unseen: Arc<UnobservedFailure>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// One for each delivery that has been polled.
    wakers: Vec<Waker>,
    /// The positions of the records whose delivery was dropped.
    dropped: Vec<Range<i32>>,
}

impl Outcome {
    pub(super) fn new(record: &ProducerRecord, appended: &Appended, unseen: &Arc<UnobservedFailure>) -> Arc<Self> {
        let topic = Arc::clone(&record.topic);
        let partition = appended.partition;
        let unseen = Arc::clone(unseen);
        Arc::new(Self {
            topic,
            partition,
            created: Instant::now(),
            result: OnceLock::new(),
            waiting: Mutex::default(),
            unseen,
        })
    }

    pub(super) fn set(&self, result: BatchOutcome) {
        let result = self.result.get_or_init(|| result);
        let Waiting { wakers, dropped } = std::mem::take(&mut *lock(&self.waiting));
        if !matches!(result, BatchOutcome::Whole(Ok(_))) {
            dropped.into_iter().flatten().for_each(|position| self.note_unseen(result, position));
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    fn note_unseen(&self, result: &BatchOutcome, position: i32) {
        if let Err(error) = result.of(position) {
            self.unseen.note(&self.topic, error);
        }
    }

    /// Returns the result, or else runs `wait`, whose changes [`Outcome::set`] is then certain to see.
    fn get_or(&self, wait: impl FnOnce(&mut Waiting)) -> Option<&BatchOutcome> {
        self.result.get().or_else(|| {
            let mut waiting = lock(&self.waiting);
            self.result.get().ok_or_else(|| wait(&mut waiting)).ok()
        })
    }
}

/// A future for the outcome of one record. It is ready when the record is acknowledged or has failed.
///
/// Dropping it does not cancel the record. If that fails, the client logs a warning, and the next
/// [`Producer::flush`](crate::Producer::flush) or [`Producer::close`](crate::Producer::close) returns the error.
#[derive(Debug)]
#[must_use = "the record is only in the buffer: await this for its outcome, or `drop` it and check `flush`"]
pub struct Delivery {
    outcome: Arc<Outcome>,
    position: i32,
    timestamp: Timestamp,
    /// The index of its waker.
    waker: Option<u32>,
    is_seen: bool,
}

impl Delivery {
    pub(super) fn new(outcome: &Arc<Outcome>, &Appended { position, timestamp, .. }: &Appended) -> Self {
        Self { outcome: Arc::clone(outcome), position, timestamp, waker: None, is_seen: false }
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { outcome, position, timestamp, waker, is_seen } = self.get_mut();
        let result = outcome.get_or(|Waiting { wakers, .. }| match waker.and_then(|at| wakers.get_mut(at as usize)) {
            Some(known) => known.clone_from(context.waker()),
            None => {
                *waker = u32::try_from(wakers.len()).ok();
                wakers.push(context.waker().clone());
            }
        });
        let Some(result) = result else { return Poll::Pending };
        *is_seen = true;
        let written = result.of(*position)?;
        Poll::Ready(Ok(RecordMetadata {
            topic: Arc::clone(&outcome.topic),
            partition: outcome.partition,
            offset: written.base_offset,
            timestamp: if written.log_append_time < 0 { *timestamp } else { written.log_append_time },
        }))
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let position = self.position;
        let note = |Waiting { dropped, .. }: &mut Waiting| match dropped.last_mut() {
            Some(last) if last.end == position => last.end += 1,
            _ => dropped.push(position..position + 1),
        };
        if let Some(result) = (!self.is_seen).then(|| self.outcome.get_or(note)).flatten() {
            self.outcome.note_unseen(result, position);
        }
    }
}
