//! `millrace config`: checks whether a broker would start with a configuration, and prints the resulting values.

use clap::{Args, Parser, Subcommand};
use millrace_server::config::{self, Flags, InForce, Report};
use millrace_server::error::chain;
use millrace_server::life::preflight;
use serde_json::json;

use super::CliResult;
use super::connect::{print, table};
use super::error::CliError;

/// Arguments of `millrace config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check whether a broker would start with a file and the environment of this command.
    #[command(after_help = "Exit code 0: a broker would start. 1: it would not; every reason is printed.")]
    Check {
        /// TOML, or the server.properties of a Kafka broker. Without a file, only the environment is checked.
        #[arg(value_name = "FILE", env = "MILLRACE_CONFIG")]
        file: Option<String>,
        /// Print every key with its value and the source of the value.
        #[arg(long)]
        values: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// The flags of `millrace serve` with which the broker would start, after `--`.
        #[arg(last = true, value_name = "FLAG")]
        flags: Vec<String>,
    },
}

#[derive(Parser)]
#[command(name = "millrace config check --", no_binary_name = true)]
struct Serve {
    #[command(flatten)]
    args: super::serve::ServeArgs,
}

/// Runs the command.
///
/// # Errors
/// A broker would not start.
pub(super) fn run(args: &ConfigArgs) -> CliResult {
    let ConfigCommand::Check { file, values, json, flags } = &args.command;
    let file = file.as_deref().filter(|file| !file.is_empty()).map(config::expand).transpose()?;
    let of_serve = Serve::parse_from(flags).args.flags()?;
    let flags = Flags { config: file.clone().map(Into::into).or(of_serve.config), ..of_serve };
    let file = flags.config.as_ref().map(|path| path.display().to_string());
    let mut report = Report::new(&flags, config::variables());
    check_start(&mut report);
    let faults: Vec<String> = report.faults.iter().map(|fault| chain(fault)).collect();
    let name = file.as_deref().unwrap_or("the environment");
    print(*json, &document(&report, &faults, *values), || text(name, &report, &faults, *values))?;
    match faults.len() {
        0 => Ok(()),
        1 => Err(Box::new(CliError::new(format!("{name}: a broker would not start, for the reason above")))),
        count => {
            Err(Box::new(CliError::new(format!("{name}: a broker would not start, for the {count} reasons above"))))
        }
    }
}

/// Adds the faults that a broker finds only when it opens its ports and files.
fn check_start(report: &mut Report) {
    let Some(config) = &report.config else { return };
    report.faults.extend(preflight::faults(config));
    if !report.faults.is_empty() {
        report.config = None;
        report.in_force.clear();
    }
}

fn document(report: &Report, faults: &[String], values: bool) -> serde_json::Value {
    let mut document = json!({"starts": report.config.is_some(), "faults": faults, "without_effect": report.notices});
    if values {
        let row = |row: &InForce| json!({"key": row.key, "value": row.value, "source": source(row)});
        document["values"] = report.in_force.iter().map(row).collect();
    }
    document
}

fn text(name: &str, report: &Report, faults: &[String], values: bool) -> Vec<String> {
    let mut lines: Vec<String> = faults.iter().flat_map(|fault| fault.lines()).map(str::to_owned).collect();
    if !report.notices.is_empty() {
        lines.push("without effect:".to_owned());
        lines.extend(report.notices.iter().map(|notice| format!("  {notice}")));
    }
    if report.config.is_some() {
        lines.push(format!("{name}: a broker would start"));
    }
    if values && report.config.is_some() {
        let mut rows = vec![vec!["KEY".to_owned(), "VALUE".to_owned(), "SOURCE".to_owned()]];
        rows.extend(report.in_force.iter().map(|row| {
            vec![row.key.clone(), row.value.clone().unwrap_or_else(|| "-".to_owned()), source(row).to_owned()]
        }));
        lines.extend(table(&rows));
    }
    lines
}

fn source(row: &InForce) -> &str {
    row.location.as_deref().unwrap_or("default")
}
