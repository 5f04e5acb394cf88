//! `security.dir`, the one switch that secures a broker. It names a folder that `millrace secure` has written, and
//! supplies the defaults of other keys. A key that is set anywhere else keeps its value.

use std::collections::BTreeSet;
use std::path::Path;

use millrace_metadata::config::{
    ADMIN_SECURITY_PROTOCOL, ADVERTISED_LISTENERS, AUDIT_LOG_FILE, AUTHORIZER_CLASS_NAME, BrokerKey, CLUSTER_KEY_FILE,
    INITIAL_USERS_FILE, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS, LOG_DIR, SECURITY_DIR, SSL_KEYSTORE_LOCATION,
    SSL_TRUSTSTORE_LOCATION, SUPER_USERS, list,
};
use millrace_types::{Principal, SecurityProtocol};

use super::access::read_users;
use super::layers::{Origin, Values};
use crate::error::StartError;
use crate::net::address::ListenerAddress;

/// The file with the broker's certificate and key.
pub const CERTIFICATE: &str = "broker.pem";
/// The file with the certificate of the CA.
pub const CA: &str = "ca.pem";
/// The file with the secret that the brokers share.
pub const CLUSTER_KEY: &str = "cluster.key";
/// The file with the salted credentials of the first administrator.
pub const USERS: &str = "users.json";

/// Sets the keys that `security.dir` implies, if it is set.
pub(super) fn imply(values: &mut Values) {
    let Some(setting) = values.known.get(SECURITY_DIR.name).cloned() else { return };
    let folder = Path::new(&setting.value);
    let location = setting.location;
    let users = match check(folder) {
        Ok(users) => users,
        Err(reason) => {
            let reason = format!("`{SECURITY_DIR}` {}: {reason}", folder.display());
            return values.fault(StartError::ConfigSyntax { location, reason });
        }
    };
    let file = |name: &str| folder.join(name).display().to_string();
    let data = value(values, LOG_DIR);
    let principals: Vec<String> = users.iter().map(|name| Principal::user(name).to_string()).collect();
    let defaults = [
        (SSL_KEYSTORE_LOCATION.name, file(CERTIFICATE)),
        (SSL_TRUSTSTORE_LOCATION.name, file(CA)),
        (CLUSTER_KEY_FILE.name, file(CLUSTER_KEY)),
        (INITIAL_USERS_FILE.name, file(USERS)),
        (SUPER_USERS.name, principals.join(";")),
        (AUTHORIZER_CLASS_NAME.name, "standard".to_owned()),
        (ADMIN_SECURITY_PROTOCOL.name, SecurityProtocol::SaslSsl.to_string()),
        (AUDIT_LOG_FILE.name, Path::new(&data).join("audit.log").display().to_string()),
    ];
    for (key, value) in defaults {
        if values.location(key).is_none() {
            values.set(key, &value, location.clone(), Origin::Flag);
        }
    }
    secure_listeners(values, &location);
}

/// Checks that `folder` has all files, and returns the names of its users.
fn check(folder: &Path) -> Result<Vec<String>, String> {
    std::fs::read_dir(folder).map_err(|error| format!("{error}; `millrace secure` creates such folders"))?;
    match [CERTIFICATE, CA, CLUSTER_KEY, USERS].into_iter().find(|name| !folder.join(name).exists()) {
        Some(_) if folder.join("brokers").is_dir() => Err("name this broker's own folder in brokers/".to_owned()),
        Some(missing) => Err(format!("it has no {missing}; `millrace secure` writes that file")),
        None => user_names(&folder.join(USERS)).map_err(|reason| format!("{USERS}: {reason}")),
    }
}

