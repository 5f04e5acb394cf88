//! Lets a batch into a topic with validation only if the registry has each of its schemas under the right subject.

use std::collections::VecDeque;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedAnswer;
use millrace_protocol::NamedSchemas;
use millrace_types::ErrorCode;
use millrace_types::schema::{Part, SchemaUse};

use super::respond::PartitionResult;
use super::verify::Batch;
use crate::api::Context;
use crate::command::ServiceCall;
use crate::registered;

/// A batch, and its refusal if there is one.
pub(super) type ValidatedBatch = (Batch, Option<PartitionResult>);

/// The records that are refused, each with the reason.
type Faults = Vec<(i32, StrBytes)>;

/// A batch that waits for the registry.
struct PendingBatch {
    token: u64,
    batch: Batch,
    faults: Faults,
    /// The records of each schema in the question.
    records: Vec<Vec<i32>>,
}

/// The batches of one Produce request whose schemas are not yet decided. One of them asks at a time, since its answer
/// most often settles the others.
#[derive(Default)]
pub(super) struct Validation {
    asked: Option<Box<PendingBatch>>,
    waiting: VecDeque<(Batch, NamedSchemas)>,
}

impl Validation {
    pub(super) const fn is_waiting(&self) -> bool {
        self.asked.is_some()
    }

    pub(super) fn add(&mut self, batch: Batch, named: NamedSchemas) {
        self.waiting.push_back((batch, named));
    }

    /// Returns the next batch that is decided without the registry. For any other one, it asks the registry.
    pub(super) fn next(&mut self, cx: &mut Context<'_>) -> Option<ValidatedBatch> {
        let (batch, named) = if self.is_waiting() { None } else { self.waiting.pop_front() }?;
        let image = cx.image();
        let Some(topic) = image.topic_by_id(batch.append.partition.topic) else {
            return Some((batch, Some(PartitionResult::refused(ErrorCode::UnknownTopicOrPartition))));
        };
        let mut faults = Faults::new();
        let mut uses = Vec::new();
        let mut records = Vec::new();
        for ((part, id), indexes) in named.0 {
            let Some(strategy) = topic.settings.validation[part as usize] else { continue };
            match id.map(|id| SchemaUse { id, part, strategy, topic: Arc::clone(&topic.name) }) {
                None => blame(&mut faults, &indexes, &without_schema(part)),
                Some(used) if cx.shared.registered.has(&used) => {}
                Some(used) => {
                    uses.push(used);
                    records.push(indexes);
                }
            }
        }
        if uses.is_empty() {
            return Some(judge(cx, batch, faults));
        }
        if !image.defaults().schema_registry {
            let why = "the topic validates schemas, but the registry is off: set schema.registry.enable=true";
            report(cx, &batch, why);
            return Some((batch, Some(PartitionResult::explained(ErrorCode::PolicyViolation, why))));
        }
        let token = cx.out.token();
        cx.out.commands.push((token, ServiceCall::Validate(uses)));
        self.asked = Some(Box::new(PendingBatch { token, batch, faults, records }));
        None
    }

    pub(super) fn has_asked(&self, token: u64) -> bool {
        self.asked.as_ref().is_some_and(|asked| asked.token == token)
    }

    /// Takes the registry's answer. Without one, the other batches fail too, and do not wait for it one by one.
    pub(super) fn answered(&mut self, cx: &Context<'_>, answer: &RoutedAnswer) -> Vec<ValidatedBatch> {
        let Some(PendingBatch { batch, mut faults, records, .. }) = self.asked.take().map(|asked| *asked) else {
            return Vec::new();
        };
        let objections = if let RoutedAnswer::Data(bytes) = answer { registered::decode(bytes) } else { None };
        let Some(objections) = objections.filter(|all| all.len() == records.len()) else {
            // All clients retry after this error, and know that nothing was written.
            let unknown =
                || PartitionResult::explained(ErrorCode::NotEnoughReplicas, "the schema registry does not answer");
            let all = [batch].into_iter().chain(self.waiting.drain(..).map(|(batch, _)| batch));
            return all.map(|batch| (batch, Some(unknown()))).collect();
        };
        for (indexes, objection) in records.iter().zip(objections) {
            objection.into_iter().for_each(|reason| blame(&mut faults, indexes, reason));
        }
        vec![judge(cx, batch, faults)]
    }
}

fn judge(cx: &Context<'_>, batch: Batch, faults: Faults) -> ValidatedBatch {
    if let Some((_, cause)) = faults.first() {
        report(cx, &batch, cause.as_str());
    }
    (batch, PartitionResult::of_records(faults))
}

/// Counts and logs a refusal. The message has the topic, so that repeated lines are suppressed for each topic apart.
fn report(cx: &Context<'_>, batch: &Batch, cause: &str) {
    let image = cx.image();
    let Some(topic) = image.topic_by_id(batch.append.partition.topic) else { return };
    cx.shared.registered.count_refusal(&topic.name);
    let client = &cx.connection.origin.client_host;
    let user = cx.connection.principal.name();
    tracing::warn!(%client, user, cause, "schema validation refused a batch for topic {}", topic.name);
}

fn without_schema(part: Part) -> String {
    format!("the {0} names no schema, and the topic has confluent.{0}.schema.validation", part.name())
}

fn blame(faults: &mut Faults, indexes: &[i32], reason: &str) {
    let reason = StrBytes::from_string(reason.to_owned());
    faults.extend(indexes.iter().map(|index| (*index, reason.clone())));
}
