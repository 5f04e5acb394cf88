//! The binary that a test runs, and its addresses.

use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use rustix::process::Signal;

use crate::launch;

/// The option of `env` that unblocks all signals, and restores their default actions.
const DEFAULT_SIGNALS: &str = "--default-signal";

/// Returns the path of the binary that [`program`] runs.
pub fn binary() -> PathBuf {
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
    with_default_signals(launch::isolated(binary()))
}

/// Returns the command that runs a broker on `directory` with free ports.
pub fn command(directory: &Path, settings: &[&str]) -> Command {
    command_at("127.0.0.1:0", directory, settings)
}

/// Like [`command`], listening on `address`.
pub fn command_at(address: &str, directory: &Path, settings: &[&str]) -> Command {
    let settings = [&["log.level=warn"], settings].concat();
    with_default_signals(launch::serve(&binary(), directory, address, "127.0.0.1:0", &settings))
}

/// Undoes the signals that the test has inherited as ignored or blocked. Every command of a test passes through here.
///
/// `nohup` ignores SIGHUP, and a shell ignores SIGINT and SIGQUIT in its background jobs. A broker would inherit that.
pub(crate) fn with_default_signals(command: Command) -> Command {
    // Rust ignores SIGPIPE and restores it for children, and the C library keeps the signals from 32 on for itself.
    const RELEVANT: u64 = ((1 << 31) - 1) & !(1 << (Signal::PIPE.as_raw() - 1));
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let mut masks =
        status.lines().filter_map(|line| line.strip_prefix("SigIgn:").or_else(|| line.strip_prefix("SigBlk:")));
    let has_inherited = masks.any(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & RELEVANT != 0));
    // Only GNU's `env` has the option, so other machines do without it while they can.
    if has_inherited { launch::through("env", &[DEFAULT_SIGNALS], &command) } else { command }
}

/// Runs `command` with default signals, but for the option `change` of `env`, such as `--ignore-signal=HUP`.
pub fn with_signals(change: &str, command: &Command) -> Command {
    // A second `env` behind this one would undo the change.
    let is_wrapped = command.get_args().next().is_some_and(|first| first == DEFAULT_SIGNALS);
    let words = std::iter::once(command.get_program()).chain(command.get_args()).skip(if is_wrapped { 2 } else { 0 });
    let mut changed = launch::in_environment_of("env", command);
    changed.args([DEFAULT_SIGNALS, change]).args(words);
    changed
}

/// Returns a local address that a broker keeps across restarts. Its port is not an ephemeral one: while the broker is
/// down, a client could get such a port as its source port and connect to itself.
///
/// No other process gets the port from this function meanwhile. Each takes whole blocks of ports, and listens on the
/// first port of a block until it ends.
pub fn lasting_address() -> String {
    const BLOCK: u16 = 50;
    static TAKEN: Mutex<(Vec<TcpListener>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let (guards, left) = &mut *TAKEN.lock().expect("there are free ports");
    loop {
        if let Some(port) = left.find(|port| bind(*port).is_some()) {
            return format!("127.0.0.1:{port}");
        }
        let mut blocks = (20_000..32_000).step_by(BLOCK.into());
        let (first, guard) = blocks.find_map(|first| Some((first, bind(first)?))).expect("a free block of ports");
        guards.push(guard);
        *left = first + 1..first + BLOCK;
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// The test runs itself again, since it cannot change its own signals.
    #[test]
    fn a_program_gets_no_ignored_or_blocked_signal() {
        if std::env::var_os("KIT_AGAIN").is_none() {
            for inherited in ["--ignore-signal=HUP,INT,QUIT", "--block-signal=TERM"] {
                let mut again = Command::new("env");
                again.args([DEFAULT_SIGNALS, inherited]).arg(std::env::current_exe().unwrap());
                again.arg("gets_no_ignored").env("KIT_AGAIN", "1").env("MILLRACE_BINARY", "cat");
                let output = again.output().unwrap();
                assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{inherited}: {output:?}");
            }
            return;
        }
        let masks = |mut command: Command| {
            let status = String::from_utf8(command.arg("/proc/self/status").output().unwrap().stdout).unwrap();
            let mask = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
            ["SigIgn:", "SigBlk:"].map(|name| u64::from_str_radix(mask(name), 16).unwrap() & 0xffff)
        };
        assert_ne!(masks(Command::new("cat")), [0, 0]);
        assert_eq!(masks(program()), [0, 0]);
        assert_eq!(masks(with_signals("--ignore-signal=HUP", &program())), [1, 0]);
    }
}
