//! The requests of a connection between their arrival and their responses.

use std::collections::VecDeque;
use std::ops::Range;

use super::request::{Request, State};

/// The number of requests that a connection has received before this one.
pub(super) type RequestNumber = u64;

/// The requests in flight, in the order of their arrival.
///
/// Invariants: the requests that have not begun come after all others, and `bytes` is the sum of their sizes.
#[derive(Default)]
pub(super) struct InFlight {
    requests: VecDeque<Request>,
    /// The number of the first entry in `requests`.
    oldest: RequestNumber,
    bytes: usize,
}

impl InFlight {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The size of the requests' frames.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of the request whose response is sent next.
    pub(super) const fn oldest(&self) -> RequestNumber {
        self.oldest
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Request> {
        self.requests.iter_mut()
    }

    /// Returns the request `number`, unless its response has been sent.
    pub(super) fn get(&self, number: RequestNumber) -> Option<&Request> {
        self.requests.get(self.index(number)?)
    }

    pub(super) fn get_mut(&mut self, number: RequestNumber) -> Option<&mut Request> {
        let index = self.index(number)?;
        self.requests.get_mut(index)
    }

    /// The numbers of the requests that have begun.
    pub(super) fn begun(&self) -> Range<RequestNumber> {
        self.oldest..self.number(self.first_held())
    }

    /// Returns the first request that has not begun, if the requests before it allow it to begin.
    pub(super) fn next_to_begin(&self) -> Option<RequestNumber> {
        let index = self.first_held();
        let next = self.requests.get(index)?;
        self.requests.range(..index).all(|earlier| earlier.lets_follow(next)).then(|| self.number(index))
    }

    /// Returns the fetch that waits for records. There is at most one, because no request begins behind it.
    pub(super) fn waiting_fetch(&self) -> Option<RequestNumber> {
        self.requests.iter().position(Request::is_waiting_fetch).map(|index| self.number(index))
    }

    pub(super) fn push(&mut self, request: Request) {
        assert!(request.is_held(), "a request begins only when it is in flight");
        self.bytes += request.size;
        self.requests.push_back(request);
    }

    /// Removes the oldest request, if it is done.
    pub(super) fn pop_done(&mut self) -> Option<Request> {
        let request = self.requests.pop_front_if(|request| matches!(request.state, State::Done(_)))?;
        self.oldest += 1;
        self.bytes -= request.size;
        Some(request)
    }

    /// Removes all requests.
    pub(super) fn take_all(&mut self) -> VecDeque<Request> {
        self.bytes = 0;
        std::mem::take(&mut self.requests)
    }

    /// Checks the invariants in builds with debug assertions.
    pub(super) fn debug_check(&self) {
        debug_assert!(self.requests.iter().is_sorted_by_key(Request::is_held), "held requests are behind the others");
        debug_assert_eq!(self.bytes, self.requests.iter().map(|request| request.size).sum::<usize>());
    }

    fn first_held(&self) -> usize {
        self.requests.partition_point(|request| !request.is_held())
    }

    fn index(&self, number: RequestNumber) -> Option<usize> {
        usize::try_from(number.checked_sub(self.oldest)?).ok()
    }

    const fn number(&self, index: usize) -> RequestNumber {
        self.oldest + index as u64
    }
}
