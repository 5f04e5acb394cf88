//! The routes that plan, start and end a link, and that promote or recopy its topics.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::{Json, Query};
use actix_web::{HttpResponse, delete, post, put};
use millrace_mirror::host::Here;
use millrace_mirror::plan;
use millrace_mirror::promotion::{self, Dropped};
use millrace_mirror::timing::Timing;
use millrace_types::acl::{Operation, ResourceType};
use serde::Deserialize;
use utoipa::IntoParams;

use super::connect::{connect, source};
use super::documents::{AdoptionPlan, NewLink, OffsetRange, Promoted, PromotionRequest, Recopied, RecopyRequest};
use super::ours::Ours;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::route::{Need, Route};

/// The most changes that run on a broker at a time.
const CHANGES_MAX: usize = 16;

/// The most bootstrap addresses of a request.
const ADDRESSES_MAX: usize = 100;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
struct EndOptions {
    /// Ends the link although mirrors exist. They stay readable.
    #[serde(default)]
    keep_mirrors: bool,
}

/// Returns the routes of this module. Even a plan makes the broker connect to an address that the user chooses.
pub(super) fn routes() -> Vec<Route> {
    let need = Need::Cluster(Operation::Alter);
    vec![
        Route::new(plan_link, need).for_commands(),
        Route::new(start, need).for_commands(),
        Route::new(end, need).for_commands(),
        Route::new(promote, need).for_commands(),
        Route::new(recopy, need).for_commands(),
    ]
}

/// Runs `change` to its end although the client may leave. So it reaches the audit log, and leaves no fence behind.
async fn detached<T: 'static>(
    caller: Caller,
    change: impl AsyncFnOnce(&Caller) -> Result<T, ApiError> + 'static,
) -> Result<T, ApiError> {
    let slot = Arc::clone(&caller.adoption.changes);
    if Arc::strong_count(&slot) > CHANGES_MAX + 1 {
        return Err(under_way(&format!("{CHANGES_MAX} changes of the adoption")));
    }
    let task = actix_rt::spawn(async move {
        let _slot = slot;
        change(&caller)
            .await
            .inspect_err(|error| tracing::info!(request = caller.request, %error, "a request has failed"))
    });
    task.await.map_err(|error| ApiError::internal(error.to_string()))?
}

fn under_way(work: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "UNDER_WAY", format!("this broker already runs {work}; try again shortly"))
}

/// Checks the addresses, and returns the link's name and pattern.
fn complete(caller: &Caller, wanted: &NewLink) -> Result<(String, String), ApiError> {
    if !(1..=ADDRESSES_MAX).contains(&wanted.addresses.len()) {
        return Err(ApiError::bad(&format!("name 1 to {ADDRESSES_MAX} addresses of the source")));
    }
    let is_valid =
        |(host, port): (&str, &str)| !host.is_empty() && !host.contains([',', ' ']) && port.parse::<u16>().is_ok();
    if let Some(wrong) = wanted.addresses.iter().find(|one| !one.rsplit_once(':').is_some_and(is_valid)) {
        return Err(ApiError::bad(&format!("the address `{wrong:.300}` is not of the form HOST:PORT")));
    }
    let image = caller.image();
    let (name, pattern) = image.link().map_or(("source", ".*"), |link| (&link.name, &link.pattern));
    Ok((wanted.name.as_deref().unwrap_or(name).to_owned(), wanted.pattern.as_deref().unwrap_or(pattern).to_owned()))
}

/// Reads another cluster, and lists the things that a link would copy or leave out. It changes nothing.
#[utoipa::path(tag = "adoption", request_body = NewLink,
    responses((status = 200, body = AdoptionPlan), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/plan")]
async fn plan_link(caller: Caller, wanted: Json<NewLink>) -> Result<Json<AdoptionPlan>, ApiError> {
    let (_, pattern) = complete(&caller, &wanted)?;
    Ok(Json(plan::plan(&connect(&caller, &wanted.addresses, None)?, &caller, &pattern).await?.into()))
}

/// Starts to follow another cluster, or changes the addresses or the pattern of the link to it.
#[utoipa::path(tag = "adoption", request_body = NewLink,
    responses((status = 200, body = AdoptionPlan), (status = "default", body = ErrorBody)))]
