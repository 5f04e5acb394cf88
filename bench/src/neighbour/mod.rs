//! Measures whether a quota protects a small producer from a greedy one on the same broker.
//!
//! Each round has three phases: the small producer alone, beside a greedy client with a quota, and beside one without.
//! The order changes from round to round, so that no phase always inherits the dirty pages of the same predecessor.

mod phase;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millrace_driver::error::BenchError;
use millrace_driver::parse::{bytes, key_value, report_file, seconds, whole_rate};
use millrace_driver::raw;
use millrace_driver::security::{self, Settings};
use millrace_driver::stats::{LatencySummary, Spread};
use serde::Serialize;

use crate::{report, settings};

/// The options of `neighbour`.
#[derive(Debug, Args)]
pub(crate) struct Neighbour {
    /// Addresses of brokers, separated by commas.
    #[arg(long, short, default_value = "127.0.0.1:9092")]
    bootstrap: String,
    /// A properties file with the settings of TLS and the login.
    #[arg(long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// The same for the greedy client alone, so that it can be another user.
    #[arg(long, value_name = "FILE")]
    greedy_config: Option<PathBuf>,
    /// The number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Measured seconds of each phase.
    #[arg(long, default_value = "5", value_parser = seconds)]
    duration: Duration,
    /// Seconds of load before a phase with a quota is measured. The default outlasts the broker's quota window, in which
    /// the greedy client first bursts and then nearly stops.
    #[arg(long, default_value = "13", value_parser = seconds)]
    settle: Duration,
    /// Requests per second of the small producer. Each has one record of 100 bytes.
    #[arg(long, default_value_t = 200, value_parser = whole_rate(100_000))]
    rate: u64,
    /// Connections of the greedy client.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    connections: u32,
    /// Bytes of each batch of the greedy client.
    #[arg(long, default_value_t = 65_536, value_parser = bytes(1..=1_000_000))]
    batch_size: u32,
    /// The greedy client's producer_byte_rate, in bytes per second.
    #[arg(long, default_value_t = 10_000_000, value_parser = bytes(1_000..=u32::MAX))]
    quota: u32,
    /// Setting of the created topics, as in `flush.messages=1`; may be repeated.
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = key_value)]
    topic_config: Vec<(String, String)>,
    /// Write the result as JSON; `-` for standard output instead of the summary.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    json: Option<PathBuf>,
}

/// The load beside the small producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Beside {
    Nobody,
    GreedyWithQuota,
    Greedy,
}

const PHASES: [(Beside, &str); 3] =
    [(Beside::Nobody, "alone"), (Beside::GreedyWithQuota, "greedy with quota"), (Beside::Greedy, "greedy without")];

/// The result of one phase.
#[derive(Debug, Serialize)]
struct Figure {
    round: u16,
    beside: Beside,
    /// The times from the moment at which a request of the small producer was due until its acknowledgement.
    latency: LatencySummary,
    greedy_megabytes_per_second: f64,
    /// The settings that were in effect before the phase set its quota.
    settings: raw::settings::Settings,
}

/// Runs all rounds, and writes the latencies.
pub(crate) fn run(options: &Neighbour) -> Result<(), BenchError> {
    if options.duration.is_zero() {
        return Err(BenchError::Options("--duration must be above 0".to_owned()));
    }
    options.client_config.iter().try_for_each(|file| security::configure(file, &options.bootstrap))?;
    let own = options.greedy_config.as_ref().map(|file| Settings::read(file, &options.bootstrap)).transpose()?;
    let greedy = own.map_or_else(security::settings, Arc::new);
    let mut figures = Vec::new();
    for round in 0..options.rounds {
        for (beside, _) in PHASES.into_iter().cycle().skip(round.into()).take(PHASES.len()) {
            figures.push(phase::run(options, &greedy, round, beside)?);
        }
    }
    report::show(&figures, options.json.as_deref(), || {
        println!("{:<18} {:>24} {:>24} {:>24}", "median (min-max)", "p50 ms", "p99 ms", "greedy MB/s");
        for (beside, name) in PHASES {
            let column = |of: fn(&Figure) -> f64| {
                let values: Vec<f64> = figures.iter().filter(|figure| figure.beside == beside).map(of).collect();
                Spread::of(&values)
                    .map(|it| format!("{:.2} ({:.2}-{:.2})", it.median, it.min, it.max))
                    .unwrap_or_default()
            };
            let p50 = column(|it| it.latency.p50_us as f64 / 1e3);
            let p99 = column(|it| it.latency.p99_us as f64 / 1e3);
            println!("{name:<18} {p50:>24} {p99:>24} {:>24}", column(|it| it.greedy_megabytes_per_second));
        }
        if let Some(figure) = figures.last() {
            println!("settings: {}", settings::summary(&figure.settings));
        }
    })
}
