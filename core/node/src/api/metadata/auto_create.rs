//! Creates the missing topics of a Metadata request (`auto.create.topics.enable`, KIP-487).

use std::collections::BTreeMap;
use std::task::Poll;

use kafka_protocol::protocol::StrBytes;
use millrace_metadata::config::Difference;
use millrace_metadata::{
    Command, CommandResult, CreateTopics, ItemError, NewTopic, check_topic_name, initial_topics, is_internal,
    is_reserved,
};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant};

use super::response::{self, Item, Options};
use crate::api::access::Resource;
use crate::api::groups::distinct;
use crate::api::{Context, Event, Progress, Step, Waiting, metadata_call, mutation_quota};
use crate::call::{Answer, Call};
use crate::wire::WireError;
use crate::{deadline, fidelity};

/// How long a Metadata request, which has no timeout field, waits for its topics to be created. On timeout the client
/// gets a retriable error.
///
/// Kafka, in contrast, does not wait, and always returns a retriable error for a new topic.
const WAIT_MS: i32 = 5_000;

/// About the time that Kafka needs to create a topic. librdkafka can ask twice at once, and gets two errors there.
const KAFKA_CREATION_MS: i32 = 20;

/// A request that waits for the creation of its missing topics.
pub(super) struct PendingCreation {
    names: Vec<StrBytes>,
    options: Options,
    /// The pending calls that create topics, by token. Each internal topic has its own call, and the value is the
    /// topic's name. All other topics share one call, whose value is `None`.
    calls: BTreeMap<u64, Option<String>>,
    refused: BTreeMap<String, ErrorCode>,
    deadline: Instant,
}

impl PendingCreation {
    /// Starts to create the missing topics among `names`, or responds at once if there is nothing to create.
    pub(super) fn begin(cx: &mut Context<'_>, names: Vec<StrBytes>, options: Options) -> Result<Step, WireError> {
        let image = cx.image();
        let mut missing: Vec<&StrBytes> = distinct(names.iter().filter(|name| image.topic(name).is_none()));
        if !missing.is_empty()
            && let Some(reserved) = cx.shared.apps.reserved_names.of(&image)
        {
            missing.retain(|name| is_internal(name) || check_topic_name(name).is_ok() && !reserved.matches(name));
        }
        let mut refused = BTreeMap::new();
        cx.connection.just_created.take_if(|created| created.1 <= cx.now.instant);
        let just_created = cx.connection.just_created.iter().flat_map(|created| &created.0);
        refused.extend(just_created.map(|name| (name.clone(), ErrorCode::UnknownTopicOrPartition)));
        missing.retain(|name| {
            let is_valid = check_topic_name(name).is_ok() && !is_reserved(name);
            let topic = Resource::Topic(name);
            if !is_valid || !cx.allows(Operation::Describe, topic) || cx.injected(topic).is_err() {
                return false;
            }
            let is_allowed = cx.may_administer(Operation::Create, name);
            refused.extend((!is_allowed).then(|| (name.to_string(), ErrorCode::TopicAuthorizationFailed)));
            is_allowed && (is_internal(name) || mutation_quota::admits_default_topic(cx, &image))
        });
        let (internal, ordinary): (Vec<&StrBytes>, Vec<&StrBytes>) =
            missing.into_iter().partition(|name| is_internal(name));
        let mut calls = BTreeMap::new();
        for name in internal {
            let command = Command::EnsureInternalTopic { name: name.to_string() };
            calls.insert(cx.call(Call::Metadata(command)), Some(name.to_string()));
        }
        if !ordinary.is_empty() {
            // A client may ask for an initial topic after its deletion, or while it waits for further brokers.
            let declared = initial_topics(&image.local().config).unwrap_or_default();
            let new = |name: &str| {
                let declared = declared.iter().find(|topic| topic.name == name);
                declared.cloned().unwrap_or_else(|| NewTopic::with_defaults(name))
            };
            let topics = ordinary.iter().map(|name| new(name.as_str())).collect();
            let command = Command::CreateTopics(CreateTopics { topics, validate_only: false });
            calls.insert(cx.call(Call::Metadata(command)), None);
        }
        let mut creating = Self { names, options, calls, refused, deadline: deadline::after_ms(cx.now, WAIT_MS) };
        if creating.calls.is_empty() { creating.respond(cx) } else { Ok(Step::Wait(Box::new(creating))) }
    }

