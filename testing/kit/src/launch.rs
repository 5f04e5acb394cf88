//! The command lines and cluster files of brokers.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns a command that runs `program` without the inherited variables that configure a broker or its command line:
/// `MILLRACE_*`, `KAFKA_*` and `CLUSTER_ID`. Variables that the caller sets on the command apply.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let bytes = name.as_encoded_bytes();
        if bytes.starts_with(b"MILLRACE_") || bytes.starts_with(b"KAFKA_") || bytes == b"CLUSTER_ID" {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the command that runs a broker with `settings` as `KEY=VALUE`. An empty `admin` switches HTTP off.
pub fn serve(program: &Path, directory: &Path, listen: &str, admin: &str, settings: &[impl AsRef<str>]) -> Command {
    let mut command = isolated(program);
    command.args(["serve", "--listen", listen, "--admin", admin, "--data-dir"]).arg(directory).stdin(Stdio::null());
    command.args(settings.iter().flat_map(|setting| ["--set", setting.as_ref()]));
    command
}

/// Returns the text of a cluster file that lists `brokers` with their ids and peer addresses.
pub fn cluster_file(cluster: &str, brokers: impl IntoIterator<Item = (usize, String)>) -> String {
    let broker = |(id, address): (usize, String)| format!("[[brokers]]\nid = {id}\npeer = \"{address}\"\n");
    format!("cluster_id = \"{cluster}\"\n{}", brokers.into_iter().map(broker).collect::<String>())
}

/// Returns `command` with the program and arguments of `wrapper` in front of it, and with the same environment.
pub fn through(wrapper: &str, arguments: &[&str], command: &Command) -> Command {
    let mut wrapped = in_environment_of(wrapper, command);
    wrapped.args(arguments).arg(command.get_program()).args(command.get_args());
    wrapped
}

/// Returns a command that runs `program` without input, and with the variables of `command`.
pub(crate) fn in_environment_of(program: &str, command: &Command) -> Command {
    let mut wrapped = Command::new(program);
    wrapped.stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    wrapped
}

/// Returns `command` with a limit on open files. The shell replaces itself, so the child's process id is the broker's.
pub fn with_descriptors(most: u32, command: &Command) -> Command {
    through("sh", &["-c", "ulimit -n $0 && exec \"$@\"", &most.to_string()], command)
}

/// Discards the banner of `command`, and appends its log to the file `log`.
pub fn log_to<'a>(command: &'a mut Command, log: &Path) -> io::Result<&'a mut Command> {
    Ok(command.stdout(Stdio::null()).stderr(File::options().append(true).create(true).open(log)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test runs itself again, since it cannot change its own environment.
    #[test]
    fn a_child_inherits_no_configuration() {
        let names = ["MILLRACE_A", "KAFKA_A", "CLUSTER_ID", "KAFKA_OWN", "KIT_KEPT"];
        if std::env::var_os("KIT_KEPT").is_none() {
            let mut again = Command::new(std::env::current_exe().unwrap());
            let output = again.arg("a_child_inherits").envs(names.map(|name| (name, "1"))).output().unwrap();
            return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        }
        let output = with_descriptors(64, isolated("printenv").args(names).env("KAFKA_OWN", "own")).output();
        assert_eq!(output.unwrap().stdout, b"own\n1\n");
    }
}
