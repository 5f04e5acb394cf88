//! Finds the offsets that both clusters must have, and compares a few partitions at a time.
//!
//! `verify` compares the two clusters four partitions at a time, from the higher of the two log start offsets to our
//! log end or the cut. Both sides must have every batch that retention has not deleted.

use futures_util::future::LocalBoxFuture;
use futures_util::{TryStreamExt, stream};
use millrace_mutation::mutation;

use super::batches::Pair;
use super::keys::last_values;
use crate::change::fresh_image;
use crate::change::scope::Scope;
use crate::error::Result;
use crate::job::context::{Job, Kind, Partition, Progress, distance};
use crate::job::side::Side;
use crate::promotion::look_for_strays;
use crate::readiness::{CheckResults, Condition, Step, records};
use crate::report::Reports;
use crate::source::{self, End};

/// The partitions that are compared at a time.
const MAX_CONCURRENCY: usize = 4;

/// Compares the named topics, or all adopted ones, up to their present ends here or their cuts. Each partition that
/// differs is one [`Progress::Difference`]. It fails if the source had records at its start that it has not compared.
pub fn verify<'a>(job: Job<'a>, topics: Option<&'a [String]>) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let mut checks = CheckResults::new(Step::Verify, job.waived);
        let result = match look(job, topics, &mut checks).await {
            Ok(()) => compare(job, topics).await,
            Err(error) => Err(error),
        };
        job.conclude(&checks).and(result)
    })
}

/// Waits for the records that are on their way, and adds the conditions under which a comparison is not the whole truth.
#[mutation(VerifyOnlyCopied => Ok(()))]
async fn look(job: Job<'_>, names: Option<&[String]>, checks: &mut CheckResults<'_>) -> Result<()> {
    let Job { source, here, timing, .. } = job;
    fresh_image(here).await?;
    let scope = Scope::of_link(here)?;
    let cluster = source::cluster(source).await?;
    if names.is_none() {
        checks.add(Condition::Names, scope.existing(&cluster));
        let missing = scope.followed(&cluster).into_iter().filter(|name| scope.image.topic(name).is_none());
        checks.add(Condition::Behind, missing.map(|name| format!("{name} has no mirror yet")));
    }
    let topics = Kind::Verify.topics(&scope.image, names)?;
    let of_kind = |is_mirror: bool| {
        let image = here.image();
        let all = topics.iter().filter_map(|topic| image.topic_by_id(topic.id));
        all.filter(|topic| topic.is_mirror() == is_mirror).cloned().collect::<Vec<_>>()
    };
    records::catch_up(source, here, timing, here.now().instant.after(2 * timing.retry_budget), &of_kind(true), checks)
        .await;
    // A promotion ends that wait, and a forced one leaves records behind.
    fresh_image(here).await?;
    let promoted = of_kind(false);
    records::known(&promoted, &Reports::new(), checks);
    look_for_strays(source, here, timing, &promoted, checks).await;
    Ok(())
}

fn compare<'a>(job: Job<'a>, topics: Option<&'a [String]>) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let image = job.here.image();
        let all = Partition::all(&Kind::Verify.topics(&image, topics)?);
        let sides @ [ours, theirs] = &Side::both(job).await?;
        let differs =
            |partition: Partition<'_>, text: &str| (job.progress)(Progress::Difference(format!("{partition}: {text}")));
        let (partitions, absent): (Vec<_>, Vec<_>) = all.into_iter().partition(|partition| theirs.has(*partition));
        for (partition, cut) in absent.iter().zip(ours.cuts(&absent).await?) {
            // A partition that was added after the promotion has the cut 0.
            if cut != Some(0) {
                differs(
                    *partition,
                    "the source has deleted the topic, created it anew, or hides it from the link's user",
                );
            }
        }
        let read = async |side: &Side<'_>| -> Result<_> {
            let ends = |end| side.ends(&partitions, end);
            Ok([ends(End::Start).await?, ends(End::Stable).await?, ends(End::High).await?])
        };
        // In this order, ends above a cut come with that cut, and the source's offsets are at least those of a mirror.
        let here = read(ours).await?;
        let cuts = ours.cuts(&partitions).await?;
        let there = read(theirs).await?;
        let mut work = Vec::new();
        for (at, (&partition, cut)) in partitions.iter().zip(cuts).enumerate() {
            let [[start, stable, end], [their_start, their_stable, their_end]] =
                [&here, &there].map(|side| side.each_ref().map(|ends| ends[at]));
            let end = cut.unwrap_or(end);
            let range = start.max(their_start)..end.min(their_end);
            let outside = if their_end < end {
                Some(format!("the source ends at offset {their_end}, but was copied up to {end}"))
            } else {
                (cut.is_none() && their_start < start)
                    .then(|| format!("only the source has offsets {their_start} to {}", start - 1))
            };
            (job.progress)(Progress::Planned(distance(range.start, range.end)));
            // Each cluster decides its own copy of a carried transaction, so the last values may differ from there on.
            let stable = partition.carried().fold(stable, |least, one| least.min(one.offsets.start));
            let stable = stable.min(their_stable).min(range.end).max(range.start);
            work.push(Ok((Pair { sides, partition }, range, stable, outside)));
        }
        let compared = stream::iter(work).try_for_each_concurrent(
            MAX_CONCURRENCY,
            |(pair, mut range, stable, outside)| async move {
                let mut found = None;
                if pair.partition.topic.settings.compact {
                    found = last_values(pair, range.start..stable).await?;
                    range.start = stable;
                }
                let rest = pair.compare(range, None).await?;
                if let Some(text) = found.or(rest).or(outside) {
                    differs(pair.partition, &text);
                }
                Ok(())
            },
        );
        compared.await
    })
}
