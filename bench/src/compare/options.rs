//! The options of `compare`.

use std::path::PathBuf;

use clap::Args;

use crate::output::Output;
use crate::run::Target;
use crate::workload::Workload;

/// Two clusters in alternating order.
#[derive(Debug, Args)]
pub(crate) struct Compare {
    /// Bootstrap address of the first cluster. Ratios are relative to it.
    pub(crate) a: String,
    /// Bootstrap address of the second cluster.
    pub(crate) b: String,
    /// The number of runs, and the names and processes of the clusters.
    #[command(flatten)]
    pub(crate) rounds: Rounds,
    /// Where the results go.
    #[command(flatten)]
    pub(crate) output: Output,
    /// The load.
    #[command(subcommand)]
    pub(crate) workload: Workload,
}

/// The options that `compare` and `suite` share.
#[derive(Debug, Args)]
pub(crate) struct Rounds {
    /// Recorded runs per cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) reps: u32,
    /// Runs per cluster before the recorded ones, whose results are discarded.
    #[arg(long, default_value_t = 1)]
    pub(crate) warm_runs: u32,
    /// Name of the first cluster.
    #[arg(long, default_value = "A")]
    pub(crate) label_a: String,
    /// Name of the second cluster.
    #[arg(long, default_value = "B")]
    pub(crate) label_b: String,
    /// Process ids of the first cluster.
    #[arg(long, value_delimiter = ',')]
    pid_a: Vec<u32>,
    /// Process ids of the second cluster.
    #[arg(long, value_delimiter = ',')]
    pid_b: Vec<u32>,
    /// Data directories of the first cluster, to count the writes of their disks.
    #[arg(long, value_name = "DIR", value_delimiter = ',')]
    data_dir_a: Vec<PathBuf>,
    /// Data directories of the second cluster.
    #[arg(long, value_name = "DIR", value_delimiter = ',')]
    data_dir_b: Vec<PathBuf>,
    /// A properties file with the settings of TLS and SASL, for each cluster that has no file of its own.
    #[arg(long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// The properties file of the first cluster.
    #[arg(long, value_name = "FILE")]
    client_config_a: Option<PathBuf>,
    /// The properties file of the second cluster.
    #[arg(long, value_name = "FILE")]
    client_config_b: Option<PathBuf>,
}

impl Rounds {
    /// Returns the clusters at the bootstrap addresses `a` and `b`.
    pub(crate) fn targets(&self, a: &str, b: Option<&str>) -> Vec<Target> {
        let target =
            |bootstrap: &str, label: &str, pids: &[u32], data_dirs: &[PathBuf], file: &Option<PathBuf>| Target {
                label: label.to_owned(),
                bootstrap: bootstrap.to_owned(),
                pids: pids.to_vec(),
                data_dirs: data_dirs.to_vec(),
                client_config: file.clone().or_else(|| self.client_config.clone()),
            };
        let b = b.map(|b| target(b, &self.label_b, &self.pid_b, &self.data_dir_b, &self.client_config_b));
        std::iter::once(target(a, &self.label_a, &self.pid_a, &self.data_dir_a, &self.client_config_a))
            .chain(b)
            .collect()
    }
}
