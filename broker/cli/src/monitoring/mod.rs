//! `millrace monitoring`: alert rules for Prometheus, and boards for Grafana.

pub(crate) mod alerts;
mod boards;

use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::CliResult;

/// Arguments of `millrace monitoring`.
#[derive(Debug, Args)]
pub struct MonitoringArgs {
    #[command(subcommand)]
    command: MonitoringCommand,
}

#[derive(Debug, Subcommand)]
enum MonitoringCommand {
    /// Print the alerts as a rule file of Prometheus.
    #[command(after_help = "Example:\n  millrace monitoring rules > /etc/prometheus/millrace.yml")]
    Rules,
    /// Print the Grafana dashboards for the cluster, its topics and its groups, one JSON document per line.
    #[command(after_help = "Example:\n  millrace monitoring dashboards /var/lib/grafana/dashboards")]
    Dashboards {
        /// Write a file for each dashboard into this directory instead.
        directory: Option<PathBuf>,
    },
}

/// Runs the command.
///
/// # Errors
/// The output or a file cannot be written.
pub(crate) fn run(args: &MonitoringArgs) -> CliResult {
    let mut out = std::io::stdout().lock();
    let MonitoringCommand::Dashboards { directory } = &args.command else {
        return Ok(out.write_all(alerts::rules()?.as_bytes())?);
    };
    for (name, board) in boards::all()? {
        let Some(directory) = directory else {
            writeln!(out, "{board}")?;
            continue;
        };
        let file = directory.join(format!("{name}.json"));
        let written = std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&file, format!("{board:#}\n")));
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        writeln!(out, "wrote {}", file.display())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_and_boards_name_only_metrics_that_exist() {
        let boards = boards::all().unwrap().into_iter().map(|(_, board)| board.to_string());
        let text = alerts::rules().unwrap() + &boards.collect::<String>();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let named: Vec<&str> = words.filter(|word| word.starts_with("millrace_")).collect();
        let known = millrace_server::metrics::all();
        assert!(named.len() > 50, "{named:?}");
        for name in named {
            let name = name.trim_end_matches("_bucket").trim_end_matches("_count");
            assert!(known.iter().any(|metric| metric.name == name), "{name}");
        }
    }
}
