//! Tells the leaders of this broker whether topics with validation take the schemas of a batch.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::poll_fn;
use millrace_node::registered;
use millrace_schemas::registry::View;
use millrace_types::schema::SchemaUse;
use tokio::sync::{mpsc, oneshot};

use super::follow::catch_up;
use super::refusal::Refusal;
use super::worker::Worker;
use crate::caller::Caller;

/// The most questions in progress.
const MAX_CONCURRENCY: usize = 128;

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
    let (generation, asked) = (broker.node.registered.generation(), Arc::clone(uses));
    let found: Vec<_> =
        worker.ask(move |view: &View| asked.iter().map(|used| view.objection(used)).collect()).await??;
    let confirmed = uses.iter().zip(&found).filter(|(_, objection)| objection.is_none());
    broker.node.registered.confirm(generation, confirmed.map(|(used, _)| used.clone()));
    Ok(found)
}
