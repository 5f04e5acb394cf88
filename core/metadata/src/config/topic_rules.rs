//! The operator's rules for topics by prefix (`docs/operating/teams.md#topic-rules`).
//!
//! Semicolons or line breaks separate the rules. DeleteRecords and automatic topic creation return only the error code,
//! since Kafka's protocol has no message for them.
//!
//! A rule checks the value that a topic will really have, including a default that it inherits from the brokers when a
//! setting is left out or removed. So topics are created automatically only if the brokers' defaults satisfy the rules.
//! A change of those defaults is not checked against the rules.
//!
//! An existing topic that breaks a new rule keeps working. When a request alters that topic, the broker checks only the
//! values that the request changes.
//!
//! Internal topics, mirrors and the topics of a restored cluster are created regardless of the rules. Restoring one
//! topic into a running cluster must satisfy them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use millrace_types::ErrorCode;

use super::key::{Key, Kind, Scope, Unit, list, optional};
use super::layers::Layers;
use super::{
    CLEANUP_POLICY, INTERNAL_SEGMENT_BYTES, MAX_DECOMPRESSED_MESSAGE_BYTES, REMOTE_COPY_LAG_BYTES, REMOTE_COPY_LAG_MS,
    RETENTION_BYTES, SEGMENT_BYTES, topic_key,
};
use crate::item_error::{ItemError, Outcome};
use crate::name::check_topic_name;

/// Older versions of DescribeConfigs have no room for a string of 32 KiB.
const MAX_LENGTH: usize = 30_000;

const COUNT: Kind = Kind::Long(optional(-1, i64::MAX));

/// The subjects of bounds that are no settings.
pub(crate) const PARTITIONS: &Key = &Key::new("partitions", COUNT, Scope::Topic, "");
pub(crate) const REPLICAS: &Key = &Key::new("replicas", COUNT, Scope::Topic, "");
const TOTAL: &Key = &Key::new("total.partitions", COUNT, Scope::Topic, "");
const DELETION: &Key = &Key::new("deletion", Kind::Boolean(true), Scope::Topic, "");

/// The keys of topics that have only one value, or no effect. A broker below feature level 5 does not know them, and
/// would drop all rules if one named such a key.
const UNBOUNDED: [&str; 3] = [MAX_DECOMPRESSED_MESSAGE_BYTES.name, REMOTE_COPY_LAG_BYTES.name, REMOTE_COPY_LAG_MS.name];

type Overrides = BTreeMap<String, String>;

/// The value of `topic.rules`: all bounds, those with the longest prefix first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicRules(Vec<Bound>);

/// The values that one subject may have in the topics under a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) prefix: String,
    subject: &'static Key,
    /// The allowed values as the operator has written them.
    text: String,
    ranges: Vec<RangeInclusive<i64>>,
    words: Vec<String>,
}

impl TopicRules {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_LENGTH {
            return Err(format!("the rules are longer than {MAX_LENGTH} bytes"));
        }
        let mut all: Vec<Bound> = Vec::new();
        for rule in text.split([';', '\n']).map(str::trim).filter(|rule| !rule.is_empty()) {
            let (pattern, bounds) = rule.split_once(':').unwrap_or_default();
            let is_valid = |prefix: &&str| prefix.is_empty() || check_topic_name(prefix).is_ok();
            let (Some(prefix), false) = (pattern.trim().strip_suffix('*').filter(is_valid), list(bounds).is_empty())
            else {
                return Err(format!("write `{rule:.300}` in the form `red.*: partitions=..50, retention.ms=1h..7d`"));
            };
            for text in list(bounds) {
                let bound =
                    Bound::parse(prefix, text).map_err(|why| format!("`{prefix}*: {text:.300}`: {why:.600}"))?;
                if all.iter().any(|other| other.prefix == prefix && other.subject.name == bound.subject.name) {
                    return Err(format!("`{prefix}*` has two bounds for {}", bound.subject.name));
                }
                all.push(bound);
            }
        }
        all.sort_by_key(|bound| std::cmp::Reverse(bound.prefix.len()));
        Ok(Self(all))
    }

    fn bounds(&self, topic: &str, subject: &str) -> Vec<&Bound> {
        self.0.iter().filter(|bound| bound.subject.name == subject && topic.starts_with(&bound.prefix)).collect()
    }

    /// The bounds of all sums of partitions to which `topic` adds.
    pub(crate) fn totals(&self, topic: &str) -> Vec<&Bound> {
        self.bounds(topic, TOTAL.name)
    }

    /// Checks `value` against the bound with the longest prefix.
    pub(crate) fn check(&self, topic: &str, subject: &Key, value: &str) -> Outcome<()> {
        self.bounds(topic, subject.name).first().map_or(Ok(()), |bound| bound.check(topic, value))
    }

    /// Checks that `topic`, or records of it, may be deleted.
    ///
    /// # Errors
    /// Names the rule that forbids it.
    pub fn check_deletion(&self, topic: &str) -> Outcome<()> {
        self.check(topic, DELETION, "true")
    }

    /// Checks the settings in effect that differ from the `old` ones. A topic may be older than a rule that it breaks.
    pub(crate) fn check_settings(
        &self,
        topic: &str,
        layers: &Layers<'_>,
        old: Option<&Overrides>,
        new: &Overrides,
    ) -> Outcome<()> {
        let bounds = self.0.iter().filter(|bound| topic.starts_with(&bound.prefix));
        for key in bounds.filter_map(|bound| topic_key(bound.subject.name)) {
            let value = in_effect(layers, new, key);
            if old.is_none_or(|old| in_effect(layers, old, key) != value) {
                self.check(topic, key, &value)?;
            }
        }
        Ok(())
    }
}

