//! The subcommands and flags of `millrace cluster`.

use clap::{Args, Subcommand, value_parser};

use crate::admin::AdminFlags;
use crate::connect::key_value;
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
    /// Wait until the cluster is healthy, for at most --timeout.
    #[command(after_help = "Exit code 0: the condition holds. 6: it does not. 3: no broker answers.\n\n\
                            Example:\n  millrace cluster wait --may-stop 2 --timeout 10min && systemctl restart millrace")]
    Wait {
        /// Wait only until all partitions take writes, and topics and settings can change. It does not wait for a topic
        /// that refuses writes because its queue, its keys or a pool has reached a limit.
        #[arg(long, conflicts_with = "may_stop")]
        available: bool,
        /// Wait until this broker may stop, or with `any` each one.
        #[arg(long, value_name = "BROKER", value_parser = super::wait::StopTarget::parse)]
        may_stop: Option<super::wait::StopTarget>,
    },
    /// Show or change the settings of the cluster while it runs.
    #[command(after_help = "Examples:\n  millrace cluster config log.retention.ms\n  \
                            millrace cluster config --set log.retention.ms=3d\n  \
                            millrace cluster config --broker 2 --log-level millrace_node=debug")]
    Config(ConfigArgs),
    /// Move the replicas of one partition, or its leader.
    #[command(
        after_help = "Examples:\n  millrace cluster move orders 0 --to 2,3,4\n  millrace cluster move orders 0 --leader 3"
    )]
    Move(MoveArgs),
    /// Continue without a majority of the acceptors that is permanently lost, or end a split of the metadata log.
    /// Without --accept-loss, only compare the logs of the reachable brokers.
    #[command(
        after_help = "Examples:\n  millrace cluster force\n  millrace cluster force --survivors 1 --accept-loss\n  \
                            millrace cluster force --survivors 1,2,3 --history-of 1 --accept-loss --admin broker1:9644"
    )]
    Force(ForceArgs),
    /// Print the state and the settings of the cluster for a bug report, without secrets and records.
    #[command(after_help = "Example:\n  millrace cluster bundle > bundle.json")]
    Bundle,
    /// Print the peer addresses of the reachable brokers, as `millrace serve --join` takes them.
    #[command(after_help = "Example:\n  millrace serve --join \"$(millrace cluster seeds --bootstrap broker1:9092)\"")]
    Seeds,
    /// Move all leaderships off a broker, as before maintenance. It keeps its replicas, and leads again after its next
    /// start or `undrain`. Refused if the broker may not stop now.
    Drain {
        /// Id of the broker.
        broker: i32,
        /// Drain it although its stop would cause an outage that waiting can avoid.
        #[arg(long)]
        force: bool,
        /// Begin the operation, and do not wait for it.
        #[arg(long)]
        no_wait: bool,
    },
    /// Let a drained broker lead partitions again. If it was drained as degraded, the same cause does not drain it for
    /// an hour.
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
        pace: ThrottleFlags,
    },
    /// Give all replicas of one broker to another, and then remove the old one. The old one may be dead.
    Replace {
        /// Id of the broker that leaves.
        old: i32,
        /// Id of the broker that takes its place. It must have joined.
        new: i32,
        #[command(flatten)]
        pace: ThrottleFlags,
    },
    /// Spread the replicas evenly over the brokers, with as few moves as possible.
    #[command(after_help = "Example, after one broker has grown to three:\n  millrace cluster rebalance --replicas 3")]
    Rebalance {
        /// Give this many replicas to every partition that has fewer.
        #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        #[command(flatten)]
        pace: ThrottleFlags,
    },
    /// Cancel an operation. Finished moves stay, and the others return to their brokers.
    Cancel {
        /// Number of the operation; may be left out if only one is in progress.
        number: Option<u64>,
    },
    /// Remove a broker that has no replica and is no acceptor. A data broker with witnesses goes once they have moved.
    Forget {
        /// Id of the broker.
        broker: i32,
    },
    /// Finalize an upgrade after all brokers have the new release. The previous release cannot run afterwards.
    Finalize {
        /// Ids of brokers that are lost for good, and need not be upgraded, separated by commas.
        #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
        without: Vec<i32>,
    },
}

/// Flags of the operations that copy records.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ThrottleFlags {
    /// The most bytes per second that an operation copies, such as 50MB/s or 1GiB [default:
    /// replica.catch.up.bytes.per.second].
    #[arg(long, value_parser = bytes_per_second)]
    pub(super) rate: Option<u64>,
    /// Begin the operation, and do not wait for it.
    #[arg(long)]
    pub(super) no_wait: bool,
}

#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    /// The keys to show [default: all that are set].
    #[arg(conflicts_with_all = ["set", "delete", "log_level"])]
    pub(super) keys: Vec<String>,
    /// Show the keys with their default too.
    #[arg(long)]
    pub(super) all: bool,
    /// Show or change the settings of this broker.
    #[arg(long)]
    pub(super) broker: Option<i32>,
    /// Set a key.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) set: Vec<(String, String)>,
    /// Return a key to the value of the configuration.
    #[arg(long, value_name = "KEY")]
    pub(super) delete: Vec<String>,
    /// Set the level of a logger until the broker stops. `root` stands for all.
    #[arg(long, value_name = "LOGGER=LEVEL", value_parser = key_value, requires = "broker", conflicts_with_all = ["set", "delete"])]
    pub(super) log_level: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(super) struct MoveArgs {
    /// Name of the topic.
    pub(super) topic: String,
    /// Number of the partition.
    #[arg(value_parser = value_parser!(i32).range(0..))]
    pub(super) partition: i32,
    /// The new replicas, the preferred leader first. The previous ones cancel a move.
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', required_unless_present = "leader")]
    pub(super) to: Option<Vec<i32>>,
    /// The in-sync replica that leads from now on.
    #[arg(long, value_name = "BROKER", conflicts_with = "to")]
    pub(super) leader: Option<i32>,
    /// Begin the move, and do not wait for it.
    #[arg(long)]
    pub(super) no_wait: bool,
}

#[derive(Debug, Args)]
pub(super) struct ForceArgs {
    /// Ids of all reachable brokers that have kept their disks, separated by commas. The longest history continues.
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    pub(super) survivors: Vec<i32>,
    /// For a split log: the broker whose history continues. Name its address with --admin.
    #[arg(long, value_name = "BROKER")]
    pub(super) history_of: Option<i32>,
    /// Accept that changes of topics, settings, users and ACLs are lost.
    #[arg(long, requires = "survivors")]
    pub(super) accept_loss: bool,
    /// Let retention and compaction go on by the last known settings. Use it only if nobody has changed them lately.
    #[arg(long, requires = "accept_loss")]
    pub(super) keep_deleting: bool,
    /// Only compare the logs, and exit with 0.
    #[arg(long, conflicts_with = "accept_loss")]
    pub(super) dry_run: bool,
}
