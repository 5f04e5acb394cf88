//! Orders a promotion, and waits for the cuts (rule E11).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_ask::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Image, ItemError, Topic};
use millrace_types::{ErrorCode, Offset, ProducerId, TopicPartition};

use super::check::check;
use super::fence::lift_fence;
use crate::change::propose;
use crate::change::scope::returned;
use crate::error::{Error, Result, some_of};
use crate::host::Here;
use crate::report::Reports;
use crate::timing::Timing;

/// The result of a promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Promoted {
    /// All partitions of the topics, also of those that were promoted earlier.
    pub partitions: Vec<Cut>,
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

/// Promotes `topics`, or all mirrors, if they pass the check of rule E13. `fence` first stops their writers.
///
/// A failed check lifts the fence, also that of an earlier promotion whose broker has stopped midway.
pub fn promote<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    timing: Timing,
    topics: Option<&'a [String]>,
    fence: bool,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        let image = here.image();
        let mut mirrors = select(&image, topics)?;
        if let Some(condition) = returned(mirrors.iter().filter(|topic| image.link_of(topic).is_some())) {
            return Err(Error::refused(condition));
        }
        mirrors.retain(|topic| topic.is_mirror());
        if let Some(topic) = mirrors.iter().find(|topic| image.link_of(topic).is_none()) {
            return Err(Error::refused(format!("no link feeds topic {}, so it needs --accept-loss", topic.name)));
        }
        if !mirrors.is_empty() {
            match check(source, here, timing, topics, fence).await {
                // A command that fails may still take effect, so the fence stays.
                Ok(checked) => order(here, &checked, Promotion::Checked).await?,
                Err(mut conditions) => {
                    let image = here.image();
                    let all: Vec<String> = image.topics().map(|topic| topic.name.to_string()).collect();
                    let mut names = topics.map_or(all, <[String]>::to_vec);
                    names.retain(|name| image.topic(name).is_some_and(|topic| topic.is_mirror()));
                    if let Err(error) = lift_fence(source, here, &names).await {
                        conditions
                            .push(format!("the fence may still stand at the source, so run promote again: {error}"));
                    }
                    return Err(Error::Refused(conditions));
                }
            }
        }
        cuts(here, timing, topics).await
    })
}

/// Promotes `topics`, or all mirrors, without asking the source (rule E14).
pub fn force<'a>(
    here: &'a dyn Here,
    timing: Timing,
    topics: Option<&'a [String]>,
) -> LocalBoxFuture<'a, Result<Promoted>> {
    Box::pin(async move {
        order(here, &select(&here.image(), topics)?, Promotion::Forced).await?;
        cuts(here, timing, topics).await
    })
}

/// Ends the link. That is refused while it has mirrors, unless they are to be kept.
pub fn end(here: &dyn Here, keep_mirrors: bool) -> LocalBoxFuture<'_, Result<()>> {
    Box::pin(async move {
        here.image().link().ok_or(Error::NoLink)?;
        propose(here, AdoptionCommand::End { keep_mirrors }).await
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

async fn order(here: &dyn Here, topics: &[Arc<Topic>], kind: Promotion) -> Result<()> {
    propose(here, AdoptionCommand::Promote(topics.iter().map(|topic| topic.id).collect(), kind)).await
}

async fn cuts(here: &dyn Here, timing: Timing, names: Option<&[String]>) -> Result<Promoted> {
    let topics = select(&here.image(), names)?;
    let (deadline, mut reports) = (here.now().instant.after(timing.still + timing.patience), Reports::new());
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
            return Ok(Promoted { partitions });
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
