//! Runs `millrace-bench history` with three brokers and faults. The test takes a minute and does not need root. It
//! needs the `millrace` binary next to `millrace-bench`:
//!
//! `cargo build -p millrace-broker && cargo test -p millrace-bench --test history -- --ignored`

#![allow(clippy::unwrap_used, reason = "a test fails where an expectation fails")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const BENCH: &str = env!("CARGO_BIN_EXE_millrace-bench");

fn bench(arguments: &[&str]) -> Output {
    Command::new(BENCH).arg("history").args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns the path of the `millrace` binary, which must be next to `millrace-bench`.
fn millrace() -> PathBuf {
    let program = Path::new(BENCH).with_file_name("millrace");
    assert!(program.exists(), "build it first: cargo build -p millrace-broker");
    program
}

#[test]
#[ignore = "takes a minute and needs the broker's program"]
fn clients_see_no_anomaly_while_brokers_and_networks_fail() {
    let history = std::env::temp_dir().join(format!("millrace-history-{}.jsonl", std::process::id()));
    let program = millrace();
    let file = history.to_str().unwrap();
    let arguments = ["run", "--network", "relays", "--faults", "kill,stop,partition,one-way", "--seconds", "15"];
    let run = bench(&[&arguments[..], &["--millrace", program.to_str().unwrap(), "--history", file]].concat());
    assert!(run.status.success(), "{}", text(&run));
    assert!(text(&run).contains("anomalies: 0"), "{}", text(&run));

    let again = bench(&["check", file]);
    assert!(again.status.success(), "{}", text(&again));

    // Tamper with the history: change one acknowledged offset from 5 to 6. Consumers have read that record at offset 5,
    // so the checker must now report an anomaly.
    let lines = std::fs::read_to_string(&history).unwrap();
    let rewritten = lines.replacen("\"offset\":5}", "\"offset\":6}", 1);
    std::fs::write(&history, rewritten).unwrap();
    let moved = bench(&["check", file]);
    std::fs::remove_file(&history).unwrap();
    assert!(!moved.status.success() && text(&moved).contains("Duplicate"), "{}", text(&moved));
}
