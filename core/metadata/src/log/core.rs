//! The state of one broker's metadata log, and the dispatch of its events.
//!
//! On each broker, one state machine, the metadata core, is Paxos's acceptor, proposer and learner. It works on the
//! *head*, the state after the last chosen entry, which may not be flushed yet.
//!
//! - The core runs one journal write at a time. If a write finds the disk full, the core drops the unflushed entries,
//!   and the head returns to the durable state.
//! - An entry contains the next slot's owner (M5), the acceptors and the proposal's number, so snapshots and the hash
//!   chain include them. A broker recognizes its own entry by the proposal and not by the content, since two brokers
//!   can propose the same change.
//! - A command with an unknown outcome gets REQUEST_TIMED_OUT and the broker does not repeat it. The log stores no
//!   results of commands, so it could not detect that the first attempt had taken effect.
//! - A single broker writes one entry for each command, and many in one flush. It needs no barrier (M9). It also stores
//!   no promise or acceptance (M3), which would cost a second flush. In a cluster of two brokers, the only acceptor
//!   writes its own entries in the same way. Such an entry names no proposer, so the next slot has no owner (M5).

use std::collections::VecDeque;

use millrace_types::{BrokerId, Instant, Random};

use crate::ballot::AcceptorState;
use crate::broker::Broker;
use crate::command::Command;
use crate::identity::Proposer;
use crate::image::Image;
use crate::record::Restored;
use crate::topic_ids::TopicIds;

use super::event::{Effect, Event, HaltReason};
use super::maintenance_state::{CatchUp, Maintenance};
use super::members::Members;
use super::message::Message;
use super::pace::Pace;
use super::request::{Batch, Origin, PendingAnswer, Request, storage_failed, timed_out};
use super::round::{Round, Stage};
use super::sessions::Sessions;
use super::settings::Settings;
use super::survey::Survey;
use super::tail::Tail;
use super::writes::Journal;

/// Arguments of [`Log::new`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The cluster id to use if this broker founds a new cluster.
    pub cluster_id: String,
    /// This broker's registration data.
    pub broker: Broker,
    /// The brokers of the cluster.
    pub members: Members,
    /// Timeouts and limits.
    pub settings: Settings,
    /// 128 random bits, drawn at each start. Topic ids and random delays are derived from them.
    pub seed: u128,
}

/// One broker's copy of the metadata log: acceptor, proposer and learner.
#[derive(Debug)]
pub struct Log {
    pub(super) me: Proposer,
    pub(super) cluster_id: String,
    pub(super) registration: Broker,
    pub(super) members: Members,
    pub(super) settings: Settings,
    pub(super) random: Random,
    pub(super) ids: TopicIds,
    /// The image after the last chosen entry. If this broker is the only acceptor, the image also includes entries that
    /// are still being written.
    pub(super) head: Image,
    /// The image after the last durable entry. The rest of the broker reads only this image.
    pub(super) durable: Image,
    pub(super) tail: Tail,
    /// This acceptor's Paxos state (promised ballot, accepted entry) for the first slot that it has not seen decided.
    pub(super) cell: Option<AcceptorState>,
    pub(super) journal: Journal,
    pub(super) pace: Pace,
    pub(super) sessions: Sessions,
    pub(super) queue: VecDeque<Request>,
    pub(super) batch: Option<Batch>,
    pub(super) round: Round,
    /// The last slot in which this process has used a ballot, and the highest ballot number that it has used there.
    pub(super) last_ballot: Option<(u64, u64)>,
    pub(super) pending_answers: VecDeque<PendingAnswer>,
    pub(super) catch_up: CatchUp,
    pub(super) maintenance: Maintenance,
    pub(super) survey: Option<Survey>,
    /// The time since which this broker has been unable to reach a majority of the acceptors; `None` while it can.
    pub(super) minority_since: Option<Instant>,
    /// The last sequence number that this process gave to a proposal, a barrier query or a forwarded request.
    pub(super) number: u64,
    /// Whether this process has submitted its registration and still waits for the result.
    pub(super) registering: bool,
    /// The earliest time at which this broker may try to register again.
    pub(super) register_at: Instant,
    /// Whether the host has asked this process not to register yet.
    pub(super) is_held: bool,
    /// The brokers with which this data directory has had a session, by its write-ahead log.
    pub(super) met: Vec<BrokerId>,
    /// When this broker begins to found the cluster.
    pub(super) found_at: Option<Instant>,
    /// When this broker next reports its applied epoch to the other brokers.
    pub(super) status_at: Instant,
    /// Fetching of missing entries is paused until this time, because the disk was full.
    pub(super) full_until: Instant,
    pub(super) halted: Option<HaltReason>,
    pub(super) started: Option<Instant>,
    /// Messages between this broker's proposer and its acceptor.
    loopback: VecDeque<Message>,
    pub(super) out: Vec<Effect>,
    pub(super) now: Instant,
}

