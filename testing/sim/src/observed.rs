//! The clients' requests and results for partitions, groups and topics. They are the input of the invariant checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;

use millrace_types::{LeaderEpoch, Offset};

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant that is broken.
    pub invariant: &'static str,
    /// A description of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}

/// A partition, identified by topic name as clients do, rather than by topic id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
}

impl Part {
    /// The partition `partition` of `topic`.
    #[must_use]
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The value of a record, unique in a run.
pub type Value = u64;

/// A logical timestamp that orders the events of a run.
pub type Tick = u64;

/// The outcome of a send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The producer has no response, and may never get one.
    Unknown,
    /// Acknowledged at this offset.
    Acked(Offset),
    /// Refused, so the record is not in the log.
    Refused,
}

/// One record that a producer sent.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// When the record was sent.
    pub invoked: Tick,
    /// Whether its producer is idempotent.
    pub idempotent: bool,
    /// Whether the record was acknowledged, was refused, or has no response.
    pub outcome: Outcome,
}

/// An acknowledged record.
#[derive(Debug, Clone, Copy)]
pub struct Ack {
    /// The record's value.
    pub value: Value,
    /// When the record was sent.
    pub invoked: Tick,
    /// When the producer received the acknowledgement.
    pub acked: Tick,
}

/// The sends, acknowledgements and reads of one partition.
#[derive(Debug, Clone, Default)]
pub struct Partition {
    /// Whether records are flushed before they are acknowledged.
    pub durable: bool,
    /// All sends, by value.
    pub sent: BTreeMap<Value, Sent>,
    /// Acknowledged records by offset, excluding records that a broker has reported as lost.
    pub acked: BTreeMap<Offset, Ack>,
    /// The value that clients have seen at each offset, excluding records that a broker has reported as lost.
    pub seen: BTreeMap<Offset, Value>,
    /// Values that were acknowledged, but that a broker later reported as lost.
    pub lost: BTreeSet<Value>,
    /// The maximum that the high watermark reached in each leader epoch. Only kept for partitions with several
    /// replicas.
    pub high_watermarks: BTreeMap<LeaderEpoch, Offset>,
    /// The highest log start offset that a client has requested by deleting records.
    pub trim_asked: Offset,
    /// The highest log start offset that was acknowledged.
    pub trim_acked: Offset,
    /// The number of times that the end of the log was lost.
    pub losses: u64,
    /// Whether the end of the log may have been lost, even if no client had seen it.
    pub may_have_lost: bool,
    /// Whether a disk operation of the partition's only replica has failed. That replica then serves only flushed
    /// records.
    pub limited: bool,
    /// Whether the simulator has corrupted flushed records. Reads must report the corruption; other operations may
    /// fail.
    pub corrupt: bool,
    /// Whether the simulator has corrupted one of several replicas. Reads may return wrong records until the broker
    /// detects the corruption. The replica must be repaired by the end of the run.
    pub has_corrupt_replica: bool,
}

impl Partition {
    /// Whether reads may return records that were never written.
    #[must_use]
    pub const fn has_corruption(&self) -> bool {
        self.corrupt || self.has_corrupt_replica
    }
}

/// One commit of a group's offset.
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    /// The offset.
    pub offset: Offset,
    /// When the commit was requested.
    pub invoked: Tick,
    /// When the commit was acknowledged, if it was.
    pub acked: Option<Tick>,
    /// An upper bound on the epoch of the coordinator that acknowledged the commit. It is the latest epoch that the
    /// responding broker had coordinated when the response arrived.
    pub epoch: LeaderEpoch,
}

/// A topic that the simulated administrator creates and deletes.
#[derive(Debug, Clone, Default)]
pub struct Churned {
    /// Whether a creation was acknowledged, and no deletion was requested since then.
    pub created: bool,
    /// Whether a deletion was acknowledged, and no creation was requested since then.
    pub deleted: bool,
    /// Whether a group member has been assigned the topic since its last creation was requested.
    pub assigned: bool,
}

/// Counts the events of compaction, transactions and groups, to show which cases a sweep has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reached {
    /// Transactions whose application has learned of their commit.
    pub committed: u64,
    /// Transactions that their application has aborted.
    pub aborted: u64,
    /// Producers that had to be replaced, because they were fenced or their transaction timed out.
    pub fenced: u64,
    /// Requests that reached a broker after their client had given up the connection.
    pub late: u64,
    /// Late requests that the simulator dropped, because version 1 of the transaction protocol cannot recognize them.
    pub unguarded: u64,
    /// Coordinators that were moved in the middle of a request.
    pub unseated: u64,
    /// Upgrades and downgrades of the copiers' group between the classic and the KIP-848 protocol.
    pub conversions: u64,
    /// Committed records that compaction has removed from at least one replica.
    pub removed: u64,
    /// The tombstones among the removed records.
    pub tombstones: u64,
    /// Records and markers that retention or DeleteRecords has removed from at least one replica.
    pub deleted: u64,
    /// Drills that have run to their end.
    pub drills: u64,
    /// Records of clients that have entered a ledger.
    pub entered: u64,
    /// Losses of the end of a ledger, in topics that acknowledge from the page cache.
    pub losses: u64,
    /// Batches out of order that a replica has accepted, because the producer's previous batch was deleted.
    pub forgotten: u64,
    /// The records whose outcome is not checked, because of such a loss or such a batch.
    pub excused: u64,
    /// Logs that were dropped below their leader's purged offset. Their high watermarks are allowed to fall.
    pub recopied: u64,
}

