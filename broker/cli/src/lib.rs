//! The command line: one file per command.

#![forbid(unsafe_code)]

mod acl;
mod admin;
mod adopt;
mod backup;
mod broker;
mod check;
mod clock;
mod cluster;
mod completion;
mod config;
mod connect;
mod consume;
mod counted;
pub mod dev;
mod dispatch;
mod docs;
mod error;
mod escape;
mod exit_code;
mod explain;
mod group;
mod group_describe;
mod http;
mod kafka_route;
mod kv;
mod kv_store;
mod lag;
mod lock;
mod manual;
mod missing;
mod monitoring;
mod offsets;
mod outage;
mod partition;
mod password;
mod printer;
mod produce;
mod progress;
mod queue;
mod quota;
mod remote;
mod restore;
mod schema;
mod schema_fetch;
mod schema_guess;
mod secure;
mod security;
mod security_advice;
mod serve;
mod topic;
mod topic_describe;
mod topic_space;
mod topic_tiers;
mod transaction;
mod undo;
mod user;
mod values;

pub use dispatch::run;
use printer::complain;
pub use serve::ServeArgs;

/// The result of a command. An error is printed on one line, followed by its causes.
pub type CliResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// A partitioned, durable log that speaks the Kafka protocol.
#[derive(Debug, clap::Parser)]
#[command(name = "millrace", version, args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// The command; `serve` by default.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Flags of `serve`, for a call without a command.
    #[command(flatten)]
    pub serve: ServeArgs,
}

/// The commands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run a broker.
    Serve(ServeArgs),
    /// Run temporary brokers for tests, with faults on request.
    Dev(dev::DevArgs),
    /// Create, list, describe, alter and delete topics.
    Topic(topic::TopicArgs),
    /// List the brokers of a cluster and whether each is reachable.
    Broker(broker::BrokerArgs),
    /// Show the brokers, and drain, decommission, replace or rebalance them.
    Cluster(cluster::ClusterArgs),
    /// Follow a running Kafka cluster with the same offsets and groups, and take its place.
    Adopt(adopt::AdoptArgs),
    /// Tell why the partitions of a topic are unavailable, under-replicated or slow.
    Explain(explain::ExplainArgs),
    /// Compare the replicas of a partition, or recover a partition that has permanently lost its majority.
    Partition(partition::PartitionArgs),
    /// List, describe and delete consumer groups, and reset their offsets.
    Group(group::GroupArgs),
    /// Set up job queues, show their jobs, and send dead ones again.
    Queue(queue::QueueArgs),
    /// List and describe the incomplete transactions.
    Transaction(transaction::TransactionArgs),
    /// Send the lines of standard input as records.
    Produce(produce::ProduceArgs),
    /// Print the records of a topic.
    Consume(consume::ConsumeArgs),
    /// Get, put, delete, list and watch the keys of a key-value store.
    Kv(kv::KvArgs),
    /// Run a command while holding a lock, or show, acquire, renew or release one.
    Lock(lock::LockArgs),
    /// List, show, register, check and delete the schemas of the registry.
    Schema(schema::SchemaArgs),
    /// Create the certificates, the cluster key and the first administrator of a cluster.
    Secure(secure::SecureArgs),
    /// Add, list and delete users, and change their passwords.
    User(user::UserArgs),
    /// Add, list and delete the rules that say who may do what.
    Acl(acl::AclArgs),
    /// Set, list and delete the limits of users, client ids and addresses.
    Quota(quota::QuotaArgs),
    /// Check a data directory and report what the next start would recover. Changes nothing.
    Check(check::CheckArgs),
    /// Repair what `check` finds in a data directory. Says first what would be lost.
    Repair(check::repair::RepairArgs),
    /// Take a restore point in the remote store, or list them.
    Backup(backup::BackupArgs),
    /// Check the remote store of tiered storage, or delete its unexplained objects.
    Remote(remote::RemoteArgs),
    /// Restore a cluster from its remote store, declare a data directory as restored, or get back set-aside records.
    Restore(restore::RestoreArgs),
    /// Check a configuration file and print the resulting values.
    Config(config::ConfigArgs),
    /// Print alert rules for Prometheus, and dashboards for Grafana.
    Monitoring(monitoring::MonitoringArgs),
    /// Print a completion script for a shell.
    Completion(completion::CompletionArgs),
    /// Print the tables that the documents are generated from.
    #[command(hide = true)]
    Docs(docs::DocsArgs),
    /// Run the command of `millrace lock`, and end it before its lease.
    #[command(hide = true)]
    LockWatchdog(lock::watchdog::WatchdogArgs),
    /// Write the man pages.
    #[command(hide = true)]
    Manual(manual::ManualArgs),
}