impl Log {
    /// Creates the log from the state restored from its journal.
    #[must_use]
    pub fn new(options: LogOptions, restored: Restored) -> Self {
        let LogOptions { cluster_id, broker, members, settings, seed } = options;
        let Restored { image, tail: entries, cell, unsnapshotted } = restored;
        let me = Proposer { broker: broker.id, directory: broker.directory, incarnation: broker.incarnation };
        let mut tail = Tail::starting_after(image.epoch().saturating_sub(entries.len() as u64));
        for (value, hash) in entries {
            tail.push(value, hash, &settings);
        }
        let [high, low] = [seed >> 64, seed].map(|half| u64::try_from(half & u128::from(u64::MAX)).unwrap_or(0));
        Self {
            me,
            cluster_id,
            registration: broker,
            members,
            settings,
            random: Random::new(high ^ low),
            ids: TopicIds::new(seed),
            head: image.clone(),
            durable: image,
            tail,
            journal: Journal::new(cell.clone(), unsnapshotted),
            cell,
            pace: Pace::default(),
            sessions: Sessions::default(),
            queue: VecDeque::new(),
            batch: None,
            round: Round::default(),
            last_ballot: None,
            pending_answers: VecDeque::new(),
            catch_up: CatchUp::default(),
            maintenance: Maintenance::default(),
            survey: None,
            minority_since: None,
            number: 0,
            registering: false,
            register_at: Instant::ZERO,
            is_held: false,
            met: Vec::new(),
            found_at: None,
            status_at: Instant::NEVER,
            full_until: Instant::ZERO,
            halted: None,
            started: None,
            loopback: VecDeque::new(),
            out: Vec::new(),
            now: Instant::ZERO,
        }
    }

    /// The image after the last durable entry.
    #[must_use]
    pub const fn image(&self) -> &Image {
        &self.durable
    }

    /// Why the log has stopped, if it has.
    #[must_use]
    pub const fn halted(&self) -> Option<&HaltReason> {
        self.halted.as_ref()
    }

