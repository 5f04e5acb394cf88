//! Orders a promotion, and waits for the cuts (rule E11).
//!
//! One promotion is one metadata entry, which holds at most about 15,000 topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_host::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Image, ItemError, Topic};
use millrace_types::{ErrorCode, Offset, ProducerId, TopicPartition};

use super::carry::Carry;
use super::check::check;
use super::end::look_for_strays;
use crate::change::propose;
use crate::change::scope::returned;
use crate::error::{Error, Result, some_of};
use crate::fence::{Claim, lift_fence, raise};
use crate::host::LocalCluster;
use crate::readiness::{CheckResults, Condition, FailedCondition, Step, records, within};
use crate::report::Reports;
use crate::timing::Timing;

const STILL_FENCED: &str = "the fence may still stand at the source, so run promote again";
const NO_SOURCE: &str = "--accept-loss needs no source";

/// The result of a promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Promoted {
    /// All partitions of the topics, also of those that were promoted earlier.
    pub partitions: Vec<Cut>,
    /// The conditions that were waived, skipped, or only noted.
    pub unmet: Vec<FailedCondition>,
    /// The topics whose losses an earlier command has named.
    pub reviewed: BTreeSet<String>,
}

/// The operator's wish for a checked promotion.
#[derive(Debug, Clone, Copy, Default)]
pub struct PromotionOrder<'a> {
    /// The topics; `None` for all mirrors.
    pub topics: Option<&'a [String]>,
    /// Whether ACLs first stop the writers at the source.
    pub fence: bool,
    /// The conditions that need not hold.
    pub waived: &'a [Condition],
}

/// A partition that takes writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset after the last copied record.
    pub cut: Offset,
    /// The last known end of the source.
    pub source_end: Option<Offset>,
    /// The transactions that were aborted at the cut, each with its first offset.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// Promotes the topics of `order` if they pass the check of rule E13.
///
/// A failed check lifts the fence, also that of an earlier promotion whose broker has stopped midway.
pub fn promote<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    order: PromotionOrder<'a>,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        let image = here.image();
        let mut mirrors = select(&image, order.topics)?;
        if let Some(condition) = returned(mirrors.iter().filter(|topic| image.link_of(topic).is_some())) {
            return Err(Error::refused(condition));
        }
        let mut earlier: Vec<_> = mirrors.extract_if(.., |topic| !topic.is_mirror()).collect();
        earlier.retain(|topic| image.link_of(topic).is_some() && (order.topics.is_some() || mirrors.is_empty()));
        if let Some(topic) = mirrors.iter().find(|topic| image.link_of(topic).is_none()) {
            return Err(Error::refused(format!("no link feeds topic {}, so it needs --accept-loss", topic.name)));
        }
        let _held = here.fence_lock().hold(mirrors.iter().chain(&earlier).map(|topic| topic.id))?;
        let mut unmet = revisit(source, here, timing, order, &earlier).await?;
        if !mirrors.is_empty() {
            let ids = mirrors.iter().map(|topic| topic.id).collect();
            let claim = if order.fence { Some(Claim::take(here, timing, ids).await?) } else { None };
            let outcome = check_and_order(source, here, timing, order).await;
            if let Some(claim) = claim {
                claim.release(here).await;
            }
            unmet.extend(outcome?);
        }
        let partitions = cuts(here, timing, order.topics).await?;
        unmet.extend(overtaken(&here.image(), &partitions));
        Ok(Promoted { partitions, unmet, reviewed: reviewed(&select(&image, order.topics)?) })
    })
}

/// Fences topics that are promoted already, if that is ordered, and names their stray writes.
async fn revisit(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    order: PromotionOrder<'_>,
    topics: &[Arc<Topic>],
) -> Result<Vec<FailedCondition>> {
    let mut fence = CheckResults::new(Step::Promote, order.waived);
    let mut strays = CheckResults::new(Step::Force, &[]);
    if order.fence && !topics.is_empty() {
        let claim = Claim::take(here, timing, topics.iter().map(|topic| topic.id).collect()).await?;
        let raised = within(here, 4 * timing.retry_budget, raise(source, here, topics)).await;
        claim.release(here).await;
        fence.ok(Condition::Fence, raised.and_then(|raised| raised));
    }
    let unmet = fence.conclude()?;
    look_for_strays(source, here, timing, topics, &mut strays).await;
    Ok([unmet, strays.unmet()].concat())
}

