//! Runs commands of `millrace` against a cluster, as a script does.

use std::io::Write;
use std::process::{Command, Stdio};

use tempfile::{TempDir, tempdir};

use super::{Broker, program};

/// The cluster's bootstrap addresses.
pub struct Shell(pub String);

/// Starts a broker of its own cluster.
pub fn start() -> (TempDir, Broker, Shell) {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let shell = Shell(broker.address.to_string());
    (directory, broker, shell)
}

impl Shell {
    pub fn command(&self, line: &str) -> Command {
        let mut command = program();
        command.args(line.split(' ')).env("MILLRACE_BOOTSTRAP", &self.0).stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }

    /// Checks the exit code, and returns standard output followed by standard error.
    pub fn feed(&self, input: &str, line: &str, code: i32) -> String {
        let mut child = self.command(line).stderr(Stdio::piped()).spawn().expect("the binary runs");
        child.stdin.take().expect("piped").write_all(input.as_bytes()).expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    }

    pub fn run(&self, line: &str, code: i32) -> String {
        self.feed("", line, code)
    }
}
