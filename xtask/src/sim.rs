//! Runs the simulator over a range of seeds.

use std::path::Path;
use std::process::Command;

use clap::Args;

use crate::simulator::Simulator;

/// Options of a sweep: a simulator run over a range of seeds.
#[derive(Args)]
pub(crate) struct Sweep {
    /// Number of seeds.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Number of brokers; with 0, the seed decides.
    #[arg(long, default_value_t = 5, group = "kind")]
    brokers: usize,
    /// Let brokers join and leave; the seed decides their number.
    #[arg(long, group = "kind")]
    membership: bool,
    /// Add compacted topics, transactions and KIP-848 groups; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    exactly_once: bool,
    /// Add logins, ACLs and quotas; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    security: bool,
    /// Add a share group; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    share: bool,
    /// Add a store and tiered topics; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    tiered: bool,
    /// Use a key-value store and locks; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    keys: bool,
    /// Adopt a second cluster; the seed decides the number of brokers.
    #[arg(long, group = "kind")]
    adoption: bool,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// List violations instead of stopping at the first one.
    #[arg(long)]
    go_on: bool,
    #[command(flatten)]
    simulator: Simulator,
}

impl Sweep {
    /// Runs the sweep.
    pub(crate) fn run(&self, root: &Path) -> Result<(), String> {
        let kinds = [
            ("--membership", self.membership),
            ("--exactly-once", self.exactly_once),
            ("--security", self.security),
            ("--share", self.share),
            ("--tiered", self.tiered),
            ("--keys", self.keys),
            ("--adoption", self.adoption),
        ];
        let chosen = kinds.iter().find(|(_, is_chosen)| *is_chosen);
        let cluster = chosen.map_or_else(|| format!("--cluster={}", self.brokers), |(kind, _)| (*kind).to_owned());
        let mut command = Command::new(self.simulator.build(root)?);
        command.args([cluster, format!("--from={}", self.from), format!("--seeds={}", self.seeds)]);
        command.arg(format!("--threads={}", self.threads)).args(self.go_on.then_some("--go-on"));
        let status = command.status().map_err(|error| format!("cannot start the simulator: {error}"))?;
        if status.success() { Ok(()) } else { Err("the simulation has failed".to_owned()) }
    }
}