async fn check_and_order(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    order: PromotionOrder<'_>,
) -> Result<Vec<FailedCondition>> {
    let (checked, carry, checks) = check(source, here, timing, order).await;
    let mut conditions = match checks.conclude() {
        Ok(mut unmet) if !checked.is_empty() => {
            let is_blind = checks.has(Condition::Source);
            unmet.extend(old_offsets(here, &here.image(), if is_blind { &checked } else { &[] }).unmet());
            // The end of the link trusts the source less for a forced topic, so a stop forces only its own topic.
            let image = here.image();
            let has_stopped = |topic: &Arc<Topic>| {
                let adopted = image.topic_by_id(topic.id).and_then(|topic| topic.adopted.as_ref());
                checks.has(Condition::Stopped) && adopted.is_some_and(|adopted| !adopted.stopped.is_empty())
            };
            let (forced, whole): (Vec<_>, Vec<_>) =
                checked.into_iter().partition(|topic| is_blind || has_stopped(topic));
            let submitted = async {
                submit_carrying(here, &whole, Promotion::Checked, carry.as_ref()).await?;
                submit_carrying(here, &forced, Promotion::Forced, carry.as_ref()).await
            };
            // A command that fails may still take effect, so the fence stays.
            return match submitted.await {
                Err(Error::Here(ItemError { code, message })) if order.fence => {
                    Err(ItemError::new(code, format!("{message} ({STILL_FENCED})")).into())
                }
                result => result.map(|()| unmet),
            };
        }
        Ok(_) => vec![format!("the check has not ended in time, or has no mirror left; {NO_SOURCE}")],
        Err(Error::Refused(conditions)) => conditions,
        Err(error) => vec![error.to_string()],
    };
    let mirrors = select(&here.image(), order.topics).unwrap_or_default();
    let ids: Vec<_> = mirrors.iter().filter(|topic| topic.is_mirror()).map(|topic| topic.id).collect();
    conditions
        .extend(lift_fence(source, here, timing, &ids).await.err().map(|error| format!("{STILL_FENCED}: {error}")));
    Err(Error::Refused(conditions))
}

/// Promotes `topics`, or all mirrors, without asking the source (rule E14).
pub fn force<'a>(
    here: &'a dyn LocalCluster,
    timing: Timing,
    topics: Option<&'a [String]>,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        let image = here.image();
        let reports = here.reports().await;
        let mut checks = CheckResults::new(Step::Force, &[]);
        let mut mirrors = select(&image, topics)?;
        mirrors.retain(|topic| topic.is_mirror());
        submit(here, &mirrors, Promotion::Forced).await?;
        let partitions = cuts(here, timing, topics).await?;
        records::known(&mirrors, &reports, &mut checks);
        // The copy may have passed further gaps before its cut.
        checks.forget(Condition::Gaps);
        records::known(&select(&here.image(), topics)?, &Reports::new(), &mut checks);
        checks.merge(old_offsets(here, &image, &mirrors));
        Ok(Promoted { partitions, unmet: checks.unmet(), reviewed: reviewed(&select(&image, topics)?) })
    })
}

/// The promoted ones of `topics`. A command without a mirror may repeat a forced promotion whose answer was lost.
fn reviewed(topics: &[Arc<Topic>]) -> BTreeSet<String> {
    let has_mirror = topics.iter().any(|topic| topic.is_mirror());
    let earlier = topics.iter().filter(|topic| {
        let promotion = topic.adopted.as_ref().and_then(|adopted| adopted.promotion);
        promotion.is_some_and(|kind| has_mirror || kind == Promotion::Checked)
    });
    earlier.map(|topic| topic.name.to_string()).collect()
}

/// Names the offsets that groups may lack if `mirrors` are promoted without a last import.
fn old_offsets(here: &dyn LocalCluster, image: &Image, mirrors: &[Arc<Topic>]) -> CheckResults<'static> {
    let mut checks = CheckResults::new(Step::Force, &[]);
    let age = image.imported_offsets_at().map(|at| here.now().wall.saturating_sub(at).max(0) / 1_000 + 1);
    let older = age.map_or_else(
        || "all groups may lack them".to_owned(),
        |age| format!("the commits of the last {age} s may be missing"),
    );
    checks.add(Condition::Offsets, (!mirrors.is_empty()).then_some(older));
    let young = mirrors.iter().filter(|topic| topic.adopted.as_ref().is_some_and(|adopted| !adopted.is_copied));
    checks.add(Condition::Offsets, young.map(|topic| format!("{} was in its first copy", topic.name)));
    checks
}

