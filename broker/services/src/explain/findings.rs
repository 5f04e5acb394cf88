//! The explanation of one partition, and the sentences used both for partitions with and without a leader.

use indicatif::HumanCount;
use millrace_cluster::Liveness;
use millrace_node::api::reports::DiskFault;
use millrace_types::BrokerId;
use millrace_types::shell::fill;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::facts::{PartitionFacts, TopicFacts};
use crate::degraded;
use crate::unmovable::{Reason, advice_to_delete};

/// The health of a partition, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// It has a leader, and all replicas are in sync.
    Healthy,
    /// Its replicas move to other brokers.
    Moving,
    /// A disk or a follower delays writes, uploads to the remote store are stalled, or a mirror is behind its source.
    /// A broker that runs but does not report its state counts too.
    Slow,
    /// It serves clients, but tolerates fewer failures than it should.
    UnderReplicated,
    /// It is a mirror that has stopped copying its source.
    Stopped,
    /// It has a leader, but refuses all writes, those with acks=all, or those that need room in a full pool.
    Unwritable,
    /// The responding broker knows no leader that it can name to clients.
    Unavailable,
}

impl Health {
    /// Returns the name used in both text and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Moving => "moving",
            Self::Slow => "slow",
            Self::UnderReplicated => "under-replicated",
            Self::Stopped => "stopped",
            Self::Unwritable => "unwritable",
            Self::Unavailable => "unavailable",
        }
    }
}

/// The explanation of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionExplanation {
    /// The partition's number.
    pub partition: i32,
    /// Its health.
    pub health: Health,
    /// The broker that leads it, if any.
    pub(crate) leader: Option<i32>,
    /// One line: what it waits for, or its leader, replicas and tiers if it is healthy.
    pub summary: String,
    /// The facts behind the summary; empty for a healthy partition.
    pub findings: Vec<String>,
    /// The steps and commands that would help.
    pub advice: Vec<String>,
}

/// An explanation that is being written.
pub(super) struct Findings<'a> {
    pub(super) topic: &'a TopicFacts,
    pub(super) partition: &'a PartitionFacts,
    pub(super) written: PartitionExplanation,
}

impl<'a> Findings<'a> {
    /// Creates an empty explanation. The partition counts as healthy until a problem is recorded.
    pub(super) fn new(topic: &'a TopicFacts, partition: &'a PartitionFacts) -> Self {
        let written = PartitionExplanation {
            partition: partition.number,
            health: Health::Healthy,
            leader: None,
            summary: String::new(),
            findings: Vec::new(),
            advice: Vec::new(),
        };
        Self { topic, partition, written }
    }

    pub(super) fn say(&mut self, finding: String) {
        push_once(&mut self.written.findings, finding);
    }

    /// Adds a fact that is no problem. A healthy partition has no findings, so there it extends the summary.
    pub(super) fn mention(&mut self, fact: String) {
        if self.written.health == Health::Healthy {
            self.written.summary = format!("{} {fact}", self.written.summary);
        } else {
            self.say(fact);
        }
    }

    pub(super) fn advise(&mut self, advice: String) {
        push_once(&mut self.written.advice, fill(&advice, &[("TOPIC", &self.topic.name)]));
    }

    /// Records a problem of severity `health`. If it is worse than all earlier ones, the summary becomes "It waits for
    /// `awaited`."
    pub(super) fn wait(&mut self, health: Health, awaited: &str) {
        if health > self.written.health {
            self.written.health = health;
            self.written.summary = format!("It waits for {awaited}.");
        }
    }

    pub(super) fn name_voters(&mut self) {
        let assignment = &self.partition.assignment;
        let majority = self.partition.majority();
        let voters = self.partition.voters();
        match voters[..] {
            [only] if assignment.replicas == [only] => self.say(format!("Broker {only} has the only replica.")),
            [only] => self.say(format!("Broker {only} is the only voter.")),
            ref voters => self.say(format!("The voters are {}; a majority is {majority}.", brokers(voters))),
        }
        for witness in voters.into_iter().filter(|id| assignment.has_witness(*id)) {
            self.say(format!("Broker {witness} is a witness, which stores no records."));
        }
    }

    /// Describes the degraded brokers of the partition.
    pub(super) fn name_degraded(&mut self) {
        let topic = self.topic;
        let partition = self.partition;
        for verdict in partition.assignment.involved().filter_map(|id| topic.degradation(id)) {
            self.say(degraded::summary(&verdict) + ".");
            self.advise(degraded::advice(&verdict));
        }
    }

    /// Describes a broker that no other broker has a session with.
    pub(super) fn name_absent(&mut self, id: BrokerId) {
        let gossip = match self.topic.brokers.get(&id).and_then(|broker| broker.gossip) {
            Some(Liveness::Alive) => {
                ", but it was seen a moment ago: it has just stopped, or the network to it works in only one direction"
            }
            Some(Liveness::Down) => ", and the other brokers consider it down",
            Some(Liveness::Suspect) | None => "",
        };
        self.say(format!("Broker {id} is unreachable{gossip}."));
    }

    /// Adds a finding that two running brokers have no session with each other. Returns a phrase for the summary, which
    /// completes "It waits for ...".
    pub(super) fn name_cut(&mut self, one: BrokerId, other: BrokerId) -> String {
        let pair = brokers(&[one, other]);
        self.say(format!(
            "There is no session between {pair}, although both run: the network between them is cut in at least one \
             direction, or one refuses the other."
        ));
        self.advise(format!("Check that {pair} reach each other's peer address, and look for refusals in their logs."));
        format!("a session between {pair}")
    }

