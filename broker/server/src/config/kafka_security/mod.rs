//! Imports the security settings of Kafka and its images that have no key here: users, the places of keystores, and the
//! protection between brokers.

mod inputs;
mod peers;
mod stores;
mod users;

use std::collections::BTreeMap;
use std::path::Path;

use millrace_metadata::config::{
    ADVERTISED_LISTENERS, ALLOW_EVERYONE_IF_NO_ACL_FOUND, BrokerConfig, INITIAL_USERS_FILE, LISTENERS, LOG_DIR,
};
use millrace_metadata::security::Authorizer;
use millrace_node::login::LoginSettings;
use millrace_types::{SaslMechanism, Secret, SecurityProtocol};

use self::inputs::Inputs;
pub(super) use self::inputs::reads;
use self::peers::Peers;
use super::environment::KAFKA_VARIABLES;
use super::layers::Values;
use super::listeners;
use crate::error::{StartError, chain};
use crate::net::address::is_loopback;

/// The result of the JAAS settings. The start drops it if the cluster got its users in another way.
#[derive(Debug, Clone, Default)]
pub(crate) struct Jaas {
    /// The password of each user.
    pub(crate) users: BTreeMap<String, Secret>,
    /// The configuration keys that follow from the users.
    pub(crate) keys: Vec<String>,
    /// Whether a listener asks for passwords, but neither these settings nor `initial.users.file` give a user.
    pub(crate) lacks_users: bool,
    /// An error that counts only if the existing data directory has users from these settings.
    pub(crate) fault: Option<String>,
}

/// Settings that wait until the listeners are known.
pub(super) struct KafkaSecurity {
    inputs: Inputs,
    peers: Peers,
}

impl KafkaSecurity {
    /// Call it after all sources have been read, and before anything is derived from Kafka's keys.
    pub(super) fn take(environment: &BTreeMap<String, String>, values: &mut Values) -> Self {
        let is_mode =
            |mode: &str| environment.get(KAFKA_VARIABLES).is_some_and(|set| set.trim().eq_ignore_ascii_case(mode));
        let is_kafkas = is_mode("all")
            || is_mode("override")
            || [LISTENERS.name, ADVERTISED_LISTENERS.name].into_iter().filter_map(|key| values.known.get(key)).any(
                |one| {
                    one.location.starts_with("environment variable KAFKA_") || one.is_of_file && values.kafkas.is_some()
                },
            );
        let inputs = Inputs::take(environment, values, is_kafkas && !is_mode("none"));
        Self { inputs, peers: Peers::take(values, is_kafkas) }
    }

    /// Sets the keys that the settings imply, and returns the users.
    pub(super) fn apply(self, values: &mut Values) -> Jaas {
        let Self { mut inputs, peers } = self;
        // The check of the whole configuration reports the errors that are dropped here.
        let (broker, _) = BrokerConfig::gather(values.known.iter().map(|(key, setting)| (key, &setting.value)));
        let bound = listeners::bound(&broker).unwrap_or_default();
        let protocols = listeners::protocols(&broker).unwrap_or_default();
        let names = |has: fn(SecurityProtocol) -> bool| -> Vec<&str> {
            let all = bound.iter().map(|listener| listener.name.as_str());
            all.filter(|name| protocols.get(*name).copied().is_some_and(has)).collect()
        };
        let tls = names(SecurityProtocol::has_tls);
        let sasl = names(SecurityProtocol::has_sasl);
        if !tls.is_empty()
            && let Err(fault) = stores::read(&mut inputs, values, &tls)
        {
            values.fault(fault);
        }
        let mut users = BTreeMap::new();
        let mut deferred = None;
        let mut lacks_users = false;
        let before = values.known.clone();
        if broker.configured(INITIAL_USERS_FILE).is_none_or(str::is_empty) {
            let result = sasl.iter().try_for_each(|name| {
                users::read(&mut inputs, values, &broker, name, *name == peers.listener, &mut users)
            });
            let mut mechanisms = sasl.iter().flat_map(|name| LoginSettings::new(&broker.of_listener(name)).mechanisms);
            lacks_users = users.is_empty() && mechanisms.any(|one| one != SaslMechanism::OAuthBearer);
            if let Err(fault) = result {
                let folder = broker.value(LOG_DIR.key).unwrap_or_default();
                if Path::new(&folder).join("directory.json").exists() {
                    values.notices.push(chain(&fault));
                    deferred = Some(chain(&fault));
                } else {
                    values.fault(fault);
                }
            } else if lacks_users && inputs.is_bitnami && peers.is_undecided {
                let text = "a listener needs a login, and there is no default password as in Bitnami's image: add \
                            KAFKA_CLIENT_USERS=user and KAFKA_CLIENT_PASSWORDS=PASSWORD";
                values.fault(StartError::Contradiction(text.to_owned()));
            }
        }
        let keys = values.known.keys().filter(|key| !before.contains_key(*key)).cloned().collect();
        inputs.report_unused(values);
        let has_acls = Authorizer::of(&broker).is_enabled() && !broker.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND);
        let is_exposed = bound.first().is_some_and(|first| !is_loopback(&first.host));
        peers.decide(values, &broker, is_exposed && (has_acls || !tls.is_empty() || !sasl.is_empty()));
        Jaas { users, keys, lacks_users, fault: deferred }
    }
}

#[cfg(test)]
mod tests;
