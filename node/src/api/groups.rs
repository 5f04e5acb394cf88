//! Common code of the group APIs: finds the coordinators, and collects their answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use millrace_coordinator::{GroupRequest, GroupResponse};
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::ErrorCode;

use super::{Context, Resume, Step, Waiting};
use crate::call::{Answer, Call};
use crate::wire::{Frame, WireError};

/// The answer of a coordinator, or the error code if it could not answer.
pub(super) type Answered = Result<GroupResponse, ErrorCode>;

/// Returns the `__consumer_offsets` partition that stores `group`. Fails with `NOT_COORDINATOR` if the topic does not
/// exist yet. The client then sends FindCoordinator, which creates the topic.
pub(super) fn partition_of(image: &Image, group: &str) -> Result<i32, ErrorCode> {
    let partitions = image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partition_count());
    partition_for(group, partitions).ok_or(ErrorCode::NotCoordinator)
}

/// Maps a group id to a partition number with Kafka's formula, `abs(id.hashCode()) % partitions`. Returns `None` if
/// `partitions` is 0.
fn partition_for(group: &str, partitions: i32) -> Option<i32> {
    // Match Kafka exactly: Java hashes UTF-16 code units, and Kafka's `Utils.abs` maps `i32::MIN` to 0.
    let hash = group.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0).checked_rem(partitions)
}

/// Sends `request` to the coordinator of `group`. `finish` gets the API version and the answer, and builds the
/// response.
pub(super) fn ask<F>(cx: &mut Context<'_>, group: &str, request: GroupRequest, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Answered) -> Result<Frame, WireError> + Send + 'static,
{
    match partition_of(&cx.directory.image(), group) {
        Ok(partition) => gather(cx, vec![(partition, request)], move |version, answers| {
            finish(version, answers.into_iter().next().unwrap_or(Err(ErrorCode::UnknownServerError)))
        }),
        Err(error) => Ok(Step::Reply(finish(cx.version, Err(error))?)),
    }
}

/// Sends each request in `calls` to the coordinator of the given `__consumer_offsets` partition. `finish` gets the API
/// version and the answers, in the order of `calls`, and builds the response.
pub(super) fn gather<F>(cx: &mut Context<'_>, calls: Vec<(i32, GroupRequest)>, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answered>) -> Result<Frame, WireError> + Send + 'static,
{
    if calls.is_empty() {
        return Ok(Step::Reply(finish(cx.version, Vec::new())?));
    }
    let left = calls.len();
    let tokens = calls.into_iter().map(|(partition, request)| cx.call(Call::Group(partition, request))).collect();
    let answers = (0..left).map(|_| None).collect();
    Ok(Step::Wait(Box::new(Gathering { tokens, answers, left, finish: Some(finish) })))
}

/// A request that waits for coordinators.
struct Gathering<F> {
    /// Tokens of the calls, ascending.
    tokens: Vec<u64>,
    answers: Vec<Option<Answered>>,
    left: usize,
    finish: Option<F>,
}

impl<F> Waiting for Gathering<F>
where
    F: FnOnce(i16, Vec<Answered>) -> Result<Frame, WireError> + Send + 'static,
{
    fn resume(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Result<Resume, WireError> {
        let Ok(at) = self.tokens.binary_search(&token) else { return Ok(Resume::Wait) };
        let Some(slot) = self.answers.get_mut(at).filter(|slot| slot.is_none()) else { return Ok(Resume::Wait) };
        *slot = Some(match answer {
            Answer::Group(GroupResponse::Failed(error)) | Answer::Gone(error) => Err(error),
            Answer::Group(response) => Ok(response),
            Answer::Partition(_)
            | Answer::Transaction(_)
            | Answer::Metadata(_)
            | Answer::Elected(_)
            | Answer::Routed(_) => Err(ErrorCode::UnknownServerError),
        });
        self.left -= 1;
        if self.left > 0 {
            return Ok(Resume::Wait);
        }
        let Some(finish) = self.finish.take() else { return Ok(Resume::Wait) };
        let answers = self.answers.drain(..).flatten().collect();
        Ok(Resume::Reply(finish(cx.version, answers)?))
    }
}

/// Removes duplicates and keeps the order, so that repeating an item in a request causes no extra work.
pub(super) fn distinct<T: Ord + Clone>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    values.into_iter().filter(|value| seen.insert(value.clone())).collect()
}

/// Copies a string of a request, so that keeping the string does not keep the request's whole buffer in memory.
pub(super) fn text(value: &StrBytes) -> Arc<str> {
    Arc::from(&**value)
}

/// Copies an optional string of a request.
pub(super) fn optional(value: Option<&StrBytes>) -> Option<Arc<str>> {
    value.map(text)
}

/// Returns a string for a response.
pub(super) fn string(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

#[cfg(test)]
mod tests;
