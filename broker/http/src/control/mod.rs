//! The control port of `millrace dev`: faults, the state of brokers, leaders, and waits.
//!
//! It belongs to no broker, so it answers while all of them are stopped, and `millrace serve` cannot reach its routes.
//!
//! Every local process may use the port. To keep web pages out, it rejects a request whose `Host` header is not local,
//! and any request with an `Origin` header.

mod fault;
mod steering;

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::http::header::ORIGIN;
use actix_web::middleware::DefaultHeaders;
use actix_web::web::{self, Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use millrace_node::fault::Faults;
use millrace_server::error::{StartError, chain};
use millrace_server::net::bind::Twin;
use millrace_services::caller::Caller;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::parameters::{Declared, body, refuse_empty_name};
use crate::port::Port;
use crate::route::BODY_MAX;
use crate::server::Servers;
use crate::site::{Hosts, SitePolicy};
use crate::{gate, routes};

const CONNECTIONS_MAX: usize = 64;

/// An order for a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the manual explains the routes of these names")]
pub enum Verb {
    Start,
    Stop,
    Kill,
    Pause,
    Resume,
}

const VERBS: [(&str, Verb); 5] = [
    ("start", Verb::Start),
    ("stop", Verb::Stop),
    ("kill", Verb::Kill),
    ("pause", Verb::Pause),
    ("resume", Verb::Resume),
];

/// The state of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerState {
    /// It runs, or waits for a majority to start with.
    Running,
    /// It stands still.
    Paused,
    /// It was stopped or killed.
    Stopped,
}

/// The brokers of a test.
pub trait Brokers: Send + Sync {
    /// Their ids.
    fn ids(&self) -> &[i32];

    /// The services of those that run.
    fn running(&self) -> Vec<Caller>;

    /// Gives an order to the broker with the index `at` in [`Self::ids`], and blocks until it is carried out.
    ///
    /// # Errors
    /// When the broker cannot start.
    fn switch(&self, at: usize, verb: Verb) -> Result<BrokerState, StartError>;
}

struct Control {
    faults: Faults,
    brokers: Arc<dyn Brokers>,
}

/// Serves the control routes on a free loopback port, and returns their URL.
///
/// # Errors
/// When the port cannot be bound, or its thread cannot be started.
pub fn start(faults: Faults, brokers: Arc<dyn Brokers>) -> Result<(String, Servers), StartError> {
    let site = SitePolicy { hosts: Hosts::Loopback, ..SitePolicy::of_monitoring() };
    let port = Port::bind(([127, 0, 0, 1], 0).into(), Twin::OfLoopback, "for faults", site, None)?;
    let control = Data::new(Control { faults, brokers });
    let server = port.serve(CONNECTIONS_MAX, None, move |config| {
        let headers = routes::HEADERS.into_iter().fold(DefaultHeaders::new(), DefaultHeaders::add);
        config.app_data(control).service(web::scope("").wrap(headers).default_service(web::to(answer)));
    })?;
    Ok((format!("{}/dev", port.url), Servers(vec![server])))
}

/// Refuses the parts of a request that its route would ignore. No route has parameters, and few have a body.
async fn checked_body(request: &HttpRequest, path: &[&str], payload: Payload) -> Result<web::Bytes, ApiError> {
    Declared::default().check(request)?;
    match (request.method().as_str(), path) {
        ("POST", ["dev", "faults" | "groups" | "topics", ..]) => {
            return body::read(request, payload.into_inner(), BODY_MAX).await;
        }
        ("DELETE", _) => refuse_empty_name(request.path())?,
        _ => {}
    }
    body::refuse(request, payload.into_inner()).await.map(|()| web::Bytes::new())
}

