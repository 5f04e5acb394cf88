//! The follower role: the replica fetches from the leader, and reports its durable position.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

use crate::configuration::ConfigurationId;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::message::{Ack, FetchBody, FetchRequest, FetchResponse, Message};
use crate::position::Acknowledged;
use crate::state::{Log, State};
use crate::violation::{Invariant, InvariantViolation};

/// The state of a follower.
#[derive(Debug, Clone)]
pub(crate) struct Follower {
    /// The leader, which is reachable.
    leader: ReplicaKey,
    /// Whether a fetch is pending at the leader, or the follower waits for the host to trigger the next one.
    is_waiting: bool,
    /// The next fetch waits until the log is durable up to here. It does not if the leader or the host asks for it.
    awaited_flush: Option<Offset>,
    /// The number of the stream, or 0 if the next fetch begins a new one (rule R25).
    stream: u32,
    /// The greatest end of a response of that stream.
    streamed_to: Offset,
    /// Whether the last append was refused because the disk is full. The host then triggers the next fetch.
    is_full: bool,
    /// The last report to the leader: the durable prefix, and whether this replica is recovering.
    reported: Option<(Acknowledged, bool)>,
    /// If this replica may have lost acknowledged records: the offset up to which its log must be durable before it
    /// counts as recovered (rule R12).
    recover_to: Option<Offset>,
    /// Whether the leader won an unclean recovery (a unanimous election) in which this replica voted, and this replica
    /// has not restarted since (rule R13).
    is_elector: bool,
    /// The greatest high watermark that the leader has sent for records of this log.
    committed: Offset,
}

impl Follower {
    pub(crate) const fn new(leader: ReplicaKey) -> Self {
        Self {
            leader,
            is_waiting: false,
            awaited_flush: None,
            stream: 0,
            streamed_to: 0,
            is_full: false,
            reported: None,
            recover_to: None,
            is_elector: false,
            committed: 0,
        }
    }

    pub(crate) const fn leader(&self) -> ReplicaKey {
        self.leader
    }

    /// Forgets the pending fetch, so that the follower sends a new one. If its disk is full, the follower instead waits
    /// for the host to trigger the fetch.
    pub(crate) const fn fetch_lost(&mut self) {
        self.is_waiting = self.is_full;
        self.awaited_flush = None;
    }

    /// Fetches in a new stream, because the pending fetch or a response is lost.
    pub(crate) const fn begin_anew(&mut self) {
        self.is_waiting = false;
        self.awaited_flush = None;
        self.stream = 0;
        self.streamed_to = 0;
    }

    /// Makes the follower send a new fetch, at the host's request.
    pub(crate) const fn refetch(&mut self) {
        self.is_full = false;
        self.begin_anew();
    }

    /// Lets the next fetch wait for the flush up to `end`, unless it waits for an earlier one. In a stream the log may
    /// never be durable as a whole.
    pub(crate) fn await_flush(&mut self, end: Offset) {
        self.awaited_flush.get_or_insert(end);
    }

    /// Notes how far the leader has streamed, whether or not `response` is taken.
    pub(crate) fn note_stream(&mut self, response: &FetchResponse, state: &State) {
        if let FetchBody::Records { upto, .. } = response.body
            && response.stream != 0
            && self.is_own_stream(response, state)
        {
            self.streamed_to = self.streamed_to.max(upto);
        }
    }

    /// All later responses of a stream that has a gap show that gap too. Each would begin another stream.
    #[mutation(RestartForOldStream => true)]
    fn is_own_stream(&self, response: &FetchResponse, state: &State) -> bool {
        (response.stream, response.incarnation) == (self.stream, state.me().incarnation)
    }

    /// Whether a response of the stream was lost, dropped, or appended in part. The leader would not send it again.
    #[mutation(IgnoreGap => false)]
    fn has_gap(&self, state: &State) -> bool {
        state.log.end() < self.streamed_to
    }

    /// Builds the next fetch. A copy of a compacted log is checked with each fetch, so it accepts no stream.
    fn next_fetch(&mut self, state: &mut State) -> FetchRequest {
        let request = fetch_request(state);
        let is_copy = request.copying.is_some() || request.prefix.is_some() || request.compared > 0;
        if is_copy || state.is_witness() || state.settings().stream_window == 0 {
            self.stream = 0;
            self.streamed_to = 0;
        } else if self.stream == 0 {
            self.stream = state.next_stream();
        }
        FetchRequest { stream: self.stream, ..request }
    }

    pub(crate) const fn append_refused(&mut self) {
        self.is_waiting = true;
        self.is_full = true;
    }

    /// Called when a fetch response arrives; allows the next fetch.
    ///
    /// The exception is a replica that is being converted to or from a witness (a voter without records). The leader
    /// answers every fetch of such a replica at once, so fetching again would cause a busy loop. That replica instead
    /// waits until the leader repeats `BeginEpoch`.
    pub(crate) fn answered(&mut self, state: &State) {
        self.is_waiting = state.is_being_replaced();
    }

