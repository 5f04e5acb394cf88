//! Access control lists as Kafka defines them (KIP-11, KIP-290).

use serde::{Deserialize, Serialize};

use crate::named::named;

/// The resource name of the cluster.
pub const CLUSTER: &str = "kafka-cluster";

/// The literal resource name, and the host, that stand for all.
pub const WILDCARD: &str = "*";

/// The principal that stands for all.
pub const ANY_USER: &str = "User:*";

named! {
    /// An action on a resource.
    Operation, "operation", {
        /// Every operation.
        All = 2, "ALL";
        /// Fetch records, or be a member of a group.
        Read = 3, "READ";
        /// Produce records, or use a transactional id.
        Write = 4, "WRITE";
        /// Create a topic.
        Create = 5, "CREATE";
        /// Delete a topic, its records, or a group.
        Delete = 6, "DELETE";
        /// Add partitions to a topic, or administer the cluster.
        Alter = 7, "ALTER";
        /// See that a resource exists, and its state.
        Describe = 8, "DESCRIBE";
        /// Send requests that only Kafka's brokers send.
        ClusterAction = 9, "CLUSTER_ACTION";
        /// Read a configuration.
        DescribeConfigs = 10, "DESCRIBE_CONFIGS";
        /// Change a configuration.
        AlterConfigs = 11, "ALTER_CONFIGS";
        /// Get a producer id without a transactional id.
        IdempotentWrite = 12, "IDEMPOTENT_WRITE";
        /// Create delegation tokens. Such an ACL is stored, and no request needs it.
        CreateTokens = 13, "CREATE_TOKENS";
        /// Describe delegation tokens. Such an ACL is stored, and no request needs it.
        DescribeTokens = 14, "DESCRIBE_TOKENS";
        /// Take part in an external two-phase commit. Such an ACL is stored, and no request needs it.
        TwoPhaseCommit = 15, "TWO_PHASE_COMMIT";
    }
}

named! {
    /// The kind of resource that an ACL protects.
    ResourceType, "resource type", {
        /// A topic.
        Topic = 2, "TOPIC";
        /// A group.
        Group = 3, "GROUP";
        /// The cluster, whose name is [`CLUSTER`].
        Cluster = 4, "CLUSTER";
        /// A transactional id.
        TransactionalId = 5, "TRANSACTIONAL_ID";
        /// A delegation token. Such an ACL is stored, and no request needs it.
        DelegationToken = 6, "DELEGATION_TOKEN";
        /// The owner of delegation tokens. Such an ACL is stored, and no request needs it.
        User = 7, "USER";
    }
}

named! {
    /// The way in which the resource name of an ACL matches resources.
    PatternType, "pattern type", {
        /// The whole name, or every name if it is [`WILDCARD`].
        Literal = 3, "LITERAL";
        /// Every name that begins with it.
        Prefixed = 4, "PREFIXED";
    }
}

named! {
    /// Whether an ACL allows or denies.
    Permission, "permission", {
        /// Denies, even if another ACL allows.
        Deny = 2, "DENY";
        /// Allows.
        Allow = 3, "ALLOW";
    }
}

named! {
    /// The ACLs that the resource name of an [`AclFilter`] selects.
    PatternFilter, "pattern type", {
        /// ACLs of either pattern type with exactly this name.
        Any = 1, "ANY";
        /// ACLs that apply to the resource with this name: literal, wildcard and prefixed.
        Match = 2, "MATCH";
        /// Literal ACLs with exactly this name.
        Literal = 3, "LITERAL";
        /// Prefixed ACLs with exactly this name.
        Prefixed = 4, "PREFIXED";
    }
}

/// One rule: a principal, from a host, may or may not perform an operation on the matching resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The name of the resource, or a prefix of names.
    pub resource_name: String,
    /// The way in which the name matches.
    pub pattern_type: PatternType,
    /// The principal, as `User:alice`, or [`ANY_USER`].
    pub principal: String,
    /// The IP address of the client, or [`WILDCARD`].
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether the rule allows or denies.
    pub permission: Permission,
}

impl Acl {
    /// Whether the rule's pattern matches the resource `name`.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.resource_name == name || self.resource_name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.resource_name),
        }
    }
}

/// Selects ACLs to list or delete. A field that is `None` matches everything, and so does the default filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AclFilter {
    /// The kind of resource.
    pub resource_type: Option<ResourceType>,
    /// The name of the resource.
    pub resource_name: Option<String>,
    /// The way in which the name selects.
    pub pattern: PatternFilter,
    /// The principal. It is compared as text, so [`ANY_USER`] selects only the ACLs that name it.
    pub principal: Option<String>,
    /// The host, compared as text.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl Default for AclFilter {
    fn default() -> Self {
        Self {
            resource_type: None,
            resource_name: None,
            pattern: PatternFilter::Any,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        }
    }
}

impl AclFilter {
    /// Whether the filter selects `acl`.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        fn fits<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let name = self.resource_name.as_ref();
        let pattern_fits = match self.pattern {
            PatternFilter::Any => fits(name, &acl.resource_name),
            PatternFilter::Match => name.is_none_or(|name| acl.covers(name)),
            PatternFilter::Literal => acl.pattern_type == PatternType::Literal && fits(name, &acl.resource_name),
            PatternFilter::Prefixed => acl.pattern_type == PatternType::Prefixed && fits(name, &acl.resource_name),
        };
        pattern_fits
            && fits(self.resource_type.as_ref(), &acl.resource_type)
            && fits(self.principal.as_ref(), &acl.principal)
            && fits(self.host.as_ref(), &acl.host)
            && fits(self.operation.as_ref(), &acl.operation)
            && fits(self.permission.as_ref(), &acl.permission)
    }
}

impl From<Acl> for AclFilter {
    /// Returns the filter that selects exactly `acl`.
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            resource_name: Some(acl.resource_name),
            pattern: match acl.pattern_type {
                PatternType::Literal => PatternFilter::Literal,
                PatternType::Prefixed => PatternFilter::Prefixed,
            },
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(name: &str, pattern_type: PatternType) -> Acl {
        Acl {
            resource_type: ResourceType::Topic,
            resource_name: name.to_owned(),
            pattern_type,
            principal: ANY_USER.to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn a_name_selects_by_the_pattern_of_the_filter() {
        use PatternType::{Literal, Prefixed};
        let acls =
            [acl("pay", Literal), acl("pay", Prefixed), acl("*", Literal), acl("p", Prefixed), acl("*", Prefixed)];
        let selected = |filter: AclFilter| acls.each_ref().map(|acl| u8::from(filter.matches(acl)));
        let by = |pattern| AclFilter { resource_name: Some("pay".to_owned()), pattern, ..AclFilter::default() };
        assert_eq!(selected(by(PatternFilter::Any)), [1, 1, 0, 0, 0]);
        assert_eq!(selected(by(PatternFilter::Match)), [1, 1, 1, 1, 0]);
        assert_eq!(selected(by(PatternFilter::Literal)), [1, 0, 0, 0, 0]);
        assert_eq!(selected(by(PatternFilter::Prefixed)), [0, 1, 0, 0, 0]);
        assert_eq!(selected(AclFilter::default()), [1; 5]);
        assert_eq!(selected(acls[3].clone().into()), [0, 0, 0, 1, 0]);
        assert_eq!(selected(AclFilter { principal: Some("User:a".to_owned()), ..AclFilter::default() }), [0; 5]);
    }
}
