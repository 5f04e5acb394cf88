//! The settings of logins, for each listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{
    BrokerConfig, BrokerKey, CONNECTION_FAILED_AUTHENTICATION_DELAY_MS, CONNECTIONS_MAX_REAUTH_MS,
    SASL_ENABLED_MECHANISMS, SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS, SASL_OAUTHBEARER_EXPECTED_AUDIENCE,
    SASL_OAUTHBEARER_EXPECTED_ISSUER, SASL_PLAIN_USERS, listener_key,
};
use millrace_types::SaslMechanism;

/// The login settings of all listeners.
#[derive(Debug)]
pub struct Logins {
    common: Arc<LoginSettings>,
    /// The listeners that have keys of their own, by their names in upper case.
    own: BTreeMap<String, Arc<LoginSettings>>,
}

impl Logins {
    /// Reads the settings from a broker's configuration.
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        let named = config.iter().filter_map(|(key, _)| listener_key(key)).map(|(listener, _)| listener);
        let own =
            named.map(|name| (name.to_ascii_uppercase(), Arc::new(LoginSettings::new(&config.of_listener(name)))));
        Self { common: Arc::new(LoginSettings::new(config)), own: own.collect() }
    }

    /// Returns the settings of the listener with this name.
    #[must_use]
    pub fn of(&self, listener: &str) -> &Arc<LoginSettings> {
        self.own.get(&listener.to_ascii_uppercase()).unwrap_or(&self.common)
    }
}

/// The login settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginSettings {
    /// The mechanisms that clients may use (`sasl.enabled.mechanisms`).
    pub mechanisms: Vec<SaslMechanism>,
    /// The users who may log in with PLAIN (`sasl.plain.users`); empty for all.
    pub(super) plain_users: Vec<String>,
    /// How long the answer to a failed login is held back (`connection.failed.authentication.delay.ms`).
    pub failure_delay: Duration,
    /// The mechanisms whose logins are valid for a limited time (`connections.max.reauth.ms`), with that time.
    max_lifetimes: Vec<(SaslMechanism, Duration)>,
    /// The requirements of OAUTHBEARER tokens.
    pub tokens: TokenRules,
}

/// The claims that an OAUTHBEARER token must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// The only accepted issuer (`sasl.oauthbearer.expected.issuer`). Without one, no token is accepted.
    pub issuer: Option<String>,
    /// A token must name one of these audiences (`sasl.oauthbearer.expected.audience`).
    pub audiences: Vec<String>,
    /// The tolerated difference between the clocks of broker and issuer, in milliseconds
    /// (`sasl.oauthbearer.clock.skew.seconds`).
    pub skew_ms: i64,
}

impl LoginSettings {
    /// Reads the settings from the configuration as one listener sees it. Unknown mechanisms are left out here, since
    /// the broker refuses to start if a SASL listener has one.
    #[must_use]
    pub fn new(config: &BrokerConfig) -> Self {
        let millis = |config: &BrokerConfig, key: BrokerKey<i64>| {
            Duration::from_millis(u64::try_from(config.get(key)).unwrap_or(0))
        };
        let mechanisms: Vec<SaslMechanism> =
            config.get(SASL_ENABLED_MECHANISMS).iter().filter_map(|name| name.parse().ok()).collect();
        let lifetime =
            |one: &SaslMechanism| (*one, millis(&config.of_mechanism(&one.to_string()), CONNECTIONS_MAX_REAUTH_MS));
        Self {
            max_lifetimes: mechanisms.iter().map(lifetime).filter(|(_, lifetime)| !lifetime.is_zero()).collect(),
            mechanisms,
            plain_users: config.get(SASL_PLAIN_USERS),
            failure_delay: millis(config, CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
            tokens: TokenRules {
                issuer: config.get(SASL_OAUTHBEARER_EXPECTED_ISSUER).filter(|issuer| !issuer.is_empty()),
                audiences: config.get(SASL_OAUTHBEARER_EXPECTED_AUDIENCE),
                skew_ms: config.get(SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS).saturating_mul(1_000),
            },
        }
    }

    /// Returns the longest time for which a login with `mechanism` is valid; `None` for no limit.
    #[must_use]
    pub fn max_lifetime(&self, mechanism: SaslMechanism) -> Option<Duration> {
        self.max_lifetimes.iter().find(|(limited, _)| *limited == mechanism).map(|(_, lifetime)| *lifetime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_overrides_the_common_keys() {
        let config = BrokerConfig::new([
            ("connections.max.reauth.ms", "5000"),
            ("listener.name.outside.sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("listener.name.outside.oauthbearer.sasl.oauthbearer.expected.audience", "a, b"),
        ]);
        let logins = Logins::new(&config.unwrap());
        let outside = logins.of("OUTSIDE");
        let other = logins.of("INSIDE");
        assert_eq!(outside.mechanisms, [SaslMechanism::OAuthBearer]);
        assert_eq!(outside.tokens.audiences, ["a", "b"]);
        assert_eq!(outside.max_lifetime(SaslMechanism::OAuthBearer), Some(Duration::from_secs(5)));
        assert_eq!((other.mechanisms.len(), other.tokens.audiences.len()), (3, 0));
    }

    #[test]
    fn each_mechanism_of_a_listener_has_its_own_lifetime() {
        let config = BrokerConfig::new([
            ("connections.max.reauth.ms", "1000"),
            ("listener.name.outside.connections.max.reauth.ms", "2000"),
            ("listener.name.outside.plain.connections.max.reauth.ms", "0"),
            ("listener.name.outside.scram-sha-256.connections.max.reauth.ms", "3000"),
            ("listener.name.inside.scram-sha-512.connections.max.reauth.ms", "4000"),
        ]);
        let logins = Logins::new(&config.unwrap());
        let mechanisms = [SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512];
        let seconds = |listener| mechanisms.map(|one| logins.of(listener).max_lifetime(one).map(|time| time.as_secs()));
        assert_eq!(seconds("OUTSIDE"), [None, Some(3), Some(2)]);
        assert_eq!(seconds("INSIDE"), [Some(1), Some(1), Some(4)]);
    }
}
