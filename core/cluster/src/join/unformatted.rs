//! The rules by which an unformatted broker (one that has no cluster yet) chooses a founder, founds a cluster or joins
//! one (membership J5 to J7).
//!
//! The rules are safe even with very old answers from other brokers, so they need no clock. [`super::Joiner`] decides
//! when to send the discovery requests that fetch those answers.

use std::collections::BTreeMap;

use millrace_metadata::PeerAddress;
use millrace_metadata::membership::Founder;
use millrace_mutation::mutation;
use millrace_types::{BrokerId, DirectoryId};

use super::message::{Answer, Answers, BoundAnswer, DiscoveryRequest, JoinDecision, Purpose, UnformattedAnswer};
use super::seeds::{FoundingSet, Seeds};
use super::wait::JoinBlocker;
use crate::directory::Contact;

/// The broker id that the founder of a cluster takes if `node.id` is not set.
const FIRST_ID: BrokerId = BrokerId(1);

/// The state and the settings with which an unformatted broker starts.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// The data directory, from `joining.json`.
    pub directory: DirectoryId,
    /// The directory id of the broker that this one has chosen ("named") as the cluster's founder, from `joining.json`.
    pub names: Option<DirectoryId>,
    /// The address at which other brokers reach this one.
    pub address: PeerAddress,
    /// `node.id`, if that is set.
    pub id: Option<BrokerId>,
    /// `cluster.join`. Seeds beyond [`super::MAX_SEEDS`] are ignored.
    pub seeds: Vec<PeerAddress>,
    /// A random cluster id, which is used if this broker founds the cluster.
    pub new_cluster_id: String,
}

/// The cluster and the broker id that a data directory gets when its broker founds or joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The cluster.
    pub cluster_id: String,
    /// The broker id.
    pub broker: BrokerId,
    /// See [`BoundAnswer::founder`].
    pub founder: DirectoryId,
    /// The brokers that have agreed to found the cluster together. Empty unless this broker is the founder.
    pub founders: Vec<Founder>,
    /// The members that the admitting broker knows. They need not be stored.
    pub contacts: Vec<Contact>,
}

/// The next step of an unformatted broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Wait(JoinBlocker),
    /// The broker has chosen this directory as the founder. The choice must be durable before its next answer or
    /// discovery request.
    Name(DirectoryId),
    Bind(Binding),
    /// The broker cannot join with its configuration.
    GiveUp(String),
}

/// The state of a broker that has no cluster yet: its options, and the latest answers of other brokers.
#[derive(Debug, Clone)]
pub(super) struct Unformatted {
    options: JoinOptions,
    seeds: Seeds,
    /// The address of a cluster member that has contacted this broker by itself, with the latest answers from there.
    inviter: Option<(PeerAddress, Option<Answers>)>,
}

impl Unformatted {
    pub(super) fn new(options: JoinOptions) -> Self {
        Self { seeds: Seeds::new(&options.seeds), options, inviter: None }
    }

    /// The addresses to send discovery requests to: the seeds, their seeds, and any member that has contacted this
    /// broker.
    pub(super) fn targets(&self) -> Vec<&PeerAddress> {
        let mut names = self.seeds.names();
        let inviter = self.inviter.as_ref().map(|(address, _)| address).filter(|address| !names.contains(address));
        names.extend(inviter);
        names
    }

    /// Whether a discovery request to the address `name` has been answered or has failed since this broker last chose a
    /// founder.
    pub(super) fn has_result(&self, name: &PeerAddress) -> bool {
        self.seeds.has_result(name) || matches!(&self.inviter, Some((address, Some(_))) if address == name)
    }

    /// Builds the discovery request to send.
    ///
    /// It asks for admission once a cluster member has answered, and this broker has durably chosen that cluster's
    /// founder as its own. Until then it only asks whether the receiver has a cluster.
    ///
    /// It also waits until the discovery request to each seed has been answered or has failed. Otherwise a broker with
    /// seeds of two clusters would join the faster one, instead of reporting the mistake.
    pub(super) fn discovery(&self) -> DiscoveryRequest {
        let cluster = self.cluster().ok().flatten().filter(|member| Some(member.founder) == self.options.names);
        let cluster = if self.seeds.have_all_results() { cluster } else { None };
        let join = |member: &BoundAnswer| Purpose::Join { cluster_id: member.cluster_id.clone(), id: self.options.id };
        let purpose = cluster.map_or(Purpose::Ask, join);
        DiscoveryRequest { directory: self.options.directory, address: self.options.address.clone(), purpose }
    }

    pub(super) fn note(&mut self, name: PeerAddress, answers: Answers) {
        if let Some((_, latest)) = self.inviter.as_mut().filter(|(address, _)| *address == name) {
            *latest = Some(answers.clone());
        }
        self.seeds.note(name, answers);
    }

    pub(super) fn answer(&mut self, discovery: &DiscoveryRequest) -> Answer {
        let has_inviter = matches!(&self.inviter, Some((_, None | Some(Ok(_)))));
        if matches!(discovery.purpose, Purpose::Greet { .. }) && !has_inviter && self.may_follow_a_caller() {
            self.inviter = Some((discovery.address.clone(), None));
        }
        Answer::Unformatted(self.stated())
    }

