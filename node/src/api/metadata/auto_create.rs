//! Creates the missing topics of a Metadata request (`auto.create.topics.enable`, KIP-487).

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use millrace_metadata::{
    Command, CommandResult, CreateTopics, ItemError, NewTopic, check_topic_name, is_internal, is_reserved,
};
use millrace_types::{ErrorCode, Instant};

use super::response::{self, Item, Options};
use crate::api::groups::distinct;
use crate::api::{Context, Resume, Waiting, metadata_call};
use crate::call::{Answer, Call};
use crate::deadline;
use crate::wire::WireError;

/// How long a Metadata request, which has no timeout field, waits for its topics to be created. On timeout the client
/// gets a retriable error.
///
/// Kafka, in contrast, does not wait, and always returns a retriable error for a new topic.
const WAIT_MS: i32 = 5_000;

/// A request that waits for the creation of its missing topics.
pub(super) struct Creating {
    names: Vec<StrBytes>,
    options: Options,
    /// The pending calls that create topics, by token. Each internal topic has its own call, and the value is the
    /// topic's name. All other topics share one call, whose value is `None`.
    calls: BTreeMap<u64, Option<String>>,
    refused: BTreeMap<String, ErrorCode>,
    deadline: Instant,
}

impl Creating {
    /// Starts to create the missing topics among `names`. `None` if there is nothing to create.
    pub(super) fn begin(cx: &mut Context<'_>, names: &[StrBytes], may_create: bool, options: Options) -> Option<Self> {
        if !may_create {
            return None;
        }
        let image = cx.directory.image();
        let creatable =
            |name: &&StrBytes| image.topic(name).is_none() && check_topic_name(name).is_ok() && !is_reserved(name);
        let missing: Vec<&StrBytes> = distinct(names.iter().filter(creatable));
        let (internal, ordinary): (Vec<&StrBytes>, Vec<&StrBytes>) =
            missing.into_iter().partition(|name| is_internal(name));
        let mut calls = BTreeMap::new();
        for name in internal {
            let command = Command::EnsureInternalTopic { name: name.to_string() };
            calls.insert(cx.call(Call::Metadata(command)), Some(name.to_string()));
        }
        if !ordinary.is_empty() {
            let topics = ordinary.iter().map(|name| NewTopic::with_defaults(name.as_str())).collect();
            let command = Command::CreateTopics(CreateTopics { topics, validate_only: false });
            calls.insert(cx.call(Call::Metadata(command)), None);
        }
        if calls.is_empty() {
            return None;
        }
        let deadline = deadline::after_ms(cx.now, WAIT_MS);
        Some(Self { names: names.to_vec(), options, calls, refused: BTreeMap::new(), deadline })
    }

    fn refuse(&mut self, name: String, code: ErrorCode) {
        let shown = match code {
            // Another request has just created the topic.
            ErrorCode::TopicAlreadyExists => return,
            // These errors are temporary, so let the client try again.
            ErrorCode::KafkaStorageError | ErrorCode::RequestTimedOut => ErrorCode::LeaderNotAvailable,
            other => other,
        };
        self.refused.insert(name, shown);
    }

    fn reply(&mut self, cx: &Context<'_>) -> Result<Resume, WireError> {
        let refused = std::mem::take(&mut self.refused);
        let item = |name: StrBytes| match refused.get(name.as_str()) {
            Some(error) => Item::Error { name, error: *error },
            None => Item::Name(name),
        };
        let items = std::mem::take(&mut self.names).into_iter().map(item).collect();
        response::answer(cx, Some(items), self.options).map(Resume::from)
    }
}

impl Waiting for Creating {
    fn resume(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Result<Resume, WireError> {
        let Some(internal) = self.calls.remove(&token) else {
            return Ok(Resume::Wait);
        };
        match (metadata_call::result(answer), internal) {
            (CommandResult::CreatedTopics(outcomes), _) => {
                for (name, outcome) in outcomes {
                    if let Err(ItemError { code, .. }) = outcome {
                        self.refuse(name, code);
                    }
                }
            }
            (CommandResult::InternalTopic { .. }, _) => {}
            (other, Some(name)) => self.refuse(name, metadata_call::error_of(other).code),
            (other, None) => {
                let code = metadata_call::error_of(other).code;
                let names: Vec<String> =
                    self.names.iter().filter(|name| !is_internal(name)).map(ToString::to_string).collect();
                let image = cx.directory.image();
                for name in names.into_iter().filter(|name| image.topic(name).is_none()) {
                    self.refuse(name, code);
                }
            }
        }
        if self.calls.is_empty() { self.reply(cx) } else { Ok(Resume::Wait) }
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn expire(&mut self, cx: &mut Context<'_>) -> Result<Resume, WireError> {
        let image = cx.directory.image();
        let missing: Vec<String> =
            self.names.iter().filter(|name| image.topic(name).is_none()).map(ToString::to_string).collect();
        for name in missing {
            self.refused.entry(name).or_insert(ErrorCode::LeaderNotAvailable);
        }
        self.reply(cx)
    }
}
