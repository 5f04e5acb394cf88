//! Builds responses from shared broker state. Small responses are built on the connection's thread, and large responses
//! on a worker thread.

use std::fmt;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::{Checks, Context, Outbox, Step};
use crate::connection_state::{ConnectionState, Origin};
use crate::responses::{ArrivalTime, CacheKey};
use crate::wire::{self, Frame, Response, WireError};

/// A response with at least this many partitions, or items of similar size, is built on a worker thread. A smaller
/// response takes at most a millisecond to build.
pub(super) const LARGE_RESPONSE_ITEMS: usize = 1_000;

/// The broker state that a response depends on, which determines how long the response can be reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The response depends only on the `Directory`, which holds the cluster metadata and the state of the partitions.
    /// The response is valid until the `Directory` changes.
    Directory,
    /// The response also depends on state that can change without the response cache noticing, such as log sizes.
    ///
    /// So the response is reused only for requests that arrived before the broker began to build it.
    Moment,
}

/// Builds a large response, on a worker thread.
pub struct BuildJob(Box<dyn FnOnce() -> Result<Frame, WireError> + Send>);

impl BuildJob {
    /// Builds the response body. If the same response has meanwhile been built for another connection, returns that
    /// response instead.
    ///
    /// # Errors
    /// When a field is set that the request's version does not have.
    pub fn run(self) -> Result<Frame, WireError> {
        (self.0)()
    }
}

impl fmt::Debug for BuildJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BuildJob").finish_non_exhaustive()
    }
}

impl Context<'_> {
    /// Builds a response with `make`. `size` is its estimated number of items. Below [`LARGE_RESPONSE_ITEMS`] items,
    /// the response is built at once; otherwise the result is a job for a worker thread.
    ///
    /// Large responses are cached, and `source` determines how long a cached response stays valid. The cache key is the
    /// API, the version, the listener, the bytes that `request` returns and, while ACLs are on, the client's identity.
    pub(super) fn answer<R: Response>(
        &self,
        api: ApiKey,
        size: usize,
        source: Source,
        request: impl FnOnce() -> Bytes,
        make: impl FnOnce(&Context<'_>) -> R + Send + 'static,
    ) -> Result<Step, WireError> {
        let version = self.version;
        // A response with an injected error must neither come from the cache nor enter it.
        if size < LARGE_RESPONSE_ITEMS || self.connection.injected.is_some() {
            return wire::encode_body(&make(self), version).map(Step::Reply);
        }
        let question = self.question(api, request());
        let asked = self.shared.responses.ask(self.directory.generation());
        if let Some(body) = self.shared.responses.find(&question, asked) {
            return Ok(Step::Reply(body));
        }
        Ok(self.build(asked, source, move || (question, make)))
    }

    /// Like [`Context::answer`] with `Source::Directory`, for a request that is itself large.
    ///
    /// `prepare` returns two things: bytes that identify the request in the response cache, and a function that builds
    /// the response. Both `prepare` and that function run on a worker thread.
    pub(super) fn answer_large_request<R: Response, M: FnOnce(&Context<'_>) -> R>(
        &self,
        api: ApiKey,
        prepare: impl FnOnce() -> (Bytes, M) + Send + 'static,
    ) -> Step {
        let question = self.question(api, Bytes::new());
        self.build(self.shared.responses.ask(self.directory.generation()), Source::Directory, move || {
            let (request, make) = prepare();
            (CacheKey { request, ..question }, make)
        })
    }

    fn question(&self, api: ApiKey, request: Bytes) -> CacheKey {
        let listener = self.connection.origin.listener.clone();
        let uses_localhost = self.connection.origin.uses_localhost;
        CacheKey { api: api as i16, version: self.version, listener, uses_localhost, viewer: self.viewer(), request }
    }

    fn build<R: Response, M: FnOnce(&Context<'_>) -> R>(
        &self,
        asked: ArrivalTime,
        source: Source,
        prepare: impl FnOnce() -> (CacheKey, M) + Send + 'static,
    ) -> Step {
        // The principal of a SASL login is not in the connection's own origin.
        let origin = Origin { principal: self.connection.principal.clone(), ..self.connection.origin.clone() };
        let version = self.version;
        let shared = self.shared.clone();
        let now = self.now;
        let id = self.connection.id;
        Step::Build(BuildJob(Box::new(move || {
            let (question, make) = prepare();
            let generation = || (source == Source::Directory).then(|| shared.directory.generation());
            shared.responses.find_or_build(&question, asked, generation, || {
                let cx = Context {
                    api_key: 3,
                    now,
                    directory: &shared.directory,
                    settings: &shared.settings,
                    connection: &mut ConnectionState::new(id, origin),
                    version,
                    client_id: "",
                    shared: &shared,
                    out: &mut Outbox::default(),
                    checks: Checks::default(),
                };
                wire::encode_body(&make(&cx), version)
            })
        })))
    }
}
