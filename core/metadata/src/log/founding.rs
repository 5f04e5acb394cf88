//! Founding a cluster, and registering this broker in it (M8, M13).

use std::time::Duration;

use crate::apply::apply;
use crate::ballot::Value;
use crate::broker::Broker;
use crate::command::Command;
use crate::entry::{Change, Entry};
use crate::identity::Acceptor;
use crate::membership::{Feature, MembershipChange};
use crate::outcome::CommandResult;
use crate::plan::add_switches;

use super::acceptor::founding_quorum;
use super::core::Log;
use super::event::HaltReason;
use super::request::{Origin, Request};

/// Staggers the brokers' attempts to found the cluster, so that the first one can usually finish undisturbed.
const FOUNDER_DELAY: Duration = Duration::from_millis(50);

impl Log {
    /// Starts founding the cluster (deciding its first entry) if this broker is one of the initial acceptors, and all
    /// brokers that must agree report empty logs. Returns whether founding has started.
    pub(super) fn found_cluster(&mut self) -> bool {
        if self.now < self.register_at {
            return false;
        }
        let founders = self.members.must_agree_to_found();
        let voters = self.members.acceptors();
        let Some(rank) = voters.iter().position(|broker| *broker == self.me.broker) else { return false };
        let is_empty = |broker: &millrace_types::BrokerId| {
            *broker == self.me.broker || self.sessions.get(*broker).is_some_and(|session| session.applied == Some(0))
        };
        let empty = founders.iter().filter(|broker| is_empty(broker)).count();
        if empty < founding_quorum(founders.len()) {
            self.found_at = None;
            return false;
        }
        if voters.len() == 1 {
            self.found_alone();
            return true;
        }
        let delay = FOUNDER_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
        let begin = self.now.after(delay);
        let at = *self.found_at.get_or_insert(begin);
        if self.now < at {
            return false;
        }
        self.start_round();
        true
    }

    /// Founds a cluster whose only acceptor is this broker. A single entry holds `Genesis` and the broker's
    /// registration.
    fn found_alone(&mut self) {
        let level = self.registration.feature_level;
        let genesis = Change::Genesis { cluster_id: self.cluster_id.clone(), acceptors: Vec::new(), level };
        // A new cluster never needs a downgrade, so the founding broker sets the feature level at once. The exception
        // is a cluster file that lists other brokers, because they may run an older release. In that case
        // `maintenance.rs` sets the level after they have registered.
        let is_final = self.registration.supports(Feature::DynamicMembership) && self.members.is_alone();
        let level = is_final.then_some(MembershipChange::SetFeature(level));
        let founders = self.members.founders().map(|founders| MembershipChange::Found(founders.to_vec()));
        let membership = level.into_iter().chain(founders).map(Change::Membership);
        let registration = Change::RegisterBroker(self.registration.clone());
        let mut entry = Entry::new([genesis, registration].into_iter().chain(membership).collect());
        add_switches(&self.head, &mut entry);
        self.registering = true;
        let request = Request {
            origin: Origin::Registration,
            commands: vec![Command::RegisterBroker(self.registration.clone())],
            deadline: millrace_types::Instant::NEVER,
        };
        self.decide_alone(vec![(request, vec![CommandResult::Registered], 1)], vec![entry]);
    }

    /// Encodes the cluster's first entry, with `acceptors` as the initial acceptors. Returns `None` and halts the log
    /// if encoding fails.
    pub(super) fn genesis(&mut self, acceptors: Vec<Acceptor>) -> Option<Value> {
        let level = self.registration.feature_level;
        let genesis = Change::Genesis { cluster_id: self.cluster_id.clone(), acceptors, level };
        self.encode(vec![genesis]).1
    }

    /// Whether the durable image contains the registration of this process. Its policy does not count, since a broker
    /// of an older release drops that from the commands that it commits for others.
    pub(super) fn is_registered(&self) -> bool {
        let own = &self.registration;
        self.durable
            .broker(own.id)
            .is_some_and(|known| known == own || Broker { policy: own.policy.clone(), ..known.clone() } == *own)
    }

    /// Queues the registration of this process in front of all commands, unless the registration is already complete or
    /// pending.
    pub(super) fn register(&mut self) {
        if self.is_registered() || self.registering || self.now < self.register_at {
            return;
        }
        self.registering = true;
        self.register_at = millrace_types::Instant::ZERO;
        let deadline = self.now.after(self.pace.commit_timeout(&self.settings));
        let commands = vec![Command::RegisterBroker(self.registration.clone())];
        self.queue.push_front(Request { origin: Origin::Registration, commands, deadline });
    }

    /// Decides `entries` by writing them to the journal. This broker is the only acceptor, so no Paxos round is needed.
    ///
    /// Each of `requests` comes with its results, and with the number of `entries` that must be durable before it is
    /// answered.
    pub(super) fn decide_alone(&mut self, requests: Vec<(Request, Vec<CommandResult>, usize)>, entries: Vec<Entry>) {
        let before = self.head.epoch();
        for entry in entries {
            let mut after = self.head.clone();
            let encoded = entry.encode().map_err(|error| error.to_string());
            let applied = apply(&mut after, &entry).map_err(|error| error.to_string());
            match (encoded, applied) {
                (Ok(encoded), Ok(())) => self.advance_head(encoded.into(), entry, after),
                (Err(reason), _) | (_, Err(reason)) => {
                    self.halt(HaltReason::Entry { epoch: self.head.epoch() + 1, reason });
                    return;
                }
            }
        }
        for (request, results, entries) in requests {
            self.answer_when_durable(vec![(request, results)], before + entries as u64);
        }
    }
}
