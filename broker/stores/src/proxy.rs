//! Chooses the HTTP proxy for a request to a store.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ureq::http::Uri;
use url::Url;

use crate::options::{Environment, OpenError};

/// One proxy.
#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) uri: Uri,
    /// The line with the login, or nothing.
    pub(crate) header: String,
}

/// The proxies for requests without and with TLS, and the hosts that need none.
#[derive(Clone, Default)]
pub(crate) struct Proxies {
    plain: Option<Proxy>,
    secure: Option<Proxy>,
    direct: Vec<String>,
}

impl std::fmt::Debug for Proxies {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Proxies")
    }
}

impl Proxy {
    fn parse(text: &str) -> Result<Self, OpenError> {
        let whole = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let url = Url::parse(&whole).ok().filter(|url| url.scheme() == "http").ok_or(OpenError::Proxy)?;
        let uri = format!("http://{}:{}/", url.host_str().unwrap_or_default(), url.port().unwrap_or(80));
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let login = STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(&login)));
        let header =
            if url.username().is_empty() { String::new() } else { format!("Proxy-Authorization: Basic {login}\r\n") };
        Ok(Self { uri: uri.parse().map_err(|_| OpenError::Proxy)?, header })
    }
}

impl Proxies {
    /// The proxies of `setting`, or else of the environment.
    pub(crate) fn new(setting: Option<&str>, environment: Environment<'_>) -> Result<Self, OpenError> {
        if setting.is_some_and(|text| text.eq_ignore_ascii_case("none")) {
            return Ok(Self::default());
        }
        let variable = |name: &str| environment(&name.to_lowercase()).or_else(|| environment(name));
        let proxy = |name| {
            setting.map(str::to_owned).or_else(|| variable(name)).map(|text| Proxy::parse(text.trim())).transpose()
        };
        let direct = variable("NO_PROXY").unwrap_or_default().to_lowercase();
        let direct = direct.split([',', ' ']).filter(|entry| !entry.is_empty()).map(str::to_owned).collect();
        Ok(Self { plain: proxy("HTTP_PROXY")?, secure: proxy("HTTPS_PROXY")?, direct })
    }

    /// The proxy for `uri`, if it has one.
    pub(crate) fn of(&self, uri: &Uri) -> Option<&Proxy> {
        let proxy = if uri.scheme_str() == Some("https") { &self.secure } else { &self.plain }.as_ref()?;
        let host = host_of(uri);
        // Only this machine reaches its own addresses and its metadata service, and no proxy may see the tokens.
        let is_local = is_metadata(&host) || (is_loopback(&host) && !is_loopback(&host_of(&proxy.uri)));
        (!is_local && !self.direct.iter().any(|entry| matches(entry, &host, uri.port_u16()))).then_some(proxy)
    }
}

fn host_of(uri: &Uri) -> String {
    uri.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn is_metadata(host: &str) -> bool {
    ["169.254.0.0/16", "fd00:ec2::/32", "metadata.google.internal"].iter().any(|entry| matches(entry, host, None))
}

/// Whether an entry of `NO_PROXY` names the host: as `*`, a domain, an address or a network, perhaps with the port.
fn matches(entry: &str, host: &str, port: Option<u16>) -> bool {
    let entry = port.and_then(|port| entry.strip_suffix(&format!(":{port}"))).unwrap_or(entry).trim_matches(['[', ']']);
    let bits = |text: &str| match text.parse().ok()? {
        IpAddr::V4(ip) => Some((u128::from(ip.to_bits()), 32_u32)),
        IpAddr::V6(ip) => Some((ip.to_bits(), 128)),
    };
    let is_inside = |(network, length): (&str, &str)| {
        let (network, width) = bits(network)?;
        let (address, own_width) = bits(host)?;
        let free = width.checked_sub(length.parse().ok()?)?;
        Some(width == own_width && (network ^ address).checked_shr(free).unwrap_or(0) == 0)
    };
    let domain = entry.trim_start_matches(['*', '.']);
    let is_below = host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    entry == "*" || is_below || entry.split_once('/').and_then(is_inside) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_listed_hosts_have_no_proxy() {
        let environment = |name: &str| match name {
            "HTTPS_PROXY" | "http_proxy" => Some("proxy.test:3128".to_owned()),
            "NO_PROXY" => Some(".Corp.test, 192.0.2.0/25,store.test:9000".to_owned()),
            _ => None,
        };
        let proxies = Proxies::new(None, &environment).unwrap();
        let has_proxy = |host: &str| proxies.of(&format!("http://{host}/").parse().unwrap()).is_some();
        for host in ["a.corp.test", "corp.test", "192.0.2.127", "store.test:9000", "localhost", "[::1]", "169.254.0.1"]
        {
            assert!(!has_proxy(host), "{host}");
        }
        assert!(["acorp.test", "192.0.2.128", "store.test"].into_iter().all(has_proxy));
        assert!(Proxies::new(Some("None"), &environment).unwrap().plain.is_none());
        assert!(matches!(Proxies::new(Some("socks5://proxy.test"), &environment), Err(OpenError::Proxy)));
    }
}
