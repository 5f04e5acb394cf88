//! Copies ACLs and quotas (rule E9), and compares the users.
//!
//! The executor marks the ACLs and quotas that it has copied, and changes only marked ones. The rules, by subject:
//!
//! - The mark on a copied ACL or quota: Creating the same ACL here, setting a quota of the entity, or ending the link
//!   removes the mark. An ACL or quota that is deleted here, but not at the source, is copied again.
//! - ACLs of topics: A literal ACL is copied for as long as its topic is. An ACL with a prefix or `*` is copied until
//!   the last matching mirror is promoted. The ACLs of `--fence` (E12) are never copied.
//! - ACLs of the cluster: A cluster resource without ACLs can be open to everyone, and its first ACL closes it. So
//!   these ACLs are not copied while that could lock out our operator.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl};
use millrace_metadata::security::{Quota, canonical_entity, stored_host};
use millrace_metadata::{Image, ItemError, Topic, is_internal};
use millrace_mutation::mutation;
use millrace_types::ErrorCode;
use millrace_types::acl::{ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use millrace_types::quota::EntityName;

use super::propose::{ITEMS_PER_COMMAND, fresh_image, propose_all};
use super::scope::Scope;
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source;

/// The most reads of the ACLs in one round.
const READS: usize = 5;

/// An ACL of the fence around `topic` (rule E12).
pub(crate) fn fence_acl(topic: &str, kind: FenceAcl) -> Acl {
    let (resource_name, operation, permission) = match kind {
        FenceAcl::AllowAll => (topic.to_owned(), Operation::All, Permission::Allow),
        FenceAcl::DenyWrite => (topic.to_owned(), Operation::Write, Permission::Deny),
        FenceAcl::Probe => (format!("{topic:.200}.millrace-probe"), Operation::Write, Permission::Deny),
    };
    Acl {
        resource_type: ResourceType::Topic,
        resource_name,
        pattern_type: PatternType::Literal,
        principal: ANY_USER.to_owned(),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

/// The ACLs that a fence around `topic` may have added, with the denial first.
pub(crate) fn fence_of(topic: &Topic) -> impl Iterator<Item = Acl> {
    topic.adopted.iter().flat_map(|adopted| adopted.fence.iter().rev()).map(|kind| fence_acl(&topic.name, *kind))
}

/// Returns the test whether an ACL follows the source.
///
/// The ACL of one topic follows with that topic. An ACL for many topics stops following when the last of their mirrors
/// is promoted. So dismantling the source does not lock out the clients that have moved.
pub(crate) fn followed_acls(scope: &Scope) -> impl Fn(&Acl) -> bool {
    let named = |is_mirror: bool| -> BTreeSet<String> {
        let topics = scope.image.topics().filter(|topic| scope.has_adopted(topic) && topic.is_mirror() == is_mirror);
        topics.map(|topic| topic.name.to_string()).collect()
    };
    let mirrors = named(true);
    let promoted = named(false);
    move |acl| {
        let prefix = match (acl.resource_type, acl.pattern_type, acl.resource_name.as_str()) {
            (ResourceType::Topic, PatternType::Literal, WILDCARD) => "",
            (ResourceType::Topic, PatternType::Literal, name) => return scope.follows(name) || is_internal(name),
            (ResourceType::Topic, PatternType::Prefixed, prefix) => prefix,
            _ => return true,
        };
        let covers =
            |names: &BTreeSet<String>| names.range(prefix.to_owned()..).next().is_some_and(|name| acl.covers(name));
        covers(&mirrors) || !covers(&promoted)
    }
}

/// Reads the source's ACLs without those of a fence. Also returns a scope from after the read.
async fn read_acls(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    before: &Scope,
) -> Result<Option<(BTreeSet<Acl>, Scope)>> {
    let mut before = Arc::clone(&before.image);
    for _ in 0..READS {
        let Some(theirs) = source::acls(source, Target::Any).await? else { return Ok(None) };
        // A fence may have been raised or lifted, and a topic promoted, during the read or unknown to this broker.
        fresh_image(here).await?;
        let after = Scope::of_link(here)?;
        let spell = |acl: Acl| Acl { host: stored_host(after.image.membership(), &acl.host), ..acl };
        let mut theirs: BTreeSet<Acl> = theirs.into_iter().map(spell).collect();
        for acl in before.unsorted_topics().chain(after.image.unsorted_topics()).flat_map(|topic| fence_of(topic)) {
            theirs.remove(&acl);
        }
        if !may_hide_fence(&theirs, &before, &after) {
            return Ok(Some((theirs, after)));
        }
        before = after.image;
    }
    let text = format!("the mirrors have changed during each of {READS} reads of the source's ACLs");
    Err(ItemError::new(ErrorCode::RequestTimedOut, text).into())
}

/// Whether one of `acls` would be copied, and may be of a fence that came and went between two images. Neither image
/// names such a fence, but two images share a topic's `Arc` only if nothing has changed that topic.
#[mutation(CopyPassingFence => false)]
fn may_hide_fence(acls: &BTreeSet<Acl>, before: &Image, after: &Scope) -> bool {
    let ours = after.image.security();
    let follows = followed_acls(after);
    let is_new = |acl: Acl| acls.contains(&acl) && !ours.acls().contains(&acl) && follows(&acl);
    let kinds = [FenceAcl::AllowAll, FenceAcl::DenyWrite, FenceAcl::Probe];
    after.image.unsorted_topics().any(|topic| {
        topic.adopted.is_some()
            && before.topic_by_id(topic.id).is_none_or(|old| !Arc::ptr_eq(old, topic))
            && kinds.iter().any(|kind| is_new(fence_acl(&topic.name, *kind)))
    })
}

/// Adds the source's new ACLs, and removes the copies of those that it has deleted.
pub(crate) async fn follow_acls(source: &dyn Brokers, here: &dyn LocalCluster, before: &Scope) -> Result<()> {
    let Some((theirs, after)) = read_acls(source, here, before).await? else { return Ok(()) };
    let ours = after.image.security();
    let follows = followed_acls(&after);
    let added = theirs.iter().filter(|acl| !ours.acls().contains(acl)).map(|acl| (acl, true));
    let removed = ours.copied_acls().filter(|acl| !theirs.contains(acl)).map(|acl| (acl, false));
    let mut changes: Vec<(&Acl, bool)> = added.chain(removed).filter(|(acl, _)| follows(acl)).collect();
    let locks_out = would_lock_out(&after.image, changes.iter().filter(|change| change.1).map(|change| change.0));
    changes.retain(|(acl, _)| !locks_out || acl.resource_type != ResourceType::Cluster);
    // The changes that grant access come last, so that no state between two commands allows too much.
    changes.sort_by_key(|(acl, is_added)| (acl.permission == Permission::Allow) == *is_added);
    let commands = changes.chunks(ITEMS_PER_COMMAND).map(|batch| {
        let part = |is_added| batch.iter().filter(|one| one.1 == is_added).map(|one| one.0.clone()).collect();
        AdoptionCommand::Acls { reading: before.reading.clone(), add: part(true), remove: part(false) }
    });
    propose_all(here, commands.collect(), || {
        let image = here.image();
        let differing = changes.iter().filter(|(acl, is_added)| image.security().acls().contains(acl) != *is_added);
        differing.map(|(acl, _)| format!("an ACL of {} on {}", acl.principal, acl.resource_name)).collect()
    })
    .await?;
    if locks_out { Err(Error::refused(LOCK_OUT.to_owned())) } else { Ok(()) }
}

pub(crate) const LOCK_OUT: &str = "the source's ACLs of the cluster could lock you out here: first allow yourself ALL on \
                                   this cluster with `millrace acl add`, or set super.users";

/// Whether one of the source's `acls` would be the first on this cluster, which is open to its operator until then.
pub(crate) fn would_lock_out<'a>(image: &'a Image, mut acls: impl Iterator<Item = &'a Acl>) -> bool {
    let is_of_cluster = |acl: &Acl| acl.resource_type == ResourceType::Cluster;
    image.authorizer().is_enabled()
        && image.authorizer().super_users().is_empty()
        && acls.any(is_of_cluster)
        && !image.security().acls().iter().any(is_of_cluster)
}

/// Returns the test whether any of `acls` is about the resource of a name.
pub(crate) fn has_acl<'a>(acls: impl Iterator<Item = &'a Acl>, kind: ResourceType) -> impl Fn(&str) -> bool {
    let acls = acls.filter(|acl| acl.resource_type == kind);
    let patterns: BTreeSet<_> = acls.map(|acl| (acl.pattern_type, acl.resource_name.as_str())).collect();
    move |name| {
        let prefixes = (1..=name.len()).filter_map(|length| Some((PatternType::Prefixed, name.get(..length)?)));
        prefixes.chain([name, WILDCARD].map(|name| (PatternType::Literal, name))).any(|one| patterns.contains(&one))
    }
}

/// Sets the source's quotas, and removes the copies of those that it has deleted.
pub(crate) async fn follow_quotas(source: &dyn Brokers, here: &dyn LocalCluster, scope: &Scope) -> Result<()> {
    let Some(mut quotas) = source::quotas(source).await? else { return Ok(()) };
    let entities: BTreeSet<_> = quotas.iter().map(|quota| canonical_entity(&quota.entity)).collect();
    let removed =
        scope.image.security().copied_quotas().filter(|quota| !entities.contains(&canonical_entity(&quota.entity)));
    quotas.extend(removed.map(|quota| Quota { entity: quota.entity.clone(), rates: [].into() }));
    let differs = |image: &Image, quota: &Quota| {
        image.security().quotas_of(&quota.entity).map_or(!quota.rates.is_empty(), |ours| ours.rates != quota.rates)
    };
    quotas.retain(|quota| differs(&scope.image, quota));
    let ours = scope.image.security();
    let is_own = |quota: &Quota| ours.quotas_of(&quota.entity).is_some() && !ours.is_copied_quota(&quota.entity);
    let (own, quotas): (Vec<Quota>, Vec<Quota>) = quotas.into_iter().partition(is_own);
    let commands =
        quotas.chunks(ITEMS_PER_COMMAND).map(|batch| AdoptionCommand::Quotas(scope.reading.clone(), batch.to_vec()));
    propose_all(here, commands.collect(), || {
        quotas.iter().filter(|quota| differs(&here.image(), quota)).map(quota_name).collect()
    })
    .await?;
    let conflict =
        |quota| format!("{} was set here and differs from the source's: delete or adjust it", quota_name(quota));
    if own.is_empty() { Ok(()) } else { Err(Error::Refused(own.iter().map(conflict).collect())) }
}

fn quota_name(Quota { entity, .. }: &Quota) -> String {
    let parts = [("user", &entity.user), ("client id", &entity.client_id), ("address", &entity.ip)];
    let parts = parts.into_iter().filter_map(|(kind, name)| match name.as_ref()? {
        EntityName::Default => Some(format!("the default {kind}")),
        EntityName::Named(name) => Some(format!("{kind} {name}")),
    });
    format!("the quota of {}", parts.collect::<Vec<_>>().join(" and "))
}

/// The source's SCRAM users that could log in here with none of their mechanisms.
pub(crate) async fn missing_users(source: &dyn Brokers, image: &Image) -> Result<Vec<String>> {
    let mut users = source::users(source).await?.unwrap_or_default();
    users.retain(|(name, mechanisms)| mechanisms.iter().all(|one| image.security().credential(name, *one).is_none()));
    Ok(users.into_iter().map(|(name, _)| name).collect())
}
