//! Orders a promotion, and waits for the cuts (rule E11).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_ask::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Image, ItemError, Topic};
use millrace_types::{ErrorCode, Offset, ProducerId, TopicPartition};

use super::check::check;
use super::fence::{Claim, lift_fence};
use crate::change::propose;
use crate::change::scope::returned;
use crate::error::{Error, Result, some_of};
use crate::host::Here;
use crate::readiness::{Condition, Step, Tally, Unmet, records};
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
    pub unmet: Vec<Unmet>,
}

/// The operator's wish for a checked promotion.
#[derive(Debug, Clone, Copy, Default)]
pub struct Order<'a> {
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
    /// The transactions that were open at the cut, each with its first offset.
    pub aborted: Vec<(ProducerId, Offset)>,
}

/// Promotes the topics of `order` if they pass the check of rule E13.
///
/// A failed check lifts the fence, also that of an earlier promotion whose broker has stopped midway.
pub fn promote<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    timing: Timing,
    order: Order<'a>,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        let image = here.image();
        let mut mirrors = select(&image, order.topics)?;
        if let Some(condition) = returned(mirrors.iter().filter(|topic| image.link_of(topic).is_some())) {
            return Err(Error::refused(condition));
        }
        mirrors.retain(|topic| topic.is_mirror());
        if let Some(topic) = mirrors.iter().find(|topic| image.link_of(topic).is_none()) {
            return Err(Error::refused(format!("no link feeds topic {}, so it needs --accept-loss", topic.name)));
        }
        let mut unmet = Vec::new();
        if !mirrors.is_empty() {
            let ids = mirrors.iter().map(|topic| topic.id).collect();
            let claim = if order.fence { Some(Claim::take(here, timing, ids).await?) } else { None };
            let outcome = check_and_order(source, here, timing, order).await;
            if let Some(claim) = claim {
                claim.release(here).await;
            }
            unmet = outcome?;
        }
        Ok(Promoted { partitions: cuts(here, timing, order.topics).await?, unmet })
    })
}

async fn check_and_order(
    source: &dyn Brokers,
    here: &dyn Here,
    timing: Timing,
    order: Order<'_>,
) -> Result<Vec<Unmet>> {
    let (checked, tally) = check(source, here, timing, order).await;
    let mut conditions = match tally.conclude() {
        Ok(unmet) if !checked.is_empty() => {
            let loses =
                [Condition::Source, Condition::Behind, Condition::Stopped].into_iter().any(|one| tally.has(one));
            // A command that fails may still take effect, so the fence stays.
            return match submit(here, &checked, if loses { Promotion::Forced } else { Promotion::Checked }).await {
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
    here: &'a dyn Here,
    timing: Timing,
    topics: Option<&'a [String]>,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        let (image, reports, mut tally) = (here.image(), here.reports().await, Tally::new(Step::Force, &[]));
        let mut mirrors = select(&image, topics)?;
        mirrors.retain(|topic| topic.is_mirror());
        submit(here, &mirrors, Promotion::Forced).await?;
        let partitions = cuts(here, timing, topics).await?;
        records::known(&mirrors, &reports, &mut tally);
        // The copy may have passed further gaps before its cut.
        tally.forget(Condition::Gaps);
        records::known(&select(&here.image(), topics)?, &Reports::new(), &mut tally);
        let age = image.imported_offsets_at().map(|at| here.now().wall.saturating_sub(at).max(0) / 1_000 + 1);
        let older = age.map_or_else(
            || "all groups may lack them".to_owned(),
            |age| format!("the commits of the last {age} s may be missing"),
        );
        tally.add(Condition::Offsets, (!mirrors.is_empty()).then_some(older));
        let young = mirrors.iter().filter(|topic| topic.adopted.as_ref().is_some_and(|adopted| !adopted.is_copied));
        tally.add(Condition::Offsets, young.map(|topic| format!("{} was in its first copy", topic.name)));
        Ok(Promoted { partitions, unmet: tally.unmet() })
    })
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

async fn submit(here: &dyn Here, topics: &[Arc<Topic>], kind: Promotion) -> Result<()> {
    propose(here, AdoptionCommand::Promote(topics.iter().map(|topic| topic.id).collect(), kind)).await
}

async fn cuts(here: &dyn Here, timing: Timing, names: Option<&[String]>) -> Result<Vec<Cut>> {
    let topics = select(&here.image(), names)?;
    let (deadline, mut reports) =
        (here.now().instant.after(timing.still.max(2 * timing.patience) + timing.patience), Reports::new());
    loop {
        // Only the leader that has made a cut knows the aborted transactions, so the first report counts.
        for (at, report) in here.reports().await.into_iter().filter(|(_, report)| report.cut.is_some()) {
            reports.entry(at).or_insert(report);
        }
        let (mut partitions, mut missing) = (Vec::new(), Vec::new());
        for topic in topics.iter().filter(|topic| !topic.is_mirror()) {
            for partition in 0..topic.partition_count() {
                let (report, topic) = (reports.get(&TopicPartition::new(topic.id, partition)), topic.name.to_string());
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
