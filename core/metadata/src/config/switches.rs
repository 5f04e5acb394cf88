//! The safety switches: the keys of a broker's configuration on which a guarantee of the whole cluster rests
//! (security S26, `docs/operating/security.md#safety-switches`).
//!
//! Each broker registers the values that its configuration names, and the metadata keeps one for the cluster. A broker
//! applies the safer of its own and the cluster's. A missing line is no vote, so a lost file switches nothing off.
//!
//! A broker that is down counts with its last configuration until it is removed. A single broker applies any new value
//! at once.
//!
//! If more than half of the brokers do not set a key, its default counts as the cluster's value. The default overrides
//! another broker's less safe value as soon as that broker has registered with the cluster. If neither one value nor
//! the default has a majority, each broker uses its own value.
//!
//! A broker learns the values of the safety switches with the cluster's metadata, so a broker that is cut off keeps its
//! old values. A broker that starts on an empty data directory lets no client change anything until it has the
//! metadata.

use std::collections::BTreeMap;

use millrace_mutation::mutation;

use super::access::{AuthorizerClass, principals, super_users};
use super::key::Key;
use super::startup_values::BrokerConfig;
use super::*;

type Values = BTreeMap<String, String>;

/// The decision about one key.
#[derive(Debug)]
pub(crate) struct Switch {
    pub(crate) key: &'static Key,
    pub(crate) safer: Safer,
    first: First,
}

/// Which of two values is the safer one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safer {
    /// The cluster keeps only this value. With the other one, the switch is off.
    On(&'static str),
    /// This value.
    Value(&'static str),
    /// The higher number, where a negative one means no limit.
    Higher,
    /// The lower number.
    Lower,
    /// The principals that both have.
    Shared,
    /// Either value can delete records that the other keeps, so the cluster's applies.
    Kept,
    /// The key stays each broker's own.
    Own,
}

/// The brokers that give the cluster its first value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum First {
    /// More than half of them, so that one stray file cannot lock the clients out.
    Majority,
    /// Any one.
    One,
    /// A majority, or any one if the cluster has an ACL.
    OneWithAcls,
    /// Those that have switched ACLs on. The value ends with them.
    WithAuthorizer,
}

const fn row<T>(key: BrokerKey<T>, safer: Safer, first: First) -> Switch {
    Switch { key: key.key, safer, first }
}

const fn most<T>(key: BrokerKey<T>, safer: Safer) -> Switch {
    row(key, safer, First::Majority)
}

const STANDARD: &str = "standard";

/// All keys on which a guarantee of the cluster rests. The authorizer must stand before the keys that go with it.
pub(crate) const SWITCHES: &[Switch] = &[
    row(AUTHORIZER_CLASS_NAME, Safer::On(STANDARD), First::OneWithAcls),
    row(ALLOW_EVERYONE_IF_NO_ACL_FOUND, Safer::Value("false"), First::WithAuthorizer),
    row(SUPER_USERS, Safer::Shared, First::WithAuthorizer),
    // It guards `_schemas`, and the validation of schemas needs it on every leader.
    row(SCHEMA_REGISTRY_ENABLE, Safer::On("true"), First::One),
    most(DELETE_TOPIC_ENABLE, Safer::On("false")),
    // Each leader and coordinator deletes and acknowledges by these.
    most(LOG_CLEANUP_POLICY, Safer::Kept),
    most(LOG_RETENTION_MS, Safer::Higher),
    most(LOG_RETENTION_BYTES, Safer::Higher),
    most(LOG_CLEANER_DELETE_RETENTION_MS, Safer::Higher),
    most(LOG_CLEANER_MIN_COMPACTION_LAG_MS, Safer::Higher),
    most(OFFSETS_RETENTION_MINUTES, Safer::Higher),
    most(PRODUCER_ID_EXPIRATION_MS, Safer::Higher),
    most(TRANSACTIONAL_ID_EXPIRATION_MS, Safer::Higher),
    most(DEFAULT_MIN_INSYNC_REPLICAS, Safer::Higher),
    most(DEFAULT_ACK_POLICY, Safer::Value("isr")),
    most(LOG_FLUSH_INTERVAL_MESSAGES, Safer::Lower),
    most(LOG_FLUSH_INTERVAL_MS, Safer::Lower),
    // Any broker can be the one that takes and deletes the restore points.
    most(REMOTE_BACKUP_ALL_ENABLE, Safer::On("true")),
    most(REMOTE_BACKUP_RETENTION_MS, Safer::Higher),
    // It is set in an emergency, when the metadata cannot change.
    most(DEFAULT_UNCLEAN_RECOVERY_STRATEGY, Safer::Own),
    // These name addresses and files of one machine. A client that does not log in is anonymous, and the ACLs bind it.
    most(LISTENERS, Safer::Own),
    most(ADMIN_SECURITY_PROTOCOL, Safer::Own),
    most(AUDIT_LOG_FILE, Safer::Own),
    // The other brokers refuse one with other values, and so does the remote store's id.
    most(CLUSTER_KEY_FILE, Safer::Own),
    most(PEER_TLS, Safer::Own),
    most(REMOTE_STORE_URL, Safer::Own),
];

