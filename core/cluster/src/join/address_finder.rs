//! Finds the addresses of members with which a running broker has no session. It sends discovery requests, each on
//! a connection of its own (membership G7).
//!
//! Of two brokers, only the one with the lower id dials. So a broker that has moved must tell the others its new
//! address. A broker that was down must also ask for the addresses of members that its metadata log does not have yet.
//!
//! While it lacks a session with some member, the broker sends rounds of discovery requests. The pause between rounds
//! grows from 0.1 s to 2 s. Sender and receiver note each other's address, and the sender also learns those of third
//! brokers, so one common seed is enough.
//!
//! The search has these limits:
//!
//! - A broker listed in the cluster file can change its address only when the other brokers have a file with the new
//!   address, or no file, since the file overrides announced addresses.
//! - A broker that has joined, but restarts before it has fetched the metadata log, knows no address except its seeds.
//!   If they have all left the cluster, it needs new seeds.
//! - No broker sends discovery requests before an upgrade from 0.1.0 is finalized, since that release does not know
//!   them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_metadata::PeerAddress;
use millrace_metadata::membership::Feature;
use millrace_types::{BrokerId, Doubling, Instant};

use super::member::Member;
use super::message::{Answer, Answers, BoundAnswer, DiscoveryRequest, JoinDecision};
use crate::directory::{Contact, Directory};

/// The pauses between the rounds of discovery requests, while the same members are missing.
const PAUSES: Doubling = Doubling { first: Duration::from_millis(100), longest: Duration::from_secs(2) };

/// How long a refusal must last before it is reported. A member refuses a broker that has just moved until it notices
/// that the old process is gone.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How often a refusal from one address is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The result of [`AddressFinder::answered`]: the changes that the host must act on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiscoveryOutcome {
    /// Whether the contacts have changed, so that the sessions need `SessionsEvent::BrokersChanged`.
    pub has_changes: bool,
    /// Whether this broker was removed from the cluster, and must stop.
    pub is_removed: bool,
    /// Whether a member has a session with another process that has this broker's id.
    pub is_duplicate: bool,
    /// Whether a later generation of the metadata log has given this broker's id to another directory. The broker gets
    /// no session to learn of that generation, so it must stop (M18).
    pub is_replaced: bool,
    /// A refusal that the operator should know of.
    pub refusal: Option<String>,
}

/// Decides when and where a running broker sends discovery requests, and notes the contacts in the answers.
#[derive(Debug)]
pub struct AddressFinder {
    me: Member,
    seeds: Vec<PeerAddress>,
    /// The members without a session at the last round.
    missing: BTreeSet<BrokerId>,
    pause: Duration,
    next_round: Instant,
    rounds: usize,
    pending: BTreeSet<PeerAddress>,
    /// The addresses that refuse this broker, each with the time at which its refusal is next reported to the operator.
    refusing: BTreeMap<PeerAddress, Instant>,
}

impl AddressFinder {
    /// Creates the state for a broker with these seeds.
    #[must_use]
    pub const fn new(me: Member, seeds: Vec<PeerAddress>) -> Self {
        Self {
            me,
            seeds,
            missing: BTreeSet::new(),
            pause: PAUSES.first,
            next_round: Instant::ZERO,
            rounds: 0,
            pending: BTreeSet::new(),
            refusing: BTreeMap::new(),
        }
    }

    /// The discovery request to send.
    #[must_use]
    pub fn discovery(&self) -> DiscoveryRequest {
        self.me.greeting()
    }

    /// Returns the addresses to ask now. The host calls this about ten times a second, and reports the end of each
    /// discovery request to [`Self::answered`].
    pub fn due(&mut self, now: Instant, directory: &Directory) -> Vec<PeerAddress> {
        let image = directory.image();
        let is_empty = image.cluster_id().is_empty();
        // Send no discovery requests until the upgrade is finalized. Until then, other brokers may run the first
        // release, which does not understand discovery requests (membership U2).
        if !is_empty && !image.membership().supports(Feature::DynamicMembership) {
            return Vec::new();
        }
        let others = directory.contacts().all().into_iter().filter(|other| other.broker != self.me.contact.broker);
        let (reachable, missing): (Vec<Contact>, Vec<Contact>) =
            others.partition(|other| directory.is_reachable(other.broker));
        let brokers: BTreeSet<BrokerId> = missing.iter().map(|other| other.broker).collect();
        if !brokers.is_subset(&self.missing) {
            self.pause = PAUSES.first;
            self.next_round = now;
        }
        self.missing = brokers;
        if now < self.next_round || (missing.is_empty() && !is_empty) {
            return Vec::new();
        }
        self.next_round = now.after(self.pause);
        self.pause = PAUSES.after(self.pause);
        self.rounds += 1;
        // A reachable member may know the new address of a missing one. Ask only one reachable member per round, to
        // limit the number of discovery requests.
        let third = reachable.get(self.rounds % reachable.len().max(1));
        let addresses = missing.iter().chain(third).map(|other| &other.address).chain(&self.seeds);
        let addresses: BTreeSet<&PeerAddress> = addresses.collect();
        self.refusing.retain(|address, _| addresses.contains(address));
        addresses.into_iter().filter(|address| self.pending.insert((*address).clone())).cloned().collect()
    }

    /// Handles the `answers` to a discovery request that was sent to `to`, or its failure.
    pub fn answered(
        &mut self,
        now: Instant,
        directory: &Directory,
        to: &PeerAddress,
        answers: &Answers,
    ) -> DiscoveryOutcome {
        self.pending.remove(to);
        let mut greeted = DiscoveryOutcome::default();
        for member in answers.iter().flatten().filter_map(Answer::bound) {
            match &member.verdict {
                _ if member.cluster_id != self.me.cluster_id => {
                    let other = &member.cluster_id;
                    let own = &self.me.cluster_id;
                    greeted.refusal = Some(format!("it belongs to cluster {other}, and this broker to {own}"));
                }
                JoinDecision::Removed | JoinDecision::Healed => greeted.is_removed = true,
                JoinDecision::Duplicate(why) => {
                    let image = directory.image();
                    greeted.is_replaced |= image.epoch() > 0 && image.generation() < member.replaced_in;
                    greeted.is_duplicate = true;
                    greeted.refusal = Some(why.clone());
                }
                JoinDecision::Later(why) | JoinDecision::Refused(why) => greeted.refusal = Some(why.clone()),
                JoinDecision::Noted | JoinDecision::Admitted(_) => {
                    greeted.has_changes |= self.note_contacts(directory, member)
                }
            }
        }
        if greeted.refusal.is_none() {
            self.refusing.remove(to);
            return greeted;
        }
        let report_at = self.refusing.entry(to.clone()).or_insert_with(|| now.after(TIMEOUT));
        if now < *report_at {
            greeted.refusal = None;
        } else {
            *report_at = now.after(REPORT_INTERVAL);
        }
        greeted
    }

    fn note_contacts(&self, directory: &Directory, member: &BoundAnswer) -> bool {
        let image = directory.image();
        let mut has_changes = false;
        for contact in member.contacts.iter().filter(|contact| !image.membership().has_removed(contact.directory)) {
            has_changes |= if contact.directory == member.directory {
                self.me.meet(directory, contact.clone()).unwrap_or(false)
            } else {
                let is_missing = contact.broker != self.me.contact.broker && !directory.is_reachable(contact.broker);
                is_missing && directory.contacts().hear_of(contact.clone())
            };
        }
        has_changes
    }
}
