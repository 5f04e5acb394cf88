//! Commits offsets and looks up committed offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::{Consumer, Offsets};
use crate::error::{ClientError, Result};
use crate::model::{OffsetAndMetadata, TopicPartition};

impl Consumer {
    /// Commits all records that the application has taken, and waits for the response. The commit stops before a
    /// [`Received`](crate::Received) record that is not done.
    ///
    /// Cancel-safe: the commit goes on, and [`Consumer::close`] returns its error unless a later one has succeeded.
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member, a topic was deleted, or the coordinator has not responded
    /// in time. [`ClientError::Unfinished`] means that the commit has stopped before a record that was dropped.
    pub async fn commit(&self) -> Result<()> {
        self.commit_async()?.await
    }

    /// Commits these offsets and waits for the response. Cancel-safe like [`Consumer::commit`].
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member, a topic was deleted, or the coordinator has not responded
    /// in time.
    pub async fn commit_offsets(&self, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) -> Result<()> {
        self.begin_commit(offsets)?.await
    }

    /// Starts to commit the positions. The commit happens even if the returned future is dropped.
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member.
    pub fn commit_async(&self) -> Result<BoxFuture<'static, Result<()>>> {
        let (positions, complete) = self.host.peek(|front, _| (front.core.positions(), front.core.check_abandoned()));
        let commit = self.begin_commit(&positions)?;
        Ok(Box::pin(async move { commit.await.and(complete) }))
    }

    pub(super) fn begin_commit(&self, offsets: &Offsets) -> Result<BoxFuture<'static, Result<()>>> {
        if offsets.is_empty() {
            return Ok(Box::pin(std::future::ready(Ok(()))));
        }
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = front.core.commit(now, offsets)?;
            front.commits.insert(id, send);
            Ok(())
        })?;
        let host = Arc::clone(&self.host);
        let seen = move |error: &ClientError| _ = host.peek(|front, _| front.unseen.take_if(|unseen| unseen == error));
        Ok(Box::pin(async move { receive.await.unwrap_or(Err(ClientError::Closed)).inspect_err(seen) }))
    }

    /// Sets a function that gets the offsets and the result of each commit, automatic ones included. Commits that wait
    /// for an earlier one are merged, and count as one. The function runs in a task of its own.
    pub fn on_commit(&self, callback: impl Fn(&Offsets, &Result<()>) + Send + Sync + 'static) {
        let _former = self.host.peek(|front, _| front.on_commit.replace(Arc::new(callback)));
    }

    /// Returns the group's committed offsets for `partitions`. Partitions without a committed offset are omitted.
    /// Cancel-safe: it changes nothing.
    ///
    /// # Errors
    /// The consumer has no group, or the coordinator has not responded in time.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>> {
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = front.core.committed(now, partitions)?;
            front.offsets.insert(id, send);
            Ok(())
        })?;
        receive.await.unwrap_or(Err(ClientError::Closed))
    }
}