    /// Adds findings if broker `id` has disk faults, or runs but has not opened its replica. In that case, returns a
    /// phrase for the summary, which completes "It waits for ...".
    pub(super) fn name_faults(&mut self, id: BrokerId) -> Option<String> {
        let Some(report) = self.partition.reports.get(&id) else {
            return self.topic.has_reported(id).then(|| {
                self.say(format!("Broker {id} runs without its replica: the log is being opened, or cannot be."));
                self.advise(format!("If that lasts, read the errors in the log of broker {id}."));
                format!("broker {id} to open its replica")
            });
        };
        if let Some(cause) = &report.reopening {
            self.say(format!("The replica on broker {id} is offline: {cause}."));
            self.advise(super::advice_for_reopening(id));
            return Some(format!("broker {id} to open its replica"));
        }
        let remedies: Vec<String> = report.faults.iter().map(|fault| self.name_fault(id, *fault)).collect();
        remedies.into_iter().next()
    }

    fn name_fault(&mut self, id: BrokerId, fault: DiskFault) -> String {
        let violation = self.partition.reports.get(&id).and_then(|report| report.violation.as_ref());
        if let Some(violation) = violation.filter(|_| fault == DiskFault::Failed) {
            self.say(format!("Broker {id} has stopped its replica at a violated invariant: {violation}."));
            self.advise(super::advice_for_violation(id));
            return format!("a restart of broker {id}");
        }
        match fault {
            DiskFault::Hung => {
                self.say(format!("The disk of broker {id} hangs: a write or flush does not end."));
                self.advise(format!("Check the disk of broker {id}."));
                format!("the disk of broker {id} to answer")
            }
            DiskFault::Full => {
                self.say(format!("The disk of broker {id} is full."));
                self.advise(format!(
                    "Make room on broker {id}, for example with `millrace topic alter TOPIC --config \
                     retention.bytes=SIZE`, which deletes old records if the topic's cleanup.policy has `delete`."
                ));
                format!("room on the disk of broker {id}")
            }
            DiskFault::NoRoom => {
                self.say(format!(
                    "Broker {id} lacks disk space: its copy does not fit beside the reserve of the disk."
                ));
                self.advise(format!(
                    "Make room on broker {id}, or lower replica.move.reserve.bytes. The copy then goes on by itself. \
                     `millrace cluster status` shows the missing space."
                ));
                format!("disk space on broker {id}")
            }
            DiskFault::Failed => {
                self.say(format!("The log on broker {id} is not served to its end: a flush failed, or it is corrupt."));
                self.advise(format!(
                    "Read the errors in the log of broker {id}, repair its disk, and restart it. If the only replica \
                     is corrupt, restore its segment from a copy, or give up the corrupt batches with `millrace topic \
                     alter TOPIC --config unclean.recovery.strategy=after:0`."
                ));
                format!("a restart of broker {id} on a sound disk")
            }
            DiskFault::Corrupt => {
                self.say(format!("Broker {id} has corrupt records, which only a good copy can repair."));
                self.advise(String::from(
                    "If no replica has them, give up only those records with `millrace topic alter TOPIC --config \
                     unclean.recovery.strategy=after:0`.",
                ));
                format!("the repair of corrupt records on broker {id}")
            }
        }
    }

    /// Describes why the partition stays on a broker that an operation removes.
    pub(super) fn name_unmovable(&mut self) {
        let Some(unmovable) = self.partition.unmovable else { return };
        let assignment = &self.partition.assignment;
        let topics = std::slice::from_ref(&self.topic.name);
        self.say(unmovable.summary("it") + ".");
        let survives = |id| assignment.has_replica(id) && self.topic.is_running(id) && !self.partition.is_emptied(id);
        let has_survivor = assignment.involved().any(survives);
        if unmovable.reason != Reason::NoLeader {
            self.advise(unmovable.advice(topics));
        } else if !has_survivor {
            self.advise(format!("Start a broker with a replica.{}", advice_to_delete(topics)));
        }
    }

    /// Describes the move in progress, if there is one.
    pub(super) fn name_move(&mut self) {
        let assignment = &self.partition.assignment;
        let Some(target) = &assignment.reassignment else { return };
        let operation = target.operation.and_then(|number| self.topic.operations.get_key_value(&number));
        let mover =
            operation.map_or_else(|| "A reassignment".to_owned(), |(n, kind)| format!("Operation {n} ({kind})"));
        self.say(format!("{mover} moves it from {} to {}.", brokers(&assignment.replicas), brokers(&target.replicas)));
        if let Some((number, _)) = operation {
            self.advise(format!(
                "`millrace cluster status` shows the progress of operation {number}, and `millrace cluster cancel \
                 {number}` cancels it."
            ));
        }
        if self.topic.has_acceptors {
            self.wait(Health::Moving, "its leader to complete the move");
        } else {
            self.say("The move cannot end while most acceptors of the metadata log are unreachable.".to_owned());
            self.wait(Health::Moving, "a majority of the acceptors");
        }
    }
}

fn push_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

/// Names brokers in a sentence: "broker 1", or "brokers 1, 2 and 3".
pub(super) fn brokers(ids: &[BrokerId]) -> String {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    match &ids[..] {
        [] => "no broker".to_owned(),
        [only] => format!("broker {only}"),
        [first @ .., last] => {
            format!("brokers {} and {last}", first.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        }
    }
}

/// Formats a count as "1 record" or "1,200 records".
pub(super) fn records(count: u64) -> String {
    format!("{} record{}", HumanCount(count), if count == 1 { "" } else { "s" })
}
