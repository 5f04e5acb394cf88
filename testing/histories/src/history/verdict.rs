//! The verdict on a run.

use std::path::Path;

use millrace_driver::error::BenchError;
use serde::Serialize;

use super::check::Findings;
use super::faults::inject::Tally;
use super::keys::KeyFindings;
use super::options::Run;

/// The maximum number of anomalies to print for each kind.
pub(crate) const SHOWN: usize = 10;

/// All results of a run.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict<'a> {
    /// The options of the run.
    pub(crate) options: &'a Run,
    /// Description of the network.
    pub(crate) network: &'static str,
    /// Statistics of the injected faults.
    pub(crate) injected: Tally,
    /// The result of the checker, without `--keys`.
    #[serde(flatten)]
    pub(crate) findings: Option<Findings>,
    /// The result of the checker, with `--keys`.
    #[serde(flatten)]
    pub(crate) keys: Option<KeyFindings>,
    /// Number of partition assignments after the consumer group first became stable. A correct run has none, since no
    /// member leaves.
    pub(crate) later_rebalances: u64,
    /// Problems that remained after the cluster was given time to recover.
    #[serde(rename = "disorder")]
    pub(crate) faults: Vec<String>,
}

impl Verdict<'_> {
    /// Whether the cluster has passed all checks.
    pub(crate) fn is_good(&self) -> bool {
        let is_repaired = self.injected.unrepaired.is_empty();
        let is_consistent =
            self.findings.iter().all(|it| it.anomalies.is_empty()) && self.keys.iter().all(KeyFindings::is_good);
        is_consistent && is_repaired && self.later_rebalances == 0 && self.faults.is_empty()
    }

    /// Writes the verdict as JSON if `--json` gives a path, and prints it as text. If the path is `-`, prints only the
    /// JSON.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn publish(&self) -> Result<(), BenchError> {
        let json = self.options.json.as_deref();
        if let Some(path) = json {
            let failed = |source| BenchError::Report { path: path.display().to_string(), source };
            let text = serde_json::to_string_pretty(self).map_err(|error| failed(error.into()))?;
            if path == Path::new("-") {
                println!("{text}");
                return Ok(());
            }
            std::fs::write(path, text + "\n").map_err(failed)?;
        }
        self.print();
        Ok(())
    }

    fn print(&self) {
        let injected = &self.injected;
        println!("seed {}, {} s, {}", self.options.seed, self.options.seconds.as_secs(), self.network);
        let faults: Vec<String> = injected.faults.iter().map(|(kind, count)| format!("{kind:?} {count}")).collect();
        println!("faults: {}", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") });
        self.findings.iter().for_each(|findings| print_findings(findings, SHOWN));
        self.keys.iter().for_each(KeyFindings::print);
        println!(
            "corrupted: {} segments, {} ends of logs; {} ranges found, {} repaired, the slowest after {} ms",
            injected.damaged, injected.tails, injected.found, injected.repaired, injected.longest_repair_ms
        );
        injected.unrepaired.iter().for_each(|corruption| println!("not repaired: {corruption}"));
        println!("rebalances after the first join: {}", self.later_rebalances);
        self.faults.iter().for_each(|fault| println!("not recovered: {fault}"));
        println!("{}", if self.is_good() { "good" } else { "NOT GOOD" });
    }
}

/// Prints the result of the checker, with at most `show` anomalies of each kind.
pub(crate) fn print_findings(findings: &Findings, show: usize) {
    let counts = &findings.counts;
    println!(
        "{} operations; {} records sent, {} acknowledged, {} unknown, {} refused; {} read; {} commits",
        counts.ops, counts.sent, counts.acknowledged, counts.unknown, counts.refused, counts.read, counts.commits
    );
    println!(
        "longest time without an acknowledgement: {} ms (faults: {}), of one partition: {} ms",
        counts.longest_gap_ms,
        counts.longest_gap_faults.join(", "),
        counts.longest_partition_gap_ms
    );
    for (kind, count) in findings.by_kind() {
        println!("{kind:?}: {count}");
        let shown = findings.anomalies.iter().filter(|anomaly| anomaly.kind == kind).take(show);
        shown.for_each(|anomaly| println!("    {} {}", anomaly.key, anomaly.what));
    }
    println!("anomalies: {}", findings.anomalies.len());
}