/// The rows whose value belongs to the cluster.
pub(crate) fn shared() -> impl Iterator<Item = &'static Switch> {
    SWITCHES.iter().filter(|switch| switch.safer != Safer::Own)
}

/// Returns the cluster's values after those that it has `kept`, given the registered values of each broker.
pub(crate) fn decide(kept: &Values, brokers: &[&Values], has_acls: bool) -> Values {
    let mut next = kept.clone();
    for switch in shared() {
        let votes: Vec<&str> = brokers.iter().filter_map(|registered| switch.vote(registered)).collect();
        let default = switch.default();
        let value = match kept.get(switch.key.name) {
            _ if switch.first == First::WithAuthorizer && !next.contains_key(AUTHORIZER_CLASS_NAME.name) => None,
            Some(old) => {
                let new = commonest(&votes).filter(|(_, count)| 2 * count > brokers.len());
                let new = new.filter(|(new, count)| switch.may_replace(old, new, *count == votes.len()));
                Some(new.map_or(old.as_str(), |(new, _)| new))
            }
            None => {
                let on: Vec<&str> = votes.iter().copied().filter(|vote| !switch.is_off(vote)).collect();
                let is_one_enough = switch.first != First::Majority && (switch.first != First::OneWithAcls || has_acls);
                let first = commonest(&on).filter(|(_, count)| is_one_enough || 2 * count > brokers.len());
                // Most brokers rely on the default, which must then hold against the few that name another value.
                let is_outvoted = !votes.is_empty() && 2 * votes.len() < brokers.len();
                let fallback = if is_outvoted { default.as_deref() } else { None };
                first.map(|(value, _)| value).or(fallback)
            }
        };
        match value.filter(|value| !switch.is_off(value)) {
            Some(value) => next.insert(switch.key.name.to_owned(), value.to_owned()),
            None => next.remove(switch.key.name),
        };
    }
    next
}

/// Returns the value with the most votes, and their number.
fn commonest<'a>(votes: &[&'a str]) -> Option<(&'a str, usize)> {
    let counted = votes.iter().map(|value| (*value, votes.iter().filter(|other| *other == value).count()));
    counted.max_by_key(|(value, count)| (*count, *value))
}

/// Returns the value that applies in place of the one in `config`, if the cluster has `kept` a safer one for `key`.
#[mutation(IgnoreClusterSwitches => None)]
pub(crate) fn overriding(kept: &Values, key: &Key, config: &BrokerConfig) -> Option<String> {
    let value = kept.get(key.name)?;
    let switch = shared().find(|switch| switch.key.name == key.name)?;
    switch.in_place_of(switch.named(config).as_deref(), value)
}

