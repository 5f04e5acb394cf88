//! The leader's side of replication: how a fetch is answered, and when (rules R5 to R7, R14).

use litemap::LiteMap;
use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, Tiered};

use super::Leader;
use super::compaction::can_replace_logs;
use super::progress::Progress;
use crate::compacted::Compacted;
use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{FetchBody, FetchRequest, FetchResponse, Message};
use crate::position::EpochStart;
use crate::quorum::nth_largest;
use crate::state::{Log, State};

impl Leader {
    /// The replicas that have fetched in this epoch.
    pub(crate) const fn progress(&self) -> &LiteMap<ReplicaKey, Progress> {
        &self.progress
    }

    /// Records the follower's progress, and holds the fetch until the leader has something new to send.
    pub(crate) fn on_fetch(&mut self, from: ReplicaInstance, request: FetchRequest, state: &State) {
        self.unanswered = 0;
        self.awaited.fetched(from.key, &request, state);
        let number = self.confirmation.fetched(from, &request, !self.progress.contains_key(&from.key));
        let progress = self.progress.entry(from.key).or_insert_with(|| Progress::new(from.incarnation, number));
        progress.set_in_twin_epoch(state.log.has_twin_of(&request));
        if self.newcomers.counts(from.key, request.configuration) {
            progress.acknowledge(request.epoch, request.acknowledged, request.recovering);
        }
        progress.fetched(request, number);
    }

    /// Drops what `replica` acknowledged before it restarted, and removes it from the in-sync set (rule R12).
    pub(crate) fn forget_earlier(&mut self, replica: ReplicaInstance) {
        let is_earlier = |progress: &Progress| progress.incarnation() < replica.incarnation;
        if self.progress.get(&replica.key).is_some_and(is_earlier) {
            self.progress.remove(&replica.key);
            self.in_sync.leave(replica.key);
        }
    }

    /// Answers the waiting fetches for which the leader has an update, and continues the streams.
    pub(super) fn serve(&mut self, state: &State, out: &mut Vec<Effect>) {
        for at in 0..self.progress.len() {
            if let Some((&key, _)) = self.progress.get_indexed(at) {
                self.serve_one(key, state, out);
            }
        }
    }

    pub(super) fn serve_one(&mut self, key: ReplicaKey, state: &State, out: &mut Vec<Effect>) {
        let Some((progress, request)) = self.progress.get(&key).and_then(|one| Some((one, one.request()?))) else {
            return;
        };
        let follower = ReplicaInstance { key, incarnation: progress.incarnation() };
        let response = match progress.waiting() {
            Some(request) => self.answer(follower, request, state),
            None => self.next_of_stream(follower, progress, state),
        };
        let Some(response) = response else { return };
        let stream = if self.is_streamed(key, request, &response, state) { request.stream } else { 0 };
        self.send_answer(key, FetchResponse { stream, ..response }, state, out);
    }

    fn send_answer(&mut self, to: ReplicaKey, response: FetchResponse, state: &State, out: &mut Vec<Effect>) {
        let upto = if let FetchBody::Records { upto, .. } = response.body { Some(upto) } else { None };
        let is_witness = state.configuration().is_witness(to);
        if is_witness {
            self.sent_to_witness = self.sent_to_witness.max(upto);
        }
        let is_tail = matches!(response.body, FetchBody::Tail { .. });
        let needs_host = is_tail || (!is_witness && upto > Some(response.position.offset));
        if let Some(progress) = self.progress.get_mut(&to) {
            progress.answered();
            if response.stream != 0 {
                let served_upto = if needs_host { upto } else { None };
                progress.streamed(response.position.offset, served_upto, self.in_sync.is_full(to));
            }
        }
        if needs_host {
            out.push(Effect::Serve { to, response });
        } else {
            state.send(to, Message::FetchResponse(response), out);
        }
    }

    /// The answer to a fetch; `None` while the leader has no update for the follower.
    pub(super) fn answer(
        &self,
        follower: ReplicaInstance,
        request: &FetchRequest,
        state: &State,
    ) -> Option<FetchResponse> {
        if !state.configuration().is_member(follower.key) {
            return state.has_newer_members(request).then(|| self.answer_outsider(follower, request, state));
        }
        let limit = self.limit_for(follower.key, state);
        let may_reset = limit >= Some(state.log.start());
        let body = if let Some(body) = correction(&state.log, request, may_reset && must_reset(&state.log, request)) {
            (may_reset || matches!(body, FetchBody::Diverging { .. })).then_some(body)?
        } else if let Some(tail) = state.tail_for(follower.key, request) {
            tail
        } else if self.must_copy_anew(follower.key, request, state) {
            // The follower keeps its own log start offset if that is higher. It may be the only reachable replica that
            // knows of a deletion.
            can_replace_logs(state).then(|| reset(&state.log, state.log.start().max(request.log_start)))?
        } else {
            self.records(follower, request, limit, state)?
        };
        Some(self.response(follower, request, body, state))
    }

