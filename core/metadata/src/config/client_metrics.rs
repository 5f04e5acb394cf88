//! The keys of a client metrics subscription (KIP-714).

use super::key::{Key, Kind, Number, Scope, Unit, Valid};
use super::typed::keys;

const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::ClientMetrics, doc)
}

keys! {
    /// Every key of a client metrics subscription, sorted by name.
    CLIENT_METRICS_KEYS: ClientMetricsKey;

    CLIENT_METRICS_INTERVAL_MS: i64 = key("interval.ms",
        Kind::Int(Number { default: Some(300_000), min: 100, max: 3_600_000 }),
        "Interval at which clients should push the metrics.").unit(Unit::Millis);
    CLIENT_METRICS_MATCH: Vec<String> = key("match", Kind::List("", Valid::Any),
        "The clients that should push metrics, as selector=pattern. All selectors must match; without any, every client matches.");
    CLIENT_METRICS_PREFIXES: Vec<String> = key("metrics", Kind::List("", Valid::Any),
        "Prefixes of the metrics to push; '*' for all metrics, empty for none.");
}

/// Looks up a client metrics configuration key by name.
#[must_use]
pub fn client_metrics_key(name: &str) -> Option<&'static Key> {
    CLIENT_METRICS_KEYS.iter().find(|key| key.name == name)
}
