//! The binary `millrace`: a broker, and the command-line tools for clusters.

use std::process::ExitCode;

use clap::Parser;
use millrace_broker::cli::{self, Cli};

/// With the system's allocator, request frames of a megabyte take twice the processor time, since it maps new memory
/// for each of them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::run(Cli::parse())
}
