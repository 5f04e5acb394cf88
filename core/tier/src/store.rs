//! The four calls of a store (rule B1).

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::{Doubling, Instant};
use thiserror::Error;

/// A request to a store. A path is relative to the store's root, and slashes separate its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Stores the concatenation of the parts, whole or not at all.
    Put(String, Vec<Bytes>),
    /// Reads a range of an object, or all of it.
    Get(String, Option<Range<u64>>),
    /// Lists one page of the objects below a folder, at any depth, in ascending order of their paths.
    List {
        /// The folder with a slash at its end, or nothing for the root.
        folder: String,
        /// Only greater paths are listed.
        after: Option<String>,
    },
    /// Deletes an object. A missing one is no error.
    Delete(String),
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    /// The path, relative to the store's root.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// A put or a deletion is durable.
    Done,
    /// The bytes of a get. They are fewer than requested if the object is too short.
    Bytes(Bytes),
    /// A page of a listing.
    Page {
        /// The objects. There is at least one if more follow.
        objects: Vec<ListedObject>,
        /// Whether more objects may follow.
        has_more: bool,
    },
}

/// The kind of a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The object does not exist.
    NotFound,
    /// The store refuses the credentials, or the bucket does not exist, or no store is configured.
    Refused,
    /// The store is unreachable, slow or failing. The call may have taken effect, or may still do so.
    Unavailable,
}

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{cause}")]
pub struct StoreError {
    /// The kind.
    pub failure: Failure,
    /// The cause, for the operator. It holds no secret.
    pub cause: String,
}

/// The result of a call.
pub type Outcome = Result<Response, StoreError>;

/// Calls of one lane share a limit, and never wait for those of another (rule B16).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Puts of records.
    Upload,
    /// The small calls of writers: claims, manifests and listings.
    Control,
    /// The calls for consumers.
    Read,
    /// Deletions, and the listings for them.
    Delete,
}

/// A request, and the receiver of its outcome.
pub struct Call {
    /// The lane.
    pub lane: Lane,
    /// The request.
    pub request: Request,
    /// The host calls this once, on any thread, with the time and the outcome. It then makes the returned calls.
    pub done: Box<dyn FnOnce(Instant, Outcome) -> Vec<Call> + Send>,
}

impl Call {
    /// A call that passes its outcome to `receive`, and leads to no further call.
    pub fn new(lane: Lane, request: Request, receive: impl FnOnce(Outcome) + Send + 'static) -> Self {
        let done = Box::new(move |_, outcome| {
            receive(outcome);
            Vec::new()
        });
        Self { lane, request, done }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.request)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(path, _) => write!(f, "put {path}"),
            Self::Get(path, _) => write!(f, "get {path}"),
            Self::List { folder, .. } => write!(f, "list {folder}"),
            Self::Delete(path) => write!(f, "delete {path}"),
        }
    }
}

/// The growing pauses between the attempts of a call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff(Duration);

impl Backoff {
    const PAUSES: Doubling = Doubling { first: Duration::from_millis(100), longest: Duration::from_secs(10) };

    /// Returns the pause after one more failure.
    pub fn pause(&mut self) -> Duration {
        self.0 = Self::PAUSES.after(self.0);
        self.0
    }
}
