//! `millrace-bench`, a load generator and benchmark for clusters that speak the Kafka protocol.

mod capacity;
mod cipher;
mod cli;
mod clients;
mod compare;
mod crash;
mod disk;
mod failover;
mod growth;
mod load;
mod membership;
mod neighbour;
mod openmessaging;
mod output;
mod progress;
mod raw;
mod relay;
mod report;
mod run;
mod scenario;
mod settings;
mod suite;
#[cfg(test)]
mod testing;
mod workload;

use std::process::ExitCode;

use clap::Parser;
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::tally::Outcome;
use millrace_histories::{exactly_once, history};

use cli::{Cli, Command};
use report::Report;

fn main() -> ExitCode {
    let cli = Cli::parse();
    match run(&cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("millrace-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a command that has a report of its own, and warns if the generator was the limit.
fn watched(command: impl FnOnce() -> Result<(), BenchError>) -> Result<(), BenchError> {
    let generator = Generator::watch(0..u64::MAX);
    let mut outcome = Outcome::default();
    let result = command();
    generator.judge(&mut outcome);
    for warning in outcome.warnings {
        eprintln!("warning: {warning}");
    }
    result
}

fn run(cli: &Cli) -> Result<(), BenchError> {
    let (runs, comparison, output) = match &cli.command {
        Command::Run(single) => {
            single.workload.validate()?;
            (vec![run::run(&single.target(), &single.workload, single.output.quiet)?], None, &single.output)
        }
        Command::Failover(options) => return watched(|| failover::run(options)),
        Command::Clients(options) => return watched(|| clients::run(options)),
        Command::Growth(options) => return watched(|| growth::run(options)),
        Command::History(options) => return history::run(options),
        Command::Membership(options) => return watched(|| membership::run(options)),
        Command::Neighbour(options) => return watched(|| neighbour::run(options)),
        Command::Capacity(options) => return capacity::run(options),
        Command::Suite(options) => return suite::run(options),
        Command::Relay(options) => return relay::run(options),
        Command::Check(options) => return openmessaging::check(options),
        Command::Cipher => return cipher::run(),
        Command::Copier(options) => return exactly_once::run_copier(options),
        Command::Crash(options) => (vec![crash::run(options)?], None, &options.output),
        Command::Compare(compare) => {
            compare.workload.validate()?;
            let runs = compare::run(compare)?;
            let comparison = runs.iter().all(|run| run.errors.is_empty()).then(|| compare::summarize(&runs, compare));
            (runs, comparison, &compare.output)
        }
    };
    let report = Report::new(runs, comparison, output.commit.clone());
    report::publish(&report, output)?;
    match report.runs.iter().filter(|run| !run.errors.is_empty()).count() {
        0 => Ok(()),
        faulty => Err(BenchError::Faults(faulty)),
    }
}
