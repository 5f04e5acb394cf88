//! The routes with which the console logs in, logs out, and learns what its user may do.

use actix_web::http::header::SET_COOKIE;
use actix_web::web::{Bytes, Data, Json, Query};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, delete, get, post};
use millrace_node::audit::Decision;
use millrace_services::console_sessions;
use millrace_services::error::ErrorBody;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{Principal, Secret};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::caller::Caller;
use super::error::ApiError;
use super::login::{self, cookie};
use super::site::SitePolicy;
use crate::route::{Route, RouteAccess};

/// The most bytes of a login, which an unauthenticated client may send.
pub(super) const LOGIN_MAX: usize = 8 << 10;

/// A user's name and password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Login {
    /// The name, without `User:`.
    user: String,
    /// The password.
    password: String,
}

/// The sender of a request, and its permissions.
#[derive(Serialize, ToSchema)]
pub(crate) struct Session {
    /// The identity whose ACLs apply, as `User:alice`.
    principal: String,
    /// The groups of its token, as `Group:x`. `Group:*` stands for groups that the broker could not read.
    groups: Vec<String>,
    /// `administrator` with ALTER on the cluster, else `observer` with DESCRIBE on it, else `user`.
    role: &'static str,
    /// Whether the broker checks ACLs. If not, everybody who gets in may do everything.
    acls_enabled: bool,
    /// The operations that are allowed on the cluster.
    cluster_operations: Vec<&'static str>,
    /// The operations that are allowed on the topic that the query names.
    topic_operations: Option<Vec<&'static str>>,
    /// The operations that are allowed on the group that the query names.
    group_operations: Option<Vec<&'static str>>,
    /// Whether there is a name under which a topic may be created.
    may_create_topics: bool,
    /// The value of the header `X-CSRF-Token`, which changes with the session's cookie need; `null` without a cookie.
    csrf_token: Option<String>,
}

/// The resources whose permissions are wanted besides those of the cluster.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct SessionOptions {
    /// The name of a topic, which need not exist.
    topic: Option<String>,
    /// The id of a group, which need not exist.
    group: Option<String>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(describe, RouteAccess::Login).for_commands(),
        Route::new(begin, RouteAccess::Nothing),
        Route::new(end, RouteAccess::Login),
    ]
}

/// The sender of this request, and its permissions.
#[utoipa::path(tag = "security", params(SessionOptions),
    responses((status = 200, body = Session), (status = "default", body = ErrorBody)))]
#[get("/api/v1/session")]
async fn describe(caller: Caller, request: HttpRequest, options: Query<SessionOptions>) -> Json<Session> {
    Json(session(&caller, &options, cookie::token(&caller.state, &request)))
}

/// Logs in, and sets the cookie of a new session. Programs send their password with each request instead.
#[utoipa::path(tag = "security", request_body = Login,
    responses((status = 200, body = Session, headers(("Set-Cookie" = String, description = "The session"))),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/session")]
async fn begin(
    mut caller: Caller,
    site: Data<SitePolicy>,
    request: HttpRequest,
    body: Result<Bytes, actix_web::Error>,
) -> Result<HttpResponse, ApiError> {
    if !site.protocol.has_sasl() {
        return Err(ApiError::bad(&format!("this interface takes no passwords: its protocol is {}", site.protocol)));
    }
    // The parser's own error is not passed on, since it may quote the password.
    let body = body.ok().filter(|_| request.content_type() == "application/json");
    let Login { user, password } = body.and_then(|body| serde_json::from_slice(&body).ok()).ok_or_else(|| {
        ApiError::bad(&"a login is a JSON object with `user` and `password`, of at most 8 KiB, as application/json")
    })?;
    let image = login::check_password(&caller, &user, Secret::new(password)).await?;
    if let Some(previous) = cookie::token(&caller.state, &request) {
        console_sessions::end(&caller, previous).await;
    }
    let token = console_sessions::begin(&caller, &image, &user).await;
    caller.user.requester.principal = Principal::user(&user);
    caller.user.is_admitted = true;
    caller.audit(Decision::LoggedIn { mechanism: "HTTP" });
    let cookie = cookie::set(&caller.state, token.expose());
    let session = session(&caller, &SessionOptions::default(), Some(token.expose()));
    Ok(HttpResponse::Ok().insert_header((SET_COOKIE, cookie)).json(session))
}

/// Logs out: ends the session of the request's cookie.
#[utoipa::path(tag = "security",
    responses((status = 204, headers(("Set-Cookie" = String, description = "Removes the cookie"))),
        (status = "default", body = ErrorBody)))]
#[delete("/api/v1/session")]
async fn end(caller: Caller, request: HttpRequest) -> HttpResponse {
    if let Some(token) = cookie::token(&caller.state, &request) {
        console_sessions::end(&caller, token).await;
    }
    HttpResponse::NoContent().insert_header((SET_COOKIE, cookie::remove(&caller.state))).finish()
}

fn session(caller: &Caller, options: &SessionOptions, token: Option<&str>) -> Session {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    let allowed = |operations: &[Operation], kind, name| {
        operations.iter().filter(|operation| caller.may(**operation, kind, name)).map(|one| one.name()).collect()
    };
    let on_cluster = |operation| caller.may(operation, ResourceType::Cluster, CLUSTER);
    let image = caller.node.directory.image();
    let authorizer = image.authorizer();
    let principal = &caller.requester.principal;
    let host = &caller.requester.host;
    let of_cluster = [Create, Alter, Describe, DescribeConfigs, AlterConfigs];
    let of_topic = [Read, Write, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
    let topic = options.topic.as_deref();
    let group = options.group.as_deref();
    Session {
        principal: principal.to_string(),
        groups: principal.groups().map(str::to_owned).collect(),
        role: match (on_cluster(Alter), on_cluster(Describe)) {
            (true, _) => "administrator",
            (false, true) => "observer",
            (false, false) => "user",
        },
        acls_enabled: authorizer.is_enabled(),
        cluster_operations: allowed(&of_cluster, ResourceType::Cluster, CLUSTER),
        topic_operations: topic.map(|topic| allowed(&of_topic, ResourceType::Topic, topic)),
        group_operations: group.map(|group| allowed(&[Read, Delete, Describe], ResourceType::Group, group)),
        may_create_topics: on_cluster(Create)
            || authorizer.allows_any(image.security(), principal, host, Create, ResourceType::Topic),
        csrf_token: token.map(console_sessions::csrf_token),
    }
}
