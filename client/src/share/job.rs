//! Records of a share group that carry their own acknowledgement.

use std::ops::Deref;
use std::sync::Arc;

use futures_util::Stream;

use super::{ShareConsumer, ShareFront, Shared};
use crate::core::share::ShareCore;
use crate::error::{ClientError, Result};
use crate::finding::MAX_WAIT;
use crate::model::share::{Acknowledgement, ShareRecord};
use crate::net::Host;

/// A record of a share group that can be handled in any task and in any order. It dereferences to its [`ShareRecord`].
///
/// Its lock is renewed until the application decides, for at most `max_poll_interval`. That needs Millrace, or Apache
/// Kafka 4.2 or later. A job that is dropped is released.
///
/// A decision is sent at once. If it fails, that is logged, and the group delivers the record again. The next commit or
/// close returns the error, unless [`ShareConsumer::recv`] has returned it.
#[must_use = "a job that is dropped is delivered again"]
pub struct Job {
    record: ShareRecord,
    decision: Acknowledgement,
    host: Arc<Host<ShareFront>>,
}

impl Job {
    /// The record is processed, and is not delivered again.
    pub fn accept(mut self) {
        self.decision = Acknowledgement::Accept;
    }

    /// The record is delivered again, to any member, unless it has reached the group's delivery limit.
    pub fn release(self) {}

    /// The record cannot be processed, and is not delivered again.
    pub fn reject(mut self) {
        self.decision = Acknowledgement::Reject;
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.host.with(|front, _| front.core.decide(self.record.ticket, self.decision));
    }
}

impl Deref for Job {
    type Target = ShareRecord;

    fn deref(&self) -> &ShareRecord {
        &self.record
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Job").field(&self.record).finish()
    }
}

impl Shared {
    async fn recv(&self) -> Result<Job> {
        loop {
            if let Some(record) = self.take(MAX_WAIT, ShareCore::next_job).await? {
                return Ok(Job { record, decision: Acknowledgement::Release, host: Arc::clone(&self.host) });
            }
        }
    }
}

impl ShareConsumer {
    /// Waits for the next job, whatever the acknowledgement mode is. The application has `max_poll_records` jobs at
    /// most, so set that to the number of its handlers.
    ///
    /// Cancel-safe: a call that has not returned has taken no job.
    ///
    /// # Errors
    /// The errors of [`ShareConsumer::poll`], or a broker refuses the decisions, as for a missing ACL. A lost lock, as
    /// after the restart of a broker, is no error here.
    pub async fn recv(&self) -> Result<Job> {
        self.0.recv().await
    }

    /// Returns the results of [`ShareConsumer::recv`] as a stream. It ends when the consumer closes, and after an error
    /// that only the application can mend, such as a missing subscription.
    pub fn jobs(&self) -> impl Stream<Item = Result<Job>> + Send + Unpin + use<> {
        Box::pin(futures_util::stream::unfold(Some(Arc::clone(&self.0)), async |shared| {
            let shared = shared?;
            match shared.recv().await {
                Err(ClientError::Closed) => None,
                Err(_) if shared.host.peek(|front, _| front.is_closing) => None,
                Err(error) if error.is_fatal() || matches!(error, ClientError::State { .. }) => {
                    Some((Err(error), None))
                }
                job => Some((job, Some(shared))),
            }
        }))
    }
}
