//! The party to which a pool charges.

use std::fmt;
use std::sync::Arc;

use millrace_types::Principal;

/// The party to which a pool charges. The metadata image names the owner of a client or a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner {
    /// The broker's own work. It may use the administrators' reserve.
    Broker,
    /// A principal that may alter the cluster. It may use the administrators' reserve.
    Administrator(Arc<str>),
    /// Any other principal, such as `User:red`.
    User(Arc<str>),
    /// The IP address of clients without a login.
    Address(Arc<str>),
    /// A topic that belongs to no user.
    Topic(Arc<str>),
    /// The names that belong to no user and begin with these letters. Random names have none.
    Prefix(Arc<str>),
}

impl Owner {
    /// The owner for a name that belongs to no user. The names that one application generates get the same owner.
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        let mut words = name.split(|letter: char| !letter.is_alphanumeric());
        let word = words.find(|word| !word.is_empty()).unwrap_or_default();
        let letters = word.split(char::is_numeric).next().unwrap_or_default();
        let is_mixed = word.trim_end_matches(char::is_numeric) != letters;
        let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_random = letters.len() >= 20 || (word.len() >= 6 && (is_mixed || is_hex));
        Self::Prefix(if is_random { "" } else { letters }.into())
    }

    /// The owner for a client at the IP address `host`.
    #[must_use]
    pub fn of_client(principal: &Principal, host: &str, is_administrator: bool) -> Self {
        if principal.is_broker() {
            Self::Broker
        } else if principal.is_anonymous() {
            Self::Address(host.into())
        } else if is_administrator {
            Self::Administrator(principal.as_str().into())
        } else {
            Self::User(principal.as_str().into())
        }
    }

    /// Whether the owner may use the administrators' reserve.
    #[must_use]
    pub const fn is_privileged(&self) -> bool {
        matches!(self, Self::Broker | Self::Administrator(_))
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker => f.write_str("Broker:self"),
            Self::Administrator(principal) | Self::User(principal) => f.write_str(principal),
            Self::Address(address) => write!(f, "Address:{address}"),
            Self::Prefix(letters) => write!(f, "Prefix:{letters}*"),
            Self::Topic(name) => write!(f, "Topic:{name}"),
        }
    }
}
