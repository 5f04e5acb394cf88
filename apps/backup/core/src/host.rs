//! All that the jobs need of their broker. Every future ends within a time limit of the host.

use std::any::Any;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_cluster::keys::KeyRing;
use millrace_host::{Brokers, Clock};
use millrace_metadata::security::SecurityResult;
use millrace_metadata::{Command, CommandResult, DeleteTopics, Image};
use millrace_tier::{Failure, Outcome, Request, Response};

use crate::error::{Error, Result};

/// Work that takes too long for the thread of the tasks, and its result.
pub type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// One broker. It asks the others in its own name.
pub trait Host: Clock + Brokers {
    /// The metadata, the leaders, and the state of the store.
    fn directory(&self) -> &Directory;
    /// Whether this broker does the cluster's scheduled work in the store.
    fn is_executor(&self) -> bool;
    /// Changes the metadata. After a success, the directory has the change.
    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult>;
    /// Calls the leader of a partition.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer>;
    /// Calls the remote store.
    fn store(&self, request: Request) -> LocalBoxFuture<'_, Outcome>;
    /// Runs `work`. Returns `None` if no thread takes it.
    fn work(&self, work: Work) -> LocalBoxFuture<'_, Option<Box<dyn Any + Send>>>;
    /// The cluster keys, if there are any, and a nonce for them.
    fn keys(&self) -> Option<(Arc<KeyRing>, [u8; 24])>;
}

impl dyn Host + '_ {
    pub(crate) async fn apart<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let result = self.work(Box::new(|| Box::new(work()))).await.and_then(|any| any.downcast().ok());
        result
            .map(|result| *result)
            .ok_or_else(|| Error::Interrupted("the broker has no thread for the work".to_owned()))
    }

    /// Returns `None` if the object does not exist.
    pub(crate) async fn get(&self, path: String, range: Option<std::ops::Range<u64>>) -> Result<Option<Response>> {
        match self.store(Request::Get(path, range)).await {
            Err(error) if error.failure == Failure::NotFound => Ok(None),
            outcome => Ok(Some(outcome?)),
        }
    }

    /// Submits `command`, and fails with the first item that is refused.
    pub(crate) async fn commit(&self, command: Command) -> Result<()> {
        let error = match self.command(command).await {
            CommandResult::Failed(error) => Some(error),
            CommandResult::CreatedTopics(items) => items.into_iter().find_map(|(_, outcome)| outcome.err()),
            CommandResult::SetConfigs(items) => items.into_iter().find_map(|(_, outcome)| outcome.err()),
            CommandResult::Security(SecurityResult::Altered(items)) => items.into_iter().find_map(|item| item.err()),
            _ => None,
        };
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns metadata with every change that was decided before this call.
    pub(crate) async fn latest_image(&self) -> Result<Arc<Image>> {
        // A command that changes nothing is answered only after a majority has confirmed the metadata.
        self.commit(Command::DeleteTopics(DeleteTopics::default())).await?;
        Ok(self.directory().image())
    }
}
