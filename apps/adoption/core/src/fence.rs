//! Stops the writers at the source with ACLs (rule E12).
//!
//! The metadata name each ACL before it is created, and until it is gone. So the executor does not copy it, any broker
//! can lift it, and an equal ACL of the operator is never deleted. They also name the one broker that may change the
//! fence for now, so that the failed check of one command does not lift the fence of another.
//!
//! The readiness check (E13) ends by verifying that the fence is still there, and a failed check removes it. A broker's
//! *claim* on the fence lasts for 70 s at most. A second `promote` on the same broker is refused, and a `return` waits
//! before it begins its checks.
//!
//! On a source with `allow.everyone.if.no.acl.found=true`, a fence needs an ACL beside it that allows everything. So
//! `promote` must know that setting, but Kafka hides its value.
//!
//! The link's user can see a topic that has no ACLs, so either the setting is true or that user is a super user. To
//! tell which, `promote` briefly adds an ACL that denies writes to a name that no topic has:
//!
//! - If the link's user then cannot describe that name, ACLs apply to it, so it is no super user. The setting must be
//!   true, and the allowing ACL is safe.
//! - If the link's user can describe the name, it is a super user, and the test proves nothing. If the source lists the
//!   setting with a hidden value, `promote` refuses to add the fence. Otherwise it adds the fence without the allowing
//!   ACL.
//!
//! Repeating `promote` with `--fence` adds the fence after a promotion. After a fail-back to a cluster that was left
//! with `--fence`, the operator must delete its ACLs that deny WRITE.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::core::raw::Target;
use millrace_host::{Brokers, together};
use millrace_metadata::Topic;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, FenceOwner, ReturnStage};
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_types::acl::{Acl, ResourceType};
use millrace_types::{Doubling, TopicId};

use crate::change::security::{fence_acl, fence_of, has_acl};
use crate::change::{fresh_image, propose};
use crate::error::{Error, Result, some_of};
use crate::host::LocalCluster;
use crate::readiness::access::{against_fence, allows_everyone, hides_allow_everyone};
use crate::readiness::within;
use crate::source::{self, Config};
use crate::timing::Timing;

/// The pauses while a change of ACLs spreads. Those before the [`SPREAD_CHECKS`] take 2.5 s in all.
const PAUSES: Doubling = Doubling { first: Duration::from_millis(20), longest: Duration::from_millis(1_280) };
const SPREAD_CHECKS: u32 = 7;

/// This broker's right to change some fences.
pub(crate) struct Claim(Option<(Vec<TopicId>, FenceOwner)>);

impl Claim {
    /// Fails while another broker has one of the fences. The claim outlasts the longest check. The task must hold
    /// `topics` in its broker's [`FenceLock`](crate::host::FenceLock).
    #[mutation(LiftAnyFence => Ok(Self(None)))]
    pub(crate) async fn take(here: &dyn LocalCluster, timing: Timing, topics: Vec<TopicId>) -> Result<Self> {
        let image = here.image();
        let now = here.now().wall;
        let Some(broker) = image.local().broker.filter(|_| image.membership().supports(Feature::FenceClaims)) else {
            return Ok(Self(None));
        };
        let time = Self::duration(timing);
        let owner = FenceOwner { broker, until: now.saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX)) };
        propose(here, AdoptionCommand::Claim(topics.clone(), owner, now)).await?;
        Ok(Self(Some((topics, owner))))
    }

    fn duration(timing: Timing) -> Duration {
        timing.still + 15 * timing.retry_budget
    }

    pub(crate) async fn release(self, here: &dyn LocalCluster) {
        if let Some((topics, owner)) = self.0
            && let Err(error) = propose(here, AdoptionCommand::Release(topics, owner)).await
        {
            tracing::info!(%error, "the claim on a fence stays until its time is over");
        }
    }
}

