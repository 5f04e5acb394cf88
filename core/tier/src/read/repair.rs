//! Reads batches for the repair of a local log (rule B9).
//!
//! The consumers' cache does not serve here, since it may mix the blocks of two compacted copies. A repair must know
//! the copy of each block, or a deleted key could return.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_storage::{Log, Walk};
use millrace_types::{Instant, LeaderEpoch, Offset, Tiered, Timestamp};

use crate::edit::divergence;
use crate::manifest::{Entry, EpochMark, Manifest};
use crate::name::{Name, PartitionPath};
use crate::object::Footer;
use crate::store::{Backoff, Failure, Outcome, Request, Response};

/// How long a manifest is used. It limits the calls of a repair that cannot succeed.
const RELOAD: Duration = Duration::from_mins(1);
/// The time without a response after which the store counts as unavailable.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The replica that needs a repair.
#[derive(Debug)]
pub struct RepairContext<'a> {
    /// The time.
    pub now: Instant,
    /// The log.
    pub log: &'a Log,
    /// The epochs of the log.
    pub epochs: &'a [EpochMark],
    /// The epochs below this one are from before a forced recovery (rule R15).
    pub recovered: LeaderEpoch,
    /// Whether the store is that of the cluster (rule B16).
    pub is_verified: bool,
}

/// The store's answer for an offset.
#[derive(Debug)]
pub enum RepairAnswer {
    /// The store has the offset.
    Found {
        /// Verified batches, from the one with that offset on.
        records: Bytes,
        /// See [`Manifest::compared`].
        compared: Offset,
        /// See [`Manifest::purged`].
        purged: Offset,
        /// Identifies the copy of a compacted log.
        copied_at: Timestamp,
    },
    /// The store has no usable batch from that offset up to this one.
    Lacks(Offset),
    /// Ask again after the next outcome, or after a short pause.
    Pending,
    /// The offset was uploaded, but the store does not respond.
    Unavailable,
}

/// Makes one call at a time, and keeps one manifest, one page and one footer.
#[derive(Debug, Default)]
pub struct RepairReader {
    index: Index,
    /// The call under way, and its outcome once that has arrived.
    call: Option<(Request, Option<Outcome>)>,
    unsent: Option<Request>,
    /// The get that has last found its bytes missing or corrupt.
    suspect: Option<Request>,
    waiting_since: Option<Instant>,
    paused_until: Instant,
    backoff: Backoff,
}

/// The results of one listing, and of the gets that follow from it.
#[derive(Debug, Default)]
struct Index {
    after: Option<String>,
    greatest: Option<Name>,
    /// The time at which the listing ended, and the tiered offset then.
    listed: Option<(Instant, Tiered)>,
    place: Option<PartitionPath>,
    manifest: Option<Manifest>,
    page: Vec<Entry>,
    footer: Option<(Name, Footer)>,
    /// The last offsets whose bytes were missing or corrupt twice.
    unreadable: Range<Offset>,
}

impl RepairReader {
    /// Looks for the first batches of `offsets`. The caller makes the returned request, and passes its outcome to
    /// [`Self::answered`].
    pub fn read(&mut self, offsets: Range<Offset>, context: &RepairContext<'_>) -> (RepairAnswer, Option<Request>) {
        let now = context.now;
        let log = context.log;
        let from = offsets.start;
        let Some(tier) = &log.config().tier else { return (RepairAnswer::Lacks(Offset::MAX), None) };
        let place = PartitionPath::new(&tier.path, log.partition().partition);
        let is_beyond =
            self.index.greatest.is_none() || self.index.manifest.as_ref().is_some_and(|one| one.end() <= from);
        let is_old = |(at, tiered): (Instant, Tiered)| now.since(at) >= RELOAD || (is_beyond && tiered != log.tiered());
        if self.index.listed.is_some_and(is_old) || self.index.place.as_ref() != Some(&place) {
            self.index = Index { place: Some(place.clone()), ..Index::default() };
        }
        let (Ok(mut answer) | Err(mut answer)) = self.find(offsets, &place, context);
        if !matches!(answer, RepairAnswer::Pending) {
            self.waiting_since = None;
        } else if now.since(*self.waiting_since.get_or_insert(now)) >= TIMEOUT {
            // A start lowers the tiered offset to the corrupt range, so the store may have more.
            let is_lowered =
                log.corrupt_range().is_some() && log.tiered() == Tiered { folder: tier.folder, offset: from };
            let is_uploaded = is_lowered || from < log.tiered().offset_in(tier.folder);
            answer = if is_uploaded { RepairAnswer::Unavailable } else { RepairAnswer::Lacks(Offset::MAX) };
        }
        (answer, self.unsent.take())
    }

