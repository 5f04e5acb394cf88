//! One mirror during one epoch of this leader: its position, and the reasons to stop (rule E8).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use millrace_metadata::Topic;
use millrace_metadata::adoption::{Promotion, Stop};
use millrace_mutation::mutation;
use millrace_protocol::legacy::upgrade;
use millrace_replica::{PartitionView, SourceBatches};
use millrace_storage::{ReadError, WarmJob};
use millrace_types::{Doubling, ErrorCode, Instant, LeaderEpoch, Now, Offset, Timestamp};

use super::batches;
use super::deletions::Deletions;
use super::progress::Progress;
use super::routes::{NoRoute, Route};
use super::session::{Ask, NextRequest};
use crate::compare::first_difference;

/// The pauses after errors.
const BACKOFF: Doubling = Doubling { first: Duration::from_millis(250), longest: Duration::from_secs(2) };
/// A broker of the source may have old metadata, so its word counts as a stop only after this time.
const STALE_METADATA_GRACE: Duration = Duration::from_secs(2);
/// The time in which copied batches must be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a paused mirror asks for the source's log start, whose rise makes room here.
const PAUSED: Duration = Duration::from_secs(10);

/// The copies that wait for their commit.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Uncommitted {
    pub(super) copies: usize,
    pub(super) bytes: usize,
}

impl Uncommitted {
    /// The limit for one partition, so that one without a majority leaves room for the others.
    const OF_PARTITION: Self = Self { copies: 64, bytes: 16 << 20 };

    pub(super) const fn is_below(self, limit: Self) -> bool {
        self.copies < limit.copies && self.bytes < limit.bytes
    }

    pub(super) const fn add(&mut self, bytes: usize) {
        *self = Self { copies: self.copies + 1, bytes: self.bytes + bytes };
    }

    pub(super) const fn remove(&mut self, bytes: usize) {
        *self = Self { copies: self.copies - 1, bytes: self.bytes - bytes };
    }
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) topic: Arc<Topic>,
    pub(super) view: Arc<PartitionView>,
    pub(super) epoch: LeaderEpoch,
    pub(super) route: Option<Route>,
    pub(super) attempt: u64,
    pub(super) uncommitted: Uncommitted,
    pub(super) progress: Progress,
    pub(super) error: Option<String>,
    /// A stop that the source could later hide, so the metadata must keep it.
    pub(super) final_stop: Option<Stop>,
    /// Offsets that the source has deleted after our end. The copy goes on when the metadata have them (rule E3).
    pub(super) gap: Option<Range<Offset>>,
    /// Whether the metadata can hold a gap.
    pub(super) notes_gaps: bool,
    /// The time for which records outlast their deletion at the source.
    pub(super) delete_delay: Duration,
    deletions: Deletions,
    /// The reason why no records may be copied (rule E16).
    pub(super) lack_of_space: Option<String>,
    /// The time of the last fetch in which the source has confirmed our position.
    pub(super) confirmed_at: Option<Timestamp>,
    /// A stop that lasts while the source shows its cause, and the time from which it counts.
    standing_stop: Option<(Stop, Instant)>,
    /// `None` between two attempts.
    ask: Option<Ask>,
    not_before: Instant,
    failures: u32,
    /// Our log end after the copies under way.
    end: Offset,
    /// The source's log start offset, as the replica has been told.
    start: Offset,
    /// Our last batch, until it has been compared with the source's.
    unchecked: Option<Bytes>,
    /// The source's epoch of our last batch.
    last_epoch: Option<LeaderEpoch>,
    /// Whether the source has confirmed our position in this attempt.
    is_confirmed: bool,
    /// The last epoch of the source in which it had all our records.
    held_in: Option<LeaderEpoch>,
    /// An epoch in which the source ended below us, and that end. A deposed leader does that too, but never grows.
    short_in: Option<(LeaderEpoch, Offset)>,
    /// The last time at which we had no record that the source still had.
    empty_at: Timestamp,
}

