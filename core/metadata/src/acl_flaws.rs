//! Finds the ACLs that do not have the effect that their author expects.
//!
//! Kafka stores all of them, and each closes its resource to `allow.everyone.if.no.acl.found`. So copies and restores
//! keep them.
//!
//! The broker treats an ACL with one of these flaws as follows:
//!
//! - A principal type other than `User:` or `Group:`: a new DENY is refused; an ALLOW gets a warning.
//! - A host name instead of an IP address: a new DENY is refused; an ALLOW gets a warning.
//! - A `*` inside a topic's name or prefix: a new DENY is refused; an ALLOW gets a warning.
//! - A `*` inside another name: a warning.
//! - An operation that its type of resource does not have: a warning.
//! - A `Group:` principal, on a broker that accepts no OAuth tokens: a warning.
//! - A DENY for a super user: a warning.
//!
//! Warnings about ineffective ACLs appear in the output of `millrace acl add`, the console, the HTTP response and the
//! broker's log. `millrace acl list` also shows them for all stored ACLs, however they have reached the cluster.

use millrace_types::Principal;
use millrace_types::acl::{ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

use crate::Image;
use crate::config::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL;
use crate::membership::Feature;
use crate::security::{AddressRange, ip_address};

const STAR: &str = "* is a wildcard only as the whole of a LITERAL name. For a prefix, leave it out and use PREFIXED";

/// Returns the operations that requests need on a kind of resource.
#[must_use]
pub const fn operations_of(kind: ResourceType) -> &'static [Operation] {
    use Operation::{All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe};
    use Operation::{DescribeConfigs, IdempotentWrite, Read, Write};
    match kind {
        ResourceType::Topic => &[All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[All, Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[All, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        ResourceType::TransactionalId => &[All, Write, Describe],
        _ => &[],
    }
}

/// Returns the reason why `acl` matches no client or no topic, whatever the configuration is.
#[must_use]
pub fn why_unmatchable(acl: &Acl) -> Option<&'static str> {
    let name = acl.principal.strip_prefix("User:").or_else(|| acl.principal.strip_prefix(Principal::GROUP));
    if name.is_none_or(str::is_empty) || acl.principal == Principal::UNKNOWN_GROUPS {
        Some("a principal must be User:NAME, User:* or Group:NAME, in this letter case")
    } else if acl.host.trim() != WILDCARD && ip_address(&acl.host).is_none() && !has_range(acl) {
        Some("a host must be *, an IP address, or a range such as 10.0.0.0/8")
    } else {
        (acl.resource_type == ResourceType::Topic && has_stray_star(acl)).then_some(STAR)
    }
}

fn has_range(acl: &Acl) -> bool {
    AddressRange::parse(&acl.host).is_some()
}

fn has_stray_star(acl: &Acl) -> bool {
    acl.resource_name.contains('*') && (acl.resource_name != WILDCARD || acl.pattern_type == PatternType::Prefixed)
}

impl Image {
    /// Returns a sentence for the operator if `acl` has no effect, or probably not the intended one.
    #[must_use]
    pub fn acl_warning(&self, acl: &Acl) -> Option<String> {
        let certain = why_unmatchable(acl).map(|why| format!("The ACL has no effect: {why}"));
        certain.or_else(|| self.doubt_of_acl(acl).map(|why| format!("The ACL may have no effect: {why}")))
    }

    fn doubt_of_acl(&self, acl: &Acl) -> Option<&'static str> {
        let is_of_group = acl.principal.starts_with(Principal::GROUP);
        let name = acl.principal.split_once(':').map_or("", |(_, name)| name);
        let has_second_type = name.starts_with(Principal::GROUP) || name.starts_with("User:");
        let takes_tokens =
            || self.local().config.iter().any(|(key, _)| key.ends_with(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name));
        if !operations_of(acl.resource_type).contains(&acl.operation) {
            Some("no request needs this operation on this type of resource")
        } else if has_stray_star(acl) {
            Some(STAR)
        } else if has_second_type || name.trim() != name || (name.ends_with('*') && acl.principal != ANY_USER) {
            Some("the name of a principal must match exactly, including any space, * or second type")
        } else if acl.permission == Permission::Deny && self.authorizer().super_users().contains(&acl.principal) {
            Some("no DENY binds a user in super.users")
        } else if is_of_group && !takes_tokens() {
            Some("groups come only from OAUTHBEARER tokens, and this broker takes none")
        } else if (is_of_group || has_range(acl)) && !self.membership().supports(Feature::AclGroups) {
            Some("brokers of earlier releases ignore groups and ranges. Upgrade all, and finalize the cluster")
        } else {
            None
        }
    }
}
