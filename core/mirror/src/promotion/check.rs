//! The check before a promotion (rule E13).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use millrace_ask::Brokers;
use millrace_metadata::Topic;
use millrace_types::{Instant, LeaderEpoch, Offset, TopicPartition};

use super::faults::{Fault, Faults};
use super::fence;
use crate::change::offsets::import;
use crate::change::scope::{Scope, mirrors, names};
use crate::change::sweep::sweep;
use crate::change::{raise_epoch, security, topics};
use crate::error::{Result, lines};
use crate::host::Here;
use crate::report::Report;
use crate::source::{self, End};
use crate::timing::Timing;

/// Checks `topics`, or all mirrors, and imports their offsets again. Returns the mirrors, or the failing conditions.
pub(super) async fn check(
    source: &dyn Brokers,
    here: &dyn Here,
    timing: Timing,
    topics: Option<&[String]>,
    fence: bool,
) -> std::result::Result<Vec<Arc<Topic>>, Vec<String>> {
    let (start, limit) = (here.now().instant, timing.still + timing.patience);
    let mut check = Check {
        source,
        here,
        timing,
        names: topics.map(|names| names.iter().map(String::as_str).collect()),
        mirrors: Vec::new(),
        ends: BTreeMap::new(),
        still_since: start,
        records: Faults::default(),
        others: Faults::default(),
    };
    // Reads take seconds on a large source, which must not use up the time in which it has to stand still.
    if within(here, limit, check.look_first()).await.is_some()
        && within(here, limit * 2, check.run(fence)).await == Some(true)
    {
        return Ok(check.mirrors);
    }
    let mut conditions: Vec<String> = check.records.conditions().chain(check.others.conditions()).collect();
    conditions.extend(lines(check.records.errors.iter().chain(&check.others.errors)));
    if conditions.is_empty() {
        conditions.push(format!("the source or this cluster answers too slowly for a check within {limit:?}"));
    }
    Err(conditions)
}

async fn within<T>(here: &dyn Here, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), here.sleep(limit)).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

struct Check<'a> {
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    timing: Timing,
    names: Option<BTreeSet<&'a str>>,
    /// The mirrors of the last look at the records.
    mirrors: Vec<Arc<Topic>>,
    /// The source's high watermarks, each with the time at which it was last seen to move.
    ends: BTreeMap<TopicPartition, (Offset, Option<Instant>)>,
    /// All ends are known since this time, none has moved, and no transaction was open.
    still_since: Instant,
    records: Faults,
    others: Faults,
}

