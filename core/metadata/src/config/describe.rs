//! The answers to DescribeConfigs: every key of a resource with its value, source and synonyms.

use std::collections::{BTreeMap, BTreeSet};

use super::key::{Key, Kind, Valid, list};
use super::layers::{Candidate, DynamicConfigs, Layers, Source};
use super::queue_keys::safe_default;
use super::tiering::{TIERED_SEGMENT_BYTES, is_tiered};
use super::{
    BROKER_ID, CLIENT_METRICS_KEYS, CONSUMER_ASSIGNOR_OFFLOAD_ENABLE, DEAD_LETTER_USER,
    FOLLOWER_REPLICATION_THROTTLED_RATE, GROUP_KEYS, INTERNAL_SEGMENT_BYTES, LEADER_REPLICATION_THROTTLED_RATE,
    LOG_DIR, NODE_ID, REPLICA_ALTER_LOG_DIRS_RATE, SEGMENT_BYTES, SHARE_ASSIGNOR_OFFLOAD_ENABLE,
    STREAMS_ACCEPTABLE_RECOVERY_LAG, STREAMS_ASSIGNOR_OFFLOAD_ENABLE, STREAMS_NUM_WARMUP_REPLICAS,
    STREAMS_TASK_OFFSET_INTERVAL_MS, TOPIC_KEYS, broker_keys, derived,
};

/// Kafka lists these keys only while they are set. Cruise Control waits until a deleted throttle has no value.
const ONLY_IF_SET: [&str; 10] = [
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE.name,
    FOLLOWER_REPLICATION_THROTTLED_RATE.name,
    INTERNAL_SEGMENT_BYTES.name,
    LEADER_REPLICATION_THROTTLED_RATE.name,
    REPLICA_ALTER_LOG_DIRS_RATE.name,
    SHARE_ASSIGNOR_OFFLOAD_ENABLE.name,
    STREAMS_ACCEPTABLE_RECOVERY_LAG.name,
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE.name,
    STREAMS_NUM_WARMUP_REPLICAS.name,
    STREAMS_TASK_OFFSET_INTERVAL_MS.name,
];

/// The name under which tools look for the data directory.
const LOG_DIRS: &Key = &Key { name: "log.dirs", kind: Kind::List("", Valid::Any), ..*LOG_DIR.key };

/// A key of a resource, as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedKey {
    /// The key.
    pub key: &'static Key,
    /// The effective value. `None` if the key has no value or is sensitive.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
    /// Whether the value cannot be changed at run time.
    pub read_only: bool,
    /// The values found in all layers, the one in effect first.
    pub synonyms: Vec<DescribedSynonym>,
}

/// A value found for a key or one of its synonyms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedSynonym {
    /// The key or synonym.
    pub name: &'static str,
    /// The value, in the unit of the key `name`. `None` if the key is sensitive.
    pub value: Option<String>,
    /// The configuration layer that the value comes from.
    pub source: Source,
}

/// Describes every configuration key of a topic with these `overrides`.
#[must_use]
pub fn describe_topic(overrides: &BTreeMap<String, String>, layers: &Layers<'_>) -> Vec<DescribedKey> {
    let derived = derived::keys(overrides);
    let describe = |key: &'static Key| {
        let mut candidates = layers.topic_candidates(key);
        let is_larger = |first: &Candidate| first.value.parse().is_ok_and(|bytes: i32| bytes > TIERED_SEGMENT_BYTES);
        if key.name == SEGMENT_BYTES.name && is_tiered(overrides) && candidates.first().is_some_and(is_larger) {
            let value = TIERED_SEGMENT_BYTES.to_string();
            candidates.insert(0, Candidate { name: key.name, value, factor: 1, source: Source::Default });
        }
        if let Some(value) = safe_default(key, overrides, layers).map(str::to_owned) {
            candidates.insert(0, Candidate { name: key.name, value, factor: 1, source: Source::Default });
        }
        if let Some(value) = overrides.get(key.name) {
            let source = if derived.contains(key.name) { Source::Default } else { Source::Topic };
            let own = Candidate { name: key.name, value: value.clone(), factor: 1, source };
            candidates.insert(0, own);
        }
        row(key, candidates, false)
    };
    TOPIC_KEYS.iter().map(describe).filter(is_listed).collect()
}

