//! The leader's record of each follower's replication progress.
//!
//! A follower keeps the records that it has acknowledged for as long as its process runs. So if a delayed report of the
//! same incarnation names a lower offset than an earlier one, the leader keeps the higher offset.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Incarnation, Instant, LeaderEpoch, Offset};

use super::pause::PauseTrial;
use super::stragglers::Trailing;
use super::stream::Stream;
use crate::configuration::ConfigurationId;
use crate::message::FetchRequest;
use crate::position::Acknowledged;

/// Measures a follower's lag in time.
///
/// The follower holds all records that the leader had at time `since`, so its lag is the time passed since then. At the
/// time `noted`, the leader's log ended at the offset `target`. When the follower reaches `target`, `since` advances to
/// `noted`.
#[derive(Debug, Clone, Copy)]
struct Lag {
    since: Instant,
    target: Offset,
    noted: Instant,
    /// Until when the follower may lag because the leader was absent, or [`Instant::ZERO`].
    excused_until: Instant,
}

impl Lag {
    const fn new(since: Instant, target: Offset, noted: Instant) -> Self {
        Self { since, target, noted, excused_until: Instant::ZERO }
    }
}

/// The replication progress of one replica, as its leader tracks it.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    incarnation: Incarnation,
    /// The offset up to which the replica durably holds the leader's log. `None` until the replica has acknowledged the
    /// epoch marker of the leader's epoch.
    matched: Option<Offset>,
    is_recovering: bool,
    /// Whether the replica's last fetch named a twin of one of the leader's epochs (rule R24).
    is_in_twin_epoch: bool,
    /// Whether the replica has reported that it is ineligible to lead.
    is_ineligible: bool,
    /// The id of the replica's durable configuration.
    configuration: ConfigurationId,
    /// The replica's durable log start offset.
    log_start: Offset,
    /// Whether the replica has fetched since the leader's last round of `BeginEpoch` announcements.
    has_fetched: bool,
    /// The replica's latest fetch.
    request: Option<FetchRequest>,
    /// Whether the leader holds that fetch until it has something new to send.
    is_waiting: bool,
    /// Set while responses may follow each other without a fetch; never while a fetch waits.
    stream: Option<Stream>,
    pub(super) pace: PauseTrial,
    pub(super) trailing: Trailing,
    /// The numbers of its first and its latest fetch, among all that the leader has got.
    fetches: (u64, u64),
    /// The last probe that it has answered.
    probed: u64,
    lag: Option<Lag>,
}

impl Progress {
    pub(super) fn new(incarnation: Incarnation, first_fetch: u64) -> Self {
        Self {
            incarnation,
            matched: None,
            is_recovering: false,
            is_in_twin_epoch: false,
            is_ineligible: false,
            configuration: ConfigurationId::default(),
            log_start: 0,
            has_fetched: false,
            request: None,
            is_waiting: false,
            stream: None,
            pace: PauseTrial::default(),
            trailing: Trailing::default(),
            fetches: (first_fetch, first_fetch),
            probed: 0,
            lag: None,
        }
    }

