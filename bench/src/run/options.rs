//! The options of the commands that run one workload against one cluster.

use std::io::ErrorKind;
use std::path::PathBuf;

use clap::Args;
use millrace_driver::error::BenchError;
use millrace_driver::process;
use millrace_driver::raw::Cluster;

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
        self.cluster.target()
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
    /// Process ids of the cluster's brokers on this machine. If empty, [`Self::processes`] looks for them.
    pub(crate) pids: Vec<u32>,
    /// Directories on the disks whose writes are counted.
    pub(crate) data_dirs: Vec<PathBuf>,
    /// The file with the settings of TLS and the login.
    pub(crate) client_config: Option<PathBuf>,
}

impl Target {
    /// Makes all later connections use this cluster's security settings, and checks that the cluster responds.
    pub(crate) fn select(&self) -> Result<(), BenchError> {
        let selected = millrace_driver::security::select(self.client_config.as_deref(), &self.bootstrap);
        selected.and_then(|()| self.addresses()).map(drop).map_err(|error| {
            let is_closed = matches!(&error, BenchError::Io { operation: "receive", source, .. }
                if source.kind() != ErrorKind::TimedOut);
            let hint = if is_closed { "; if it needs TLS or a login, set them with --client-config" } else { "" };
            BenchError::Options(format!("cluster {}: {error}{hint}", self.label))
        })
    }

    /// The addresses of all brokers.
    pub(crate) fn addresses(&self) -> Result<Vec<String>, BenchError> {
        Cluster::open(&self.bootstrap)?.addresses()
    }

    /// The processes whose resources are measured. The bootstrap addresses may name only some of the brokers.
    pub(crate) fn processes(&self) -> Result<Vec<u32>, BenchError> {
        if !self.pids.is_empty() {
            return Ok(self.pids.clone());
        }
        Ok(process::listening(&format!("{},{}", self.bootstrap, self.addresses()?.join(","))))
    }
}

/// The options that name one cluster.
#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Bootstrap addresses of the cluster, separated by commas.
    #[arg(long, short, env = "BOOTSTRAP", default_value = "127.0.0.1:9092")]
    bootstrap: String,
    /// Process ids of the brokers, to measure their CPU and memory. By default, the processes that listen on the
    /// brokers' loopback addresses.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// A properties file with the settings of TLS and SASL, in the names of Java or librdkafka.
    #[arg(long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// Name of the cluster in the results.
    #[arg(long)]
    label: Option<String>,
}

impl ClusterOptions {
    /// The cluster under load.
    pub(crate) fn target(&self) -> Target {
        Target {
            label: self.label.clone().unwrap_or_else(|| self.bootstrap.clone()),
            bootstrap: self.bootstrap.clone(),
            pids: self.pid.clone(),
            data_dirs: Vec::new(),
            client_config: self.client_config.clone(),
        }
    }
}
