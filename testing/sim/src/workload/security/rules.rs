//! The ACLs of a run: the fixed ones, those that come and go during the faults, and the final ones.
//!
//! The changing ACLs never concern the topics and the user of the ordinary workloads. Those clients may therefore treat
//! a refusal as they treat any unexpected error.

use millrace_metadata::Image;
use millrace_support::SeededRng;
use millrace_types::acl::Operation::{self, All, Alter, Describe, IdempotentWrite, Read, Write};
use millrace_types::acl::PatternType::{self, Literal, Prefixed};
use millrace_types::acl::{ANY_USER, Acl, CLUSTER, Permission, ResourceType, WILDCARD};

use crate::accounts::{GREEDY, GUEST, OUTSIDER, WORKER};
use crate::options::{JOBS, Options};

/// The guest's topic that it may use after the faults.
pub(super) const OPEN: &str = "guest-a";
/// The guest's topic that it may not even see after the faults.
pub(in crate::workload) const CLOSED: &str = "guest-b";
/// A topic that is denied to all users at all times.
pub(in crate::workload) const VAULT: &str = "vault";
/// The topics that only the runs with security have. Each has one partition.
pub const SECURED_TOPICS: [&str; 3] = [OPEN, CLOSED, VAULT];

/// The patterns of the changing ACLs. No fixed or final ACL of the guest has one of them.
const PATTERNS: [(&str, PatternType); 6] =
    [(OPEN, Literal), (CLOSED, Literal), (OPEN, Prefixed), ("guest-", Prefixed), ("g", Prefixed), (WILDCARD, Literal)];

fn acl(permission: Permission, user: &str, operation: Operation, pattern: (&str, PatternType)) -> Acl {
    let (name, pattern_type) = pattern;
    Acl {
        resource_type: ResourceType::Topic,
        resource_name: name.to_owned(),
        pattern_type,
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    }
}

/// Returns the ACLs that exist for the whole run.
pub(super) fn fixed(options: &Options) -> Vec<Acl> {
    let allow = |operation, pattern| acl(Permission::Allow, WORKER.user, operation, pattern);
    let mut acls: Vec<Acl> = options.topics.iter().map(|topic| allow(All, (topic.name, Literal))).collect();
    acls.extend([
        allow(Read, ("churn-", Prefixed)),
        allow(Write, ("churn-", Prefixed)),
        Acl { resource_type: ResourceType::Group, ..allow(Read, (WILDCARD, Literal)) },
        Acl { resource_type: ResourceType::TransactionalId, ..allow(Write, (WILDCARD, Literal)) },
        Acl { resource_type: ResourceType::Cluster, ..allow(IdempotentWrite, (CLUSTER, Literal)) },
        acl(Permission::Deny, "*", All, (VAULT, Literal)),
    ]);
    if options.upgrade.is_some() {
        let groups = acl(Permission::Allow, GREEDY.user, Read, (GREEDY.user, Prefixed));
        acls.extend([allow(Read, (JOBS, Literal)), Acl { resource_type: ResourceType::Group, ..groups }]);
    }
    // With a wildcard ACL every topic has an ACL, and `allow.everyone.if.no.acl.found` would have no effect.
    if options.security.is_some_and(|own| !own.allows_everyone) {
        acls.push(acl(Permission::Deny, OUTSIDER.user, All, (WILDCARD, Literal)));
    }
    acls
}

/// Draws one of the changing ACLs.
pub(super) fn draw(rng: &mut SeededRng) -> Acl {
    let pattern = rng.pick(&PATTERNS);
    let operation = rng.pick(&[Read, Read, Write, Write, All, All, Describe, Alter]);
    let permission = if rng.chance(70) { Permission::Allow } else { Permission::Deny };
    let mut acl = acl(permission, GUEST, operation, pattern);
    if pattern.0 != WILDCARD && rng.chance(25) {
        ANY_USER.clone_into(&mut acl.principal);
    }
    rng.pick(&[WILDCARD, WILDCARD, WILDCARD, "10.0.0.1", "10.0.0.2"]).clone_into(&mut acl.host);
    acl
}

/// Returns one ACL for each pattern and principal of the changing ACLs.
pub(super) fn changing() -> impl Iterator<Item = Acl> {
    PATTERNS.into_iter().flat_map(|pattern| [GUEST, "*"].map(|user| acl(Permission::Allow, user, All, pattern)))
}

/// Returns the ACLs that the guest gets after the faults.
pub(super) fn last() -> [Acl; 2] {
    [acl(Permission::Allow, GUEST, All, ("gue", Prefixed)), acl(Permission::Deny, GUEST, All, (CLOSED, Prefixed))]
}

/// Returns an ACL by which a drill shows the topic [`CLOSED`] to the ordinary workloads' user, or hides it.
pub(in crate::workload) fn of_drill(permission: Permission) -> Acl {
    acl(permission, WORKER.user, Describe, (CLOSED, Literal))
}

/// Returns the ACL that a client without rights tries to create for itself.
pub(super) fn usurped() -> Acl {
    acl(Permission::Allow, "*", All, (WILDCARD, Literal))
}

/// Whether `image` has the topics and the fixed ACLs. The ordinary workloads must not start before all brokers do.
#[must_use]
pub fn is_set_up(options: &Options, image: &Image) -> bool {
    SECURED_TOPICS.iter().all(|name| image.topic(name).is_some())
        && fixed(options).iter().all(|acl| image.security().acls().contains(acl))
}
