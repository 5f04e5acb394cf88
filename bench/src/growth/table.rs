//! Reports each job's measurements at the small and the large size, as a table or as JSON.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::time::Duration;

use millrace_driver::error::BenchError;
use millrace_driver::machine::{Machine, commit};
use millrace_driver::stats::ratio;
use serde::Serialize;

use super::Growth;
use super::options::Job;
use crate::report;

/// The unit of a measured value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Unit {
    Milliseconds,
    Kibibytes,
    Mebibytes,
    Percent,
    Number,
}

/// One measured value, with its name and unit.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Figure {
    /// Name of the figure.
    pub(super) what: &'static str,
    value: f64,
    unit: Unit,
    /// Whether the measurement timed out, so that the value is the time limit and only a lower bound.
    is_more: bool,
}

impl Figure {
    const fn new(what: &'static str, value: f64, unit: Unit) -> Self {
        Self { what, value, unit, is_more: false }
    }

    /// Creates a figure for a duration.
    pub(super) fn time(what: &'static str, time: Duration) -> Self {
        Self::new(what, time.as_secs_f64() * 1e3, Unit::Milliseconds)
    }

    /// Creates a figure for a duration, or for the time limit if the measurement timed out.
    pub(super) fn within(what: &'static str, time: Result<Duration, BenchError>) -> Result<Self, BenchError> {
        match time {
            Ok(time) => Ok(Self::time(what, time)),
            Err(BenchError::Timeout { seconds, .. }) => {
                Ok(Self { is_more: true, ..Self::time(what, Duration::from_secs(seconds)) })
            }
            Err(error) => Err(error),
        }
    }

    /// Creates a figure for an amount of memory in MiB.
    pub(super) const fn mebibytes(what: &'static str, value: f64) -> Self {
        Self::new(what, value, Unit::Mebibytes)
    }

    /// Creates a figure for an amount of memory in KiB.
    pub(super) const fn kibibytes(what: &'static str, value: f64) -> Self {
        Self::new(what, value, Unit::Kibibytes)
    }

    /// Creates a figure for a share.
    pub(super) const fn percent(what: &'static str, value: f64) -> Self {
        Self::new(what, value, Unit::Percent)
    }

    /// Creates a figure for a count.
    pub(super) fn number(what: &'static str, value: usize) -> Self {
        Self::new(what, value as f64, Unit::Number)
    }

    /// Formats the value with its unit.
    pub(super) fn shown(&self) -> String {
        let more = if self.is_more { "more than " } else { "" };
        match self.unit {
            Unit::Milliseconds if self.value < 10.0 => format!("{more}{:.1} ms", self.value),
            Unit::Milliseconds if self.value < 10_000.0 => format!("{more}{:.0} ms", self.value),
            Unit::Milliseconds => format!("{more}{:.1} s", self.value / 1e3),
            Unit::Kibibytes => format!("{more}{:.1} KiB", self.value),
            Unit::Percent => format!("{more}{:.1} %", self.value),
            Unit::Mebibytes => format!("{more}{:.0} MiB", self.value),
            Unit::Number => format!("{more}{:.0}", self.value),
        }
    }
}

/// A table row: one measurement at the smaller and the larger job size, or the reason why it is missing.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    job: Job,
    sizes: (u32, u32),
    figures: Result<(Figure, Figure), String>,
    ratio: Option<f64>,
}

impl Row {
    /// Returns one row for each measurement of `job`. `figures` holds the results at the smaller and the larger size.
    /// If either run has failed, returns a single row with the reason.
    pub(super) fn of(job: Job, sizes: (u32, u32), figures: [Result<Vec<Figure>, BenchError>; 2]) -> Vec<Self> {
        match figures {
            [Ok(small), Ok(large)] => {
                let pairs = small.into_iter().zip(large);
                let row = |(small, large): (Figure, Figure)| {
                    let ratio = ratio(large.value, small.value);
                    Self { job, sizes, figures: Ok((small, large)), ratio }
                };
                pairs.map(row).collect()
            }
            [small, large] => {
                let reason = |size, figures: Result<_, BenchError>| Some(format!("at {size}: {}", figures.err()?));
                let reasons = [reason(sizes.0, small), reason(sizes.1, large)];
                let reasons: Vec<String> = reasons.into_iter().flatten().collect();
                vec![Self { job, sizes, figures: Err(reasons.join("; ")), ratio: None }]
            }
        }
    }
}

