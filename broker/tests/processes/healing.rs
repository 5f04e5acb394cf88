//! Tests a heal that cannot move every partition: it moves the others, the status names the rest, and each printed
//! remedy ends it.

use serde_json::Value;

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::until;

/// Loses broker 4 of four, which has replicas of `orders`, and of a topic `test` with this replication factor. Returns
/// the cause that the health names once `orders` is healed.
fn lose_a_broker(factor: usize) -> (Joined, Shell, Value) {
    let mut joined = Joined::start(4, &[]);
    let shell = Shell(joined.client(1).to_owned());
    shell.run("cluster wait", 0);
    shell.run("topic create orders --partitions 8 --replication-factor 3", 0);
    shell.run(&format!("topic create test --partitions 4 --replication-factor {factor}"), 0);
    shell.run("cluster wait", 0);
    joined.take(4).kill();
    shell.run("cluster config --set broker.lost.timeout=1s", 0);
    until("orders is healed", || {
        let health = joined.broker(1).json("GET", "/api/v1/cluster/health", "").1;
        let down = health["causes"].as_array()?.iter().find(|one| one["kind"] == "broker-down")?;
        (down["topics"] == serde_json::json!(["test"])).then_some(())
    });
    // No other broker of the test may be taken for lost on a busy machine.
    shell.run("cluster config --delete broker.lost.timeout", 0);
    let health = joined.broker(1).json("GET", "/api/v1/cluster/health", "").1;
    let causes = health["causes"].as_array().expect("a list");
    let cause = causes.iter().find(|one| one["kind"] == "replicas-stuck").expect("named").clone();
    let advice = cause["advice"].as_str().expect("text");
    let summary = cause["summary"].as_str().expect("text");
    let status = shell.run("cluster status", 0);
    assert!(status.contains(&format!("{summary}: test")) && status.contains(advice), "{status}");
    let explained = shell.command("explain test").output().expect("it runs").stdout;
    let explained = String::from_utf8_lossy(&explained);
    assert!(explained.contains("(heal) cannot move it off broker 4"), "{explained}");
    (joined, shell, cause)
}

/// Runs the command in the advice of `cause`.
fn follow_advice(shell: &Shell, cause: &Value) {
    let command = cause["advice"].as_str().and_then(|advice| advice.split('`').nth(1)).expect("a command");
    shell.run(command.trim_start_matches("millrace "), 0);
}

fn await_end(joined: &Joined, shell: &Shell, brokers: usize) {
    until("the end of all operations", || {
        let status = joined.status(1);
        (status["operations"].as_array()?.is_empty() && status["brokers"].as_array()?.len() == brokers).then_some(())
    });
    shell.run("cluster wait", 0);
}

#[test]
fn an_only_replica_stops_neither_a_heal_nor_a_replacement_and_the_deletion_of_its_topic_ends_them() {
    let (mut joined, shell, cause) = lose_a_broker(1);
    joined.grow(&[]);
    assert!(shell.run("cluster status", 0).contains("millrace cluster replace 4 NEW --no-wait"));
    shell.run("cluster replace 4 5 --no-wait", 0);
    follow_advice(&shell, &cause);
    await_end(&joined, &shell, 4);
}

#[test]
fn an_empty_broker_with_the_lost_id_ends_the_heal() {
    let (mut joined, shell, cause) = lose_a_broker(1);
    assert!(cause["advice"].to_string().contains("empty data directory, --broker-id 4 and --join"), "{cause}");
    joined.grow(&["--broker-id", "4"]);
    await_end(&joined, &shell, 4);
    (0..4).for_each(|partition| drop(shell.feed("a\n", &format!("produce test --partition {partition}"), 0)));
}

#[test]
fn the_return_of_the_broker_ends_the_heal() {
    let (mut joined, shell, _) = lose_a_broker(1);
    joined.run(4, &[1], &[]);
    await_end(&joined, &shell, 4);
}

#[test]
fn a_heal_with_too_few_brokers_ends_with_fewer_replicas_if_the_operator_says_so() {
    let (joined, shell, cause) = lose_a_broker(4);
    follow_advice(&shell, &cause);
    await_end(&joined, &shell, 3);
}

#[test]
fn a_heal_with_too_few_brokers_ends_when_a_broker_joins() {
    let (mut joined, shell, _) = lose_a_broker(4);
    joined.grow(&[]);
    await_end(&joined, &shell, 4);
}