    /// Applies the high watermark and the log start offset of a response. Also notes the offset that this replica must
    /// reach if it is recovering lost records.
    pub(crate) fn apply_response(&mut self, response: &FetchResponse, log: &mut Log, out: &mut Vec<Effect>) {
        self.is_elector |= response.unanimous;
        self.recover_to = self.recover_to.or_else(|| recovery_target(response));
        self.committed = self.committed.max(response.high_watermark.min(log.end()));
        learn_offsets(response, log, out);
    }

    /// Checks the truncation to `to` that `response` orders (rule R27).
    ///
    /// Any new leader may lack committed records after a recovery that this follower has not seen, so only the high
    /// watermark of this leadership binds it. A leader that has deleted beyond this log cannot compare the logs, and
    /// may report a divergence to a witness in place of a reset.
    pub(crate) fn check_truncation(
        &self,
        to: Offset,
        response: &FetchResponse,
        log: &Log,
    ) -> Result<(), InvariantViolation> {
        if response.log_start > log.end() {
            return Ok(());
        }
        Invariant::LeaderKeepsCommit.require(self.committed.min(log.high_watermark()), to)
    }

    /// Sends the next fetch if none is pending. Otherwise acknowledges newly durable records in a separate message.
    pub(crate) fn fetch_or_acknowledge(&mut self, state: &mut State, out: &mut Vec<Effect>) {
        self.end_recovery(state, out);
        if state.is_busy() || !state.takes_part() {
            return;
        }
        let epoch = state.epoch();
        let acknowledged = state.acknowledged();
        let recovering = state.is_recovering();
        let report = Some((acknowledged, recovering));
        if self.has_gap(state) && !self.is_full {
            self.begin_anew();
        }
        self.awaited_flush.take_if(|end| acknowledged.offset >= state.log.end().min(*end));
        if !self.is_waiting && self.awaited_flush.is_none() && state.log.is_start_durable() {
            self.is_waiting = true;
            self.reported = report;
            let request = self.next_fetch(state);
            state.send(self.leader, Message::Fetch(request), out);
        } else if self.reported != report && !state.is_being_replaced() {
            self.reported = report;
            state.send(self.leader, Message::Ack(Ack { epoch, acknowledged, recovering }), out);
        }
    }

    /// Ends the recovery once the replica again durably holds all records that it may have lost.
    fn end_recovery(&self, state: &mut State, out: &mut Vec<Effect>) {
        if !state.is_recovering() || state.log.is_changing() {
            return;
        }
        let held = state.acknowledged();
        let has_caught_up = self.recover_to.is_some_and(|to| held.offset >= to);
        if has_caught_up || self.has_recovered_by_election(held, state.epoch()) {
            state.recovery.end();
            out.push(Effect::Recovered);
        }
    }

    /// Whether this replica voted in the unanimous election of `epoch` and durably holds that epoch's marker.
    ///
    /// Such an election is an unclean recovery: it accepts the loss of all records that the winner lacks. So this
    /// replica has nothing left to recover (rule R13).
    #[mutation(UnanimousRecoversNone => false)]
    fn has_recovered_by_election(&self, held: Acknowledged, epoch: LeaderEpoch) -> bool {
        self.is_elector && held.epoch == epoch
    }
}

/// Takes the tiered offset, the high watermark and the log start offset of a response that continues `log`.
pub(crate) fn learn_offsets(response: &FetchResponse, log: &mut Log, out: &mut Vec<Effect>) {
    log.learn_tiered(response);
    log.raise_high_watermark(response.high_watermark);
    if log.raise_start(response.log_start) {
        out.push(Effect::RaiseLogStart { start: log.start() });
    }
}

/// The offset that a recovering replica has to reach: the commit offset that the leader has sent since the replica
/// restarted.
///
/// The high watermark is not enough, since a new leader's high watermark may be below records that were already
/// acknowledged (rule R12).
#[mutation(RecoverToHighWatermark => Some(response.high_watermark))]
fn recovery_target(response: &FetchResponse) -> Option<Offset> {
    response.commit
}

/// Builds the next fetch request.
///
/// A replica that is being converted to or from a witness (a voter without records) omits its configuration id. If it
/// reported the id, the leader would assume that the conversion is already done. A removed replica whose log is
/// unchecked omits the id too, because the leader would not answer it otherwise.
pub(crate) fn fetch_request(state: &State) -> FetchRequest {
    let is_known = !state.is_being_replaced() && !state.awaits_log_check();
    let end = state.log.end();
    let compared = state.copying.own().compared;
    FetchRequest {
        configuration: if is_known { state.configuration().id } else { ConfigurationId::default() },
        epoch: state.epoch(),
        position: state.log.position(),
        nonce: state.log.epochs().latest_nonce(),
        acknowledged: state.acknowledged(),
        recovering: state.is_recovering(),
        ineligible: state.is_ineligible() || state.lacks_votes(),
        high_watermark: state.log.high_watermark(),
        log_start: state.log.start(),
        copying: state.copying.since(state.epoch(), end),
        compared: if compared > end { compared } else { 0 },
        prefix: state.copying.prefix(),
        keeps_tombstones: Some(state.copying.keeps_tombstones()),
        tiered: state.log.learned_tiered(state.epoch()),
        stream: 0,
    }
}
