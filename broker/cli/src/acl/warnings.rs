//! Prints the cluster's warnings about ACLs.

use millrace_client::Admin;
use millrace_types::acl::Acl;
use serde_json::{Value, json};

use crate::admin::through;
use crate::printer::complain;

/// Prints the warnings about any of `acls`. Kafka and earlier releases have none, so a failure is no error.
pub(super) async fn warn(admin: &Admin, acls: &[Acl]) {
    let warned: Vec<Value> = through(admin, "GET", "acls/warnings").await.unwrap_or_default();
    for one in warned {
        let is_meant = |acl: &&Acl| one["acl"]["resource_name"] == acl.resource_name && one["acl"] == to_json(acl);
        if let Some(Acl { permission, operation, principal, resource_name, .. }) = acls.iter().find(is_meant) {
            let warning = one["warning"].as_str().unwrap_or_default();
            complain(&format!("warning: {permission} {operation} on {resource_name} for {principal}. {warning}"));
        }
    }
}

/// Returns an ACL as the HTTP interface shows it.
pub(super) fn to_json(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal, "permission": acl.permission, "operation": acl.operation, "host": acl.host,
        "resource_type": acl.resource_type, "resource_name": acl.resource_name, "pattern_type": acl.pattern_type,
    })
}
