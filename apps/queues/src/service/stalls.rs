//! Names the reasons why jobs do not move, each with its remedy.

#[cfg(test)]
mod tests;

use std::time::Duration;

use millrace_node::group::{Backlog, DelayCapacity};
use millrace_services::lag::jobs::{PartitionJobs, QueueJobs};
use millrace_types::Timestamp;
use millrace_types::shell::fill;

/// A due job that has waited for this many seconds is late.
const LATE: f64 = 30.0;

const WITHOUT_ORDER: &str = "A queue without order needs far less: `millrace queue alter GROUP --set \
                             share.ordering=none --force` ends the order.";

/// The facts about a queue that come from the metadata.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) id: String,
    pub(super) now: Timestamp,
    /// Whether the coordinator is new enough to count workers.
    pub(super) knows_workers: bool,
    pub(super) reads_committed: bool,
    pub(super) lock_duration: Duration,
    /// Its topics that no longer exist.
    pub(super) deleted: Vec<String>,
    /// One of its topics that is a mirror.
    pub(super) mirror: Option<String>,
    /// Its dead-letter topic, if that is a mirror.
    pub(super) mirrored_letters: Option<String>,
    /// One of its topics whose retention does not spare its jobs.
    pub(super) unbound: Option<String>,
    /// The reason why a dead letter would be refused.
    pub(super) letter_refusal: Option<String>,
}

type QueueCause = fn(&Facts, &QueueJobs) -> Option<String>;
type PartitionCause = fn(&Facts, &PartitionJobs) -> Option<String>;

/// The causes in a partition. Lists show only a queue's first problem, so the gravest come first.
const OF_PARTITION: [PartitionCause; 15] = [
    no_leader,
    refused_producers,
    lost_jobs,
    waiting_letters,
    no_memory,
    unreadable,
    open_transaction,
    no_worker,
    expired_locks,
    long_run,
    no_place_in_flight,
    busy_key,
    back_off,
    idle_workers,
    busy_workers,
];
const OF_QUEUE: [QueueCause; 6] = [no_topic, deleted_topics, mirror, refused_letters, unbound_topic, hidden_topic];

/// Returns one text for each cause that applies, however many partitions have it.
pub(super) fn problems(facts: &Facts, queue: &QueueJobs) -> Vec<String> {
    let first = |cause: &PartitionCause| {
        let mut texts =
            queue.partitions.iter().filter_map(|one| Some(fill(&cause(facts, one)?, &[("TOPIC", &one.topic)])));
        let text = texts.next()?;
        Some(match texts.count() {
            0 => text,
            more => format!("{text} {more} more partition(s) have this problem."),
        })
    };
    let all = OF_PARTITION.iter().filter_map(first).chain(OF_QUEUE.iter().filter_map(|cause| cause(facts, queue)));
    all.map(|text| fill(&text, &[("GROUP", &facts.id)])).collect()
}

/// The problems that an explanation of the topic shows. They need only the coordinator's counts.
pub(super) fn of_counts(it: &PartitionJobs) -> Vec<String> {
    let causes: [PartitionCause; 3] = [waiting_letters, no_place_in_flight, no_memory];
    causes.iter().filter_map(|cause| cause(&Facts::default(), it)).collect()
}

/// The offsets that an open transaction holds back.
pub(super) fn undecided(facts: &Facts, it: &PartitionJobs) -> i64 {
    let backlog = it.backlog.as_ref().filter(|_| facts.reads_committed);
    backlog.map_or(0, |backlog| (backlog.high_watermark - backlog.stable).min(backlog.due))
}

/// The whole seconds for which the oldest job has waited, if it is late and a worker could take one.
fn lateness(facts: &Facts, it: &PartitionJobs) -> Option<u64> {
    let counts = it.counts.as_ref()?;
    let backlog = it.backlog.as_ref()?;
    let admits = !counts.is_full && counts.room != DelayCapacity::Full && !backlog.is_unreadable;
    let is_offered = counts.free > 0 || (admits && backlog.due > undecided(facts, it));
    it.lag(facts.now).seconds.filter(|seconds| is_offered && *seconds >= LATE).map(|seconds| seconds as u64)
}

/// Returns `count` with the noun, as in "1 job" and "2 jobs".
fn jobs(count: i64) -> String {
    format!("{count} {}", form(count, "job", "jobs"))
}

/// Returns the words that agree with `count`.
const fn form(count: i64, one: &'static str, several: &'static str) -> &'static str {
    if count == 1 { one } else { several }
}

fn no_leader(_: &Facts, it: &PartitionJobs) -> Option<String> {
    it.backlog.is_none().then(|| {
        format!(
            "{it} has no leader that answers, so its jobs are neither delivered nor counted. `millrace explain \
             TOPIC` names the cause."
        )
    })
}

