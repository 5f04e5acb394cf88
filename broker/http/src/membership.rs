//! The routes that change the set of brokers: operations, finalizing an upgrade, and forgetting a broker.
//!
//! The cluster remembers the last 32 operations that have ended. A drain, which moves all leaderships off a broker,
//! keeps the state `running` after the leaderships have moved. It is complete when its `partitions_left` is 0.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{LOCATION, ORIGIN};
use actix_web::web::{Json, Path, Query};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, delete, get, post};
use millrace_metadata::membership::{MembershipCommand, MembershipResult, OperationKind};
use millrace_metadata::{Command, CommandResult};
use millrace_services::error::{ErrorBody, ServiceError};
use millrace_services::moves::MovesPreview;
use millrace_services::operation::{Finalized, NewOperation, Operation};
use millrace_services::verdict::{admit_drain, preview_operation};
use millrace_types::{BrokerId, ErrorCode, acl};
use serde::Deserialize;
use utoipa::IntoParams;

use super::caller::Caller;
use super::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// How long the removal of a broker waits for its witnesses to move, and how often it looks.
const REMOVAL_WAIT: Duration = Duration::from_secs(3);
const REMOVAL_POLL: Duration = Duration::from_millis(50);

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let routes = [
        Route::new(begin, RouteAccess::Cluster(acl::Operation::Alter)),
        Route::new(list_operations, RouteAccess::Cluster(acl::Operation::Describe)),
        Route::new(describe_operation, RouteAccess::Cluster(acl::Operation::Describe)),
        Route::new(cancel, RouteAccess::Cluster(acl::Operation::Alter)),
        Route::new(undrain, RouteAccess::Cluster(acl::Operation::Alter)),
        Route::new(finalize, RouteAccess::Cluster(acl::Operation::Alter)),
        Route::new(forget, RouteAccess::Cluster(acl::Operation::Alter)),
    ];
    routes.map(Route::for_commands).into()
}

