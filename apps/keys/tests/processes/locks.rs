//! Tests of `millrace kv`, `millrace lock` and conditional `millrace produce`, as scripts use them.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{ChildStdin, ChildStdout, Command};
use std::time::{Duration, Instant};

use crate::common::cluster::Cluster;
use crate::common::shell::{Shell, start};
use crate::common::{DEADLINE, Process, Signal, signal, until};

const TTL: Duration = Duration::from_secs(4);

/// Survives SIGTERM, as does its child in another session. Prints its fence, the watchdog's id and both of theirs.
const STUBBORN: &str = "trap '' TERM; setsid sleep 60 & trap 'echo term' TERM
    echo $MILLRACE_LOCK_FENCE $PPID $$ $!; wait; wait";

impl Shell {
    fn hold(&self, ttl: Duration, script: &str) -> Running {
        Running::start(self.command(&format!("lock job --ttl {ttl:?} -- sh -c")).arg(script))
    }
}

struct Running {
    process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let mut process = Process::start(command).expect("the binary runs");
        let (input, output, _) = process.pipes();
        Self { process, input: input.expect("piped"), output: BufReader::new(output.expect("piped")).lines() }
    }

    fn line(&mut self) -> String {
        self.output.next().expect("a line").expect("text")
    }

    fn words(&mut self) -> Vec<String> {
        self.line().split(' ').map(str::to_owned).collect()
    }

    fn code(&mut self) -> Option<i32> {
        self.process.wait(DEADLINE).expect("a child").expect("it ends").code()
    }
}

fn are_gone(processes: &[String]) -> bool {
    processes.iter().all(|id| !std::fs::exists(format!("/proc/{id}")).expect("readable"))
}

#[test]
fn keys_are_written_under_conditions_listed_and_watched() {
    let (_directory, _broker, shell) = start();
    assert!(shell.run("kv get s a", 4).contains("millrace kv create"));
    shell.run("kv create s --config cleanup.policy=delete", 1);
    shell.run("kv create s", 0);
    shell.run("kv create s --if-not-exists --timeout 20s", 0);
    assert_eq!(shell.run("kv put s a/2 one --if-absent", 0), "0\n");
    shell.run("kv put s a/2 two --if-absent", 6);
    shell.feed("x\ny", "kv put s a/1", 0);
    assert_eq!(shell.run("kv get s a/1", 0), "x\ny");
    let mut watch = Running::start(&mut shell.command("kv watch s a/"));
    assert_eq!([watch.line(), watch.line()], ["0 put a/2 one", r"1 put a/1 x\ny"]);
    shell.run("kv put s b -1", 0);
    shell.run("kv delete s a/1 --if-revision 0", 6);
    shell.run("kv delete s a/1 --if-revision 1", 0);
    assert_eq!(watch.line(), "3 delete a/1");
    shell.run("kv get s a/1", 4);
    let listed: serde_json::Value = shell.run("kv list s a/ --json", 0).parse().expect("one document");
    assert_eq!(listed, serde_json::json!({"key": "a/2", "value": "one", "revision": 0}));
    for flag in ["--ttl 30", "--ttl 2d", "--fence 7", "--fence="] {
        shell.run(&format!("kv put s a b {flag}"), 2);
    }
}