impl Partition {
    pub(super) fn new(topic: Arc<Topic>, view: Arc<PartitionView>, epoch: LeaderEpoch) -> Self {
        Self {
            topic,
            view,
            epoch,
            route: None,
            attempt: 0,
            uncommitted: Uncommitted::default(),
            progress: Progress::default(),
            error: None,
            final_stop: None,
            gap: None,
            notes_gaps: false,
            delete_delay: Duration::ZERO,
            deletions: Deletions::default(),
            lack_of_space: None,
            confirmed_at: None,
            standing_stop: None,
            ask: None,
            not_before: Instant::ZERO,
            failures: 0,
            end: 0,
            start: 0,
            unchecked: None,
            last_epoch: None,
            is_confirmed: false,
            held_in: None,
            short_in: None,
            empty_at: 0,
        }
    }

    pub(super) fn is_stop_stored(&self) -> bool {
        self.topic.adopted.as_ref().is_some_and(|adopted| adopted.stopped.contains_key(&self.view.partition.partition))
    }

    pub(super) fn follows(&self) -> bool {
        self.topic.is_mirror() && self.final_stop.is_none() && !self.is_stop_stored()
    }

    pub(super) fn stop(&self, now: Instant) -> Option<Stop> {
        self.final_stop.or_else(|| self.standing_stop.filter(|(_, from)| *from <= now).map(|(stop, _)| stop))
    }

    pub(super) fn equal_in(&self) -> Option<LeaderEpoch> {
        self.held_in.filter(|_| self.is_confirmed)
    }

    /// The next request, and the broker that gets it.
    pub(super) fn need(&self) -> Option<(i32, NextRequest)> {
        let route = self.route?;
        let ask = self.ask?;
        let topic_id = self.topic.adopted.as_ref()?.source_id.map(|id| id.0).unwrap_or_default();
        let need = NextRequest { attempt: self.attempt, topic_id, leader_epoch: route.epoch, ask };
        (self.follows() && self.uncommitted.is_below(Uncommitted::OF_PARTITION)).then_some((route.broker, need))
    }

    pub(super) fn routed(&mut self, now: Instant, route: Result<Route, NoRoute>) {
        match route {
            Ok(new) if self.route.is_some_and(|old| old == new || old.epoch > new.epoch) => {}
            Ok(new) => {
                self.standing_stop.take_if(|(stop, _)| matches!(stop, Stop::Gone | Stop::Recreated | Stop::EpochsMet));
                self.route = Some(new);
                self.ask = None;
                self.is_confirmed = false;
            }
            Err(NoRoute::Refused(code)) => self.refused(now, code),
            Err(NoRoute::Stopped(stop)) => {
                self.route = None;
                self.stand(now, stop);
            }
        }
    }

    pub(super) fn may_begin(&self, now: Instant) -> bool {
        let is_due = self.ask.is_none() && self.route.is_some() && self.not_before <= now;
        is_due && self.uncommitted.copies == 0 && self.follows()
    }

    /// Begins at the log's end. Returns a job if the last batch must first be loaded.
    pub(super) fn begin(&mut self, now: Instant, attempt: u64) -> Option<WarmJob> {
        let end = self.view.log.log_end();
        self.unchecked = match self.last_batch(end) {
            Ok((batch, None)) => batch,
            Ok((_, job)) => {
                // The log would drop the loaded index again during a longer pause.
                self.not_before = now.after(BACKOFF.first);
                return job;
            }
            Err(error) => {
                self.failed(now, format!("the last batch here cannot be read: {error}"));
                return None;
            }
        };
        self.last_epoch = self.last_epoch.filter(|_| end == self.end);
        self.attempt = attempt;
        self.end = end;
        self.start = self.view.log.log_start();
        self.ask = Some(Ask::Batches(end - Offset::from(self.unchecked.is_some()), self.last_epoch));
        None
    }

    #[mutation(TrustLastBatch => Ok((None, None)))]
    fn last_batch(&self, end: Offset) -> Result<(Option<Bytes>, Option<WarmJob>), ReadError> {
        match self.view.log.read(end - 1, end, 1, true) {
            Ok(slice) => Ok((Some(slice.bytes).filter(|batch| !batch.is_empty()), slice.cold)),
            Err(ReadError::OutOfRange { .. } | ReadError::Remote) => Ok((None, None)),
            Err(error) => Err(error),
        }
    }

