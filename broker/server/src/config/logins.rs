//! Checks the settings of SASL listeners before the broker starts.

use millrace_metadata::config::{
    ADMIN_OPEN, BrokerConfig, Key, SASL_ENABLED_MECHANISMS, SASL_OAUTHBEARER_EXPECTED_AUDIENCE,
    SASL_OAUTHBEARER_EXPECTED_ISSUER, SASL_OAUTHBEARER_JWKS_ENDPOINT_URL, SSL_CLIENT_AUTH,
};
use millrace_metadata::security::Authorizer;
use millrace_node::login::LoginSettings;
use millrace_types::{SaslMechanism, SecurityProtocol};

use super::Config;
use super::layers::Values;
use crate::error::StartError;
use crate::net::address::is_loopback;

/// The listener name of the HTTP interface, in `listener.name.admin.KEY` and in the audit log.
pub const ADMIN_LISTENER_NAME: &str = "admin";

/// The keys that OAUTHBEARER needs. Without issuer and audience, a token for any other service of the same identity
/// provider would be accepted (security S8).
const TOKEN_KEYS: [&Key; 3] = [
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.key,
    SASL_OAUTHBEARER_EXPECTED_ISSUER.key,
    SASL_OAUTHBEARER_EXPECTED_AUDIENCE.key,
];

/// Records a fault for each SASL listener that has a mechanism with which no client could log in.
pub(super) fn check_all<'a>(
    values: &mut Values,
    broker: &BrokerConfig,
    listeners: impl Iterator<Item = (&'a str, SecurityProtocol)>,
) {
    for (name, _) in listeners.filter(|(_, protocol)| protocol.has_sasl()) {
        values.noted(SASL_ENABLED_MECHANISMS, check(broker, name));
    }
}

/// Checks that clients can log in with each mechanism of the SASL listener `listener`.
pub(super) fn check(broker: &BrokerConfig, listener: &str) -> Result<(), StartError> {
    let own = broker.of_listener(listener);
    let refused = |reason: String| {
        StartError::Contradiction(format!("`{SASL_ENABLED_MECHANISMS}` of listener {listener}: {reason}"))
    };
    let mechanisms: Result<Vec<SaslMechanism>, _> =
        own.get(SASL_ENABLED_MECHANISMS).iter().map(|name| name.parse()).collect();
    let mechanisms = mechanisms.map_err(|error| refused(error.to_string()))?;
    if mechanisms.is_empty() {
        return Err(refused("the list is empty, so nobody could log in".to_owned()));
    }
    let is_unset = |key: &&Key| own.value(key).is_none_or(|value| value.trim_matches([',', ' ']).is_empty());
    let missing: Vec<&str> = TOKEN_KEYS.into_iter().filter(is_unset).map(|key| key.name).collect();
    if mechanisms.contains(&SaslMechanism::OAuthBearer) && !missing.is_empty() {
        return Err(refused(format!(
            "OAUTHBEARER needs `{}`: set them, or remove that mechanism",
            missing.join("`, `")
        )));
    }
    Ok(())
}

/// Whether every client of a listener must prove who it is, by a SASL login or by a certificate.
pub fn demands_login(broker: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> bool {
    let certificates = broker.of_listener(listener).get(SSL_CLIENT_AUTH);
    protocol.has_sasl() || protocol.has_tls() && certificates.trim().eq_ignore_ascii_case("required")
}

impl Config {
    /// Whether any listener needs a login, that of the HTTP interface included, or ACLs are on.
    pub(crate) fn has_login_or_acls(&self) -> bool {
        self.client_logins().any(|needed| needed) || self.has_http_login() || Authorizer::of(&self.broker).is_enabled()
    }

    /// Whether all client listeners need a login, but the HTTP interface has none.
    #[must_use]
    pub fn is_http_a_way_around_logins(&self) -> bool {
        self.client_logins().all(|needed| needed) && !self.has_http_login()
    }

    /// Refuses `admin.open` beside listeners that all need a login. An unauthenticated client could create a user
    /// there, and log in.
    pub(super) fn check_open_interface(&self) -> Result<(), StartError> {
        if self.broker.get(ADMIN_OPEN) && self.is_http_a_way_around_logins() {
            let text = "`admin.open` (--dev) would let anybody create a user, but all listeners need a login: leave it \
                        out, and set admin.security.protocol=SASL_SSL to reach the console from other machines";
            return Err(StartError::Contradiction(text.to_owned()));
        }
        Ok(())
    }

    fn client_logins(&self) -> impl Iterator<Item = bool> {
        self.listeners.iter().map(|one| demands_login(&self.broker, &one.name, self.protocol(&one.name)))
    }

    /// Whether every user of the HTTP interface must log in.
    #[must_use]
    pub fn has_http_login(&self) -> bool {
        demands_login(&self.broker, ADMIN_LISTENER_NAME, self.admin_protocol)
    }

    /// Warns of each listener to which passwords or tokens cross a network in clear.
    pub fn warn_of_clear_logins(&self) {
        let is_clear = |name: &str| self.protocol(name) == SecurityProtocol::SaslPlaintext;
        for listener in self.listeners.iter().filter(|one| is_clear(&one.name) && !is_loopback(&one.host)) {
            let mechanisms = LoginSettings::new(&self.broker.of_listener(&listener.name)).mechanisms;
            for mechanism in mechanisms.into_iter().filter(|mechanism| mechanism.scram().is_none()) {
                tracing::warn!(
                    %listener,
                    %mechanism,
                    "clients send their passwords or tokens without TLS; use SASL_SSL, or only SCRAM in \
                     {SASL_ENABLED_MECHANISMS}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(values: &[(&str, &str)]) -> Option<String> {
        check(&BrokerConfig::new(values.iter().copied()).unwrap(), "OUTSIDE").err().map(|error| error.to_string())
    }

    #[test]
    fn an_open_interface_is_refused_where_all_clients_log_in() {
        let load = |listeners: &str| {
            let values = [("admin.open", "true"), ("listeners", listeners)];
            let values = values.map(|(key, value)| ("--set", key.to_owned(), value.to_owned())).to_vec();
            Config::load(&crate::config::Flags { config: None, values }, std::iter::empty())
        };
        assert!(load("PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2").is_ok());
        let refusal = crate::error::chain(&load("SASL_PLAINTEXT://127.0.0.1:2").unwrap_err());
        assert!(refusal.contains("would let anybody create a user"), "{refusal}");
    }

    #[test]
    fn a_mechanism_that_cannot_work_is_refused() {
        assert_eq!(fault(&[]), None);
        assert_eq!(fault(&[("listener.name.other.sasl.enabled.mechanisms", "GSSAPI")]), None);
        let kerberos = fault(&[("sasl.enabled.mechanisms", "PLAIN,GSSAPI")]).unwrap();
        assert!(kerberos.contains(r#"listener OUTSIDE: "GSSAPI" is not a known SASL mechanism"#), "{kerberos}");
        assert!(fault(&[("sasl.enabled.mechanisms", "")]).unwrap().contains("nobody could log in"));
        let mut values = vec![("listener.name.outside.sasl.enabled.mechanisms", "OAUTHBEARER")];
        for key in TOKEN_KEYS {
            assert!(fault(&values).unwrap().contains(&format!("needs `{}`", key.name)), "{}", key.name);
            values.push((key.name, "set"));
        }
        assert_eq!(fault(&values), None);
    }
}