#[test]
fn produce_appends_all_lines_or_none() {
    let (_directory, _broker, shell) = start();
    shell.run("topic create t -c conditional.append.enable=true", 0);
    shell.feed("a:1\na:2\n", "produce t -k : --expect-offset 0", 0);
    shell.feed("a:3\nb:4\n", "produce t -k : --expect-offset 0", 6);
    shell.feed("a:5\nb:6\n", "produce t -k : --expect-key-offset -1", 6);
    shell.feed("a:7\nno key\n", "produce t -k : --expect-key-offset 1", 1);
    shell.feed("a:8\n", "produce t -k : --fence 0:job", 7);
    assert!(shell.feed("a:9\na:0\n", "produce t -k : --expect-key-offset 1 --json", 0).contains(r#""offset":3"#));
    assert_eq!(shell.run("consume t --exit-at-end", 0), "1\n2\n9\n0\n");
    shell.run("topic create plain -p 2", 0);
    shell.run("kv create plain --if-not-exists", 5);
    assert!(shell.feed("a\n", "produce plain --expect-offset 0", 5).contains("conditional.append.enable"));
    for line in ["kv get plain k", "kv get plain k -p 0", "lock job --topic plain --show"] {
        assert!(shell.run(line, 5).contains("millrace kv create"), "{line}");
    }
    shell.run("topic create wide -p 2 -c conditional.append.enable=true", 0);
    assert!(shell.feed("a\n", "produce wide --expect-offset 0", 1).contains("--partition"));
    assert!(shell.run("kv get wide k", 5).contains("cleanup.policy=compact"));
    assert!(shell.feed("a\n", "produce plain -p 0 --expect-offset 0", 5).contains("conditional.append.enable"));
}

#[test]
fn a_command_gets_input_and_signals_and_its_end_frees_the_lock() {
    let (_directory, _broker, shell) = start();
    shell.run("lock job -- /no/such/program", 127);
    let script = "trap 'exit 42' TERM; read word; sleep 60 & echo $word $MILLRACE_LOCK_TOKEN $!; wait";
    shell.run("lock job --show", 4);
    let mut holder = shell.hold(Duration::from_secs(600), script);
    writeln!(holder.input, "hello").expect("it reads");
    let words = holder.words();
    assert_eq!(words[..2], ["hello", "2"]);
    assert!(shell.run("lock job --no-wait -- true", 6).contains("with token 2"));
    assert_eq!(shell.run("lock job -n -E 0 -- echo ran", 0), "");
    signal(holder.process.id(), Signal::TERM);
    assert_eq!(holder.code(), Some(42));
    assert!(are_gone(&words[2..]));
    shell.run("lock job --show", 4);
    shell.run("lock job --topic misspelled -- true", 4);
}

#[test]
fn a_script_holds_a_lock_in_a_store_with_three_replicas() {
    let cluster = Cluster::start(3, &[], &[]);
    let shell = Shell(cluster.bootstrap());
    let mut follower = Running::start(&mut shell.command("lock job --follow"));
    assert_eq!(follower.line(), "job is free");
    assert_eq!(shell.run("lock job --acquire --holder me --ttl 10min", 0), "0\n");
    for (step, code) in [("--renew 0", 0), ("--renew 1", 7), ("--release 1", 7), ("--release 0", 0), ("--renew 0", 7)] {
        shell.run(&format!("lock job {step}"), code);
    }
    assert_eq!([follower.line(), follower.line()], ["job is held by me with token 0", "job is free"]);
    assert!(shell.run("topic list", 0).trim_end().ends_with('3'));
}

#[test]
fn a_holder_that_is_paused_beyond_its_lease_cannot_write() {
    let (_directory, _broker, shell) = start();
    let mut holder = shell.hold(TTL, STUBBORN);
    let words = holder.words();
    let put = format!("kv put millrace-locks state x --fence {}", words[0]);
    shell.run(&put, 0);
    signal(holder.process.id(), Signal::STOP);
    let token = shell.run("lock job --acquire --ttl 10min", 0);
    assert!(are_gone(&words[2..]), "the command has ended before the next grant");
    shell.run(&put, 7);
    signal(holder.process.id(), Signal::CONT);
    assert_eq!(holder.code(), Some(7));
    shell.run(&format!("kv put millrace-locks state y --fence {}:job", token.trim()), 0);
}

#[test]
fn the_command_is_gone_in_time_while_the_broker_is_paused() {
    let (_directory, broker, shell) = start();
    let mut holder = shell.hold(TTL, STUBBORN);
    let words = holder.words();
    // The fifth renewal comes after the end of the first lease.
    Running::start(&mut shell.command("kv watch millrace-locks --from 0"))
        .output
        .nth(5)
        .expect("a line")
        .expect("text");
    let renewed = Instant::now();
    broker.pause();
    assert!(!are_gone(&words[2..]));
    assert_eq!(holder.line(), "term");
    until("the end of the command", || are_gone(&words[2..]).then_some(()));
    assert!(renewed.elapsed() < TTL, "{:?}", renewed.elapsed());
    broker.resume();
    assert_eq!(holder.code(), Some(7));
}

#[test]
fn the_command_ends_with_its_watchdog_its_lock_or_its_holder() {
    let (_directory, _broker, shell) = start();
    let mut holder = shell.hold(TTL, STUBBORN);
    let words = holder.words();
    signal(words[1].parse().expect("an id"), Signal::KILL);
    assert!(holder.code() == Some(7) && are_gone(&words[2..]));

    let mut holder = shell.hold(TTL, STUBBORN);
    let words = holder.words();
    signal(words[1].parse().expect("an id"), Signal::STOP);
    shell.run("kv delete millrace-locks job", 0);
    assert!(holder.code() == Some(7) && are_gone(&words[2..]));

    let mut holder = shell.hold(TTL, STUBBORN);
    let words = holder.words();
    signal(holder.process.id(), Signal::KILL);
    assert_eq!(holder.line(), "term");
    until("the end of the command", || are_gone(&words[2..]).then_some(()));
    shell.run("lock job --show", 0);
}

#[test]
fn a_refused_deletion_of_records_names_the_held_lock() {
    let (_directory, _broker, shell) = start();
    shell.run("kv create store", 0);
    shell.run("topic alter store --config cleanup.policy=compact,delete", 0);
    shell.run("lock job --topic store --acquire --ttl 1h", 0);
    assert!(shell.run("topic delete-records store --partition 0 --before 1", 5).contains("held lock"));
}

#[test]
fn the_command_is_killed_at_once_if_its_store_was_replaced() {
    let (_directory, _broker, shell) = start();
    let mut holder = shell.hold(2 * TTL, STUBBORN);
    holder.line();
    assert!(shell.run("topic delete millrace-locks", 5).contains("with all held locks free"));
    shell.run("topic alter millrace-locks --config conditional.append.max.bytes=0", 0);
    shell.run("topic delete millrace-locks", 0);
    shell.run("kv create millrace-locks", 0);
    assert_eq!(holder.code(), Some(7));
    assert!(holder.output.next().is_none(), "the end of the lease would have sent SIGTERM first");
    let token = shell.run("lock job --acquire", 0);
    assert!(token.trim().parse::<i64>().unwrap() >= 1 << 33, "{token}");
}
