//! Caches large responses that many clients request at the same time. Each is built once, on a worker thread, and
//! shared.
//!
//! Many clients that start or reconnect together ask for the same thousands of partitions within a second. One such
//! response takes tens of milliseconds to build, and a copy for each client would take gigabytes. So only one thread at
//! a time builds the response for a cache key ([`CacheKey`]), and the broker keeps the result. The cached response
//! serves all requests that arrived before its build started. If it depends only on the `Directory` (metadata and
//! leaders), it also serves later requests until the `Directory` changes.
//!
//! Two requests count as equal only if they agree in everything that the response depends on, such as the client's
//! identity. A shared response serves the requests that arrived before a worker began to build it, and later requests
//! while the data are unchanged. So no response is older than its request, and a client waits for two builds at most.
//!
//! A response is kept for some seconds after its last use. Only whole responses are shared. If different responses
//! shared the encoded bytes of each topic, each would consist of thousands of small buffers.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::connection_state::Viewer;
use crate::wire::{Frame, WireError};

/// The maximum total size of the cached responses, in bytes. The newest response is cached even if it exceeds this
/// size, because other requests may be waiting for it.
const KEPT_BYTES: usize = 32 << 20;

/// The maximum number of responses that are cached.
const MAX_CACHED: usize = 64;

/// The number of build locks. Responses whose cache keys map to the same lock are built one after the other.
const LOCKS: usize = 16;

/// The cache key: everything that a response depends on, apart from the broker's state. Equal keys have equal
/// responses.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    /// Key of the API.
    pub(crate) api: i16,
    /// Version of the request.
    pub(crate) version: i16,
    /// The listener, whose advertised addresses are in the response.
    pub(crate) listener: Arc<str>,
    /// Whether the response names this broker `localhost`.
    pub(crate) uses_localhost: bool,
    /// The client whose permissions determine the contents of the response; `None` if it may do everything.
    pub(crate) viewer: Option<Viewer>,
    /// The request, in a canonical form: requests with the same meaning are equal.
    pub(crate) request: Bytes,
}

/// The moment at which a request arrived, by two measures. `moment` is the cache's logical clock, and `generation` is
/// the change counter of the `Directory`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ArrivalTime {
    moment: u64,
    generation: u64,
}

/// A cached response.
#[derive(Debug)]
struct CachedResponse {
    question: CacheKey,
    body: Frame,
    /// The logical time at which the build of this response started.
    begun: u64,
    /// The `Directory`'s change counter when the build started. `None` if the response also depends on other state,
    /// such as log sizes.
    generation: Option<u64>,
    /// Whether the response was used since the last [`Responses::sweep`].
    used: bool,
}

impl CachedResponse {
    fn size(&self) -> usize {
        self.question.request.len() + self.body.len()
    }

    /// Whether this cached response matches `question` and is at least as recent as the request.
    fn answers(&self, question: &CacheKey, asked: ArrivalTime) -> bool {
        let fresh = self.begun > asked.moment || self.generation.is_some_and(|built| built >= asked.generation);
        fresh && self.question == *question
    }
}

/// A broker's cache of large responses.
#[derive(Debug)]
pub(crate) struct Responses {
    max_bytes: usize,
    kept: Mutex<VecDeque<CachedResponse>>,
    /// A logical clock that orders request arrivals and the starts of response builds.
    moment: AtomicU64,
    building: [Mutex<()>; LOCKS],
}

impl Responses {
    /// A cache of at most `bytes`, and of at most [`KEPT_BYTES`].
    pub(crate) fn within(bytes: usize) -> Self {
        Self {
            max_bytes: bytes.min(KEPT_BYTES),
            kept: Mutex::default(),
            moment: AtomicU64::new(0),
            building: Default::default(),
        }
    }

    /// Stamps an arriving request with the current logical time. `generation` is the current change counter of the
    /// `Directory`.
    pub(crate) fn ask(&self, generation: u64) -> ArrivalTime {
        ArrivalTime { moment: self.next_moment(), generation }
    }

    /// Returns the cached response for `question`, if it is recent enough.
    pub(crate) fn find(&self, question: &CacheKey, asked: ArrivalTime) -> Option<Frame> {
        let mut kept = self.kept.lock();
        let found = kept.iter_mut().find(|kept| kept.answers(question, asked))?;
        found.used = true;
        Some(found.body.clone())
    }

