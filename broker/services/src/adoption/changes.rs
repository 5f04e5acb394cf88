//! Plans, starts and ends a link, and promotes or recopies its topics.

use std::sync::Arc;

use millrace_mirror::host::Here;
use millrace_mirror::plan;
use millrace_mirror::promotion::{self, Dropped};
use millrace_mirror::timing::Timing;
use millrace_types::acl::{Operation, ResourceType};
use serde::Deserialize;
use tokio::sync::{Mutex, oneshot};
use utoipa::IntoParams;

use super::connect::{connect, source};
use super::documents::{AdoptionPlan, NewLink, OffsetRange, Promoted, PromotionRequest, Recopied, RecopyRequest};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::ours::Ours;

/// The most changes that run on a broker at a time.
const CHANGES_MAX: usize = 16;

#[derive(Default)]
struct Changes {
    /// Each change in progress holds a clone.
    slots: Arc<()>,
    /// Held during a checked promotion. A second one could rely on a fence that the first then lifts.
    promotion: Mutex<()>,
}

/// The options of the end of a link.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub struct EndOptions {
    /// Ends the link although mirrors exist. They stay readable.
    #[serde(default)]
    keep_mirrors: bool,
}

/// Runs `change` to its end although the client may leave. So it reaches the audit log, and leaves no fence behind.
async fn detached<T: 'static>(
    caller: Caller,
    change: impl AsyncFnOnce(&Caller) -> Result<T, ServiceError> + 'static,
) -> Result<T, ServiceError> {
    let slot = Arc::clone(&caller.state::<Changes>().slots);
    if Arc::strong_count(&slot) > CHANGES_MAX + 1 {
        return Err(under_way(&format!("{CHANGES_MAX} changes of the adoption")));
    }
    let (host, (reply, task)) = (Arc::clone(&caller.host), oneshot::channel());
    host.spawn(Box::pin(async move {
        let _slot = slot;
        let log = |error: &ServiceError| tracing::info!(request = caller.request, %error, "a request has failed");
        let _has_left = reply.send(change(&caller).await.inspect_err(log));
    }));
    task.await.map_err(|error| ServiceError::internal(error.to_string()))?
}

fn under_way(work: &str) -> ServiceError {
    ServiceError::new(StatusCode::CONFLICT, "UNDER_WAY", format!("this broker already runs {work}; try again shortly"))
}

/// Checks the addresses, and returns the link's name and pattern.
fn complete(caller: &Caller, wanted: &NewLink) -> Result<(String, String), ServiceError> {
    plan::check_addresses(&wanted.addresses)?;
    let image = caller.image();
    let (name, pattern) = image.link().map_or(("source", ".*"), |link| (&link.name, &link.pattern));
    Ok((wanted.name.as_deref().unwrap_or(name).to_owned(), wanted.pattern.as_deref().unwrap_or(pattern).to_owned()))
}

/// Reads another cluster, and lists the things that a link would copy or leave out.
pub fn plan_link(caller: Caller, wanted: NewLink) -> Reply<'static, AdoptionPlan> {
    Box::pin(async move {
        let (_, pattern) = complete(&caller, &wanted)?;
        Ok(plan::plan(&*connect(&caller, &wanted.addresses, None)?, &caller, &pattern).await?.into())
    })
}

/// Starts to follow another cluster, or changes the addresses or the pattern of the link to it.
pub fn start(caller: Caller, wanted: NewLink) -> Reply<'static, AdoptionPlan> {
    Box::pin(async move {
        let ((name, pattern), addresses) = (complete(&caller, &wanted)?, wanted.addresses);
        let change = async move |caller: &Caller| {
            let plan = plan::start(&*connect(caller, &addresses, None)?, caller, &name, &addresses, &pattern).await?;
            caller.changed(format!(
                "linked the topics {pattern} of cluster {} at {}",
                plan.cluster_id,
                addresses.join(",")
            ));
            Ok(plan.into())
        };
        detached(caller, change).await
    })
}

/// Ends the link.
pub fn end(caller: Caller, options: EndOptions) -> Reply<'static, ()> {
    Box::pin(async move {
        let keep_mirrors = options.keep_mirrors;
        let change = async move |caller: &Caller| {
            promotion::end(caller, keep_mirrors).await?;
            caller.changed("ended the link to the source".to_owned());
            Ok(())
        };
        detached(caller, change).await
    })
}

/// Makes mirrors writable, for good.
pub fn promote(caller: Caller, wanted: PromotionRequest) -> Reply<'static, Promoted> {
    Box::pin(async move {
        let PromotionRequest { topics, all, fence, accept_loss } = wanted;
        if all != topics.is_empty() {
            return Err(ServiceError::bad(&"name either `topics` or `all`"));
        }
        if fence && accept_loss {
            return Err(ServiceError::bad(
                &"a promotion that accepts a loss does not contact the source, so it cannot fence",
            ));
        }
        let change = async move |caller: &Caller| {
            let chosen = (!all).then_some(&topics[..]);
            let before = caller.image();
            let (done, manner) = if accept_loss {
                (promotion::force(caller, Timing::default(), chosen).await, "accepting a loss")
            } else {
                let turn = &caller.state::<Changes>().promotion;
                let _alone = turn.try_lock().map_err(|_| under_way("the check of a promotion"))?;
                let done = promotion::promote(&*source(caller)?, caller, Timing::default(), chosen, fence).await;
                (done, if fence { "with a fence and a check" } else { "with a check" })
            };
            // An order holds although the wait for its cuts may have failed.
            let (after, named) = (caller.image(), topics.iter().filter_map(|name| before.topic(name)));
            let mirrors = named.chain(before.topics().filter(|_| all)).filter(|topic| topic.is_mirror());
            let ordered = mirrors.filter_map(|topic| after.topic_by_id(topic.id)).filter(|topic| !topic.is_mirror());
            let names: Vec<&str> = ordered.map(|topic| &*topic.name).collect();
            if !names.is_empty() {
                caller.changed(format!("promoted, {manner}: {}", names.join(", ")));
            }
            Ok(Promoted { partitions: done?.partitions.into_iter().map(Into::into).collect() })
        };
        detached(caller, change).await
    })
}

/// Deletes a topic here, and mirrors it anew.
pub fn recopy(caller: Caller, wanted: RecopyRequest) -> Reply<'static, Recopied> {
    Box::pin(async move {
        let RecopyRequest { topic, confirm } = wanted;
        caller.require(Operation::Delete, ResourceType::Topic, &topic)?;
        let change = async move |caller: &Caller| {
            let outcome =
                promotion::recopy(&*source(caller)?, caller, &topic, &Ours::new(&caller.as_broker()), confirm).await?;
            if outcome.done {
                caller.changed(format!("deleted topic {topic}, to copy it anew"));
            }
            let range = |Dropped { partition, from, to }| OffsetRange { topic: topic.clone(), partition, from, to };
            Ok(Recopied { done: outcome.done, dropped: outcome.dropped.into_iter().map(range).collect() })
        };
        detached(caller, change).await
    })
}
