//! Scenes of queues, whose id needs quotes and begins with a hyphen.

use super::Operator;
use crate::common::numbers::{PARTITIONS, TOPIC, runtime};
use crate::common::transactions::Writer;

const QUEUE: &str = r#""-it's \$q""#;
const PROMPT: &str = "log.retention.check.interval.ms=100";

fn describe() -> String {
    format!("queue describe -- {QUEUE}")
}

fn create(me: &Operator, flags: &str) -> String {
    me.run(&format!("queue create --topic=-j {flags} -- {QUEUE}"), 0)
}

fn work(me: &Operator, command: &str) {
    me.run(&format!("queue work {QUEUE} --max-jobs 1 -- {command}"), 0);
}

pub(super) fn unfinished_jobs(me: &mut Operator) {
    let _broker = me.start("data", &[PROMPT]);
    me.feed("a\n", "produce -- -j", 0);
    me.copy(&create(me, ""), "queue purge").confirmed("--yes").succeeds();
    me.awaits_end(&describe(), "no worker");

    let consume = format!("consume --group={QUEUE} --exit-at-end -- -j");
    for (line, code) in [(describe(), 0), (consume, 5)] {
        me.feed("b\n", "produce -- -j", 0);
        let suggested = me.run(&line, code);
        let output = me.copy(&suggested, "queue work").with("COMMAND", "cat").adding("--max-jobs 1").succeeds();
        assert!(output.starts_with('b'), "{output}");
    }

    me.run("topic alter --set queue.max.bytes=1MiB -- -j", 0);
    me.feed(&("x".repeat(600_000) + "\n").repeat(2), "produce -- -j", 0);
    let explanation = me.follow(&me.cause("queue-full"), "explain");
    me.copy(&explanation, "queue purge").confirmed("--yes").succeeds();
    me.cured("queue-full");

    me.awaits_end("produce -- -j", "is full");
    me.copy(&me.run("topic delete -- -j", 5), "queue purge").confirmed("--yes").succeeds();
    me.run("topic delete -- -j", 0);
    me.copy(&me.awaits(&describe(), "has no topic"), "queue create").with("TOPIC", "next").succeeds();
    me.awaits_end(&describe(), "has no topic");

    me.feed("c\n", "produce next", 0);
    me.follow(&me.run(&format!("group delete -- {QUEUE}"), 5), "queue delete");
    me.follow(&me.run("queue work -new --exit-when-empty -- true", 4), "queue create");
    assert!(!me.run("queue list", 0).contains("it's"));
    me.run("queue work -new --exit-when-empty -- true", 0);
}

pub(super) fn failed_jobs(me: &mut Operator) {
    let _broker = me.start("data", &[]);
    let letters = "--set errors.deadletterqueue.topic.name=dlq.j";
    create(me, &format!("{letters} --set share.retry.backoff.ms=300000 --set share.delivery.count.limit=2"));
    let noise: String = (0..300_u32).map(|at| format!("{:x}", at.wrapping_mul(2_654_435_761))).collect();
    me.feed(&noise, "produce -- -j", 0);
    let fail_twice = || {
        work(me, "false");
        me.follow(&me.awaits(&describe(), "for a retry"), "queue retry");
        work(me, "false");
        me.awaits(&describe(), "Dead jobs: 1");
    };
    fail_twice();
    me.follow(&me.run("topic delete dlq.j", 5), "queue redrive");
    me.awaits(&describe(), "Dead jobs: 0");

    fail_twice();
    for topic in ["-j", "dlq.j"] {
        me.run(&format!("topic alter --set max.message.bytes=200 -- {topic}"), 0);
    }
    let redrive = format!("queue redrive -- {QUEUE}");
    me.follow(&me.run(&redrive, 5), "group reset-offsets");
    me.run(&redrive, 0);
}

