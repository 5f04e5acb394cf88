//! The options of the commands that run one workload against one cluster.

use std::path::PathBuf;

use clap::Args;
use millrace_driver::error::BenchError;

use crate::output::Output;
use crate::workload::Workload;

/// One workload against one cluster.
#[derive(Debug)]
pub(crate) struct Single {
    cluster: ClusterOptions,
    /// Where the results go.
    pub(crate) output: Output,
    /// The load.
    pub(crate) workload: Workload,
}

impl Single {
    /// The cluster under load.
    pub(crate) fn target(&self) -> Target {
        let label = self.cluster.label.clone().unwrap_or_else(|| self.cluster.bootstrap.clone());
        Target {
            label,
            bootstrap: self.cluster.bootstrap.clone(),
            pids: self.cluster.pid.clone(),
            data_dirs: Vec::new(),
            client_config: self.cluster.client_config.clone(),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Invocation<W: Args> {
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    workload: W,
}

impl<W: Args> Invocation<W> {
    /// Converts these options into a single run. `wrap` turns the workload's options into a `Workload`.
    pub(crate) fn single(self, wrap: impl FnOnce(W) -> Workload) -> Single {
        Single { cluster: self.cluster, output: self.output, workload: wrap(self.workload) }
    }
}

/// The cluster under load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Name in the results.
    pub(crate) label: String,
    /// Bootstrap addresses, separated by commas.
    pub(crate) bootstrap: String,
    /// Process ids of the cluster's brokers on this machine. If empty, the tool looks for the process that listens on
    /// the bootstrap port.
    pub(crate) pids: Vec<u32>,
    /// Directories on the disks whose writes are counted.
    pub(crate) data_dirs: Vec<PathBuf>,
    /// The file with the settings of TLS and the login.
    pub(crate) client_config: Option<PathBuf>,
}

impl Target {
    /// Makes all later connections use this cluster's security settings.
    pub(crate) fn select(&self) -> Result<(), BenchError> {
        let selected = millrace_driver::security::select(self.client_config.as_deref(), &self.bootstrap);
        selected.map_err(|error| BenchError::Options(format!("cluster {}: {error}", self.label)))
    }
}

#[derive(Debug, Args)]
struct ClusterOptions {
    /// Bootstrap addresses of the cluster, separated by commas.
    #[arg(long, short, env = "BOOTSTRAP", default_value = "127.0.0.1:9092")]
    bootstrap: String,
    /// Process ids of the brokers, to measure their CPU and memory. By default, the process that listens on the
    /// bootstrap port.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// A properties file with the settings of TLS and SASL, in the names of Java or librdkafka.
    #[arg(long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// Name of the cluster in the results.
    #[arg(long)]
    label: Option<String>,
}
