//! The definition of a configuration key, and the validation of its values.

/// One configuration key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// The key's name.
    pub name: &'static str,
    /// Type, default and valid values.
    pub kind: Kind,
    /// The unit of a numeric value.
    pub unit: Unit,
    /// Where the key can be set, and whether it can be changed at run time.
    pub scope: Scope,
    /// Broker keys from which the value is taken if this key is not set, in order of precedence.
    pub synonyms: &'static [Synonym],
    /// The key's description, one or two sentences.
    pub doc: &'static str,
    /// Whether its value is a secret, which no response may contain.
    pub sensitive: bool,
    /// Whether the broker determines the value at startup. DescribeConfigs then reports the value's source as the
    /// static configuration, never as the default.
    pub decided_at_start: bool,
    /// Set if the key accepts only one value, because Kafka's other values need an unsupported feature.
    pub only: Option<Only>,
}

/// The only value that a key accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Only {
    /// The value, which is the key's default.
    pub value: &'static str,
    /// Why other values are not supported, and what to set instead.
    pub reason: &'static str,
}

/// A fallback key that supplies the value when another key is not set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    /// The name of the fallback key.
    pub name: &'static str,
    /// The fallback key, or `None` if only Kafka has it.
    pub key: Option<&'static Key>,
    /// The factor that converts the synonym's unit into that of the key.
    pub factor: i64,
}

impl Synonym {
    pub(super) const fn times(mut self, factor: i64) -> Self {
        self.factor = factor;
        self
    }
}

/// The type of a key, with its default and its valid values. A default of `None` means unset (null in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean(bool),
    /// A 16-bit number.
    Short(Number),
    /// A 32-bit number.
    Int(Number),
    /// A 32-bit number that must be within the range or equal to the default. The default is a sentinel outside the
    /// range, such as -1.
    IntOrDefault(Number),
    /// A 64-bit number.
    Long(Number),
    /// A number from 0 to 1, with its default.
    Ratio(&'static str),
    /// A rate of at least 1, with its default. Kafka declares rates as floating-point numbers.
    Rate(&'static str),
    /// A string, with its default and its valid values.
    Text(Option<&'static str>, Valid),
    /// A comma-separated list, with its default and its valid elements.
    List(&'static str, Valid),
}

/// The default and the range of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Number {
    /// The default.
    pub default: Option<i64>,
    /// The lowest valid value.
    pub min: i64,
    /// The highest valid value.
    pub max: i64,
}

/// The values that a string or list key accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Valid {
    /// Any string.
    Any,
    /// Any non-empty string.
    NotEmpty,
    /// One of the listed strings. For a list, each element is checked.
    OneOf(&'static [&'static str]),
    /// One of the listed strings, or `after:` and a number of milliseconds.
    OneOfOrAfter(&'static [&'static str]),
    /// `*`, or replicas in the form `partition:broker`.
    Replicas,
    /// One of the listed strings, or `by_duration:` and an ISO 8601 duration.
    OneOfOrDuration(&'static [&'static str]),
    /// Rules for topics by prefix.
    TopicRules,
}

/// The unit of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A number without a unit, or not a number.
    None,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// Minutes.
    Minutes,
    /// Hours.
    Hours,
    /// Records.
    Records,
}

/// Where a key can be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// On a topic.
    Topic,
    /// On a broker.
    Broker(Update),
    /// On a client metrics subscription (KIP-714).
    ClientMetrics,
    /// On a group (KIP-848).
    Group,
}

/// How a broker key can be changed (KIP-226).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// Only by a restart: in the configuration file, the environment or a flag.
    ReadOnly,
    /// Also at run time, for one broker or for all.
    ClusterWide,
}

/// Why a value is refused. The messages are those of Kafka's `ConfigDef`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// There is no such key.
    #[error("Unknown config name: {0}")]
    Unknown(String),
    /// The value does not have the key's type, or is not one of the valid values.
    #[error("Invalid value {value} for configuration {key}: {reason}")]
    Invalid {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// The value asks for a feature that is not supported.
    #[error("Invalid value {value} for configuration {key}: {reason}")]
    Unsupported {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// Why it is not supported, and what to set instead.
        reason: String,
    },
    /// Two settings are valid on their own, but not together.
    #[error("{0}")]
    Conflict(String),
}

