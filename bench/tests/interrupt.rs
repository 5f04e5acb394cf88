//! Ends `millrace-bench` by a signal in the middle of a run.

#![allow(clippy::unwrap_used, reason = "a test fails where an expectation fails")]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use millrace_fake::Server;

#[test]
fn a_signal_deletes_the_topics_of_a_run_unless_they_are_to_be_kept() {
    for (line, created, deleted) in
        [("produce", 1, 1), ("end-to-end --replay-mib 1", 2, 2), ("produce --keep-topic", 1, 0)]
    {
        let broker = Server::start();
        broker.with(|kafka| kafka.auto_partitions = None);
        let mut command = Command::new(env!("CARGO_BIN_EXE_millrace-bench"));
        command.args(line.split(' ')).args(["--rate", "100", "--duration", "1h", "-b", &broker.bootstrap()]);
        let mut run = command.stderr(Stdio::null()).spawn().unwrap();
        let began = Instant::now();
        while broker.with(|kafka| kafka.topic_changes.0) < created && began.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(Command::new("kill").args(["-TERM", &run.id().to_string()]).status().unwrap().success());
        assert_eq!(run.wait().unwrap().code(), Some(130), "{line}");
        assert_eq!(broker.with(|kafka| kafka.topic_changes), (created, deleted), "{line}");
    }
}

/// Runs `millrace dev`, which ends with its script.
#[test]
#[ignore = "needs the broker's program beside millrace-bench"]
fn a_signal_aborts_the_transactions_in_a_topic_that_stays() {
    let bench = std::path::Path::new(env!("CARGO_BIN_EXE_millrace-bench"));
    let script = r#"
        "$BENCH" transactions -b "$MILLRACE_BOOTSTRAP" --topic mine --duration 1h --quiet &
        until "$BROKER" transaction list | grep -q Ongoing; do kill -0 $! || exit 1; done
        kill -TERM $!
        wait $!
        "$BROKER" transaction list"#;
    let broker = bench.with_file_name("millrace");
    let mut command = Command::new(&broker);
    command.args(["dev", "--topic", "mine:4", "--", "sh", "-c", script]).env("BENCH", bench).env("BROKER", &broker);
    let output = command.output().unwrap();
    assert!(output.status.success() && !String::from_utf8_lossy(&output.stdout).contains("Ongoing"), "{output:?}");
}
