//! The control port of `millrace dev`: faults, and the stop and start of brokers.
//!
//! It belongs to no broker, so it answers while all of them are stopped, and `millrace serve` cannot reach its routes.
//!
//! Every local process may use the port. To keep web pages out, it rejects a request whose `Host` header is not local,
//! and any request with an `Origin` header.

mod fault;

use actix_web::http::StatusCode;
use actix_web::http::header::ORIGIN;
use actix_web::middleware::DefaultHeaders;
use actix_web::web::{self, Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use millrace_node::fault::Faults;
use millrace_server::error::{StartError, chain};
use serde_json::json;

use crate::error::ApiError;
use crate::parameters::{Declared, body, refuse_empty_name};
use crate::port::Port;
use crate::route::BODY_MAX;
use crate::server::Servers;
use crate::site::{Hosts, SitePolicy};
use crate::{gate, routes};

const CONNECTIONS_MAX: usize = 64;

/// Starts a broker (`true`) or stops it, and blocks until that is done.
pub type Switch = Box<dyn Fn(bool) -> Result<(), StartError> + Send + Sync>;

struct Control {
    faults: Faults,
    brokers: Vec<Switch>,
}

/// Serves the control routes on a free loopback port, and returns their URL. The `brokers` have the ids from 1 on.
///
/// # Errors
/// When the port cannot be bound, or its thread cannot be started.
pub fn start(faults: Faults, brokers: Vec<Switch>) -> Result<(String, Servers), StartError> {
    let site = SitePolicy { hosts: Hosts::Loopback, ..SitePolicy::of_monitoring() };
    let port = Port::bind(([127, 0, 0, 1], 0).into(), "for faults", site, None)?;
    let control = Data::new(Control { faults, brokers });
    let server = port.serve(CONNECTIONS_MAX, None, move |config| {
        let headers = routes::HEADERS.into_iter().fold(DefaultHeaders::new(), DefaultHeaders::add);
        config.app_data(control).service(web::scope("").wrap(headers).default_service(web::to(answer)));
    })?;
    Ok((format!("{}/dev", port.url), Servers(vec![server])))
}

/// Refuses the parts of a request that its route would ignore. No route has parameters, and only a new fault a body.
async fn checked_body(request: &HttpRequest, path: &[&str], payload: Payload) -> Result<web::Bytes, ApiError> {
    Declared::default().check(request)?;
    match (request.method().as_str(), path) {
        ("POST", ["dev", "faults"]) => return body::read(request, payload.into_inner(), BODY_MAX).await,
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
    let missing = |message: String| ApiError::new(StatusCode::NOT_FOUND, "NOT_FOUND", message);
    let faults = &control.faults;
    let count = control.brokers.len();
    let index = |id: &str| {
        let found = (0..count).find(|at| (at + 1).to_string() == id);
        found.ok_or_else(|| missing(format!("there is no broker {id}; the ids are 1 to {count}")))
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
            let wanted = fault::parse(&body).map_err(|error| ApiError::bad(&error))?;
            if let Some(id) = wanted.broker {
                index(&id.to_string())?;
            }
            let added = faults.add(wanted).map_err(|error| ApiError::bad(&error))?;
            return Ok(HttpResponse::Created().json(fault::show(&added)));
        }
        ("POST", ["dev", "brokers", id, verb @ ("start" | "stop")]) => {
            let at = index(id)?;
            let runs = *verb == "start";
            let control = control.clone();
            let done = web::block(move || control.brokers[at](runs).map_err(|error| chain(&error))).await;
            done.unwrap_or_else(|error| Err(error.to_string()))
                .map_err(|message| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", message))?;
            return Ok(HttpResponse::Ok().json(json!({"id": at + 1, "running": runs})));
        }
        (method, _) => {
            return Err(missing(format!(
                "there is no {method} {}; use GET, POST or DELETE /dev/faults, DELETE /dev/faults/ID, or POST \
                 /dev/brokers/ID/stop or /start",
                request.path()
            )));
        }
    }
    Ok(HttpResponse::Ok().json(faults.list().iter().map(fault::show).collect::<Vec<_>>()))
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
