//! Runs the readiness check until the source has stood still for long enough (rule E13).
//!
//! `promote` needs the source's high watermarks to stand still for 10 s, and to equal its last stable offsets and ours.
//! It then sweeps and imports the groups' offsets once more (E10). Before that it raises the metadata epoch, so that
//! older offsets which still wait in the executor cannot replace this last import.
//!
//! The check of `promote` gives up as soon as it is clear that it cannot pass within 14 s. If reads of the source are
//! slow, it may take up to 42 s. It adds no fence (E12) while an unmet condition needs the operator, since the fence
//! would stop the source's writers for a promotion that then fails. If the operator waives a condition about missing
//! records, the promotion counts as forced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_host::Brokers;
use millrace_metadata::Topic;
use millrace_metadata::adoption::AdoptionCommand;
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use super::carry::{Carry, Standstill, name_open};
use super::order::PromotionOrder;
use crate::change::offsets::import;
use crate::change::scope::{Scope, mirrors, names};
use crate::change::sweep::sweep;
use crate::change::transactions::start_coordinators;
use crate::change::{propose_if_supported, raise_epoch};
use crate::error::{Error, Result};
use crate::fence;
use crate::host::LocalCluster;
use crate::readiness::{CheckResults, Condition, Step, access, queues, records, setup, streams, within};
use crate::source;
use crate::timing::Timing;

/// Checks the topics of `order`, and imports their offsets and the transactional ids. Returns the mirrors, what their
/// order carries, and the unmet conditions.
pub(super) async fn check<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    order: PromotionOrder<'a>,
) -> (Vec<Arc<Topic>>, Option<Carry>, CheckResults<'a>) {
    let start = here.now().instant;
    let limit = timing.still + timing.retry_budget;
    let checks = CheckResults::new(Step::Promote, order.waived);
    let mut check = Check {
        source,
        here,
        timing,
        order,
        mirrors: Vec::new(),
        ends: BTreeMap::new(),
        still_since: start,
        carry: None,
        records: checks.fresh(),
        others: checks.fresh(),
        fence: checks,
    };
    // Reads take seconds on a large source, which must not use up the time in which it has to stand still.
    let reads = limit.max(timing.retry_budget * 7 / 2);
    let outcome = async {
        within(here, reads, check.look_first()).await?;
        within(here, 2 * reads, check.run()).await
    };
    let outcome = outcome.await;
    // A message shows only the first cases, and ids tell more than partitions.
    let mut all = check.others;
    all.merge(check.records);
    all.merge(check.fence);
    // No waiver stands in for a check that has not come to its end.
    match outcome {
        Ok(true) => return (check.mirrors, check.carry, all),
        Ok(false) => {}
        Err(error) => all.fail(Condition::Source, [error]),
    }
    (Vec::new(), None, all)
}

struct Check<'a> {
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    order: PromotionOrder<'a>,
    /// The mirrors of the last look at the records.
    mirrors: Vec<Arc<Topic>>,
    /// The source's high watermarks, each with the time at which it was last seen to move.
    ends: BTreeMap<TopicPartition, (Offset, Option<Instant>)>,
    /// All ends are known since this time, none has moved, and no transaction was open.
    still_since: Instant,
    /// The result of the last import of transactional ids.
    carry: Option<Carry>,
    records: CheckResults<'a>,
    others: CheckResults<'a>,
    fence: CheckResults<'a>,
}