fn refused_producers(_: &Facts, it: &PartitionJobs) -> Option<String> {
    Some(format!("{it} refuses producers. {}", it.backlog.as_ref()?.refusal.as_ref()?))
}

fn lost_jobs(_: &Facts, it: &PartitionJobs) -> Option<String> {
    (it.lost() > 0).then(|| {
        format!(
            "Up to {} of {it} {} again, or restore the topic. Once the queue is empty, a purge clears this count.",
            jobs(it.lost()),
            form(
                it.lost(),
                "is lost: its record was deleted before it was finished. Send it",
                "are lost: their records were deleted before they were finished. Send them"
            )
        )
    })
}

fn waiting_letters(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    let wait = form(counts.dead, "waits for its dead letter", "wait for their dead letters");
    Some(format!("{} of {it} {wait}. {}", jobs(counts.dead), counts.problem.as_ref()?))
}

fn no_memory(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    let effect = match counts.room {
        DelayCapacity::Ample => return None,
        DelayCapacity::Scarce => format!("{it} takes no more delayed jobs"),
        DelayCapacity::Full => {
            format!("The jobs of {it} from offset {} on may wait, and it takes no more", counts.next)
        }
    };
    let text = effect + ", because the coordinator lacks memory for delayed jobs. Raise memory.budget.bytes.";
    let is_full = counts.room == DelayCapacity::Full;
    Some(if is_full {
        format!("{text} Otherwise it goes on as its delayed jobs become due. {WITHOUT_ORDER}")
    } else {
        text
    })
}

/// Warns if an ordered queue may be unable to keep the `records` of the scheduled topic `name` in `pool` bytes.
pub(super) fn crowded(name: &str, records: i64, pool: usize) -> Option<String> {
    let needed = Backlog::delay_bytes(records, records, true);
    (needed > i64::try_from(pool).unwrap_or(i64::MAX)).then(|| {
        format!(
            "Up to {records} jobs in topic {name} are delayed. With order by key they need {needed} bytes of the pool \
             delayed_jobs, which has {pool}. All jobs behind those that fit, even due ones, wait until earlier ones \
             are due. Raise memory.budget.bytes. {WITHOUT_ORDER}"
        )
    })
}

fn unreadable(_: &Facts, it: &PartitionJobs) -> Option<String> {
    it.backlog.as_ref()?.is_unreadable.then(|| {
        format!(
            "The leader of {it} cannot read the next job: it is corrupt, or has not come from the remote store yet. \
             If this lasts, `millrace explain TOPIC` names the cause."
        )
    })
}

fn open_transaction(facts: &Facts, it: &PartitionJobs) -> Option<String> {
    let backlog = it.backlog.as_ref()?;
    (backlog.due > 0 && backlog.due == undecided(facts, it)).then(|| {
        format!(
            "The jobs of {it} from offset {} on wait for an open transaction. Its producer must commit or abort it; \
             `millrace transaction list` names it.",
            backlog.stable
        )
    })
}

fn no_worker(facts: &Facts, it: &PartitionJobs) -> Option<String> {
    let waiting = it.waiting().unwrap_or(0) + it.count(|counts| counts.retrying);
    let is_deserted = facts.knows_workers && it.count(|counts| counts.workers + counts.running) == 0;
    (waiting > 0 && is_deserted && facts.mirror.is_none()).then(|| {
        format!(
            "{} of {it} {}, and no worker reads it. Start a share consumer in this group, or run \
             `millrace queue work GROUP -- COMMAND`.",
            jobs(waiting),
            form(waiting, "waits", "wait")
        )
    })
}

fn expired_locks(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let expired = it.count(|counts| counts.expired_locks);
    (expired > 0).then(|| {
        format!(
            "The {} of {} of {it} {} may run again. Look for workers that \
             crash or hang. For slow jobs, raise share.record.lock.duration.ms and share.worker.max.lock.ms.",
            form(expired, "lock", "locks"),
            jobs(expired),
            form(expired, "has expired lately, so it", "have expired lately, so these")
        )
    })
}

fn long_run(facts: &Facts, it: &PartitionJobs) -> Option<String> {
    let longest = it.counts.as_ref()?.longest_run;
    (longest > facts.lock_duration).then(|| {
        format!(
            "A worker has held a job of {it} for {} s. If it hangs, restart it. Otherwise it keeps the lock for up \
             to share.worker.max.lock.ms. With share.worker.max.jobs=1, no other jobs wait in its buffer.",
            longest.as_secs()
        )
    })
}

