//! The binary that a test runs, and its addresses.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::launch;

pub(crate) fn binary() -> PathBuf {
    let named = ["MILLRACE_BINARY", "CARGO_BIN_EXE_millrace"].into_iter().find_map(std::env::var_os);
    let own = std::env::current_exe().expect("this program");
    let near = || own.ancestors().skip(1).take(2).map(|folder| folder.join("millrace")).find(|path| path.is_file());
    named.map(PathBuf::from).or_else(near).expect("the binary `millrace` is not found: set MILLRACE_BINARY to its path")
}

/// Returns a command that runs the `millrace` binary, without arguments, and [isolated](launch::isolated).
///
/// The variable `MILLRACE_BINARY` names the binary. Without it, this is the one that cargo has built for the test: in
/// the folder of the test program, or the one above.
pub fn program() -> Command {
    launch::isolated(binary())
}

/// Returns the command that runs a broker on `directory` with free ports.
pub fn command(directory: &Path, settings: &[&str]) -> Command {
    command_at("127.0.0.1:0", directory, settings)
}

/// Like [`command`], listening on `address`.
pub fn command_at(address: &str, directory: &Path, settings: &[&str]) -> Command {
    launch::serve(&binary(), directory, address, "127.0.0.1:0", &[&["log.level=warn"], settings].concat())
}

/// Runs `command` under `env` with the option `change`, such as `--default-signal=INT`. Otherwise the command would
/// inherit the test's signal dispositions, and the test may run under `nohup`.
pub fn with_signals(change: &str, command: &Command) -> Command {
    launch::through("env", &[change], command)
}

/// Returns a local address that a broker keeps across restarts. Its port is not an ephemeral one: while the broker is
/// down, a client could get such a port as its source port and connect to itself.
pub fn lasting_address() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let free = |port: &u32| std::net::TcpListener::bind(format!("127.0.0.1:{port}")).is_ok();
    let mut next = std::iter::repeat_with(|| {
        20_000 + (std::process::id().wrapping_mul(16) + TAKEN.fetch_add(1, Ordering::Relaxed)) % 12_000
    });
    let port = next.by_ref().take(1_000).find(free).expect("a free port");
    format!("127.0.0.1:{port}")
}
