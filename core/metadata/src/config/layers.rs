//! The layers of configuration, and their precedence (KIP-226).

use std::collections::BTreeMap;

use millrace_types::BrokerId;

use super::key::{Key, Synonym};
use super::startup_values::BrokerConfig;
use super::{broker_key, topic_key};

/// The dynamic configuration of brokers, which was set at run time. It is part of the replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DynamicConfigs {
    /// Set for all brokers.
    pub default: BTreeMap<String, String>,
    /// Set for one broker.
    pub brokers: BTreeMap<BrokerId, BTreeMap<String, String>>,
    /// The values of [`super::POLICY_KEYS`] that most brokers have. They follow from the registrations.
    pub agreed: BTreeMap<String, String>,
    /// The default of `default.replication.factor` in a new cluster, which follows its size.
    pub factor: Option<usize>,
}

/// The layer from which a value comes. The discriminants are the wire protocol's values (KIP-133, KIP-226).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set for this broker at run time.
    DynamicBroker = 2,
    /// Set for all brokers at run time.
    DynamicDefault = 3,
    /// From the broker's file, environment or flags.
    Static = 4,
    /// The default of the key.
    Default = 5,
    /// Set on the client metrics subscription (KIP-714).
    ClientMetrics = 7,
    /// Set on the group (KIP-848).
    Group = 8,
}

/// A value found for a key in one configuration layer, either under the key's own name or under a synonym.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The key or synonym that is set.
    pub name: &'static str,
    /// The value, in the unit of the key or synonym that is set.
    pub value: String,
    /// The factor that converts `value` into the unit of the requested key.
    pub factor: i64,
    /// The configuration layer that the value comes from.
    pub source: Source,
}

/// The configuration layers of a broker, in order of precedence.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    /// Set for this broker at run time.
    pub broker: Option<&'a BTreeMap<String, String>>,
    /// Set for all brokers at run time.
    pub default: &'a BTreeMap<String, String>,
    /// From the files, environments and flags of most brokers.
    pub agreed: &'a BTreeMap<String, String>,
    /// See [`DynamicConfigs::factor`].
    pub factor: Option<usize>,
    /// From the broker's file, environment and flags.
    pub fixed: &'a BrokerConfig,
}

impl<'a> Layers<'a> {
    /// Returns the configuration layers that apply to `broker`.
    #[must_use]
    pub fn of(dynamic: &'a DynamicConfigs, broker: BrokerId, fixed: &'a BrokerConfig) -> Self {
        Self {
            broker: dynamic.brokers.get(&broker),
            default: &dynamic.default,
            agreed: &dynamic.agreed,
            factor: dynamic.factor,
            fixed,
        }
    }

    /// Returns the values of the keys `names` from all layers, highest precedence first. Within a layer, earlier names
    /// take precedence.
    fn candidates(&self, names: &[Synonym]) -> Vec<Candidate> {
        let keys: Vec<(&'static Key, i64)> =
            names.iter().filter_map(|name| Some((broker_key(name.key)?, name.factor))).collect();
        let sources = [Source::DynamicBroker, Source::DynamicDefault, Source::Static, Source::Default];
        let mut found = Vec::new();
        for source in sources {
            for (key, factor) in &keys {
                if let Some(value) = self.value_in(source, key) {
                    found.push(Candidate { name: key.name, value, factor: *factor, source });
                }
            }
        }
        found
    }

    fn value_in(&self, source: Source, key: &Key) -> Option<String> {
        match source {
            Source::Topic | Source::ClientMetrics | Source::Group => None,
            Source::DynamicBroker => self.broker?.get(key.name).cloned(),
            Source::DynamicDefault => self.default.get(key.name).cloned(),
            Source::Static => {
                self.agreed.get(key.name).cloned().or_else(|| self.fixed.get(key.name).map(str::to_owned))
            }
            Source::Default => match self.factor {
                Some(factor) if key.name == "default.replication.factor" => Some(factor.to_string()),
                _ => key.default_text(),
            },
        }
    }

    /// Returns the values of a broker key and its synonyms from all layers, highest precedence first. The list is empty
    /// if none of them is set or has a default.
    #[must_use]
    pub fn broker_candidates(&self, key: &Key) -> Vec<Candidate> {
        let own = Synonym { key: key.name, factor: 1 };
        let names: Vec<Synonym> = std::iter::once(own).chain(key.synonyms.iter().copied()).collect();
        self.candidates(&names)
    }

    /// Returns the broker-level and default values for a topic key, highest precedence first.
    #[must_use]
    pub fn topic_candidates(&self, key: &Key) -> Vec<Candidate> {
        self.candidates(key.synonyms)
    }

    /// Returns the effective value of a topic key.
    #[must_use]
    pub fn topic_value(&self, overrides: &BTreeMap<String, String>, name: &str) -> Option<String> {
        if let Some(value) = overrides.get(name) {
            return Some(value.clone());
        }
        let key = topic_key(name)?;
        let first = self.topic_candidates(key).into_iter().next();
        first.map(|candidate| candidate.scaled()).or_else(|| key.default_text())
    }

    /// Returns the effective value of a broker key.
    #[must_use]
    pub fn broker_value(&self, name: &str) -> Option<String> {
        let key = broker_key(name)?;
        self.broker_candidates(key).into_iter().next().map(|candidate| candidate.scaled())
    }

    /// Whether any layer above the default has the broker key `name`.
    #[must_use]
    pub fn is_set(&self, name: &str) -> bool {
        broker_key(name).is_some_and(|key| self.broker_candidates(key).iter().any(|one| one.source != Source::Default))
    }

    /// Returns the effective value of a numeric topic key. It always parses, since values are validated when they are
    /// set.
    #[must_use]
    pub fn topic_number(&self, overrides: &BTreeMap<String, String>, name: &str) -> i64 {
        self.topic_value(overrides, name).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Returns the effective value of a numeric broker key, or 0 if the key is unset and has no default.
    #[must_use]
    pub fn broker_number(&self, name: &str) -> i64 {
        self.broker_value(name).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// The boolean value of a broker key.
    #[must_use]
    pub fn broker_flag(&self, name: &str) -> bool {
        self.broker_value(name).as_deref() == Some("true")
    }
}

impl Candidate {
    /// Converts the value to the unit of the requested key. Negative numbers mean "no limit" and are not scaled.
    #[must_use]
    pub fn scaled(&self) -> String {
        match self.value.parse::<i64>() {
            Ok(number) if self.factor != 1 && number >= 0 => number.saturating_mul(self.factor).to_string(),
            _ => self.value.clone(),
        }
    }
}
