//! The interface of a store, and the limits that all stores share.

use std::time::Duration;

use millrace_tier::{Failure, Outcome, Request, StoreError};

/// The most bytes that a get returns: twice the records of the largest object.
pub(crate) const MAX_GET: u64 = 256 << 20;

/// A store (rule B1).
pub trait Store: Send + Sync {
    /// Carries out `request` once. This blocks, and must not be called from an asynchronous task.
    ///
    /// A store on the network returns within [`time_limit`]. A directory takes as long as its filesystem.
    ///
    /// # Errors
    /// The error names the cause, and holds no secret.
    fn call(&self, request: &Request) -> Outcome;
}

/// The time that `request` may take: `timeout`, and a second for each MiB that it may move.
#[must_use]
pub fn time_limit(timeout: Duration, request: &Request) -> Duration {
    let bytes = match request {
        Request::Put(_, parts) => parts.iter().map(|part| part.len() as u64).sum(),
        Request::Get(_, Some(range)) => range.end.saturating_sub(range.start).min(MAX_GET),
        Request::Get(_, None) => MAX_GET,
        Request::List { .. } | Request::Delete(_) => 0,
    };
    timeout + Duration::from_secs(bytes >> 20)
}

/// The error of a call that has passed its time limit.
#[must_use]
pub fn timed_out() -> StoreError {
    unavailable("the store did not answer within remote.store.timeout.ms")
}

pub(crate) fn refused(cause: impl Into<String>) -> StoreError {
    StoreError { failure: Failure::Refused, cause: cause.into() }
}

pub(crate) fn unavailable(cause: impl Into<String>) -> StoreError {
    StoreError { failure: Failure::Unavailable, cause: cause.into() }
}

pub(crate) fn not_found() -> StoreError {
    StoreError { failure: Failure::NotFound, cause: "the object does not exist".to_owned() }
}

pub(crate) fn too_large() -> StoreError {
    refused(format!("the object is larger than the {} MiB that one get may return", MAX_GET >> 20))
}

/// Treats a missing object or folder as an empty result.
pub(crate) fn or_missing<T: Default>(result: Result<T, StoreError>) -> Result<T, StoreError> {
    result.or_else(|error| if error.failure == Failure::NotFound { Ok(T::default()) } else { Err(error) })
}