/// Denies everyone to write to `topics`.
///
/// If the source allows everyone on a topic without ACLs, the denial would lock out the readers, so another ACL first
/// allows the rest. On any other source that ACL would open the topic. So the fence needs proof of either.
pub(crate) async fn raise(source: &dyn Brokers, here: &dyn LocalCluster, topics: &[Arc<Topic>]) -> Result<()> {
    let acls = source::acls(source, Target::Any).await?;
    let cluster = source::cluster(source).await?;
    let config = match source::broker_config(source, &cluster).await {
        Err(Error::Forbidden(..)) => None,
        config => Some(config?),
    };
    if let Some(reason) = against_fence(config.as_ref(), acls.is_some()) {
        return Err(Error::refused(reason));
    }
    let acls = acls.unwrap_or_default();
    let names = || topics.iter().map(|topic| &*topic.name);
    let has_acl = has_acl(acls.iter(), ResourceType::Topic);
    let mut bare = Vec::new();
    for name in names().filter(|name| !has_acl(name)) {
        // A deleted topic may be created again, and then has readers too.
        if cluster.topics.contains_key(name) || source::may_describe(source, name).await? {
            bare.push(name);
        }
    }
    if !bare.is_empty() && is_open(source, here, config.as_ref(), &bare).await? {
        add(source, here, &bare, FenceAcl::AllowAll).await?;
    }
    let open = names().filter(|name| acls.binary_search(&fence_acl(name, FenceAcl::DenyWrite)).is_err());
    add(source, here, &open.collect::<Vec<_>>(), FenceAcl::DenyWrite).await
}

/// Whether everyone may use the topics `bare`, which have no ACL. The link's user sees them, so either that is so, or it
/// is a super user. An ACL on a name without a topic tells the two apart, and harms no client.
#[mutation(FenceWithoutProof => Ok(false))]
async fn is_open(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    config: Option<&Config>,
    bare: &[&str],
) -> Result<bool> {
    if let Some(is_open) = config.and_then(allows_everyone) {
        return Ok(is_open);
    }
    let probe = [fence_acl(bare[0], FenceAcl::Probe)];
    add(source, here, &bare[..1], FenceAcl::Probe).await?;
    let is_super_user = source::may_describe(source, &probe[0].resource_name).await?;
    source::delete_acls(source, &probe).await?;
    spread(source, here, &probe, false).await?;
    let image = here.image();
    let without = |topic: &Arc<Topic>| Some((topic.id, &topic.adopted.as_ref()?.fence - &[FenceAcl::Probe].into()));
    propose(here, AdoptionCommand::Fence(image.topic(bare[0]).and_then(without).into_iter().collect())).await?;
    if is_super_user && config.is_some_and(hides_allow_everyone) {
        return Err(Error::refused(format!(
            "the source hides allow.everyone.if.no.acl.found from its super user, the link, so a first ACL could lock \
             out the readers of {}; give these topics an ACL there, or the link an ordinary user",
            some_of(bare)
        )));
    }
    Ok(!is_super_user)
}

/// Fails unless the source still denies writes to all of `topics`.
pub(crate) async fn confirm(source: &dyn Brokers, topics: &[Arc<Topic>]) -> Result<()> {
    let acls = source::acls(source, Target::Any).await?.unwrap_or_default();
    let names = topics.iter().map(|topic| &*topic.name);
    let open: Vec<&str> =
        names.filter(|name| acls.binary_search(&fence_acl(name, FenceAcl::DenyWrite)).is_err()).collect();
    if open.is_empty() {
        Ok(())
    } else {
        Err(Error::refused(format!("the source has no fence around {}", some_of(&open))))
    }
}

async fn add(source: &dyn Brokers, here: &dyn LocalCluster, topics: &[&str], kind: FenceAcl) -> Result<()> {
    let image = here.image();
    let rows = topics.iter().filter_map(|name| {
        let topic = image.topic(name)?;
        Some(((topic.id, &topic.adopted.as_ref()?.fence | &[kind].into()), fence_acl(name, kind)))
    });
    let (notes, acls): (Vec<_>, Vec<_>) = rows.unzip();
    if acls.is_empty() {
        return Ok(());
    }
    propose(here, AdoptionCommand::Fence(notes)).await?;
    source::create_acls(source, &acls).await?;
    spread(source, here, &acls, true).await
}

/// Raises the fence again after a failed return, unless another run has finished it.
#[mutation(FailedReturnLiftsFence => Ok(()))]
pub(crate) async fn restore_fence(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    topics: &[TopicId],
) -> Result<()> {
    let claim = Claim::take(here, timing, topics.to_vec()).await?;
    let image = here.image();
    let mut topics: Vec<_> = topics.iter().filter_map(|id| image.topic_by_id(*id)).cloned().collect();
    topics.retain(|topic| image.link_of(topic).is_some() && image.return_refusal(topic).is_none());
    let raised = raise(source, here, &topics).await;
    claim.release(here).await;
    raised
}

/// Whether a return has lifted the topic's fence, or is about to, and is not done.
pub(crate) fn is_unfenced(topic: &Topic) -> bool {
    topic.adopted.as_ref().is_some_and(|adopted| adopted.return_stage == Some(ReturnStage::Unfenced))
}

