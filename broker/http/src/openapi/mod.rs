//! The OpenAPI document of the interface.
//!
//! The document is derived from the handlers' attributes and types. This module adds the login, the common errors, and
//! JSON patches that describe the bodies without a Rust type, such as records and the schema registry's answers.
//!
//! `testing/kit/src/openapi/` and `testing/checks/answers.py` validate the responses that tests receive. An undeclared
//! field, header, media type or successful status fails the test. `testing/checks/run.sh openapi BINARY` lets three
//! generated clients call every operation, so a new route needs a call in `testing/checks/openapi.py`.

mod choices;
mod common;
mod names;

use actix_web::get;
use actix_web::web::{Data, Json};
use millrace_services::error::ErrorBody;
use serde_json::{Value, json};
use utoipa::OpenApi;

use crate::route::{Description, Route, RouteAccess, Rule};

/// Merge patches (RFC 7396) of the derived document: the bodies that have no Rust type, and the examples and limits of
/// requests. A patch names a parameter as the member of an object.
pub(crate) const PATCHES: [&str; 3] =
    [include_str!("general.json"), include_str!("records.json"), include_str!("requests.json")];

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Millrace admin",
        description = "Health, metrics and administration of a Millrace broker. With a login, send HTTP Basic or \
                       Bearer, or with SSL a client certificate. HEAD is supported wherever GET is. The field \
                       `x-events` of a stream has the schemas of its events. Any response may have the header \
                       `Millrace-Ignored-Parameters`, with the names of harmless parameters that had no effect.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(ErrorBody))
)]
struct Head;

/// Builds the document. It is not kept, since it is large and seldom read.
pub(crate) struct Describe(pub(crate) Box<dyn Fn() -> Value>);

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(document, RouteAccess::Login)]
}

/// The OpenAPI document of this interface.
#[utoipa::path(tag = "health", responses((status = 200, body = Object)))]
#[get("/openapi.json")]
async fn document(builder: Data<Describe>) -> Json<Value> {
    Json((builder.0)())
}

/// Returns the OpenAPI document of `routes`.
pub(crate) fn describe(routes: Vec<Route>, patches: &[&str]) -> Value {
    let mut whole = json!(Head::openapi());
    for route in routes {
        let Description { mut operation, schemas } = (route.describe)();
        operation.operation_id = Some(operation_id(&route.rule));
        let mut operation = json!(operation);
        common::add(&mut operation, &route.rule);
        whole["paths"][route.rule.path.as_str()][route.rule.method.to_ascii_lowercase()] = operation;
        for (name, schema) in schemas {
            whole["components"]["schemas"][name] = json!(schema);
        }
    }
    for patch in patches.iter().copied().flat_map(serde_json::from_str::<Value>) {
        merge(&mut whole, patch);
    }
    choices::add(&mut whole);
    names::restrict(&mut whole);
    whole
}

fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (name, change) in changes {
                if change.is_null() {
                    fields.remove(&name);
                } else {
                    merge(fields.entry(name).or_insert(Value::Null), change);
                }
            }
        }
        (Value::Array(parameters), Value::Object(changes)) if parameters.iter().all(|it| it["in"].is_string()) => {
            for (name, change) in changes {
                if let Some(parameter) = parameters.iter_mut().find(|parameter| parameter["name"] == name) {
                    merge(parameter, change);
                }
            }
        }
        (target, patch) => *target = patch,
    }
}

/// Returns an id such as `get_topics_name`. The names of the handlers would repeat.
fn operation_id(rule: &Rule) -> String {
    let path = rule.path.strip_prefix("/api/v1").unwrap_or(&rule.path);
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    std::iter::once(rule.method).chain(words).collect::<Vec<_>>().join("_").to_ascii_lowercase()
}
