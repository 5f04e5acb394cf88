//! Runs the simulator over a range of seeds.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo;

/// First seed and number of seeds of the training run for profile-guided optimisation. The first seed is far above
/// those of normal runs. This number of seeds is enough for a stable profile.
const PROFILE_SEEDS: (u64, u64) = (10_000_000, 40);

/// Options of a sweep: a simulator run over a range of seeds.
pub(crate) struct Sweep {
    /// The first seed.
    pub(crate) from: u64,
    /// Number of seeds.
    pub(crate) seeds: u64,
    /// Number of brokers; with 0, the seed decides.
    pub(crate) brokers: usize,
    /// Whether brokers join and leave. Then the seed decides their number.
    pub(crate) membership: bool,
    /// Whether the runs have compacted topics, transactions and KIP-848 groups.
    pub(crate) exactly_once: bool,
    /// Whether the runs have logins, ACLs and quotas.
    pub(crate) security: bool,
    /// Number of threads.
    pub(crate) threads: usize,
    /// Whether to list all invariant violations instead of stopping at the first.
    pub(crate) go_on: bool,
    /// Whether to build the simulator with profile-guided optimisation first, which makes it faster.
    pub(crate) trained: bool,
}

impl Sweep {
    /// Runs the sweep.
    pub(crate) fn run(&self, root: &Path) -> Result<(), String> {
        if !self.trained {
            return self.simulate(root, &[]);
        }
        let folder = root.join("target/trained");
        let profile = folder.join("profile");
        let text = |path: &Path| path.display().to_string();
        let merged = text(&folder.join("sim.profdata"));
        let target = text(&folder);
        let optimised = [
            ("CARGO_TARGET_DIR", target.as_str()),
            ("CARGO_PROFILE_SIM_LTO", "fat"),
            ("CARGO_PROFILE_SIM_CODEGEN_UNITS", "1"),
            ("CARGO_PROFILE_SIM_INCREMENTAL", "false"),
        ];
        let with = |flags: &str| -> Vec<(&str, String)> {
            let own = optimised.iter().map(|(name, value)| (*name, (*value).to_owned()));
            own.chain([("RUSTFLAGS", flags.to_owned())]).collect()
        };
        if !Path::new(&merged).exists() {
            let (from, seeds) = PROFILE_SEEDS;
            let recording = Self { from, seeds, go_on: true, trained: false, ..*self };
            recording.simulate(root, &with(&format!("-Cprofile-generate={}", text(&profile))))?;
            merge(&profile, &merged)?;
        }
        self.simulate(root, &with(&format!("-Cprofile-use={merged} -Ctarget-cpu=native")))
    }

    fn simulate(&self, root: &Path, environment: &[(&str, String)]) -> Result<(), String> {
        let [from, seeds, threads] = [self.from, self.seeds, self.threads as u64].map(|number| number.to_string());
        let cluster = match (self.membership, self.exactly_once, self.security) {
            (true, _, _) => "--membership".to_owned(),
            (_, true, _) => "--exactly-once".to_owned(),
            (_, _, true) => "--security".to_owned(),
            _ => format!("--cluster={}", self.brokers),
        };
        let run = ["run", "--profile", "sim", "--locked", "--quiet", "-p", "millrace-sim", "--"];
        let options = [&cluster, "--from", &from, "--seeds", &seeds, "--threads", &threads];
        let go_on: &[&str] = if self.go_on { &["--go-on"] } else { &[] };
        let environment: Vec<(&str, &str)> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
        cargo::run(root, &[&run[..], &options[..], go_on].concat(), &environment)
    }
}

/// Merges the recorded profiles into one file.
fn merge(profile: &Path, into: &str) -> Result<(), String> {
    let status = Command::new(tool()?).args(["merge", "-o", into]).arg(profile).status();
    let status = status.map_err(|error| format!("`rustup component add llvm-tools` is needed: {error}"))?;
    if status.success() { Ok(()) } else { Err("llvm-profdata failed".to_owned()) }
}

/// Returns the path of the `llvm-profdata` that ships with the Rust toolchain. Other LLVM versions cannot read the
/// profiles that this toolchain produces.
fn tool() -> Result<PathBuf, String> {
    let output = Command::new("rustc").args(["--print", "target-libdir"]).output();
    let output = output.map_err(|error| format!("cannot start rustc: {error}"))?;
    let libraries = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
    Ok(libraries.with_file_name("bin").join("llvm-profdata"))
}
