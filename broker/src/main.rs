//! The binary `millrace`: a broker, and the command-line tools for clusters.

use std::process::ExitCode;

use clap::Parser;
use millrace_cli::Cli;

/// Use mimalloc. The system allocator maps new memory for each 1 MB request, which doubles the CPU cost of such a
/// request.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    millrace_cli::run(Cli::parse(), millrace_broker::process::run, millrace_http::routes_table)
}
