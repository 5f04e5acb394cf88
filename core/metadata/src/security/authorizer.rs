//! Decides whether a principal may perform an operation, by the rules of Kafka's standard authorizer.
//!
//! An ACL applies to a request if all three of these match:
//!
//! - Its resource is the requested name, a prefix of that name, or `*`.
//! - Its principal is the client's or `User:*`. From feature level 4, it can also be a user group that the client's
//!   OAuth token names.
//! - Its host is the client's IP address or `*`. From feature level 4, it can also be a range of addresses. A host name
//!   matches no client.
//!
//! Below feature level 4, an ACL or a quota is stored with its address in the canonical form, because a broker of an
//! earlier release would match no client with another spelling. From level 4 on, it is stored and described with the
//! address as the request spelled it.
//!
//! `allows_any` looks for an ALLOW that no DENY covers entirely. It must also decide about names that no ACL mentions.
//! For that, Kafka checks a made-up resource with the name `hardcode`, which an ACL on the prefix `h` happens to match.
//! Millrace consults only the ACLs on `*`, so such a prefix has no special effect.
//!
//! An ACL decision takes only binary searches in sorted lists. The lists consist of chunks of up to 512 pointers, which
//! successive versions of the metadata share. So a change copies only one chunk.

use std::collections::BTreeSet;

use millrace_mutation::mutation;
use millrace_types::Principal;
use millrace_types::acl::{ANY_USER, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

use super::acls::{Acls, Pattern, Subject, pattern};
use super::host::{canonical_host, ip_address};
use super::state::Security;
use crate::config::access::{AuthorizerClass, principals, super_users};
use crate::config::{ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, BrokerConfig, Layers, SUPER_USERS};

/// The settings of a broker that decide about access together with the ACLs. The default allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    is_enabled: bool,
    super_users: BTreeSet<String>,
    /// The super users of this broker's own configuration.
    own_super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    allows_everyone: bool,
}

impl Authorizer {
    /// The authorizer that `config` alone asks for. Requests are decided by that of the metadata image.
    #[must_use]
    pub fn of(config: &BrokerConfig) -> Self {
        Self::resolve(&config.layers())
    }

    pub(crate) fn resolve(layers: &Layers<'_>) -> Self {
        let class = AuthorizerClass::named(&layers.get(AUTHORIZER_CLASS_NAME).unwrap_or_default());
        Self {
            is_enabled: class == AuthorizerClass::Standard,
            super_users: principals(&layers.get(SUPER_USERS).unwrap_or_default()),
            own_super_users: super_users(layers.fixed),
            allows_everyone: layers.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND),
        }
    }

    /// The principals that may do everything from any address.
    #[must_use]
    pub const fn super_users(&self) -> &BTreeSet<String> {
        &self.super_users
    }

    /// Whether a resource without any ACL is open.
    #[must_use]
    pub const fn allows_everyone(&self) -> bool {
        self.allows_everyone
    }

    /// Whether ACLs are on.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether `principal` may do everything, whatever the ACLs are: ACLs are off, or it is a broker or a super user.
    #[must_use]
    pub fn allows_everything(&self, principal: &Principal, host: &str) -> bool {
        !self.is_enabled
            || principal.is_broker()
            || self.super_users.contains(principal.as_str())
            || (self.own_super_users.contains(principal.as_str()) && is_this_machine(host))
    }

    /// Whether `principal`, connected from the IP address `host`, may perform `operation` on the resource `name`.
    #[must_use]
    pub fn allows(
        &self,
        security: &Security,
        principal: &Principal,
        host: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        if self.allows_everything(principal, host) {
            return true;
        }
        let acls = security.acls();
        let host = canonical_host(host);
        let client = Client { principal, host: &host, aliases: acls.aliases_of(&host) };
        self.verdict(Findings::of(acls, acls.patterns(resource_type, name), &client, operation))
    }

    /// Whether `principal` may perform `operation` on at least one name of `resource_type`. No resource needs to have
    /// that name. An idempotent producer needs this for WRITE on topics (KIP-679).
    #[must_use]
    pub fn allows_any(
        &self,
        security: &Security,
        principal: &Principal,
        host: &str,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        if self.allows_everything(principal, host) {
            return true;
        }
        let acls = security.acls();
        let host = canonical_host(host);
        let client = Client { principal, host: &host, aliases: acls.aliases_of(&host) };
        // Only wildcard ACLs apply to all names, so they alone decide about a name that no other ACL mentions.
        let wildcard = (resource_type, PatternType::Literal, WILDCARD.as_bytes());
        let wildcard = acls.has_pattern(wildcard).then_some(wildcard);
        let unmentioned = Findings::of(acls, wildcard.into_iter(), &client, operation);
        if unmentioned.is_denied || self.verdict(unmentioned) {
            return !unmentioned.is_denied;
        }
        let survives = |grant: &Acl| {
            let name = grant.resource_name.as_bytes();
            let literal = (grant.pattern_type == PatternType::Literal).then_some(pattern(grant));
            let patterns = literal.into_iter().chain(acls.prefixes(resource_type, name));
            !Findings::of(acls, patterns, &client, operation).is_denied
        };
        let mut sufficient = Operation::EVERY.iter().filter(|granted| implies(**granted, operation));
        let groups = principal.groups().filter(|group| *group != Principal::UNKNOWN_GROUPS);
        let names = [principal.as_str(), ANY_USER].into_iter().chain(groups);
        let subjects: Vec<Subject<'_>> = names.flat_map(|name| client.hosts().map(move |host| (name, host))).collect();
        sufficient
            .any(|granted| subjects.iter().any(|named| acls.grants(*named, *granted, resource_type).any(survives)))
    }

    /// A DENY wins over any ALLOW. With neither, the resource is open only if it has no ACL at all (security S10).
    #[mutation(AllowOverDeny => found.is_allowed || (self.allows_everyone && !found.has_acls))]
    #[mutation(EveryoneDespiteAcls => !found.is_denied && (found.is_allowed || self.allows_everyone))]
    fn verdict(&self, found: Findings) -> bool {
        !found.is_denied && (found.is_allowed || (self.allows_everyone && !found.has_acls))
    }
}

