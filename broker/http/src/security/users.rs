//! Lists users, sets their passwords, and deletes them.

use actix_web::web::{Bytes, Json, Path};
use actix_web::{HttpResponse, delete, get, post};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use millrace_host::text;
use millrace_protocol::scram::{Keys, are_equal, salted_password};
use millrace_server::random;
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, ScramMechanism, Secret};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::login;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// A user.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct User {
    /// The name, without `User:`.
    name: String,
    /// The SCRAM mechanisms for which the user has a credential.
    mechanisms: Vec<&'static str>,
}

/// A user to create, or a new password for an existing one.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewUser {
    /// The name, without `User:`.
    name: String,
    /// The password. Only salted keys of it are stored.
    password: String,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list, RouteAccess::Cluster(Operation::Describe)),
        Route::new(describe, RouteAccess::Cluster(Operation::Describe)),
        Route::new(set, RouteAccess::Cluster(Operation::Alter)),
        Route::new(delete, RouteAccess::Cluster(Operation::Alter)),
    ]
}

/// The users, in the order of their names.
#[utoipa::path(tag = "security",
    responses((status = 200, body = [User]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/users")]
async fn list(caller: Caller) -> Result<Json<Vec<User>>, ApiError> {
    let response = caller.call(&DescribeUserScramCredentialsRequest::default().with_users(None), 0).await?;
    ApiError::check(response.error_code, response.error_message.as_deref())?;
    let users = response.results.iter().map(|user| {
        let mechanisms = user.credential_infos.iter().filter_map(|info| ScramMechanism::from_code(info.mechanism));
        User { name: user.user.to_string(), mechanisms: mechanisms.map(ScramMechanism::name).collect() }
    });
    Ok(Json(users.collect()))
}

/// One user.
#[utoipa::path(tag = "security", params(("name", description = "The user's name")),
    responses((status = 200, body = User), (status = "default", body = ErrorBody)))]
#[get("/api/v1/users/{name}")]
async fn describe(caller: Caller, name: Path<String>) -> Result<Json<User>, ApiError> {
    let mechanisms = stored_mechanisms(&caller, &name)?.into_iter().map(ScramMechanism::name).collect();
    Ok(Json(User { name: name.into_inner(), mechanisms }))
}

/// Returns the mechanisms for which a user has a credential. Without any, the user does not exist.
fn stored_mechanisms(caller: &Caller, name: &str) -> Result<Vec<ScramMechanism>, ApiError> {
    let image = caller.node.directory.image();
    let all = ScramMechanism::EVERY.iter().copied();
    let stored: Vec<_> = all.filter(|one| image.security().credential(name, *one).is_some()).collect();
    if stored.is_empty() {
        return Err(ApiError::missing(ErrorCode::ResourceNotFound, format!("there is no user {name}")));
    }
    Ok(stored)
}

/// Creates a user, or changes its password. The password is valid for both SCRAM mechanisms, PLAIN and HTTP.
#[utoipa::path(tag = "security", request_body = NewUser,
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[post("/api/v1/users")]
async fn set(caller: Caller, user: Body<NewUser>) -> Result<HttpResponse, ApiError> {
    let NewUser { name, password } = user.into_inner();
    let password = Secret::new(password);
    if password.expose().is_empty() {
        return Err(ApiError::bad(&"a password must not be empty"));
    }
    let image = caller.node.directory.image();
    let credential = move |mechanism: &ScramMechanism| {
        let stretch =
            |salt: &[u8], rounds: u32| salted_password(*mechanism, password.expose().as_bytes(), salt, rounds);
        // An unchanged password keeps its salt, and so its sessions.
        let kept = image.security().credential(&name, *mechanism).filter(|old| {
            let keys = Keys::of(*mechanism, stretch(&old.salt, old.iterations).expose());
            are_equal(keys.stored_key.expose(), old.stored_key.expose())
        });
        let new = || (random::bytes::<{ ScramMechanism::PAIRED_SALT_LEN }>().to_vec(), ScramMechanism::MIN_ITERATIONS);
        let (salt, iterations) = kept.map_or_else(new, |old| (old.salt.clone(), old.iterations));
        let salted = stretch(&salt, iterations);
        ScramCredentialUpsertion::default()
            .with_name(text(&name))
            .with_mechanism(mechanism.code())
            .with_iterations(iterations.cast_signed())
            .with_salt(Bytes::copy_from_slice(&salt))
            .with_salted_password(Bytes::copy_from_slice(salted.expose()))
    };
    let upsertions = login::on_worker(&caller, move || ScramMechanism::EVERY.iter().map(credential).collect()).await?;
    alter(&caller, &AlterUserScramCredentialsRequest::default().with_upsertions(upsertions)).await
}

/// Deletes a user's credentials, which ends its sessions. Its ACLs and quotas stay.
#[utoipa::path(tag = "security", params(("name", description = "The user's name")),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/users/{name}")]
async fn delete(caller: Caller, name: Path<String>) -> Result<HttpResponse, ApiError> {
    let stored = stored_mechanisms(&caller, &name)?.into_iter();
    let deletion = ScramCredentialDeletion::default().with_name(text(&name));
    let deletions = stored.map(|mechanism| deletion.clone().with_mechanism(mechanism.code())).collect();
    alter(&caller, &AlterUserScramCredentialsRequest::default().with_deletions(deletions)).await
}

async fn alter(caller: &Caller, request: &AlterUserScramCredentialsRequest) -> Result<HttpResponse, ApiError> {
    for result in caller.call(request, 0).await?.results {
        ApiError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(HttpResponse::NoContent().finish())
}
