//! Runs brokers with the calls that macOS has too.

use crate::common::Starting;
use crate::common::joined::Joined;
use crate::common::shell::Shell;

#[test]
fn without_proc_nohup_keeps_a_broker_and_a_command_of_dev_stays_in_the_group_of_its_caller() {
    let script = r#"trap '' HUP
        own=$(cut -d ' ' -f 5 /proc/$$/stat)
        "$0" dev -- sh -c '[ "$(cut -d " " -f 5 /proc/$$/stat)" = "$1" ] && [ "$(cut -d " " -f 5 /proc/$PPID/stat)" != "$1" ] &&
            kill -HUP $PPID && "$0" topic create t' "$0" "$own""#;
    let mut command = std::process::Command::new("sh");
    let output =
        command.args(["-c", script]).arg(millrace_kit::binary()).env("PORTABLE_MILLRACE", "1").output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_cluster_without_the_calls_of_linux_keeps_its_records_through_a_kill() {
    let mut joined = Joined::places(3, &["log.segment.bytes=1MiB"]);
    let start = |joined: &mut Joined| {
        let starting = [1, 2, 3].map(|place| {
            let mut command = joined.command(place, &[1, 2, 3], &[]);
            command.env("PORTABLE_MILLRACE", "1");
            Starting::run(command)
        });
        (1..).zip(starting).for_each(|(place, starting)| joined.ready(place, starting));
    };
    start(&mut joined);
    assert!(!joined.broker(1).http("GET", "/metrics", "").1.contains("millrace_process_memory_bytes"), "/proc is read");
    let shell = Shell(joined.bootstrap());
    let records = format!("{}\n", "x".repeat(999)).repeat(3_000);
    shell.run("topic create t --replication-factor 3", 0);
    shell.feed(&records, "produce t", 0);
    [1, 2, 3].into_iter().for_each(|place| joined.take(place).kill());
    start(&mut joined);
    shell.run("cluster wait", 0);
    assert!(shell.run("consume t --from-beginning --max 3000", 0).starts_with(&records));
}
