//! Passes the parsed arguments to their command.

use std::process::ExitCode;

use super::app::Apps;
use super::line::Chosen;
use super::{
    Cli, CliResult, Command, acl, broker, check, cluster, complain, completion, config, consume, dev, docs, explain,
    group, manual, monitoring, partition, produce, program, quota, restore, secure, serve, topic, transaction, user,
    watchdog,
};

/// The parts of the program that this crate does not have.
#[derive(Clone, Copy)]
pub struct Wiring {
    /// The applications, as for [`crate::parse`].
    pub apps: Apps,
    /// Runs a broker until it ends.
    pub broker: serve::RunBroker,
    /// Starts temporary brokers.
    pub dev: dev::StartCluster,
    /// Returns the table of the HTTP routes.
    pub routes: fn() -> String,
    /// Returns their OpenAPI document.
    pub openapi: fn() -> String,
}

/// Runs the command and returns the exit code.
#[must_use]
pub fn run(cli: Cli, wiring: Wiring) -> ExitCode {
    let result = match cli.command {
        None => serve::run(&cli.serve, wiring.broker),
        Some(Chosen::OfLog(command)) => run_own(*command, wiring),
        Some(Chosen::OfApp(invocation)) => invocation.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = millrace_server::error::chain(&*error);
            if !text.is_empty() {
                complain(&text);
            }
            let code = error.downcast_ref::<crate::error::CliError>().map_or(1, |error| error.code);
            millrace_server::signals::end_by(code);
            ExitCode::from(code)
        }
    }
}

fn run_own(command: Command, wiring: Wiring) -> CliResult {
    let apps = wiring.apps;
    match command {
        Command::Serve(args) => serve::run(&args, wiring.broker),
        Command::Dev(args) => dev::run(&args, wiring.dev),
        Command::Topic(args) => topic::run(&args, apps),
        Command::Broker(args) => broker::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Explain(args) => explain::run(&args),
        Command::Partition(args) => partition::run(&args),
        Command::Group(args) => group::run(&args),
        Command::Transaction(args) => transaction::run(&args),
        Command::Produce(args) => produce::run(&args, apps),
        Command::Consume(args) => consume::run(&args, apps),
        Command::LockWatchdog(args) => watchdog::run(&args),
        Command::Secure(args) => secure::run(&args),
        Command::User(args) => user::run(&args),
        Command::Acl(args) => acl::run(&args),
        Command::Quota(args) => quota::run(&args),
        Command::Check(args) => check::run(&args),
        Command::Repair(args) => check::repair::run(&args),
        Command::Restore(args) => restore::run(&args.command),
        Command::Config(args) => config::run(&args),
        Command::Monitoring(args) => monitoring::run(&args),
        Command::Completion(args) => completion::run(&args, program(apps)),
        Command::Docs(args) => docs::run(&args, program(apps), wiring.routes, wiring.openapi),
        Command::Manual(args) => manual::run(&args, program(apps)).map_err(Into::into),
    }
}
