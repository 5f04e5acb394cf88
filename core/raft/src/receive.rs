//! Checks the receiver, incarnation and epoch of every incoming message, then calls its handler (rules R12, R17, R20).

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, generation_of};

use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{BeginEpoch, Envelope, Fenced, FetchBody, FetchRequest, Message, Probe};
use crate::raft::Raft;
use crate::role::Role;
use crate::state::State;

impl Raft {
    pub(crate) fn receive(&mut self, now: Instant, envelope: Envelope, out: &mut Vec<Effect>) {
        let Some(Envelope { from, message, .. }) = self.state.addressed_to_me(envelope) else { return };
        if !self.observe_incarnation(from) || !self.state.takes_part() {
            return;
        }
        // A vote request does not advance the epoch here. `on_vote` does that, to persist epoch and vote in one write.
        let is_vote = matches!(&message, Message::Vote(request) if !request.pre);
        let epoch = message.epoch();
        if !is_vote && self.is_ended_by(epoch) {
            self.enter_later_epoch(epoch, out);
        }
        match message {
            Message::Vote(request) => self.on_vote(now, from, &request, out),
            Message::VoteResponse(response) => self.on_vote_response(now, from, response, out),
            Message::BeginEpoch(begin) => self.on_begin_epoch(from.key, begin, out),
            Message::EndEpoch(end) => self.on_end_epoch(now, from, &end, out),
            Message::Fenced(fenced) => self.on_fenced(fenced, out),
            Message::Fetch(request) => self.on_fetch(from, request, out),
            Message::FetchResponse(response) => self.on_fetch_response(from, response, out),
            Message::Ack(ack) => {
                if let Role::Leader(leader) = &mut self.role
                    && ack.epoch == self.state.epoch()
                {
                    leader.on_ack(ack.epoch, from, &ack);
                }
            }
            Message::Probe(probe) => self.on_probe(from.key, probe, out),
            // The hosts handle these messages themselves.
            Message::Repair(_) | Message::RepairResponse(_) | Message::Memory(_) => {}
        }
    }

    /// Whether seeing `epoch` ends this replica's current role. Any later epoch does, even for a leader (rule R17).
    #[mutation(IgnoreLaterEpoch => epoch > self.state.epoch() && self.role.as_leader().is_none())]
    pub(crate) fn is_ended_by(&self, epoch: LeaderEpoch) -> bool {
        epoch > self.state.epoch()
    }

    pub(crate) fn enter_later_epoch(&mut self, epoch: LeaderEpoch, out: &mut Vec<Effect>) {
        self.state.enter_epoch(epoch, None, out);
        self.become_unattached(None);
    }

    /// Acts as on a message of the `used` epoch. The last epoch of a generation and all later ones belong to a takeover
    /// or a forced configuration, so no leader passes them (rules B21, R15).
    pub(crate) fn pass_epoch(&mut self, used: LeaderEpoch, out: &mut Vec<Effect>) {
        let own = self.state.epoch();
        let epoch = used.max(own.saturating_add(1));
        let has_room = generation_of(epoch.saturating_add(2)) == generation_of(own);
        if used >= own && has_room && self.role.as_leader().is_some() && self.state.takes_part() {
            self.enter_later_epoch(epoch, out);
        }
    }

    fn on_begin_epoch(&mut self, from: ReplicaKey, begin: BeginEpoch, out: &mut Vec<Effect>) {
        if begin.epoch == self.state.epoch() {
            self.follow(from, out);
        } else {
            self.fence(from, out);
        }
    }

    /// Informs a leader that its epoch is over.
    #[mutation(IgnoreBegin)]
    fn fence(&self, leader: ReplicaKey, out: &mut Vec<Effect>) {
        let fenced = Fenced { epoch: self.state.epoch(), leader: self.leader() };
        self.state.send(leader, Message::Fenced(fenced), out);
    }

    fn on_probe(&mut self, from: ReplicaKey, probe: Probe, out: &mut Vec<Effect>) {
        match (probe.is_answer, probe.epoch == self.state.epoch(), &mut self.role) {
            (false, true, _) => self.state.send(from, Message::Probe(Probe { is_answer: true, ..probe }), out),
            (false, false, _) => self.fence(from, out),
            (true, true, Role::Leader(leader)) => leader.on_probe_answer(from, probe.number),
            (true, ..) => {}
        }
    }

    fn on_fenced(&mut self, fenced: Fenced, out: &mut Vec<Effect>) {
        if let Some(leader) = fenced.leader
            && fenced.epoch == self.state.epoch()
            && self.leader().is_none()
        {
            self.follow(leader, out);
        }
    }

    fn on_fetch(&mut self, from: ReplicaInstance, request: FetchRequest, out: &mut Vec<Effect>) {
        match &mut self.role {
            Role::Leader(leader) if request.epoch == self.state.epoch() => leader.on_fetch(from, request, &self.state),
            _ => self.refuse_fetch(from, &request, out),
        }
    }

    /// Answers a fetch with "not leader". Without an answer, the follower would still take this replica for its leader.
    /// It would wait for ever, and deny its vote to every candidate (rule R17).
    #[mutation(IgnoreFetch)]
    fn refuse_fetch(&self, from: ReplicaInstance, request: &FetchRequest, out: &mut Vec<Effect>) {
        let response = match &self.role {
            Role::Leader(leader) => leader.response(from, request, FetchBody::NotLeader, &self.state),
            _ => self.state.response(self.leader(), from, request, FetchBody::NotLeader),
        };
        self.state.send(from.key, Message::FetchResponse(response), out);
    }
}

impl State {
    /// Returns `None` if the message is for another replica, such as one on this broker's previous disk (rule R20).
    #[mutation(IgnoreDirectory => self.addressed_to_broker(envelope))]
    fn addressed_to_me(&self, envelope: Envelope) -> Option<Envelope> {
        (envelope.to == self.key()).then_some(envelope)
    }
}

impl Message {
    /// The leader epoch that the message carries.
    const fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Vote(request) => request.epoch,
            Self::VoteResponse(response) => response.epoch,
            Self::BeginEpoch(begin) => begin.epoch,
            Self::EndEpoch(end) => end.epoch,
            Self::Fenced(fenced) => fenced.epoch,
            Self::Fetch(request) => request.epoch,
            Self::FetchResponse(response) => response.epoch,
            Self::Ack(ack) => ack.epoch,
            Self::Probe(probe) => probe.epoch,
            Self::Repair(_) | Self::RepairResponse(_) | Self::Memory(_) => 0,
        }
    }
}
