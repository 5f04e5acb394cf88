//! The names under which clients reach one broker.

use std::net::IpAddr;
use std::path::Path;
use std::str::FromStr;

use millrace_server::config::security_dir;
use rustls::pki_types::DnsName;
use x509_parser::extensions::GeneralName;

use super::files;
use crate::error::CliError;

/// Names that every certificate has, so that commands on the broker's own machine work with their default address.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The host names and IP addresses of a broker, without duplicates. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hosts(Vec<String>);

impl Hosts {
    /// The names of a broker that only its own machine reaches.
    pub(super) fn localhost() -> Self {
        Self(LOOPBACK.map(str::to_owned).to_vec())
    }

    /// Returns the name that was given first.
    pub(super) fn first(&self) -> &str {
        self.0.first().map_or("localhost", String::as_str)
    }

    /// Returns every name.
    pub(super) fn all(&self) -> &[String] {
        &self.0
    }

    /// Returns the name of the broker's folder.
    pub(super) fn folder(&self) -> String {
        self.first().replace([':', '*'], "_")
    }

    /// Returns these names, followed by those of `other` that are new.
    pub(super) fn with(&self, other: &Self) -> Self {
        let mut all = self.0.clone();
        for name in &other.0 {
            if !all.contains(name) {
                all.push(name.clone());
            }
        }
        Self(all)
    }
}

impl FromStr for Hosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = millrace_metadata::config::list(text).into_iter().map(host).collect::<Result<Vec<_>, _>>()?;
        if names.is_empty() {
            return Err("it names no host".to_owned());
        }
        Ok(Self(Vec::new()).with(&Self(names)).with(&Self::localhost()))
    }
}

/// Returns the host of `text` in the form that a certificate has. People paste addresses, so a listener's name and a
/// port are dropped.
fn host(text: &str) -> Result<String, String> {
    let address = text.split_once("://").map_or(text, |(_, address)| address).trim_end_matches('/');
    let without_port = match address.rsplit_once(':') {
        Some((host, port)) if address.parse::<IpAddr>().is_err() && port.parse::<u16>().is_ok() => host,
        _ => address,
    };
    let name = without_port.trim_start_matches('[').trim_end_matches([']', '.']).to_ascii_lowercase();
    match name.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err(format!("no client connects to {ip}: give the address that they use")),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_ok() => Ok(name),
        Err(_) => Err(format!("{text:?} is neither a host name nor an IP address")),
    }
}

/// Returns the names in the certificate of each broker in `folder`, in the order of their folders.
pub(super) fn known(folder: &Path) -> Result<Vec<Hosts>, CliError> {
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(files::failed("list", folder, &error)),
    };
    let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path().join(security_dir::CERTIFICATE)).collect();
    paths.retain(|path| path.is_file());
    paths.sort();
    let read = |path: &Path| {
        let pem = files::read(path)?.unwrap_or_default();
        names_in(pem.expose()).ok_or_else(|| files::failed("read", path, &"it has no certificate with host names"))
    };
    paths.iter().map(|path| read(path)).collect()
}

fn names_in(pem: &str) -> Option<Hosts> {
    let chain = millrace_client::pem::certificates(pem.as_bytes()).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    let names: Vec<String> =
        certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(text).collect();
    names.join(",").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_reduced_to_their_hosts() {
        let first = |text: &str| text.parse::<Hosts>().map(|hosts| hosts.first().to_owned());
        for text in ["B1.Example", "b1.example.", "b1.example:9092", "SASL_SSL://b1.example:9092/", " b1.example ,"] {
            assert_eq!(first(text).as_deref(), Ok("b1.example"), "{text}");
        }
        for text in ["fd00::1", "[fd00::1]", "[FD00:0::1]:9092"] {
            assert_eq!(first(text).as_deref(), Ok("fd00::1"), "{text}");
        }
        for text in ["", "..", "../x", "a b", "0.0.0.0", "*", "bücher.example"] {
            assert!(first(text).is_err(), "{text}");
        }
        let hosts: Hosts = "*.example,127.0.0.1,*.example".parse().expect("valid");
        assert_eq!(hosts.all(), ["*.example", "127.0.0.1", "localhost", "::1"]);
        assert_eq!(hosts.folder(), "_.example");
    }
}
