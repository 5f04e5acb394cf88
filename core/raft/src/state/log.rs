//! The log as the consensus sees it: where it begins and ends, how much of it is durable, and where its epochs begin.
//!
//! Invariants: log start <= high watermark <= log end, flushed <= log end, and every epoch begins at or below the log
//! end.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, Tiered};

use super::epoch_history::EpochHistory;
use super::restored::Restored;
use super::volatile::Volatile;
use crate::effect::Effect;
use crate::message::{FetchRequest, FetchResponse};
use crate::position::{Acknowledged, EpochStart, Position, Span};
use crate::settings::FlushMode;
use crate::tiers::Tiers;

/// A change of the log that the host carries out. Nothing else happens to the log until it is done.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Pending {
    /// The records of this response are being appended.
    Append(Box<FetchResponse>),
    /// The log skips to the tail, past the starts of these epochs (rule B8).
    Skip(Vec<EpochStart>),
    /// The log is being truncated (rule R8).
    Truncate,
    /// The log is being emptied.
    Reset {
        /// The epoch of the last record below the new log start offset.
        below: Option<EpochStart>,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct Log {
    start: Offset,
    /// The log start offset as last made durable. It is the value reported to other replicas, since a crash may undo a
    /// higher `start`.
    durable_start: Offset,
    end: Offset,
    /// Everything below this offset is flushed.
    flushed: Offset,
    high_watermark: Offset,
    epochs: EpochHistory,
    pending: Option<Pending>,
    volatile: Volatile,
    /// The offset from which the latest truncation or reset drops records that the leader does not have.
    diverged_at: Option<Offset>,
    tiers: Tiers,
    /// The tiered offset that the leader of an epoch has sent while this log matched its own.
    learned: Option<(LeaderEpoch, Tiered)>,
}

impl Log {
    pub(crate) fn restored(found: &Restored) -> Self {
        let start = found.log_start;
        let end = found.log_end;
        Self {
            start,
            durable_start: start,
            end,
            flushed: found.flushed.min(end),
            // `clamp` would panic at every start if the log start were above the end. The first step reports that.
            high_watermark: found.high_watermark.min(end).max(start),
            epochs: EpochHistory::restored(&found.epochs),
            pending: None,
            diverged_at: None,
            tiers: Tiers::default(),
            learned: None,
            volatile: if found.volatile { Volatile::Set } else { Volatile::Clear },
        }
    }

    pub(crate) const fn start(&self) -> Offset {
        self.start
    }

    pub(crate) const fn durable_start(&self) -> Offset {
        self.durable_start
    }

    /// Whether the log start offset is durable. A follower waits for this before it fetches, since a fetch reports that
    /// offset. Otherwise the leader could acknowledge a deletion that a crash then undoes (rule R21).
    #[mutation(FetchBeforeStart => true)]
    pub(crate) fn is_start_durable(&self) -> bool {
        self.durable_start >= self.start
    }

    pub(crate) const fn end(&self) -> Offset {
        self.end
    }

    pub(crate) const fn flushed_end(&self) -> Offset {
        self.flushed
    }

    pub(crate) const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(crate) const fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    pub(crate) const fn tiers(&self) -> &Tiers {
        &self.tiers
    }

    pub(crate) const fn set_tiers(&mut self, tiers: Tiers) {
        self.tiers = tiers;
    }

    pub(crate) fn learned_tiered(&self, epoch: LeaderEpoch) -> Option<Tiered> {
        self.learned.filter(|learned| learned.0 == epoch).map(|learned| learned.1)
    }

    pub(crate) fn learn_tiered(&mut self, response: &FetchResponse) {
        self.learned = response.tiered.map(|tiered| (response.epoch, tiered)).or(self.learned);
    }

    /// Marks a skip to the tail as pending. The log stays as it is until the host has made the skip durable.
    pub(crate) fn begin_skip(&mut self, epoch_markers: Vec<EpochStart>) {
        self.pending = Some(Pending::Skip(epoch_markers));
    }

    /// Ends an append or a skip that has failed. Returns whether one was pending.
    pub(crate) fn refused(&mut self) -> bool {
        self.pending.take_if(|pending| matches!(pending, Pending::Append(_) | Pending::Skip(_))).is_some()
    }

    /// Whether an append, truncation or reset is in progress.
    pub(crate) const fn is_changing(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether a truncation, reset or skip is in progress.
    pub(crate) const fn is_truncating(&self) -> bool {
        !matches!(self.pending, None | Some(Pending::Append(_)))
    }

    pub(crate) fn position(&self) -> Position {
        Position { epoch: self.epochs.latest(), offset: self.end }
    }

    /// The log position that elections compare. It includes an epoch that has an epoch marker but no records yet (rule
    /// R2).
    #[mutation(VoteWithoutEpochMarkers => Position {
        epoch: self.epochs.newest_below(self.end).map_or(0, |known| known.epoch),
        offset: self.end,
    })]
    pub(crate) fn vote_position(&self) -> Position {
        self.position()
    }

    /// The prefix of the log that is as durable as `mode` requires (rule R4).
    pub(crate) fn acknowledged(&self, mode: FlushMode) -> Acknowledged {
        let offset = if self.counts_unflushed(mode) { self.end } else { self.flushed };
        Acknowledged { epoch: self.epochs.durable_epoch(offset), offset }
    }

    /// Whether unflushed records may be acknowledged.
    ///
    /// The topic must allow it, and the volatile flag must be durable in the write-ahead log. After a crash, that flag
    /// is how the replica knows that it may have lost acknowledged records (rule R3).
    #[mutation(CountBeforeFlush => true)]
    fn counts_unflushed(&self, mode: FlushMode) -> bool {
        mode == FlushMode::PageCache && self.volatile == Volatile::Set
    }

    /// Returns the new value of the volatile flag ("acknowledged records may be unflushed") if `mode` requires a
    /// change. See [`Volatile::follow`].
    pub(crate) fn follow_flush_mode(&mut self, mode: FlushMode) -> Option<bool> {
        self.volatile.follow(mode, self.flushed == self.end)
    }

    pub(crate) const fn volatile_written(&mut self, is_set: bool) {
        self.volatile.written(is_set);
    }

    /// Whether the write-ahead log may still contain the volatile flag: it is set, or its clearing is not durable yet.
    pub(crate) const fn may_be_volatile(&self) -> bool {
        self.volatile.may_be_set()
    }

    /// Begins `epoch` at the end of the log. Returns its epoch marker, which is not durable yet.
    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch, nonce: u32) -> EpochStart {
        let epoch_marker = EpochStart { epoch, start: self.end, nonce };
        self.epochs.push(epoch_marker);
        epoch_marker
    }

    pub(crate) fn epochs_durable(&mut self, upto: LeaderEpoch) {
        self.epochs.mark_durable(upto);
    }

    pub(crate) fn flushed(&mut self, upto: Offset) {
        self.flushed = self.flushed.max(upto.min(self.end));
    }

    /// Raises the high watermark to `to`, capped at the log end offset. Only a truncation lowers the high watermark.
    pub(crate) fn raise_high_watermark(&mut self, to: Offset) {
        self.high_watermark = self.high_watermark.max(to.min(self.end));
    }

    /// Raises the log start offset, at most to the high watermark. Returns whether the offset moved.
    pub(crate) fn raise_start(&mut self, start: Offset) -> bool {
        let start = start.min(self.high_watermark);
        let is_higher = start > self.start;
        if is_higher {
            self.start = start;
            self.epochs.raise_start(start);
        }
        is_higher
    }

    /// Records that the host has made the log start offset `start` durable.
    pub(crate) fn start_durable(&mut self, start: Offset) {
        let start = start.min(self.high_watermark);
        self.raise_start(start);
        self.durable_start = self.durable_start.max(start);
    }

    /// Advances the log end offset to `end`, and adds the leader's `epoch_markers`. Returns the epoch markers
    /// that are new and begin within the log.
    pub(crate) fn extend(&mut self, end: Offset, epoch_markers: &[EpochStart]) -> Vec<EpochStart> {
        self.end = end.max(self.end);
        epoch_markers
            .iter()
            .copied()
            .filter(|epoch_marker| epoch_marker.start <= end && self.epochs.push(*epoch_marker))
            .collect()
    }

    /// Returns the log end offset after appending `spans`. Stops at the first span that is not contiguous, or whose
    /// epoch disagrees with the leader's `epoch_markers`.
    pub(crate) fn end_with(&self, epoch_markers: &[EpochStart], spans: &[Span]) -> Offset {
        let latest = self.epochs.latest();
        let epoch_at = |offset| {
            let epoch_marker = epoch_markers.iter().rev().find(|epoch_marker| epoch_marker.start <= offset);
            epoch_marker.map_or(latest, |epoch_marker| epoch_marker.epoch.max(latest))
        };
        let mut end = self.end;
        for span in spans {
            if !continues(*span, Position { epoch: epoch_at(span.base), offset: end }) {
                break;
            }
            end = span.end;
        }
        end
    }

    /// Marks the append of the records of `response` as in progress.
    pub(crate) fn begin_append(&mut self, response: FetchResponse) {
        self.pending = Some(Pending::Append(Box::new(response)));
    }

    /// Ends an append, successful or not. Returns the fetch response that carried the records, if any.
    pub(crate) fn end_append(&mut self) -> Option<FetchResponse> {
        match self.pending.take() {
            Some(Pending::Append(response)) => Some(*response),
            pending => {
                self.pending = pending;
                None
            }
        }
    }

    /// This log's last epoch that the follower's log may share.
    fn shared_epoch(&self, request: &FetchRequest) -> Option<LeaderEpoch> {
        self.epochs.floor(request.position.epoch - LeaderEpoch::from(self.has_twin_of(request)))
    }

    /// Whether the follower's last epoch has only its number in common with an epoch of this log (rule R24).
    pub(crate) fn has_twin_of(&self, request: &FetchRequest) -> bool {
        self.epochs.is_twin(request.position.epoch, request.nonce)
    }

    /// Checks a follower's log against this one. Returns `None` if it is a prefix of this log. Otherwise returns the
    /// last epoch that the logs may share, and that epoch's end offset (rule R7).
    pub(crate) fn divergence(&self, request: &FetchRequest) -> Option<(LeaderEpoch, Offset)> {
        let epoch = self.shared_epoch(request).unwrap_or(0);
        let end = self.epochs.end_of(epoch, self.end);
        (epoch != request.position.epoch || end < request.position.offset).then_some((epoch, end))
    }

    /// Whether this log has deleted records that are needed to serve a follower, or to check it for divergence
    /// (rule R6).
    ///
    /// While the log start offset is 0, the divergence check is always possible, since every log begins with epoch 0 at
    /// offset 0. The exception is a log that has forgotten the epochs of its records in the store.
    pub(crate) fn has_deleted_after(&self, request: &FetchRequest) -> bool {
        // A log whose write-ahead log was rebuilt knows no epoch below its start (rule W10). So its reset leaves a
        // log without epochs, and another reset would do the same.
        let is_reset = || {
            let offset = self.reset_start(request);
            request.position == Position { epoch: 0, offset } && self.epochs.newest_below(offset).is_none()
        };
        let is_incomparable =
            (self.start > 0 || self.forgotten_end().is_some()) && self.shared_epoch(request).is_none() && !is_reset();
        request.position.offset < self.start || is_incomparable
    }

    /// The start of the first known epoch, if all earlier records have left the disk.
    fn forgotten_end(&self) -> Option<Offset> {
        Some(self.epochs.starts().next()?.start).filter(|start| (1..=self.tiers().local_start).contains(start))
    }

    /// The offset to which a follower is reset. A log that has forgotten epochs may have forgotten a deletion among them.
    pub(crate) fn reset_start(&self, request: &FetchRequest) -> Offset {
        if Some(request.log_start) <= self.forgotten_end() { self.start.max(request.log_start) } else { self.start }
    }

    /// Drops the suffix that diverges from the leader's log, and returns the new log position. `epoch` is the leader's
    /// last epoch at or below this log's last epoch, and `end` is the end offset of `epoch` on the leader (rule R7).
    pub(crate) fn truncate_to_leader(&mut self, epoch: LeaderEpoch, end: Offset) -> Position {
        let common = self.common_prefix(epoch, end);
        self.truncate(common.offset, common.epoch);
        self.diverged_at = Some(self.end);
        self.position()
    }

    /// The position to which [`Log::truncate_to_leader`] truncates.
    pub(crate) fn common_prefix(&self, epoch: LeaderEpoch, end: Offset) -> Position {
        let own = self.epochs.floor(epoch).unwrap_or(0);
        Position { epoch: own, offset: common_end(end, self.epochs.end_of(own, self.end)) }
    }

    /// Notes whether the log diverges from that of a leader who orders a reset to `start`. It does if the leader takes
    /// back deletions, or if the epochs below `start` differ. Otherwise this log is only behind.
    pub(crate) fn compare_before_reset(&mut self, start: Offset, below: Option<EpochStart>) {
        let differs_at = below.and_then(|below| self.first_difference(start, below));
        self.diverged_at = if start < self.start { Some(self.start) } else { differs_at };
    }

    /// The offset from which this log is known to differ from one whose last epoch below `start` is `below`.
    #[mutation(ResetUncompared => None)]
    fn first_difference(&self, start: Offset, below: EpochStart) -> Option<Offset> {
        let is_twin = |own: &EpochStart| own.epoch == below.epoch && self.epochs.is_twin(below.epoch, below.nonce);
        let missing_there =
            self.epochs.starts().find(|own| is_twin(own) || (own.epoch > below.epoch && own.start < start));
        let missing_here = Some(below).filter(|below| self.epochs.start_of(below.epoch).is_none());
        missing_there.into_iter().chain(missing_here).map(|epoch_marker| epoch_marker.start).min()
    }

    pub(crate) const fn diverged_at(&self) -> Option<Offset> {
        self.diverged_at
    }

    fn truncate(&mut self, to: Offset, epoch: LeaderEpoch) {
        self.end = to.clamp(self.start, self.end);
        self.flushed = self.flushed.min(self.end);
        self.high_watermark = self.high_watermark.min(self.end);
        self.epochs.truncate(self.end, epoch);
    }

    /// Marks a truncation as pending. The host carries it out when its WAL record is durable.
    pub(crate) fn begin_truncation(&mut self) {
        self.pending = Some(Pending::Truncate);
    }

    /// Empties the log so that it restarts at `start`. The reset stays pending until the host has done the same on
    /// disk. `below` is the epoch of the last deleted record.
    pub(crate) fn reset(&mut self, start: Offset, below: Option<EpochStart>) {
        self.start = start;
        self.durable_start = start;
        self.end = start;
        self.flushed = start;
        self.high_watermark = start;
        self.epochs.reset(below);
        self.pending = Some(Pending::Reset { below });
    }

    /// Returns the effect that asks the host to carry out the pending truncation or reset, or `None` if neither is
    /// pending. Called once the WAL record of that change is durable.
    pub(crate) fn truncation(&self) -> Option<Effect> {
        let Position { epoch, offset } = self.position();
        match &self.pending {
            Some(Pending::Truncate) => Some(Effect::Truncate { to: offset, epoch }),
            Some(Pending::Reset { below }) => Some(Effect::Reset { start: self.start, below: *below }),
            Some(Pending::Append(_) | Pending::Skip(_)) | None => None,
        }
    }

    /// The host has truncated the log to `end`, durably. Records may be appended again.
    pub(crate) fn truncated(&mut self, end: Offset) {
        match self.pending.take() {
            Some(Pending::Truncate) => self.truncate(end, self.epochs.latest()),
            Some(Pending::Reset { below }) => self.epochs.mark_durable(below.map_or(0, |known| known.epoch)),
            Some(Pending::Skip(epoch_markers)) => {
                if let Some(last) = self.extend(end, &epoch_markers).last() {
                    self.epochs.mark_durable(last.epoch);
                }
                self.flushed = end;
                self.high_watermark = end;
                // An offset from before the skip would lower the tiered offset below the local start.
                self.learned = None;
            }
            pending => self.pending = pending,
        }
    }
}

/// Whether `span` begins exactly at the log end `end` and has the expected epoch (rule R5).
#[mutation(TakeStaleAnswer => true)]
fn continues(span: Span, end: Position) -> bool {
    span.base == end.offset && span.end > span.base && span.epoch == end.epoch
}

/// The offset to truncate to: the lower of the diverging epoch's end offsets on the leader and on this replica
/// (rule R7).
#[mutation(TruncateToLeadersEnd => leaders)]
fn common_end(leaders: Offset, own: Offset) -> Offset {
    leaders.min(own)
}
