//! The ways in which a client proves who it is, and the resulting identity.

use std::fmt;
use std::sync::Arc;

use crate::named::named;

named! {
    /// The encryption and authentication of a listener.
    SecurityProtocol, "security protocol", {
        /// Neither encryption nor authentication.
        Plaintext = 0, "PLAINTEXT";
        /// TLS. A client certificate, if there is one, identifies the client.
        Ssl = 1, "SSL";
        /// A SASL login without encryption.
        SaslPlaintext = 2, "SASL_PLAINTEXT";
        /// A SASL login inside TLS.
        SaslSsl = 3, "SASL_SSL";
    }
}

impl SecurityProtocol {
    /// Whether connections are encrypted.
    #[must_use]
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether a client must log in before its first request.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

named! {
    /// A SASL mechanism. The wire has only its name.
    SaslMechanism, "SASL mechanism", {
        /// The client sends its password (RFC 4616).
        Plain = 0, "PLAIN";
        /// The client proves that it knows its password (RFC 7677).
        ScramSha256 = 1, "SCRAM-SHA-256";
        /// The same with SHA-512.
        ScramSha512 = 2, "SCRAM-SHA-512";
        /// The client sends a signed token (RFC 7628).
        OAuthBearer = 3, "OAUTHBEARER";
    }
}

impl SaslMechanism {
    /// Returns the mechanism as a SCRAM mechanism, if it is one.
    #[must_use]
    pub const fn scram(self) -> Option<ScramMechanism> {
        match self {
            Self::ScramSha256 => Some(ScramMechanism::Sha256),
            Self::ScramSha512 => Some(ScramMechanism::Sha512),
            Self::Plain | Self::OAuthBearer => None,
        }
    }
}

named! {
    /// The hash function of a SCRAM credential (KIP-554).
    ScramMechanism, "SCRAM mechanism", {
        /// SHA-256.
        Sha256 = 1, "SCRAM-SHA-256";
        /// SHA-512.
        Sha512 = 2, "SCRAM-SHA-512";
    }
}

impl ScramMechanism {
    /// The length of the salts of two credentials that were made from one password. Replacing one of those deletes
    /// the other. The salts of unknown users imitate the length, so it reveals no user.
    pub const PAIRED_SALT_LEN: usize = 31;
    /// The fewest iterations of a credential, and the default.
    pub const MIN_ITERATIONS: u32 = 4_096;
    /// The most iterations of a credential.
    pub const MAX_ITERATIONS: u32 = 16_384;

    /// Returns the length of the hash function's output, and so of every key, in bytes.
    #[must_use]
    pub const fn key_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// The identity behind a request, in Kafka's form `User:alice`, with the groups that its token names.
///
/// Principals with different groups are not equal, since their permissions differ.
#[derive(Clone)]
pub struct Principal(Arc<Facts>);

#[derive(Clone)]
struct Facts {
    text: Box<str>,
    /// Sorted, and in the form `Group:x`.
    groups: Box<[Box<str>]>,
    expires: Option<crate::Timestamp>,
}

impl Principal {
    /// The beginning of a group's name in an ACL.
    pub const GROUP: &str = "Group:";
    /// Stands among a principal's groups for further ones that are not known. The denials of all groups then apply.
    pub const UNKNOWN_GROUPS: &str = "Group:*";
    const MAX_GROUPS: usize = 256;
    const MAX_GROUP_BYTES: usize = 10 << 10;
    const ANONYMOUS: &str = "User:ANONYMOUS";
    const BROKER: &str = "Broker:self";

    fn new(text: Box<str>) -> Self {
        Self(Arc::new(Facts { text, groups: Box::default(), expires: None }))
    }

    fn key(&self) -> (&str, &[Box<str>]) {
        (&self.0.text, &self.0.groups)
    }

    /// The user with this name.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self::new(format!("User:{name}").into())
    }

    /// A client that has neither logged in nor shown a certificate.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::new(Self::ANONYMOUS.into())
    }

    /// A broker that acts on its own behalf, and so may do everything. No login results in this principal, since its
    /// type is not `User`.
    #[must_use]
    pub fn broker() -> Self {
        Self::new(Self::BROKER.into())
    }

