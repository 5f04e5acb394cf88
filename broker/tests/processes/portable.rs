//! Runs brokers with the calls that macOS has too.

use crate::common::Starting;
use crate::common::joined::Joined;
use crate::common::shell::Shell;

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