fn no_place_in_flight(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    let is_stuck = counts.idle_workers > 0 || counts.running < counts.blocked + counts.retrying + counts.dead;
    (counts.is_full && counts.free == 0 && is_stuck).then(|| {
        format!(
            "Later jobs of {it} wait, because share.partition.max.record.locks is reached: {} running, {} \
             retrying, {} behind their keys, and {} without a letter. Raise it if most are running, and otherwise \
             memory.budget.bytes.",
            counts.running, counts.retrying, counts.blocked, counts.dead
        )
    })
}

fn busy_key(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    (counts.blocked > 0 && counts.free == 0 && counts.idle_workers > 0).then(|| {
        format!(
            "{} of {it} {} for an earlier job of {} key, which runs, retries or is delayed. Finish that \
             job, or spread the jobs over more keys. Give delayed jobs keys of their own.",
            jobs(counts.blocked),
            form(counts.blocked, "waits", "wait"),
            form(counts.blocked, "its", "their")
        )
    })
}

fn back_off(_: &Facts, it: &PartitionJobs) -> Option<String> {
    let retrying = it.count(|counts| counts.retrying);
    (retrying > 0).then(|| {
        format!(
            "{} of {it} {} for a retry. Once the cause is fixed, `millrace queue \
             retry GROUP` ends the back-off.",
            jobs(retrying),
            form(retrying, "has failed, and waits", "have failed, and wait")
        )
    })
}

fn idle_workers(facts: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    let late = lateness(facts, it)?;
    (counts.idle_workers > 0 && counts.running == 0).then(|| {
        format!(
            "A job of {it} has been due for {late} s, but {} idle worker(s) take none. If this lasts, check that \
             they poll, reach the leader, may READ the topic, and are within their quotas.",
            counts.idle_workers
        )
    })
}

fn busy_workers(facts: &Facts, it: &PartitionJobs) -> Option<String> {
    let counts = it.counts.as_ref()?;
    let late = lateness(facts, it)?;
    (counts.workers > 0 && counts.idle_workers == 0).then(|| {
        format!("A job of {it} has been due for {late} s, and all {} worker(s) are busy. Add workers.", counts.workers)
    })
}

fn no_topic(_: &Facts, queue: &QueueJobs) -> Option<String> {
    let text = "The queue has no topic: it was deleted, or none was named yet. Run `millrace queue create GROUP \
                --topic TOPIC`.";
    (queue.partitions.is_empty() && !queue.has_hidden).then(|| text.to_owned())
}

fn deleted_topics(facts: &Facts, queue: &QueueJobs) -> Option<String> {
    let name = facts.deleted.first()?;
    let kept: Vec<&str> = queue.partitions.chunk_by(|a, b| a.topic == b.topic).map(|all| &*all[0].topic).collect();
    let text = format!(
        "The queue's topic(s) {} were deleted with their jobs. Run `millrace queue create GROUP --topic TOPIC`, or \
         end this report with `millrace queue alter GROUP --topic KEPT --set share.topics=ALL_KEPT`.",
        facts.deleted.join(", ")
    );
    Some(fill(&text, &[("TOPIC", name), ("KEPT", kept.first()?), ("ALL_KEPT", &kept.join(","))]))
}

fn mirror(facts: &Facts, _: &QueueJobs) -> Option<String> {
    let name = facts.mirror.as_ref()?;
    // A promotion is refused if it leaves the dead letters behind.
    let command = match &facts.mirrored_letters {
        Some(letters) => fill("`millrace adopt promote TOPIC LETTERS`", &[("TOPIC", name), ("LETTERS", letters)]),
        None => fill("`millrace adopt promote TOPIC`", &[("TOPIC", name)]),
    };
    Some(format!("Topic {name} is a mirror, so its jobs run at the source until {command}."))
}

fn refused_letters(facts: &Facts, queue: &QueueJobs) -> Option<String> {
    let is_told = queue.partitions.iter().any(|one| waiting_letters(facts, one).is_some());
    Some(format!("No dead letter can be written. {}", facts.letter_refusal.as_ref().filter(|_| !is_told)?))
}

fn unbound_topic(facts: &Facts, _: &QueueJobs) -> Option<String> {
    let name = facts.unbound.as_ref()?;
    let text = format!(
        "Retention can delete unfinished jobs of topic {name}, because its queue.names lacks this queue. Its owner \
         can run `millrace queue alter GROUP --topic TOPIC`."
    );
    Some(fill(&text, &[("TOPIC", name)]))
}

fn hidden_topic(_: &Facts, queue: &QueueJobs) -> Option<String> {
    queue.has_hidden.then(|| "The counts leave out topics that you may not see. Ask for DESCRIBE on them.".to_owned())
}