impl Key {
    pub(super) const fn new(name: &'static str, kind: Kind, scope: Scope, doc: &'static str) -> Self {
        Self {
            name,
            kind,
            unit: Unit::None,
            scope,
            synonyms: &[],
            doc,
            sensitive: false,
            decided_at_start: false,
            only: None,
        }
    }

    /// Restricts the key to `value`, its default. Other values are rejected with `reason`.
    pub(super) const fn only(mut self, value: &'static str, reason: &'static str) -> Self {
        self.only = Some(Only { value, reason });
        self
    }

    pub(super) const fn unit(mut self, unit: Unit) -> Self {
        self.unit = unit;
        self
    }

    pub(super) const fn sensitive(mut self) -> Self {
        self.sensitive = true;
        self
    }

    pub(super) const fn decided_at_start(mut self) -> Self {
        self.decided_at_start = true;
        self
    }

    pub(super) const fn synonyms(mut self, synonyms: &'static [Synonym]) -> Self {
        self.synonyms = synonyms;
        self
    }

    /// Whether the key has a value if nothing is set: its own default, or that of its last synonym.
    pub(super) const fn has_default(&self) -> bool {
        match self.kind {
            Kind::Short(number) | Kind::Int(number) | Kind::IntOrDefault(number) | Kind::Long(number) => {
                number.default.is_some()
                    || matches!(self.synonyms, [.., Synonym { key: Some(last), .. }] if last.has_default())
            }
            Kind::Text(default, _) => default.is_some(),
            Kind::Boolean(_) | Kind::Ratio(_) | Kind::Rate(_) | Kind::List(..) => true,
        }
    }

    /// Returns the default value as text, or `None` if the key has no default (null in Kafka).
    #[must_use]
    pub fn default_text(&self) -> Option<String> {
        match self.kind {
            Kind::Boolean(value) => Some(value.to_string()),
            Kind::Short(number) | Kind::Int(number) | Kind::IntOrDefault(number) | Kind::Long(number) => {
                number.default.map(|value| value.to_string())
            }
            Kind::Text(default, _) => default.map(str::to_owned),
            Kind::Ratio(default) | Kind::Rate(default) | Kind::List(default, _) => Some(default.to_owned()),
        }
    }

    /// Whether the value is a list, and so supports the `APPEND` and `SUBTRACT` operations (KIP-339).
    #[must_use]
    pub const fn is_list(&self) -> bool {
        matches!(self.kind, Kind::List(..))
    }

    /// Whether the key can be changed at run time.
    #[must_use]
    pub const fn is_dynamic(&self) -> bool {
        !matches!(self.scope, Scope::Broker(Update::ReadOnly))
    }

    /// Validates `value` and returns its canonical form. Surrounding whitespace is ignored, as in Kafka.
    ///
    /// # Errors
    /// When the value is invalid or not supported.
    pub fn normalize(&self, value: &str) -> Result<String, ConfigError> {
        let normal = self.typed(value.trim())?;
        match self.only {
            Some(only) if normal != only.value => {
                let key = self.name.to_owned();
                let reason = only.reason.to_owned();
                Err(ConfigError::Unsupported { key, value: normal, reason })
            }
            _ => Ok(normal),
        }
    }