    /// Returns the cached response for `question` if it is recent enough; otherwise calls `build` and caches the
    /// result. Concurrent calls for the same question take turns.
    ///
    /// `generation` returns the `Directory`'s current change counter, or `None` if the response also depends on other
    /// state.
    pub(crate) fn find_or_build(
        &self,
        question: &CacheKey,
        asked: ArrivalTime,
        generation: impl FnOnce() -> Option<u64>,
        build: impl FnOnce() -> Result<Frame, WireError>,
    ) -> Result<Frame, WireError> {
        let lock = BuildHasherDefault::<DefaultHasher>::default().hash_one(question) % LOCKS as u64;
        let _alone = self.building.get(usize::try_from(lock).unwrap_or(0)).map(Mutex::lock);
        if let Some(body) = self.find(question, asked) {
            return Ok(body);
        }
        // Read the clock and the generation before building, not after. The state may change during the build, and
        // requests that arrive after such a change must treat this response as stale.
        let begun = self.next_moment();
        let generation = generation();
        let body = build()?;
        self.keep(CachedResponse { question: question.clone(), body: body.clone(), begun, generation, used: true });
        Ok(body)
    }

    /// Drops the responses that no request has used since the last call.
    pub(crate) fn sweep(&self) {
        self.kept.lock().retain_mut(|kept| std::mem::take(&mut kept.used));
    }

    fn keep(&self, new: CachedResponse) {
        let mut kept = self.kept.lock();
        kept.retain(|old| old.question != new.question);
        kept.push_back(new);
        let mut bytes: usize = kept.iter().map(CachedResponse::size).sum();
        while kept.len() > 1 && (bytes > self.max_bytes || kept.len() > MAX_CACHED) {
            bytes -= kept.pop_front().map_or(0, |old| old.size());
        }
    }

    fn next_moment(&self) -> u64 {
        self.moment.fetch_add(1, Ordering::AcqRel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(request: usize) -> CacheKey {
        let request = request.to_string().into();
        CacheKey { api: 3, version: 12, listener: "L".into(), uses_localhost: false, viewer: None, request }
    }

    fn body(len: usize) -> Frame {
        Bytes::from(vec![7; len]).into()
    }

    /// Whether a response had to be built.
    fn builds(responses: &Responses, question: &CacheKey, asked: ArrivalTime, generation: Option<u64>) -> bool {
        let mut built = false;
        let build = || {
            built = true;
            Ok(body(1))
        };
        responses.find_or_build(question, asked, || generation, build).expect("built");
        built
    }

    #[test]
    fn one_response_answers_all_questions_asked_before_it_was_built() {
        let responses = Responses::within(usize::MAX);
        let many: Vec<ArrivalTime> = (0..300).map(|_| responses.ask(5)).collect();
        let built = many.iter().filter(|asked| builds(&responses, &question(1), **asked, None)).count();
        assert_eq!(built, 1);
        assert!(builds(&responses, &question(1), responses.ask(5), None), "a later question needs a newer response");
        assert!(builds(&responses, &question(2), many[0], None), "another question needs a response of its own");
    }

    #[test]
    fn a_response_holds_until_the_directory_changes() {
        let responses = Responses::within(usize::MAX);
        assert!(builds(&responses, &question(1), responses.ask(5), Some(5)));
        assert!(responses.find(&question(1), responses.ask(5)).is_some());
        assert!(responses.find(&question(1), responses.ask(6)).is_none());
        let early = responses.ask(6);
        // The request arrives when the `Directory` is at generation 6, but the response is built at generation 7. So
        // the response must also serve a request that arrives at generation 7.
        assert!(builds(&responses, &question(1), early, Some(7)));
        assert!(responses.find(&question(1), responses.ask(7)).is_some());
    }

    #[test]
    fn cached_responses_are_bounded_in_number_and_bytes() {
        let responses = Responses::within(usize::MAX);
        let keep = |number, len| {
            let asked = responses.ask(1);
            responses.find_or_build(&question(number), asked, || Some(1), || Ok(body(len))).expect("built");
            let kept = responses.kept.lock();
            (kept.len(), kept.iter().map(CachedResponse::size).sum::<usize>())
        };
        for number in 0..200 {
            let (count, bytes) = keep(number, KEPT_BYTES / 50);
            assert!(count <= MAX_CACHED && bytes <= KEPT_BYTES, "{count} with {bytes} bytes");
        }
        assert_eq!(keep(200, 2 * KEPT_BYTES).0, 1, "a response larger than the bound is cached alone");
        responses.sweep();
        assert!(responses.find(&question(200), responses.ask(1)).is_some(), "it was used");
        responses.sweep();
        responses.sweep();
        assert_eq!(responses.kept.lock().len(), 0);
    }
}