    /// Whether this broker may join the cluster of a member that sends a discovery request here. A wiped broker that is
    /// its own only seed may, because it has no other way to find its cluster.
    ///
    /// Any other broker without a cluster may not. It may have chosen a founder already, and that founder counts on it
    /// to join (membership J6).
    #[mutation(JoinUnnamed => true)]
    fn may_follow_a_caller(&self) -> bool {
        self.seeds.lead_only_to(self.options.directory)
    }

    fn stated(&self) -> UnformattedAnswer {
        let JoinOptions { directory, names, ref address, .. } = self.options;
        UnformattedAnswer { directory, address: address.clone(), names, seeds: self.seeds.stated() }
    }

    fn members(&self) -> impl Iterator<Item = (&PeerAddress, &BoundAnswer)> {
        let invited = self.inviter.iter().flat_map(|(address, answers)| {
            answers.iter().flatten().flatten().filter_map(move |answer| Some((address, answer.bound()?)))
        });
        self.seeds.bound().chain(invited)
    }

    /// Returns the answer of a member, if the seeds lead to a cluster.
    fn cluster(&self) -> Result<Option<&BoundAnswer>, JoinBlocker> {
        let clusters: BTreeMap<&str, &PeerAddress> =
            self.members().map(|(name, member)| (member.cluster_id.as_str(), name)).collect();
        if clusters.len() > 1 {
            return Err(JoinBlocker::Clusters(
                clusters.into_iter().map(|(id, name)| (name.clone(), id.to_owned())).collect(),
            ));
        }
        // A member that was started from a cluster file does not know the founder, and states the nil id.
        Ok(self.members().map(|(_, member)| member).max_by_key(|member| member.founder))
    }

    pub(super) fn decide(&mut self) -> Decision {
        let decision = match self.cluster() {
            Ok(Some(member)) if Some(member.founder) != self.options.names => Decision::Name(member.founder),
            Ok(Some(member)) => self.join(member.founder),
            Ok(None) => self.found().unwrap_or_else(Decision::Wait),
            Err(wait) => Decision::Wait(wait),
        };
        if let Decision::Name(founder) = decision {
            self.options.names = Some(founder);
            self.forget_answers();
        }
        decision
    }

    /// Drops all answers. A broker that has chosen itself as the founder must ask the others again: only answers given
    /// after that choice may justify founding a cluster (membership J6).
    #[mutation(KeepAnswers)]
    fn forget_answers(&mut self) {
        self.seeds.forget_answers();
        if let Some((_, answers)) = &mut self.inviter {
            *answers = None;
        }
    }

    fn join(&self, founder: DirectoryId) -> Decision {
        let mut wait = None;
        for (name, member) in self.members() {
            match &member.verdict {
                JoinDecision::Admitted(broker) => {
                    let cluster_id = member.cluster_id.clone();
                    let contacts = member.contacts.clone();
                    let binding = Binding { cluster_id, broker: *broker, founder, founders: Vec::new(), contacts };
                    return Decision::Bind(binding);
                }
                JoinDecision::Refused(why) => return Decision::GiveUp(format!("the member at {name} refuses: {why}")),
                JoinDecision::Removed | JoinDecision::Healed => {
                    return Decision::GiveUp(format!("the member at {name} has removed this broker"));
                }
                JoinDecision::Later(why) | JoinDecision::Duplicate(why) => {
                    wait = Some(JoinBlocker::Admission(name.clone(), why.clone()))
                }
                JoinDecision::Noted => {
                    wait = wait.or_else(|| Some(JoinBlocker::Admission(name.clone(), "no answer yet".into())))
                }
            }
        }
        Decision::Wait(wait.unwrap_or_else(|| JoinBlocker::Silent(Vec::new())))
    }

    fn found(&self) -> Result<Decision, JoinBlocker> {
        let me = self.stated();
        let set = self.seeds.founding_set(&me)?;
        let lowest = set.values().next().copied().unwrap_or(&me);
        if me.names != Some(lowest.directory) {
            return Ok(Decision::Name(lowest.directory));
        }
        if lowest.directory != me.directory {
            return Err(JoinBlocker::Founder(lowest.address.clone()));
        }
        if let Some(other) = first_dissenter(&set, me.directory) {
            return Err(JoinBlocker::Undecided(other.address.clone()));
        }
        let founder =
            |member: &&UnformattedAnswer| Founder { directory: member.directory, peer: member.address.clone() };
        Ok(Decision::Bind(Binding {
            cluster_id: self.options.new_cluster_id.clone(),
            broker: self.options.id.unwrap_or(FIRST_ID),
            founder: me.directory,
            founders: set.values().map(founder).collect(),
            contacts: Vec::new(),
        }))
    }
}

/// Returns a broker in `set` that has not chosen `founder` as its founder. A cluster is founded only when all brokers
/// in `set` have chosen the same founder (membership J7).
#[mutation(FoundUnnamed => None)]
fn first_dissenter<'a>(set: &FoundingSet<'a>, founder: DirectoryId) -> Option<&'a UnformattedAnswer> {
    set.values().copied().find(|member| member.names != Some(founder))
}
