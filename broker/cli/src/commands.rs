//! The list of the commands.

use clap::{CommandFactory, Subcommand};

use crate::app::{AppCommand, Apps, Place, Task};
use crate::serve::ServeArgs;
use crate::{
    acl, broker, check, cluster, completion, config, consume, dev, docs, explain, group, manual, monitoring, partition,
    produce, quota, restore, secure, topic, transaction, user, watchdog,
};

/// The first of the log's commands in each part of the help.
const FIRST_OF_TASK: [(&str, Task); 6] = [
    ("serve", Task::Run),
    ("topic", Task::Topics),
    ("cluster", Task::Operate),
    ("secure", Task::Security),
    ("restore", Task::Recover),
    ("completion", Task::Shell),
];

/// A partitioned, durable log that speaks the Kafka protocol.
#[derive(Debug, clap::Parser)]
#[command(name = "millrace", version, args_conflicts_with_subcommands = true, max_term_width = 120)]
#[command(override_usage = "millrace [COMMAND] [OPTIONS]", mut_args(|flag| flag.hide(true)))]
struct Program {
    /// Flags of `serve`, for a call without a command. Only the help of `serve` lists them.
    #[command(flatten)]
    serve: ServeArgs,
}

/// The commands of the log, in the order of the help.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run a broker.
    Serve(ServeArgs),
    /// Run temporary brokers for tests, with faults on request.
    Dev(dev::DevArgs),
    /// Check a configuration file and print the resulting values.
    Config(config::ConfigArgs),
    /// Create, list, describe, alter and delete topics.
    Topic(topic::TopicArgs),
    /// Send the lines of standard input as records.
    Produce(produce::ProduceArgs),
    /// Print the records of a topic.
    Consume(consume::ConsumeArgs),
    /// List, describe and delete consumer groups, and reset their offsets.
    Group(group::GroupArgs),
    /// List and describe the incomplete transactions.
    Transaction(transaction::TransactionArgs),
    /// Show the brokers, and drain, decommission, replace or rebalance them.
    Cluster(cluster::ClusterArgs),
    /// List the brokers of a cluster and whether each is reachable.
    Broker(broker::BrokerArgs),
    /// Tell why the partitions of a topic are unavailable, under-replicated or slow.
    Explain(explain::ExplainArgs),
    /// Print alert rules for Prometheus, and dashboards for Grafana.
    Monitoring(monitoring::MonitoringArgs),
    /// Create the certificates, the cluster key and the first administrator of a cluster.
    Secure(secure::SecureArgs),
    /// Add, list and delete users, and change their passwords.
    User(user::UserArgs),
    /// Add, list and delete the rules that say who may do what.
    Acl(acl::AclArgs),
    /// Set, list and delete the limits of users, client ids and addresses.
    Quota(quota::QuotaArgs),
    /// Declare a data directory as restored, or get back set-aside records.
    Restore(restore::RestoreArgs),
    /// Check a data directory and report what the next start would recover. Changes nothing.
    Check(check::CheckArgs),
    /// Repair what `check` finds in a data directory. Says first what would be lost.
    Repair(check::repair::RepairArgs),
    /// Compare the replicas of a partition, or recover a partition that has permanently lost its majority.
    Partition(partition::PartitionArgs),
    /// Print a completion script for a shell.
    Completion(completion::CompletionArgs),
    /// Print the tables that the documents are generated from.
    #[command(hide = true)]
    Docs(docs::DocsArgs),
    /// Run the command of `millrace lock`, and end it before its lease.
    #[command(hide = true)]
    LockWatchdog(watchdog::WatchdogArgs),
    /// Write the man pages.
    #[command(hide = true)]
    Manual(manual::ManualArgs),
}

/// Returns the definition of the whole command line.
#[must_use]
pub fn program(apps: Apps) -> clap::Command {
    with_commands(listed(&of_apps(apps)).into_iter().map(|(_, command)| command))
}

pub(crate) fn of_apps(apps: Apps) -> Vec<AppCommand> {
    apps.iter().flat_map(|app| app.commands()).collect()
}

pub(crate) fn with_commands(commands: impl Iterator<Item = clap::Command>) -> clap::Command {
    let ordered = commands.enumerate().map(|(at, command)| command.display_order(at));
    Program::command().subcommands(ordered)
}

/// Returns the log's commands and the `added` ones, in the order of the help.
pub(crate) fn listed(added: &[AppCommand]) -> Vec<(Task, clap::Command)> {
    let mut all = Vec::new();
    let mut task = Task::Run;
    for command in Command::augment_subcommands(clap::Command::default()).get_subcommands_mut() {
        if let Some((_, next)) = FIRST_OF_TASK.iter().find(|(first, _)| *first == command.get_name()) {
            task = *next;
        }
        all.push((task, std::mem::take(command)));
    }
    for AppCommand { place, definition, .. } in added {
        match *place {
            Place::Top(task) => {
                all.retain(|(_, command)| command.get_name() != definition.get_name());
                all.push((task, definition.clone()));
            }
            Place::Below(name) => {
                if let Some((_, parent)) = all.iter_mut().find(|(_, command)| command.get_name() == name) {
                    *parent = std::mem::take(parent).subcommand(definition.clone());
                }
            }
        }
    }
    all.sort_by_key(|(task, _)| *task);
    all
}
