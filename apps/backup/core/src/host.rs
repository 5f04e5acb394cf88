//! The calls that all jobs make to their host.

use std::ops::Range;
use std::sync::Arc;

use millrace_host::{Host, Pool, work};
use millrace_metadata::security::SecurityResult;
use millrace_metadata::{Command, CommandResult, DeleteTopics, Image};
use millrace_tier::{Failure, Request, Response};

use crate::error::{Error, Result};

/// Calls of a [`Host`] that fail with this crate's errors.
pub(crate) trait HostExt {
    /// Runs work that takes too long for the thread of the tasks.
    async fn apart<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T>;

    /// Reads an object of the store. Returns `None` if it does not exist.
    async fn get(&self, path: String, range: Option<Range<u64>>) -> Result<Option<Response>>;

    /// Submits `command`, and fails with the first item that is refused.
    async fn commit(&self, command: Command) -> Result<()>;

    /// Returns metadata with every change that was decided before this call.
    async fn latest_image(&self) -> Result<Arc<Image>>;
}

impl HostExt for dyn Host + '_ {
    async fn apart<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let result = work(self, Pool::Blocking, job).await;
        result.ok_or_else(|| Error::Interrupted("the broker has no thread for the work".to_owned()))
    }

    async fn get(&self, path: String, range: Option<Range<u64>>) -> Result<Option<Response>> {
        match self.store(Request::Get(path, range)).await {
            Err(error) if error.failure == Failure::NotFound => Ok(None),
            outcome => Ok(Some(outcome?)),
        }
    }

    async fn commit(&self, command: Command) -> Result<()> {
        let error = match self.submit(command).await {
            CommandResult::Failed(error) => Some(error),
            CommandResult::CreatedTopics(items) => items.into_iter().find_map(|(_, outcome)| outcome.err()),
            CommandResult::SetConfigs(items) => items.into_iter().find_map(|(_, outcome)| outcome.err()),
            CommandResult::Security(SecurityResult::Altered(items)) => items.into_iter().find_map(|item| item.err()),
            _ => None,
        };
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn latest_image(&self) -> Result<Arc<Image>> {
        // A command that changes nothing is answered only after a majority has confirmed the metadata.
        self.commit(Command::DeleteTopics(DeleteTopics::default())).await?;
        Ok(self.directory().image())
    }
}
