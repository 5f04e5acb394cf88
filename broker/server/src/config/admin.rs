//! The address and the protection of the HTTP interface, and the address for probes and metrics.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};

use millrace_metadata::config::{
    ADMIN_LISTENER, ADMIN_OPEN, ADMIN_SECURITY_PROTOCOL, BrokerConfig, BrokerKey, GROUP_INITIAL_REBALANCE_DELAY_MS,
    GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS, MONITORING_LISTENER,
};
use millrace_types::SecurityProtocol;

use super::layers::{Origin, Values};
use super::logins::{ADMIN_LISTENER_NAME, demands_login};
use crate::error::StartError;

/// The delays of a group's first assignment, which the flag `--dev` removes.
pub(super) const INITIAL_DELAYS: [&str; 2] =
    [GROUP_INITIAL_REBALANCE_DELAY_MS.name, GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS.name];

/// Moves the default of `admin.listener` to every interface, if `admin.open` is set. The flag `--dev` also removes
/// the default delay of a group's first rebalance.
pub(super) fn imply_open(values: &mut Values) {
    let flag = "flag --dev";
    for delay in INITIAL_DELAYS {
        if values.location(ADMIN_OPEN.name) == Some(flag) && values.location(delay).is_none() {
            values.set(delay, "0", flag.to_owned(), Origin::Flag);
        }
    }
    if values.location(ADMIN_LISTENER.name).is_some() {
        return;
    }
    let Some(open) = values.known.get(ADMIN_OPEN.name).cloned() else { return };
    if BrokerConfig::check_value(ADMIN_OPEN.name, &open.value).is_ok_and(|value| value.eq_ignore_ascii_case("true")) {
        values.set(ADMIN_LISTENER.name, "0.0.0.0:9644", open.location, Origin::Flag);
    }
}

/// Returns the protocol of the HTTP interface. If none is set, an address with `https://` selects SASL_SSL.
pub(super) fn protocol(broker: &BrokerConfig) -> Result<SecurityProtocol, StartError> {
    let address = broker.get(ADMIN_LISTENER);
    let wants_tls = split(&address).0;
    let Some(name) = broker.configured(ADMIN_SECURITY_PROTOCOL) else {
        return Ok(if wants_tls == Some(true) { SecurityProtocol::SaslSsl } else { SecurityProtocol::Plaintext });
    };
    name.parse().map_err(|error| StartError::Contradiction(format!("`{ADMIN_SECURITY_PROTOCOL}`: {error}")))
}

/// Resolves the address under `key`. Returns `None` if it is empty. Without a login or `admin.open`, only a loopback
/// address is accepted.
pub(super) fn address(
    broker: &BrokerConfig,
    key: BrokerKey<String>,
    protocol: SecurityProtocol,
) -> Result<Option<SocketAddr>, StartError> {
    let text = broker.get(key);
    if text.is_empty() {
        return Ok(None);
    }
    if split(&text).0.is_some_and(|wants_tls| wants_tls != protocol.has_tls()) {
        let text =
            format!("`{key}` is {text}, but `{ADMIN_SECURITY_PROTOCOL}` is {protocol}: write the address as HOST:PORT");
        return Err(StartError::Contradiction(text));
    }
    if protocol.has_sasl() {
        super::logins::check(broker, ADMIN_LISTENER_NAME)?;
    }
    let is_open = broker.get(ADMIN_OPEN);
    let demands_login = demands_login(broker, ADMIN_LISTENER_NAME, protocol);
    if is_open && demands_login {
        let text = format!(
            "`{ADMIN_OPEN}` (--dev) asks for an interface without a login, but `{ADMIN_SECURITY_PROTOCOL}` is \
             {protocol}"
        );
        return Err(StartError::Contradiction(text));
    }
    // A port without a host means loopback also with a login. So switching that on does not also open the interface.
    let addresses = resolve(split(&text).1, if is_open { "0.0.0.0" } else { "127.0.0.1" })?;
    match addresses.iter().find(|address| !address.ip().to_canonical().is_loopback()) {
        Some(outside) if !is_open && !demands_login => Err(StartError::AdminNotLoopback(key.name, *outside)),
        // A machine may name `::1` first for `localhost` although it lacks IPv6.
        _ if leaves_host_open(&text) => Ok(addresses.into_iter().min_by_key(SocketAddr::is_ipv6)),
        _ => Ok(addresses.first().copied()),
    }
}

