//! Carries out the calls that the applications make between leaders and coordinators.

pub(super) mod dead_letters;
mod queues;

use millrace_cluster::calls::RoutedAnswer;
use millrace_replica::QueueQuestion;
use millrace_types::{Now, TopicPartition};

use self::queues::QueueCalls;
use super::Host;

/// An input for the parts of the applications that run beside the metadata core.
#[derive(Debug)]
pub enum AppInput {
    /// A leader's question for the coordinator of a queue.
    AskQueue(TopicPartition, Box<QueueQuestion>),
    /// The token and the answer of such a call.
    QueueAnswered(u64, RoutedAnswer),
}

/// The state of those parts.
#[derive(Debug, Default)]
pub(super) struct HostedApps {
    queues: QueueCalls,
}

impl HostedApps {
    pub(super) fn step(&mut self, now: Now, input: AppInput, host: &mut impl Host) {
        match input {
            AppInput::AskQueue(at, question) => self.queues.ask(now, at, question, host),
            AppInput::QueueAnswered(token, answer) => self.queues.answered(token, &answer, host),
        }
    }
}
