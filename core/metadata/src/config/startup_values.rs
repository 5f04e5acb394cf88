//! The values that are set for a broker's start, without defaults. They are one layer of its configuration.

use std::collections::BTreeMap;
use std::fmt;

use super::application::Application;
use super::fidelity::Fidelity;
use super::{BrokerKey, startup_key};

/// The startup configuration of a broker. All keys and values are valid.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BrokerConfig {
    pub(super) values: BTreeMap<String, String>,
    pub(super) missing: Vec<Application>,
    pub(super) fidelity: Fidelity,
}

// The values of sensitive keys, such as a private key, are left out (security S25).
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_sensitive = |name| startup_key(name).is_none_or(|key| key.sensitive);
        f.debug_map()
            .entries(self.iter().map(|(name, value)| (name, if is_sensitive(name) { "[hidden]" } else { value })))
            .finish()
    }
}

impl BrokerConfig {
    /// The text that is set for `key` itself, without synonyms and defaults.
    #[must_use]
    pub fn configured<T>(&self, key: BrokerKey<T>) -> Option<&str> {
        self.values.get(key.name).map(String::as_str)
    }

    /// The configuration of a build that lacks the applications `missing`.
    #[must_use]
    pub fn lacking(self, missing: &[Application]) -> Self {
        Self { missing: missing.to_vec(), ..self }
    }

    /// The applications that the broker's build lacks.
    #[must_use]
    pub fn missing(&self) -> &[Application] {
        &self.missing
    }

    /// The configuration of a broker that treats its differences from Kafka by `fidelity`. No key can select that.
    #[must_use]
    pub fn with_fidelity(self, fidelity: Fidelity) -> Self {
        Self { fidelity, ..self }
    }

    /// How the broker treats its differences from Kafka.
    #[must_use]
    pub const fn fidelity(&self) -> &Fidelity {
        &self.fidelity
    }

    /// Every key that is set, with its value.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}