    fn typed(&self, value: &str) -> Result<String, ConfigError> {
        match self.kind {
            Kind::Boolean(_) => {
                let text = value.to_ascii_lowercase();
                if text == "true" || text == "false" {
                    Ok(text)
                } else {
                    Err(self.invalid(value, "Expected value to be either true or false"))
                }
            }
            Kind::Short(number) => self.number(value, number, "SHORT", i64::from(i16::MIN), i64::from(i16::MAX)),
            Kind::Int(number) => self.number(value, number, "INT", i64::from(i32::MIN), i64::from(i32::MAX)),
            Kind::IntOrDefault(number) => self.number_or_default(value, number),
            Kind::Long(number) => self.number(value, number, "LONG", i64::MIN, i64::MAX),
            Kind::Ratio(_) => match value.parse::<f64>() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(format!("{ratio:?}")),
                Ok(ratio) if ratio < 0.0 => Err(self.invalid(value, "Value must be at least 0")),
                Ok(ratio) if ratio > 1.0 => Err(self.invalid(value, "Value must be no more than 1")),
                _ => Err(self.invalid(value, "Not a number of type DOUBLE")),
            },
            Kind::Rate(_) => match value.parse::<f64>() {
                Ok(rate) if rate >= 1.0 => Ok(value.to_owned()),
                Ok(_) => Err(self.invalid(value, "Value must be at least 1")),
                Err(_) => Err(self.invalid(value, "Not a number of type DOUBLE")),
            },
            Kind::Text(_, valid) => {
                self.text(value, valid)?;
                Ok(value.to_owned())
            }
            Kind::List(_, valid) => {
                let elements = list(value);
                for element in &elements {
                    self.text(element, valid)?;
                }
                if valid == Valid::Replicas && elements.len() > 1 && elements.contains(&"*") {
                    return Err(self.invalid(value, REPLICAS));
                }
                Ok(elements.join(","))
            }
        }
    }

    fn number(&self, value: &str, range: Number, name: &str, low: i64, high: i64) -> Result<String, ConfigError> {
        let number = value.parse::<i64>().ok().filter(|number| (low..=high).contains(number));
        let Some(number) = number else {
            return Err(self.invalid(value, &format!("Not a number of type {name}")));
        };
        if number < range.min {
            return Err(self.invalid(value, &format!("Value must be at least {}", range.min)));
        }
        if number > range.max {
            return Err(self.invalid(value, &format!("Value must be no more than {}", range.max)));
        }
        Ok(number.to_string())
    }

    fn number_or_default(&self, value: &str, range: Number) -> Result<String, ConfigError> {
        let anything = Number { min: i64::MIN, max: i64::MAX, ..range };
        let text = self.number(value, anything, "INT", i64::from(i32::MIN), i64::from(i32::MAX))?;
        let number = text.parse::<i64>().ok();
        if number == range.default || number.is_some_and(|number| (range.min..=range.max).contains(&number)) {
            return Ok(text);
        }
        let default = self.default_text().unwrap_or_default();
        let min = range.min;
        let max = range.max;
        Err(self.invalid(value, &format!("Value must be between {min} and {max} or equal to {default}")))
    }

    fn text(&self, value: &str, valid: Valid) -> Result<(), ConfigError> {
        match valid {
            Valid::Any => Ok(()),
            Valid::TopicRules => {
                super::TopicRules::parse(value).map(drop).map_err(|why| self.invalid(&format!("{value:.300}"), &why))
            }
            Valid::NotEmpty if value.is_empty() => Err(self.invalid(value, "String must be non-empty")),
            Valid::NotEmpty => Ok(()),
            Valid::OneOf(values) | Valid::OneOfOrAfter(values) if values.contains(&value) => Ok(()),
            Valid::OneOfOrAfter(_) if after(value).is_some() => Ok(()),
            Valid::OneOfOrAfter(values) => {
                let reason = format!("String must be one of: {}, after:<milliseconds>", values.join(", "));
                Err(self.invalid(value, &reason))
            }
            Valid::Replicas if value == "*" || replica(value).is_some() => Ok(()),
            Valid::Replicas => Err(self.invalid(value, REPLICAS)),
            Valid::OneOfOrDuration(values) if values.contains(&value) || by_duration(value).is_some() => Ok(()),
            Valid::OneOfOrDuration(values) => {
                let reason = format!("String must be one of: {}, by_duration:<PnDTnHnMn.nS>", values.join(", "));
                Err(self.invalid(value, &reason))
            }
            Valid::OneOf(values) => Err(self.invalid(value, &format!("String must be one of: {}", values.join(", ")))),
        }
    }

    pub(crate) fn invalid(&self, value: &str, reason: &str) -> ConfigError {
        ConfigError::Invalid { key: self.name.to_owned(), value: value.to_owned(), reason: reason.to_owned() }
    }
}

/// Parses `after:<milliseconds>` and returns the milliseconds.
pub(crate) fn after(text: &str) -> Option<u32> {
    text.strip_prefix("after:")?.parse().ok()
}

const REPLICAS: &str = "Value must be * or a list of replicas as partition:broker,partition:broker";

/// Parses `partition:broker` into its two numbers.
fn replica(text: &str) -> Option<(u32, u32)> {
    let (partition, broker) = text.split_once(':')?;
    Some((partition.trim().parse().ok()?, broker.trim().parse().ok()?))
}