    pub(super) const fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) const fn matched(&self) -> Option<Offset> {
        self.matched
    }

    pub(crate) const fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    pub(super) const fn is_ineligible(&self) -> bool {
        self.is_ineligible
    }

    pub(super) const fn configuration(&self) -> ConfigurationId {
        self.configuration
    }

    pub(super) const fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The replica's pending fetch, which the leader holds until it has something new to send.
    pub(crate) fn waiting(&self) -> Option<&FetchRequest> {
        if self.is_waiting { self.request.as_ref() } else { None }
    }

    pub(super) const fn request(&self) -> Option<&FetchRequest> {
        self.request.as_ref()
    }

    pub(crate) const fn stream(&self) -> Option<&Stream> {
        self.stream.as_ref()
    }

    pub(super) const fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.stream.as_mut()
    }

    pub(super) const fn probed(&self) -> u64 {
        self.probed
    }

    pub(super) const fn set_probed(&mut self, number: u64) {
        self.probed = number;
    }

    pub(super) const fn answered(&mut self) {
        self.is_waiting = false;
    }

    /// Notes a response of a stream that begins at `from`. With `upto`, the host has yet to read its records.
    pub(super) fn streamed(&mut self, from: Offset, upto: Option<Offset>, is_in_sync: bool) {
        self.stream.get_or_insert_with(|| Stream::new(from, is_in_sync)).await_host(upto);
    }

    /// Whether `request` only reports progress, because the stream has already sent the records that it asks for.
    #[mutation(AnswerBehindStream => false)]
    fn is_behind_stream(&mut self, request: &FetchRequest) -> bool {
        let name = |one: &FetchRequest| (one.stream, one.position.epoch, one.nonce);
        self.request.as_ref().map(name) == Some(name(request))
            && self.stream.as_mut().is_some_and(|stream| stream.confirm(request.position.offset))
    }

    /// Stores `request`, and records the follower's state from it. The acknowledged position is handled separately, by
    /// `acknowledge`.
    pub(super) fn fetched(&mut self, request: FetchRequest, number: u64) {
        self.is_waiting = !self.is_behind_stream(&request);
        self.stream.take_if(|_| self.is_waiting);
        self.fetches.1 = number;
        self.fetched_recovering(request.recovering);
        self.configuration = request.configuration;
        self.log_start = request.log_start;
        self.is_ineligible = request.ineligible;
        self.request = Some(request);
        self.has_fetched = true;
    }

    /// A newcomer's acknowledgements are ignored, but the leader must still know that it is recovering.
    #[mutation(NewcomerIsIntact)]
    fn fetched_recovering(&mut self, is_recovering: bool) {
        self.is_recovering = is_recovering && self.matched.is_none();
    }

    pub(super) const fn has_fetched_after_first_of(&self, other: &Self) -> bool {
        self.fetches.1 > other.fetches.0
    }

    /// Whether the replica has fetched since the last call of `expect_fetch`.
    pub(super) const fn has_fetched(&self) -> bool {
        self.has_fetched
    }

    pub(super) const fn expect_fetch(&mut self) {
        self.has_fetched = false;
    }

    /// While this is set, acknowledgements do not count: they are for other records than the leader's.
    #[mutation(CountTwinEpoch)]
    pub(super) fn set_in_twin_epoch(&mut self, is_in_twin_epoch: bool) {
        self.is_in_twin_epoch = is_in_twin_epoch;
    }

    /// Records an acknowledgement. The matched offset never decreases, even if messages are reordered, since a replica
    /// cannot lose acknowledged records without restarting (rule R4).
    pub(super) fn acknowledge(&mut self, epoch: LeaderEpoch, acknowledged: Acknowledged, is_recovering: bool) {
        // A matched offset shows that the replica has finished recovering, and only a restart can make it recover
        // again. So if the replica has a matched offset, a set `is_recovering` comes from a delayed message and is
        // ignored.
        self.is_recovering = is_recovering && self.matched.is_none();
        if acknowledged.counts_in(epoch) && counts_from(is_recovering) && !self.is_in_twin_epoch {
            self.matched = self.matched.max(Some(acknowledged.offset));
        }
        if let Some(request) = &mut self.request {
            request.acknowledged = acknowledged;
            request.recovering = is_recovering;
        }
    }

    /// Forgets the matched offset, since the replica may have discarded its log.
    #[mutation(CountBeforeJoining)]
    pub(super) fn forget_match(&mut self) {
        self.matched = None;
    }

    /// Updates the replica's lag. `end` is the leader's log end offset at time `now`.
    pub(super) fn track(&mut self, now: Instant, end: Offset) {
        let matched = self.matched.unwrap_or(Offset::MIN);
        self.lag = match self.lag {
            _ if matched >= end => None,
            None => Some(Lag::new(now, end, now)),
            Some(lag) if matched >= lag.target => Some(Lag::new(lag.noted, end, now)),
            Some(lag) => Some(lag),
        };
    }

    /// Resets the lag, as if the replica had been caught up until `now`. `end` is the leader's log end offset.
    pub(super) fn restart_lag(&mut self, now: Instant, end: Offset) {
        self.lag = None;
        self.track(now, end);
    }

    /// Returns the time at which the replica's lag reaches `lag_max`, or `NEVER` if it is caught up (rule R10).
    #[mutation(KeepLagging => Instant::NEVER)]
    pub(super) fn lag_deadline(&self, lag_max: Duration) -> Instant {
        self.lag.map_or(Instant::NEVER, |lag| lag.since.after(lag_max).max(lag.excused_until))
    }

    /// Lets the replica lag `until` a time. This works once for each offset that it has to reach, so that a leader
    /// which is absent again and again still removes a replica that does not advance.
    #[mutation(BlameFollowerForAbsence)]
    pub(super) fn excuse_lag(&mut self, until: Instant) {
        if let Some(lag) = &mut self.lag
            && lag.excused_until == Instant::ZERO
        {
            lag.excused_until = until;
        }
    }

    /// Whether the replica's log matches the leader's up to the replica's log start offset.
    ///
    /// Only then has the replica deleted the same records that the leader holds, so the leader may delete them too
    /// (rule R21).
    #[mutation(FollowOtherDeletions => true)]
    pub(super) fn has_deleted_from_this_log(&self) -> bool {
        self.matched >= Some(self.log_start)
    }
}

/// Whether the leader counts a replica's acknowledgements: not while that replica may have lost records (rule R11).
#[mutation(CountRecovering => true)]
fn counts_from(is_recovering: bool) -> bool {
    !is_recovering
}
