//! Collects configuration values with their sources, and the errors in them.

use std::collections::BTreeMap;

use millrace_metadata::config::{
    ADMIN_LISTENER, AUDIT_LOG_FILE, BROKER_ID, BrokerConfig, BrokerConfigErrors, BrokerKey, CLUSTER_FILE,
    CLUSTER_KEY_FILE, ConfigError, INITIAL_USERS_FILE, LOG_DIR, NODE_ID, SASL_OAUTHBEARER_JWKS_ENDPOINT_URL,
    SECURITY_DIR, SSL_PRINCIPAL_MAPPING_RULES, SUPER_USERS, broker_keys, list, listener_key, mechanism_prefix,
    startup_key, why_no_effect,
};

use super::path;
use crate::error::{StartError, chain};

/// The kind of source of a value. Each kind has its own syntax and its own typical mistakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Toml,
    Properties,
    Environment,
    Flag,
}

/// A configuration value and where it was set: in a file, an environment variable or a flag. It has no `Debug`, since
/// the value may be a password.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) value: String,
    pub(super) location: String,
    pub(super) is_of_file: bool,
}

/// The values set so far; a later value overrides an earlier one.
#[derive(Default)]
pub(super) struct Values {
    pub(super) known: BTreeMap<String, Setting>,
    /// Kafka's keys that Millrace does not have.
    pub(super) foreign: BTreeMap<String, Setting>,
    /// The defaults of a package, which apply after all sources have been read.
    pub(super) defaults: BTreeMap<String, String>,
    /// The name of the configuration file, if it was written for a Kafka broker.
    pub(super) kafkas: Option<String>,
    /// Whether the configuration file contains PEM text, whose lines could be mistaken for keys.
    pub(super) has_pem: bool,
    pub(super) faults: Vec<StartError>,
    pub(super) notices: Vec<String>,
}

/// The keys whose value is a path, besides those whose name ends in `.location`.
const PATHS: [&str; 7] = [
    AUDIT_LOG_FILE.name,
    CLUSTER_FILE.name,
    CLUSTER_KEY_FILE.name,
    INITIAL_USERS_FILE.name,
    LOG_DIR.name,
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name,
    SECURITY_DIR.name,
];

impl Values {
    /// Sets a key, or records why it cannot be set.
    pub(super) fn set(&mut self, key: &str, value: &str, location: String, origin: Origin) {
        let value = match origin {
            // Strip quotation marks: Docker Compose and `env` leave them in the values of an environment file.
            Origin::Environment | Origin::Properties => unquoted(value.trim()),
            Origin::Toml | Origin::Flag => value,
        };
        let known = startup_key(key);
        if value.contains("${") {
            const REASON: &str = "${...} is not expanded; write the value itself";
            match known.map(|known| known.name).or_else(|| (key == "log.dirs").then_some(key)) {
                // A rule for principals refers to a named group of its pattern in this way.
                None => {}
                Some(name) if name == SSL_PRINCIPAL_MAPPING_RULES.name => {}
                // A Kafka configuration may have these keys although no listener uses them. Their values can be secret.
                Some(name) if name.starts_with("ssl.") || name.starts_with("sasl.") || name == SUPER_USERS.name => {
                    self.notice(location.clone(), key, REASON);
                }
                Some(_) => {
                    let reason = format!("`{key}` holds `{value}`: {REASON}");
                    return self.fault(StartError::ConfigSyntax { location, reason });
                }
            }
        }
        if key == "log.dirs" {
            return self.set_directories(value, location, origin);
        }
        let Some(known) = known else { return self.set_foreign(key, value, location, origin) };
        if value.is_empty() && is_left_out(known.name, origin) {
            return;
        }
        if origin == Origin::Properties && [BROKER_ID.name, NODE_ID.name].contains(&known.name) && value == "-1" {
            return self.notice(location, key, "the id is 1 unless something else sets it");
        }
        let value = match spelled(known.name, value) {
            Ok(value) => value,
            Err(reason) => return self.fault(StartError::ConfigSyntax { location, reason }),
        };
        match BrokerConfig::check_value(known.name, &value) {
            Ok(_) => {
                // One spelling of a listener's key lets a later source override an earlier one.
                let listener = listener_key(key)
                    .map(|(name, _)| format!("listener.name.{}.{}", name.to_ascii_lowercase(), mechanism_prefix(key)));
                let key = listener.unwrap_or_default() + known.name;
                let is_of_file = matches!(origin, Origin::Toml | Origin::Properties);
                if let Some(before) = self.known.get(&key).filter(|before| before.is_of_file && !is_of_file)
                    && (location.starts_with("flag ") || location.starts_with("environment "))
                    // A value that is derived from a variable, such as a completed address, keeps its location.
                    && before.location != location
                    && BrokerConfig::check_value(known.name, &before.value).ok()
                        != BrokerConfig::check_value(known.name, &value).ok()
                {
                    self.notice(before.location.clone(), &key, &format!("the {location} overrides it"));
                }
                self.known.insert(key, Setting { value, location, is_of_file });
            }
            Err(ConfigError::Unsupported { reason, .. }) if origin == Origin::Properties => {
                self.notice(location, &format!("{key}={value}"), &reason);
            }
            Err(error) => {
                self.fault(StartError::InvalidValue { location, source: BrokerConfigErrors(vec![error]) });
            }
        }
    }