impl Bound {
    fn parse(prefix: &str, text: &str) -> Result<Self, String> {
        let (name, text) = text.split_once('=').ok_or("write SUBJECT=VALUES, with | between the values")?;
        let own = [PARTITIONS, REPLICAS, TOTAL, DELETION].into_iter().find(|key| key.name == name.trim());
        let subject = own.or_else(|| topic_key(name.trim()));
        let subject = subject.ok_or("name partitions, total.partitions, replicas, deletion or a key of topics")?;
        if UNBOUNDED.contains(&subject.name) {
            return Err("this key has no effect, and needs no bound".to_owned());
        }
        let read = |text: &str| subject.read(text).map_err(|error| error.to_string());
        let end = |text: &str, open: i64| match text.trim() {
            "" => Ok(open),
            text => position(subject, &read(text)?).ok_or_else(|| "only numbers have a range".to_owned()),
        };
        let mut ranges = Vec::new();
        let mut words = Vec::new();
        for value in text.split('|') {
            match value.split_once("..") {
                Some((least, most)) => ranges.push(end(least, i64::MIN)?..=end(most, i64::MAX)?),
                None => words.push(read(value)?),
            }
        }
        if ranges.iter().any(RangeInclusive::is_empty) {
            return Err("the range is empty; -1 stands for infinite".to_owned());
        }
        if subject.name == TOTAL.name && (!words.is_empty() || ranges.iter().any(|range| *range.start() > 1)) {
            return Err("a total has only an upper end, as in ..500".to_owned());
        }
        Ok(Self { prefix: prefix.to_owned(), subject, text: text.trim().to_owned(), ranges, words })
    }

    pub(crate) fn check(&self, topic: &str, value: &str) -> Outcome<()> {
        let Self { prefix, subject, text, ranges, words } = self;
        // Each element of a list must be allowed. An empty list is one empty element.
        let is_listed = value.split(',').all(|element| words.iter().any(|word| word == element));
        let at = position(subject, value).unwrap_or_default();
        if is_listed || ranges.iter().any(|range| range.contains(&at)) {
            return Ok(());
        }
        let name = subject.name;
        let act = if name == DELETION.name { "deletions".to_owned() } else { format!("{name}={value:.300}") };
        let text = format!("The rule `{prefix}*: {name}={text}` of topic.rules forbids {act} for topic '{topic}'.");
        Err(ItemError::new(ErrorCode::PolicyViolation, text))
    }
}

/// The place of a number in the order of its key's values. For a size, a time or a count, -1 is infinite.
fn position(key: &Key, value: &str) -> Option<i64> {
    match key.kind {
        Kind::Ratio(_) => value.parse::<f64>().ok().map(|ratio| (ratio * 1e6).round() as i64),
        kind if value == "-1" && (kind == COUNT || key.unit != Unit::None) => Some(i64::MAX),
        _ => value.parse().ok(),
    }
}

/// The topic's own or inherited value of `key`. Without a cleanup policy, its retention is infinite.
fn in_effect(layers: &Layers<'_>, overrides: &Overrides, key: &Key) -> String {
    let value = layers.topic_value(overrides, key).unwrap_or_default();
    match key.name.strip_prefix("local.").and_then(topic_key) {
        Some(whole) if value == "-2" => in_effect(layers, overrides, whole),
        _ if key.name.starts_with("retention.") && layers.of_topic(overrides, CLEANUP_POLICY).is_empty() => {
            "-1".to_owned()
        }
        _ if key.name == RETENTION_BYTES.name && value.starts_with('-') => "-1".to_owned(),
        _ if key.name == SEGMENT_BYTES.name => overrides.get(INTERNAL_SEGMENT_BYTES.name).cloned().unwrap_or(value),
        _ => value,
    }
}
