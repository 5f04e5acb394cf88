//! The command line. Each command defines its options in its own module.

use clap::{Parser, Subcommand};
use millrace_histories::exactly_once::{Copier, ExactlyOnce};
use millrace_histories::history::History;

use crate::capacity::Capacity;
use crate::clients::Clients;
use crate::compare::Compare;
use crate::crash::Crash;
use crate::failover::Failover;
use crate::growth::Growth;
use crate::membership::Membership;
use crate::neighbour::Neighbour;
use crate::openmessaging::{Check, OpenMessaging};
use crate::relay::Relay;
use crate::run::{Invocation, Single};
use crate::scenario::{Commits, Compaction, Rebalance, Scenario, Transactions};
use crate::suite::Suite;
use crate::workload::{Consume, EndToEnd, Produce, Workload};

/// The list of commands has only those that most users need.
const AFTER_HELP: &str = "\
Examples:
  millrace-bench produce --bootstrap 127.0.0.1:9092 --record-size 1KiB
  millrace-bench capacity --p99 20ms --html capacity.html
  millrace-bench compare 127.0.0.1:19092 127.0.0.1:9092 end-to-end --rate 5000

Further commands, which `millrace-bench help COMMAND` describes:
  for any cluster:             rebalance, compaction, exactly-once, neighbour
  with brokers of their own:   clients, crash, growth, history, membership
  without a cluster:           openmessaging-check, relay, cipher";

/// Load generator for any cluster that speaks the Kafka protocol.
#[derive(Debug, Parser)]
#[command(name = "millrace-bench", version, about, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The parsed command.
#[derive(Debug)]
pub(crate) enum Command {
    /// One workload against one cluster.
    Run(Box<Single>),
    /// One workload against two clusters in turn.
    Compare(Box<Compare>),
    /// A search for the highest rate within a latency.
    Capacity(Box<Capacity>),
    /// Several shapes of traffic against one cluster, or two in turn.
    Suite(Box<Suite>),
    /// Time without acknowledgements after a leader has failed.
    Failover(Box<Failover>),
    /// Time without acknowledgements after a leader has failed, measured with popular Kafka clients.
    Clients(Box<Clients>),
    /// Growth of time and memory with the size of a job.
    Growth(Box<Growth>),
    /// Consistency of the answers that clients get while faults are injected.
    History(Box<History>),
    /// Pauses and delays while brokers join, leave and die.
    Membership(Box<Membership>),
    /// Latency of a small producer beside a greedy one.
    Neighbour(Box<Neighbour>),
    /// A distance between brokers.
    Relay(Relay),
    /// The validity of workload files.
    Check(Check),
    /// The speed of AES-GCM.
    Cipher,
    /// A scenario during which brokers are killed.
    Crash(Box<Crash>),
    /// The application that `exactly-once` starts and kills.
    Copier(Copier),
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Produce as fast as the cluster accepts records, or at a rate.
    Produce(Invocation<Produce>),
    /// Read a filled topic repeatedly.
    Consume(Invocation<Consume>),
    /// Produce at a rate, and measure the time until each record is consumed.
    EndToEnd(Invocation<EndToEnd>),
    /// Find the highest rate that stays within a given p99.
    #[command(
        after_help = "Example:\n  millrace-bench capacity --p99 20ms --replication-factor 3 --html capacity.html"
    )]
    Capacity(Box<Capacity>),
    /// Run one workload against two clusters in alternating order (A B, B A, ...), and show medians, spread and ratios.
    Compare(Box<Compare>),
    /// Run the usual shapes of traffic against one cluster, or two in alternating order, and write one report.
    Suite(Box<Suite>),
    /// Run a workload file of the OpenMessaging Benchmark, and verify that each group gets each record.
    #[command(name = "openmessaging")]
    OpenMessaging(Box<Invocation<OpenMessaging>>),
    /// Commit offsets as fast as the cluster accepts them.
    Commits(Invocation<Commits>),
    /// Commit transactions as fast as the cluster accepts them.
    Transactions(Invocation<Transactions>),
    /// Start brokers, stop or kill the leader of a partition repeatedly, and measure how long no record is
    /// acknowledged.
    Failover(Box<Failover>),
    /// Load and check workload files of the OpenMessaging Benchmark, without a cluster.
    #[command(name = "openmessaging-check", hide = true)]
    Check(Check),
    /// Let a member of each of many groups die, and measure the time until its partitions have new owners.
    #[command(hide = true)]
    Rebalance(Invocation<Rebalance>),
    /// Fill a topic, let the brokers compact it, and check that exactly the last value of each key is left.
    #[command(hide = true)]
    Compaction(Invocation<Compaction>),
    /// Copy a topic in transactions while the copiers are killed, and check that each record arrives once.
    #[command(hide = true)]
    ExactlyOnce(Invocation<ExactlyOnce>),
    /// Measure the latency of a small producer alone, and beside a greedy one with and without a quota.
    #[command(hide = true)]
    Neighbour(Box<Neighbour>),
    /// Forward TCP and UDP with a delay, to put a distance between brokers on one machine.
    #[command(hide = true)]
    Relay(Relay),
    /// Measure the seconds in which one thread encrypts a GB with AES-GCM.
    #[command(hide = true)]
    Cipher,
    /// Start brokers, and kill them during `rebalance`, `compaction` or `exactly-once`.
    #[command(hide = true)]
    Crash(Box<Crash>),
    #[command(hide = true)]
    Copier(Copier),
    /// Start three brokers, stop or kill the leader, and measure how long Java, librdkafka, franz-go and others get no
    /// acknowledgement.
    #[command(hide = true)]
    Clients(Box<Clients>),
    /// Start a broker, run several jobs at two sizes each, and show how their time, memory and log lines grow.
    #[command(hide = true)]
    Growth(Box<Growth>),
    /// Record the answers that clients get while brokers, networks and disks fail, and check that they are consistent.
    #[command(hide = true)]
    History(Box<History>),
    /// Start brokers, let them join, leave and die, and measure the pauses of producers and the time to create a topic.
    #[command(hide = true)]
    Membership(Box<Membership>),
}

