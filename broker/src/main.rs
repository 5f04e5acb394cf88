//! The binary `millrace`: a broker, and the command-line tools for clusters.

use std::process::ExitCode;

use millrace_broker::apps;
use millrace_cli::Wiring;
use millrace_http::routes;

/// Use mimalloc. The system allocator maps new memory for each 1 MB request, which doubles the CPU cost of such a
/// request.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let wiring = Wiring {
        apps: apps::commands(),
        broker: millrace_broker::process::run,
        dev: millrace_broker::dev::start,
        routes: || routes::table(apps::routes()),
        openapi: || format!("{:#}", routes::document(apps::routes())),
    };
    // `build.rs` adds the commit to the version.
    let cli = millrace_cli::parse(env!("BUILD_VERSION"), wiring.apps, std::env::args_os());
    millrace_cli::run(cli.unwrap_or_else(|error| error.exit()), wiring)
}
