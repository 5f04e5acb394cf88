//! The names under which a browser may use the HTTP interface.
//!
//! A foreign web page can make a browser send requests here in two ways:
//!
//! - It names this interface as the target. The `Origin` header of the request then shows the foreign page.
//! - It has its own host name resolved to this machine (DNS rebinding), so that the browser takes this interface for
//!   the page's server. The `Host` header then still has the page's host name.

use std::net::IpAddr;

use millrace_metadata::config::{ADMIN_HOST_NAMES, ADMIN_LISTENER, ADMIN_OPEN};
use millrace_server::config::{ADMIN_LISTENER_NAME, Config, demands_login};
use millrace_server::net::address::is_loopback;
use millrace_types::SecurityProtocol;

/// The protection of the interface, and its host names.
#[derive(Debug, Clone)]
pub(crate) struct SitePolicy {
    pub(super) protocol: SecurityProtocol,
    /// Whether every client must show a password, a token or a certificate.
    pub(super) demands_login: bool,
    /// The `Host` headers that are accepted besides `names`.
    pub(super) hosts: Hosts,
    /// The host names besides `localhost`.
    pub(super) names: Vec<String>,
}

/// The hosts that a request may name, besides the listed ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hosts {
    /// `localhost` and the loopback addresses.
    Loopback,
    /// Also all other IP addresses.
    Addresses,
    /// Every host, for a port that changes nothing and whose callers use names that the broker cannot know.
    Any,
}

impl SitePolicy {
    /// Returns the site of `monitoring.listener`.
    pub(super) const fn of_monitoring() -> Self {
        Self { protocol: SecurityProtocol::Plaintext, demands_login: false, hosts: Hosts::Any, names: Vec::new() }
    }

    pub(super) fn new(config: &Config, host_name: &str) -> Self {
        let broker = &config.broker;
        let protocol = config.admin_protocol;
        let demands_login = demands_login(broker, ADMIN_LISTENER_NAME, protocol);
        let mut names: Vec<String> = broker.get(ADMIN_HOST_NAMES).iter().map(|host| name(host).to_owned()).collect();
        let hosts = if demands_login || broker.get(ADMIN_OPEN) { Hosts::Addresses } else { Hosts::Loopback };
        if hosts == Hosts::Addresses {
            let endpoints = config.advertised.endpoints(&config.listeners, host_name);
            names.extend(endpoints.into_iter().map(|endpoint| endpoint.host));
            let own = broker.get(ADMIN_LISTENER);
            names.extend([name(own.rsplit("://").next().unwrap_or_default()).to_owned(), host_name.to_owned()]);
        }
        names.retain(|name| !name.is_empty());
        Self { protocol, demands_login, hosts, names }
    }

    /// Whether a `Host` header names this interface.
    pub(super) fn is_own_host(&self, host: &str) -> bool {
        let name = name(host);
        let is_accepted = self.hosts == Hosts::Any || self.hosts == Hosts::Addresses && name.parse::<IpAddr>().is_ok();
        is_accepted || is_loopback(name) || self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Whether an `Origin` header shows a page that this interface has served under the name `host`.
    ///
    /// A page without TLS may have been changed on its way, so it counts only if it came from the browser's machine.
    pub(super) fn is_own_origin(&self, origin: &str, host: &str) -> bool {
        let is_host =
            |page: &str, default_port: &str| page.eq_ignore_ascii_case(host.strip_suffix(default_port).unwrap_or(host));
        match origin.split_once("://") {
            Some(("https", page)) => is_host(page, ":443"),
            Some(("http", page)) => is_host(page, ":80") && !self.protocol.has_tls() && is_loopback(name(host)),
            _ => false,
        }
    }
}

/// Returns the name or address in `host` or `host:port`.
fn name(host: &str) -> &str {
    let name = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or_default().trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(protocol: SecurityProtocol) -> SitePolicy {
        let hosts = if protocol.has_sasl() { Hosts::Addresses } else { Hosts::Loopback };
        SitePolicy { protocol, demands_login: protocol.has_sasl(), hosts, names: vec!["console.example".to_owned()] }
    }

    #[test]
    fn only_own_hosts_are_accepted() {
        let open = site(SecurityProtocol::Plaintext);
        let secured = site(SecurityProtocol::SaslSsl);
        for own in ["127.0.0.1:9644", "127.1.2.3", "LocalHost:80", "localhost.:80", "[::1]:9644", "Console.example:1"] {
            assert!(open.is_own_host(own) && secured.is_own_host(own), "{own}");
        }
        for foreign in ["evil.example:9644", "localhost.evil.example", "console.example.evil", "", ":80"] {
            assert!(!open.is_own_host(foreign) && !secured.is_own_host(foreign), "{foreign}");
        }
        for address in ["192.0.2.1", "[::]", "[fd00::1]:9644"] {
            assert!(!open.is_own_host(address) && secured.is_own_host(address), "{address}");
        }
    }

    #[test]
    fn an_origin_must_have_the_same_host_and_port_and_be_secure() {
        let proxied = site(SecurityProtocol::SaslPlaintext);
        let direct = site(SecurityProtocol::SaslSsl);
        for (origin, host) in [("https://a:9644", "A:9644"), ("https://a", "a:443"), ("https://[::1]:1", "[::1]:1")] {
            assert!(proxied.is_own_origin(origin, host) && direct.is_own_origin(origin, host), "{origin}");
        }
        for origin in ["https://a:2", "https://a", "https://b:1", "http://a:1", "null", "", "https://a:1.evil"] {
            assert!(!proxied.is_own_origin(origin, "a:1"), "{origin}");
        }
        assert!(proxied.is_own_origin("http://localhost:1", "localhost:1"));
        assert!(!direct.is_own_origin("http://localhost:1", "localhost:1"));
    }
}
