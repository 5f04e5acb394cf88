//! The variables of Kafka's container images: `KAFKA_NUM_PARTITIONS` and `KAFKA_CFG_NUM_PARTITIONS` are
//! `num.partitions`. They count like the lines of a `server.properties`, but set only keys that no other source sets.
//!
//! In a variable's name, `_` stands for a dot, `__` for `_`, and `___` for `-`.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::config::{
    ADVERTISED_LISTENERS, CLUSTER_ID, INITIAL_TOPICS, LISTENERS, LOG_DIR, NODE_ID, TOPIC_KEYS, broker_keys,
    startup_key, why_no_effect,
};

use super::environment::{KAFKA_VARIABLES, is_of_service, key_of_listener, listener_names, variable};
use super::layers::{Origin, Values, similar};
use crate::error::{StartError, chain};

/// Keys that only a broker has. One of them shows that the variables describe a broker.
const OF_A_BROKER: [&str; 5] =
    [ADVERTISED_LISTENERS.name, "controller.quorum.voters", LISTENERS.name, NODE_ID.name, "process.roles"];

/// The beginnings of keys that clients have too, that say which broker this is, or that locate, delete or protect data.
/// A shell may have their variables for other programs, so they apply only if the variables describe this broker.
const UNCERTAIN: &str = "admin. advertised. allow. audit. authorizer. broker. cluster.file cluster.join cluster.key \
    compression. connections. controller. fetch. initial. listener log. monitoring. node. offsets.retention. peer. \
    process. sasl. security. ssl. super. zookeeper.";

/// The beginnings of keys that delete data. Earlier releases ignored their variables, so they apply only to a data
/// directory that the variables name themselves.
const DELETING: [&str; 4] = ["log.cleaner.", "log.cleanup.", "log.retention.", "offsets.retention."];

/// Applies Kafka's variables among `environment`. Call it after all other sources but the defaults.
pub(super) fn read(environment: &BTreeMap<String, String>, values: &mut Values) {
    let mode = environment.get(KAFKA_VARIABLES).map(|mode| mode.trim().to_ascii_lowercase()).unwrap_or_default();
    match mode.as_str() {
        "none" => return,
        "" | "auto" | "all" | "override" => {}
        _ => {
            let location = format!("environment variable {KAFKA_VARIABLES}");
            let reason = format!("`{mode}` is not one of auto, all, override and none");
            return values.fault(StartError::ConfigSyntax { location, reason });
        }
    }
    let keys = by_key(environment, values);
    if mode == "override" {
        for key in keys.keys() {
            if let Some(place) = set_elsewhere(values, key) {
                values.known.retain(|_, setting| !setting.is_of_file || setting.location != place);
            }
        }
    }
    let is_all = mode == "all" || mode == "override";
    // A broker with listeners of its own is another one than that of `KAFKA_LISTENERS`.
    let is_another = keys.contains_key(LISTENERS.name) && values.location(LISTENERS.name).is_some();
    let is_for_broker = is_all || !is_another && OF_A_BROKER.iter().any(|key| keys.contains_key(*key));
    let may_delete = is_all || keys.contains_key("log.dirs") && set_elsewhere(values, "log.dirs").is_none();
    let is_uncertain = |key: &str| {
        !is_for_broker && UNCERTAIN.split_whitespace().any(|start| key.starts_with(start))
            || !may_delete && DELETING.iter().any(|start| key.starts_with(start))
    };
    // All overrides are found first, so that two of these variables for one setting do not count as one.
    let overrides: Vec<Option<String>> = keys.keys().map(|key| set_elsewhere(values, key)).collect();
    let mut uncertain = Vec::new();
    for ((key, (name, value)), elsewhere) in keys.into_iter().zip(overrides) {
        let location = format!("environment variable {name}");
        if let Some(other) = elsewhere {
            values.notice(location, &key, &format!("{other} overrides it"));
        } else if is_uncertain(&key) {
            uncertain.push(name);
        } else {
            let faults = values.faults.len();
            values.set(&key, value, location, Origin::Properties);
            if !is_for_broker {
                values.notices.extend(values.faults.drain(faults..).map(|fault| chain(&fault)));
            }
        }
    }
    if !uncertain.is_empty() {
        let reason = format!("it may be meant for another program; {KAFKA_VARIABLES}=all applies it");
        values.notices.push(format!("environment variable {}: {reason}", uncertain.join(", ")));
    }
}

