//! Checks the permissions of a request, and writes refusals and administrative operations to the audit log
//! (`docs/design/security.md`).
//!
//! A handler checks the permission before it looks for the resource. A refusal is therefore the same whether the
//! resource exists or not (security S12).
//!
//! An unknown topic id gets `UNKNOWN_TOPIC_ID` for every client, since ACLs match names and such an id has no name to
//! check.
//!
//! The audit log records a refusal if the request has named the resource, but not if a list merely omits it. It also
//! records each allowed CREATE, DELETE, ALTER and ALTER_CONFIGS, even while ACLs are off. One request logs at most 16
//! refusals and 1,000 allowed operations. A broker's own requests are not audited.
//!
//! Some state outlives a request:
//!
//! - The broker caches large responses, such as that of Metadata for all topics. ACLs can differ by principal and
//!   address, so the cache keeps a separate response for each such pair. Only clients that may do everything share one.
//! - An OAuth token can name *user groups*, to which ACLs can refer. They are part of the principal, so a login of the
//!   same user with other groups shares none of these caches and sessions.
//! - A call to another broker on a user's behalf carries the user's groups. A broker of an earlier release would ignore
//!   them, and could miss a DENY. So while any ACL names a group, such a broker gets no calls for users who have
//!   groups.
//!
//! A permission can be revoked while a request waits. The broker therefore repeats some checks. Each item is a wait,
//! and what is checked after it:
//!
//! - A quota's delay, or earlier requests: everything, since the request has not begun.
//! - Fetch, ShareFetch: the topic and the share group before each read, so no record written after a revocation is
//!   returned.
//! - JoinGroup, SyncGroup: the group.
//! - Produce, for validation or a coordinator: the topic and the transactional id, before the batch goes to its
//!   replica.
//! - Produce, in its replica for a lock or an election: the same, every 100 ms and at the end. A refusal closes the
//!   connection, since the batch may have been appended.
//! - Another change, such as OffsetCommit, or a description: nothing: it was accepted with the permission.
//!
//! A waiting fetch, join or Produce also ends, by a close of its connection, when the client's password or certificate
//! is no longer valid (`core/node/src/connection/gate/after_wait.rs`). A fetch waits at most until its login session
//! expires. The waits of applications are described with their handlers in `apps/`.
//!
//! If a new broker's own configuration does not turn ACLs on, the broker cannot know whether the cluster has them on.
//! Until it has the metadata, it delays each request that changes something, and creates no topic for a Metadata
//! request.

use std::cell::OnceCell;
use std::sync::Arc;

use millrace_metadata::security::Authorizer;
use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{ErrorCode, Principal};
use uuid::Uuid;

use super::{Context, lookup};
use crate::audit::Decision;
use crate::connection_state::Viewer;

/// The most refusals that one request writes to the audit log. Any client can cause them, so the limit is low.
const MAX_REFUSALS: usize = 16;
/// The most allowed administrative operations that one request writes to the audit log.
const MAX_CHANGES: usize = 1_000;
/// The resource name of the event that follows the last one within these limits.
const FURTHER: &str = "(further resources)";
/// The audit log cuts resource names to this many characters. Every valid topic name fits.
const MAX_AUDITED_NAME: usize = 255;

/// The object of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    const fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Self::Cluster => (ResourceType::Cluster, CLUSTER),
            Self::Topic(name) => (ResourceType::Topic, name),
            Self::Group(name) => (ResourceType::Group, name),
            Self::TransactionalId(name) => (ResourceType::TransactionalId, name),
        }
    }

    /// Returns the error code with which an operation on this resource is refused.
    pub(super) const fn refusal(self) -> ErrorCode {
        match self {
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Self::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Self::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        }
    }
}

/// The state of the permission checks during one call of a handler.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The metadata from which all decisions are taken.
    image: OnceCell<Arc<Image>>,
    refusals: usize,
    changes: usize,
}

/// A client's permissions in one metadata image. A handler keeps them to filter the answers of other cores, so that the
/// whole request is decided by the same ACLs.
pub(super) struct Permissions(Option<(Arc<Image>, Viewer)>);

impl Permissions {
    /// Whether the operation is allowed. Nothing is written to the audit log.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0
            .as_ref()
            .is_none_or(|(image, Viewer { principal, host })| decide(image, principal, host, operation, resource))
    }

    /// Whether the client may learn that the topic `name` exists.
    pub(super) fn sees_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(name))
    }
}

#[mutation(AllowEverything => true)]
fn decide(image: &Image, principal: &Principal, host: &str, operation: Operation, resource: Resource<'_>) -> bool {
    let (kind, name) = resource.parts();
    image.authorizer().allows(image.security(), principal, host, operation, kind, name)
}

/// Whether the audit log records an operation even if it is allowed.
const fn is_administrative(operation: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Create, Delete};
    matches!(operation, Create | Delete | Alter | AlterConfigs)
}

