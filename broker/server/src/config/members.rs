//! The brokers of a cluster file and their addresses.
//!
//! The rest of the broker depends only on [`Members`], not on the cluster file from which they are read.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use millrace_metadata::BrokerRole;
use millrace_types::BrokerId;

use crate::net::address::{AddressError, ListenerAddress};

/// An address for connections between brokers, as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress(ListenerAddress);

impl FromStr for PeerAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let address: ListenerAddress = text.parse()?;
        if address.name == "PLAINTEXT" { Ok(Self(address)) } else { Err(AddressError::Named(text.to_owned())) }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        f.write_str(text.split_once("://").map_or(text.as_str(), |(_, address)| address))
    }
}

impl PeerAddress {
    /// Host name or address; empty for every interface.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.0.host
    }

    /// TCP port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.0.port
    }

    /// Whether this is a wildcard address (all interfaces). A broker can bind such an address but not connect to it.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.0.host.is_empty() || self.0.is_wildcard()
    }

    /// The address as recorded in the metadata log.
    #[must_use]
    pub fn of_log(&self) -> millrace_metadata::PeerAddress {
        millrace_metadata::PeerAddress { host: self.host().to_owned(), port: self.port() }
    }

    pub(crate) fn listener(&self) -> &ListenerAddress {
        &self.0
    }
}

/// Whether a broker stores records, or is a witness that only votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// Stores records.
    Broker,
    /// Stores epochs and offsets, but no records. It votes in elections.
    Witness,
}

impl MemberRole {
    /// The role as recorded in the metadata log.
    #[must_use]
    pub const fn of_log(self) -> BrokerRole {
        match self {
            Self::Broker => BrokerRole::Data,
            Self::Witness => BrokerRole::Witness,
        }
    }
}

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The address that other brokers connect to.
    pub peer: PeerAddress,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker stores records or is only a witness.
    pub role: MemberRole,
}

/// The brokers of a cluster, as one of them sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Every broker, this one included.
    pub brokers: BTreeMap<BrokerId, Member>,
    /// The address that this broker binds for connections from other brokers.
    pub bind: PeerAddress,
}

impl Members {
    /// The members as recorded in the metadata log.
    #[must_use]
    pub fn of_log(&self) -> millrace_metadata::log::Members {
        let member = |member: &Member| millrace_metadata::log::Member {
            host: member.peer.host().to_owned(),
            port: member.peer.port(),
        };
        millrace_metadata::log::Members::new(self.brokers.iter().map(|(id, one)| (*id, member(one))).collect())
    }

    /// The address of a broker.
    #[must_use]
    pub fn address(&self, broker: BrokerId) -> Option<&PeerAddress> {
        self.brokers.get(&broker).map(|member| &member.peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_address_has_no_name() {
        let address: PeerAddress = "[::1]:9192".parse().expect("valid");
        assert_eq!((address.host(), address.port(), address.to_string().as_str()), ("::1", 9192, "[::1]:9192"));
        assert!(!address.is_wildcard());
        assert!(
            ["[::]:1", "0.0.0.0:1", ":1"].iter().all(|text| text.parse::<PeerAddress>().expect("valid").is_wildcard())
        );
        let plain: PeerAddress = "PLAINTEXT://127.0.0.1:9192".parse().expect("the protocol that brokers talk");
        assert_eq!(plain.to_string(), "127.0.0.1:9192");
        let error = "SSL://127.0.0.1:9192".parse::<PeerAddress>().expect_err("named");
        assert!(error.to_string().contains("write host:port"), "{error}");
    }
}
