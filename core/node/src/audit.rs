//! The events of the audit log: logins, refused requests, and administrative requests.

use std::sync::Arc;

use millrace_types::Principal;
use millrace_types::acl::{Operation, ResourceType};

/// One event of the audit log. It never contains a password, a token or the body of a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditEvent {
    /// The identity of the client. It is anonymous if a first login fails.
    pub principal: Principal,
    /// The IP address of the client.
    pub host: Arc<str>,
    /// The listener that accepted the client.
    pub listener: Arc<str>,
    /// The client id, as the client has sent it.
    pub client_id: String,
    /// The request: the name of a Kafka API, or the method and path of an HTTP request.
    pub request: String,
    /// The decision.
    pub decision: Decision,
}

/// The decision that an [`AuditEvent`] records.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// A client has proved that it is the event's principal.
    LoggedIn {
        /// The SASL mechanism, `TLS` or `HTTP`.
        mechanism: &'static str,
    },
    /// A login or a TLS handshake has failed.
    LoginFailed {
        /// The SASL mechanism, `TLS` or `HTTP`.
        mechanism: &'static str,
        /// The user that the client claimed to be, if it got that far.
        user: Option<String>,
        /// The cause, which the client is not told.
        reason: String,
    },
    /// An operation was refused, or an administrative operation was allowed.
    Access {
        /// Whether the operation was allowed.
        allowed: bool,
        /// The operation.
        operation: Operation,
        /// The kind of resource.
        resource_type: ResourceType,
        /// The name of the resource.
        resource_name: String,
    },
    /// A user, an ACL or a quota was changed.
    Changed {
        /// The change in words, such as `deleted the SCRAM-SHA-256 credential of alice`.
        change: String,
    },
}