impl Context<'_> {
    /// Returns the cluster metadata. It is the image from which the permissions are decided. With a newer
    /// image, a topic could be seen before the DENY that was written ahead of its creation (security S14).
    #[mutation(TopicsNewerThanAcls => self.directory.image())]
    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(self.deciding_image())
    }

    pub(super) fn authorizer(&self) -> &Authorizer {
        self.deciding_image().authorizer()
    }

    /// Checks again, after a wait, that the client may perform the operation. No error is injected a second time.
    pub(super) fn confirm(&mut self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        if self.may(operation, resource) { Ok(()) } else { Err(resource.refusal()) }
    }

    /// Whether the broker has no metadata yet. It then cannot know if its cluster has ACLs on (security S26).
    pub(super) fn lacks_metadata(&self) -> bool {
        self.deciding_image().cluster_id().is_empty()
    }

    fn deciding_image(&self) -> &Arc<Image> {
        self.checks.image.get_or_init(|| self.directory.image())
    }

    /// Whether the client may perform the operation. A refusal is audited, and so is an administrative operation.
    #[inline]
    pub(super) fn may(&mut self, operation: Operation, resource: Resource<'_>) -> bool {
        let allowed = !self.authorizer().is_enabled() || self.decide_cached(operation, resource);
        if !allowed || is_administrative(operation) {
            self.record(allowed, operation, resource);
        }
        allowed
    }

    /// Like [`Context::may`], with the error code of the refusal, or with an injected one.
    #[inline]
    pub(super) fn require(&mut self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        self.injected(resource)?;
        if self.may(operation, resource) { Ok(()) } else { Err(resource.refusal()) }
    }

    /// Whether the client may perform an administrative operation on the cluster, or else on the topic `name`. The
    /// audit log names the topic in both cases.
    pub(super) fn may_administer(&mut self, operation: Operation, name: &str) -> bool {
        let allowed = self.allows(operation, Resource::Cluster) || self.allows(operation, Resource::Topic(name));
        self.record(allowed, operation, Resource::Topic(name));
        allowed
    }

    /// Whether the operation is allowed. Nothing is audited or cached, so this suits the filtering of long lists.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let principal = &self.connection.principal;
        let host = &*self.connection.origin.client_host;
        !self.authorizer().is_enabled() || decide(self.deciding_image(), principal, host, operation, resource)
    }

    /// Whether the client may write to at least one topic, which need not exist.
    pub(super) fn may_write_somewhere(&self) -> bool {
        let principal = &self.connection.principal;
        let host = &self.connection.origin.client_host;
        let security = self.deciding_image().security();
        self.authorizer().allows_any(security, principal, host, Operation::Write, ResourceType::Topic)
    }

    /// Returns the client's permissions, for use after the handler has returned.
    pub(super) fn rights(&self) -> Permissions {
        Permissions(self.viewer().map(|viewer| (self.image(), viewer)))
    }

    /// Returns the identity that determines what the client sees, or `None` if it may do everything.
    #[mutation(ShareAcrossPrincipals => None)]
    pub(super) fn viewer(&self) -> Option<Viewer> {
        let principal = &self.connection.principal;
        let host = &self.connection.origin.client_host;
        (!self.authorizer().allows_everything(principal, host))
            .then(|| Viewer { principal: principal.clone(), host: Arc::clone(host) })
    }

    /// Returns the topic `name`, if the client may perform the operation on it.
    #[inline]
    pub(super) fn topic_for<'i>(
        &mut self,
        operation: Operation,
        image: &'i Image,
        name: &str,
    ) -> Result<&'i Topic, ErrorCode> {
        self.require(operation, Resource::Topic(name))?;
        lookup::topic_by_name(image, name)
    }

    /// Returns the topic with this id, if the client may perform the operation on it. ACLs match names, so an unknown
    /// id is `UNKNOWN_TOPIC_ID` for every client. An id is random, and so cannot be guessed from a name.
    #[inline]
    pub(super) fn topic_by_id_for<'i>(
        &mut self,
        operation: Operation,
        image: &'i Image,
        id: Uuid,
    ) -> Result<&'i Topic, ErrorCode> {
        let topic = lookup::topic_by_id(image, id)?;
        self.require(operation, Resource::Topic(&topic.name)).map(|()| topic)
    }

    /// Audits the refusals among `resources`. It serves handlers whose response may come from a worker thread or from
    /// the response cache, where nothing can be audited.
    pub(super) fn audit_refusals<'r>(&mut self, operation: Operation, resources: impl Iterator<Item = Resource<'r>>) {
        if self.authorizer().is_enabled() {
            for resource in resources.take(super::answer::LARGE_RESPONSE_ITEMS) {
                _ = self.may(operation, resource);
            }
        }
    }

    fn decide_cached(&mut self, operation: Operation, resource: Resource<'_>) -> bool {
        let image = self.checks.image.get_or_init(|| self.directory.image());
        let connection = &mut *self.connection;
        let principal = &connection.principal;
        let host = &*connection.origin.client_host;
        let decide = || decide(image, principal, host, operation, resource);
        let (kind, name) = resource.parts();
        connection.decisions.get_or_decide(image.epoch(), principal, operation, kind, name, decide)
    }

    /// Writes a decision to the audit log, unless it repeats an event of this request or exceeds the limits.
    pub(super) fn record(&mut self, allowed: bool, operation: Operation, resource: Resource<'_>) {
        let Checks { refusals, changes, .. } = &mut self.checks;
        let (count, max) = if allowed { (changes, MAX_CHANGES) } else { (refusals, MAX_REFUSALS) };
        if *count > max || self.connection.principal.is_broker() {
            return;
        }
        let (resource_type, name) = resource.parts();
        let resource_name = if *count == max { FURTHER } else { name }.chars().take(MAX_AUDITED_NAME).collect();
        let decision = Decision::Access { allowed, operation, resource_type, resource_name };
        if !self.out.audits.iter().rev().take(MAX_REFUSALS).any(|event| event.decision == decision) {
            *count += 1;
            self.audit(decision);
        }
    }
}
