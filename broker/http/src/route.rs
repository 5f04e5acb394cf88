//! A route: its handler, its description and the permission that it needs.
//!
//! The attributes of a handler give its method, path and OpenAPI description. The function `routes` of the handler's
//! module adds the permission. The router, the gate and the OpenAPI document are all built from that.

use std::sync::LazyLock;

use actix_web::dev::{HttpServiceFactory, Path, ResourceDef};
use actix_web::web::ServiceConfig;
use millrace_types::acl::Operation;
use utoipa::__dev::{SchemaReferences, Tags};
use utoipa::openapi::{self, HttpMethod, RefOr, Schema};

/// The maximum size of a request body, in bytes.
pub const BODY_MAX: usize = 1 << 20;

/// The same for the schema registry.
pub const REGISTRY_BODY_MAX: usize = 2 << 20;
/// The maximum size of a step of a restore, in bytes. It can carry a part of an object.
pub const STEP_MAX: usize = 4 << 20;

/// The condition under which a request reaches its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// The route is open to unauthenticated clients.
    Nothing,
    /// Any user may ask. The handler, or the Kafka request that it sends, checks or filters by the user's ACLs.
    Login,
    /// This operation on the cluster.
    Cluster(Operation),
    /// This operation on the topic that the path names.
    Topic(Operation),
}

/// A handler with everything that the interface must know about it.
pub struct Route {
    /// The permission, the method and the path.
    pub rule: Rule,
    /// Whether the command line may also reach it through a Kafka connection.
    pub serves_commands: bool,
    /// The OpenAPI description, and the schemas that it names.
    pub describe: Box<dyn FnOnce() -> Description>,
    /// Adds the handler to a router.
    pub register: Box<dyn FnOnce(&mut ServiceConfig)>,
}

/// The requests that a route matches, and the permission that they need.
#[derive(Debug)]
pub struct Rule {
    /// The HTTP method, in capitals.
    pub method: &'static str,
    /// A template such as `/api/v1/topics/{name}`.
    pub path: String,
    /// The permission.
    pub need: RouteAccess,
}

/// The part of the OpenAPI document that belongs to one route.
pub struct Description {
    /// The parameters and the responses.
    pub operation: openapi::path::Operation,
    /// The schemas that the operation names.
    pub schemas: Vec<(String, RefOr<Schema>)>,
}

impl Route {
    /// Declares `handler`, which has the attribute `utoipa::path` and one such as `get`.
    pub fn new<H>(handler: H, need: RouteAccess) -> Self
    where
        H: HttpServiceFactory + utoipa::Path + SchemaReferences + Tags<'static> + 'static,
    {
        let method = match H::methods().first() {
            Some(HttpMethod::Post) => "POST",
            Some(HttpMethod::Put) => "PUT",
            Some(HttpMethod::Patch) => "PATCH",
            Some(HttpMethod::Delete) => "DELETE",
            _ => "GET",
        };
        let describe = Box::new(|| {
            let mut operation = H::operation();
            let mut schemas = Vec::new();
            operation.tags = Some(H::tags().into_iter().map(str::to_owned).collect());
            H::schemas(&mut schemas);
            Description { operation, schemas }
        });
        let register = Box::new(|config: &mut ServiceConfig| {
            config.service(handler);
        });
        Self { rule: Rule { method, path: H::path(), need }, serves_commands: false, describe, register }
    }

    /// Lets the command line reach the route through a Kafka connection, as that connection's user. So every Kafka client
    /// reaches it, also where the HTTP interface listens only on loopback.
    pub fn for_commands(self) -> Self {
        Self { serves_commands: true, ..self }
    }
}

/// The rules of all routes. A request that matches no rule never reaches a handler.
#[derive(Debug)]
pub struct Rules(pub Vec<Rule>);

impl Rules {
    /// Returns the permission that a request needs, or `None` if there is no such route.
    pub fn need(&self, method: &str, path: &str) -> Option<RouteAccess> {
        self.0.iter().find(|rule| rule.method == method && matches(&rule.path, path)).map(|rule| rule.need)
    }

    /// Returns the methods that `path` supports, for the `Allow` header. The list is empty for an unknown path.
    pub fn methods(&self, path: &str) -> Vec<&'static str> {
        let is_served = |method: &&str| self.need(if *method == "HEAD" { "GET" } else { method }, path).is_some();
        ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"].into_iter().filter(is_served).collect()
    }
}

/// Whether a path matches a template such as `/api/v1/topics/{name}`. `{key}` matches the whole rest.
pub(crate) fn matches(template: &str, path: &str) -> bool {
    let mut template = template.split('/');
    let mut path = path.split('/');
    loop {
        match (template.next(), path.next()) {
            (None, None) | (Some("{key}"), Some(_)) => return true,
            (Some(parameter), Some(part)) if parameter.starts_with('{') && !part.is_empty() => {}
            (Some(a), Some(b)) if a == b => {}
            _ => return false,
        }
    }
}

/// Returns the path for the audit log. With the key of a store in it, each key would get a line of its own.
pub(crate) fn without_key(path: &str) -> &str {
    let has_key = ["/api/v1/topics/{name}/keys/{key}", "/api/v1/topics/{name}/locks/{key}"].map(|it| matches(it, path));
    path.strip_suffix(key(path)).filter(|_| has_key.contains(&true)).unwrap_or(path)
}

/// Returns the part of a path that `{key}` matches.
pub fn key(path: &str) -> &str {
    path.splitn(7, '/').nth(6).unwrap_or_default()
}

/// Returns the topic in the path of a route that needs a permission on a topic.
///
/// The router leaves `%25`, `%2F` and `%2B` in the path, and a handler's parameter has them decoded. The permission
/// must be checked for the name that the handler gets, so this function uses the handlers' decoder.
pub fn topic(path: &str) -> String {
    static TOPIC: LazyLock<ResourceDef> = LazyLock::new(|| ResourceDef::prefix("/api/v1/topics/{name}"));
    let mut parameters = Path::new(path);
    TOPIC.capture_match_info(&mut parameters);
    parameters.load().unwrap_or_default()
}