    /// Takes the partition's part of a Fetch response, and returns the work for the replica.
    pub(super) fn fetched(
        &mut self,
        now: Now,
        sent_at: Timestamp,
        need: NextRequest,
        data: PartitionData,
    ) -> Option<SourceBatches> {
        let diverges_at = Some(data.diverging_epoch.end_offset).filter(|end| *end >= 0);
        match (ErrorCode::from_code(data.error_code), diverges_at) {
            (ErrorCode::None, Some(end)) if end < self.end => self.ends_below(now.instant, need.leader_epoch, end),
            // The source has forgotten the epoch, so the last batch must decide.
            (ErrorCode::None, Some(_)) => {
                self.last_epoch = None;
                self.pause(now.instant);
            }
            (ErrorCode::None, None) if data.high_watermark < self.end => self.look_up(Ask::End),
            (ErrorCode::None, None) => match self.take(now, sent_at, need.leader_epoch, data) {
                Ok(batches) => return batches,
                Err(stop @ Stop::Corrupt(_)) => self.stand(now.instant, stop),
                Err(stop) => self.stop_for_good(stop),
            },
            (ErrorCode::OffsetOutOfRange, _) => self.look_up(Ask::Start),
            (code, _) => self.refused(now.instant, code),
        }
        None
    }

    fn take(
        &mut self,
        now: Now,
        sent_at: Timestamp,
        epoch: LeaderEpoch,
        data: PartitionData,
    ) -> Result<Option<SourceBatches>, Stop> {
        let mut records = upgrade(data.records.unwrap_or_default());
        let start = data.log_start_offset.min(data.high_watermark);
        self.progress.source_end = Some(data.high_watermark);
        if let Some((_, end)) = self.short_in.filter(|(short_in, _)| *short_in == epoch) {
            return Err(Stop::Truncated(end));
        }
        if self.unchecked.is_some() && !self.check_last_batch(&records)? {
            return Ok(None);
        }
        if self.waits_for_note(start) {
            self.pause(now.instant);
            return Ok(None);
        }
        let is_paused = self.lack_of_space.is_some() && data.high_watermark > self.end.max(start);
        records.truncate(if is_paused { 0 } else { records.len() });
        let run = batches::run(records, self.end, start, data.high_watermark)?;
        if self.end <= start {
            // The response may have waited, so it shows the source as of the request.
            self.empty_at = sent_at;
        } else if let Some(at) = run.compacted_at.filter(|_| self.is_stale(now.wall)) {
            return Err(Stop::Stale(at));
        }
        self.held_in = Some(epoch);
        self.short_in = None;
        self.is_confirmed = true;
        let at = std::mem::replace(&mut self.end, run.upto);
        if run.upto > at || start > at {
            self.last_epoch = run.epoch;
        }
        self.ask = Some(Ask::Batches(run.upto.max(start), self.last_epoch));
        if is_paused {
            self.ask = None;
            self.not_before = now.instant.after(PAUSED);
            self.confirmed_at = Some(sent_at);
        }
        let start = self.delayed_start(now.instant, at, start, run.compacted_at.is_some());
        if run.upto == at && start <= self.start {
            if at == data.high_watermark {
                self.succeeded();
            }
            return Ok(None);
        }
        self.start = self.start.max(start);
        self.uncommitted.add(run.batches.len());
        let leader_epoch = self.epoch;
        let deadline = now.instant.after(COMMIT_TIMEOUT);
        Ok(Some(SourceBatches {
            leader_epoch,
            at,
            batches: run.batches,
            upto: run.upto,
            source_start: start,
            deadline,
        }))
    }

    /// Returns our log start for a copy `at` our end. Old records must go with the source's if the copy skips offsets
    /// that may have held their tombstones or markers. A log without records has nothing to keep.
    fn delayed_start(&mut self, now: Instant, at: Offset, start: Offset, has_holes: bool) -> Offset {
        let may_be_open = self.uncommitted.copies > 0 || self.view.log.has_open_transactions();
        // An earlier leader may have passed a gap without moving the log start.
        let gaps = self.topic.adopted.as_ref().and_then(|adopted| adopted.gaps.get(&self.view.partition.partition));
        let skips = start > at || has_holes || gaps.into_iter().flatten().any(|gap| gap.end > self.start);
        let is_unsafe = if self.topic.settings.compact { skips } else { start > at && may_be_open };
        let is_due = is_unsafe || at <= self.start || self.lack_of_space.is_some();
        self.deletions.follow(now, start, if is_due { Duration::ZERO } else { self.delete_delay })
    }