pub(super) fn topics_of_queues(me: &mut Operator) {
    let _broker = me.start("data", &[]);
    create(me, "--set share.auto.offset.reset=latest");
    me.feed("skipped\n", "produce -- -j", 0);
    me.run(&format!("queue work {QUEUE} --exit-when-empty -- true"), 0);
    me.follow(&create(me, "--set share.auto.offset.reset=earliest"), "group reset-offsets");
    assert!(me.run(&format!("queue work {QUEUE} --max-jobs 1 -- cat"), 0).starts_with("skipped"));

    // With its guard on, the broker would name the queue again within two seconds, by itself.
    me.run("topic alter --set queue.guard.enable=false --delete queue.names -- -j", 0);
    me.follow(&me.awaits(&describe(), "Retention can delete"), "queue alter");
    me.awaits_end(&describe(), "Retention can delete");

    for topic in ["k", "-l"] {
        me.run(&format!("queue create --topic={topic} -- {QUEUE}"), 0);
    }
    for remedy in ["queue create", "queue alter"] {
        me.run("topic delete -- -l", 0);
        me.follow(&me.awaits(&describe(), "were deleted"), remedy);
        me.awaits_end(&describe(), "were deleted");
    }
    assert!(me.run(&describe(), 0).contains("share.topics=-j,k\n"), "the other topics stay");
}

pub(super) fn open_transactions(me: &mut Operator) {
    let broker = me.start("data", &[]);
    me.run(&format!("queue create {TOPIC} --partitions {PARTITIONS}"), 0);
    let runtime = runtime();
    let mut writer = runtime.block_on(Writer::connect(&broker.address.to_string(), "the writer", false));
    runtime.block_on(writer.write());
    let describe = format!("queue describe {TOPIC}");
    assert!(me.follow(&me.awaits(&describe, "open transaction"), "transaction list").contains("the writer"));
    runtime.block_on(writer.commit());
    me.awaits_end(&describe, "open transaction");
}

/// Runs the first command in the action of the alert `name`. No Prometheus evaluates its rule here.
fn follow_alert(me: &Operator, name: &str) -> String {
    let (_, rules) = me.shell("millrace monitoring rules", "");
    let copied = me.copy(rules.split_once(name).expect(name).1, "queue").adding(&me.flags);
    if name.ends_with("Behind") || name.ends_with("Lost") { copied.with("QUEUE", "-it's $q") } else { copied }
        .succeeds()
}

pub(super) fn alerts(me: &mut Operator) {
    let _broker = me.start("data", &["memory.budget.bytes=64MiB"]);
    let letters = "--set errors.deadletterqueue.topic.name=dlq.j";
    create(me, &format!("{letters} --set share.retry.backoff.ms=1 --set share.delivery.count.limit=2"));
    me.feed("a\n", "produce --timestamp=-1h -- -j", 0);
    me.awaits(&describe(), " 1h0");
    assert!(follow_alert(me, "MillraceQueueFallsBehind").contains("no worker reads it"));

    me.run("topic alter dlq.j --set max.message.bytes=100", 0);
    (0..2).for_each(|_| work(me, "false"));
    me.awaits(&describe(), "Raise max.message.bytes");
    assert!(follow_alert(me, "MillraceDeadLettersWait").contains("Raise max.message.bytes"));
    me.run("topic alter dlq.j --delete max.message.bytes", 0);
    me.awaits(&describe(), "Dead jobs: 1");
    let list = follow_alert(me, "MillraceJobsGivenUp");
    let row = list.lines().find_map(|line| line.strip_prefix("-it's $q "));
    assert_eq!(row.and_then(|row| row.split_whitespace().nth(4)), Some("1"), "{list}");

    me.feed("b\n", "produce -- -j", 0);
    me.run("topic alter --set queue.guard.enable=false -- -j", 0);
    me.run("topic delete-records --before=end -- -j", 0);
    me.awaits(&describe(), "is lost");
    assert!(follow_alert(me, "MillraceJobsLost").contains("of -j-0 is lost"));

    me.run("topic create later --set delivery.mode=scheduled", 0);
    me.feed(&"a\n".repeat(40_000), "produce later --delay 1h", 0);
    let altered = me.follow(&me.run("queue create later --ordered", 0), "queue alter");
    assert!(altered.contains("share.ordering=none") && !altered.contains("memory.budget.bytes"), "{altered}");
}
