//! Calls the leaders of many partitions at once.

use std::sync::Arc;

use futures_util::future::join_all;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::Host;
use millrace_metadata::Topic;
use millrace_tier::point::{Extent, PointAnswer, PointCall};
use millrace_types::{ErrorCode, TopicPartition};

use crate::error::{Error, Result};
use crate::format::LeftOut;

/// The most calls in flight.
const MAX_IN_FLIGHT: usize = 1_024;

/// A partition, with its topic as it was when the point began.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) topic: Arc<Topic>,
    pub(super) number: i32,
}

impl Part {
    pub(super) fn all_of(topic: &Arc<Topic>) -> impl Iterator<Item = Self> {
        (0..topic.partition_count()).map(|number| Self { topic: Arc::clone(topic), number })
    }

    pub(super) fn id(&self) -> TopicPartition {
        TopicPartition::new(self.topic.id, self.number)
    }

    /// The topic's folder in the store, or nothing.
    pub(super) fn folder(&self) -> &str {
        self.topic.tiering.folder.as_ref().map_or("", |folder| &folder.path)
    }

    pub(super) fn explain(&self, cause: impl std::fmt::Display) -> String {
        format!("partition {} of {}: {cause}", self.number, self.topic.name)
    }

    pub(super) fn left_out(&self, cause: String) -> LeftOut {
        LeftOut { topic: self.topic.name.to_string(), partition: self.number, cause }
    }

    pub(super) fn interrupt(&self, cause: impl std::fmt::Display) -> Error {
        Error::Interrupted(self.explain(cause))
    }
}

/// Makes each call once.
pub(super) async fn call_all(
    host: &dyn Host,
    calls: impl Iterator<Item = (TopicPartition, PointCall)>,
) -> Vec<std::result::Result<PointAnswer, ErrorCode>> {
    let call = async |(partition, call): (TopicPartition, PointCall)| match host
        .call(RoutedCall::Point(partition, call.encode()))
        .await
    {
        RoutedAnswer::Data(body) => PointAnswer::decode(&body).ok_or(ErrorCode::CorruptMessage),
        RoutedAnswer::Failed(code) => Err(code),
        RoutedAnswer::Done | RoutedAnswer::TopicDeleted => Err(ErrorCode::UnknownServerError),
    };
    let mut calls = calls.peekable();
    let mut answers = Vec::new();
    while calls.peek().is_some() {
        answers.extend(join_all(calls.by_ref().take(MAX_IN_FLIGHT).map(&call)).await);
    }
    answers
}

/// Makes `call` for each of `parts`, and returns the values that `read` finds in the answers.
pub(super) async fn ask<T>(
    host: &dyn Host,
    parts: &[Part],
    call: PointCall,
    read: fn(PointAnswer) -> Option<T>,
) -> Result<Vec<T>> {
    let answers = call_all(host, parts.iter().map(|part| (part.id(), call.clone()))).await;
    let value = |(part, answer): (&Part, std::result::Result<_, ErrorCode>)| {
        let value = answer.and_then(|answer| read(answer).ok_or(ErrorCode::CorruptMessage));
        value.map_err(|code| part.interrupt(format_args!("its leader does not answer ({code})")))
    };
    parts.iter().zip(answers).map(value).collect()
}

/// Returns the logs of `parts`. Each leader had no successor when this call began.
pub(super) async fn measure(host: &dyn Host, parts: &[Part]) -> Result<Vec<Extent>> {
    let read = |answer| if let PointAnswer::Measured(extent) = answer { Some(extent) } else { None };
    ask(host, parts, PointCall::Measure, read).await
}

/// Returns the log of each of `parts`, or the reason why its leader does not tell it.
pub(super) async fn survey(host: &dyn Host, parts: Vec<Part>) -> Vec<(Part, std::result::Result<Extent, String>)> {
    let (led, unled): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|part| host.directory().leader(&part.id()).is_some());
    let answers =
        call_all(host, led.iter().map(|part| (part.id(), PointCall::Measure))).await.into_iter().map(|answer| {
            match answer {
                Ok(PointAnswer::Measured(extent)) => Ok(extent),
                other => {
                    Err(format!("its leader does not answer ({})", other.err().unwrap_or(ErrorCode::CorruptMessage)))
                }
            }
        });
    unled
        .into_iter()
        .map(|part| (part, Err("it has no leader".to_owned())))
        .chain(led.into_iter().zip(answers))
        .collect()
}