    /// Returns the log start that is due after the cut of a checked promotion. A stopped mirror keeps its records.
    pub(super) fn released_start(&mut self, now: Instant) -> Option<Offset> {
        if self.topic.adopted.as_ref()?.promotion != Some(Promotion::Checked) || self.stop(now).is_some() {
            return None;
        }
        self.deletions.release(now, self.view.log.log_start()..self.view.cut()?)
    }

    /// Whether a deletion needs a new attempt, since the responses of a fetch session leave out an idle partition.
    pub(super) fn has_overdue_deletion(&self, now: Instant) -> bool {
        let is_overdue = |at: Instant| self.lack_of_space.is_some() || now.since(at) > BACKOFF.first;
        self.is_confirmed && self.deletions.next_at().is_some_and(is_overdue)
    }

    /// Whether the source's log `start` lies beyond our end, and the metadata have yet to say so. The offsets below the
    /// start of a first copy were gone before the link.
    #[mutation(ForgetGap => false)]
    fn waits_for_note(&mut self, start: Offset) -> bool {
        let gap = self.end..start;
        let number = self.view.partition.partition;
        let Some(adopted) = self.topic.adopted.as_deref().filter(|_| !gap.is_empty()) else { return false };
        if adopted.has_gap(number, &gap)
            || !(self.end > 0 || self.held_in.is_some() || adopted.counts_from_zero(number))
        {
            self.gap = None;
            return false;
        }
        if self.gap.as_ref() != Some(&gap) {
            let topic = &*self.topic.name;
            let from = gap.start;
            let to = gap.end - 1;
            tracing::warn!(
                topic,
                partition = number,
                from,
                to,
                "the source has deleted offsets that were never copied"
            );
        }
        // Retention may move the start on faster than a note takes, so the noted part lets the copy go on.
        let is_noted = self.gap.as_ref().is_some_and(|old| old.start == gap.start && adopted.has_gap(number, old));
        self.gap = Some(gap).filter(|_| self.notes_gaps);
        self.gap.is_some() && !is_noted
    }

    /// The gap that the metadata lack. An empty log leaves no trace of its first fetch, so it has the gap `0..0`.
    pub(super) fn unnoted_gap(&self) -> Option<Range<Offset>> {
        let adopted = self.topic.adopted.as_deref()?;
        let number = self.view.partition.partition;
        let is_at_zero = self.notes_gaps && self.end == 0 && self.held_in.is_some() && self.topic.is_mirror();
        let gap = self.gap.clone().filter(|gap| !adopted.has_gap(number, gap));
        gap.or_else(|| (is_at_zero && !adopted.counts_from_zero(number)).then_some(0..0))
    }

    /// Pauses the copy for this reason, or lets it go on.
    pub(super) fn set_lack_of_space(&mut self, now: Instant, reason: Option<String>) {
        if self.lack_of_space.is_some() && reason.is_none() {
            self.not_before = self.not_before.min(now);
        }
        self.lack_of_space = reason;
    }

