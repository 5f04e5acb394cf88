//! The rules of the schema registry.
//!
//! The registry names the offset that each of its own batches must get, so that two brokers never register on the same
//! state. A topic with validation takes a batch only if the registry has each of its schemas under the right subject.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedAnswer;
use millrace_metadata::Image;
use millrace_protocol::{NamedSchemas, ValidBatches};
use millrace_types::schema::{Part, SchemaUse};
use millrace_types::{ErrorCode, Offset, TopicId};

use super::{Client, Refusal};
use crate::apps::{AppCall, registered};
use crate::command::ServiceCall;

/// Returns the base offset that `batch` names, and replaces it by the 0 that the check of a batch demands.
pub(super) fn take_base_offset(batch: &mut Bytes) -> Option<Offset> {
    let mut copy = batch.to_vec();
    let base_offset = copy.first_chunk_mut::<8>().map(|field| Offset::from_be_bytes(std::mem::take(field)));
    *batch = copy.into();
    base_offset
}

/// The batches of one request that wait for a decision about their schemas. Each comes with a `T` of the caller.
///
/// One batch asks the registry at a time, since its answer most often decides the others too.
pub(crate) struct Validation<T> {
    asking: Option<Box<Question<T>>>,
    queued: VecDeque<(Candidate<T>, NamedSchemas)>,
}

/// A batch that may go on, or its refusal.
pub(crate) type Decided<T> = (T, Result<ValidBatches, Refusal>);

/// The next thing that a [`Validation`] needs its caller to do.
pub(crate) enum ValidationStep<T> {
    /// Go on with this batch.
    Decided(Decided<T>),
    /// Make this call, and pass its answer to [`Validation::answered`].
    Ask(ServiceCall),
}

struct Candidate<T> {
    item: T,
    topic: TopicId,
    batches: ValidBatches,
}

/// A batch that waits for the registry.
struct Question<T> {
    candidate: Candidate<T>,
    faults: Faults,
    /// For each schema in the question, the indexes of the records that name it.
    records: Vec<Vec<i32>>,
}

impl<T> Validation<T> {
    pub(crate) const fn new() -> Self {
        Self { asking: None, queued: VecDeque::new() }
    }

    /// Whether a batch waits for an answer.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.asking.is_some()
    }

    /// Queues `batches` if they need validation, and adds the bytes that this takes to `memory`. Otherwise returns them.
    pub(crate) fn add(
        &mut self,
        item: T,
        topic: TopicId,
        mut batches: ValidBatches,
        memory: &mut usize,
    ) -> Option<(T, ValidBatches)> {
        let Some(named) = batches.take_schemas() else { return Some((item, batches)) };
        *memory += named.memory();
        self.queued.push_back((Candidate { item, topic, batches }, named));
        None
    }

    /// Judges the next batch. Returns `None` if none is queued, or if an answer must come first.
    pub(crate) fn next(&mut self, client: Client<'_>, image: &Image) -> Option<ValidationStep<T>> {
        if self.is_waiting() {
            return None;
        }
        let (candidate, named) = self.queued.pop_front()?;
        let Some(topic) = image.topic_by_id(candidate.topic) else {
            return Some(ValidationStep::Decided(candidate.refused(ErrorCode::UnknownTopicOrPartition.into())));
        };
        let mut faults = Faults::default();
        let mut unconfirmed = Vec::new();
        let mut records = Vec::new();
        for ((part, id), indexes) in named.0 {
            let Some(strategy) = topic.settings.validation[part as usize] else { continue };
            let Some(id) = id else {
                faults.blame(&indexes, &without_schema(part));
                continue;
            };
            let used = SchemaUse { id, part, strategy, topic: Arc::clone(&topic.name) };
            if !client.front.apps.registered.has(&used) {
                unconfirmed.push(used);
                records.push(indexes);
            }
        }
        if unconfirmed.is_empty() {
            return Some(ValidationStep::Decided(candidate.judged(client, image, faults)));
        }
        if !image.defaults().schema_registry {
            let why = "the topic validates schemas, but the registry is off: set schema.registry.enable=true";
            candidate.report_refusal(client, image, why);
            let refusal = Refusal::explained(ErrorCode::PolicyViolation, why);
            return Some(ValidationStep::Decided(candidate.refused(refusal)));
        }
        self.asking = Some(Box::new(Question { candidate, faults, records }));
        Some(ValidationStep::Ask(ServiceCall::App(AppCall::Validate(unconfirmed))))
    }

    /// Takes the registry's answer. Without one, the other batches fail too, and do not wait for it one by one.
    pub(crate) fn answered(&mut self, client: Client<'_>, image: &Image, answer: &RoutedAnswer) -> Vec<Decided<T>> {
        let Some(question) = self.asking.take() else { unreachable!("an answer follows a question") };
        let Question { candidate, mut faults, records } = *question;
        let objections = if let RoutedAnswer::Data(bytes) = answer { registered::decode(bytes) } else { None };
        let Some(objections) = objections.filter(|all| all.len() == records.len()) else {
            // All clients retry after this error, and know that nothing was written.
            let unanswered = || Refusal::explained(ErrorCode::NotEnoughReplicas, "the schema registry does not answer");
            let others = self.queued.drain(..).map(|(other, _)| other);
            return std::iter::once(candidate).chain(others).map(|one| one.refused(unanswered())).collect();
        };
        for (indexes, objection) in records.iter().zip(objections) {
            if let Some(reason) = objection {
                faults.blame(indexes, reason);
            }
        }
        vec![candidate.judged(client, image, faults)]
    }
}

impl<T> Candidate<T> {
    fn refused(self, refusal: Refusal) -> Decided<T> {
        (self.item, Err(refusal))
    }

    fn judged(self, client: Client<'_>, image: &Image, faults: Faults) -> Decided<T> {
        let Some((_, cause)) = faults.0.first() else { return (self.item, Ok(self.batches)) };
        self.report_refusal(client, image, cause.as_str());
        self.refused(faults.into_refusal())
    }

    /// Counts and logs a refusal. The message has the topic, so that repeated lines are suppressed for each topic apart.
    fn report_refusal(&self, client: Client<'_>, image: &Image, cause: &str) {
        // The topic may have been deleted while the registry was asked.
        let Some(topic) = image.topic_by_id(self.topic) else { return };
        client.front.apps.registered.count_refusal(&topic.name);
        let user = client.connection.principal.name();
        let client = &client.connection.origin.client_host;
        tracing::warn!(%client, user, cause, "schema validation refused a batch for topic {}", topic.name);
    }
}

/// The indexes of the refused records of a batch, each with the reason.
#[derive(Default)]
struct Faults(Vec<(i32, StrBytes)>);

impl Faults {
    fn blame(&mut self, indexes: &[i32], reason: &str) {
        let reason = StrBytes::from_string(reason.to_owned());
        self.0.extend(indexes.iter().map(|index| (*index, reason.clone())));
    }

    /// Names each record once, in the order of the batch. The reason of the first one stands for the whole batch.
    fn into_refusal(mut self) -> Refusal {
        self.0.sort_by_key(|(record, _)| *record);
        self.0.dedup_by_key(|(record, _)| *record);
        let message = self.0.first().map(|(_, reason)| reason.as_str().to_owned());
        let records = self.0.into_iter().map(|(record, reason)| (record, Some(reason))).collect();
        Refusal { code: ErrorCode::InvalidRecord, message, records, details: None }
    }
}

fn without_schema(part: Part) -> String {
    format!("the {0} names no schema, and the topic has confluent.{0}.schema.validation", part.name())
}
