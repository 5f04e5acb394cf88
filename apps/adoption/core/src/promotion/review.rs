//! The steps after the cuts: the source's last deletions (rule E3), and the transactions that may be torn (rule E14).
//!
//! A forced promotion reports the transactions that may be torn. It distinguishes them by the last time at which all
//! partitions were caught up with the source:
//!
//! - A transaction that ended before that time has all its records here. If a partition lacks its marker, the leader
//!   aborts the transaction at the cut, and reports it.
//! - A later transaction may have left no trace in some partition, so no leader can report it. The promotion therefore
//!   lists each producer that has a marker in some partition, and was active there since that time. It allows a margin
//!   of a minute for the source's clocks.
//!
//! A transaction can also be torn between these topics and one that was promoted earlier. So the promotion searches
//! that topic for producers too, but only if the present topics have not been caught up since its promotion.
//!
//! A consumer may wait beyond a mirror's end during a forced promotion. It has then read records of the source that lie
//! above the cut. It notices that only if it names the leader epoch of its last record, or fetches before new records
//! reach its offset.
//!
//! After `--accept-loss`, the command says for how many seconds commits may be missing. That bound can be a minute
//! above the age in `adopt status`, because the cluster stores the time of its last import only once a minute.

use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text, together};
use millrace_metadata::Topic;
use millrace_metadata::adoption::Promotion;
use millrace_types::acl::Operation;
use millrace_types::{ProducerId, Timestamp, TopicPartition};

use super::order::{Cut, Promoted};
use crate::error::{Error, Result, some_of};
use crate::host::LocalCluster;
use crate::readiness::records::span;
use crate::readiness::{CheckResults, Condition, FailedCondition, Step, within};
use crate::source::{self, Cluster, End, ask};
use crate::timing::Timing;

/// The milliseconds by which the source's clocks, which stamp the markers, may be behind ours.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// Returns the further things that a promotion has to name. `ours` are the brokers of this cluster. A forced promotion
/// has no `source`.
pub fn review<'a>(
    source: Option<&'a dyn Brokers>,
    ours: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    promoted: &'a Promoted,
) -> LocalBoxFuture<'a, Vec<FailedCondition>> {
    Box::pin(async move {
        let limit = Timing::default().retry_budget;
        let mut checks = CheckResults::new(Step::Force, &[]);
        if let Some(source) = source {
            let work = await_deletions(source, here, &promoted.partitions);
            let kept = within(here, limit, work).await.and_then(|kept| kept);
            let unknown = |error: Error| vec![format!("any records that the source has lately deleted ({error})")];
            checks.add(Condition::LeftBehind, kept.unwrap_or_else(unknown));
        }
        let lossy = [Condition::Source, Condition::Written, Condition::Behind, Condition::Stopped];
        if source.is_none() || promoted.unmet.iter().any(|one| lossy.contains(&one.condition)) {
            let result = within(here, limit, name_torn(ours, here, promoted, &mut checks)).await;
            checks.ok(Condition::TornTransactions, result.and_then(|result| result));
        }
        checks.unmet()
    })
}

fn leader(cluster: &Cluster, name: &str, number: i32) -> Result<Target> {
    let leader = cluster.topics.get(name).and_then(|topic| topic.leader(number));
    let missing = || Error::refused(format!("{name}-{number} has no leader here"));
    leader.map(|leader| Target::Broker(leader.broker.0)).ok_or_else(missing)
}