/// Raises the fence for a return that was cancelled or has lost its broker.
///
/// This takes the claim before it looks for a return, and a return is listed before it waits for the claim. So one of
/// them sees the other.
#[mutation(KilledReturnLiftsFence => Ok(()))]
pub(crate) async fn refence(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    ids: &[TopicId],
) -> Result<()> {
    let _held = here.fence_lock().hold(ids.iter().copied())?;
    let claim = Claim::take(here, timing, ids.to_vec()).await?;
    let raised = async {
        if here.is_returning().await {
            return Ok(());
        }
        let image = fresh_image(here).await?;
        let mut topics: Vec<_> = ids.iter().filter_map(|id| image.topic_by_id(*id)).cloned().collect();
        topics.retain(|topic| image.link_of(topic).is_some() && is_unfenced(topic));
        raise(source, here, &topics).await?;
        if here.is_returning().await {
            return Ok(());
        }
        propose(here, AdoptionCommand::Stage(topics.iter().map(|topic| topic.id).collect(), ReturnStage::Refenced))
            .await
    };
    let raised = within(here, 4 * timing.retry_budget, raised).await;
    claim.release(here).await;
    raised?
}

/// Lets a return wait until [`refence`] has ended.
async fn await_refence(here: &dyn LocalCluster, timing: Timing, topics: &[TopicId]) {
    let is_claimed = || {
        let image = here.image();
        let now = here.now().wall;
        let mut all = topics.iter().filter_map(|id| image.topic_by_id(*id)?.adopted.as_ref());
        all.any(|one| one.return_stage.is_some() && one.fence_owner.is_some_and(|owner| owner.until > now))
    };
    let deadline = here.now().instant.after(Claim::duration(timing));
    while is_claimed() && here.now().instant < deadline {
        here.sleep(timing.poll).await;
    }
}

/// Deletes the ACLs that a fence has added for `topics`, if there are any.
pub(crate) async fn lift_fence(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    topics: &[TopicId],
) -> Result<()> {
    let fenced = || {
        let image = here.image();
        let topics = topics.iter().filter_map(|id| image.topic_by_id(*id));
        topics
            .filter(|topic| image.link_of(topic).is_some() && fence_of(topic).next().is_some())
            .cloned()
            .collect::<Vec<_>>()
    };
    await_refence(here, timing, topics).await;
    let before = fenced();
    if before.is_empty() {
        return Ok(());
    }
    let claim = Claim::take(here, timing, before.iter().map(|topic| topic.id).collect()).await?;
    // Only now does this broker know all earlier entries. One of them may have promoted a topic behind its fence.
    let mut topics = fenced();
    let was: BTreeSet<(TopicId, bool)> = before.iter().map(|topic| (topic.id, topic.is_mirror())).collect();
    topics.retain(|topic| was.contains(&(topic.id, topic.is_mirror())));
    let acls: Vec<Acl> = topics.iter().flat_map(|topic| fence_of(topic)).collect();
    let lifted = async {
        match source::delete_acls(source, &acls).await {
            Ok(()) => spread(source, here, &acls, false).await?,
            // Without this permission, the fence may never have been raised.
            Err(Error::Forbidden(..)) if shows(source, Target::Any, &acls, false).await? => {}
            Err(error) => return Err(error),
        }
        propose(here, AdoptionCommand::Fence(topics.iter().map(|topic| (topic.id, BTreeSet::new())).collect())).await
    };
    let lifted = lifted.await;
    claim.release(here).await;
    lifted
}

/// Waits until every broker that answers has all of `acls`, or none of them.
async fn spread(source: &dyn Brokers, here: &dyn LocalCluster, acls: &[Acl], exist: bool) -> Result<()> {
    let brokers = source::cluster_without_topics(source).await?.brokers;
    for check in 0..SPREAD_CHECKS {
        here.sleep(PAUSES.nth(check)).await;
        let shown = together(brokers.iter().map(|broker| shows(source, Target::Broker(*broker), acls, exist))).await;
        if !shown.contains(&Ok(false)) {
            return Ok(());
        }
    }
    Err(Error::refused("the change of the fence has not reached all brokers of the source".to_owned()))
}

async fn shows(source: &dyn Brokers, broker: Target, acls: &[Acl], exist: bool) -> Result<bool> {
    let known = source::acls(source, broker).await?.unwrap_or_default();
    Ok(acls.iter().all(|acl| known.binary_search(acl).is_ok() == exist))
}