    fn refuse(&mut self, name: String, code: ErrorCode) {
        let shown = match code {
            // Another request has just created the topic.
            ErrorCode::TopicAlreadyExists => return,
            // These errors are temporary, so let the client try again.
            ErrorCode::KafkaStorageError | ErrorCode::RequestTimedOut => ErrorCode::LeaderNotAvailable,
            // Further brokers may be about to register, and clients give up after INVALID_REPLICATION_FACTOR.
            ErrorCode::InvalidReplicationFactor => {
                tracing::info!(topic = %name, "too few brokers are registered to create a topic automatically");
                ErrorCode::UnknownTopicOrPartition
            }
            other => other,
        };
        self.refused.entry(name).or_insert(shown);
    }

    fn respond(&mut self, cx: &Context<'_>) -> Result<Step, WireError> {
        let refused = std::mem::take(&mut self.refused);
        let item = |name: StrBytes| match refused.get(name.as_str()) {
            Some(error) => Item::Error { name, error: *error },
            None => Item::Name(name),
        };
        let items = std::mem::take(&mut self.names).into_iter().map(item).collect();
        response::answer(cx, Some(items), self.options)
    }

    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Progress {
        let Some(internal) = self.calls.remove(&token) else {
            return Ok(Poll::Pending);
        };
        let result = metadata_call::result(answer);
        cx.shared.logs.count_refusals(&result);
        match (result, internal) {
            (CommandResult::CreatedTopics(outcomes), _) => {
                let mut hidden = Vec::new();
                for (name, outcome) in outcomes {
                    match outcome {
                        Err(ItemError { code, .. }) => self.refuse(name, code),
                        Ok(_) if cx.fidelity().removes(Difference::AutoCreation) => {
                            hidden.push(name.clone());
                            self.refuse(name, ErrorCode::UnknownTopicOrPartition);
                        }
                        Ok(_) => {
                            fidelity::warn(cx.fidelity(), Difference::AutoCreation, &name);
                            fidelity::warn_of_default_replicas(cx.fidelity(), &cx.image(), &name);
                        }
                    }
                }
                let until = deadline::after_ms(cx.now, KAFKA_CREATION_MS);
                cx.connection.just_created = (!hidden.is_empty()).then(|| Box::new((hidden, until)));
            }
            (CommandResult::InternalTopic { .. }, _) => {}
            (other, Some(name)) => self.refuse(name, metadata_call::error_of(other).code),
            (other, None) => {
                let code = metadata_call::error_of(other).code;
                let names: Vec<String> =
                    self.names.iter().filter(|name| !is_internal(name)).map(ToString::to_string).collect();
                let image = cx.image();
                for name in names.into_iter().filter(|name| image.topic(name).is_none()) {
                    self.refuse(name, code);
                }
            }
        }
        if self.calls.is_empty() { self.respond(cx).map(Poll::Ready) } else { Ok(Poll::Pending) }
    }

    fn expired(&mut self, cx: &mut Context<'_>) -> Progress {
        let image = cx.image();
        let missing: Vec<String> =
            self.names.iter().filter(|name| image.topic(name).is_none()).map(ToString::to_string).collect();
        for name in missing {
            self.refused.entry(name).or_insert(ErrorCode::LeaderNotAvailable);
        }
        self.respond(cx).map(Poll::Ready)
    }
}

impl Waiting for PendingCreation {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => self.expired(cx),
            _ => Ok(Poll::Pending),
        }
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}
