//! The subcommands and flags of `millrace cluster`.

use clap::{Args, Subcommand, value_parser};

use crate::admin::AdminFlags;
use crate::values::bytes_per_second;

/// Flags of `millrace cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub(super) flags: AdminFlags,
    #[command(subcommand)]
    pub(super) command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the health, the brokers, the acceptors, the feature level and the operations.
    Status,
    /// Print the peer addresses of the reachable brokers, as `millrace serve --join` takes them.
    #[command(after_help = "Example:\n  millrace serve --join \"$(millrace cluster seeds --bootstrap broker1:9092)\"")]
    Seeds,
    /// Move all leaderships off a broker, as before maintenance. It keeps its replicas, and leads again after its next
    /// start or `undrain`.
    Drain {
        /// Id of the broker.
        broker: i32,
        /// Begin the operation, and do not wait for it.
        #[arg(long)]
        no_wait: bool,
    },
    /// Let a drained broker lead partitions again.
    Undrain {
        /// Id of the broker.
        broker: i32,
    },
    /// Move all replicas off brokers, and then remove the brokers from the cluster for good.
    #[command(after_help = "Example:\n  millrace cluster decommission 4 5 --rate 50MB/s")]
    Decommission {
        /// Ids of the brokers. Each gets an operation of its own.
        #[arg(required = true, value_name = "BROKER")]
        brokers: Vec<i32>,
        /// Let partitions lose replicas if too few brokers remain.
        #[arg(long)]
        reduce_replicas: bool,
        #[command(flatten)]
        pace: Pace,
    },
    /// Give all replicas of one broker to another, and then remove the old one. The old one may be dead.
    Replace {
        /// Id of the broker that leaves.
        old: i32,
        /// Id of the broker that takes its place. It must have joined.
        new: i32,
        #[command(flatten)]
        pace: Pace,
    },
    /// Spread the replicas evenly over the brokers, with as few moves as possible.
    #[command(after_help = "Example, after one broker has grown to three:\n  millrace cluster rebalance --replicas 3")]
    Rebalance {
        /// Give this many replicas to every partition that has fewer.
        #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        #[command(flatten)]
        pace: Pace,
    },
    /// Cancel an operation. Finished moves stay, and the others return to their brokers.
    Cancel {
        /// Number of the operation; may be left out if only one is in progress.
        number: Option<u64>,
    },
    /// Remove a broker at once. Refused while it has a replica or a witness, or is an acceptor.
    Forget {
        /// Id of the broker.
        broker: i32,
    },
    /// Finalize an upgrade after all brokers have the new release. The previous release cannot run afterwards.
    Finalize,
}

/// Flags of the operations that copy records.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct Pace {
    /// The most bytes per second that an operation copies, such as 50MB/s or 1GiB [default:
    /// replica.catch.up.bytes.per.second].
    #[arg(long, value_parser = bytes_per_second)]
    pub(super) rate: Option<u64>,
    /// Begin the operation, and do not wait for it.
    #[arg(long)]
    pub(super) no_wait: bool,
}
