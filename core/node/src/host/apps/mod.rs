//! Carries out the calls that the applications make between leaders and coordinators.

pub(super) mod dead_letters;
mod queues;

use millrace_cluster::calls::RoutedAnswer;
use millrace_replica::apps::AppQuestion;
use millrace_types::{Now, TopicPartition};

use self::queues::QueueCalls;
use super::Host;

/// An input for the parts of the applications that run beside the metadata core.
#[derive(Debug)]
pub enum AppInput {
    /// The question of a replica's task.
    Ask(TopicPartition, AppQuestion),
    /// The token and the answer of a call to the coordinator of a queue.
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
            AppInput::Ask(at, AppQuestion::Queue(question)) => self.queues.ask(now, at, question, host),
            AppInput::QueueAnswered(token, answer) => self.queues.answered(token, &answer, host),
        }
    }
}
