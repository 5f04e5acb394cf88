//! Ends the link, after a last look at the source (rule E13).

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_ask::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Topic, check_end};
use millrace_mutation::mutation;

use crate::change::security::fence_of;
use crate::change::{fresh_image, propose};
use crate::error::{Error, Result};
use crate::executor::{Stray, Watch};
use crate::host::Here;
use crate::readiness::records::span;
use crate::readiness::{Condition, Step, Tally, Unmet, within};
use crate::timing::Timing;

/// Ends the link, and returns the things that it leaves. Mirrors prevent that, unless they are to be kept.
pub fn end<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    timing: Timing,
    keep_mirrors: bool,
    waived: &'a [Condition],
) -> LocalBoxFuture<'a, Result<Vec<Unmet>>> {
    Box::pin(async move {
        let image = fresh_image(here).await?;
        image.link().ok_or(Error::NoLink)?;
        check_end(&image, keep_mirrors)?;
        let topics: Vec<Arc<Topic>> = image.topics().filter(|topic| image.link_of(topic).is_some()).cloned().collect();
        // After a disaster the source is gone, or has the records whose loss the operator has accepted.
        let is_checked =
            |topic: &Arc<Topic>| topic.adopted.as_ref().is_some_and(|it| it.promotion == Some(Promotion::Checked));
        let mut tally = Tally::new(if topics.iter().any(is_checked) { Step::End } else { Step::Force }, waived);
        look_for_strays(source, here, timing, &topics, &mut tally).await;
        let fenced = topics.iter().filter(|topic| fence_of(topic).next().is_some());
        tally.add(Condition::LeftBehind, fenced.map(|topic| format!("the fence around {} at the source", topic.name)));
        let unmet = tally.conclude()?;
        propose(here, AdoptionCommand::End { keep_mirrors }).await?;
        Ok(unmet)
    })
}

/// Adds the records that the source has above the cuts of `topics`, now or by an earlier note.
#[mutation(EndWithoutLook)]
pub(crate) async fn look_for_strays(
    source: &dyn Brokers,
    here: &dyn Here,
    timing: Timing,
    topics: &[Arc<Topic>],
    tally: &mut Tally<'_>,
) {
    if topics.iter().all(|topic| topic.is_mirror()) {
        return;
    }
    let (mut watch, mut errors) = (Watch::default(), Vec::new());
    let result = within(here, 4 * timing.patience, watch.round(source, here, &mut errors)).await;
    tally.fail(Condition::Source, errors.into_iter().chain(result.and_then(|result| result).err()));
    let names: std::collections::BTreeSet<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let found = watch.found().into_iter().filter(|stray| names.contains(stray.topic.as_str()));
    tally.add(
        Condition::Stray,
        found.map(|Stray { topic, partition, from, to }| format!("{topic}-{partition} has {}", span(&(from..to)))),
    );
}
