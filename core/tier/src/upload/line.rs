//! Makes one call at a time, and repeats it with growing pauses until it succeeds (rule B16).

use std::ops::Range;

use bytes::Bytes;
use millrace_types::Instant;

use super::event::{Ticket, UploadEffect};
use crate::manifest::{Entry, Page};
use crate::name::{Name, PartitionPath};
use crate::status::TieringProblem;
use crate::store::{Backoff, Failure, Lane, ListedObject, Outcome, Request, Response, StoreError};

/// A line of calls. Its user repeats a method until that returns `Some`, and may change its mind in between.
#[derive(Debug)]
pub(super) struct CallSequence {
    pub(super) ticket: Ticket,
    pub(super) partition_path: PartitionPath,
    pub(super) problem: Option<TieringProblem>,
    now: Instant,
    /// The description of the call under way, and its outcome once that has arrived.
    call: Option<(String, Option<Outcome>)>,
    unsent: Option<UploadEffect>,
    paused_until: Instant,
    backoff: Backoff,
    /// The entries of the page that was read last.
    page: Option<(Name, Vec<Entry>)>,
}

impl CallSequence {
    pub(super) fn new(ticket: Ticket, partition_path: PartitionPath) -> Self {
        let now = Instant::ZERO;
        let backoff = Backoff::default();
        Self {
            ticket,
            partition_path,
            problem: None,
            now,
            call: None,
            unsent: None,
            paused_until: now,
            backoff,
            page: None,
        }
    }

    /// Sets the time, and returns whether the line is neither waiting nor paused.
    pub(super) fn is_ready(&mut self, now: Instant) -> bool {
        self.now = now;
        self.paused_until <= now && !matches!(self.call, Some((_, None)))
    }

    pub(super) const fn take_unsent(&mut self) -> Option<UploadEffect> {
        self.unsent.take()
    }

    pub(super) fn answered(&mut self, outcome: Outcome) {
        if let Some((_, slot)) = &mut self.call {
            *slot = Some(outcome);
        }
    }

    /// When the line can go on, if its user has work at `due`.
    pub(super) fn deadline(&self, due: Instant) -> Instant {
        match self.call {
            Some((_, None)) => Instant::NEVER,
            _ if self.is_paused() => self.paused_until,
            _ => due,
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until > self.now
    }

    /// Whether the last call has failed, and has not been repeated yet.
    pub(super) const fn is_failing(&self) -> bool {
        self.call.is_none() && self.problem.is_some()
    }

    /// Pauses the line.
    pub(super) fn fail(&mut self, problem: TieringProblem) {
        self.paused_until = self.now.after(self.backoff.pause());
        self.problem = Some(problem);
    }

    /// Clears the upload error after a success.
    pub(super) fn succeed(&mut self) {
        self.problem = None;
        self.backoff = Backoff::default();
    }

    /// Returns `Some(None)` if a get finds no object.
    fn call(&mut self, lane: Lane, what: String, request: impl FnOnce() -> Request) -> Option<Option<Response>> {
        match self.outcome(lane, what, request)? {
            Ok(response) => Some(Some(response)),
            Err(error) => {
                self.fail(TieringProblem::Store(error.cause));
                (error.failure == Failure::NotFound).then_some(None)
            }
        }
    }

    /// Makes a get whose failure does not pause the line.
    pub(super) fn try_get(&mut self, path: &str, range: Option<Range<u64>>) -> Option<Result<Bytes, StoreError>> {
        let outcome =
            self.outcome(Lane::Upload, format!("get {path} {range:?}"), || Request::Get(path.to_owned(), range))?;
        Some(outcome.map(|response| if let Response::Bytes(bytes) = response { bytes } else { Bytes::new() }))
    }

    fn outcome(&mut self, lane: Lane, what: String, request: impl FnOnce() -> Request) -> Option<Outcome> {
        if !self.is_ready(self.now) {
            return None;
        }
        let Some((_, Some(outcome))) = self.call.take().filter(|(asked, _)| *asked == what) else {
            let lane = if self.ticket.is_sweep { Lane::Delete } else { lane };
            self.call = Some((what, None));
            self.unsent = Some(UploadEffect::Call(self.ticket, lane, request()));
            return None;
        };
        Some(outcome)
    }

    pub(super) fn put(&mut self, lane: Lane, path: String, parts: impl FnOnce() -> Vec<Bytes>) -> Option<()> {
        self.call(lane, format!("put {path}"), || Request::Put(path, parts()))?.map(|_| self.succeed())
    }

    pub(super) fn delete(&mut self, path: &str) -> Option<()> {
        self.call(Lane::Delete, format!("delete {path}"), || Request::Delete(path.to_owned()))?.map(|_| self.succeed())
    }

    /// Returns `Some(None)` if the object is missing or `decode` refuses it. The line is paused then.
    pub(super) fn get<T>(
        &mut self,
        path: &str,
        decode: impl FnOnce(&[u8]) -> Result<T, crate::wire::FormatError>,
    ) -> Option<Option<T>> {
        let response = self.call(Lane::Control, format!("get {path}"), || Request::Get(path.to_owned(), None))?;
        let Some(Response::Bytes(bytes)) = response else { return Some(None) };
        Some(
            decode(&bytes)
                .map_err(|error| self.fail(TieringProblem::Store(format!("{path} is corrupt: {error}"))))
                .ok(),
        )
    }

    /// Returns the next page of a listing, and advances `after`. It is `None` after the last page.
    pub(super) fn list(&mut self, folder: String, after: &mut Option<String>) -> Option<Vec<ListedObject>> {
        let what = format!("list {folder}");
        let response = self.call(Lane::Control, what, || Request::List { folder, after: after.clone() })??;
        let Response::Page { objects, has_more } = response else { return None };
        *after = if has_more { objects.last().map(|last| last.path.clone()) } else { None };
        Some(objects)
    }

    /// Returns the entries of `page` that count.
    pub(super) fn page(&mut self, page: &Page) -> Option<Vec<Entry>> {
        if self.page.as_ref().is_none_or(|(name, _)| *name != page.name) {
            self.page = Some((page.name, self.get(&self.partition_path.data(page.name), |bytes| page.decode(bytes))??));
        }
        self.page.as_ref().map(|(_, entries)| page.counting(entries))
    }
}