impl Check<'_> {
    async fn look_first(&mut self) {
        self.look_at_records().await;
        self.look_at_others(false).await;
    }

    async fn run(&mut self, fence: bool) -> bool {
        let deadline = self.here.now().instant.after(self.timing.still + self.timing.patience);
        // The writers are not stopped for a check that is known to fail.
        if fence && self.is_hopeless(deadline) {
            return false;
        }
        if fence && let Err(error) = fence::raise(self.source, self.here, &self.selected()).await {
            self.others.errors.push(error);
            return false;
        }
        // Even a hopeless check looks twice, so that it can name the partitions that are still written.
        loop {
            let left = self.still_since.after(self.timing.still).since(self.here.now().instant);
            self.here.sleep(left.min(self.timing.still / 10).max(self.timing.poll)).await;
            if self.look_at_records().await && self.look_at_others(true).await && self.look_at_records().await {
                return true;
            }
            if self.is_hopeless(deadline) {
                return false;
            }
        }
    }

    fn is_hopeless(&self, deadline: Instant) -> bool {
        let earliest = self.still_since.after(self.timing.still).max(self.here.now().instant);
        self.records.is_lasting() || self.others.is_lasting() || earliest >= deadline
    }

    fn is_selected(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    fn selected(&self) -> Vec<Arc<Topic>> {
        mirrors(&self.here.image()).into_iter().filter(|topic| self.is_selected(&topic.name)).collect()
    }

    /// Whether the source has stood still for long enough, and we have all its records.
    async fn look_at_records(&mut self) -> bool {
        let (asked_at, mirrors, mut faults) = (self.here.now().instant, self.selected(), Faults::default());
        let result = self.compare_records(&mirrors, asked_at, &mut faults).await;
        faults.errors.extend(result.err());
        if self.ends.len() < mirrors.iter().map(|topic| topic.partitions.len()).sum() {
            self.still_since = self.here.now().instant;
        }
        (self.mirrors, self.records) = (mirrors, faults);
        self.records.is_empty() && asked_at.since(self.still_since) >= self.timing.still
    }

    async fn compare_records(&mut self, mirrors: &[Arc<Topic>], asked_at: Instant, faults: &mut Faults) -> Result<()> {
        let (cluster, names) = (source::cluster(self.source).await?, names(mirrors));
        // In this order, a write between the two reads does not look like an open transaction.
        let high = source::ends(self.source, &cluster, &names, End::High).await;
        let now = self.here.now().instant;
        let (stable, reports) =
            join(source::ends(self.source, &cluster, &names, End::Stable), self.here.reports()).await;
        for topic in mirrors {
            let (name, leaders) = (&topic.name, cluster.origin_of(topic).map_or(&[][..], |theirs| &theirs.leaders));
            match (leaders.len(), topic.partitions.len()) {
                (0, _) => faults.add(Fault::NotAtSource, name.to_string()),
                (theirs, ours) if theirs == ours => {}
                (theirs, ours) => faults.add(Fault::PartitionCount, format!("{name} has {ours} of {theirs}")),
            }
            for (index, place) in (0..).zip(0..topic.partitions.len()) {
                let at = TopicPartition::new(topic.id, index);
                let mut add = |fault, detail: &str| faults.add(fault, format!("{name}-{index}{detail}"));
                let stop = reports.get(&at).and_then(|report| report.stop);
                stop.inspect(|stop| add(Fault::Stopped, &format!(" ({stop})")));
                let Some(leader) = leaders.get(place).filter(|_| stop.is_none()) else { continue };
                let (high, stable) = match (high.of(name, index), stable.of(name, index)) {
                    (Ok(high), Ok(stable)) => (high, stable),
                    (Err(error), _) | (_, Err(error)) => {
                        faults.errors.push(error);
                        continue;
                    }
                };
                if self.moved_at(at, high, now).is_some_and(|moved| asked_at.since(moved) < self.timing.still)
                    || stable > high
                {
                    add(Fault::Written, "");
                }
                if stable < high {
                    // Its marker will move the end.
                    self.still_since = now;
                    add(Fault::OpenTransaction, &format!(" from offset {stable}"));
                }
                if let Some((fault, detail)) = compare(reports.get(&at), high, leader.epoch) {
                    add(fault, &detail);
                }
            }
        }
        Ok(())
    }

    /// Takes in the source's end of a partition, and returns the time at which it has last moved.
    fn moved_at(&mut self, at: TopicPartition, end: Offset, now: Instant) -> Option<Instant> {
        let moved_at = match self.ends.get(&at) {
            Some((known, moved_at)) if *known == end => return *moved_at,
            known => known.map(|_| now),
        };
        self.ends.insert(at, (end, moved_at));
        self.still_since = now;
        moved_at
    }

    /// Whether settings, ACLs, quotas, users and groups are ready. The last look also imports the offsets.
    async fn look_at_others(&mut self, is_last: bool) -> bool {
        let mut faults = Faults::default();
        let result = self.compare_others(is_last, &mut faults).await;
        faults.errors.extend(result.err());
        self.others = faults;
        self.others.is_empty()
    }

    async fn compare_others(&self, is_last: bool, faults: &mut Faults) -> Result<()> {
        let (source, here) = (self.source, self.here);
        if is_last {
            // Older offsets may still wait in the executor, and would replace the last import if they had its epoch.
            raise_epoch(here, &self.mirrors, Some(here.now().wall)).await?;
        }
        let scope = Scope::of_link(here)?;
        let cluster = source::cluster(source).await?;
        if self.names.is_none() {
            scope.existing(&cluster).into_iter().for_each(|name| faults.add(Fault::NameTaken, name));
        }
        let followed: Vec<&str> = scope.followed(&cluster).into_iter().filter(|name| self.is_selected(name)).collect();
        faults.errors.extend(security::follow_acls(source, here, &scope).await.err());
        faults.errors.extend(security::follow_quotas(source, here, &scope).await.err());
        match security::missing_users(source, &scope.image).await {
            Ok(users) => users.into_iter().for_each(|user| faults.add(Fault::MissingUser, user)),
            Err(error) => faults.errors.push(error),
        }
        let wanted = topics::read(source, &scope.image, &cluster, &followed).await?;
        faults.errors.extend(wanted.errors);
        faults.errors.extend(topics::follow(here, &scope, &wanted.topics).await.err());
        let names = names(&self.mirrors);
        let (groups, unread) = if is_last {
            source::groups(source, &cluster, &names).await
        } else {
            source::groups_in_use(source, &cluster, &names).await
        };
        faults.errors.extend(unread);
        for (group, topic) in source::readers(source, &groups, &names).await? {
            faults.add(Fault::Members, format!("{group} reads {topic}"));
        }
        if is_last && faults.is_empty() {
            faults.errors.extend(sweep(source, here, self.timing, &scope.image, &self.mirrors, &groups).await);
            let results = import(here, self.timing, &scope.image, &groups, |at| Some(self.ends.get(&at)?.0)).await;
            faults.errors.extend(results.into_iter().filter_map(Result::err));
        }
        Ok(())
    }
}

/// Compares a partition with the source's `end`, which its leader of `epoch` has shown.
fn compare(report: Option<&Report>, end: Offset, epoch: LeaderEpoch) -> Option<(Fault, String)> {
    let Some(report) = report else { return Some((Fault::NoReport, String::new())) };
    let cause = report.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
    if report.end != end {
        return Some((Fault::NotLevel, format!(" is at offset {} of {end}{cause}", report.end)));
    }
    report.equal_in.is_none_or(|equal_in| equal_in < epoch).then_some((Fault::NotCompared, cause))
}
