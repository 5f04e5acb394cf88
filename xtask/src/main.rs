//! The project's own commands. `cargo xtask ci` runs all checks that a commit must pass; most other commands run one of
//! these checks.

mod api;
mod cargo;
mod change;
mod ci;
mod crates;
mod docs;
mod failures;
mod files;
mod git;
mod licences;
mod limit;
mod mutations;
mod package;
mod programs;
mod release;
mod script;
mod seeds;
mod sim;
mod simulator;
mod spdx;
mod tidy;
mod tree;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Gate, form checks and generated documents of Millrace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run all checks that a commit must pass, and stop at the first fault.
    Ci {
        /// Skip `cargo test --workspace`, the sweeps and the fresh seeds, for a caller that runs them separately.
        #[arg(long)]
        skip_tests: bool,
    },
    /// Lint a change, and run the tests of its crates, some seeds and some tests of real processes.
    Test(change::Options),
    /// Run all checks that a release must pass, or some of them.
    ReleaseCheck(release::Options),
    /// Run the sweeps of the simulator and its newest stored seeds, in the profile `sim`. `ci` includes this.
    Sweeps,
    /// Simulate a few hundred seeds that depend on the commit. `ci` includes this.
    FreshSeeds {
        /// Run this many seeds of each kind instead.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: Option<u64>,
    },
    /// Check the form of the sources: file heads, banned calls, dependency lists, paths in documents.
    Tidy,
    /// Check the Python, JavaScript and shell files. Installs the pinned linters into target/checks.
    Lint,
    /// Check licences, banned crates, sources and advisories of all dependencies against deny.toml.
    Licences,
    /// Write the generated parts of the documents.
    Docs {
        /// Write nothing, and fail if a generated part is out of date.
        #[arg(long)]
        check: bool,
    },
    /// Compare the public interface of the client crate with that of each release; needs cargo-semver-checks.
    Api,
    /// Simulate clusters, one per seed. Stops at the first violation and prints the command that repeats it.
    Sim(sim::Sweep),
    /// Break every rule on purpose, and print the test that notices it. Fails if no test notices a broken rule.
    Mutations,
    /// Build the binary, archive, Debian package, image, Helm chart and the packages for tests into target/package.
    Package(package::Options),
    /// Format the sources and write the generated documents.
    Fix,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let root = root();
    let result = match arguments.command {
        Command::Ci { skip_tests } => ci::run(&root, skip_tests),
        Command::Test(options) => ci::step("the change", || change::run(&root, &options)),
        Command::ReleaseCheck(options) => release::run(&root, &options),
        Command::Sweeps => seeds::sweeps(&root),
        Command::FreshSeeds { seeds } => seeds::few(&root, seeds),
        Command::Tidy => tidy::run(&root),
        Command::Lint => ci::lint(&root),
        Command::Licences => licences::run(&root),
        Command::Api => api::run(&root),
        Command::Docs { check } => docs::run(&root, check),
        Command::Sim(sweep) => sweep.run(&root),
        Command::Mutations => mutations::run(&root),
        Command::Package(options) => package::run(&root, &options),
        Command::Fix => ci::fix(&root),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the folder of the workspace, the parent of this crate's folder.
fn root() -> PathBuf {
    // Checkouts that share a target folder share this program, so the value at run time comes first.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let manifest = PathBuf::from(manifest);
    manifest.parent().map_or_else(|| PathBuf::from("."), PathBuf::from)
}
