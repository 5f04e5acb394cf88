//! Commits offsets and looks up committed offsets.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::{Consumer, Offsets};
use crate::error::{ClientError, Result};
use crate::model::{OffsetAndMetadata, TopicPartition};

impl Consumer {
    /// Commits the current positions, which cover all records that `poll` has returned, and waits for the response.
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member, or the coordinator has not responded in time.
    pub async fn commit(&self) -> Result<()> {
        self.commit_async()?.await
    }

    /// Commits these offsets and waits for the response.
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member, or the coordinator has not responded in time.
    pub async fn commit_offsets(&self, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) -> Result<()> {
        self.begin_commit(offsets)?.await
    }

    /// Starts to commit the positions. The commit happens even if the returned future is dropped.
    ///
    /// # Errors
    /// The consumer has no group or is no longer a member.
    pub fn commit_async(&self) -> Result<BoxFuture<'static, Result<()>>> {
        let positions = self.host.peek(|front, _| front.core.positions());
        self.begin_commit(&positions)
    }

    fn begin_commit(&self, offsets: &Offsets) -> Result<BoxFuture<'static, Result<()>>> {
        if offsets.is_empty() {
            return Ok(Box::pin(std::future::ready(Ok(()))));
        }
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = front.core.commit(now, offsets)?;
            front.commits.insert(id, send);
            Ok(())
        })?;
        Ok(Box::pin(async move { receive.await.unwrap_or(Err(ClientError::Closed)) }))
    }

    /// Returns the group's committed offsets for `partitions`. Partitions without a committed offset are omitted.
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
