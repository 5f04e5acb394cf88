//! The permission that each route needs. A request that matches no row never reaches a handler.

use std::sync::LazyLock;

use actix_web::dev::{Path, ResourceDef};
use millrace_types::acl::Operation::{self, Alter, AlterConfigs, Delete, Describe, DescribeConfigs};

use super::openapi::matches;
use Need::{Cluster, Login, Nothing, Topic};

/// The condition under which a request reaches its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The route is open to strangers.
    Nothing,
    /// Any user may ask. The handler, or the Kafka request that it sends, checks or filters by the user's ACLs.
    Login,
    /// This operation on the cluster.
    Cluster(Operation),
    /// This operation on the topic that the path names.
    Topic(Operation),
}

/// Method, path and permission of every route.
pub(super) const ROUTES: &[(&str, &str, Need)] = &[
    ("GET", "/health/live", Nothing),
    ("GET", "/health/ready", Nothing),
    ("GET", "/", Nothing),
    ("GET", "/console.js", Nothing),
    ("GET", "/console.css", Nothing),
    ("GET", "/openapi.json", Login),
    ("GET", "/metrics", Cluster(Describe)),
    ("POST", "/api/v1/session", Nothing),
    ("GET", "/api/v1/session", Login),
    ("DELETE", "/api/v1/session", Login),
    ("GET", "/api/v1/cluster", Cluster(Describe)),
    ("GET", "/api/v1/brokers", Cluster(Describe)),
    ("DELETE", "/api/v1/brokers/{id}", Cluster(Alter)),
    ("GET", "/api/v1/cluster/status", Cluster(Describe)),
    ("GET", "/api/v1/cluster/operations", Cluster(Describe)),
    ("POST", "/api/v1/cluster/operations", Cluster(Alter)),
    ("GET", "/api/v1/cluster/operations/{number}", Cluster(Describe)),
    ("DELETE", "/api/v1/cluster/operations/{number}", Cluster(Alter)),
    ("POST", "/api/v1/cluster/finalize", Cluster(Alter)),
    ("GET", "/api/v1/log-dirs", Cluster(Describe)),
    ("GET", "/api/v1/topics", Login),
    ("POST", "/api/v1/topics", Login),
    ("GET", "/api/v1/topics/{name}", Topic(Describe)),
    ("PATCH", "/api/v1/topics/{name}", Topic(AlterConfigs)),
    ("DELETE", "/api/v1/topics/{name}", Topic(Delete)),
    ("GET", "/api/v1/topics/{name}/partitions", Topic(Describe)),
    ("GET", "/api/v1/topics/{name}/explain", Topic(Describe)),
    ("GET", "/api/v1/topics/{name}/partitions/{partition}/explain", Topic(Describe)),
    ("POST", "/api/v1/topics/{name}/partitions/{partition}/force-configuration", Cluster(Alter)),
    ("GET", "/api/v1/groups", Login),
    ("GET", "/api/v1/groups/{id}", Login),
    ("GET", "/api/v1/users", Cluster(Describe)),
    ("POST", "/api/v1/users", Cluster(Alter)),
    ("DELETE", "/api/v1/users/{name}", Cluster(Alter)),
    ("GET", "/api/v1/acls", Cluster(Describe)),
    ("POST", "/api/v1/acls", Cluster(Alter)),
    ("DELETE", "/api/v1/acls", Cluster(Alter)),
    ("GET", "/api/v1/quotas", Cluster(DescribeConfigs)),
    ("PATCH", "/api/v1/quotas", Cluster(AlterConfigs)),
];

/// Returns the permission that a request needs, or `None` if there is no such route.
pub(super) fn need(method: &str, path: &str) -> Option<Need> {
    ROUTES.iter().find(|(own, template, _)| *own == method && matches(template, path)).map(|(.., need)| *need)
}

/// Returns the topic in the path of a route that needs a permission on a topic.
///
/// The router has decoded the path once, and a handler's parameter is decoded a second time. So `%%36%31` names the
/// topic `a`. The permission must be checked for that name, so this function uses the handlers' decoder.
pub(super) fn topic(path: &str) -> String {
    static TOPIC: LazyLock<ResourceDef> = LazyLock::new(|| ResourceDef::prefix("/api/v1/topics/{name}"));
    let mut parameters = Path::new(path);
    TOPIC.capture_match_info(&mut parameters);
    parameters.load().unwrap_or_default()
}
