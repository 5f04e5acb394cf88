//! The text that a broker prints when it is ready, and the default name of a cluster.

use std::fmt::Write;
use std::path::Path;

use millrace_metadata::PeerAddress;
use millrace_metadata::config::{
    BrokerKey, CLUSTER_KEY_FILE, NODE_ID, PEER_SSL_KEY_LOCATION, PEER_SSL_KEYSTORE_LOCATION,
    PEER_SSL_TRUSTSTORE_LOCATION, PEER_TLS, SASL_ENABLED_MECHANISMS, SECURITY_DIR,
};
use millrace_metadata::security::Authorizer;
use millrace_storage::Identity;
use millrace_types::SecurityProtocol;
use millrace_types::shell;
use uuid::Uuid;

use crate::config::{Config, security_dir};
use crate::net::address::ListenerAddress;
use crate::net::address::is_loopback;

/// Returns the startup banner: the broker's addresses with their actual ports, and example commands.
pub(crate) fn text(
    config: &Config,
    identity: &Identity,
    bound: &[ListenerAddress],
    http: &[(&str, &str)],
    peer: Option<&PeerAddress>,
) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let broker = config.broker.get(NODE_ID);
    let mut text = format!("Millrace {version}, broker {broker} of cluster {}\n", identity.cluster_id);
    // Writing to a string does not fail.
    for address in bound {
        let _ = writeln!(text, "listening on {address}");
    }
    for (name, url) in http {
        let _ = writeln!(text, "{name} on {url}");
    }
    if let Some(peer) = peer {
        let _ = writeln!(text, "peers on {peer}");
    }
    if !config.kafka_variables.is_empty() {
        let _ = writeln!(text, "settings from {}", Vec::from_iter(config.kafka_variables.clone()).join(", "));
    }
    let _ = writeln!(text, "data in {}", config.absolute_data_dir().display());
    if let Some((listener, at)) =
        config.advertised.local(bound).or_else(|| bound.first().map(|one| (one, one.dialed())))
    {
        text.push_str(&client_commands(config, listener, &at));
    }
    if let Some((_, admin)) = http.iter().find(|(name, _)| *name == "admin") {
        let url = admin.replace("//0.0.0.0:", "//localhost:").replace("//[::]:", "//localhost:");
        let ca = if config.admin_protocol.has_tls() { "--cacert CA_FILE " } else { "" };
        let user = if config.admin_protocol.has_sasl() { "--user NAME " } else { "" };
        let _ = write!(text, "\n  curl {ca}{user}{url}/api/v1/topics\n  {url} in a browser");
    }
    if let Some(peer) = peer {
        let _ = write!(text, "\n\n{}", join_command(config, broker, peer));
    }
    text
}

/// Returns a heading and example commands for a client of `listener`, which it reaches at `at`.
fn client_commands(config: &Config, listener: &ListenerAddress, at: &str) -> String {
    let protocol = config.protocol(&listener.name);
    let keys = config.broker.of_listener(&listener.name);
    let mut settings = vec![format!("security.protocol={protocol}")];
    if protocol.has_tls() {
        settings.push("ssl.ca.location=CA_FILE".to_owned());
    }
    if protocol.has_sasl() {
        let mechanism = keys.get(SASL_ENABLED_MECHANISMS).into_iter().next().unwrap_or_default().to_ascii_uppercase();
        let login = if mechanism == "OAUTHBEARER" { "" } else { "\n  sasl.username=USER\n  sasl.password=PASSWORD" };
        settings.push(format!("sasl.mechanism={mechanism}{login}"));
    }
    if config.security_of(&listener.name).tls.is_some_and(|tls| tls.needs_client_certificate()) {
        settings.extend(["ssl.certificate.location=CERTIFICATE_FILE", "ssl.key.location=KEY_FILE"].map(str::to_owned));
    }
    let mut heading = String::new();
    let mut kcat = "";
    let mut own = "";
    if protocol != SecurityProtocol::Plaintext {
        heading = format!(
            "\nClients of {} need these settings, here in client.conf:\n  {}\n",
            listener.name,
            settings.join("\n  ")
        );
        kcat = " -F client.conf";
        own = " --client-config client.conf";
    }
    format!(
        "{heading}\nTry next:\n  echo hello | kcat{kcat} -b {at} -t greetings -P\n  kcat{kcat} -b {at} -t greetings -C -e\n  \
         echo hello | millrace produce{own} --bootstrap {at} greetings\n  \
         millrace consume{own} --bootstrap {at} greetings --from-beginning --exit-at-end"
    )
}

/// Returns a heading and an example command line that adds another broker to this cluster.
fn join_command(config: &Config, broker: i64, peer: &PeerAddress) -> String {
    let keys =
        [CLUSTER_KEY_FILE, PEER_TLS, PEER_SSL_KEYSTORE_LOCATION, PEER_SSL_KEY_LOCATION, PEER_SSL_TRUSTSTORE_LOCATION];
    let folder = config.broker.configured(SECURITY_DIR);
    let is_local = is_loopback(&peer.host);
    let implied_key = folder.map(|folder| Path::new(folder).join(security_dir::CLUSTER_KEY));
    let is_implied = |key: &BrokerKey<Option<String>>| {
        key.name == CLUSTER_KEY_FILE.name && config.broker.configured(*key).map(Path::new) == implied_key.as_deref()
    };
    let set = |key: BrokerKey<Option<String>>| {
        Some(format!(" --set {}", shell::word(&format!("{key}={}", config.broker.get(key)?))))
    };
    let mut join = format!("millrace serve --join {peer}");
    join.extend(keys.into_iter().filter(|key| !is_implied(key)).filter_map(set));
    // Each broker protects only its own listeners, so a new one without these settings would open the whole cluster.
    let is_restricted = Authorizer::of(&config.broker).is_enabled() || config.has_secured_listener();
    match folder {
        Some(folder) => join += &format!(" --secure {}", shell::word(if is_local { folder } else { "ITS_FOLDER" })),
        None if is_restricted => return format!("Add a broker with the same security settings:\n  {join} ..."),
        None => {}
    }
    if !is_local {
        return format!("Add a broker on another machine:\n  {join} --listen :9092");
    }
    let own = format!("--listen 127.0.0.1:0 --admin 127.0.0.1:0 --data-dir millrace-data-{}", broker + 1);
    format!("Add a broker on this machine:\n  {join} {own}")
}

/// Returns a cluster id in Kafka's format: 16 bytes in 22 characters of URL-safe Base64 without padding.
pub(crate) fn cluster_id(id: Uuid) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = id.as_u128();
    let digit = |at: u32| {
        // The last Base64 digit holds the remaining two bits, padded with four zero bits.
        let six = if at < 21 { bits >> (122 - 6 * at) } else { bits << 4 };
        char::from(ALPHABET[usize::try_from(six & 63).unwrap_or(0)])
    };
    (0..22).map(digit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_id_is_url_safe_base64() {
        assert_eq!(cluster_id(Uuid::nil()), "A".repeat(22));
        assert_eq!(cluster_id(Uuid::from_u128(u128::MAX)), format!("{}w", "_".repeat(21)));
        assert_eq!(cluster_id(Uuid::from_bytes(*b"abcdefghijklmnop")), "YWJjZGVmZ2hpamtsbW5vcA");
    }
}
