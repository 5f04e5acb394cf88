//! Stops the writers at the source with ACLs (rule E12).
//!
//! The metadata name each ACL before it is created, and until it is gone. So the executor does not copy it, any broker
//! can lift it, and an equal ACL of the operator is never deleted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_ask::{Brokers, together};
use millrace_client::core::raw::Target;
use millrace_metadata::Topic;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl};
use millrace_types::acl::{Acl, PatternType, ResourceType, WILDCARD};

use crate::change::propose;
use crate::change::security::{fence_acl, fence_of};
use crate::error::{Error, Result};
use crate::host::Here;
use crate::source;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The first pause while a change of ACLs spreads. It doubles up to [`PAUSES`] times, to 2.5 s in all.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSES: u32 = 7;

/// Denies everyone to write to `topics`.
///
/// If the source allows everyone on a topic without ACLs, the denial would lock out the readers, so another ACL allows
/// the rest. On any other source that ACL would open the topic, so it needs proof. The source shows its setting, or else
/// the denial has locked out the link itself.
pub(super) async fn raise(source: &dyn Brokers, here: &dyn Here, topics: &[Arc<Topic>]) -> Result<()> {
    let no_authorizer =
        || Error::refused("--fence needs an authorizer at the source: stop the producers yourself".into());
    let acls = source::acls(source, Target::Any).await?.ok_or_else(no_authorizer)?;
    let of_topics = acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic);
    let patterns: BTreeSet<_> = of_topics.map(|acl| (acl.pattern_type, acl.resource_name.as_str())).collect();
    let has_acl = |name: &str| {
        let prefixes = (1..=name.len()).filter_map(|length| Some((PatternType::Prefixed, name.get(..length)?)));
        prefixes.chain([name, WILDCARD].map(|name| (PatternType::Literal, name))).any(|one| patterns.contains(&one))
    };
    let cluster = source::cluster(source).await?;
    let names = || topics.iter().map(|topic| &*topic.name);
    let mut bare: Vec<&str> = names().filter(|name| !has_acl(name) && cluster.topics.contains_key(*name)).collect();
    if !bare.is_empty() {
        let config = source::broker_config(source, &cluster).await?;
        if config.values.get(ALLOW_EVERYONE).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            add(source, here, &std::mem::take(&mut bare), FenceAcl::AllowAll).await?;
        }
    }
    let open = names().filter(|name| acls.binary_search(&fence_acl(name, FenceAcl::DenyWrite)).is_err());
    add(source, here, &open.collect::<Vec<_>>(), FenceAcl::DenyWrite).await?;
    let cluster = source::cluster(source).await?;
    bare.retain(|name| !cluster.topics.contains_key(*name));
    add(source, here, &bare, FenceAcl::AllowAll).await
}

async fn add(source: &dyn Brokers, here: &dyn Here, topics: &[&str], kind: FenceAcl) -> Result<()> {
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

/// Deletes the ACLs that a fence has added for `topics`, if there are any.
pub(crate) async fn lift_fence(source: &dyn Brokers, here: &dyn Here, topics: &[String]) -> Result<()> {
    let image = here.image();
    let topics = || topics.iter().filter_map(|name| image.topic(name)).filter(|topic| image.link_of(topic).is_some());
    let acls: Vec<Acl> = topics().flat_map(|topic| fence_of(topic)).collect();
    if acls.is_empty() {
        return Ok(());
    }
    match source::delete_acls(source, &acls).await {
        Ok(()) => spread(source, here, &acls, false).await?,
        // Without this permission, the fence may never have been raised.
        Err(Error::Forbidden(..)) if shows(source, Target::Any, &acls, false).await? => {}
        Err(error) => return Err(error),
    }
    propose(here, AdoptionCommand::Fence(topics().map(|topic| (topic.id, BTreeSet::new())).collect())).await
}

/// Waits until every broker that answers has all of `acls`, or none of them.
async fn spread(source: &dyn Brokers, here: &dyn Here, acls: &[Acl], exist: bool) -> Result<()> {
    let brokers = source::cluster_without_topics(source).await?.brokers;
    for pauses in 0..PAUSES {
        here.sleep(PAUSE * (1 << pauses)).await;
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
