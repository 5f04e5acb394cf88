//! Reads `authorizer.class.name` and `super.users`.

use std::collections::BTreeSet;

use super::startup_values::BrokerConfig;
use super::{AUTHORIZER_CLASS_NAME, SUPER_USERS};

/// The values of `authorizer.class.name` that switch ACLs on.
const STANDARD_CLASSES: [&str; 6] = [
    "standard",
    "StandardAuthorizer",
    "AclAuthorizer",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// The meaning of a broker's `authorizer.class.name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorizerClass {
    /// The key is unset or empty, so ACLs are off unless the cluster has them on.
    None,
    /// The key is `none`, which asks the cluster to switch ACLs off.
    Off,
    /// ACLs are on.
    Standard,
    /// The key names a Java class whose rules Millrace does not have. ACLs are off if the broker starts at all.
    Unknown,
}

impl AuthorizerClass {
    /// Reads `authorizer.class.name`.
    #[must_use]
    pub fn of(config: &BrokerConfig) -> Self {
        Self::named(config.configured(AUTHORIZER_CLASS_NAME).unwrap_or_default())
    }

    pub(crate) fn named(name: &str) -> Self {
        match name {
            "" => Self::None,
            name if name.eq_ignore_ascii_case("none") => Self::Off,
            name if STANDARD_CLASSES.iter().any(|known| known.eq_ignore_ascii_case(name)) => Self::Standard,
            _ => Self::Unknown,
        }
    }
}

/// Returns the principals of `super.users`.
#[must_use]
pub fn super_users(config: &BrokerConfig) -> BTreeSet<String> {
    principals(config.configured(SUPER_USERS).unwrap_or_default())
}

/// Parses a value of `super.users`.
///
/// Semicolons separate them, because the subject of a certificate contains commas. A comma separates only in front of
/// `User:`. A name without a colon is a user.
pub(crate) fn principals(text: &str) -> BTreeSet<String> {
    fn user_name(text: &str) -> Option<&str> {
        text.split_once(':').filter(|(kind, _)| kind.trim().eq_ignore_ascii_case("User")).map(|(_, name)| name)
    }
    let mut entries: Vec<String> = Vec::new();
    for entry in text.split([';', '\n']) {
        for (at, part) in entry.split(',').enumerate() {
            match entries.last_mut() {
                Some(last) if at > 0 && user_name(part).is_none() => last.extend([",", part]),
                _ => entries.push(part.to_owned()),
            }
        }
    }
    let principal = |entry: &str| match user_name(entry) {
        None if entry.contains(':') => entry.to_owned(),
        name => format!("User:{}", name.unwrap_or(entry).trim()),
    };
    entries.iter().map(|entry| principal(entry.trim())).filter(|principal| principal != "User:").collect()
}