    /// Compares our last batch with the first of `records`. Returns whether the others can be taken.
    fn check_last_batch(&mut self, records: &Bytes) -> Result<bool, Stop> {
        let Some(first) = batches::first(records, self.end - 1)? else { return Ok(false) };
        // A batch that our disk has damaged says nothing about the source.
        let ours = self.unchecked.take().filter(|ours| first.base_offset < self.end && batches::first(ours, 0).is_ok());
        if let Some(at) = ours.and_then(|ours| first_difference(&ours, &records.slice(..first.size()))) {
            return Err(Stop::Differs(at));
        }
        if self.last_epoch.is_some_and(|epoch| epoch != first.leader_epoch) && first.last_offset() >= self.end {
            // The source has tested the epoch only up to the offset before our end.
            self.ask = Some(Ask::Batches(self.end, self.last_epoch));
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether the source may have removed a tombstone or a marker that we have not seen.
    #[mutation(IgnoreStaleGap => false)]
    fn is_stale(&self, now: Timestamp) -> bool {
        let noted = self.topic.adopted.as_ref().map_or(0, |adopted| adopted.level_at);
        let behind = now.saturating_sub(noted.max(self.progress.level_at).max(self.empty_at));
        self.topic.settings.compact && behind > self.topic.settings.delete_retention_ms
    }

    const fn look_up(&mut self, ask: Ask) {
        self.ask = Some(ask);
        self.is_confirmed = false;
    }

    /// Takes the partition's part of a ListOffsets response.
    pub(super) fn listed(&mut self, now: Instant, need: NextRequest, code: ErrorCode, offset: Offset) {
        match need.ask {
            _ if code != ErrorCode::None => self.refused(now, code),
            _ if offset < 0 => self.refused(now, ErrorCode::OffsetNotAvailable),
            // The source has deleted all that we have, so nothing is left to compare.
            Ask::Start if offset > self.end || (offset == self.end && self.can_compare()) => {
                self.unchecked = None;
                self.last_epoch = None;
                self.ask = Some(Ask::Batches(offset, None));
            }
            Ask::Start => {
                // Kafka also answers "out of range" if it does not know the epoch.
                self.last_epoch = None;
                self.look_up(Ask::End);
            }
            _ if offset < self.end => self.ends_below(now, need.leader_epoch, offset),
            _ => self.pause(now),
        }
    }

    const fn can_compare(&self) -> bool {
        self.unchecked.is_some() || self.last_epoch.is_some()
    }

    fn ends_below(&mut self, now: Instant, epoch: LeaderEpoch, end: Offset) {
        self.progress.source_end = Some(end);
        if self.held_in.is_some_and(|held_in| held_in <= epoch) {
            return self.stop_for_good(Stop::Truncated(end));
        }
        self.short_in = self.short_in.filter(|(known, _)| *known == epoch).or(Some((epoch, end)));
        self.stand(now, Stop::Truncated(end));
    }

    /// Takes the replica's answer to a copy of this attempt.
    pub(super) fn copied(&mut self, now: Instant, bytes: usize, code: ErrorCode) {
        self.uncommitted.remove(bytes);
        match code {
            // The copies behind a failed one fail too, and would hide its cause.
            _ if self.ask.is_none() => {}
            ErrorCode::None => self.succeeded(),
            code => self.failed(now, format!("the partition here takes no records: {code}")),
        }
    }

    /// Updates the progress. `heard_at` is the time of the last fetch that included the partition, if that is known.
    pub(super) fn measure(&mut self, now: Instant, heard_at: Option<Timestamp>) {
        let end = self.view.log.high_watermark();
        if let Some(heard_at) = heard_at.filter(|_| self.is_confirmed) {
            self.confirmed_at = Some(heard_at);
            self.progress.compare(end, heard_at);
        }
        self.progress.measure(now, end.max(self.start));
    }

    fn succeeded(&mut self) {
        self.failures = 0;
        self.error = None;
        self.standing_stop = None;
    }

    fn stop_for_good(&mut self, stop: Stop) {
        tracing::error!(topic = &*self.topic.name, partition = self.view.partition.partition, "a mirror stops: {stop}");
        self.final_stop = Some(stop);
        self.ask = None;
        self.unchecked = None;
        self.is_confirmed = false;
    }

    fn stand(&mut self, now: Instant, stop: Stop) {
        self.standing_stop =
            Some((stop, self.standing_stop.map_or_else(|| now.after(STALE_METADATA_GRACE), |(_, from)| from)));
        self.pause(now);
    }

    fn refused(&mut self, now: Instant, code: ErrorCode) {
        let error = match code {
            ErrorCode::TopicAuthorizationFailed => "the link's user lacks READ on the topic at the source".to_owned(),
            code => format!("the source answers {code}"),
        };
        self.lose_route(now, error);
    }

    pub(super) fn lose_route(&mut self, now: Instant, error: String) {
        self.route = None;
        self.failed(now, error);
    }

    fn failed(&mut self, now: Instant, error: String) {
        self.error = Some(error);
        self.pause(now);
    }

    /// Ends the attempt.
    pub(super) fn pause(&mut self, now: Instant) {
        self.not_before = now.after(BACKOFF.nth(self.failures));
        self.ask = None;
        self.unchecked = None;
        self.is_confirmed = false;
        self.failures = self.failures.saturating_add(1);
    }
}