/// Describes every configuration key of a broker.
#[must_use]
pub fn describe_broker(layers: &Layers<'_>) -> Vec<DescribedKey> {
    let describe = |key: &'static Key| {
        let mut candidates = layers.broker_candidates(key);
        // Both keys of the id show the one in effect.
        if key.name == BROKER_ID.name {
            let value = layers.get(NODE_ID).to_string();
            candidates = vec![Candidate { name: key.name, value, factor: 1, source: Source::Static }];
        }
        // Kafka's clients expect the keys that identify a broker to be set explicitly. So for a key marked
        // `decided_at_start`, report the source as `Static` even if the value is the default.
        if key.decided_at_start && candidates.first().is_some_and(|first| first.source == Source::Default) {
            let decided = candidates.iter().take(1).map(|first| Candidate { source: Source::Static, ..first.clone() });
            let decided: Vec<Candidate> = decided.collect();
            candidates.splice(0..0, decided);
        }
        // A value that is set under another name of the key is only derived for this one.
        if let Some(first) = candidates.first().filter(|it| it.source == Source::DynamicBroker && it.name != key.name) {
            let own = Candidate { name: key.name, source: Source::Default, ..first.clone() };
            candidates.insert(0, own);
        }
        row(key, candidates, !key.is_dynamic())
    };
    let directory = layers.get(LOG_DIR);
    let directory = Candidate { name: LOG_DIRS.name, value: directory, factor: 1, source: Source::Static };
    broker_keys().map(describe).filter(is_listed).chain([row(LOG_DIRS, vec![directory], true)]).collect()
}

fn is_listed(row: &DescribedKey) -> bool {
    row.source != Source::Default || !ONLY_IF_SET.contains(&row.key.name)
}

/// Describes every configuration key of a client metrics subscription with these `overrides`.
#[must_use]
pub fn describe_client_metrics(overrides: &BTreeMap<String, String>) -> Vec<DescribedKey> {
    let candidate = |key: &'static Key, value: String, source| Candidate { name: key.name, value, factor: 1, source };
    let describe = |key: &'static Key| {
        let set = overrides.get(key.name).map(|value| candidate(key, value.clone(), Source::ClientMetrics));
        let default = key.default_text().map(|value| candidate(key, value, Source::Default));
        row(key, set.into_iter().chain(default).collect(), false)
    };
    CLIENT_METRICS_KEYS.iter().map(describe).collect()
}

/// Describes every configuration key of a group with these `overrides`. As in Kafka, a default value is listed under
/// the name of the broker key that supplies it.
#[must_use]
pub fn describe_group(overrides: &BTreeMap<String, String>, layers: &Layers<'_>) -> Vec<DescribedKey> {
    let derived = derived::keys(overrides);
    let candidate = |name, value: String, source| Candidate { name, value, factor: 1, source };
    let describe = |key: &'static Key| {
        let is_derived = key.name == DEAD_LETTER_USER.name || derived.contains(key.name);
        let source = if is_derived { Source::Default } else { Source::Group };
        let set = overrides.get(key.name).map(|value| candidate(key.name, value.clone(), source));
        let name = key.synonyms.first().map_or(key.name, |synonym| synonym.name);
        let mut inherited = layers.topic_candidates(key);
        if inherited.is_empty() {
            inherited.extend(key.default_text().map(|value| candidate(name, value, Source::Default)));
        }
        row(key, set.into_iter().chain(inherited).collect(), false)
    };
    GROUP_KEYS.iter().map(describe).filter(is_listed).collect()
}

/// Describes the cluster-wide broker defaults. As in Kafka, only the keys that were set at run time are listed.
#[must_use]
pub fn describe_cluster_default(dynamic: &DynamicConfigs) -> Vec<DescribedKey> {
    let describe = |key: &'static Key| {
        let value = dynamic.default.get(key.name)?.clone();
        let set = Candidate { name: key.name, value, factor: 1, source: Source::DynamicDefault };
        Some(row(key, vec![set], !key.is_dynamic()))
    };
    broker_keys().filter_map(describe).collect()
}

/// Returns a stored `value` as Kafka writes it, since tools compare texts.
fn spelled(key: &Key, value: String) -> String {
    match key.kind {
        Kind::Ratio(_) | Kind::Rate(_) => value.parse::<f64>().ok().and_then(java_double).unwrap_or(value),
        Kind::List(_, Valid::OneOf(_)) => {
            let mut elements = list(&value);
            let mut seen = BTreeSet::new();
            elements.retain(|element| seen.insert(*element));
            elements.join(",")
        }
        _ => value,
    }
}

/// Writes a finite number that is not negative as Java's `Double.toString` does.
fn java_double(number: f64) -> Option<String> {
    if number <= 0.0 || (1e-3..1e7).contains(&number) {
        return Some(format!("{number:?}"));
    }
    let text = format!("{number:E}");
    let (digits, exponent) = text.split_once('E')?;
    let fraction = if digits.contains('.') { "" } else { ".0" };
    Some(format!("{digits}{fraction}E{exponent}"))
}

fn row(key: &'static Key, candidates: Vec<Candidate>, read_only: bool) -> DescribedKey {
    let shown = |value: String| if key.sensitive { None } else { Some(spelled(key, value)) };
    let first = candidates.first();
    let value = first.map(Candidate::scaled).or_else(|| key.default_text()).and_then(shown);
    let source = first.map_or(Source::Default, |candidate| candidate.source);
    let synonym = |candidate: Candidate| DescribedSynonym {
        name: candidate.name,
        value: shown(candidate.value),
        source: candidate.source,
    };
    DescribedKey { key, value, source, read_only, synonyms: candidates.into_iter().map(synonym).collect() }
}