impl Reached {
    /// A single run may excuse this many records, because one loss can take most of a short log.
    const EXCUSED_IN_ONE_RUN: u64 = 300;
    /// A sweep may also excuse one in this many records.
    const EXCUSED_ONE_IN: u64 = 100;
    /// The same two bounds for forgotten producers.
    const FORGOTTEN_IN_ONE_RUN: u64 = 10;
    const FORGOTTEN_ONE_IN: u64 = 10_000;
    /// The same two bounds for logs that are copied again.
    const RECOPIED_IN_ONE_RUN: u64 = 50;
    const RECOPIED_ONE_IN: u64 = 100;

    /// Checks that the exceptions stay rare. Otherwise they could hide a bug that causes them.
    ///
    /// # Errors
    /// Names the count that is above its bound.
    pub fn check_exceptions(&self) -> Result<(), String> {
        let bounds = [
            ("logs are copied again", self.recopied, Self::RECOPIED_IN_ONE_RUN + self.entered / Self::RECOPIED_ONE_IN),
            ("records are excused", self.excused, Self::EXCUSED_IN_ONE_RUN + self.entered / Self::EXCUSED_ONE_IN),
            (
                "producers are forgotten",
                self.forgotten,
                Self::FORGOTTEN_IN_ONE_RUN + self.entered / Self::FORGOTTEN_ONE_IN,
            ),
        ];
        match bounds.into_iter().find(|(_, count, bound)| count > bound) {
            Some((what, count, bound)) => Err(format!("{count} {what}, but the bound for this sweep is {bound}")),
            None => Ok(()),
        }
    }
}

impl AddAssign for Reached {
    fn add_assign(&mut self, other: Self) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.fenced += other.fenced;
        self.late += other.late;
        self.unguarded += other.unguarded;
        self.unseated += other.unseated;
        self.conversions += other.conversions;
        self.removed += other.removed;
        self.tombstones += other.tombstones;
        self.deleted += other.deleted;
        self.drills += other.drills;
        self.entered += other.entered;
        self.losses += other.losses;
        self.forgotten += other.forgotten;
        self.excused += other.excused;
        self.recopied += other.recopied;
    }
}

impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { committed, aborted, fenced, late, unguarded, unseated, conversions, removed, .. } = self;
        let Self { tombstones, deleted, drills, entered, losses, forgotten, excused, recopied, .. } = self;
        write!(
            f,
            "{committed} transactions committed, {aborted} aborted, {fenced} producers fenced, {late} late requests, \
             {unguarded} dropped, {unseated} coordinators moved, {conversions} changes of the group protocol, \
             {removed} records compacted away, {tombstones} of them tombstones, {deleted} records deleted, \
             {drills} drills, {losses} ends of logs lost, {forgotten} producers forgotten, \
             {recopied} logs copied again, {excused} of {entered} records excused"
        )
    }
}

/// Counts the events of logins, ACLs and quotas, to show which cases a sweep has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Guarded {
    /// First logins of connections that have succeeded.
    pub logins: u64,
    /// Later logins that have extended a session.
    pub renewals: u64,
    /// Logins that were refused.
    pub failed_logins: u64,
    /// Connections that a broker has closed after the end of their session.
    pub ended: u64,
    /// Topics in responses for which the client had the permission.
    pub permissions: u64,
    /// Operations that were refused by the ACLs.
    pub refusals: u64,
    /// Permissions and refusals of a broker that lacked a change of the ACLs.
    pub outdated: u64,
    /// Responses that announced a wait.
    pub mutes: u64,
}

impl AddAssign for Guarded {
    fn add_assign(&mut self, other: Self) {
        self.logins += other.logins;
        self.renewals += other.renewals;
        self.failed_logins += other.failed_logins;
        self.ended += other.ended;
        self.permissions += other.permissions;
        self.refusals += other.refusals;
        self.outdated += other.outdated;
        self.mutes += other.mutes;
    }
}

impl fmt::Display for Guarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { logins, renewals, failed_logins, ended, permissions, refusals, outdated, mutes } = self;
        write!(
            f,
            "{logins} logins, {renewals} renewals, {failed_logins} logins refused, {ended} sessions ended, \
             {permissions} operations allowed, {refusals} refused, {outdated} of both by old ACLs, {mutes} mutes"
        )
    }
}