impl Check<'_> {
    async fn look_first(&mut self) {
        self.look_at_records().await;
        self.look_at_others(false).await;
    }

    async fn run(&mut self) -> bool {
        let limit = self.timing.still + self.timing.retry_budget;
        let deadline = self.here.now().instant.after(limit);
        if self.order.fence {
            // The writers are not stopped for a check that is known to fail.
            if self.is_hopeless(deadline) {
                return false;
            }
            let raised = fence::raise(self.source, self.here, &self.selected()).await;
            self.fence.ok(Condition::Fence, raised);
            if !self.fence.holds() {
                return false;
            }
        }
        let deadline = self.here.now().instant.after(limit);
        // Even a hopeless check looks twice, so that it can name the partitions that are still written.
        loop {
            let left = self.still_since.after(self.timing.still).since(self.here.now().instant);
            self.here.sleep(left.min(self.timing.still / 10).max(self.timing.poll)).await;
            if self.look_at_records().await && self.look_at_others(true).await && self.look_at_records().await {
                break;
            }
            if self.is_hopeless(deadline) {
                return false;
            }
        }
        if self.order.fence && !self.fence.has(Condition::Fence) {
            self.fence.ok(Condition::Fence, fence::confirm(self.source, &self.mirrors).await);
        }
        self.fence.holds()
    }

    fn is_hopeless(&self, deadline: Instant) -> bool {
        let earliest = self.still_since.after(self.timing.still).max(self.here.now().instant);
        self.records.needs_operator() || self.others.needs_operator() || earliest >= deadline
    }

    fn selected(&self) -> Vec<Arc<Topic>> {
        let names: Option<BTreeSet<&str>> = self.order.topics.map(|names| names.iter().map(String::as_str).collect());
        let mut mirrors = mirrors(&self.here.image());
        mirrors.retain(|topic| names.as_ref().is_none_or(|names| names.contains(&*topic.name)));
        mirrors
    }

    /// Whether the source has stood still for long enough, and we have all its records.
    async fn look_at_records(&mut self) -> bool {
        let asked_at = self.here.now().instant;
        let mirrors = self.selected();
        let mut checks = self.records.fresh();
        let positions = records::look(self.source, self.here, &mirrors, &mut checks).await;
        let now = self.here.now().instant;
        let still = self.timing.still;
        for (at, position) in checks.ok(Condition::Source, positions).into_iter().flatten() {
            let moved_at = self.moved_at(at, position.high, now);
            let is_written =
                moved_at.is_some_and(|moved| asked_at.since(moved) < still) || position.stable > position.high;
            checks.add(Condition::Written, is_written.then(|| format!("{} at the source", position.name)));
            let most = if checks.is_waived(Condition::Written) { Offset::MAX } else { position.high };
            checks.add(Condition::Behind, position.lack(position.high..=most));
        }
        // The marker of an open transaction will move the end.
        let resets = |condition| checks.has(condition) && !checks.is_waived(condition);
        if resets(Condition::OpenTransactions) || resets(Condition::Source) {
            self.still_since = now;
        }
        self.mirrors = mirrors;
        self.records = checks;
        self.records.holds() && asked_at.since(self.still_since) >= still
    }

    /// Takes in the source's end of a partition, and returns the time at which it has last moved.
    fn moved_at(&mut self, at: TopicPartition, end: Offset, now: Instant) -> Option<Instant> {
        let moved_at = match self.ends.get(&at) {
            Some((known, moved_at)) if *known == end => return *moved_at,
            known => known.map(|_| now),
        };
        self.ends.insert(at, (end, moved_at));
        if moved_at.is_none() || !self.records.is_waived(Condition::Written) {
            self.still_since = now;
        }
        moved_at
    }

    /// Whether settings, ACLs, quotas, users and groups are ready. The last look also imports the offsets.
    async fn look_at_others(&mut self, is_last: bool) -> bool {
        let mut checks = self.others.fresh();
        let result = self.compare_others(is_last, &mut checks).await;
        self.carry = checks.ok(Condition::Source, result).flatten();
        self.others = checks;
        self.others.holds()
    }

    async fn compare_others(&self, is_last: bool, checks: &mut CheckResults<'_>) -> Result<Option<Carry>> {
        let source = self.source;
        let here = self.here;
        let names = names(&self.mirrors);
        if is_last {
            // Older offsets may still wait in the executor, and would replace the last import if they had its epoch.
            let level_at = (!self.records.has(Condition::Behind) && !self.records.has(Condition::Stopped))
                .then(|| here.now().wall);
            checks.ok(Condition::Offsets, raise_epoch(here, &self.mirrors, level_at).await);
            checks.ok(Condition::Offsets, propose_if_supported(here, AdoptionCommand::RaiseImportFloor).await);
        }
        let scope = Scope::of_link(here)?;
        let cluster = source::cluster(source).await?;
        let wanted = setup::follow(source, here, self.timing, &scope, &cluster, self.order.topics, checks).await?;
        queues::schemas(&scope, &cluster, &wanted.topics, checks);
        // The offsets in an open transaction end with it, and the promotion does not carry such a one.
        let (groups, unread) = if is_last && !checks.is_waived(Condition::OpenTransactions) {
            source::groups(source, &cluster, &names).await
        } else {
            source::groups_in_use(source, &cluster, &names).await
        };
        let is_complete = unread.is_empty();
        let is_open =
            |error: &Error| matches!(error, Error::Source(it) if it.code() == Some(ErrorCode::UnstableOffsetCommit));
        let (open, unread): (Vec<_>, Vec<_>) = unread.into_iter().partition(is_open);
        checks.fail(Condition::OpenTransactions, open);
        checks.fail(Condition::Offsets, unread);
        queues::look(source, here, &cluster, &names, &groups, checks).await;
        streams::look(source, here, &cluster, &names, &groups, checks).await;
        access::look(source, &scope, &cluster, &names, &groups, checks).await;
        let readers =
            checks.ok(Condition::Members, source::readers(source, &groups, &names).await).into_iter().flatten();
        checks.add(Condition::Members, readers.map(|(group, topic)| format!("{group} reads {topic} at the source")));
        if is_last && checks.holds() {
            if is_complete {
                checks.fail(
                    Condition::Offsets,
                    sweep(source, here, self.timing, &scope.image, &self.mirrors, &groups).await,
                );
            }
            let reports = here.reports().await;
            let end = |at| Some(self.ends.get(&at)?.0.min(reports.get(&at).map_or(Offset::MAX, |report| report.end)));
            for result in import(here, self.timing, &scope.image, &groups, end).await {
                let kept = checks.ok(Condition::Offsets, result).flatten();
                checks.add(Condition::MovedGroups, kept);
            }
        }
        Ok(self.look_at_transactions(is_last, scope.image.epoch(), &cluster, checks).await)
    }

    async fn look_at_transactions(
        &self,
        is_last: bool,
        read: u64,
        cluster: &source::Cluster,
        checks: &mut CheckResults<'_>,
    ) -> Option<Carry> {
        let Self { source, here, timing, .. } = *self;
        if is_last {
            let mirrors = self.mirrors.iter().map(|topic| (&*topic.name, &**topic)).collect();
            let ends = self.ends.iter().map(|(at, (end, _))| (*at, *end)).collect();
            let standstill = Standstill { source, here, timing, cluster, mirrors, ends, reports: here.reports().await };
            return standstill.carry(read, checks).await;
        }
        if self.records.has(Condition::OpenTransactions) {
            name_open(source, cluster, &names(&self.mirrors), checks).await;
        }
        if cluster.topics.contains_key(millrace_metadata::TRANSACTION_STATE) {
            // They elect their leaders while the source stands still. The import reports a failure.
            drop(start_coordinators(here).await);
        }
        None
    }
}