    /// Takes the outcome of the call.
    pub fn answered(&mut self, outcome: Outcome) {
        if outcome.is_ok() {
            self.waiting_since = None;
            self.backoff = Backoff::default();
        }
        if let Some((_, slot)) = &mut self.call {
            *slot = Some(outcome);
        }
    }

    /// Whether an outcome has yet to arrive.
    #[must_use]
    pub const fn is_calling(&self) -> bool {
        matches!(self.call, Some((_, None)))
    }

    /// Returns every answer without records as an error.
    fn find(
        &mut self,
        offsets: Range<Offset>,
        place: &PartitionPath,
        context: &RepairContext<'_>,
    ) -> Result<RepairAnswer, RepairAnswer> {
        let from = offsets.start;
        let none = || RepairAnswer::Lacks(Offset::MAX);
        if self.index.unreadable.contains(&from) {
            return Err(RepairAnswer::Lacks(self.index.unreadable.end));
        }
        let name = self.list(place, context)?.ok_or_else(none)?;
        if self.index.manifest.is_none() {
            let request = Request::Get(place.manifest(name), None);
            self.index.manifest =
                Some(self.get(request, 0..Offset::MAX, context, |bytes| Manifest::decode(&bytes).ok())?);
        }
        let manifest = self.index.manifest.as_ref().ok_or_else(none)?;
        let Manifest { compared, purged, copied_at, .. } = *manifest;
        let end = usable_end(manifest, name, context);
        if from >= end {
            return Err(none());
        }
        if from < manifest.log_start && compared > 0 {
            // Compaction may drop deleted records without recording that.
            return Err(RepairAnswer::Lacks(manifest.log_start));
        }
        let first = |entries: &[Entry]| entries.iter().find(|entry| entry.end > from).copied();
        let entry = match manifest.pages.iter().find(|page| page.end > from).copied() {
            Some(page) => {
                if self.index.page.last().is_none_or(|last| last.end != page.end) {
                    let request = Request::Get(place.data(page.name), None);
                    self.index.page =
                        self.get(request, page.base..page.end, context, |bytes| page.decode(&bytes).ok())?;
                }
                first(&self.index.page)
            }
            None => first(&manifest.entries),
        };
        let records = self.batches(entry.ok_or_else(none)?, from..offsets.end.min(end), place, context)?;
        Ok(RepairAnswer::Found { records, compared, purged, copied_at })
    }

    /// Returns the name of the greatest manifest.
    fn list(&mut self, place: &PartitionPath, context: &RepairContext<'_>) -> Result<Option<Name>, RepairAnswer> {
        while self.index.listed.is_none() {
            let request = Request::List { folder: place.manifests(), after: self.index.after.clone() };
            let Some(Response::Page { mut objects, has_more }) = self.call(&request, context)? else {
                return Err(RepairAnswer::Pending);
            };
            let names = objects.iter().filter_map(|object| Name::of(&object.path)).filter(|name| !name.is_claim());
            self.index.greatest = self.index.greatest.max(names.max());
            let after = objects.pop().map(|last| last.path);
            if !has_more || after <= self.index.after {
                self.index.listed = Some((context.now, context.log.tiered()));
            }
            self.index.after = after;
        }
        Ok(self.index.greatest)
    }

