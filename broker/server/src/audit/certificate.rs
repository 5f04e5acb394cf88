//! Records the logins of Kafka clients by a certificate.

use millrace_node::audit::{AuditEvent, Decision};
use millrace_node::connection::Origin;

use super::AuditLog;

impl AuditLog {
    /// Records a successful TLS handshake, if it has named a user.
    pub(crate) fn record_certificate(&self, origin: &Origin) {
        if !origin.principal.is_anonymous() {
            let Origin { principal, client_host: host, listener, .. } = origin.clone();
            let request = "TLS handshake".to_owned();
            let decision = Decision::LoggedIn { mechanism: "TLS" };
            self.record(AuditEvent { principal, host, listener, client_id: String::new(), request, decision });
        }
    }
}
