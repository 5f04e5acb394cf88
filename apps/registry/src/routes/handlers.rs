//! Confluent's routes. They differ only in the request that they make, so they are a table.

use actix_web::web::{self, Payload, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use millrace_http::caller::Caller;
use millrace_http::dialect::REGISTRY_MEDIA_TYPE as MEDIA_TYPE;
use millrace_http::error::status;
use millrace_http::route::{Description, Route, RouteAccess, Rule};
use millrace_schemas::format::Format;
use millrace_schemas::registry::{Change, Level, Query};
use millrace_services::questions::to_json;
use serde_json::{Value, json};
use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::{Content, HttpMethod, Object, Required, ResponseBuilder, Type};

use super::asked::RegistryRequest;
use super::dialect::PREFIX;
use crate::service::{self, Refusal, ResponseFormat};

enum RequiredAccess {
    Constant(Value),
    /// The ids of the cluster and of its registry.
    Ids,
    Query(Query),
    /// Only the text of the schema that the query finds.
    Text(Query),
    Change(Change),
}

type Read = fn(&RegistryRequest) -> Result<RequiredAccess, Refusal>;

/// The method, the path, the summary, and the request.
const TABLE: &[(&str, &str, &str, Read)] = &[
    ("GET", "", "An empty object, if the registry is on", |_| Ok(RequiredAccess::Constant(json!({})))),
    ("GET", "/contexts", "The contexts", |_| Ok(RequiredAccess::Query(Query::Contexts))),
    ("GET", "/schemas", "Versions with their schemas", |a| Ok(RequiredAccess::Query(Query::Schemas(a.listing()?)))),
    ("GET", "/schemas/guids/{guid}", "A schema", |a| Ok(RequiredAccess::Query(Query::Schema(a.wanted()?)))),
    ("GET", "/schemas/guids/{guid}/ids", "The ids of a schema", |a| Ok(RequiredAccess::Query(Query::IdsOf(a.id()?)))),
    ("GET", "/schemas/types", "The formats", |_| Ok(RequiredAccess::Constant(json!(Format::ALL.map(Format::name))))),
    ("GET", "/schemas/ids/{id}", "A schema", |a| Ok(RequiredAccess::Query(Query::Schema(a.wanted()?)))),
    ("GET", "/schemas/ids/{id}/schema", "The text of a schema", |a| {
        Ok(RequiredAccess::Text(Query::Schema(a.wanted()?)))
    }),
    ("GET", "/schemas/ids/{id}/subjects", "The subjects of a schema", |a| {
        Ok(RequiredAccess::Query(Query::SubjectsOf(a.wanted()?, a.deleted())))
    }),
    ("GET", "/schemas/ids/{id}/versions", "The subjects and versions of a schema", |a| {
        Ok(RequiredAccess::Query(Query::VersionsOf(a.wanted()?, a.deleted())))
    }),
    ("GET", "/subjects", "The subjects", |a| Ok(RequiredAccess::Query(Query::Subjects(a.prefix(":*:"), a.deleted())))),
    ("POST", "/subjects/{subject}", "Finds the version that equals a schema", |a| {
        Ok(RequiredAccess::Query(Query::Lookup(a.subject()?, a.draft()?, a.deleted())))
    }),
    ("DELETE", "/subjects/{subject}", "Deletes a subject", delete),
    ("GET", "/subjects/{subject}/metadata", "The latest version with some metadata", |a| {
        Ok(RequiredAccess::Query(Query::WithMetadata(a.subject()?, a.properties(), a.deleted())))
    }),
    ("GET", "/subjects/{subject}/versions", "The version numbers", |a| {
        Ok(RequiredAccess::Query(Query::Versions(a.subject()?, a.deleted())))
    }),
    ("POST", "/subjects/{subject}/versions", "Registers a schema", |a| {
        Ok(RequiredAccess::Change(Change::Register(a.subject()?, a.registration()?)))
    }),
    ("GET", "/subjects/{subject}/versions/{version}", "A version", |a| version(a).map(RequiredAccess::Query)),
    ("DELETE", "/subjects/{subject}/versions/{version}", "Deletes a version", delete),
    ("GET", "/subjects/{subject}/versions/{version}/schema", "The text of a version", |a| {
        version(a).map(RequiredAccess::Text)
    }),
    ("GET", "/subjects/{subject}/versions/{version}/referencedby", "The ids that reference a version", |a| {
        Ok(RequiredAccess::Query(Query::ReferencedBy(a.subject()?, a.version()?)))
    }),
    ("POST", "/compatibility/subjects/{subject}/versions", "Checks a schema as the next version", compatibility),
    ("POST", "/compatibility/subjects/{subject}/versions/{version}", "Checks a schema with a version", compatibility),
    ("GET", "/config", "The default compatibility level and other settings", level),
    ("PUT", "/config", "Changes default settings", set_level),
    ("DELETE", "/config", "Resets the default settings", reset_level),
    ("GET", "/config/{subject}", "The settings of a subject or context", level),
    ("PUT", "/config/{subject}", "Changes settings of a subject or context", set_level),
    ("DELETE", "/config/{subject}", "Resets the settings of a subject or context", reset_level),
    ("GET", "/mode", "The default mode", mode),
    ("PUT", "/mode", "Sets the default mode", set_mode),
    ("GET", "/mode/{subject}", "The mode of a subject", mode),
    ("PUT", "/mode/{subject}", "Sets the mode of a subject", set_mode),
    ("DELETE", "/mode/{subject}", "Resets the mode of a subject", |a| {
        Ok(RequiredAccess::Change(Change::Mode(a.scope()?, None, false)))
    }),
    ("GET", "/v1/metadata/id", "The id of the cluster", |_| Ok(RequiredAccess::Ids)),
    ("GET", "/v1/metadata/version", "The version of Millrace", |_| {
        Ok(RequiredAccess::Constant(json!({"version": env!("CARGO_PKG_VERSION")})))
    }),
];

fn version(asked: &RegistryRequest) -> Result<Query, Refusal> {
    Ok(Query::Version(asked.subject()?, asked.version()?, asked.deleted()))
}

fn delete(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    let subject = asked.subject()?;
    let version = asked.optional_version()?;
    Ok(RequiredAccess::Change(Change::Delete { subject, version, is_permanent: asked.flag("permanent") }))
}

fn compatibility(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    Ok(RequiredAccess::Query(Query::Compatibility(asked.subject()?, asked.optional_version()?, asked.draft()?)))
}

fn level(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    Ok(RequiredAccess::Query(Query::Level(asked.scope()?, asked.flag("defaultToGlobal"))))
}

fn set_level(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    let scope = asked.scope()?;
    let settings = asked.settings()?;
    Ok(RequiredAccess::Change(
        match settings.get("compatibilityLevel").and_then(Value::as_str).filter(|_| settings.len() == 1) {
            Some(level) => Change::Level(scope, Some(Level::parse(level)?)),
            None => Change::Settings(scope, settings),
        },
    ))
}

fn reset_level(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    Ok(RequiredAccess::Change(Change::Level(asked.scope()?, None)))
}

fn mode(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    Ok(RequiredAccess::Query(Query::Mode(asked.scope()?, asked.flag("defaultToGlobal"))))
}

fn set_mode(asked: &RegistryRequest) -> Result<RequiredAccess, Refusal> {
    Ok(RequiredAccess::Change(Change::Mode(asked.scope()?, Some(asked.mode()?), asked.flag("force"))))
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let route = |&(method, path, summary, read): &(&'static str, &'static str, &'static str, Read)| {
        let (described, matched) = match method {
            "POST" => (HttpMethod::Post, web::post()),
            "PUT" => (HttpMethod::Put, web::put()),
            "DELETE" => (HttpMethod::Delete, web::delete()),
            _ => (HttpMethod::Get, web::get()),
        };
        let handler = matched.to(move |caller: Caller, request, payload| serve(read, caller, request, payload));
        Route {
            rule: Rule { method, path: format!("{PREFIX}{path}"), need: RouteAccess::Login },
            serves_commands: true,
            describe: Box::new(move || {
                let mut description = describe(described, path, summary);
                description.operation.parameters.get_or_insert_default().extend(super::parameters::of(method, path));
                description
            }),
            register: Box::new(move |config: &mut ServiceConfig| _ = config.route(&format!("{PREFIX}{path}"), handler)),
        }
    };
    TABLE.iter().map(route).collect()
}

async fn serve(read: Read, caller: Caller, request: HttpRequest, payload: Payload) -> HttpResponse {
    let refuse =
        |refusal: Refusal| HttpResponse::build(status(refusal.status())).content_type(MEDIA_TYPE).json(refusal);
    respond(read, caller, request, payload).await.unwrap_or_else(refuse)
}

async fn respond(read: Read, caller: Caller, request: HttpRequest, payload: Payload) -> Result<HttpResponse, Refusal> {
    service::admit(&caller)?;
    let asked = RegistryRequest::read(&request, payload).await?;
    let wanted = read(&asked)?;
    let options = asked.options();
    // The core cuts a list of schemas itself, since the whole one could be large.
    let window =
        if matches!(wanted, RequiredAccess::Query(Query::Schemas(_))) { (0, usize::MAX) } else { asked.window()? };
    let json = ResponseFormat::Json { window, is_verbose: asked.flag("verbose") };
    let body = match wanted {
        RequiredAccess::Constant(answer) => json.render(answer),
        RequiredAccess::Ids => {
            let image = caller.node.directory.image();
            // The second id is the default of Confluent's registry.
            let clusters = json!({"kafka-cluster": image.cluster_id(), "schema-registry-cluster": "schema-registry"});
            json.render(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
        }
        RequiredAccess::Query(wanted) => service::answer(&caller, wanted, options, json).await?,
        RequiredAccess::Text(wanted) => service::answer(&caller, wanted, options, ResponseFormat::Text).await?,
        RequiredAccess::Change(change) => to_json(&service::change(&caller, &change).await?),
    };
    Ok(HttpResponse::Ok().content_type(MEDIA_TYPE).body(body))
}

fn describe(method: HttpMethod, path: &str, summary: &str) -> Description {
    let response = |text: &str| ResponseBuilder::new().description(text).content(MEDIA_TYPE, Content::default());
    let mut operation = OperationBuilder::new().tag("registry").summary(Some(summary));
    operation = operation.response("200", response("The response of Confluent's Schema Registry API.").build());
    let header = ParameterBuilder::new().name("Confluent-Accept-Unknown-Properties").parameter_in(ParameterIn::Header);
    let header = header.required(Required::False).description(Some("With any value, each schema has its `guid`"));
    operation = operation.parameter(header.schema(Some(Object::with_type(Type::String))).build());
    for name in path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
        let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path).required(Required::True);
        operation = operation.parameter(parameter.schema(Some(Object::with_type(Type::String))).build());
    }
    let body = RequestBodyBuilder::new().content(MEDIA_TYPE, Content::default()).build();
    let operation = operation.request_body(matches!(method, HttpMethod::Post | HttpMethod::Put).then_some(body));
    Description { operation: operation.build(), schemas: Vec::new() }
}