/// Begins an operation, or returns the one in progress with the same aim. A drain is refused if its broker may not stop.
#[utoipa::path(tag = "cluster", request_body = NewOperation,
    responses((status = 202, body = Operation,
            headers(("Location" = String, description = "The path of the operation"))),
        (status = 200, description = "The preview for `dry_run`", body = MovesPreview), (status = 409, body = ErrorBody),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/cluster/operations")]
async fn begin(caller: Caller, wanted: Body<NewOperation>) -> Result<HttpResponse, ApiError> {
    let kind = wanted.aim().map_err(|fault| ApiError::bad(&fault))?;
    if let (OperationKind::Drain { broker }, false) = (kind, wanted.force) {
        admit_drain(&caller, broker).await?;
    }
    if wanted.dry_run {
        return Ok(HttpResponse::Ok().json(preview_operation(&caller, kind, wanted.bytes_per_second).await?));
    }
    match change(&caller, MembershipCommand::Begin { kind, bytes_per_second: wanted.bytes_per_second }).await? {
        MembershipResult::Begun(number) => accepted(&caller, number),
        MembershipResult::Done | MembershipResult::Admitted(_) | MembershipResult::Reserved(_) => Err(unexpected()),
    }
}

/// The operations in progress and those that have recently ended, by number.
#[utoipa::path(tag = "cluster", responses((status = 200, body = [Operation])))]
#[get("/api/v1/cluster/operations")]
async fn list_operations(caller: Caller) -> Json<Vec<Operation>> {
    Json(operations(&caller))
}

/// One operation with its progress.
#[utoipa::path(tag = "cluster", params(("number", description = "The operation's number")),
    responses((status = 200, body = Operation), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/operations/{number}")]
async fn describe_operation(caller: Caller, number: Path<u64>) -> Result<Json<Operation>, ApiError> {
    find(&caller, *number).map(Json)
}

/// Cancels an operation. Partitions that have finished moving stay where they are; those still moving return to their
/// original brokers.
#[utoipa::path(tag = "cluster", params(("number", description = "The operation's number")),
    responses((status = 200, body = Operation), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/cluster/operations/{number}")]
async fn cancel(caller: Caller, number: Path<u64>) -> Result<Json<Operation>, ApiError> {
    let cancelled = change(&caller, MembershipCommand::Cancel(*number)).await;
    match (cancelled, find(&caller, *number)) {
        (Err(refusal), Err(missing)) if refusal.status_code() == StatusCode::CONFLICT => Err(missing),
        (cancelled, found) => cancelled.and(found).map(Json),
    }
}

/// Lets a drained broker lead again. If it was drained as degraded, the same cause does not drain it for an hour.
#[utoipa::path(tag = "cluster", params(("id", description = "The broker's id")),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/brokers/{id}/drain")]
async fn undrain(caller: Caller, id: Path<i32>) -> Result<HttpResponse, ApiError> {
    let broker = BrokerId(*id);
    let image = caller.node.directory.image();
    if image.broker(broker).is_none() {
        return Err(ApiError::missing(ErrorCode::BrokerIdNotRegistered, format!("there is no broker {broker}")));
    }
    millrace_services::undrain::undrain(&caller, broker).await?;
    let drain = image.membership().operation_of(broker).filter(|one| one.kind == OperationKind::Drain { broker });
    if let Some(drain) = drain {
        change(&caller, MembershipCommand::Cancel(drain.number)).await?;
    }
    Ok(HttpResponse::NoContent().finish())
}

#[derive(Debug, Deserialize, IntoParams)]
struct Finalization {
    /// The ids of brokers that are lost for good, and need not be upgraded, separated by commas.
    without: Option<String>,
}

/// Finalizes an upgrade. Afterwards the previous release cannot run in this cluster.
#[utoipa::path(tag = "cluster", params(Finalization),
    responses((status = 200, body = Finalized), (status = 409, body = ErrorBody),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/cluster/finalize")]
async fn finalize(
    caller: Caller,
    request: HttpRequest,
    wanted: Query<Finalization>,
) -> Result<Json<Finalized>, ApiError> {
    // Protect against cross-site requests. A browser lets any web page send a POST to another site, but with a JSON
    // content type it first asks that site for permission (a CORS preflight). So require JSON if the request comes from
    // a browser, which the `Origin` header shows.
    if request.headers().contains_key(ORIGIN) && request.content_type() != "application/json" {
        return Err(ApiError::bad(&"a request from a web page needs the content type application/json"));
    }
    let command = match &wanted.without {
        None => MembershipCommand::Finalize,
        Some(ids) => {
            let lost: Result<Vec<BrokerId>, _> = ids.split(',').map(|id| id.parse().map(BrokerId)).collect();
            MembershipCommand::FinalizeWithout(
                lost.map_err(|_| ApiError::bad(&"without: this is no list of broker ids"))?,
            )
        }
    };
    change(&caller, command).await?;
    Ok(Json(Finalized { feature_level: caller.node.directory.image().membership().feature_level }))
}

/// Removes a broker that has no replica and is no acceptor (votes on metadata changes). A data broker's witnesses move
/// first: with 202, that decommission still runs. A broker of role `witness` must have none.
#[utoipa::path(tag = "cluster", params(("id", description = "The broker's id")),
    responses((status = 204), (status = 409, body = ErrorBody),
        (status = 202, body = Operation, headers(("Location" = String, description = "The path of the operation"))),
        (status = "default", body = ErrorBody)))]
#[delete("/api/v1/brokers/{id}")]
async fn forget(caller: Caller, id: Path<i32>) -> Result<HttpResponse, ApiError> {
    let id = BrokerId(*id);
    let result = change(&caller, MembershipCommand::Forget(id)).await?;
    let deadline = caller.host.instant().after(REMOVAL_WAIT);
    while let MembershipResult::Begun(number) = result
        && caller.node.directory.image().broker(id).is_some()
    {
        if caller.host.instant() >= deadline {
            return accepted(&caller, number);
        }
        caller.host.sleep(REMOVAL_POLL).await;
    }
    Ok(HttpResponse::NoContent().finish())
}

async fn change(caller: &Caller, command: MembershipCommand) -> Result<MembershipResult, ApiError> {
    let described = format!("membership change {command:?}");
    match caller.host.submit(Command::Membership(command)).await {
        CommandResult::Membership(result) => {
            caller.changed(described);
            Ok(result)
        }
        CommandResult::Failed(error) => Err(ServiceError::of_membership(error).into()),
        _ => Err(unexpected()),
    }
}

pub(crate) fn unexpected() -> ApiError {
    ApiError(ServiceError::unexpected_result())
}

fn accepted(caller: &Caller, number: u64) -> Result<HttpResponse, ApiError> {
    let location = (LOCATION, format!("/api/v1/cluster/operations/{number}"));
    Ok(HttpResponse::Accepted().insert_header(location).json(find(caller, number)?))
}

fn operations(caller: &Caller) -> Vec<Operation> {
    let directory = &caller.node.directory;
    let image = directory.image();
    let mut operations: Vec<Operation> =
        Operation::running(&image, directory).chain(Operation::ended(&image)).collect();
    operations.sort_by_key(|operation| operation.number);
    operations
}

fn find(caller: &Caller, number: u64) -> Result<Operation, ApiError> {
    operations(caller).into_iter().find(|operation| operation.number == number).ok_or_else(|| {
        let message = if (1..=caller.node.directory.image().membership().last_operation).contains(&number) {
            format!("operation {number} has ended, and the cluster keeps only more recent ones")
        } else {
            format!("there is no operation {number}")
        };
        ApiError::missing(ErrorCode::ResourceNotFound, message)
    })
}
