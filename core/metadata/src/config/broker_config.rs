//! Checks and reads the configuration with which a broker's process starts, from its file, environment and flags.

use std::collections::BTreeMap;
use std::fmt;

use super::key::{ConfigError, Key};
use super::layers::Layers;
use super::startup_values::BrokerConfig;
use super::typed::{BrokerKey, KeyValue};
use super::{GROUP_MAX_SESSION_TIMEOUT_MS, GROUP_MIN_SESSION_TIMEOUT_MS, listener_key, mechanism_prefix, startup_key};

/// All errors in a startup configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct BrokerConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for BrokerConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, error) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("; ")?;
            }
            error.fmt(f)?;
        }
        Ok(())
    }
}

impl BrokerConfig {
    /// Validates key-value pairs and builds a startup configuration from them.
    ///
    /// # Errors
    /// Returns all unknown keys, invalid values and contradictions.
    pub fn new<K, V>(values: impl IntoIterator<Item = (K, V)>) -> Result<Self, BrokerConfigErrors>
    where
        K: Into<String>,
        V: AsRef<str>,
    {
        let (config, errors) = Self::gather(values);
        if errors.is_empty() { Ok(config) } else { Err(BrokerConfigErrors(errors)) }
    }

    /// Builds a configuration from `values`, skipping unknown keys and invalid values. Also returns the errors: one for
    /// each skipped pair, and one if settings conflict.
    pub fn gather<K, V>(values: impl IntoIterator<Item = (K, V)>) -> (Self, Vec<ConfigError>)
    where
        K: Into<String>,
        V: AsRef<str>,
    {
        let mut checked = BTreeMap::new();
        let mut errors = Vec::new();
        for (name, value) in values {
            let name = name.into();
            match Self::check_value(&name, value.as_ref()) {
                Ok(value) => {
                    checked.insert(name, value);
                }
                Err(error) => errors.push(error),
            }
        }
        let config = Self { values: checked, ..Self::default() };
        errors.extend(config.contradictions());
        errors.extend(super::check_group_limits(&BTreeMap::new(), &config.layers()).err());
        (config, errors)
    }

    /// Checks a single value and returns its normal form.
    ///
    /// # Errors
    /// When the key is unknown or the value invalid.
    pub fn check_value(name: &str, value: &str) -> Result<String, ConfigError> {
        startup_key(name).ok_or_else(|| ConfigError::Unknown(name.to_owned()))?.read(value)
    }

    /// The value of a key that holds a rate, rounded down.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    pub fn rate(&self, key: BrokerKey<f64>) -> u64 {
        self.get(key) as u64
    }

    /// Returns an error if settings that are valid on their own conflict with each other.
    fn contradictions(&self) -> Option<ConfigError> {
        let shortest = self.get(GROUP_MIN_SESSION_TIMEOUT_MS);
        let longest = self.get(GROUP_MAX_SESSION_TIMEOUT_MS);
        let text = || {
            format!(
                "{GROUP_MIN_SESSION_TIMEOUT_MS} ({shortest}) is greater than {GROUP_MAX_SESSION_TIMEOUT_MS} ({longest}): \
                 no member could join a group"
            )
        };
        (shortest > longest).then(|| ConfigError::Conflict(text()))
    }

    /// Returns the startup value of `key`: the configured value, or else the default.
    #[must_use]
    pub fn get<T: KeyValue>(&self, key: BrokerKey<T>) -> T {
        self.layers().get(key)
    }

    /// Returns the startup value of a list with its commas.
    #[must_use]
    pub fn joined(&self, key: BrokerKey<Vec<String>>) -> String {
        self.value(key.key).unwrap_or_default()
    }

    /// Returns the startup value of a key of any type as text, or `None` if the key is unset and has no default.
    #[must_use]
    pub fn value(&self, key: &Key) -> Option<String> {
        self.layers().broker_value(key)
    }

    /// Returns the configuration as the listener `listener` sees it: a key with the prefix `listener.name.NAME.`
    /// replaces the key without it.
    #[must_use]
    pub fn of_listener(&self, listener: &str) -> Self {
        let mut values = self.values.clone();
        for (name, value) in &self.values {
            if let Some((_, key)) = listener_key(name).filter(|(named, _)| named.eq_ignore_ascii_case(listener)) {
                values.insert(format!("{}{}", mechanism_prefix(name), key.name), value.clone());
            }
        }
        Self { values, missing: self.missing.clone(), fidelity: self.fidelity.clone() }
    }

    /// Returns the result of [`Self::of_listener`] as one SASL mechanism of that listener sees it.
    #[must_use]
    pub fn of_mechanism(&self, mechanism: &str) -> Self {
        let prefix = format!("{}.", mechanism.to_ascii_lowercase());
        let own = self.iter().filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value)));
        let values = self.iter().chain(own).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { values, missing: self.missing.clone(), fidelity: self.fidelity.clone() }
    }

    pub(crate) fn layers(&self) -> Layers<'_> {
        static NOTHING: BTreeMap<String, String> = BTreeMap::new();
        Layers { broker: None, default: &NOTHING, agreed: &NOTHING, switches: &NOTHING, factor: None, fixed: self }
    }
}