/// Returns the names of Kafka's variables that have set a key.
pub(super) fn in_force(values: &Values) -> BTreeSet<String> {
    values.known.values().filter_map(|setting| name_in(&setting.location)).map(str::to_owned).collect()
}

/// Returns the name of the variable, if `location` is that of one of Kafka's.
pub(super) fn name_in(location: &str) -> Option<&str> {
    location.strip_prefix("environment variable ").filter(|name| is_kafkas(name))
}

fn is_kafkas(name: &str) -> bool {
    name.starts_with("KAFKA_") || name == "CLUSTER_ID"
}

/// Returns the name and the value of the variable for each key, and warns of the variables that set no key.
fn by_key<'a>(environment: &'a BTreeMap<String, String>, values: &mut Values) -> BTreeMap<String, (&'a str, &'a str)> {
    let mut all: Vec<_> = environment.iter().filter(|(name, value)| is_kafkas(name) && !value.is_empty()).collect();
    all.retain(|(name, value)| !super::kafka_security::reads(name, value));
    all.sort_by_key(|(name, _)| name.starts_with("KAFKA_CFG_"));
    let listeners = ["KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS", "KAFKA_ADVERTISED_LISTENERS"];
    let mut listeners: Vec<String> =
        listeners.iter().filter_map(|name| environment.get(*name)).flat_map(|value| listener_names(value)).collect();
    listeners.extend(values.known.get(LISTENERS.name).map(|set| listener_names(&set.value)).unwrap_or_default());
    let mut keys = BTreeMap::new();
    let mut unused = BTreeMap::<String, Vec<&str>>::new();
    for (name, value) in all {
        match key(name, value, &listeners) {
            Ok(key) => {
                if let Some((other, _)) = keys.insert(key, (&**name, &**value)).filter(|(_, other)| other != value) {
                    unused.entry(format!("{name} overrides it")).or_default().push(other);
                }
            }
            Err(reason) => unused.entry(reason).or_default().push(name),
        }
    }
    for (reason, names) in unused {
        values.notices.push(format!("environment variable {}: {reason}", names.join(", ")));
    }
    keys
}

/// Returns the key that a variable sets, or the reason why it sets none.
fn key(name: &str, value: &str, listeners: &[String]) -> Result<String, String> {
    let rest = name.strip_prefix("KAFKA_CFG_").or_else(|| name.strip_prefix("KAFKA_")).unwrap_or(name);
    let dotted = || rest.to_ascii_lowercase().replace("___", "-").replace('_', ".").replace("..", "_");
    let key = key_of_listener(rest, listeners).unwrap_or_else(dotted);
    if is_of_service(name, value) {
        Err("Kubernetes sets it for a Service".to_owned())
    } else if rest.ends_with("OPTS") || rest.starts_with("JMX_") || rest.contains("LOG4J") {
        Err("there is no Java here".to_owned())
    } else if name == "KAFKA_LOG_DIR" {
        Err("it often names the folder of log files; KAFKA_LOG_DIRS names the data directory".to_owned())
    } else if key == "create.topics" {
        Ok(INITIAL_TOPICS.name.to_owned())
    } else if key == "kraft.cluster.id" {
        Ok(CLUSTER_ID.name.to_owned())
    } else if key == "log.dirs" || startup_key(&key).is_some() || why_no_effect(&key).is_some() {
        Ok(key)
    } else {
        let hint = similar(&key).map(|key| format!("; did you mean {}?", variable("KAFKA_", &key)));
        Err(format!("it matches no configuration key{}", hint.unwrap_or_default()))
    }
}

/// Returns the place that sets `key` already, also under another name such as `log.retention.hours`.
fn set_elsewhere(values: &Values, key: &str) -> Option<String> {
    let key = if key == "log.dirs" { LOG_DIR.name } else { key };
    let names = broker_keys().chain(TOPIC_KEYS).map(|one| {
        let synonyms = one.synonyms.iter().map(|synonym| synonym.name);
        synonyms.chain([one.name]).collect::<Vec<_>>()
    });
    let mut synonyms = names.filter(|names| names.contains(&key)).flatten();
    values.location(key).or_else(|| synonyms.find_map(|name| values.location(name))).map(str::to_owned)
}

#[cfg(test)]
mod tests;