    /// Returns the batches of `offsets` that the block with the first of them has.
    fn batches(
        &mut self,
        entry: Entry,
        offsets: Range<Offset>,
        place: &PartitionPath,
        context: &RepairContext<'_>,
    ) -> Result<Bytes, RepairAnswer> {
        let from = offsets.start;
        let part = |range| Request::Get(place.data(entry.name), Some(range));
        let footer = match self.index.footer.take().filter(|(name, _)| *name == entry.name) {
            Some((_, footer)) => footer,
            None => {
                self.get(part(entry.footer()), entry.base..entry.end, context, |bytes| Footer::decode(&bytes).ok())?
            }
        };
        let block = footer.blocks.iter().rfind(|block| block.base <= from).copied();
        let end = footer.blocks.iter().find(|next| next.base > from).map_or(entry.end, |next| next.base.min(entry.end));
        self.index.footer = Some((entry.name, footer));
        let Some(block) = block else { return Err(RepairAnswer::Lacks(end)) };
        let bytes =
            self.get(part(block.range()), block.base..end, context, |bytes| block.matches(&bytes).then_some(bytes))?;
        let wanted = Walk::new(&bytes)
            .filter(|one| one.header.last_offset() >= from && one.header.base_offset < end.min(offsets.end))
            .map(|one| one.position..one.end())
            .reduce(|all, next| all.start..next.end);
        wanted.map(|range| bytes.slice(range)).ok_or(RepairAnswer::Lacks(end))
    }

    /// Gets the part that covers `offsets`. The leader may have replaced its object, so a missing or corrupt part
    /// counts as lost only if a new listing leads to it again.
    fn get<T>(
        &mut self,
        request: Request,
        offsets: Range<Offset>,
        context: &RepairContext<'_>,
        decode: impl FnOnce(Bytes) -> Option<T>,
    ) -> Result<T, RepairAnswer> {
        if let Some(Response::Bytes(bytes)) = self.call(&request, context)?
            && let Some(part) = decode(bytes)
        {
            return Ok(part);
        }
        if self.suspect.as_ref() != Some(&request) {
            self.suspect = Some(request);
            self.index = Index::default();
            return Err(RepairAnswer::Pending);
        }
        tracing::warn!(partition = %context.log.partition(), %request, "the store's copy of corrupt records is missing or corrupt too");
        self.index.unreadable = offsets;
        Err(RepairAnswer::Lacks(self.index.unreadable.end))
    }

    /// Begins `request`, or returns its response. That is `None` if a get finds no object.
    fn call(&mut self, request: &Request, context: &RepairContext<'_>) -> Result<Option<Response>, RepairAnswer> {
        if self.is_calling() || !context.is_verified || context.now < self.paused_until {
            return Err(RepairAnswer::Pending);
        }
        match self.call.take().filter(|(asked, _)| asked == request).and_then(|(_, outcome)| outcome) {
            Some(Ok(response)) => return Ok(Some(response)),
            Some(Err(error)) if error.failure == Failure::NotFound && matches!(request, Request::Get(..)) => {
                return Ok(None);
            }
            Some(Err(error)) => {
                tracing::warn!(partition = %context.log.partition(), %error, "cannot read the store to repair corrupt records; will retry");
                self.paused_until = context.now.after(self.backoff.pause());
            }
            None => {
                self.call = Some((request.clone(), None));
                self.unsent = Some(request.clone());
            }
        }
        Err(RepairAnswer::Pending)
    }
}

/// The offset up to which the manifest `name` has the history of the log (rules B7, B17).
fn usable_end(manifest: &Manifest, name: Name, context: &RepairContext<'_>) -> Offset {
    let log = context.log;
    // A log that ends at a corrupt range lacks its later epochs. The job that fills the range checks those.
    let diverged = divergence(manifest, context.epochs, manifest.log_start.max(log.log_start()))
        .filter(|offset| *offset < log.log_end() || log.corrupt_range().is_none());
    // A compacted copy lacks values because of later records, so the log must have those.
    let is_foreign = diverged.is_some() || name.epoch < context.recovered || manifest.compared > log.log_end();
    if manifest.compared > 0 && is_foreign { 0 } else { diverged.unwrap_or_else(|| manifest.end()) }
}