impl clap::FromArgMatches for Command {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        Ok(match Subcommands::from_arg_matches(matches)? {
            Subcommands::Produce(invocation) => Self::Run(Box::new(invocation.single(Workload::Produce))),
            Subcommands::Consume(invocation) => Self::Run(Box::new(invocation.single(Workload::Consume))),
            Subcommands::EndToEnd(invocation) => Self::Run(Box::new(invocation.single(Workload::EndToEnd))),
            Subcommands::OpenMessaging(invocation) => {
                Self::Run(Box::new(invocation.single(|options| Workload::OpenMessaging(Box::new(options)))))
            }
            Subcommands::Check(check) => Self::Check(check),
            Subcommands::Commits(invocation) => scenario(invocation, Scenario::Commits),
            Subcommands::Transactions(invocation) => scenario(invocation, Scenario::Transactions),
            Subcommands::Rebalance(invocation) => scenario(invocation, Scenario::Rebalance),
            Subcommands::Compaction(invocation) => scenario(invocation, Scenario::Compaction),
            Subcommands::ExactlyOnce(invocation) => scenario(invocation, Scenario::ExactlyOnce),
            Subcommands::Neighbour(neighbour) => Self::Neighbour(neighbour),
            Subcommands::Relay(relay) => Self::Relay(relay),
            Subcommands::Cipher => Self::Cipher,
            Subcommands::Crash(crash) => Self::Crash(crash),
            Subcommands::Copier(copier) => Self::Copier(copier),
            Subcommands::Compare(compare) => Self::Compare(compare),
            Subcommands::Capacity(capacity) => Self::Capacity(capacity),
            Subcommands::Suite(suite) => Self::Suite(suite),
            Subcommands::Failover(failover) => Self::Failover(failover),
            Subcommands::Clients(clients) => Self::Clients(clients),
            Subcommands::Growth(growth) => Self::Growth(growth),
            Subcommands::History(history) => Self::History(history),
            Subcommands::Membership(membership) => Self::Membership(membership),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn scenario<W: clap::Args>(invocation: Invocation<W>, wrap: fn(W) -> Scenario) -> Command {
    Command::Run(Box::new(invocation.single(|options| Workload::Scenario(wrap(options)))))
}

impl Subcommand for Command {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        Subcommands::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Subcommands::augment_subcommands_for_update(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Subcommands::has_subcommand(name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::{Acks, Client};

    fn parse(line: &str) -> Result<Command, String> {
        let words = std::iter::once("millrace-bench").chain(line.split_whitespace());
        Cli::try_parse_from(words).map(|cli| cli.command).map_err(|error| error.to_string())
    }

    fn single(line: &str) -> Single {
        match parse(line) {
            Ok(Command::Run(single)) => *single,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn clap_accepts_the_definition_of_the_command_line() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn the_help_names_every_command() {
        let command = <Cli as clap::CommandFactory>::command();
        let hidden = command.get_subcommands().filter(|one| one.is_hide_set()).map(clap::Command::get_name);
        let unnamed: Vec<&str> = hidden.filter(|name| !AFTER_HELP.contains(name)).collect();
        assert_eq!(unnamed, ["copier"]);
    }

    #[test]
    fn sizes_take_units() {
        let run = single("consume --record-size 1KiB --batch-size 1MB --fill-mib 2GiB --fetch-bytes 4mib");
        let Workload::Consume(Consume { load, fill_mib, fetch_bytes, .. }) = run.workload else {
            panic!("no consumer")
        };
        assert_eq!((load.record_size, load.batch_size, fill_mib, fetch_bytes), (1024, 1_000_000, 2048, 4 << 20));
    }

    #[test]
    fn the_usual_clients_are_measured_at_two_rates() {
        for (line, rates) in [("clients", vec![200, 1_000]), ("clients --rate 50", vec![50])] {
            assert!(matches!(parse(line), Ok(Command::Clients(clients)) if clients.rate == rates), "{line}");
        }
    }

    #[test]
    fn a_run_has_usable_defaults() {
        let run = single("produce");
        let load = run.workload.load().unwrap();
        assert_eq!((load.client, load.acks, load.topic.partitions), (Client::Raw, Acks::All, 4));
        assert_eq!(load.duration, Duration::from_secs(10));
        assert_eq!(run.target().label, run.target().bootstrap);
        assert!(run.workload.validate().is_ok());
    }

    #[test]
    fn topic_settings_and_times_are_parsed() {
        let run = single("end-to-end --rate 20k --topic-config flush.messages=1 --duration 2.5s --warm-up 0 --pid 1,2");
        let load = run.workload.load().unwrap();
        assert_eq!(load.topic.topic_config, [("flush.messages".to_owned(), "1".to_owned())]);
        assert_eq!((load.duration, load.warm_up), (Duration::from_millis(2500), Duration::ZERO));
        assert_eq!(run.target().pids, [1, 2]);
        assert_eq!(run.workload.rate(), Some(20_000.0));
    }

    #[test]
    fn a_comparison_nests_its_workload() {
        let Ok(Command::Compare(compare)) = parse("compare a:1 b:2 --reps 5 consume --fill-mib 64 --verify") else {
            panic!("no comparison")
        };
        assert_eq!((compare.a.as_str(), compare.b.as_str(), compare.rounds.reps), ("a:1", "b:2", 5));
        assert!(matches!(&compare.workload, Workload::Consume(it) if it.verify && it.fill_mib == 64));
    }

    #[test]
    fn a_scenario_runs_alone_in_a_comparison_and_with_crashes() {
        assert!(single("rebalance").workload.validate().is_ok());
        let Ok(Command::Compare(compare)) = parse("compare a:1 b:2 transactions --force-v1") else { panic!("refused") };
        assert!(serde_json::to_value(&compare.workload).unwrap()["transactions"]["force_v1"] == true);
        assert!(matches!(parse("crash --set a=1 exactly-once --duration 600"), Ok(Command::Crash(_))));
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "produce --rate 0",
            "produce --duration 0",
            "end-to-end --acks 0",
            "produce --idempotence --acks 1",
            "produce --idempotence --in-flight 6",
            "end-to-end --record-size 15",
            "transactions --duration 0",
            "rebalance --members 21",
            "compaction --gigabytes 0.5",
        ] {
            assert!(single(line).workload.validate().is_err(), "{line}");
        }
        for line in [
            "produce --partitions 0",
            "produce --topic-config x",
            "compare a b",
            "produce --in-flight 0",
            "produce --rate nan",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
