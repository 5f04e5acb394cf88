//! The options of `growth`, and its jobs.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use millrace_driver::error::BenchError;
use millrace_driver::parse::report_file;
use serde::Serialize;

/// A job that is measured at two sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Job {
    /// Many clients request the metadata of this number of partitions at the same time.
    Metadata,
    /// Three brokers have this number of partitions with three replicas. One is killed, and then all restart.
    Replicas,
    /// Retention removes this number of segments.
    Retention,
    /// Records are written to this number of partitions with `flush.messages` above 1, under a limit of 1,024
    /// descriptors.
    Descriptors,
    /// A broker with this number of segments restarts.
    Restart,
    /// `millrace consume --exit-at-end` reads this number of partitions.
    Consume,
    /// `millrace topic describe` shows this number of topics.
    Describe,
    /// `millrace produce --json` sends this number of lines.
    Produce,
    /// The cause of a warning repeats this number of times.
    Warnings,
    /// This number of connections have sent half of a request.
    Frames,
}

impl Job {
    /// The default for the smaller of the two sizes at which this job runs.
    const fn size(self) -> u32 {
        match self {
            Self::Metadata => 5_000,
            Self::Replicas => 10_000,
            Self::Retention | Self::Restart | Self::Consume => 500,
            Self::Descriptors => 300,
            Self::Describe | Self::Frames => 100,
            Self::Produce => 20_000,
            Self::Warnings => 20,
        }
    }
}

/// Options of `growth`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Growth {
    /// The broker's program. Its commands are measured as well.
    #[arg(long, default_value = "target/release/millrace")]
    pub(crate) millrace: PathBuf,
    /// Jobs to measure, separated by commas. The default is all of them.
    #[arg(long, value_enum, value_delimiter = ',')]
    job: Vec<Job>,
    /// Smaller size of a job instead of its default, as in `retention=100`; may be repeated.
    #[arg(long = "size", value_name = "JOB=NUMBER")]
    size: Vec<String>,
    /// Factor between the smaller and the larger size.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    pub(crate) factor: u32,
    /// Number of clients that request the metadata.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) clients: u32,
    /// First of the ports on 127.0.0.1. Each broker uses two.
    #[arg(long, default_value_t = 29192, value_parser = clap::value_parser!(u16).range(1..=65_534))]
    pub(crate) port: u16,
    /// Folder for the broker's data. By default, that for temporary files.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) folder: Option<PathBuf>,
    /// Write the result as JSON; `-` for standard output instead of the table.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) json: Option<PathBuf>,
    /// Commit of the broker's program. By default, the one that its `--version` prints.
    #[arg(long)]
    #[serde(skip)]
    pub(crate) commit: Option<String>,
    /// Do not print single figures.
    #[arg(long, short)]
    pub(crate) quiet: bool,
}

impl Growth {
    /// Returns the jobs with their smaller and larger sizes.
    pub(super) fn jobs(&self) -> Result<Vec<(Job, u32, u32)>, BenchError> {
        let mut sizes = Vec::new();
        for text in &self.size {
            let split = text.split_once('=').and_then(|(job, size)| {
                Some((Job::from_str(job, true).ok()?, size.parse::<u32>().ok().filter(|size| *size > 0)?))
            });
            sizes.push(split.ok_or_else(|| BenchError::Options(format!("--size: `{text}` is not JOB=NUMBER")))?);
        }
        let jobs = if self.job.is_empty() { Job::value_variants() } else { &self.job };
        let sized = |job: &Job| {
            let size = sizes.iter().rev().find(|(sized, _)| sized == job).map_or_else(|| job.size(), |(_, size)| *size);
            (*job, size, size.saturating_mul(self.factor))
        };
        Ok(jobs.iter().map(sized).collect())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        growth: Growth,
    }

    fn jobs(words: &[&str]) -> Result<Vec<(Job, u32, u32)>, BenchError> {
        Line::try_parse_from([&["x"], words].concat()).unwrap().growth.jobs()
    }

    #[test]
    fn a_size_applies_to_its_job_only() {
        let found = jobs(&["--job", "consume,restart", "--size", "restart=7", "--factor", "3"]).unwrap();
        assert_eq!(found, [(Job::Consume, 500, 1_500), (Job::Restart, 7, 21)]);
        assert_eq!(jobs(&[]).unwrap().len(), Job::value_variants().len());
        for wrong in ["restart", "restart=0", "other=1"] {
            assert!(jobs(&["--size", wrong]).unwrap_err().to_string().contains(wrong));
        }
    }
}