    /// Whether the durable image contains the registration of this process.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.is_registered()
    }

    /// Whether the durable image lists this broker with its current data directory, even if the registration dates from
    /// before the last restart.
    #[must_use]
    pub fn is_registered_directory(&self) -> bool {
        self.durable.broker(self.me.broker).is_some_and(|broker| broker.directory == self.me.directory)
    }

    /// Number of queued requests, at most [`Settings::max_queued`].
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Names the brokers with a degraded disk or link.
    pub fn set_degraded(&mut self, brokers: Vec<BrokerId>) {
        self.maintenance.degraded = brokers;
    }

    /// Returns the highest epoch that this broker and all reachable brokers are known to have applied durably. Brokers
    /// that are still fetching the log do not count, nor do the degraded ones.
    #[must_use]
    pub fn applied_everywhere(&self) -> u64 {
        let own = self.durable.epoch();
        self.sessions.least_applied(&self.maintenance.degraded).map_or(own, |least| least.min(own))
    }

    /// Whether `broker` is a reachable peer that is not known to have applied `epoch`, even a degraded one.
    #[must_use]
    pub fn peer_lacks(&self, broker: BrokerId, epoch: u64) -> bool {
        self.sessions.lacks(broker, epoch)
    }

    /// Handles one event. The host must carry out the effects in the order in which they are added to `out`.
    pub fn step(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        self.now = now;
        std::mem::swap(&mut self.out, out);
        if let Some(event) = self.intercept(event) {
            self.handle(event);
        }
        self.make_progress();
        self.advance_survey();
        std::mem::swap(&mut self.out, out);
    }

    fn handle(&mut self, event: Event) {
        if self.halted.is_some() {
            if let Event::Commit { ticket, .. } = event {
                self.answer_failure(Origin::Local(ticket), &storage_failed());
            }
            return;
        }
        match event {
            Event::Start => {
                self.started = Some(self.now);
                if !self.members.is_alone() || self.is_restored() {
                    self.status_at = self.now.after(self.settings.status);
                }
            }
            Event::Commit { ticket, command } => self.commit(ticket, command),
            Event::Receive { from, message } => {
                if self.sessions.has(from) {
                    self.receive(from, message);
                }
            }
            Event::Persisted { token } => self.on_persisted(token),
            Event::Refused { token } => self.on_refused(token),
            Event::Poisoned => self.halt(HaltReason::Poisoned),
            Event::SessionUp(peer) => self.session_up(peer),
            Event::SessionDown(broker) => self.session_down(broker),
            Event::Timer => self.on_timer(),
        }
    }

    fn commit(&mut self, ticket: u64, command: Command) {
        if self.queue.len() >= self.settings.max_queued {
            self.answer_failure(Origin::Local(ticket), &timed_out());
            return;
        }
        if self.minority_since.is_some_and(|since| since.after(self.settings.commit_timeout) <= self.now) {
            self.answer_failure(Origin::Local(ticket), &self.without_majority("The change was not made."));
            return;
        }
        let deadline = self.now.after(self.pace.commit_timeout(&self.settings));
        self.queue.push_back(Request { origin: Origin::Local(ticket), commands: vec![command], deadline });
    }

    fn receive(&mut self, from: Proposer, message: Message) {
        match message {
            Message::Prepare { slot, ballot } => self.on_prepare(from, slot, ballot),
            Message::Promise { slot, ballot, accepted } => self.on_promise(from, slot, ballot, accepted),
            Message::Nack { slot, ballot, promised } => self.on_nack(from, slot, ballot, promised),
            Message::Accept { slot, ballot, value } => self.on_accept(from, slot, ballot, value),
            Message::Accepted { slot, ballot } => self.on_accepted(from, slot, ballot),
            Message::Chosen { first, values, hash } => self.on_chosen(from, first, values, hash),
            Message::Behind { applied, .. } => self.on_acceptor_behind(from, applied),
            // This broker asked the sender to vote, but the sender does not consider itself an acceptor. So one of the
            // two lacks entries. No action is needed: that broker catches up after the next `Status` message.
            Message::NotAcceptor { .. } => {}
            Message::Status { applied, hash } => self.on_status(from, applied, hash),
            Message::Query { id, slot } => self.on_query(from, id, slot),
            Message::Head { id, applied, undecided } => self.on_head(from, id, applied, undecided),
            Message::Fetch { after, snapshot } => self.on_fetch(from, after, snapshot),
            Message::Snapshot { epoch, total, offset, bytes } => {
                self.on_snapshot_part(from, epoch, total, offset, &bytes);
            }
            Message::Forward { id, slot, number, commands } => self.on_forward(from, id, slot, number, commands),
            Message::Forwarded { id, outcome } => self.on_forwarded(from, id, outcome),
            // `intercept` handles these, since a split log needs them too.
            Message::Survey { .. } | Message::Surveyed { .. } => {}
        }
    }

    /// Runs after each event: delivers the messages that this broker has sent to itself, then starts any proposal,
    /// catch-up fetch or journal write that has become possible.
    fn make_progress(&mut self) {
        loop {
            while let Some(message) = self.loopback.pop_front() {
                if self.halted.is_none() {
                    self.receive(self.me, message);
                }
            }
            if self.halted.is_some() || self.started.is_none() || !self.start_next() && self.loopback.is_empty() {
                break;
            }
        }
        if self.halted.is_none() && self.started.is_some() {
            self.note_majority();
            self.return_forwarded();
            self.catch_up();
            self.start_write();
        }
    }

    /// If the proposer is idle, starts founding the cluster, registering this broker, or committing a batch of
    /// commands. Returns whether it started anything.
    fn start_next(&mut self) -> bool {
        if self.is_writing_entries() || self.learn_own_cell() {
            return false;
        }
        if !matches!(self.round.stage, Stage::Idle) || self.may_not_decide() {
            return false;
        }
        if self.head.epoch() == 0 {
            return self.sessions.ahead_of(0).is_none() && self.found_cluster();
        }
        if self.waits_as_restored() {
            return false;
        }
        self.register();
        self.keep_up();
        let may_commit = self.is_registered() || self.registering;
        let behind = self.catch_up.is_in_progress() || self.sessions.ahead_of(self.head.epoch()).is_some();
        if !may_commit || behind || self.batch.is_some() || self.queue.is_empty() {
            return false;
        }
        self.begin_batch()
    }

    pub(super) fn session_up(&mut self, peer: Proposer) {
        self.expect_no_answer(peer.broker);
        self.sessions.up(peer, self.durable.epoch());
        self.status_at = self.status_at.min(self.now.after(self.settings.status));
        let applied = self.durable.epoch();
        let hash = self.durable.hash();
        self.send(peer.broker, Message::Status { applied, hash });
        if self.voters().contains(&peer.broker) {
            // The time of an outage says nothing about the duration of a round.
            self.round.began = self.round.began.map(|_| self.now);
            self.ask(peer.broker);
        }
    }

    fn session_down(&mut self, broker: BrokerId) {
        self.expect_no_answer(broker);
        self.sessions.down(broker);
    }

    /// Stops waiting for answers from `broker`, whose session has ended.
    fn expect_no_answer(&mut self, broker: BrokerId) {
        if matches!(&self.round.stage, Stage::Forwarded { to, .. } if to.broker == broker) {
            self.on_forward_lost();
        }
        if self.catch_up.asked.is_some_and(|(peer, _)| peer == broker) {
            self.catch_up.asked = None;
        }
    }

    /// Sends a message to broker `to`, which may be this broker. The message is dropped if `to` is unreachable.
    pub(super) fn send(&mut self, to: BrokerId, message: Message) {
        if to == self.me.broker {
            self.loopback.push_back(message);
        } else if self.sessions.get(to).is_some() {
            self.out.push(Effect::Send { to, message });
        }
    }

    /// Halts the metadata log until the process restarts, or a new generation ends a split. Waiting commands fail, since
    /// their results are unknown.
    pub(super) fn halt(&mut self, reason: HaltReason) {
        if self.halted.is_some() {
            return;
        }
        self.halted = Some(reason.clone());
        self.out.push(Effect::Halted(reason));
        self.fail_pending_answers(&storage_failed());
        self.requeue();
        for request in std::mem::take(&mut self.queue) {
            self.answer_failure(request.origin, &storage_failed());
        }
        self.loopback.clear();
    }
}
