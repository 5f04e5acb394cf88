//! Checks each request against the declarations of its route, of which the OpenAPI document is made too.
//!
//! A handler sees only the parts that it asks for. Any other part could have limited a change or a list, so it is
//! refused here.
//!
//! Handlers take JSON as `Body`, with a type that denies unknown fields.

mod advice;
pub mod body;
mod declared;
pub mod query;

use std::cell::LazyCell;
use std::rc::Rc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage, ResponseError};

pub use body::Body;
use declared::Admitted;
pub(crate) use declared::Declared;

use crate::error::ApiError;
use crate::route::{self, Description, Rule};

/// The header of a response that names the parameters without effect.
const IGNORED: &str = "millrace-ignored-parameters";

/// The declarations of all routes of a port.
#[derive(Default)]
pub(crate) struct Declarations(Vec<Entry>);

struct Entry {
    method: &'static str,
    path: String,
    /// Describing all routes at once would delay the broker's start.
    declared: LazyCell<Declared, Box<dyn FnOnce() -> Declared>>,
}

impl Declarations {
    pub(crate) fn add(&mut self, rule: &Rule, describe: impl FnOnce() -> Description + 'static) {
        if is_checked(rule.method, &rule.path) {
            let path = rule.path.clone();
            let declare: Box<dyn FnOnce() -> Declared> = Box::new(move || Declared::of(&describe(), path));
            self.0.push(Entry { method: rule.method, path: rule.path.clone(), declared: LazyCell::new(declare) });
        }
    }

    fn find(&self, method: &str, path: &str) -> Option<&Declared> {
        self.0.iter().find(|it| it.method == method && route::matches(&it.path, path)).map(|it| &*it.declared)
    }
}

/// Reads outside `/api` are exempt, since browsers, probes and registry clients add parameters of their own.
fn is_checked(method: &str, template: &str) -> bool {
    match method {
        "GET" => template.starts_with("/api/"),
        "POST" => template != "/registry/subjects/{subject}" && !template.starts_with("/registry/compatibility/"),
        _ => true,
    }
}

/// Passes a request on if its route takes or may ignore all its parts, and answers it with the refusal otherwise.
pub(crate) async fn admit(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse, Error> {
    match check(&mut request).await {
        Ok(Checked { ignored, fields }) => {
            let is_command = crate::commands::is_command(&request);
            let mut response = next.call(request).await?.map_into_boxed_body();
            if response.status().is_client_error() && !is_command && !fields.is_empty() {
                response = advice::name_fields(response, &fields).await;
            }
            if !ignored.is_empty()
                && let Ok(names) = HeaderValue::from_str(&ignored.join(", "))
            {
                response.headers_mut().insert(HeaderName::from_static(IGNORED), names);
            }
            Ok(response)
        }
        Err(refusal) => Ok(request.into_response(refusal.error_response())),
    }
}

/// A request that may pass.
#[derive(Default)]
struct Checked {
    /// The names of the parameters that were removed.
    ignored: Vec<String>,
    /// The parameters and fields that its route takes.
    fields: Rc<[String]>,
}

async fn check(request: &mut ServiceRequest) -> Result<Checked, ApiError> {
    let all = request.app_data::<Declarations>().ok_or_else(ApiError::unchecked)?;
    let Some(declared) = all.find(request.method().as_str(), request.match_info().as_str()) else {
        return Ok(Checked::default());
    };
    let Admitted { query, ignored } = declared.check(request.request())?;
    let takes_body = declared.takes_body;
    let fields = Rc::clone(&declared.fields);
    if query != request.query_string() {
        let target = format!("{}?{query}", request.path());
        request.head_mut().uri = target.parse().map_err(|error| ApiError::bad(&error))?;
    }
    if !takes_body && !request.method().is_safe() {
        let payload = request.take_payload();
        body::refuse(request.request(), payload).await?;
    }
    Ok(Checked { ignored, fields })
}

/// Refuses a path that ends with a slash. Clients make one of a name that is empty, `.` or `..`, and without the slash
/// the request would change the parent.
pub fn refuse_empty_name(path: &str) -> Result<(), ApiError> {
    if path.ends_with('/') {
        return Err(ApiError::bad(&"the last name in the path is empty; add the name, or remove the slash"));
    }
    Ok(())
}
