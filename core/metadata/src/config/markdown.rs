//! Prints the tables of configuration keys for the documentation.

use std::fmt::Write as _;

use super::key::{Key, Kind, Number, Scope, Unit, Update, Valid};
use super::{
    ADOPTION_KEYS, BROKER_KEYS, CLIENT_METRICS_KEYS, GROUP_KEYS, LOG_KEYS, QUEUE_KEYS, REGISTRY_KEYS, REPLICA_KEYS,
    SECURITY_KEYS, STORE_KEYS, TIERING_KEYS, TOPIC_KEYS,
};

/// All keys as Markdown, in one table for each kind of resource.
#[must_use]
pub fn markdown() -> String {
    let mut text = String::new();
    let parts = [
        ("Topics", TOPIC_KEYS),
        ("Defaults for topics", LOG_KEYS),
        ("Broker", BROKER_KEYS),
        ("Replication", REPLICA_KEYS),
        ("Security", SECURITY_KEYS),
        ("Schema registry", REGISTRY_KEYS),
        ("Dead letters", QUEUE_KEYS),
        ("Tiered storage", TIERING_KEYS),
        ("The store of tiered storage", STORE_KEYS),
        ("Adoption of another cluster", ADOPTION_KEYS),
        ("Client metrics subscriptions", CLIENT_METRICS_KEYS),
        ("Groups", GROUP_KEYS),
    ];
    for (title, keys) in parts {
        let _ = write!(text, "## {title}\n\n");
        text.push_str("| Key | Type | Default | Valid | Change | What it does |\n");
        text.push_str("| --- | --- | --- | --- | --- | --- |\n");
        for key in keys {
            let default = key.default_text().map_or_else(|| "unset".to_owned(), |value| format!("`{value}`"));
            let name = key.name;
            let kind = kind(key);
            let valid = valid(key);
            let _ = writeln!(text, "| `{name}` | {kind} | {default} | {valid} | {} | {} |", change(key), key.doc);
        }
        text.push('\n');
    }
    text
}

fn kind(key: &Key) -> String {
    let name = match key.kind {
        Kind::Boolean(_) => "boolean",
        Kind::Short(_) => "short",
        Kind::Int(_) | Kind::IntOrDefault(_) => "int",
        Kind::Long(_) => "long",
        Kind::Ratio(_) | Kind::Rate(_) => "double",
        Kind::Text(..) => "string",
        Kind::List(..) => "list",
    };
    let unit = match key.unit {
        Unit::None => return name.to_owned(),
        Unit::Bytes => "bytes",
        Unit::Millis => "ms",
        Unit::Seconds => "seconds",
        Unit::Minutes => "minutes",
        Unit::Hours => "hours",
        Unit::Records => "records",
    };
    format!("{name}, {unit}")
}

fn valid(key: &Key) -> String {
    if let Some(only) = key.only {
        return only.value.to_owned();
    }
    match key.kind {
        Kind::Boolean(_) => "true, false".to_owned(),
        Kind::Short(Number { min, max, .. })
        | Kind::Int(Number { min, max, .. })
        | Kind::Long(Number { min, max, .. }) => {
            format!("{min} to {max}")
        }
        Kind::IntOrDefault(Number { min, max, .. }) => {
            format!("{}, {min} to {max}", key.default_text().unwrap_or_default())
        }
        Kind::Ratio(_) => "0 to 1".to_owned(),
        Kind::Rate(_) => "1 or more".to_owned(),
        Kind::Text(_, valid) | Kind::List(_, valid) => match valid {
            Valid::Any => "any".to_owned(),
            Valid::TopicRules => "[rules](../operating/teams.md#topic-rules)".to_owned(),
            Valid::NotEmpty => "not empty".to_owned(),
            Valid::OneOf(values) => values.join(", "),
            Valid::Replicas => "*, or partition:broker,...".to_owned(),
            Valid::OneOfOrDuration(values) => format!("{}, `by_duration:<PnDTnHnMn.nS>`", values.join(", ")),
            Valid::OneOfOrAfter(values) => format!("{}, `after:<milliseconds>`", values.join(", ")),
        },
    }
}

fn change(key: &Key) -> &'static str {
    match key.scope {
        Scope::Topic => "per topic",
        Scope::ClientMetrics => "per subscription",
        Scope::Group => "per group",
        Scope::Broker(Update::ReadOnly) => "at start",
        Scope::Broker(Update::ClusterWide) => "while running",
    }
}
