//! Builds the optimized simulator, which is many times faster than that of `cargo test`.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;

use crate::programs::{Programs, all_passed};
use crate::seeds;

/// First seed and number of seeds of each kind in the training run. The first seed is far above those of normal runs.
const TRAINING: (u64, u64) = (10_000_000, 10);

/// The options of the build.
#[derive(Debug, Args)]
pub(crate) struct Simulator {
    /// Optimize the simulator with the profile of a short run. That pays for thousands of seeds. Needs `llvm-profdata`
    /// of the compiler's LLVM version: `rustup component add llvm-tools`, or the distribution's package.
    #[arg(long)]
    trained: bool,
}

impl Simulator {
    /// Builds the simulator, unless it is up to date, and returns its path.
    pub(crate) fn build(&self, root: &Path) -> Result<PathBuf, String> {
        if !self.trained {
            return Programs::simulator(root, &[]);
        }
        let folder = root.join("target/trained");
        let build = |flags: String| {
            let environment = [
                ("CARGO_TARGET_DIR", &*folder.to_string_lossy()),
                ("CARGO_PROFILE_SIM_LTO", "fat"),
                ("CARGO_PROFILE_SIM_CODEGEN_UNITS", "1"),
                ("CARGO_PROFILE_SIM_INCREMENTAL", "false"),
                ("RUSTFLAGS", &flags),
            ];
            Programs::simulator(root, &environment)
        };
        let merged = folder.join("sim.profdata");
        if !merged.exists() {
            let tool = profdata()?;
            let profile = folder.join("profile");
            let recording = build(format!("-Cprofile-generate={}", profile.display()))?;
            let (from, seeds) = TRAINING;
            let train = |kind| seeds::job(&recording, kind, &format!("--from {from} --seeds {seeds}")).run();
            all_passed(seeds::KINDS.iter().map(|kind| train(kind.option)))?;
            let status = Command::new(tool).args(["merge", "-o"]).args([&merged, &profile]).status();
            status.ok().filter(|status| status.success()).ok_or("llvm-profdata has failed")?;
        }
        build(format!("-Cprofile-use={} -Ctarget-cpu=native", merged.display()))
    }
}

/// Finds the `llvm-profdata` of the compiler's LLVM version. Other versions cannot read its profiles.
fn profdata() -> Result<PathBuf, String> {
    let rustc = |argument: &str| {
        let output = Command::new("rustc").arg(argument).output();
        let output = output.map_err(|error| format!("cannot start rustc: {error}"))?;
        Ok::<_, String>(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let of_toolchain = PathBuf::from(rustc("--print=target-libdir")?).with_file_name("bin").join("llvm-profdata");
    let about = rustc("-vV")?;
    let version = about.split_once("LLVM version: ").and_then(|(_, rest)| rest.split('.').next()).unwrap_or_default();
    let packaged = format!("llvm-profdata-{version}");
    let missing = format!("--trained needs `rustup component add llvm-tools`, or {packaged} in PATH");
    [of_toolchain, packaged.into()].into_iter().find(|tool| Command::new(tool).output().is_ok()).ok_or(missing)
}
