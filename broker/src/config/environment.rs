//! Keys from the environment: `MILLRACE_NUM_PARTITIONS` is `num.partitions`.

use std::collections::BTreeMap;

use millrace_metadata::config::{broker_keys, why_no_effect};

use super::layers::{Origin, Values, similar};

/// The prefix of this program's environment variables.
const PREFIX: &str = "MILLRACE_";

/// Variables that set command-line flags, not configuration keys.
const OTHERS: [&str; 3] = ["MILLRACE_CONFIG", "MILLRACE_BOOTSTRAP", "MILLRACE_BOOTSTRAP_SERVER"];

/// Variables named after the flags of `serve`, with the keys that they set. A variable named after the key takes
/// precedence: `MILLRACE_LOG_DIR` overrides `MILLRACE_DATA_DIR`.
const FLAGS: [(&str, &str); 5] = [
    ("MILLRACE_ADMIN", "admin.listener"),
    ("MILLRACE_ADVERTISE", "advertised.listeners"),
    ("MILLRACE_DATA_DIR", "log.dir"),
    ("MILLRACE_JOIN", "cluster.join"),
    ("MILLRACE_LISTEN", "listeners"),
];

/// The environment of this process. Variables that are not valid UTF-8 are skipped, since they belong to other
/// programs.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Applies the configuration keys that are set by environment variables. An unknown `MILLRACE_` variable causes only a
/// warning, since tools such as Kubernetes also add variables.
pub(super) fn read(environment: impl Iterator<Item = (String, String)>, values: &mut Values) {
    let flags = FLAGS.map(|(name, key)| (name.to_owned(), key));
    let keys: BTreeMap<String, &'static str> =
        broker_keys().map(|key| (variable(key.name), key.name)).chain(flags).collect();
    // Sort by name, so that the messages are deterministic. The order also lets a variable named after a key
    // (`MILLRACE_LOG_DIR`) override the one named after its flag (`MILLRACE_DATA_DIR`).
    let mine: BTreeMap<String, String> =
        environment.filter(|(name, _)| name.starts_with(PREFIX) && !OTHERS.contains(&name.as_str())).collect();
    for (name, value) in mine {
        let place = format!("environment variable {name}");
        if let Some(key) = keys.get(&name) {
            values.set(key, &value, place, Origin::Environment);
            continue;
        }
        if is_of_service(&name, &value) {
            continue;
        }
        let guess = name.trim_start_matches(PREFIX).to_ascii_lowercase().replace('_', ".");
        if guess == "log.dirs" || why_no_effect(&guess).is_some() {
            values.set(&guess, &value, place, Origin::Environment);
        } else {
            let hint = similar(&guess).map(|key| format!("; did you mean {}?", variable(&key))).unwrap_or_default();
            values.notices.push(format!("{place}: this variable matches no configuration key{hint}"));
        }
    }
}

/// Returns the name of the environment variable for a configuration key.
fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.to_ascii_uppercase().replace(['.', '-'], "_"))
}

/// Whether this is one of the variables that Kubernetes injects into pods for a Service named `millrace...`.
fn is_of_service(name: &str, value: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    if name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT_") || name.ends_with("_SERVICE_PORT") {
        return true;
    }
    if name.ends_with("_PORT") && value.contains("://") {
        return true;
    }
    let Some((_, port)) = name.rsplit_once("_PORT_") else { return false };
    let mut parts = port.split('_');
    parts.next().is_some_and(is_port)
        && parts.next().is_some_and(|protocol| matches!(protocol, "TCP" | "UDP" | "SCTP"))
        && parts.next().is_none_or(|what| matches!(what, "PROTO" | "PORT" | "ADDR"))
        && parts.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::is_of_service;

    #[test]
    fn the_variables_of_a_service_are_known() {
        for service in ["MILLRACE", "MILLRACE_0", "MILLRACE_HEADLESS", "MILLRACE_PORT"] {
            for (rest, value) in [
                ("SERVICE_HOST", "10.96.0.12"),
                ("SERVICE_PORT", "9092"),
                ("SERVICE_PORT_KAFKA", "9092"),
                ("PORT", "tcp://10.96.0.12:9092"),
                ("PORT_9092_TCP", "tcp://10.96.0.12:9092"),
                ("PORT_9092_TCP_PROTO", "tcp"),
                ("PORT_9092_TCP_PORT", "9092"),
                ("PORT_9092_TCP_ADDR", "10.96.0.12"),
            ] {
                assert!(is_of_service(&format!("{service}_{rest}"), value), "{service}_{rest}");
            }
        }
        for (name, value) in [("MILLRACE_PORT", "9092"), ("MILLRACE_NUM_PARTITION", "1"), ("MILLRACE_PORT_X_TCP", "1")]
        {
            assert!(!is_of_service(name, value), "{name}");
        }
    }
}
