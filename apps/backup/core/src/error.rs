//! The errors of backups and restores.

use millrace_metadata::ItemError;
use millrace_tier::StoreError;
use millrace_tier::restore::RestoreError;
use thiserror::Error;

/// Why a job has failed.
#[derive(Debug, Error)]
pub enum Error {
    /// A broker's call to its store has failed.
    #[error("the broker cannot use its store: {0}")]
    Store(#[from] StoreError),
    /// A command cannot read the store.
    #[error(transparent)]
    Archive(#[from] RestoreError),
    /// The cluster has refused a change, or has not finished it in time.
    #[error("{}", .0.message)]
    Metadata(#[from] ItemError),
    /// Another attempt may succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The store lacks the named backup, point or topic.
    #[error("{0}")]
    Missing(String),
    /// The operator must decide something.
    #[error("{0}")]
    Refused(String),
    /// The cluster has another topic of that name.
    #[error("the cluster has another topic of this name. Delete that, or choose topics with --topic")]
    NameTaken,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;
