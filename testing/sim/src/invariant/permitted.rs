//! Invariant: a client writes, reads and sees a topic only with a permission, and is refused only without one
//! (security S10 to S14).
//!
//! A request is judged by the metadata images that its broker has published from the beginning of the request to its
//! response. One of these images must justify each result. So a broker that is cut off may serve by old ACLs, and a
//! broker that has applied a change may not.
//!
//! The decision is written again here, as a plain scan of all ACLs. A fault in the broker's indexes or caches therefore
//! cannot hide itself.

use std::sync::Arc;

use kafka_protocol::messages::{ResponseKind, TopicName};
use millrace_metadata::Image;
use millrace_types::ErrorCode;
use millrace_types::acl::{Acl, CLUSTER, Operation, PatternType, Permission, ResourceType};
use uuid::Uuid;

use super::violation;
use crate::accounts::ADMIN;
use crate::observed::{Guarded, Violation};

/// The client of a request, and the images by which its broker may have decided.
#[derive(Debug, Clone, Copy)]
pub struct Asking<'a> {
    /// The user, without `User:`.
    pub user: &'a str,
    /// The client's address.
    pub host: &'a str,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_everyone: bool,
    /// The images, oldest first.
    pub images: &'a [Arc<Image>],
}

impl Asking<'_> {
    fn is_allowed<'a>(&self, acls: impl Iterator<Item = &'a Acl>, wanted: Operation, resource: Resource<'_>) -> bool {
        use Operation::{All, Alter, Delete, Describe, Read, Write};
        let (kind, name) = resource;
        let covers = |acl: &&Acl| match acl.pattern_type {
            PatternType::Literal => acl.resource_name == "*" || acl.resource_name == name,
            PatternType::Prefixed => name.starts_with(&acl.resource_name),
        };
        let host = self.host.trim_start_matches("::ffff:");
        let mut has_acls = false;
        let mut is_allowed = false;
        let mut is_denied = false;
        for acl in acls.filter(|acl| acl.resource_type == kind).filter(covers) {
            has_acls = true;
            let user = acl.principal.trim_start_matches("User:");
            if !(["*", self.user].contains(&user) && ["*", host].contains(&acl.host.as_str())) {
                continue;
            }
            let is_named = acl.operation == All || acl.operation == wanted;
            let is_implied = wanted == Describe && matches!(acl.operation, Read | Write | Delete | Alter);
            match acl.permission {
                Permission::Allow => is_allowed |= is_named || is_implied,
                Permission::Deny => is_denied |= is_named,
            }
        }
        self.user == ADMIN.user || (!is_denied && (is_allowed || (self.allows_everyone && !has_acls)))
    }

    /// Checks that at least one image decides as the broker did.
    fn justifies(&self, was_allowed: bool, wanted: Operation, resource: Resource<'_>) -> Result<(), Violation> {
        let agrees =
            |image: &Arc<Image>| self.is_allowed(image.security().acls().iter(), wanted, resource) == was_allowed;
        if self.images.iter().any(agrees) {
            return Ok(());
        }
        let epochs: Vec<u64> = self.images.iter().map(|image| image.epoch()).collect();
        let Self { user, host, .. } = self;
        let result = if was_allowed { "allowed" } else { "refused" };
        let text = format!("{user} at {host} was {result} to {wanted} {}, against epochs {epochs:?}", resource.1);
        violation("permitted", text)
    }

    /// Returns the name of a topic that a message identifies by its name or else by its id.
    fn name_of<'a>(&'a self, name: &'a str, id: Uuid) -> &'a str {
        let by_id = || self.images.iter().find_map(|image| image.topic_by_id(millrace_types::TopicId(id)));
        if name.is_empty() { by_id().map_or("", |topic| &topic.name) } else { name }
    }

    /// Checks that the client may write to the topic `id`, for which the broker has passed records to a replica.
    ///
    /// # Errors
    /// No image allows it.
    pub fn check_append(&self, id: Uuid) -> Result<(), Violation> {
        self.justifies(true, Operation::Write, (ResourceType::Topic, self.name_of("", id)))
    }

    /// Checks the result of each topic in a response, and counts the results.
    ///
    /// # Errors
    /// No image justifies one of the results.
    pub fn check_response(&self, response: &ResponseKind, counts: &mut Guarded) -> Result<(), Violation> {
        use ErrorCode::{ClusterAuthorizationFailed, TopicAuthorizationFailed, UnknownTopicId};
        let mut judge = |wanted, resource: Resource<'_>, code: i16| match ErrorCode::from_code(code) {
            UnknownTopicId => Ok(()),
            code => {
                let is_refused = matches!(code, TopicAuthorizationFailed | ClusterAuthorizationFailed);
                counts.refusals += u64::from(is_refused);
                counts.permissions += u64::from(!is_refused);
                // Any other error tells something about the topic, so it needs the permission too.
                self.justifies(!is_refused, wanted, resource)
            }
        };
        let topic = |name, id| (ResourceType::Topic, self.name_of(name, id));
        match response {
            ResponseKind::Produce(response) => response.responses.iter().try_for_each(|one| {
                let mut codes = one.partition_responses.iter().map(|partition| partition.error_code);
                codes.try_for_each(|code| judge(Operation::Write, topic(&one.name, one.topic_id), code))
            }),
            ResponseKind::Fetch(response) => response.responses.iter().try_for_each(|one| {
                one.partitions.iter().try_for_each(|partition| {
                    let has_records = partition.records.as_ref().is_some_and(|records| !records.is_empty());
                    let code = if has_records { 0 } else { partition.error_code };
                    let resource = topic(&one.topic, one.topic_id);
                    // A fetch can outlast its topic, and then gets an error for an id that has no name any more.
                    if resource.1.is_empty() && !has_records { Ok(()) } else { judge(Operation::Read, resource, code) }
                })
            }),
            ResponseKind::Metadata(response) => response.topics.iter().try_for_each(|one| {
                let name = one.name.as_ref().map_or("", |TopicName(name)| name.as_str());
                let has_details = !one.partitions.is_empty() || !(name.is_empty() || one.topic_id.is_nil());
                judge(Operation::Describe, topic(name, one.topic_id), if has_details { 0 } else { one.error_code })
            }),
            ResponseKind::CreateAcls(response) => {
                let mut codes = response.results.iter().map(|result| result.error_code);
                codes.try_for_each(|code| judge(Operation::Alter, (ResourceType::Cluster, CLUSTER), code))
            }
            _ => Ok(()),
        }
    }

    /// Searches the bytes of a response for topic names that its request does not have. This works for every API.
    ///
    /// # Errors
    /// The response names a topic that the client may not describe.
    pub fn check_names(&self, request: &[u8], response: &[u8]) -> Result<(), Violation> {
        let has = |bytes: &[u8], name: &str| bytes.windows(name.len()).any(|window| window == name.as_bytes());
        let names = self.images.iter().flat_map(|image| image.topics()).map(|topic| &*topic.name);
        let mut told = names.filter(|name| has(response, name) && !has(request, name));
        told.try_for_each(|name| self.justifies(true, Operation::Describe, (ResourceType::Topic, name)))
    }
}

type Resource<'a> = (ResourceType, &'a str);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_model_follows_the_order_of_kafka() {
        let acl = |name: &str, permission, operation| Acl {
            resource_type: ResourceType::Topic,
            resource_name: name.to_owned(),
            pattern_type: PatternType::Prefixed,
            principal: "User:guest".to_owned(),
            host: "10.0.0.1".to_owned(),
            operation,
            permission,
        };
        let acls = [acl("a", Permission::Allow, Operation::Read), acl("ab", Permission::Deny, Operation::Read)];
        let guest = Asking { user: "guest", host: "::ffff:10.0.0.1", allows_everyone: true, images: &[] };
        let may = |who: Asking<'_>, wanted, name| who.is_allowed(acls.iter(), wanted, (ResourceType::Topic, name));
        assert!(may(guest, Operation::Read, "a") && !may(guest, Operation::Write, "a"));
        assert!(!may(guest, Operation::Read, "abc") && may(guest, Operation::Describe, "abc"));
        assert!(!may(Asking { host: "10.0.0.2", ..guest }, Operation::Read, "a"));
        assert!(
            may(guest, Operation::Write, "b")
                && !may(Asking { allows_everyone: false, ..guest }, Operation::Write, "b")
        );
    }
}
