//! The error of the async jobs.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::ClientError;
use millrace_host::Cause;
use millrace_metadata::ItemError;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

/// The result of a job, or of one of its requests.
pub type Result<T> = std::result::Result<T, Error>;

/// The reason why a job or a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The brokers cannot be reached, or have answered with an error.
    #[error("{0}")]
    Source(#[from] ClientError),
    /// The link's user lacks this operation on this resource, such as `topic orders`.
    #[error("the link's user lacks the permission {0} on {1} at the source")]
    Forbidden(Operation, String),
    /// An argument is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The cluster has no link.
    #[error("this cluster has no link: start one with `millrace adopt --from HOST:PORT`")]
    NoLink,
    /// Another task holds one of the topics in the broker's [`FenceLock`](crate::host::FenceLock).
    #[error("this broker is already promoting, returning or fencing one of these topics; try again after that")]
    UnderWay,
    /// Each of these conditions prevents the job.
    #[error("{}", .0.join("; "))]
    Refused(Vec<String>),
    /// This cluster has refused a change, or has not finished it in time.
    #[error("{}", .0.message)]
    Here(#[from] ItemError),
}

impl Error {
    pub(crate) fn malformed(api: &'static str, reason: &str) -> Self {
        Self::Source(ClientError::Protocol { what: api, reason: reason.into() })
    }

    pub(crate) fn too_slow(limit: std::time::Duration) -> Self {
        let text = format!("the source or this cluster answers too slowly for a check within {limit:?}");
        ItemError::new(ErrorCode::RequestTimedOut, text).into()
    }

    pub(crate) fn refused(condition: String) -> Self {
        Self::Refused(vec![condition])
    }
}

impl Cause for Error {
    fn may_pass(&self) -> bool {
        match self {
            Self::Source(error) => error.may_pass(),
            Self::Here(error) => error.code == ErrorCode::RequestTimedOut,
            Self::Forbidden(..) | Self::Invalid(_) | Self::NoLink | Self::UnderWay | Self::Refused(_) => false,
        }
    }
}

/// Joins the first few of `items` for a message, and counts the others.
pub(crate) fn some_of(items: &[impl AsRef<str>]) -> String {
    const SHOWN: usize = 10;
    let shown = items.iter().take(SHOWN).map(AsRef::as_ref).collect::<Vec<_>>().join(", ");
    if items.len() > SHOWN { format!("{shown} and {} more", items.len() - SHOWN) } else { shown }
}

/// Returns one line for each cause. The resources that lack the same permission share a line.
pub(crate) fn lines<'a>(errors: impl IntoIterator<Item = &'a Error>) -> Vec<String> {
    const MAX_LINES: usize = 20;
    let mut forbidden = BTreeMap::<Operation, BTreeSet<&str>>::new();
    let mut others = BTreeSet::new();
    for error in errors {
        match error {
            Error::Forbidden(operation, resource) => forbidden.entry(*operation).or_default().extend([&**resource]),
            Error::Refused(conditions) => others.extend(conditions.iter().cloned()),
            _ => others.extend([error.to_string()]),
        }
    }
    let line = |(operation, resources)| Error::Forbidden(operation, some_of(&Vec::from_iter(resources))).to_string();
    let more = (others.len() > MAX_LINES).then(|| format!("and {} more errors", others.len() - MAX_LINES));
    forbidden.into_iter().map(line).chain(others.into_iter().take(MAX_LINES)).chain(more).collect()
}