impl Display for Row {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let (small, large) = self.sizes;
        let job = match self.job {
            Job::Metadata => "partitions in metadata requests of many clients",
            Job::Replicas => "partitions of three replicas",
            Job::Retention => "segments that retention removes",
            Job::Descriptors => "partitions written with 1,024 descriptors",
            Job::Restart => "segments at a restart",
            Job::Consume => "partitions of `millrace consume --exit-at-end`",
            Job::Describe => "topics of `millrace topic describe`",
            Job::Produce => "lines of `millrace produce --json`",
            Job::Warnings => "repetitions of the cause of a warning",
            Job::Frames => "connections with half a request",
        };
        write!(out, "| {} and {} {job} | ", grouped(small), grouped(large))?;
        match &self.figures {
            Ok((at, beyond)) => {
                let more = if beyond.is_more { "more than " } else { "" };
                let ratio = self.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{more}{ratio:.1}"));
                write!(out, "{} | {} | {} | {ratio} |", at.what, at.shown(), beyond.shown())
            }
            Err(reason) => write!(out, "failed: {reason} | | | |"),
        }
    }
}

/// Formats a number with a comma between groups of three digits.
fn grouped(number: u32) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The results of all jobs.
#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    options: &'a Growth,
    machine: Machine,
    commit: Option<String>,
    rows: Vec<Row>,
}

impl<'a> Report<'a> {
    /// Creates the report of a run.
    pub(super) fn new(options: &'a Growth, rows: Vec<Row>) -> Self {
        Self {
            options,
            machine: Machine::read(),
            commit: options.commit.clone().or_else(|| commit(&options.millrace)),
            rows,
        }
    }

    /// Writes the report as JSON if `json` gives a path, and prints the table. If the path is `-`, prints only the
    /// JSON. Afterwards, returns an error if any job has failed.
    pub(super) fn publish(&self, json: Option<&Path>) -> Result<(), BenchError> {
        report::show(self, json, || {
            println!("| job | measured | small | large | ratio |\n|---|---|---|---|---|");
            self.rows.iter().for_each(|row| println!("{row}"));
        })?;
        match self.rows.iter().filter(|row| row.figures.is_err()).count() {
            0 => Ok(()),
            faulty => Err(BenchError::Faults(faulty)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_names_both_sizes_and_their_ratio() {
        let figures = [20, 300].map(|millis| Ok(vec![Figure::time("until done", Duration::from_millis(millis))]));
        let rows = Row::of(Job::Restart, (500, 5_000), figures);
        let expected = "| 500 and 5,000 segments at a restart | until done | 20 ms | 300 ms | 15.0 |";
        assert_eq!(rows.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn a_time_out_is_shown_as_more_than_the_limit() {
        let timeout = BenchError::Timeout { what: "not finished".to_owned(), seconds: 60 };
        let figures = [Ok(Duration::from_secs(3)), Err(timeout)];
        let rows =
            Row::of(Job::Restart, (1, 10), figures.map(|time| Figure::within("a stop", time).map(|it| vec![it])));
        let expected = "| 1 and 10 segments at a restart | a stop | 3000 ms | more than 60.0 s | more than 20.0 |";
        assert_eq!(rows[0].to_string(), expected);
    }

    #[test]
    fn a_failed_job_is_shown_with_its_size() {
        let refused = BenchError::Options("no room".to_owned());
        let rows = Row::of(Job::Restart, (1, 10), [Ok(vec![Figure::number("lines", 1)]), Err(refused)]);
        assert_eq!(rows[0].to_string(), "| 1 and 10 segments at a restart | failed: at 10: no room | | | |");
    }
}
