//! The options of `suite`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use millrace_driver::parse::{key_value, report_file, seconds};

use super::plot;
use super::shapes::SHAPES;
use crate::compare::Rounds;
use crate::output::Output;

/// Several shapes of traffic against one or two clusters.
#[derive(Debug, Args)]
pub(crate) struct Suite {
    /// Bootstrap addresses of the first cluster, separated by commas. Ratios are relative to it.
    pub(super) a: String,
    /// Bootstrap addresses of the second cluster.
    pub(super) b: Option<String>,
    #[command(flatten)]
    pub(super) rounds: Rounds,
    /// Shapes to run, separated by commas. By default, all.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(SHAPES.map(|shape| shape.name)))]
    pub(super) shape: Vec<String>,
    /// Measured seconds of each run.
    #[arg(long, default_value = "5", value_parser = seconds)]
    pub(super) duration: Duration,
    /// Seconds of load before each measurement.
    #[arg(long, default_value = "2", value_parser = seconds)]
    pub(super) warm_up: Duration,
    /// Save a plot of the report, as in `overview=plot.svg`; may be repeated.
    #[arg(long, value_name = "PLOT=FILE", value_parser = plot_and_file)]
    pub(super) svg: Vec<(String, PathBuf)>,
    #[command(flatten)]
    pub(super) output: Output,
}

fn plot_and_file(text: &str) -> Result<(String, PathBuf), String> {
    let known = |(name, file): &(String, String)| plot::names().any(|known| known == name) && !file.is_empty();
    let usage = || format!("expected PLOT=FILE, with one of {}", plot::names().collect::<Vec<_>>().join(", "));
    let (name, file) = key_value(text).ok().filter(known).ok_or_else(usage)?;
    Ok((name, report_file(&file)?))
}