/// Resolves `monitoring.listener`. Returns `None` if it is empty or `off`.
pub(super) fn monitoring(broker: &BrokerConfig) -> Result<Option<SocketAddr>, StartError> {
    match split(broker.get(MONITORING_LISTENER).trim()) {
        (Some(true), _) => Err(StartError::Contradiction("`monitoring.listener` has no TLS: write HOST:PORT".into())),
        (_, text) if text.is_empty() || text.eq_ignore_ascii_case("off") => Ok(None),
        (_, text) => {
            // A socket of IPv6 accepts IPv4 too, but not every machine has one.
            let every = if TcpListener::bind("[::]:0").is_ok() { "[::]" } else { "0.0.0.0" };
            Ok(resolve(text, every)?.first().copied())
        }
    }
}

/// Whether an address is only a port, or has the host `localhost`.
pub(super) fn leaves_host_open(text: &str) -> bool {
    split(text.trim())
        .1
        .rsplit_once(':')
        .is_none_or(|(host, _)| host.is_empty() || host.eq_ignore_ascii_case("localhost"))
}

/// Resolves `host:port`. A port alone gets `default_host`.
fn resolve(text: &str, default_host: &str) -> Result<Vec<SocketAddr>, StartError> {
    let port = text.strip_prefix(':').unwrap_or(text).parse::<u16>();
    let address = port.map_or_else(|_| text.to_owned(), |port| format!("{default_host}:{port}"));
    address.to_socket_addrs().map(Iterator::collect).map_err(|source| StartError::Bind { address, source })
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
        let address = address(&broker, ADMIN_LISTENER, protocol).map_err(|error| error.to_string())?;
        Ok(format!("{protocol} {}", address.unwrap()))
    }

    #[test]
    fn only_a_login_allows_an_address_that_others_reach() {
        assert_eq!(load("https://0.0.0.0:1/", &[]).unwrap(), "SASL_SSL 0.0.0.0:1");
        assert_eq!(
            load("0.0.0.0:1", &[("admin.security.protocol", "sasl_plaintext")]).unwrap(),
            "SASL_PLAINTEXT 0.0.0.0:1"
        );
        assert_eq!(load(":1", &[("admin.security.protocol", "Sasl_Ssl")]).unwrap(), "SASL_SSL 127.0.0.1:1");
        assert_eq!(load(":1", &[("admin.open", "true")]).unwrap(), "PLAINTEXT 0.0.0.0:1");
        assert!(load("https://:1", &[("admin.open", "true")]).unwrap_err().contains("without a login"));
        let with = |protocol, certificates| {
            load(
                "0.0.0.0:1",
                &[("admin.security.protocol", protocol), ("listener.name.admin.ssl.client.auth", certificates)],
            )
        };
        assert_eq!(with("ssl", "required").unwrap(), "SSL 0.0.0.0:1");
        for refused in [with("ssl", "requested"), with("ssl", "none"), with("plaintext", "required")] {
            assert!(refused.unwrap_err().contains("loopback addresses only"));
        }
    }

    #[test]
    fn a_scheme_must_fit_the_protocol() {
        assert!(
            load("https://:1", &[("admin.security.protocol", "SASL_PLAINTEXT")]).unwrap_err().contains("as HOST:PORT")
        );
        assert!(load("http://:1", &[("admin.security.protocol", "SSL")]).unwrap_err().contains("as HOST:PORT"));
        assert!(load(":1", &[("admin.security.protocol", "tls")]).unwrap_err().contains("use one of PLAINTEXT"));
    }
}
