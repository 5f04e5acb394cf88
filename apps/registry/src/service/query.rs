//! Answers queries from this broker's core, under the ACLs of the caller.
//!
//! While `_schemas` has no leader, a broker still answers three kinds of requests if it already knows the schema: for a
//! schema by its id, for a version by its number, and for the id of a given schema.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use millrace_metadata::config::{CONFLUENT_KEY_SUBJECT_NAME_STRATEGY, CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY};
use millrace_mutation::mutation;
use millrace_schemas::format::Encoder;
use millrace_schemas::registry::{Choice, Query, RegistryError, ResponseOptions};
use millrace_services::caller::Caller;
use millrace_services::error::StatusCode;
use millrace_services::questions::to_json;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::schema::{Part, Strategy};
use serde_json::Value;

use super::follow::catch_up;
use super::refusal::Refusal;
use super::rights::lacking;
use super::worker::Worker;

/// The form of an answer.
#[derive(Debug, Clone, Copy)]
pub enum ResponseFormat {
    /// Only the text of the schema.
    Text,
    /// JSON.
    Json {
        /// The items of a list to skip, and the most to show.
        window: (usize, usize),
        /// Whether the messages of a check are shown.
        is_verbose: bool,
    },
}

impl ResponseFormat {
    /// Returns the body of the response.
    pub fn render(self, answer: Value) -> Bytes {
        match (self, answer) {
            (Self::Text, answer) => answer["schema"].as_str().unwrap_or_default().to_owned().into(),
            (Self::Json { is_verbose: false, .. }, Value::Object(mut fields)) => {
                fields.remove("messages");
                to_json(&fields)
            }
            (Self::Json { window: (offset, limit), .. }, Value::Array(all)) => {
                to_json(&all.into_iter().skip(offset).take(limit).collect::<Vec<_>>())
            }
            (_, other) => to_json(&other),
        }
    }
}

/// Fails unless the registry is on, and the caller may use it at all.
pub fn admit(caller: &Caller) -> Result<(), Refusal> {
    worker(caller).map(drop)
}

/// Returns the registry, if it is on and the caller may use it at all.
pub(super) fn worker(caller: &Caller) -> Result<Worker<'_>, Refusal> {
    let off = "The schema registry is off. Start the brokers with schema.registry.enable=true.";
    let worker = Worker::of(caller).ok_or_else(|| Refusal::of_status(StatusCode::NOT_FOUND, off))?;
    // A command that arrives through a Kafka connection has passed that connection's login.
    if caller.requester.principal.is_anonymous() {
        caller.require_record_access()?;
    }
    Ok(worker)
}

/// Returns the caller's permissions, for use on the worker.
pub(super) fn access(caller: &Caller) -> impl Fn(Operation, Option<&str>) -> bool + Send + use<> {
    let caller = caller.clone();
    move |operation, subject| lacking(&caller, operation, subject).is_none()
}

/// Converts an error of the core, and writes a missing permission to the audit log.
pub(super) fn refusal(caller: &Caller, error: RegistryError) -> Refusal {
    if let RegistryError::Denied(operation, subject) = &error
        && let Some(topic) = lacking(caller, *operation, subject.as_deref())
        && let Err(denied) = caller.require(*operation, ResourceType::Topic, &topic)
    {
        return denied.into();
    }
    error.into()
}

/// Answers `query`. The answer is rendered on the worker too, since a list can be long.
///
/// An answer that only a deletion can change is given at once, so clients go on while the log has no leader. All
/// others, and every "not found", wait for the log.
pub fn answer(
    caller: &Caller,
    query: Query,
    options: ResponseOptions,
    form: ResponseFormat,
) -> LocalBoxFuture<'_, Result<Bytes, Refusal>> {
    Box::pin(async move {
        let worker = worker(caller)?;
        let ask = |query: Query| {
            let access = access(caller);
            worker.ask(move |view| view.read(&query, options, &access).map(|found| form.render(found)))
        };
        if needs_no_news(&query)
            && let Ok(found) = ask(query.clone()).await?
        {
            return Ok(found);
        }
        catch_up(caller, worker).await?;
        ask(query).await?.map_err(|error| refusal(caller, error))
    })
}

#[mutation(ListFromOldState => true)]
fn needs_no_news(query: &Query) -> bool {
    query.is_lasting()
}

/// The key of a topic that sets the strategy of `part`.
pub fn strategy_key(part: Part) -> &'static str {
    match part {
        Part::Key => CONFLUENT_KEY_SUBJECT_NAME_STRATEGY.name,
        Part::Value => CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY.name,
    }
}

/// Returns the encoder for one part of new records in `topic`.
pub(crate) async fn encoder(caller: &Caller, topic: &str, part: Part, choice: Choice) -> Result<Encoder, Refusal> {
    let image = caller.node.directory.image();
    let strategy = image.topic(topic).and_then(|it| Strategy::from_name(it.overrides.get(strategy_key(part))?));
    let choice = Choice { strategy, ..choice };
    let worker = worker(caller)?;
    let topic = topic.to_owned();
    let access = access(caller);
    catch_up(caller, worker).await?;
    let found = worker.parse(move |view| view.encoder(&topic, part, &choice, &access)).await?;
    found.map_err(|error| refusal(caller, error))
}
