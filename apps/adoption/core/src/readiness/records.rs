//! Compares the ends of the mirrors with the source's.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join;
use millrace_host::Brokers;
use millrace_metadata::Topic;
use millrace_types::{Instant, LeaderEpoch, Offset, TopicPartition};

use super::checks::CheckResults;
use super::condition::Condition;
use crate::change::scope::names;
use crate::error::Result;
use crate::host::LocalCluster;
use crate::report::{Report, Reports};
use crate::source::{self, End};
use crate::timing::Timing;

/// A running partition, at the source and here.
pub(crate) struct Position {
    /// Such as `orders-3`.
    pub(crate) name: String,
    pub(crate) high: Offset,
    pub(crate) stable: Offset,
    epoch: LeaderEpoch,
    is_compacted: bool,
    report: Option<Report>,
}

pub(crate) type Positions = BTreeMap<TopicPartition, Position>;

/// Writes offsets as users count them, with the last one.
pub(crate) fn span(offsets: &Range<Offset>) -> String {
    format!("offsets {} to {}", offsets.start, offsets.end - 1)
}

/// Adds the stops, gaps and pauses of `topics`, for which the source is not needed.
pub(crate) fn known(topics: &[Arc<Topic>], reports: &Reports, checks: &mut CheckResults<'_>) {
    for (topic, adopted) in topics.iter().filter_map(|topic| Some((topic, topic.adopted.as_ref()?))) {
        for number in 0..topic.partition_count() {
            let name = &topic.name;
            let report = reports.get(&TopicPartition::new(topic.id, number));
            let gaps = adopted.gaps.get(&number).into_iter().flatten();
            checks.add(Condition::Gaps, gaps.map(|gap| format!("{name}-{number} lacks {}", span(gap))));
            let stop = adopted.stopped.get(&number).copied().or_else(|| report?.stop).filter(|_| topic.is_mirror());
            checks.add(Condition::Stopped, stop.map(|stop| format!("{name}-{number} ({stop})")));
            let pause = report.filter(|report| report.is_paused).and_then(|report| report.error.as_ref());
            checks.add(Condition::Space, pause.map(|cause| format!("{name}-{number} ({cause})")));
        }
    }
}

/// Reads the ends of `mirrors` on both sides, and adds all conditions that need no more than that.
pub(crate) async fn look(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    mirrors: &[Arc<Topic>],
    checks: &mut CheckResults<'_>,
) -> Result<Positions> {
    let cluster = source::cluster(source).await?;
    let names = names(mirrors);
    // In this order, a write between the two reads does not look like an open transaction.
    let high = source::ends(source, &cluster, &names, End::High).await;
    let (stable, mut reports) = join(source::ends(source, &cluster, &names, End::Stable), here.reports()).await;
    // A gap is noted before the copy passes it, so these metadata are read last.
    let image = here.image();
    let now: Vec<Arc<Topic>> = mirrors.iter().filter_map(|topic| image.topic_by_id(topic.id).cloned()).collect();
    known(&now, &reports, checks);
    let mut positions = Positions::new();
    for topic in &now {
        let name = &topic.name;
        let leaders = cluster.origin_of(topic).map_or(&[][..], |theirs| &theirs.leaders);
        match (leaders.len(), topic.partitions.len()) {
            (0, _) => checks.add(Condition::Stopped, [format!("{name} (the source has deleted it, or hides it)")]),
            (theirs, ours) if theirs == ours => {}
            (theirs, ours) => checks.add(Condition::Behind, [format!("{name} has {ours} of {theirs} partitions")]),
        }
        for (number, leader) in (0..topic.partition_count()).zip(leaders) {
            let at = TopicPartition::new(topic.id, number);
            let report = reports.remove(&at);
            if crate::change::goals::has_stopped(topic, number, report.as_ref()) {
                continue;
            }
            let ends = high.of(name, number).and_then(|high| Ok((high, stable.of(name, number)?)));
            let Some((high, stable)) = checks.ok(Condition::Source, ends) else { continue };
            let name = format!("{name}-{number}");
            let is_compacted = topic.settings.compact;
            let open = (stable < high).then(|| format!("{name} from offset {stable}, at the source"));
            checks.add(Condition::OpenTransactions, open);
            positions.insert(at, Position { name, high, stable, epoch: leader.epoch, is_compacted, report });
        }
    }
    Ok(positions)
}

impl Position {
    /// Describes the partition unless its end lies in `wanted`, and its last batch is known to be the source's.
    pub(crate) fn lack(&self, wanted: impl std::ops::RangeBounds<Offset>) -> Option<String> {
        let Self { name, high, .. } = self;
        let Some(report) = &self.report else { return Some(format!("{name} has no leader here")) };
        let cause = report.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        if !wanted.contains(&report.end) {
            return Some(format!("{name} is at offset {} of {high}{cause}", report.end));
        }
        let is_compared = report.equal_in.is_some_and(|epoch| epoch >= self.epoch);
        (!is_compared).then(|| format!("{name} has yet to compare its last batch{cause}"))
    }
}

/// Waits until `mirrors` have all records that the source has now, or until `deadline`. A busy source has further ones
/// by then. An open transaction counts only in a compacted topic, where it hides the last values.
pub(crate) async fn catch_up(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    deadline: Instant,
    mirrors: &[Arc<Topic>],
    checks: &mut CheckResults<'_>,
) {
    let mut first = Positions::new();
    let soon = here.now().instant.after(timing.retry_budget / 2);
    loop {
        let mut found = checks.fresh();
        let positions = look(source, here, mirrors, &mut found).await;
        found.forget(Condition::OpenTransactions);
        for (at, now) in found.ok(Condition::Source, positions).into_iter().flatten() {
            let goal = first.get(&at).map_or(now.high, |first| first.high.min(now.high));
            let reports = now.report.as_ref().zip(first.get(&at).and_then(|first| first.report.as_ref()));
            let is_fresh = reports.is_some_and(|(now, first)| now.is_confirmed_since(first));
            let unconfirmed = || (!is_fresh).then(|| format!("{} has not heard from the source", now.name));
            found.add(Condition::Behind, now.lack(goal..).or_else(unconfirmed));
            let hides = now.is_compacted
                && now.report.as_ref().is_some_and(|ours| (ours.stable + 1..=ours.end).contains(&goal));
            found.add(Condition::OpenTransactions, hides.then(|| format!("{} from offset {}", now.name, now.stable)));
            if first.get(&at).is_none_or(|first| first.report.is_none()) {
                first.insert(at, now);
            }
        }
        // No partition is confirmed at the first look, so a lack of records counts only after some time.
        let is_hopeless = found.needs_operator() || found.is_waived(Condition::Behind);
        let limit = if is_hopeless && found.has(Condition::Behind) { soon.min(deadline) } else { deadline };
        let is_settled = !found.has(Condition::Behind) && (found.holds() || found.needs_operator());
        if is_settled || here.now().instant >= limit {
            return checks.merge(found);
        }
        here.sleep(timing.round / 16).await;
    }
}
