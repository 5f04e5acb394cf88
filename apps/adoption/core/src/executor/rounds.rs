//! Runs the executor's three duties. Each has its own rounds, so that a slow one does not delay the others.

use std::cell::RefCell;

use futures_util::future::{LocalBoxFuture, join3};
use millrace_host::Brokers;

use super::fences::FenceGuard;
use super::findings::Findings;
use super::offsets::Importer;
use super::stray::Watch;
use crate::change::scope::Scope;
use crate::change::{queues, security, topics};
use crate::error::{Error, Result, lines};
use crate::host::LocalCluster;
use crate::source;
use crate::timing::Timing;

/// Follows the link, and calls `publish` after each round. It never ends: the host drops it when the link changes, or
/// when another broker becomes the executor.
pub fn run<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    publish: &'a dyn Fn(&Findings),
) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        let rounds = Rounds { here, timing, publish, findings: RefCell::default(), errors: RefCell::default() };
        let mut importer = Importer::new(source, here, timing, &rounds.findings);
        let mut watch = Watch::default();
        let mut fences = FenceGuard::default();
        join3(
            rounds.repeat(0, async |errors| follow(source, here, timing, &rounds.findings, errors).await),
            rounds.repeat(1, async |errors| importer.round(errors).await),
            rounds.repeat(2, async |errors| {
                let result = watch.round(source, here, errors).await;
                errors.extend(watch.note(here).await.err());
                rounds.findings.borrow_mut().stray = watch.found();
                errors.extend(fences.round(source, here, timing).await);
                result
            }),
        )
        .await;
    })
}

struct Rounds<'a> {
    here: &'a dyn LocalCluster,
    timing: Timing,
    publish: &'a dyn Fn(&Findings),
    findings: RefCell<Findings>,
    /// The errors in the last round of each duty.
    errors: RefCell<[Vec<Error>; 3]>,
}

impl Rounds<'_> {
    async fn repeat(&self, duty: usize, mut round: impl AsyncFnMut(&mut Vec<Error>) -> Result<()>) {
        loop {
            let next = self.here.now().instant.after(self.timing.round);
            let mut errors = Vec::new();
            let result = round(&mut errors).await;
            errors.extend(result.err());
            self.errors.borrow_mut()[duty] = errors;
            self.publish();
            // Even a long round is followed by a pause, so that the source is not read all the time.
            self.here.sleep(next.since(self.here.now().instant).max(self.timing.round / 5)).await;
        }
    }

    fn publish(&self) {
        let errors = lines(self.errors.borrow().iter().flatten());
        let mut findings = self.findings.borrow_mut();
        for error in errors.iter().filter(|error| !findings.errors.contains(error)) {
            tracing::warn!("a step of the link has failed: {error}");
        }
        findings.errors = errors;
        (self.publish)(&findings);
    }
}

/// One round of rule E9. The ACLs come first, so that a new mirror has them from its start.
async fn follow(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    findings: &RefCell<Findings>,
    errors: &mut Vec<Error>,
) -> Result<()> {
    let scope = Scope::of_link(here)?;
    let cluster = source::cluster(source).await?;
    let failed =
        [security::follow_acls(source, here, &scope).await, security::follow_quotas(source, here, &scope).await];
    // A tenant of a shared cluster never may read them, which is no failure of its link.
    let has_copies = scope.image.security().copied_acls().count() + scope.image.security().copied_quotas().count() > 0;
    let is_hidden = |error: &Error| matches!(error, Error::Forbidden(..)) && !has_copies;
    let (hidden, failed): (Vec<Error>, Vec<Error>) = failed.into_iter().filter_map(Result::err).partition(is_hidden);
    errors.extend(failed);
    // Millrace names no epoch without a leader, and a new mirror's epochs must lie above the source's (rule E4).
    let has_leader = |topic: &source::SourceTopic| topic.leaders.iter().any(|leader| leader.broker.is_some());
    let is_ready = |name: &&str| scope.image.topic(name).is_some() || cluster.topics.get(*name).is_some_and(has_leader);
    let (ready, leaderless): (Vec<&str>, Vec<&str>) = scope.followed(&cluster).into_iter().partition(is_ready);
    errors.extend(leaderless.iter().map(|name| Error::refused(format!("topic {name} has no leader at the source"))));
    let wanted = topics::read(source, &scope.image, &cluster, &ready).await?;
    errors.extend(wanted.errors);
    match topics::follow(source, here, timing, &scope, &wanted.topics).await {
        Err(refused @ Error::Refused(_)) => errors.push(refused),
        result => result?,
    }
    errors.extend(queues::follow(source, here, &cluster, &ready, &[]).await.errors);
    let mut findings = findings.borrow_mut();
    findings.read_at = Some(scope.reading.at);
    findings.existing = scope.existing(&cluster);
    findings.left_out = wanted.left_out;
    findings.hidden = lines(&hidden);
    Ok(())
}