/// Waits for the leaders to delete the records that only the delay has kept, and describes those that stay.
async fn await_deletions(source: &dyn Brokers, here: &dyn LocalCluster, cuts: &[Cut]) -> Result<Vec<String>> {
    let timing = Timing::default();
    let deadline = here.now().instant.after(timing.retry_budget / 2);
    let image = here.image();
    let theirs = source::cluster(source).await?;
    let is_checked = |topic: &Topic| {
        topic.adopted.as_ref().is_some_and(|adopted| adopted.promotion == Some(Promotion::Checked))
            && topic.settings.allows_trimming()
            && image.link_of(topic).is_some()
            && theirs.origin_of(topic).is_some()
    };
    let cuts: Vec<&Cut> =
        cuts.iter().filter(|cut| image.topic(&cut.topic).is_some_and(|one| is_checked(one))).collect();
    let mut names: Vec<&str> = cuts.iter().map(|cut| cut.topic.as_str()).collect();
    names.dedup();
    let their_starts = source::ends(source, &theirs, &names, End::Start).await;
    loop {
        let reports = here.reports().await;
        let mut kept = Vec::new();
        for cut in &cuts {
            let name = &cut.topic;
            let number = cut.partition;
            let report = image.topic(name).and_then(|topic| reports.get(&TopicPartition::new(topic.id, number)));
            let offsets = report.map_or(0, |report| report.start)..their_starts.of(name, number)?.min(cut.cut);
            if !offsets.is_empty() {
                kept.push(format!("{} of {name}-{number}, which the source has deleted", span(&offsets)));
            }
        }
        if kept.is_empty() || here.now().instant >= deadline {
            return Ok(kept);
        }
        here.sleep(timing.poll).await;
    }
}

/// A transaction has all its records before its first marker. So if it ended while all partitions were still level,
/// each has its records, and names it if the cut aborts it. A later one may have left no trace in some partition.
async fn name_torn(
    ours: &dyn Brokers,
    here: &dyn LocalCluster,
    promoted: &Promoted,
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let image = here.image();
    let reports = here.reports().await;
    let own = source::cluster(ours).await?;
    let level_at =
        |cut: &Cut| Some(reports.get(&TopicPartition::new(image.topic(&cut.topic)?.id, cut.partition))?.level_at);
    // A mirror in its first copy was never level.
    let is_copied =
        |cut: &Cut| image.topic(&cut.topic).and_then(|one| one.adopted.as_ref()).is_some_and(|one| one.is_copied);
    let (earlier, mut cuts): (Vec<&Cut>, Vec<&Cut>) =
        promoted.partitions.iter().partition(|cut| promoted.reviewed.contains(&cut.topic));
    let Some(since) = cuts.iter().map(|&cut| level_at(cut).filter(|_| is_copied(cut))).min() else { return Ok(()) };
    // A topic that was promoted earlier has a torn part only if the others have been behind ever since.
    cuts.extend(
        earlier
            .into_iter()
            .filter(|cut| image.topic(&cut.topic).and_then(|one| one.adopted.as_ref()).map(|one| one.level_at) > since),
    );
    let since = since.map_or(Timestamp::MIN, |at| at.saturating_sub(CLOCK_MARGIN_MS));
    let mut places = BTreeMap::<ProducerId, Vec<String>>::new();
    let reads = cuts.iter().map(|cut| producers(ours, &own, &cut.topic, cut.partition, since));
    for (cut, found) in cuts.iter().zip(together(reads).await) {
        for producer in checks.ok(Condition::TornTransactions, found).into_iter().flatten() {
            places.entry(producer).or_default().push(format!("{}-{}", cut.topic, cut.partition));
        }
    }
    for (producer, partitions) in places {
        // The condition shows only the first ten producers.
        let partitions = some_of(&partitions);
        tracing::warn!(producer, %partitions, "the promotion may have torn the last transactions of a producer");
        checks.add(Condition::TornTransactions, [format!("producer {producer} (in {partitions})")]);
    }
    Ok(())
}

/// The producers that have a marker in the partition, and were active `since` this time.
async fn producers(
    ours: &dyn Brokers,
    own: &Cluster,
    name: &str,
    number: i32,
    since: Timestamp,
) -> Result<Vec<ProducerId>> {
    let topic = TopicRequest::default().with_name(text(name).into()).with_partition_indexes(vec![number]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    let response = ask!(ours, leader(own, name, number)?, DescribeProducers, request)?;
    let mut found = Vec::new();
    for row in response.topics.iter().flat_map(|topic| &topic.partitions) {
        source::check("DescribeProducers", row.error_code, Operation::Read, name)?;
        let recent =
            row.active_producers.iter().filter(|one| one.coordinator_epoch >= 0 && one.last_timestamp >= since);
        found.extend(recent.map(|one| one.producer_id.0));
    }
    Ok(found)
}
