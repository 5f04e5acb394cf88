//! Reports Kafka's broker keys that have no effect here, and refuses the few that are unsafe to ignore.

use millrace_metadata::config::{
    ADVERTISED_LISTENERS, CLUSTER_FILE, CLUSTER_JOIN, CLUSTER_KEY_FILE, LISTENERS, SECURITY_DIR, list, why_no_effect,
};

use super::kafka_variables::name_in;
use super::layers::{Setting, Values};
use crate::error::StartError;
use crate::net::address::ListenerAddress;

/// The keys from which the listeners and the seeds follow. They have had their effect, so they get no warning.
const LAYOUT: [&str; 5] = [
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "process.roles",
];

/// Handles Kafka-only keys after all sources have been read: removes the controller listeners, and warns about keys
/// that have no effect.
///
/// A key is an error if ignoring it would disable security that the user asked for, or would start the broker
/// standalone instead of in a cluster.
pub(super) fn settle(values: &mut Values) {
    let all = values.known.get(LISTENERS.name).map(|setting| setting.value.clone());
    leave_out_controller(values);
    let nothing_left_out =
        all.is_some() && all.as_deref() == values.known.get(LISTENERS.name).map(|one| one.value.as_str());
    // Roles in a variable say nothing about listeners from another source.
    let is_variable = |setting: Option<&Setting>| setting.is_some_and(|setting| name_in(&setting.location).is_some());
    let is_same_source =
        !is_variable(values.foreign.get("process.roles")) || is_variable(values.known.get(LISTENERS.name));
    let nothing_left_out = nothing_left_out && is_same_source;
    let foreign = std::mem::take(&mut values.foreign);
    let value = |key: &str| foreign.get(key).map_or("", |setting| setting.value.trim());
    for (key, setting) in &foreign {
        let refused = match key.as_str() {
            "process.roles" if !value(key).split(',').any(|role| role.trim().eq_ignore_ascii_case("broker")) => Some(
                "a controller becomes a witness only with `controller.quorum.voters`, and with `cluster.key.file` if its \
                 listener is secured. Set these, or remove this node and name the brokers in MILLRACE_JOIN"
                    .to_owned(),
            ),
            "process.roles" if value(key).to_ascii_lowercase().contains("controller") && nothing_left_out => Some(
                "`controller.listener.names` does not say which of `listeners` is the controller's, and clients would be served there"
                    .to_owned(),
            ),
            "security.inter.broker.protocol"
                if !matches!(value(key).to_ascii_uppercase().as_str(), "" | "PLAINTEXT")
                    && [CLUSTER_KEY_FILE.name, SECURITY_DIR.name].iter().all(|key| values.location(key).is_none()) =>
            {
                Some(
                    "traffic between brokers is not encrypted without `cluster.key.file`: set that, or remove this key \
                     if their network is private"
                        .to_owned(),
                )
            }
            "controller.quorum.voters" | "controller.quorum.bootstrap.servers" => others(values, value(key)),
            _ => None,
        };
        let Setting { location, .. } = setting.clone();
        match refused {
            Some(reason) => {
                let reason = format!("`{key}` is {}: {reason}", value(key));
                values.fault(StartError::ConfigSyntax { location, reason });
            }
            None if LAYOUT.contains(&key.as_str()) => {}
            None => values.notice(location, key, why_no_effect(key).unwrap_or_default()),
        }
    }
    if let Some(file) = values.kafkas.clone()
        && values.location(LISTENERS.name).is_none()
        && !values.defaults.contains_key(LISTENERS.name)
    {
        let reason =
            "it is not set: only this machine reaches the broker, at 127.0.0.1:9092; Kafka listens on every interface";
        values.notice(file, LISTENERS.name, reason);
    }
}

/// Returns an error text if `controllers` lists several Kafka controllers but neither `cluster.file` nor `cluster.join`
/// is set.
///
/// A configuration file with several controllers was written for a cluster. Without one of those two keys each broker
/// would start standalone, and clients would spread their records over unconnected brokers.
fn others(values: &Values, controllers: &str) -> Option<String> {
    let controllers = list(controllers);
    if controllers.len() < 2 || [CLUSTER_FILE.name, CLUSTER_JOIN.name].iter().any(|key| values.known.contains_key(*key))
    {
        return None;
    }
    let advice = "this broker would start alone. Name the hosts of all brokers in --join or MILLRACE_JOIN, or remove the key \
        if this broker is alone";
    Some(advice.to_owned())
}

/// Removes the listeners named in `controller.listener.names`.
fn leave_out_controller(values: &mut Values) {
    let Some(names) = values.foreign.get("controller.listener.names") else { return };
    let names: Vec<String> = names.value.split(',').map(|name| name.trim().to_ascii_uppercase()).collect();
    for key in [LISTENERS.name, ADVERTISED_LISTENERS.name] {
        let Some(setting) = values.known.get_mut(key) else { continue };
        let is_controllers =
            |address: &&str| address.parse::<ListenerAddress>().is_ok_and(|address| names.contains(&address.name));
        let all: Vec<&str> = setting.value.split(',').map(str::trim).collect();
        let rest: Vec<&str> = all.iter().copied().filter(|address| !is_controllers(address)).collect();
        if rest.len() < all.len() {
            setting.value = rest.join(",");
        }
    }
}