/// The adopted topics `names`, or all of them.
fn select(image: &Image, names: Option<&[String]>) -> Result<Vec<Arc<Topic>>> {
    let find = |name: &String| match image.topic(name) {
        Some(topic) if topic.adopted.is_some() => Ok(Arc::clone(topic)),
        Some(_) => Err(Error::Invalid(format!("topic {name} is no mirror"))),
        None => {
            Err(ItemError::new(ErrorCode::UnknownTopicOrPartition, format!("topic {name} does not exist here")).into())
        }
    };
    let topics: Vec<_> = match names {
        Some(names) => BTreeSet::from_iter(names).into_iter().map(find).collect::<Result<_>>()?,
        None => image.topics().filter(|topic| topic.adopted.is_some()).cloned().collect(),
    };
    if topics.is_empty() { Err(Error::Invalid("there is no mirror to promote".to_owned())) } else { Ok(topics) }
}

async fn submit(here: &dyn LocalCluster, topics: &[Arc<Topic>], kind: Promotion) -> Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    propose(here, AdoptionCommand::Promote(topics.iter().map(|topic| topic.id).collect(), kind)).await
}

async fn submit_carrying(
    here: &dyn LocalCluster,
    topics: &[Arc<Topic>],
    kind: Promotion,
    carry: Option<&Carry>,
) -> Result<()> {
    let Some(carry) = carry.filter(|_| !topics.is_empty()) else { return submit(here, topics, kind).await };
    let topics = topics.iter().map(|topic| (topic.id, carry.open.get(&topic.id).cloned().unwrap_or_default()));
    propose(here, AdoptionCommand::Carry { topics: topics.collect(), kind, read: carry.read }).await
}

/// Names the carried transactions whose partitions have copied more after the check, such as the marker of a timeout.
fn overtaken(image: &Image, cuts: &[Cut]) -> Vec<FailedCondition> {
    let mut checks = CheckResults::new(Step::Force, &[]);
    for Cut { topic, partition, cut, .. } in cuts {
        let adopted = image.topic(topic).and_then(|topic| topic.adopted.as_ref());
        let carried = adopted.into_iter().flat_map(|adopted| &adopted.carried);
        for one in carried.filter(|one| one.partition == *partition && one.offsets.end != *cut) {
            let case = format!("producer {} in {topic}-{partition} (the source may have ended it)", one.producer);
            checks.add(Condition::LostTransactions, [case]);
        }
    }
    checks.unmet()
}

async fn cuts(here: &dyn LocalCluster, timing: Timing, names: Option<&[String]>) -> Result<Vec<Cut>> {
    let topics = select(&here.image(), names)?;
    let deadline = here.now().instant.after(timing.still.max(2 * timing.retry_budget) + timing.retry_budget);
    let mut reports = Reports::new();
    loop {
        // Only the leader that has made a cut knows the aborted transactions, so the first report counts.
        for (at, report) in here.reports().await.into_iter().filter(|(_, report)| report.cut.is_some()) {
            reports.entry(at).or_insert(report);
        }
        let mut partitions = Vec::new();
        let mut missing = Vec::new();
        for topic in topics.iter().filter(|topic| !topic.is_mirror()) {
            for partition in 0..topic.partition_count() {
                let report = reports.get(&TopicPartition::new(topic.id, partition));
                let topic = topic.name.to_string();
                match report.and_then(|report| Some((report.cut?, report.source_end, report.aborted.clone()))) {
                    Some((cut, source_end, aborted)) => {
                        partitions.push(Cut { topic, partition, cut, source_end, aborted })
                    }
                    None => missing.push(format!("{topic}-{partition}")),
                }
            }
        }
        if missing.is_empty() {
            return Ok(partitions);
        }
        if here.now().instant >= deadline {
            let text = format!(
                "the promotion is ordered, but these partitions still wait for a majority of their replicas: {}. Run \
                 promote again to see their cuts",
                some_of(&missing)
            );
            return Err(ItemError::new(ErrorCode::RequestTimedOut, text).into());
        }
        here.sleep(timing.poll).await;
    }
}