/// Parses `by_duration:` and an ISO 8601 duration as Java writes it, such as `P1DT2H3M4.5S`. Returns milliseconds.
#[must_use]
pub fn by_duration(text: &str) -> Option<i64> {
    let duration = text.strip_prefix("by_duration:P").filter(|duration| duration.len() > 1)?;
    let (days, time) = duration.split_once('T').map_or((duration, None), |(days, time)| (days, Some(time)));
    let seconds = |mut text: &str, units: &[(char, f64)]| {
        let mut sum = 0.0;
        for (unit, length) in units {
            if let Some((number, rest)) = text.split_once(*unit) {
                let fraction = number.parse::<f64>().ok().filter(|seconds| *unit == 'S' && *seconds >= 0.0);
                sum += length * fraction.or_else(|| number.parse::<u32>().ok().map(f64::from))?;
                text = rest;
            }
        }
        text.is_empty().then_some(sum)
    };
    let time = match time {
        Some("") => return None,
        time => seconds(time.unwrap_or_default(), &[('H', 3_600.0), ('M', 60.0), ('S', 1.0)])?,
    };
    Some(((seconds(days, &[('D', 86_400.0)])? + time) * 1_000.0) as i64)
}

/// The elements of a list with commas, without the spaces around them. Empty elements are dropped.
#[must_use]
pub fn list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|element| !element.is_empty()).collect()
}

/// A number with a default and a range.
pub(super) const fn range(default: i64, min: i64, max: i64) -> Number {
    Number { default: Some(default), min, max }
}

/// A number with a range but no default (null in Kafka).
pub(super) const fn optional(min: i64, max: i64) -> Number {
    Number { default: None, min, max }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CLIENT_METRICS_KEYS, TOPIC_KEYS, broker_key, broker_keys, topic_key};

    #[test]
    fn every_default_is_valid_and_every_name_unique() {
        let mut names = std::collections::BTreeSet::new();
        for key in TOPIC_KEYS {
            assert!(names.insert(key.name), "{} twice", key.name);
            assert_eq!(key.scope, Scope::Topic, "{}", key.name);
        }
        names.clear();
        for key in broker_keys() {
            assert!(names.insert(key.name), "{} twice", key.name);
            assert_ne!(key.scope, Scope::Topic, "{}", key.name);
        }
        for key in TOPIC_KEYS.iter().chain(broker_keys()).chain(CLIENT_METRICS_KEYS) {
            if let Some(default) = key.default_text() {
                assert_eq!(key.normalize(&default).as_deref(), Ok(default.as_str()), "{}", key.name);
            }
            assert!(key.doc.ends_with('.'), "the description of {} is not a full sentence", key.name);
            for synonym in key.synonyms {
                assert!(broker_key(synonym.name).is_some(), "{} names {}", key.name, synonym.name);
            }
        }
    }

    #[test]
    fn invalid_values_are_refused_with_the_messages_of_kafka() {
        let error = |name: &str, value: &str| topic_key(name).unwrap().normalize(value).unwrap_err().to_string();
        assert_eq!(
            error("retention.ms", "abc"),
            "Invalid value abc for configuration retention.ms: Not a number of type LONG"
        );
        assert_eq!(
            error("retention.ms", "-2"),
            "Invalid value -2 for configuration retention.ms: Value must be at least -1"
        );
        assert_eq!(
            error("segment.bytes", "2147483648"),
            "Invalid value 2147483648 for configuration segment.bytes: Not a number of type INT"
        );
        let level = "for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1";
        assert_eq!(error("compression.gzip.level", "0"), format!("Invalid value 0 {level}"));
        assert_eq!(error("compression.gzip.level", "10"), format!("Invalid value 10 {level}"));
        assert_eq!(
            error("compression.zstd.level", "23"),
            "Invalid value 23 for configuration compression.zstd.level: Value must be no more than 22"
        );
        assert_eq!(
            error("compression.type", "lzma"),
            "Invalid value lzma for configuration compression.type: String must be one of: uncompressed, zstd, lz4, \
             snappy, gzip, producer"
        );
    }

    #[test]
    fn surrounding_spaces_are_removed_from_values() {
        let normal = |name: &str, value: &str| topic_key(name).unwrap().normalize(value).unwrap();
        assert_eq!(normal("retention.ms", " 5 "), "5");
        assert_eq!(normal("cleanup.policy", "compact, delete,"), "compact,delete");
    }
}
