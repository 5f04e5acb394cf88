//! Advice for the errors of TLS, logins and permissions.

use millrace_client::SecurityProblem;
use millrace_types::ErrorCode;

use super::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};

/// The advice for a port with TLS.
pub(super) const USE_TLS: &str = "Use --client-config FILE or --tls-ca FILE; `millrace secure` writes such files.";

/// The advice for a broker that wants a login.
pub(super) const LOG_IN: &str = "Log in with --client-config FILE or --user NAME.";

/// The advice for a missing permission.
pub const GRANT: &str = "An administrator grants permissions with `millrace acl add`.";

/// Returns the exit code and the advice for a failed TLS handshake or login.
pub(super) fn of_problem(problem: SecurityProblem) -> (u8, &'static str) {
    let advice = match problem {
        SecurityProblem::UnknownAuthority => "Name the certificate of the cluster's CA with --tls-ca FILE.",
        SecurityProblem::CertificateExpired => "Renew the broker's certificate, as with `millrace secure DIR --renew`.",
        SecurityProblem::WrongHostName => {
            "Connect to a name that the certificate has. The broker must also advertise such a name."
        }
        SecurityProblem::ClientCertificateRequired | SecurityProblem::ClientCertificateRefused => {
            "ssl.keystore.location in --client-config names the PEM file with the client's certificate and key."
        }
        SecurityProblem::NoTls => "Name a port with TLS, or remove TLS from the flags and from --client-config.",
        SecurityProblem::LoginRequired => LOG_IN,
        SecurityProblem::NoSasl => "Name a listener with SASL, or remove the login from the flags and --client-config.",
        SecurityProblem::MechanismNotEnabled => "Set sasl.mechanism in --client-config to one of these.",
        _ => "",
    };
    let is_about_client = matches!(
        problem,
        SecurityProblem::ClientCertificateRequired
            | SecurityProblem::ClientCertificateRefused
            | SecurityProblem::LoginRequired
            | SecurityProblem::MechanismNotEnabled
            | SecurityProblem::LoginRefused
    );
    (if is_about_client { EXIT_REFUSED } else { EXIT_UNREACHABLE }, advice)
}

/// Returns the advice for an error code about permissions, or an empty text for another code.
pub(super) fn of_code(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => GRANT,
        _ => "",
    }
}
