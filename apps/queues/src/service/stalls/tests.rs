//! Walks all causes of a stall.

use millrace_node::group::JobCounts;
use millrace_services::lag::backlog::Backlog;
use millrace_types::{TopicId, TopicPartition};

use super::*;

const NOW: Timestamp = 1_000_000;

/// A queue whose only worker runs a job, while five fresh ones wait.
struct Healthy {
    facts: Facts,
    counts: JobCounts,
    backlog: Backlog,
    has_leader: bool,
    has_hidden: bool,
    partitions: usize,
}

type Fault = fn(&mut Healthy);

fn with(fault: Fault) -> (QueueJobs, Vec<String>) {
    let partition = TopicPartition::new(TopicId(uuid::Uuid::nil()), 0);
    let lock_duration = Duration::from_secs(30);
    let counts = JobCounts {
        partition,
        next: 10,
        free: 0,
        blocked: 0,
        delayed: 0,
        running: 1,
        retrying: 0,
        dead: 0,
        next_due: None,
        is_full: false,
        room: DelayCapacity::Ample,
        problem: None,
        start: 9,
        first_due: None,
        workers: 1,
        idle_workers: 0,
        longest_run: Duration::ZERO,
        expired_locks: 0,
        lost: 0,
    };
    let facts = Facts { now: NOW, knows_workers: true, reads_committed: true, lock_duration, ..Facts::default() };
    let backlog = Backlog { stable: 15, high_watermark: 15, due: 5, oldest: Some(NOW), ..Backlog::default() };
    let mut it = Healthy { facts, counts, backlog, has_leader: true, has_hidden: false, partitions: 1 };
    fault(&mut it);
    let counts = Some(it.counts);
    let backlog = it.has_leader.then_some(it.backlog);
    let partitions = vec![PartitionJobs { topic: "jobs".into(), partition, counts, backlog }; it.partitions];
    let queue = QueueJobs { has_group: true, has_hidden: it.has_hidden, partitions, letters: None };
    let texts = problems(&it.facts, &queue);
    (queue, texts)
}

#[test]
fn each_cause_is_named_alone_and_with_its_remedy() {
    let faults: [(Fault, &str, &str); OF_PARTITION.len() + OF_QUEUE.len()] = [
        (|it| it.has_leader = false, "jobs-0 has no leader", "millrace explain jobs"),
        (|it| it.backlog.refusal = Some("the remedy".into()), "refuses producers", "the remedy"),
        (
            |it| {
                it.counts.lost = 1;
                it.backlog.log_start = 12;
            },
            "3 jobs of jobs-0 are lost",
            "Send them again",
        ),
        (|it| it.counts.problem = Some("the remedy".into()), "their dead letters", "the remedy"),
        (|it| it.counts.room = DelayCapacity::Full, "lacks memory", "memory.budget.bytes"),
        (|it| it.backlog.is_unreadable = true, "cannot read", "millrace explain jobs"),
        (
            |it| {
                it.backlog.stable = 10;
                it.backlog.oldest = Some(1);
            },
            "open transaction",
            "transaction list",
        ),
        (
            |it| {
                it.counts.workers = 0;
                it.counts.running = 0;
            },
            "no worker",
            "queue work",
        ),
        (|it| it.counts.expired_locks = 2, "have expired", "share.record.lock.duration.ms"),
        (|it| it.counts.longest_run = Duration::from_secs(31), "for 31 s", "restart it"),
        (
            |it| {
                it.counts.is_full = true;
                it.counts.idle_workers = 1;
            },
            "record.locks is reached",
            "Raise it",
        ),
        (
            |it| {
                it.counts.blocked = 4;
                it.counts.idle_workers = 1;
            },
            "of their key",
            "more keys",
        ),
        (|it| it.counts.retrying = 2, "have failed", "queue retry"),
        (
            |it| {
                it.backlog.oldest = Some(1);
                it.counts.idle_workers = 1;
                it.counts.running = 0;
            },
            "take none",
            "poll",
        ),
        (|it| it.backlog.oldest = Some(1), "are busy", "Add workers"),
        (|it| it.partitions = 0, "was deleted", "queue create"),
        (|it| it.facts.deleted = vec!["old".into()], "old were deleted", "share.topics=jobs"),
        (|it| it.facts.mirror = Some("jobs".into()), "is a mirror", "adopt promote jobs"),
        (|it| it.facts.letter_refusal = Some("the remedy".into()), "No dead letter", "the remedy"),
        (|it| it.facts.unbound = Some("jobs".into()), "Retention can delete", "queue alter"),
        (|it| it.has_hidden = true, "leave out", "DESCRIBE"),
    ];
    assert!(with(|_| ()).1.is_empty());
    for (fault, cause, remedy) in faults {
        let (_, texts) = with(fault);
        assert!(matches!(&texts[..], [text] if text.contains(cause) && text.contains(remedy)), "{cause}: {texts:?}");
    }
    let (_, texts) = with(|it| {
        it.has_leader = false;
        it.partitions = 50;
    });
    assert!(matches!(&texts[..], [text] if text.contains("49 more")), "{texts:?}");
}

#[test]
fn an_unknown_figure_is_never_zero() {
    let waiting = |fault: Fault| {
        let lag = with(fault).0.waiting(NOW);
        (lag.records, lag.seconds)
    };
    assert_eq!(waiting(|it| it.has_leader = false), (None, None));
    assert_eq!(
        waiting(|it| {
            it.has_hidden = true;
            it.partitions = 0;
        }),
        (None, None)
    );
    assert_eq!(waiting(|it| it.backlog.oldest = None), (Some(5), None));
    assert_eq!(
        waiting(|it| {
            it.backlog.oldest = Some(NOW + 1);
            it.backlog.delayed = 1;
        }),
        (Some(5), None)
    );
    assert_eq!(
        waiting(|it| {
            it.backlog.oldest = None;
            it.backlog.due = 0;
        }),
        (Some(0), Some(0.0))
    );
}

#[test]
fn an_order_over_more_delayed_jobs_than_fit_gets_a_warning() {
    assert_eq!(crowded("jobs", 30_000, 2 << 20), None);
    assert!(crowded("jobs", 55_000, 2 << 20).is_some_and(|text| text.contains("share.ordering=none")));
}

#[test]
fn one_job_is_named_in_the_singular() {
    let faults: [Fault; 6] = [
        |it| it.counts.lost = 1,
        |it| {
            it.counts.dead = 1;
            it.counts.problem = Some("the remedy".into());
        },
        |it| {
            it.counts.workers = 0;
            it.counts.running = 0;
            it.backlog.due = 1;
        },
        |it| it.counts.expired_locks = 1,
        |it| {
            it.counts.blocked = 1;
            it.counts.idle_workers = 1;
        },
        |it| it.counts.retrying = 1,
    ];
    for (fault, verb) in faults.into_iter().zip(["is", "waits", "waits", "has", "waits", "has"]) {
        let text = with(fault).1.concat();
        assert!(text.contains(&format!("1 job of jobs-0 {verb}")), "{text}");
    }
}
