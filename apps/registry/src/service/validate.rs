//! Tells the leaders of this broker whether topics with validation take the schemas of a batch.
//!
//! If a topic validates schemas, the producer's connection checks the schema ids of each batch
//! (`core/node/src/policy/registry.rs`). It looks them up in the broker's cache of ids that the registry has
//! confirmed, and asks the registry about the others. The connection's later requests wait meanwhile, so batches keep
//! their order. The registry refuses an id only after it has read `_schemas` up to the committed end. Each record that
//! the registry replays invalidates the whole cache, since it may delete a confirmed schema.
//!
//! Validation accepts a new schema version at once. It refuses a deleted version after about a second, even if the
//! version is only soft-deleted. If a topic's subject has no version left, `millrace schema delete` warns, and
//! `millrace explain` reports the topic as unwritable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::poll_fn;
use millrace_metadata::Topic;
use millrace_node::apps::registered;
use millrace_schemas::registry::View;
use millrace_services::caller::Caller;
use millrace_types::schema::{Part, SchemaUse, Strategy};
use millrace_types::shell::fill;
use tokio::sync::{mpsc, oneshot};

use super::follow::catch_up;
use super::refusal::Refusal;
use super::worker::Worker;

/// The most questions in progress.
const MAX_CONCURRENCY: usize = 128;

/// How long an explanation waits for the registry.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers questions until the broker stops. One that cannot be answered is dropped.
pub fn serve_validations(
    broker: Caller,
    mut questions: mpsc::Receiver<(Vec<SchemaUse>, oneshot::Sender<Bytes>)>,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        let broker = &broker;
        let serve = |(uses, reply): (Vec<SchemaUse>, oneshot::Sender<Bytes>)| async move {
            if let Some(worker) = Worker::of(broker)
                && let Ok(objections) = validate(broker, worker, uses.into()).await
            {
                let _has_left = reply.send(registered::encode(&objections));
            }
        };
        poll_fn(|context| questions.poll_recv(context)).for_each_concurrent(MAX_CONCURRENCY, serve).await;
    })
}

/// Only a registry that has read all changes up to now may refuse. Another broker may just have registered the schema.
async fn validate(broker: &Caller, worker: Worker<'_>, uses: Arc<[SchemaUse]>) -> Result<Vec<Option<String>>, Refusal> {
    let known = objections(broker, worker, &uses).await?;
    if known.iter().all(Option::is_none) {
        return Ok(known);
    }
    catch_up(broker, worker).await?;
    objections(broker, worker, &uses).await
}

async fn objections(
    broker: &Caller,
    worker: Worker<'_>,
    uses: &Arc<[SchemaUse]>,
) -> Result<Vec<Option<String>>, Refusal> {
    let generation = broker.node.apps.registered.generation();
    let asked = Arc::clone(uses);
    let found: Vec<_> =
        worker.ask(move |view: &View| asked.iter().map(|used| view.objection(used)).collect()).await??;
    let confirmed = uses.iter().zip(&found).filter(|(_, objection)| objection.is_none());
    broker.node.apps.registered.confirm(generation, confirmed.map(|(used, _)| used.clone()));
    Ok(found)
}

/// Returns a finding and its advice, if the validation of `topic` is known to refuse every key or every value.
pub(crate) async fn obstacle(caller: &Caller, topic: &Topic) -> Option<(String, String)> {
    for (part, strategy) in Part::BOTH.into_iter().zip(topic.settings.validation) {
        let Some(strategy) = strategy.filter(|_| !topic.is_mirror()) else { continue };
        let key = format!("confluent.{}.schema.validation", part.name());
        let found = |cause: &str, remedy: &str| {
            let finding = format!("The topic refuses every {}: it has {key}, and {cause}.", part.name());
            let advice = format!("{remedy}, or run `millrace topic alter TOPIC --set {key}=false`.");
            Some((finding, fill(&advice, &[("TOPIC", &topic.name)])))
        };
        let Some(worker) = Worker::of(caller) else {
            return found("the schema registry is off", "Set schema.registry.enable=true");
        };
        let name = Arc::clone(&topic.name);
        let lacks_subject = async {
            catch_up(caller, worker).await.ok()?;
            worker.ask(move |view| Ok(view.lacks_subject(&name, part, strategy))).await.ok()?.ok()
        };
        if caller.host.within(EXPLAIN_TIMEOUT, lacks_subject).await.flatten()? {
            let cause = match strategy {
                Strategy::Topic => format!("the subject {} has no version", part.subject(&topic.name)),
                Strategy::Record | Strategy::TopicRecord => "no subject fits its strategy".to_owned(),
            };
            return found(&cause, "Add a schema with `millrace schema register SUBJECT FILE`");
        }
    }
    None
}
