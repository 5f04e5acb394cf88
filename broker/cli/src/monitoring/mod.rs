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
    use millrace_server::metrics::{Kind, Metric};

    use super::*;

    /// Returns the metric of a series, which may be one of a histogram's.
    fn metric_of(series: &str) -> Option<Metric> {
        let of_histogram = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| series.strip_suffix(suffix));
        let fits =
            |it: &Metric| if it.kind == Kind::Histogram { of_histogram == Some(it.name) } else { series == it.name };
        millrace_server::metrics::all().into_iter().find(fits)
    }

    /// Returns the series and labels in a PromQL expression that no broker has.
    fn unknown_names(expression: &str) -> Vec<&str> {
        const OF_PROMETHEUS: [&str; 14] = [
            "sum",
            "max",
            "min",
            "count",
            "by",
            "rate",
            "increase",
            "histogram_quantile",
            "time",
            "job",
            "instance",
            "up",
            "or",
            "vector",
        ];
        let unquoted = expression.split('"').step_by(2);
        let words = unquoted.flat_map(|part| part.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
        let mut words: Vec<&str> = words.filter(|word| word.starts_with(char::is_alphabetic)).collect();
        let metrics: Vec<Metric> = words.iter().filter_map(|word| metric_of(word)).collect();
        let is_label = |word: &str| {
            let is_bound = word == "le" && expression.contains("_bucket");
            let has_it = |metric: &Metric| metric.labels.split(',').any(|label| label.trim() == word);
            is_bound || (!metrics.is_empty() && metrics.iter().all(has_it))
        };
        words.retain(|word| !OF_PROMETHEUS.contains(word) && metric_of(word).is_none() && !is_label(word));
        words
    }

    #[test]
    fn the_table_of_kafkas_metrics_names_only_metrics_and_labels_that_exist() {
        assert_eq!(
            unknown_names(r#"sum by (topic) (millrace_groups{api="x"}) + millrace_no"#),
            ["topic", "api", "millrace_no"]
        );
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/kafka_metrics.md"));
        let page = page.unwrap();
        let cells: Vec<&str> =
            page.lines().filter(|line| line.starts_with("| `")).filter_map(|row| row.split(" | ").nth(1)).collect();
        assert!(cells.len() > 50, "{cells:?}");
        for cell in cells {
            assert!(cell.starts_with('`') || cell.starts_with("None, because "), "{cell}");
        }
        let quoted = page.split('`').skip(1).step_by(2);
        for expression in quoted.filter(|text| text.contains("millrace_")) {
            assert!(unknown_names(expression).is_empty(), "{expression}: {:?}", unknown_names(expression));
        }
    }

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
