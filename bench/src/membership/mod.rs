//! Measures what clients notice while brokers join, leave and die. The tool starts the brokers, and drives them by the
//! command line of `millrace`, as an operator would.

mod decisions;
mod resize;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use millrace_driver::error::BenchError;
use millrace_driver::fleet::Fleet;
use millrace_driver::parse::report_file;
use millrace_histories::churn;
use serde::Serialize;

use crate::report;

/// A scenario to measure. Each one starts its own cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Story {
    /// One broker grows to three, then five, and shrinks back to one, under load.
    Resize,
    /// Three new brokers replace the three of a cluster, under load.
    Replace,
    /// Three brokers of `--previous` are upgraded, set back and upgraded again, under load. Then a fourth joins.
    Upgrade,
    /// Copiers write transactions, also to a compacted topic, while brokers are killed, wiped, added and removed.
    Churn,
    /// One of three brokers is killed, and a topic is created through a survivor.
    Kill,
    /// A topic is created, and five brokers are asked for it until all know it.
    Spread,
}

/// The options of `membership`.
#[derive(Debug, Args, Serialize)]
pub(crate) struct Membership {
    /// The broker's program.
    #[arg(long, value_name = "FILE", default_value = "target/release/millrace")]
    millrace: PathBuf,
    /// The program of the previous release, for the story `upgrade`.
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    /// The stories to run, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "resize,replace,kill,spread")]
    story: Vec<Story>,
    /// The first port on 127.0.0.1. Each of six brokers uses three.
    #[arg(long, default_value_t = 19_400, value_parser = clap::value_parser!(u16).range(1_024..65_000))]
    port: u16,
    /// The partitions under load. Each has a producer of its own.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(1..=64))]
    partitions: i32,
    /// The records per second of each producer.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    rate: u64,
    /// The seconds of load in `churn`.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    seconds: u32,
    /// The kills of each broker in `kill`; `spread` creates twenty times as many topics.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    trials: u32,
    /// The folder for the brokers' data and logs. By default, the system's temporary folder.
    #[arg(long, value_name = "DIRECTORY")]
    folder: Option<PathBuf>,
    /// Write the result as JSON; `-` for standard output instead of the summary.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    json: Option<PathBuf>,
}

/// One measured time.
#[derive(Debug, Serialize)]
struct Figure {
    story: Story,
    what: String,
    milliseconds: f64,
}

/// Runs the selected scenarios and writes the measured times.
///
/// # Errors
/// A step fails, or a record is refused, lost or read twice.
pub(crate) fn run(options: &Membership) -> Result<(), BenchError> {
    let mut figures = Vec::new();
    for &story in &options.story {
        let mut fleet = Fleet::new(&options.millrace, options.folder.as_deref(), options.port)?;
        let times = match story {
            Story::Resize => resize::grow_and_shrink(options, &mut fleet),
            Story::Replace => resize::replace_all(options, &mut fleet),
            Story::Upgrade => resize::upgrade(options, &mut fleet),
            Story::Churn => {
                let Membership { partitions, rate, seconds, .. } = *options;
                churn::run(&mut fleet, partitions, rate, seconds, options.json.is_none()).map(|()| Vec::new())
            }
            Story::Kill => decisions::after_kills(options, &mut fleet),
            Story::Spread => decisions::spread(options, &mut fleet),
        };
        let times = times.inspect_err(|_| fleet.print_logs())?;
        figures.extend(times.into_iter().map(|(what, time)| Figure {
            story,
            what,
            milliseconds: time.as_secs_f64() * 1e3,
        }));
    }
    report::show(&figures, options.json.as_deref(), || {
        for Figure { story, what, milliseconds } in &figures {
            println!("{:<8} {milliseconds:>8.1} ms  {what}", format!("{story:?}").to_lowercase());
        }
    })
}