/// A super user that the cluster lacks is the way back for a lost administrator. It counts only on the broker's own
/// machine, so that an outdated file opens nothing to the network (security S26).
#[mutation(OwnSuperUsersFromAnywhere => true)]
fn is_this_machine(host: &str) -> bool {
    ip_address(host).is_some_and(|address| address.is_loopback())
}

/// The effect of the ACLs of one resource on one request.
#[derive(Debug, Clone, Copy, Default)]
struct Findings {
    /// Whether the resource has an ACL, for any principal and operation.
    has_acls: bool,
    is_allowed: bool,
    is_denied: bool,
}

impl Findings {
    fn of<'a>(
        acls: &'a Acls,
        patterns: impl Iterator<Item = Pattern<'a>>,
        client: &'a Client<'a>,
        operation: Operation,
    ) -> Self {
        let mut found = Self::default();
        for matching in patterns {
            found.has_acls = true;
            let names = [client.principal.as_str(), ANY_USER].into_iter();
            let subjects = names.flat_map(|name| client.hosts().map(move |host| (name, host)));
            let of_groups = client.principal.groups().take(1).flat_map(|_| acls.of_groups(matching));
            let of_groups = of_groups.filter(|acl| client.is_member_for(acl));
            for acl in subjects.flat_map(|named| acls.rules(matching, named)).chain(of_groups) {
                match acl.permission {
                    Permission::Allow => found.is_allowed |= implies(acl.operation, operation),
                    Permission::Deny => found.is_denied |= forbids(acl.operation, operation),
                }
            }
        }
        found
    }
}

/// The properties by which an ACL can name a client.
struct Client<'a> {
    principal: &'a Principal,
    host: &'a str,
    /// The ranges and other spellings by which ACLs name `host`.
    aliases: Vec<&'a str>,
}

impl Client<'_> {
    fn hosts(&self) -> impl Iterator<Item = &str> {
        [self.host, WILDCARD].into_iter().chain(self.aliases.iter().copied())
    }

    /// Whether the ACL of a group applies. A client with unknown groups may be in any, so every denial does.
    fn is_member_for(&self, acl: &Acl) -> bool {
        let is_member = self.principal.is_in(&acl.principal) && acl.principal != Principal::UNKNOWN_GROUPS;
        let may_be_denied = acl.permission == Permission::Deny && self.principal.is_in(Principal::UNKNOWN_GROUPS);
        (is_member || may_be_denied) && self.hosts().any(|host| host == acl.host)
    }
}

/// Whether an ALLOW of `granted` allows `wanted`. A client that may use a resource may also see it (security S11).
fn implies(granted: Operation, wanted: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    granted == wanted
        || matches!(
            (granted, wanted),
            (All, _) | (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        )
}

/// Whether a DENY of `denied` forbids `wanted`. A DENY implies nothing: DENY READ leaves DESCRIBE (security S11).
#[mutation(ImpliedDeny => implies(denied, wanted))]
fn forbids(denied: Operation, wanted: Operation) -> bool {
    denied == wanted || denied == Operation::All
}
