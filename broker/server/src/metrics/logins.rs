//! The metrics of SASL logins, and of clients that have not logged in.

use metrics::Gauge;
use millrace_node::connection::Origin;
use millrace_node::login::LoginResult;
use millrace_types::SaslMechanism;

super::rows! {
    CONNECTIONS_ANONYMOUS = "millrace_connections_anonymous", Gauge, Count, "listener",
        "Client connections that are served without a login or a client certificate.";
    JWKS_KEYS = "millrace_jwks_keys", Gauge, Count, "listener",
        "Keys with which a listener checks OAUTHBEARER tokens. While it is 0, nobody can log in with a token.";
    JWKS_READS = "millrace_jwks_reads_total", Counter, Count, "listener, result",
        "Reads of the keys for OAUTHBEARER tokens. After a failed read, the previous keys stay in use.";
    LOGINS = "millrace_logins_total", Counter, Count, "mechanism, result",
        "SASL logins: accepted, renewed, refused, or undecided because the broker was busy or not ready. The result session_ended counts connections that were closed because their login was no longer valid.";
    LOGINS_WAITING = "millrace_logins_waiting", Gauge, Count, "",
        "Passwords and tokens that wait for their check. At 1,024, the address with the most of them is refused.";
}

/// Counts the end of a login or of a session. `mechanism` is `None` if the client has named no enabled one.
pub(crate) fn count(mechanism: Option<SaslMechanism>, result: LoginResult) {
    let mechanism = mechanism.map_or("none", SaslMechanism::name);
    metrics::counter!(LOGINS, "mechanism" => mechanism, "result" => result.name()).increment(1);
}

/// Counts a connection in [`CONNECTIONS_ANONYMOUS`] until it is dropped.
#[derive(Debug)]
pub(crate) struct AnonymousGuard(Gauge);

impl AnonymousGuard {
    /// Returns `None` if the client has an identity, or must log in before it is served.
    pub(crate) fn of(origin: &Origin) -> Option<Self> {
        (origin.principal.is_anonymous() && !origin.protocol.has_sasl()).then(|| {
            let gauge = metrics::gauge!(CONNECTIONS_ANONYMOUS, "listener" => origin.listener.to_string());
            gauge.increment(1);
            Self(gauge)
        })
    }
}

impl Drop for AnonymousGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
