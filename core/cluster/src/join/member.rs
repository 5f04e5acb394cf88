//! How a running broker answers a discovery request, which comes from a broker that has no session with it (membership
//! J3, G7).

use millrace_metadata::membership::{Applicant, MembershipCommand, MembershipResult};
use millrace_metadata::{Command, CommandResult};
use millrace_mutation::mutation;
use millrace_types::{DirectoryId, ErrorCode};

use super::message::{Answer, BoundAnswer, DiscoveryRequest, JoinDecision, MAX_CONTACTS, Purpose};
use crate::directory::{Contact, Directory};

/// A broker that belongs to a cluster, as it presents itself in discovery requests and answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The cluster.
    pub cluster_id: String,
    /// See [`BoundAnswer::founder`].
    pub founder: DirectoryId,
    /// This process and its peer address.
    pub contact: Contact,
}

/// The action that the host must take to answer a discovery request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Send this answer.
    Answer {
        /// The answer.
        answer: Answer,
        /// Whether the contacts have changed, so that the sessions need `SessionsEvent::BrokersChanged`.
        has_changes: bool,
    },
    /// Submit this command to the metadata core, and pass its result to [`Member::admitted`].
    Submit(Box<Command>),
}

impl Member {
    /// Builds the discovery request by which this broker tells other members its address.
    #[must_use]
    pub fn greeting(&self) -> DiscoveryRequest {
        let Contact { broker, directory, incarnation, ref address } = self.contact;
        let purpose = Purpose::Greet { cluster_id: self.cluster_id.clone(), broker, incarnation };
        DiscoveryRequest { directory, address: address.clone(), purpose }
    }

    /// Answers a discovery request. If it is a greeting from another member, also stores that member's address.
    #[must_use]
    pub fn answer(&self, directory: &Directory, discovery: &DiscoveryRequest) -> Reply {
        let plain = |verdict| Reply::Answer { answer: Answer::Bound(self.stated(verdict)), has_changes: false };
        match &discovery.purpose {
            Purpose::Ask if directory.image().may_return(discovery.directory) => plain(JoinDecision::Healed),
            Purpose::Ask => plain(JoinDecision::Noted),
            Purpose::Join { cluster_id, .. } | Purpose::Greet { cluster_id, .. } if *cluster_id != self.cluster_id => {
                plain(JoinDecision::Later(format!(
                    "a broker of cluster {} was asked for {cluster_id}",
                    self.cluster_id
                )))
            }
            _ if directory.image().membership().has_removed(discovery.directory) => plain(JoinDecision::Removed),
            Purpose::Join { .. } if directory.image().cluster_id().is_empty() => plain(JoinDecision::Later(
                "the member is still waiting for the other brokers of its cluster".to_owned(),
            )),
            Purpose::Join { id, .. } => {
                let applicant = Applicant { directory: discovery.directory, id: *id, peer: discovery.address.clone() };
                Reply::Submit(Box::new(Command::Membership(MembershipCommand::Admit(applicant))))
            }
            // Answer `Later`, not `Removed`: this member's metadata may be behind, and a newer entry may have admitted
            // the broker id again.
            &Purpose::Greet { broker, .. } if directory.image().is_vacated(broker) => plain(JoinDecision::Later(
                format!("broker {broker} was removed from the cluster: start it on an empty directory, with --join"),
            )),
            &Purpose::Greet { broker, incarnation, .. } => {
                let contact =
                    Contact { broker, directory: discovery.directory, incarnation, address: discovery.address.clone() };
                match self.meet(directory, contact) {
                    Ok(has_changes) => {
                        Reply::Answer { answer: self.with_contacts(directory, JoinDecision::Noted), has_changes }
                    }
                    Err(why) => {
                        let image = directory.image();
                        let successor = image.broker(broker).filter(|known| known.directory != discovery.directory);
                        let replaced_in = successor.map_or(0, |_| image.generation());
                        let answer = BoundAnswer { replaced_in, ..self.stated(JoinDecision::Duplicate(why)) };
                        Reply::Answer { answer: Answer::Bound(answer), has_changes: false }
                    }
                }
            }
        }
    }

    /// Answers a broker that has asked to join, given the result of [`Reply::Submit`].
    #[must_use]
    pub fn admitted(&self, directory: &Directory, result: &CommandResult) -> Answer {
        let verdict = match result {
            CommandResult::Membership(MembershipResult::Admitted(id)) => {
                return self.with_contacts(directory, JoinDecision::Admitted(*id));
            }
            CommandResult::Failed(error) => match error.code {
                ErrorCode::BrokerIdNotRegistered => JoinDecision::Removed,
                ErrorCode::DuplicateBrokerRegistration => JoinDecision::Duplicate(error.message.clone()),
                ErrorCode::InvalidRegistration => JoinDecision::Refused(error.message.clone()),
                _ => JoinDecision::Later(error.message.clone()),
            },
            _ => JoinDecision::Later("the metadata log has returned the result of another command".to_owned()),
        };
        Answer::Bound(self.stated(verdict))
    }

    /// Stores a contact that a broker has reported about itself. Returns whether the contacts have changed.
    ///
    /// # Errors
    /// Another process of that broker is running.
    pub(super) fn meet(&self, directory: &Directory, contact: Contact) -> Result<bool, String> {
        let is_me = contact.broker == self.contact.broker;
        let known = if is_me { Some(self.contact.clone()) } else { directory.contacts().get(contact.broker) };
        if may_replace(directory, is_me, &contact) {
            return Ok(directory.contacts().introduce(contact));
        }
        match known.filter(|known| (known.directory, &known.address) != (contact.directory, &contact.address)) {
            None => Ok(false),
            Some(Contact { broker, directory, address, .. }) if directory == contact.directory => Err(format!(
                "broker {broker} runs at {address} on the same data directory, so one of the two is a copy: stop the \
                 copy, and start it on an empty directory"
            )),
            Some(Contact { broker, address, .. }) => Err(format!(
                "broker {broker} runs at {address} on another data directory, which has replaced this one: start this \
                 broker on an empty directory and without that node.id"
            )),
        }
    }

    pub(super) fn stated(&self, verdict: JoinDecision) -> BoundAnswer {
        let cluster_id = self.cluster_id.clone();
        let founder = self.founder;
        let directory = self.contact.directory;
        BoundAnswer { cluster_id, founder, directory, may_yield: false, verdict, contacts: Vec::new(), replaced_in: 0 }
    }

    fn with_contacts(&self, directory: &Directory, verdict: JoinDecision) -> Answer {
        let others = directory.contacts().all().into_iter().filter(|contact| contact.broker != self.contact.broker);
        let contacts = [self.contact.clone()].into_iter().chain(others).take(MAX_CONTACTS).collect();
        Answer::Bound(BoundAnswer { contacts, ..self.stated(verdict) })
    }
}

/// Whether `contact` may replace the known address of its broker. It may only while that broker is unreachable.
///
/// Otherwise a copy of the broker's disk could take over the address, and the original would no longer be dialed.
#[mutation(MoveReachable => !is_me)]
fn may_replace(directory: &Directory, is_me: bool, contact: &Contact) -> bool {
    !is_me && !directory.is_reachable(contact.broker)
}
