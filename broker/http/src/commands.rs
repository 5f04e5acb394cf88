//! Serves the requests that the command line sends through a Kafka connection, for the user of that connection.
//!
//! Such a request reaches the same handler as over HTTP, but only if its route is marked for commands.
//!
//! The HTTP port listens on loopback by default, so a command on another machine cannot reach it. So
//! `millrace cluster --bootstrap` puts its HTTP request into a tagged field of a DescribeCluster request, and sends
//! that to the Kafka port. A command takes a 32nd of the pool `searches`. If the user's share of that pool is used up,
//! the client repeats the command.

use actix_http::{Payload, Request};
use actix_service::{IntoServiceFactory, Service, ServiceFactory};
use actix_web::body::{MessageBody, to_bytes};
use actix_web::dev::{AppConfig, ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use actix_web::web::{Data, ServiceConfig};
use actix_web::{App, Error, HttpMessage, ResponseError};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::poll_fn;
use millrace_node::command::ClientCommand;
use millrace_services::command::Command;
use millrace_services::host::Requester;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use super::State;
use super::caller::Caller;
use super::error::ApiError;

/// The `User-Agent` of the command line.
const COMMAND_AGENT: &str = "millrace";

/// Runs the commands of Kafka clients with `routes`, until the broker stops.
pub(super) async fn serve(state: Data<State>, routes: impl FnOnce(&mut ServiceConfig)) {
    let Some(mut commands) = state.shared.clients.commands.take() else { return };
    let app = App::new().app_data(state.clone()).configure(routes);
    let Ok(service) = app.into_factory().new_service(AppConfig::default()).await else { return };
    let state = &state;
    let service = &service;
    let all = poll_fn(|context| commands.poll_recv(context)).for_each_concurrent(
        None,
        |(command, reply): (ClientCommand, oneshot::Sender<Bytes>)| async move {
            let user = Requester { principal: command.principal.clone(), host: command.host.clone() };
            // Without a reply, the client repeats its command.
            let Some(_place) = state.broker.records.hold_command(&user, command.body.len()) else { return };
            let (status, body) = match request(state, command) {
                Ok(request) => respond(service, request).await,
                Err(error) => (error.status_code().as_u16(), to_bytes(error.error_response().into_body()).await.ok()),
            };
            let _has_left = reply.send([&status.to_be_bytes()[..], &body.unwrap_or_default()[..]].concat().into());
        },
    );
    all.await;
}

/// Whether a request comes from the command line, through a Kafka connection or over HTTP.
pub(crate) fn is_command(request: &ServiceRequest) -> bool {
    request.headers().get(USER_AGENT).is_some_and(|agent| agent == COMMAND_AGENT)
}

/// The body stays text. As a tree it could take 100 times its size, before any check of permissions.
fn read(command: &[u8]) -> Result<Command<&RawValue>, ApiError> {
    serde_json::from_slice(command).map_err(|error| ApiError::bad(&error))
}

fn request(state: &Data<State>, ClientCommand { principal, host, body }: ClientCommand) -> Result<Request, ApiError> {
    if state.has_login && principal.is_anonymous() {
        let message = "the admin interface needs a login, and this Kafka connection has none. Log in, or use --admin";
        return Err(ApiError::no_login(message));
    }
    let Command { method, path, body } = read(&body)?;
    let body = body.map(|body| Bytes::copy_from_slice(body.get().as_bytes())).unwrap_or_default();
    let mut request: Request = Request::with_payload(Payload::from(body));
    let head = request.head_mut();
    head.method = method.parse().map_err(|error| ApiError::bad(&error))?;
    head.uri = path.parse().map_err(|error| ApiError::bad(&error))?;
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.insert(USER_AGENT, HeaderValue::from_static(COMMAND_AGENT));
    let user = millrace_services::caller::Caller {
        requester: Requester { principal, host },
        request: format!("{method} {}", request.path()),
        agent: "a Kafka connection".to_owned(),
        ..state.broker.clone()
    };
    request.extensions_mut().insert(Caller { state: state.clone(), user });
    Ok(request)
}

async fn respond<B: MessageBody>(
    service: &impl Service<Request, Response = ServiceResponse<B>, Error = Error>,
    request: Request,
) -> (u16, Option<Bytes>) {
    match service.call(request).await {
        Ok(response) => (response.status().as_u16(), to_bytes(response.into_body()).await.ok()),
        Err(error) => {
            let response = error.error_response();
            (response.status().as_u16(), to_bytes(response.into_body()).await.ok())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_of_a_command_is_passed_on_as_text() {
        let body = |command: &'static str| read(command.as_bytes()).ok().map(|it| it.body.map(RawValue::get));
        assert_eq!(body(r#"{"method":"PUT","path":"/","body":[ 1.0e0 ]}"#), Some(Some("[ 1.0e0 ]")));
        assert_eq!(body(r#"{"method":"GET","path":"/","body":null}"#), Some(None));
    }
}