    /// Applies Kafka's `log.dirs`. Millrace supports only one directory.
    fn set_directories(&mut self, value: &str, location: String, origin: Origin) {
        let directories = list(value);
        match directories[..] {
            [] => {}
            [one] => self.set(LOG_DIR.name, one, location, origin),
            _ => {
                let reason = format!(
                    "`log.dirs` names {} directories, and a broker has one: join the disks into one filesystem and name a \
                     directory there",
                    directories.len()
                );
                self.fault(StartError::ConfigSyntax { location, reason });
            }
        }
    }

    fn set_foreign(&mut self, key: &str, value: &str, location: String, origin: Origin) {
        if why_no_effect(key).is_some() {
            self.foreign.insert(key.to_owned(), Setting { value: value.to_owned(), location, is_of_file: false });
        } else if self.may_be_pem(key) && matches!(origin, Origin::Properties | Origin::Toml) {
            if origin == Origin::Properties {
                self.notice(location, "this line", "it has no key; continue each line of a PEM text with \\");
            } else {
                let reason = "this line has no key; put a PEM text between \"\"\" and \"\"\"".to_owned();
                self.fault(StartError::ConfigSyntax { location, reason });
            }
        } else if origin == Origin::Properties {
            // In a file written for Kafka, an unknown key is only a warning: it may belong to a Kafka plugin.
            let hint = similar(key).map(|similar| format!(" (did you mean `{similar}`?)")).unwrap_or_default();
            self.notice(location, key, &format!("there is no such key{hint}"));
        } else {
            self.fault(StartError::UnknownKey { location, key: key.to_owned(), similar: similar(key) });
        }
    }

    /// Whether a supposed key of the file may be a line of a private key. No message quotes such a key.
    pub(super) fn may_be_pem(&self, key: &str) -> bool {
        self.has_pem && !key.contains('.') && startup_key(key).is_none()
    }

    /// Records an error that prevents the start.
    pub(super) fn fault(&mut self, fault: StartError) {
        self.faults.push(fault);
    }

    /// Returns the `Ok` value. Otherwise records the error, with the place where `key` was set, and returns `None`.
    pub(super) fn noted<T>(&mut self, key: BrokerKey<impl Sized>, result: Result<T, StartError>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let fault = match self.location(key.name) {
            Some(location) => StartError::ConfigSyntax { location: location.to_owned(), reason: chain(&error) },
            None => error,
        };
        self.fault(fault);
        None
    }

    /// Records a setting that has no effect.
    pub(super) fn notice(&mut self, location: String, what: &str, reason: &str) {
        self.notices.push(format!("{location}: {what}: {reason}"));
    }

    /// Records that the file `name` is the configuration of a Kafka broker.
    pub(super) fn is_kafkas(&mut self, name: &str) {
        self.kafkas = Some(name.to_owned());
    }

    /// Returns where `key` was set (file, environment variable or flag), or `None` if it was not set.
    pub(super) fn location(&self, key: &str) -> Option<&str> {
        self.known.get(key).map(|setting| setting.location.as_str())
    }

    /// Builds the configuration from all values. For each contradiction between values, records an error that names
    /// where one of the conflicting values was set.
    pub(super) fn together(&mut self) -> BrokerConfig {
        let (config, errors) = BrokerConfig::gather(self.known.iter().map(|(key, setting)| (key, &setting.value)));
        for error in errors {
            let text = error.to_string();
            let location = text.split(' ').find_map(|word| self.location(word)).unwrap_or("configuration").to_owned();
            self.fault(StartError::InvalidValue { location, source: BrokerConfigErrors(vec![error]) });
        }
        config
    }
}

/// Returns the key's value, with `~` expanded if it is a path.
fn spelled(key: &str, value: &str) -> Result<String, String> {
    let expand = |value: &str| path::expand(value).map_err(|reason| format!("`{key}`: {reason}"));
    if PATHS.contains(&key) || key.ends_with(".location") {
        expand(value)
    } else if key.ends_with(".locations") {
        Ok(value.split(',').map(str::trim).map(expand).collect::<Result<Vec<_>, _>>()?.join(","))
    } else {
        Ok(value.to_owned())
    }
}

/// Whether an empty value for `key` should be treated as unset, since tools often pass unset variables as empty
/// strings. One exception is `admin.listener`, where an empty value turns the admin interface off.
fn is_left_out(key: &str, origin: Origin) -> bool {
    match origin {
        Origin::Toml | Origin::Flag => false,
        Origin::Environment => key != ADMIN_LISTENER.name,
        Origin::Properties => BrokerConfig::check_value(key, "").is_err(),
    }
}

/// Removes the quotation marks around a text.
fn unquoted(text: &str) -> &str {
    let between = |mark: char| text.strip_prefix(mark)?.strip_suffix(mark);
    between('"').or_else(|| between('\'')).unwrap_or(text)
}

/// Returns the configuration key closest to `text`, or `None` if no key is close enough to suggest a typo.
pub(super) fn similar(text: &str) -> Option<String> {
    let limit = text.len() / 4 + 1;
    broker_keys()
        .map(|key| (strsim::levenshtein(text, key.name), key.name))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, name)| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_is_recognised_and_nonsense_is_not() {
        assert_eq!(similar("num.partition").as_deref(), Some("num.partitions"));
        assert_eq!(similar("log.segment.byte").as_deref(), Some("log.segment.bytes"));
        assert_eq!(similar("quux"), None);
    }
}