/// Returns the names in an `initial.users.file`, each once.
pub fn user_names(path: &Path) -> Result<Vec<String>, String> {
    let mut names: Vec<String> = read_users(path)?.users.into_iter().map(|user| user.name).collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// Gives the protocol SASL_SSL to each listener that has no protocol, neither by its name nor by the protocol map.
fn secure_listeners(values: &mut Values, location: &str) {
    let secure = SecurityProtocol::SaslSsl;
    for typed in [LISTENERS, ADVERTISED_LISTENERS] {
        let key = typed.name;
        let before = value(values, typed);
        let named =
            |address: &str| if address.contains("://") { address.to_owned() } else { format!("{secure}://{address}") };
        let named = match values.location(key) {
            _ if key != LISTENERS.name && list(&before).len() < 2 => {
                check_only_advertised(values, &before);
                continue;
            }
            Some(_) => list(&before).into_iter().map(named).collect::<Vec<_>>().join(","),
            None => named(before.rsplit("://").next().unwrap_or_default()),
        };
        let location = values.location(key).unwrap_or(location).to_owned();
        values.set(key, &named, location, Origin::Flag);
    }
    let listeners = value(values, LISTENERS);
    let mut map = value(values, LISTENER_SECURITY_PROTOCOL_MAP);
    for listener in list(&listeners).into_iter().filter_map(|address| address.parse::<ListenerAddress>().ok()) {
        let is_mapped = list(&map)
            .into_iter()
            .any(|entry| entry.split(':').next().is_some_and(|name| name.trim().eq_ignore_ascii_case(&listener.name)));
        let is_protocol = SecurityProtocol::EVERY.iter().any(|protocol| protocol.name() == listener.name);
        if !is_mapped && !is_protocol {
            map = format!("{}:{secure},{map}", listener.name);
            let location = values.location(LISTENER_SECURITY_PROTOCOL_MAP.name).unwrap_or(location).to_owned();
            values.set(LISTENER_SECURITY_PROTOCOL_MAP.name, map.trim_end_matches(','), location, Origin::Flag);
        }
    }
}

/// The only advertised address takes the name of the listeners. If they have several names, it may be meant for the
/// secured one or for an open one, and a wrong guess would send clients to the other protocol.
fn check_only_advertised(values: &mut Values, address: &str) {
    let listeners = value(values, LISTENERS);
    let addresses = list(&listeners).into_iter().filter_map(|address| address.parse::<ListenerAddress>().ok());
    let names: BTreeSet<String> = addresses.map(|address| address.name).collect();
    if names.len() > 1 && !list(address).is_empty() && !address.contains("://") {
        let location = values.location(ADVERTISED_LISTENERS.name).unwrap_or_default().to_owned();
        let names = Vec::from_iter(names);
        let reason = format!("`{ADVERTISED_LISTENERS}`: write NAME://{address}, where NAME is {}", names.join(" or "));
        values.fault(StartError::ConfigSyntax { location, reason });
    }
}

/// Returns the value of `key` so far, or else its default.
fn value<T>(values: &Values, key: BrokerKey<T>) -> String {
    values
        .known
        .get(key.name)
        .map(|setting| setting.value.clone())
        .or_else(|| key.key.default_text())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secured(settings: &[(&str, &str)]) -> [String; 3] {
        let mut values = Values::default();
        for (key, value) in settings {
            values.set(key, value, "a test".to_owned(), Origin::Flag);
        }
        secure_listeners(&mut values, "the switch");
        assert!(values.faults.is_empty(), "{:?}", values.faults);
        [LISTENERS, ADVERTISED_LISTENERS, LISTENER_SECURITY_PROTOCOL_MAP].map(|key| value(&values, key))
    }

    #[test]
    fn a_listener_stays_open_only_if_its_protocol_says_so() {
        assert_eq!(secured(&[]), ["SASL_SSL://127.0.0.1:9092", "", "PLAINTEXT:PLAINTEXT"]);
        let two = [("listeners", ":9093, PLAINTEXT://:9092"), ("advertised.listeners", "a:1,PLAINTEXT://a:2")];
        assert_eq!(secured(&two)[..2], ["SASL_SSL://:9093,PLAINTEXT://:9092", "SASL_SSL://a:1,PLAINTEXT://a:2"]);
        let named = [("listeners", "in://:1,OUT://:2,ssl://:3"), ("listener.security.protocol.map", "out:PLAINTEXT")];
        assert_eq!(secured(&named)[2], "IN:SASL_SSL,out:PLAINTEXT");
    }

    #[test]
    fn an_advertised_address_needs_a_name_beside_an_open_listener() {
        assert_eq!(secured(&[("listeners", ":1"), ("advertised.listeners", "a:1")])[1], "a:1");
        let mut values = Values::default();
        for (key, value) in [("listeners", ":1,PLAINTEXT://:2"), ("advertised.listeners", "a:1")] {
            values.set(key, value, "a test".to_owned(), Origin::Flag);
        }
        secure_listeners(&mut values, "the switch");
        assert!(matches!(&values.faults[..], [fault] if fault.to_string().contains("PLAINTEXT or SASL_SSL")));
    }
}