    /// Whether this is [`Principal::anonymous`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.as_str() == Self::ANONYMOUS
    }

    /// Whether this is [`Principal::broker`].
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.as_str() == Self::BROKER
    }

    /// Returns the type and the name, as `User:alice`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// Returns the name without the type, as `alice`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.as_str().split_once(':').map_or(self.as_str(), |(_, name)| name)
    }

    /// The same user in the groups `names`. More than 256 groups, or 10 KiB, become [`Self::UNKNOWN_GROUPS`].
    #[must_use]
    pub fn with_groups(&self, names: &[String]) -> Self {
        let bytes: usize = names.iter().map(String::len).sum();
        let mut groups: Vec<Box<str>> = if names.len() > Self::MAX_GROUPS || bytes > Self::MAX_GROUP_BYTES {
            vec![Self::UNKNOWN_GROUPS.into()]
        } else {
            names.iter().map(|name| format!("{}{name}", Self::GROUP).into()).collect()
        };
        groups.sort_unstable();
        groups.dedup();
        Self(Arc::new(Facts { text: self.0.text.clone(), groups: groups.into(), expires: self.0.expires }))
    }

    /// The user alone. Quotas count by it, so that a token with other groups gets no second quota.
    #[must_use]
    pub fn without_groups(&self) -> Self {
        if self.0.groups.is_empty() { self.clone() } else { self.with_groups(&[]) }
    }

    /// Returns the groups, each as `Group:x`.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.0.groups.iter().map(|group| &**group)
    }

    /// Whether `group`, written as `Group:x`, is among the groups.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.0.groups.binary_search_by(|own| (**own).cmp(group)).is_ok()
    }

    /// Returns the groups and the user, as `Group:x;User:alice`. A reader that knows no groups finds no user in that
    /// text, so it cannot overlook a group's denial.
    #[must_use]
    pub fn to_text(&self) -> String {
        let groups = self.groups().map(|group| group.replace('%', "%25").replace(';', "%3B"));
        groups.chain([self.as_str().to_owned()]).collect::<Vec<_>>().join(";")
    }

    /// Reads a user from the result of [`Self::to_text`].
    #[must_use]
    pub fn user_from_text(mut text: &str) -> Option<Self> {
        let mut groups = Vec::new();
        while let Some((group, rest)) = text.strip_prefix(Self::GROUP).and_then(|rest| rest.split_once(';')) {
            if groups.len() <= Self::MAX_GROUPS {
                groups.push(group.replace("%3B", ";").replace("%25", "%"));
            }
            text = rest;
        }
        Some(Self::user(text.strip_prefix("User:")?).with_groups(&groups))
    }

    /// Adds the time at which the client's certificate expires. Comparisons ignore it.
    #[must_use]
    pub fn certified_until(mut self, expires: Option<crate::Timestamp>) -> Self {
        Arc::make_mut(&mut self.0).expires = expires;
        self
    }

    /// Whether the client has shown a certificate that has expired by `now`.
    #[must_use]
    pub fn has_expired(&self, now: crate::Timestamp) -> bool {
        self.0.expires.is_some_and(|expires| now > expires)
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.key() == other.key()
    }
}

impl Eq for Principal {}

impl Ord for Principal {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Principal {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl std::hash::Hash for Principal {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        std::hash::Hash::hash(self.as_str(), state);
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Principal").field(&self.to_text()).finish()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_survive_as_text_and_are_bounded() {
        let ann = Principal::user("ann;Group:x");
        let member = ann.with_groups(&["a;User:root", "%3B", ""].map(String::from));
        for principal in [&ann, &member] {
            assert_eq!(Principal::user_from_text(&principal.to_text()).as_ref(), Some(principal));
        }
        assert!(member != ann && member.without_groups() == ann && member.is_in("Group:%3B"));
        assert!(ann.with_groups(&vec![String::new(); 257]).groups().eq([Principal::UNKNOWN_GROUPS]));
    }

    #[test]
    fn no_user_name_makes_a_broker() {
        for name in ["self", "Broker:self", ""] {
            assert!(!Principal::user(name).is_broker());
            assert_eq!(Principal::user(name).name(), name);
        }
        assert!(Principal::broker().is_broker() && Principal::user("ANONYMOUS").is_anonymous());
    }
}
