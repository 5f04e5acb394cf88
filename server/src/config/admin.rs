//! The address and the protection of the HTTP interface.

use std::net::{SocketAddr, ToSocketAddrs};

use millrace_metadata::config::BrokerConfig;
use millrace_types::SecurityProtocol;

use crate::error::StartError;

/// The listener name of the HTTP interface, in `listener.name.admin.KEY` and in the audit log.
pub const ADMIN_LISTENER: &str = "admin";

const KEY: &str = "admin.security.protocol";

/// Returns the protocol of the HTTP interface. If none is set, an address with `https://` selects SASL_SSL.
pub(super) fn protocol(broker: &BrokerConfig) -> Result<SecurityProtocol, StartError> {
    let address = broker.value("admin.listener").unwrap_or_default();
    let wants_tls = split(&address).0;
    let Some(name) = broker.get(KEY) else {
        return Ok(if wants_tls == Some(true) { SecurityProtocol::SaslSsl } else { SecurityProtocol::Plaintext });
    };
    let protocol: SecurityProtocol =
        name.parse().map_err(|error| StartError::Contradiction(format!("`{KEY}`: {error}")))?;
    if wants_tls.is_some_and(|wants_tls| wants_tls != protocol.has_tls()) {
        let text = format!("`admin.listener` is {address}, but `{KEY}` is {protocol}: write the address as HOST:PORT");
        return Err(StartError::Contradiction(text));
    }
    Ok(protocol)
}

/// Resolves `admin.listener`. Returns `None` if it is empty. Without a login, only a loopback address is accepted.
pub(super) fn address(broker: &BrokerConfig, protocol: SecurityProtocol) -> Result<Option<SocketAddr>, StartError> {
    let text = broker.value("admin.listener").unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    if protocol.has_sasl() {
        super::logins::check(broker, ADMIN_LISTENER)?;
    }
    let text = split(&text).1;
    // A port without a host always means loopback. So switching on the login does not also open the interface.
    let address = if text.starts_with(':') { format!("127.0.0.1{text}") } else { text.to_owned() };
    let addresses = address.to_socket_addrs().map_err(|source| StartError::Bind { address, source })?;
    let addresses: Vec<_> = addresses.collect();
    match addresses.iter().find(|address| !address.ip().to_canonical().is_loopback()) {
        Some(outside) if !demands_login(broker, ADMIN_LISTENER, protocol) => {
            Err(StartError::AdminNotLoopback(*outside))
        }
        _ => Ok(addresses.first().copied()),
    }
}

/// Whether every client of a listener must prove who it is, by a SASL login or by a certificate.
pub fn demands_login(broker: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> bool {
    let certificates = broker.of_listener(listener).value("ssl.client.auth").unwrap_or_default();
    protocol.has_sasl() || protocol.has_tls() && certificates.trim().eq_ignore_ascii_case("required")
}

/// Splits the scheme off an address. The first result is `true` for `https://`, and `false` for `http://`.
fn split(address: &str) -> (Option<bool>, &str) {
    match address.trim_end_matches('/').split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
        _ => (None, address.trim_end_matches('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(listener: &str, others: &[(&str, &str)]) -> Result<String, String> {
        let broker = BrokerConfig::new([&[("admin.listener", listener)], others].concat()).unwrap();
        let protocol = protocol(&broker).map_err(|error| error.to_string())?;
        let address = address(&broker, protocol).map_err(|error| error.to_string())?;
        Ok(format!("{protocol} {}", address.unwrap()))
    }

    #[test]
    fn only_a_login_allows_an_address_that_others_reach() {
        assert_eq!(load("https://0.0.0.0:1/", &[]).unwrap(), "SASL_SSL 0.0.0.0:1");
        assert_eq!(load("0.0.0.0:1", &[(KEY, "sasl_plaintext")]).unwrap(), "SASL_PLAINTEXT 0.0.0.0:1");
        assert_eq!(load(":1", &[(KEY, "Sasl_Ssl")]).unwrap(), "SASL_SSL 127.0.0.1:1");
        let with = |protocol, certificates| {
            load("0.0.0.0:1", &[(KEY, protocol), ("listener.name.admin.ssl.client.auth", certificates)])
        };
        assert_eq!(with("ssl", "required").unwrap(), "SSL 0.0.0.0:1");
        for refused in [with("ssl", "requested"), with("ssl", "none"), with("plaintext", "required")] {
            assert!(refused.unwrap_err().contains("loopback addresses only"));
        }
    }

    #[test]
    fn a_scheme_must_fit_the_protocol() {
        assert!(load("https://:1", &[(KEY, "SASL_PLAINTEXT")]).unwrap_err().contains("as HOST:PORT"));
        assert!(load("http://:1", &[(KEY, "SSL")]).unwrap_err().contains("as HOST:PORT"));
        assert!(load(":1", &[(KEY, "tls")]).unwrap_err().contains("use one of PLAINTEXT"));
    }
}