    /// Sends a non-member the newer configuration, and no offsets. It may be a removed witness (a voter without
    /// records), which would store the offsets. If it were added again, it could then be ahead of the data replicas and
    /// refuse to vote for them.
    ///
    /// A data replica first drops the records that may differ, so that it sets committed ones aside before its log is
    /// removed (rule R23). A removed witness ignores such a body.
    fn answer_outsider(&self, follower: ReplicaInstance, request: &FetchRequest, state: &State) -> FetchResponse {
        let response = self.response(follower, request, FetchBody::NotLeader, state).with_members_alone();
        match correction(&state.log, request, state.log.has_deleted_after(request)) {
            Some(body) => FetchResponse { body, ..response },
            None => response,
        }
    }

    /// Builds the response body for the records up to `limit`, including the epochs that begin in that range. Returns
    /// `None` if there is nothing new to send, or if the requested records are already deleted.
    fn records(
        &self,
        follower: ReplicaInstance,
        request: &FetchRequest,
        limit: Option<Offset>,
        state: &State,
    ) -> Option<FetchBody> {
        let position = request.position;
        if state.log.start() > position.offset {
            return None;
        }
        let upto = limit.unwrap_or(position.offset).max(position.offset);
        let newest = newest_epoch_for(limit, state);
        let is_new = |epoch_marker: &EpochStart| {
            epoch_marker.epoch > position.epoch && epoch_marker.epoch <= newest && epoch_marker.start <= upto
        };
        let epochs = state.log.epochs();
        let epoch_markers = if position.epoch < newest { epochs.starts().filter(is_new).collect() } else { Vec::new() };
        let has_update =
            upto > position.offset || !epoch_markers.is_empty() || self.has_update(follower, request, state);
        has_update.then_some(FetchBody::Records { upto, epoch_markers, spans: Vec::new() })
    }

    /// Returns the offset up to which the log may be sent to replica `key`, or `None` if nothing may be sent yet.
    ///
    /// A data replica gets the whole log. A witness, which votes but stores only offsets, is sent an offset only when
    /// two conditions hold (rule R14).
    ///
    /// First, every in-sync replica, including the leader, must hold the offset durably, so that the witness can vote
    /// for any of them. Second, enough data voters must hold the offset to form a majority with the witness. Otherwise
    /// the witness could remember records that no data replica has any more.
    #[mutation(WitnessAtOnce => Some(state.log.end()))]
    fn limit_for(&self, key: ReplicaKey, state: &State) -> Option<Offset> {
        let configuration = state.configuration();
        if !configuration.is_witness(key) {
            return Some(state.log.end());
        }
        if self.awaits_partner.is_some() {
            return None;
        }
        let held = configuration.data_voters().filter_map(|voter| self.match_of(voter, state));
        let committable = nth_largest(held, configuration.majority() - 1);
        self.pauses.limit(self.held_by_in_sync(state).min(committable))
    }

    /// Whether a response without records and epochs would still change the follower's state.
    fn has_update(&self, follower: ReplicaInstance, request: &FetchRequest, state: &State) -> bool {
        let high_watermark = state.log.high_watermark().min(request.position.offset);
        let log_start = state.log.start().min(high_watermark);
        let held = request.acknowledged;
        let ends_recovery = request.recovering
            && (self.commit_for(follower.key, request, state).is_some_and(|commit| held.offset >= commit)
                || (self.was_elected_by(follower) && held.epoch == state.epoch()));
        (high_watermark > request.high_watermark && !self.news.is_held())
            || log_start > request.log_start
            || ends_recovery
            || request.keeps_tombstones.is_some_and(|keeps| keeps != state.copying.keeps_tombstones())
            || state.has_newer_members(request)
            || state.newer_tiered(follower.key, request).is_some()
    }

