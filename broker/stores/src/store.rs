//! The interface of a store, and the limits that all stores share.

use millrace_tier::{Failure, Outcome, Request, StoreError};

/// The most bytes that a get returns: twice the records of the largest object.
pub(crate) const MAX_GET: u64 = 256 << 20;

/// A store (rule B1).
pub trait RemoteStore: Send + Sync {
    /// Carries out `request`. This blocks, and must not be called from an asynchronous task.
    ///
    /// A store on the network fails a call that makes no progress. A directory takes as long as its filesystem, but
    /// reports its [`Progress`](crate::Progress).
    ///
    /// # Errors
    /// The error names the cause, and holds no secret.
    fn call(&self, request: &Request) -> Outcome;
}

/// The error of a call without progress.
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
