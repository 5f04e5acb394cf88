//! The one way in which a consumer gives up all its partitions, whether it unsubscribes, closes or is dropped.
//!
//! It stops returning records, waits for the unfinished ones, commits, tells the listener, and leaves its group. A task
//! does this, so a cancelled call does not end it half-way. One time limit covers all steps but the last request.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::Consumer;
use super::front::ConsumerFront;
use super::listener::is_in_callback;
use crate::config::{CLOSE_AFTER_RUN, CLOSE_TIMEOUT};
use crate::error::{ClientError, Result};
use crate::finding::MAX_WAIT;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exit {
    Unsubscribe,
    Close,
    Drop,
}

/// One run of the way out.
struct Run {
    consumer: Consumer,
    exit: Exit,
    /// The subscription or assignment to end. A later one ends this run instead.
    selection: u64,
    /// Whether a callback has begun the run, which therefore cannot wait for callbacks.
    is_in_callback: bool,
}

/// Closes the consumer when the application has dropped all its clones.
pub(super) struct Owner(pub(super) Consumer);

impl Drop for Owner {
    fn drop(&mut self) {
        if !self.0.host.peek(|front, _| front.is_closing) {
            drop(self.0.end(Exit::Drop, self.0.close_timeout()));
        }
    }
}

impl Consumer {
    /// Gives up all partitions and leaves the group like [`Consumer::close`], but keeps the consumer usable. Its
    /// automatic commit does not cover the records of the last poll.
    ///
    /// Cancel-safe: the consumer still leaves, unless it subscribes again.
    ///
    /// # Errors
    /// The errors of [`Consumer::close`].
    pub async fn unsubscribe(&self) -> Result<()> {
        self.end(Exit::Unsubscribe, self.close_timeout()).await
    }

    /// Closes the consumer and all its clones, within 30 seconds or `api_timeout`, whichever is shorter.
    ///
    /// It waits for the [`Received`](crate::Received) records that are not done, up to the
    /// [drain timeout](Consumer::set_drain_timeout). With `auto_commit` it then commits like [`Consumer::commit`]. It
    /// calls the listener's `revoked`, waits for pending commits, leaves the group and closes the connections.
    ///
    /// That commit covers the whole last [`poll`](Consumer::poll). If its handler has failed, call
    /// [`Consumer::unsubscribe`] first.
    ///
    /// Cancel-safe: the consumer still closes.
    ///
    /// # Errors
    /// A commit has failed, a record is not done, or the time has run out. The consumer is closed nevertheless.
    pub async fn close(self) -> Result<()> {
        self.end(Exit::Close, self.close_timeout()).await
    }

    /// Closes the consumer like [`Consumer::close`], within `limit`. Leaving the group can take three seconds more.
    ///
    /// # Errors
    /// The errors of [`Consumer::close`].
    pub async fn close_within(self, limit: Duration) -> Result<()> {
        self.end(Exit::Close, limit.min(MAX_WAIT)).await
    }

    /// Sets how long a rebalance or [`Consumer::close`] waits for records that are not done. The next owner of their
    /// partitions reads those again that take longer. The default is 10 seconds, or a third of `max_poll_interval`.
    ///
    /// A rebalance waits longer while the application asks for no record, as when all its handlers are busy. The stream
    /// of [`Consumer::partitions`] always asks, so set a time that is enough for the slowest handler there.
    pub fn set_drain_timeout(&self, timeout: Duration) {
        self.host.peek(|front, _| front.core.drain_timeout = timeout.min(MAX_WAIT));
    }

    pub(super) async fn close_after_run(&self) -> Result<()> {
        self.end(Exit::Close, self.api_timeout.min(CLOSE_AFTER_RUN)).await
    }

    fn close_timeout(&self) -> Duration {
        self.api_timeout.min(CLOSE_TIMEOUT)
    }

    fn end(&self, exit: Exit, limit: Duration) -> impl Future<Output = Result<()>> + use<> {
        let selection = self.host.with(|front, _| {
            front.is_closing |= exit != Exit::Unsubscribe;
            front.core.stop_reading(exit == Exit::Drop);
            front.selections
        });
        self.host.spawn(Run { consumer: self.unowned(), exit, selection, is_in_callback: is_in_callback() }.run(limit))
    }
}

impl Run {
    async fn run(self, limit: Duration) -> Result<()> {
        let host = &self.consumer.host;
        let deadline = Instant::now() + limit;
        let late = |_| Err(ClientError::timeout("giving up the partitions", self.consumer.obstacle()));
        let mut turn = None;
        let handed_over = timeout_at(deadline, async {
            if !self.is_in_callback {
                turn = Some(self.consumer.exit.lock().await);
            }
            self.hand_over(limit).await
        });
        let mut result = handed_over.await.unwrap_or_else(late);
        let (tell, mut left) = oneshot::channel();
        self.with(|front, now| {
            front.leaving.push(tell);
            front.core.leave(now);
        });
        if let Err(elapsed) = timeout_at(deadline, &mut left).await {
            if self.with(|front, now| front.core.abandon_commits(now)) == Some(true) {
                result = result.and_then(|()| late(elapsed));
            }
            let _left = left.await;
        }
        let unseen = host.with(|front, now| {
            if self.exit != Exit::Unsubscribe {
                front.core.close(now);
            }
            front.wake_all();
            front.unseen.take()
        });
        if self.exit != Exit::Unsubscribe {
            host.shut();
        }
        let result = result.and_then(|()| unseen.map_or(Ok(()), Err));
        result.inspect_err(|error| tracing::warn!(%error, "the consumer has left without committing all its work"))
    }

    async fn hand_over(&self, limit: Duration) -> Result<()> {
        let host = &self.consumer.host;
        if !self.is_in_callback {
            host.until(|front| !front.is_calling).await;
        }
        let drain = host.peek(|front, _| front.core.drain_timeout).min(limit.mul_f32(0.8));
        let _drained = timeout(drain, host.until(|front| !front.core.is_draining())).await;
        let finished = self.with(|front, _| front.core.check_finished()).unwrap_or(Ok(()));
        let offsets = self.with(|front, _| match self.exit {
            _ if !front.core.commits_at_close() && !front.core.has_lost_work() => None,
            Exit::Close => Some(front.core.positions()),
            Exit::Unsubscribe | Exit::Drop => Some(front.core.processed()),
        });
        // The listener does not wait for this commit, which takes all the time if the coordinator is gone.
        let commit = self.consumer.begin_commit(&offsets.flatten().unwrap_or_default());
        let last = self.with(|front, _| {
            let last = (!self.is_in_callback).then(|| front.core.last_rebalance()).flatten();
            last.inspect(|_| front.is_calling = true)
        });
        if let Some(rebalance) = last.flatten() {
            self.consumer.call_listener(rebalance);
            host.until(|front| !front.is_calling).await;
        }
        let panic = host.peek(|front, _| front.panic.take());
        commit?.await?;
        finished?;
        panic.map_or(Ok(()), |_| Err(ClientError::State { reason: "a callback of the listener has panicked" }))
    }

    /// Runs `call`, unless the application has subscribed or assigned partitions since this run began.
    fn with<T>(&self, call: impl FnOnce(&mut ConsumerFront, millrace_types::Now) -> T) -> Option<T> {
        self.consumer.host.with(|front, now| (front.selections == self.selection).then(|| call(front, now)))
    }
}
