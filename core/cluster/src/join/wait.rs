//! The reasons why a broker cannot join yet, in words for its operator.

use millrace_metadata::PeerAddress;
use thiserror::Error;

use super::message::MAX_SEEDS;

/// The reason why a broker has neither joined nor founded a cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum JoinBlocker {
    /// These addresses have not answered. Each comes with the reason.
    #[error("no seed belongs to a cluster, and a new one is founded only when all seeds answer: {}", pairs(.0, ": "))]
    Silent(Vec<(PeerAddress, String)>),
    /// The broker has an empty cluster of its own, and no other seed has answered.
    #[error(
        "this broker's own cluster is empty, and it serves that only once a seed has answered, or without --join: {}",
        pairs(.0, ": ")
    )]
    EmptyCluster(Vec<(PeerAddress, String)>),
    /// The seeds belong to several clusters, each given with one of its addresses.
    #[error("the seeds belong to different clusters, so this broker joins none: {}", pairs(.0, " is of cluster "))]
    Clusters(Vec<(PeerAddress, String)>),
    /// This seed address leads to several brokers, or to different ones from different machines.
    #[error(
        "the seed {0} leads to several brokers, or to different ones from different machines; such a name serves to \
         join a cluster, not to found one. List each broker by an address of its own, or start one without --join"
    )]
    Ambiguous(PeerAddress),
    /// All seeds lead to this broker.
    #[error(
        "all seeds lead to this broker itself, and a broker with --join never founds a cluster alone. Add the address \
         of another broker, or start the first broker of a new cluster without --join"
    )]
    OnlyItself,
    /// The seeds of the broker at this address do not lead back to the local broker. The local broker therefore takes
    /// no part in the founding, and joins afterwards.
    #[error("the seed {0} belongs to no cluster yet, and its seeds do not lead here; this broker joins it later")]
    Outside(PeerAddress),
    /// The seeds and their seeds are too many.
    #[error("the seeds and their seeds are more than {MAX_SEEDS} addresses; found the cluster with fewer")]
    TooMany,
    /// The broker at this address has not yet reached all its seeds and chosen the same founder.
    #[error("the broker at {0} has not yet reached all its seeds and named the same founder; see its log")]
    Undecided(PeerAddress),
    /// The broker at this address was chosen as the founder, but has not founded the cluster yet.
    #[error("the broker at {0} is to found the cluster, and has not done so yet; see its log")]
    Founder(PeerAddress),
    /// A member has not admitted this broker, for the stated reason.
    #[error("the member at {0} has not admitted this broker: {1}")]
    Admission(PeerAddress, String),
}

fn pairs(pairs: &[(PeerAddress, String)], between: &str) -> String {
    pairs.iter().map(|(address, text)| format!("{address}{between}{text}")).collect::<Vec<_>>().join("; ")
}