#[put("/api/v1/adoption")]
async fn start(caller: Caller, wanted: Json<NewLink>) -> Result<Json<AdoptionPlan>, ApiError> {
    let ((name, pattern), addresses) = (complete(&caller, &wanted)?, wanted.into_inner().addresses);
    let change = async move |caller: &Caller| {
        let plan = plan::start(&connect(caller, &addresses, None)?, caller, &name, &addresses, &pattern).await?;
        caller.changed(format!(
            "linked the topics {pattern} of cluster {} at {}",
            plan.cluster_id,
            addresses.join(",")
        ));
        Ok(Json(plan.into()))
    };
    detached(caller, change).await
}

/// Ends the link. Writes at the source are then no longer noticed.
#[utoipa::path(tag = "adoption", params(EndOptions), responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/adoption")]
async fn end(caller: Caller, options: Query<EndOptions>) -> Result<HttpResponse, ApiError> {
    let keep_mirrors = options.keep_mirrors;
    let change = async move |caller: &Caller| {
        promotion::end(caller, keep_mirrors).await?;
        caller.changed("ended the link to the source".to_owned());
        Ok(HttpResponse::NoContent().finish())
    };
    detached(caller, change).await
}

/// Makes mirrors writable, for good. The check takes 10 to 15 s, and goes on if the client leaves.
#[utoipa::path(tag = "adoption", request_body = PromotionRequest,
    responses((status = 200, body = Promoted), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/promote")]
async fn promote(caller: Caller, wanted: Json<PromotionRequest>) -> Result<Json<Promoted>, ApiError> {
    let PromotionRequest { topics, all, fence, accept_loss } = wanted.into_inner();
    if all != topics.is_empty() {
        return Err(ApiError::bad(&"name either `topics` or `all`"));
    }
    if fence && accept_loss {
        return Err(ApiError::bad(&"a promotion that accepts a loss does not contact the source, so it cannot fence"));
    }
    let change = async move |caller: &Caller| {
        let chosen = (!all).then_some(&topics[..]);
        let before = caller.image();
        let (done, manner) = if accept_loss {
            (promotion::force(caller, Timing::default(), chosen).await, "accepting a loss")
        } else {
            let _alone = caller.adoption.promotion.try_lock().map_err(|_| under_way("the check of a promotion"))?;
            let done = promotion::promote(&source(caller)?, caller, Timing::default(), chosen, fence).await;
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
        Ok(Json(Promoted { partitions: done?.partitions.into_iter().map(Into::into).collect() }))
    };
    detached(caller, change).await
}

/// Deletes a topic here, and mirrors it anew. It also needs DELETE on the topic.
#[utoipa::path(tag = "adoption", request_body = RecopyRequest,
    responses((status = 200, body = Recopied), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/recopy")]
async fn recopy(caller: Caller, wanted: Json<RecopyRequest>) -> Result<Json<Recopied>, ApiError> {
    let RecopyRequest { topic, confirm } = wanted.into_inner();
    caller.require(Operation::Delete, ResourceType::Topic, &topic)?;
    let change = async move |caller: &Caller| {
        let outcome = promotion::recopy(&source(caller)?, caller, &topic, &Ours::new(caller), confirm).await?;
        if outcome.done {
            caller.changed(format!("deleted topic {topic}, to copy it anew"));
        }
        let range = |Dropped { partition, from, to }| OffsetRange { topic: topic.clone(), partition, from, to };
        Ok(Json(Recopied { done: outcome.done, dropped: outcome.dropped.into_iter().map(range).collect() }))
    };
    detached(caller, change).await
}