impl Switch {
    /// The value that `config` names, in the spelling that brokers compare.
    pub(super) fn named(&self, config: &BrokerConfig) -> Option<String> {
        let name = self.key.name;
        let class = AuthorizerClass::of(config);
        if name == AUTHORIZER_CLASS_NAME.name {
            match class {
                AuthorizerClass::Standard => Some(STANDARD.to_owned()),
                AuthorizerClass::Off => Some("none".to_owned()),
                AuthorizerClass::None | AuthorizerClass::Unknown => None,
            }
        } else if self.first == First::WithAuthorizer {
            // A file with ACLs speaks for these keys even without their lines, so that removing a line revokes.
            let users = (name == SUPER_USERS.name).then(|| Vec::from_iter(super_users(config)).join(";"));
            if class == AuthorizerClass::Standard { users.or_else(|| config.value(self.key)) } else { None }
        } else if name == SCHEMA_REGISTRY_ENABLE.name && !config.get(SCHEMA_REGISTRY_LISTENER).is_empty() {
            Some("true".to_owned())
        } else if name == LOG_RETENTION_BYTES.name {
            config.values.get(name).map(|bytes| if bytes.starts_with('-') { "-1".to_owned() } else { bytes.clone() })
        } else if name == LOG_RETENTION_MS.name {
            let first = config.layers().topic_candidates(RETENTION_MS.key).into_iter().next();
            first.filter(|candidate| candidate.source == Source::Static).map(|candidate| candidate.scaled())
        } else {
            config.values.get(name).cloned()
        }
    }

    /// The value that a broker has registered. A later release may register one that this release does not know.
    pub(crate) fn vote<'a>(&self, registered: &'a Values) -> Option<&'a str> {
        registered.get(self.key.name).map(String::as_str).filter(|value| self.key.normalize(value).is_ok())
    }

    /// Returns the value that applies on a broker that has `named` one, unless that is its own.
    pub(crate) fn in_place_of(&self, named: Option<&str>, kept: &str) -> Option<String> {
        let Some(own) = named.map(str::to_owned).or_else(|| self.default()) else { return Some(kept.to_owned()) };
        Some(self.safer_of(&own, kept)).filter(|safer| *safer != own)
    }

    /// Whether a broker has `registered` that it switches on a guard which only all brokers together can give.
    pub(crate) fn is_guard_in(&self, registered: &Values) -> bool {
        matches!(self.first, First::One | First::OneWithAcls)
            && self.vote(registered).is_some_and(|vote| !self.is_off(vote))
    }

    /// The value of a broker that names none. One without ACLs has no opinion on the keys that go with them.
    fn default(&self) -> Option<String> {
        match self.first {
            First::WithAuthorizer => None,
            _ if self.key.name == LOG_RETENTION_MS.name => RETENTION_MS.key.default_text(),
            _ => self.key.default_text(),
        }
    }

    fn is_off(&self, value: &str) -> bool {
        matches!(self.safer, Safer::On(on) if on != value)
    }

    /// Whether a majority may replace `old` by `new`. A less safe value also needs that no broker names another.
    #[mutation(LoosenAgainstDissent => true)]
    fn may_replace(&self, old: &str, new: &str, is_undisputed: bool) -> bool {
        is_undisputed || self.safer_of(new, old) == new
    }

    fn safer_of(&self, own: &str, kept: &str) -> String {
        // A negative number means no limit.
        let number = |text: &str| text.parse().unwrap_or(u64::MAX);
        let is_own = match self.safer {
            Safer::On(value) | Safer::Value(value) => own == value,
            Safer::Higher => number(own) >= number(kept),
            Safer::Lower => number(own) <= number(kept),
            Safer::Shared => return Vec::from_iter(&principals(own) & &principals(kept)).join(";"),
            Safer::Kept => false,
            Safer::Own => true,
        };
        if is_own { own.to_owned() } else { kept.to_owned() }
    }
}
