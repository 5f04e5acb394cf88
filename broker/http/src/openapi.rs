//! The OpenAPI document of the interface.

use actix_web::get;
use actix_web::web::{Data, Json};
use millrace_services::error::ErrorBody;
use utoipa::{OpenApi, openapi};

use crate::route::{Description, Route, RouteAccess, Rule};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Millrace admin",
        description = "Health, metrics and administration of a Millrace broker. With a login, send HTTP Basic or \
                       Bearer. HEAD is supported wherever GET is.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(ErrorBody))
)]
struct Head;

/// Builds the document. It is not kept, since it is large and seldom read.
pub(crate) struct Describe(pub(crate) fn() -> openapi::OpenApi);

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(document, RouteAccess::Login)]
}

/// The OpenAPI document of this interface.
#[utoipa::path(tag = "health", responses((status = 200, content_type = "application/json")))]
#[get("/openapi.json")]
async fn document(builder: Data<Describe>) -> Json<openapi::OpenApi> {
    Json((builder.0)())
}

/// Returns the OpenAPI document of `routes`.
pub(crate) fn describe(routes: Vec<Route>) -> openapi::OpenApi {
    let mut whole = Head::openapi();
    for route in routes {
        let Description { methods, mut operation, schemas } = (route.describe)();
        operation.operation_id = Some(operation_id(&route.rule));
        whole.paths.add_path_operation(&route.rule.path, methods, operation);
        whole.components.get_or_insert_default().schemas.extend(schemas);
    }
    whole
}

/// Returns an id such as `get_topics_name`. The names of the handlers would repeat.
fn operation_id(rule: &Rule) -> String {
    let path = rule.path.strip_prefix("/api/v1").unwrap_or(&rule.path);
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    std::iter::once(rule.method).chain(words).collect::<Vec<_>>().join("_").to_ascii_lowercase()
}
