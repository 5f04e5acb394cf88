//! Decides about the peer port of a secured broker whose configuration was written for Kafka, and so has no cluster key.

use millrace_metadata::config::{
    ADVERTISED_PEER_LISTENER, BrokerConfig, CLUSTER_FILE, CLUSTER_JOIN, CLUSTER_KEY_FILE, PEER_LISTENER, PEER_TLS,
    SECURITY_DIR, list,
};
use millrace_types::SecurityProtocol;

use crate::config::layers::{Origin, Values};
use crate::config::listeners;

/// The keys by which an operator decides about the peer port.
const CHOICES: [&str; 7] = [
    ADVERTISED_PEER_LISTENER.name,
    CLUSTER_FILE.name,
    CLUSTER_JOIN.name,
    CLUSTER_KEY_FILE.name,
    PEER_LISTENER.name,
    PEER_TLS.name,
    SECURITY_DIR.name,
];

const PROTOCOL: &str = "security.inter.broker.protocol";

/// The way in which Kafka's brokers would have talked to each other.
pub(super) struct Peers {
    /// Whether the configuration is written for Kafka, and has none of the keys about the peer port.
    pub(super) is_undecided: bool,
    /// The listener of Kafka's replication.
    pub(super) listener: String,
    controller_listener: String,
    has_several_voters: bool,
    /// Whether `security.inter.broker.protocol` asks for protection, which a closed port gives.
    must_close: bool,
}

impl Peers {
    pub(super) fn take(values: &mut Values, is_kafkas: bool) -> Self {
        let all = |key: &str| values.foreign.get(key).map(|setting| list(&setting.value)).unwrap_or_default();
        let first = |key: &str| all(key).first().map(|name| name.to_ascii_uppercase());
        let is_undecided = is_kafkas && CHOICES.iter().all(|key| values.location(key).is_none());
        let has_several_voters = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"]
            .into_iter()
            .any(|key| all(key).len() > 1);
        // A node with only one of the two roles needs another node.
        let is_alone = !has_several_voters && all("process.roles").len() != 1;
        let listener = first("inter.broker.listener.name").or_else(|| first(PROTOCOL));
        let peers = Self {
            is_undecided,
            listener: listener.unwrap_or_else(|| "PLAINTEXT".to_owned()),
            controller_listener: first("controller.listener.names").unwrap_or_default(),
            has_several_voters,
            must_close: is_undecided && is_alone && first(PROTOCOL).is_some_and(|name| name != "PLAINTEXT"),
        };
        let is_off = |key: &str| values.known.get(key).is_some_and(|one| one.value.eq_ignore_ascii_case("off"));
        if peers.must_close || is_off(PEER_LISTENER.name) || is_off(PEER_TLS.name) {
            values.foreign.remove(PROTOCOL);
        }
        peers
    }

    /// Closes the port of a broker that is alone. Several voters go without a key only if Kafka's controllers and
    /// replication had no protection either. In all other cases the start is refused later, with the lines to add.
    ///
    /// The port `is_bypass` if other machines reach it while clients are restricted.
    pub(super) fn decide(&self, values: &mut Values, broker: &BrokerConfig, is_bypass: bool) {
        if !(self.must_close || self.is_undecided && is_bypass) {
            return;
        }
        let protocols = listeners::protocols(broker).unwrap_or_default();
        let is_plain = |name: &str| protocols.get(name).is_none_or(|one| *one == SecurityProtocol::Plaintext);
        if values.location(CLUSTER_JOIN.name).is_none() {
            values.known.remove(ADVERTISED_PEER_LISTENER.name);
            values.set(PEER_LISTENER.name, "off", "a secured broker that is alone".to_owned(), Origin::Flag);
        } else if self.has_several_voters && is_plain(&self.controller_listener) && is_plain(&self.listener) {
            values.set(PEER_TLS.name, "off", "PLAINTEXT between Kafka's brokers".to_owned(), Origin::Flag);
        }
    }
}