    pub(crate) fn response(
        &self,
        follower: ReplicaInstance,
        request: &FetchRequest,
        body: FetchBody,
        state: &State,
    ) -> FetchResponse {
        let commit = self.commit_for(follower.key, request, state);
        let unanimous = self.was_elected_by(follower);
        FetchResponse { commit, unanimous, ..state.response(Some(state.key()), follower, request, body) }
    }
}

impl State {
    /// Lets a data replica whose log matches this one skip the records that are in the store (rule B8).
    fn tail_for(&self, follower: ReplicaKey, request: &FetchRequest) -> Option<FetchBody> {
        let tail = self.log.tiers().tail_for(request.log_start, request.position.offset)?;
        let is_skipped = |epoch_marker: &EpochStart| {
            epoch_marker.epoch > request.position.epoch && epoch_marker.start <= tail.offset
        };
        let has_log = !self.configuration().is_witness(follower);
        has_log
            .then(|| FetchBody::Tail { tail, epoch_markers: self.log.epochs().starts().filter(is_skipped).collect() })
    }

    /// The tiered offset, if the follower needs it and knows another one.
    fn newer_tiered(&self, follower: ReplicaKey, request: &FetchRequest) -> Option<Tiered> {
        let announced = self.log.tiers().announced();
        if announced == request.tiered || self.configuration().is_witness(follower) {
            return None;
        }
        announced
    }

    /// Whether to send the configuration to the follower: its copy is outdated, and no further change is pending here.
    fn has_newer_members(&self, request: &FetchRequest) -> bool {
        request.configuration < self.configuration().id && !self.members.is_changing()
    }

    /// Builds a fetch response with the fields that are the same for every role.
    pub(crate) fn response(
        &self,
        leader: Option<ReplicaKey>,
        follower: ReplicaInstance,
        request: &FetchRequest,
        body: FetchBody,
    ) -> FetchResponse {
        let own = self.copying.own();
        let reads_compacted = request.position.offset < own.compared || matches!(body, FetchBody::Reset { .. });
        let has_log = !self.configuration().is_witness(follower.key);
        FetchResponse {
            epoch: self.epoch(),
            leader,
            position: request.position,
            incarnation: follower.incarnation,
            high_watermark: self.log.high_watermark(),
            log_start: self.log.start(),
            commit: None,
            unanimous: false,
            configuration: self.has_newer_members(request).then(|| self.configuration().clone()),
            compacted: if reads_compacted && has_log { own } else { Compacted::default() },
            keeps_tombstones: self.copying.keeps_tombstones(),
            tiered: self.newer_tiered(follower.key, request),
            stream: 0,
            body,
        }
    }
}

/// Whether the follower has to reset its log, because the leader has deleted records that it needs. This is checked
/// before divergence, since logs cannot be compared in the deleted range (rule R6).
#[mutation(DivergeBeforeReset => log.has_deleted_after(request) && log.divergence(request).is_none())]
fn must_reset(log: &Log, request: &FetchRequest) -> bool {
    log.has_deleted_after(request)
}

/// The truncation or reset that makes the follower's log a prefix of `log`; `None` if it needs neither.
fn correction(log: &Log, request: &FetchRequest, needs_reset: bool) -> Option<FetchBody> {
    if !needs_reset {
        let (epoch, end) = log.divergence(request)?;
        if can_truncate(request, end) {
            return Some(FetchBody::Diverging { epoch, end });
        }
    }
    Some(reset(log, log.reset_start(request)))
}

fn reset(log: &Log, start: Offset) -> FetchBody {
    FetchBody::Reset { start, below: log.epochs().newest_below(start) }
}

/// Whether the follower can truncate to `end` without going below its log start offset.
///
/// This can be false only after an operator has forced a configuration. The new leader may then lack records that the
/// follower has already committed and deleted (rule R15).
#[mutation(TruncateBelowStart => true)]
fn can_truncate(request: &FetchRequest, end: Offset) -> bool {
    end >= request.log_start
}

/// Returns the newest epoch whose epoch marker may be sent to a follower.
///
/// `limit` is the offset up to which the log may be sent to that follower. It is `None` for a witness (a voter without
/// records) until the data replicas have acknowledged the current epoch. The result is then 0: the witness gets no
/// epochs at all, not even earlier ones (rule R14).
#[mutation(WitnessEarlierEpochs => state.epoch() - LeaderEpoch::from(limit.is_none()))]
fn newest_epoch_for(limit: Option<Offset>, state: &State) -> LeaderEpoch {
    if limit.is_some() { state.epoch() } else { 0 }
}
