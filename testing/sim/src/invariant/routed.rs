//! Invariant I40: the routed calls of a broker keep their three rules (transactions T3, T4).
//!
//! A call of another broker is passed on only by the partition's leader. It is answered only in the session in which it
//! arrived. A topic counts as deleted only after the metadata log has confirmed this broker's metadata.

use std::collections::BTreeMap;

use millrace_cluster::Directory;
use millrace_cluster::calls::{CallsEvent, RoutedAnswer};
use millrace_cluster::sessions::{SessionsEvent, Subsystem};
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_node::Answer;
use millrace_node::coordinator::{CoordinatorEvent, CoordinatorId};
use millrace_node::host::Message;
use millrace_replica::{Caller, ReplicaEvent, ReplyTo};
use millrace_types::{BrokerId, TopicPartition};

/// The cause of the messages that the core of the calls is sending.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Cause {
    /// A message of another broker.
    #[default]
    Peer,
    /// The answer of a local core to the call with this token.
    Answer(u64),
    /// A call of a local core, or a timer.
    Local,
}

/// The checker of one process.
#[derive(Debug, Default)]
pub struct Routed {
    cause: Cause,
    /// The number of sessions that have ended.
    ends: u64,
    /// That number after the latest end of a session with each broker.
    ended: BTreeMap<BrokerId, u64>,
    /// That number when each unanswered call arrived, by its local token.
    arrived: BTreeMap<u64, u64>,
}

impl Routed {
    /// Called before the core of the calls handles an `event` of this process.
    pub const fn begin(&mut self, event: &CallsEvent) {
        self.cause = if let CallsEvent::Answer { token, .. } = event { Cause::Answer(*token) } else { Cause::Local };
    }

    /// Called after the core has handled that event.
    pub fn end(&mut self) {
        if let Cause::Answer(token) = std::mem::take(&mut self.cause) {
            self.arrived.remove(&token);
        }
    }

    /// Records that the session with `broker` has ended.
    pub fn session_ended(&mut self, broker: BrokerId) {
        self.ends += 1;
        self.ended.insert(broker, self.ends);
    }

    /// Checks a `message` that any core of the process sends.
    ///
    /// # Errors
    /// The message breaks one of the rules.
    pub fn check(&mut self, directory: &Directory, message: &Message) -> Result<(), String> {
        match (message, self.cause) {
            (Message::Replica(partition, ReplicaEvent::Call { from, .. }), Cause::Peer) => {
                self.passed_on(*from, Some(*partition), directory)
            }
            (Message::Coordinator(id, CoordinatorEvent::Request { from, .. }), Cause::Peer) => {
                let (name, number) = match *id {
                    CoordinatorId::Group(number) => (CONSUMER_OFFSETS, number),
                    CoordinatorId::Transaction(number) => (TRANSACTION_STATE, number),
                };
                let partition = directory.image().topic(name).map(|topic| TopicPartition::new(topic.id, number));
                self.passed_on(*from, partition, directory)
            }
            (Message::Sessions(SessionsEvent::SendToSubsystem { to, message }), Cause::Answer(token)) => {
                let is_late = self.arrived.get(&token).is_some_and(|arrived| self.ended.get(to) > Some(arrived));
                if is_late && message.subsystem == Subsystem::Calls {
                    return Err(format!("a call of {to} is answered after the end of its session"));
                }
                Ok(())
            }
            (
                Message::Coordinator(
                    CoordinatorId::Transaction(_),
                    CoordinatorEvent::Answer { answer: Answer::Routed(RoutedAnswer::TopicDeleted), .. },
                ),
                Cause::Local,
            ) => Err("a marker is skipped, although this broker's metadata may be behind".to_owned()),
            _ => Ok(()),
        }
    }

    fn passed_on(
        &mut self,
        from: ReplyTo,
        replica: Option<TopicPartition>,
        directory: &Directory,
    ) -> Result<(), String> {
        if from.caller != Caller::Calls {
            return Ok(());
        }
        self.arrived.insert(from.token, self.ends);
        match replica.filter(|partition| directory.partition(partition).and_then(|view| view.leader_epoch()).is_none())
        {
            Some(partition) => Err(format!("a call is passed to {partition}, which this broker does not lead")),
            None => Ok(()),
        }
    }
}