async fn answer(
    request: HttpRequest,
    site: Data<SitePolicy>,
    control: Data<Control>,
    payload: Payload,
) -> Result<HttpResponse, ApiError> {
    gate::check_host(&site, &request)?;
    // A browser adds this header to each POST and DELETE. This port serves no page, so every origin is foreign.
    if request.headers().contains_key(ORIGIN) {
        let message = "web pages cannot control brokers; send the request without an Origin header";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "FORBIDDEN_ORIGIN", message.to_owned()));
    }
    let faults = &control.faults;
    let brokers = &*control.brokers;
    let index = |id: &str| {
        let found = brokers.ids().iter().position(|known| known.to_string() == id);
        found.ok_or_else(|| missing(format!("there is no broker {id}; the ids are {:?}", brokers.ids())))
    };
    let path: Vec<&str> = request.path().split('/').filter(|part| !part.is_empty()).collect();
    let body = checked_body(&request, &path, payload).await?;
    match (request.method().as_str(), path.as_slice()) {
        ("GET", ["dev", "openapi.json"]) => {
            return Ok(HttpResponse::Ok().content_type("application/json").body(include_str!("openapi.json")));
        }
        ("GET", ["dev", "faults"]) => {}
        ("DELETE", ["dev", "faults"]) => faults.clear(),
        ("DELETE", ["dev", "faults", id]) => {
            if !id.parse::<u64>().is_ok_and(|id| faults.remove(id)) {
                return Err(missing(format!("there is no fault {id}; GET /dev/faults lists them")));
            }
        }
        ("POST", ["dev", "faults"]) => {
            let (wanted, selection) = fault::parse(&body).map_err(|error| ApiError::bad(&error))?;
            if let Some(id) = wanted.broker {
                index(&id.to_string())?;
            }
            let added = faults.add_selected(wanted, selection).map_err(|error| ApiError::bad(&error))?;
            return Ok(HttpResponse::Created().json(fault::show(&added)));
        }
        ("POST", ["dev", "faults", id, "wait"]) => return steering::await_hits(faults, id, &body).await.map(ok),
        ("POST", ["dev", "groups", id, "wait"]) => {
            let id = percent_decode_str(id).decode_utf8_lossy();
            return steering::await_group(brokers, &id, &body).await.map(ok);
        }
        ("POST", ["dev", "topics", topic, "partitions", number, "leader"]) => {
            return steering::move_leader(brokers, topic, number, &body).await.map(ok);
        }
        ("POST", ["dev", "brokers", id, verb]) => return switch(&control, index(id)?, verb).await.map(ok),
        (method, _) => {
            return Err(missing(format!(
                "there is no {method} {}; GET /dev/openapi.json lists the routes",
                request.path()
            )));
        }
    }
    Ok(HttpResponse::Ok().json(faults.list().iter().map(fault::show).collect::<Vec<_>>()))
}

async fn switch(control: &Control, at: usize, verb: &str) -> Result<Value, ApiError> {
    let known = VERBS.into_iter().find(|(name, _)| *name == verb);
    let (_, verb) =
        known.ok_or_else(|| missing(format!("a broker cannot {verb}; use one of {:?}", VERBS.map(|it| it.0))))?;
    let brokers = Arc::clone(&control.brokers);
    let done = web::block(move || brokers.switch(at, verb).map_err(|error| chain(&error))).await;
    let state = done
        .unwrap_or_else(|error| Err(error.to_string()))
        .map_err(|message| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", message))?;
    let id = control.brokers.ids()[at];
    if state == BrokerState::Stopped && matches!(verb, Verb::Pause | Verb::Resume) {
        let message = format!("broker {id} is stopped; start it first");
        return Err(ApiError::new(StatusCode::CONFLICT, "BROKER_NOT_AVAILABLE", message));
    }
    Ok(json!({"id": id, "running": state != BrokerState::Stopped, "paused": state == BrokerState::Paused}))
}

fn ok(body: Value) -> HttpResponse {
    HttpResponse::Ok().json(body)
}

fn missing(message: String) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "NOT_FOUND", message)
}

#[cfg(test)]
mod tests {
    use actix_web::FromRequest;
    use actix_web::test::TestRequest;

    use super::{Payload, checked_body};

    #[actix_web::test]
    async fn only_a_plain_request_clears_all_faults() {
        for (rest, body, passes) in [("", "", true), ("/", "", false), ("?id=1", "", false), ("", "[1]", false)] {
            let (request, mut sent) =
                TestRequest::delete().uri(&format!("/dev/faults{rest}")).set_payload(body).to_http_parts();
            let payload = Payload::from_request(&request, &mut sent).await.unwrap();
            assert_eq!(checked_body(&request, &["dev", "faults"], payload).await.is_ok(), passes, "{rest} {body}");
        }
    }
}
