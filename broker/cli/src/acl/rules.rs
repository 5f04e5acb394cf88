//! The flags that describe ACLs, and the ACLs that they stand for.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::{Args, ValueEnum};
use millrace_metadata::acl_flaws::operations_of;
use millrace_metadata::security::{AddressRange, canonical_host};
use millrace_types::acl::Operation::{All, Create, Describe, DescribeConfigs, Read, Write};
use millrace_types::acl::ResourceType::{Cluster, Group, Topic, TransactionalId};
use millrace_types::acl::{ANY_USER, Acl, CLUSTER, Operation, PatternType, Permission, ResourceType, WILDCARD};

use crate::error::CliError;
use crate::values::user_name;

/// A set of permissions on all resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    /// See the state of the cluster, and read /metrics.
    Monitor,
    /// Also see all topics, groups, transactions and configurations, but no records.
    Viewer,
    /// Do everything, including the management of users and ACLs.
    Admin,
}

/// Flags that describe ACLs. Those with a value can be repeated.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct Rules {
    /// A user, with or without `User:`, * for all users, or `Group:NAME` for the tokens with that group.
    #[arg(long, value_name = "USER", value_parser = principal)]
    principal: Vec<String>,
    /// A topic, or * for all topics.
    #[arg(long, value_delimiter = ',', value_parser = topic)]
    topic: Vec<String>,
    /// A group, or * for all groups.
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id, or * for all.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
    /// Take the names of topics, groups and transactional ids as prefixes.
    #[arg(long, visible_alias = "prefixed")]
    prefix: bool,
    /// An operation: read, write, create, delete, alter, describe, describe-configs, alter-configs or all.
    #[arg(long, value_delimiter = ',')]
    operation: Vec<Operation>,
    /// The operations of a producer: write, describe and create for --topic, write and describe for --transactional-id.
    #[arg(long, requires = "topic", conflicts_with = "operation")]
    producer: bool,
    /// The operations of a consumer: read and describe for --topic, and read for --group.
    #[arg(long, requires = "topic", conflicts_with = "operation")]
    consumer: bool,
    /// The permissions of a person or program that uses the console or the admin interface.
    #[arg(long, value_enum)]
    #[arg(conflicts_with_all = ["topic", "group", "transactional_id", "cluster", "prefix", "operation", "deny"])]
    role: Option<Role>,
    /// Deny instead of allow.
    #[arg(long)]
    deny: bool,
    /// The IP address or range, as 10.0.0.0/8, from which the user connects [default: any].
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = host)]
    host: Vec<String>,
}

fn topic(text: &str) -> Result<String, &'static str> {
    if text.contains('*') && text != WILDCARD {
        return Err("* matches only as the whole name; for names with a common start, write the start and --prefix");
    }
    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, &'static str> {
    let address = || text.parse::<IpAddr>().map(|address| address.to_canonical().to_string());
    if text == WILDCARD || AddressRange::parse(text).is_some() {
        return Ok(text.to_owned());
    }
    address().map_err(|_| "write an IP address, a range such as 10.0.0.0/8, or *")
}

fn principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("Group") => Ok(format!("Group:{name}")),
        Some((kind, _)) if kind.chars().all(char::is_alphabetic) && !kind.eq_ignore_ascii_case("User") => {
            crate::printer::complain(&format!("warning: {kind} is no type of principal, so this means User:{text}"));
            Ok(format!("User:{text}"))
        }
        _ => user_name(text).map(|name| format!("User:{name}")),
    }
}

impl Rules {
    /// Returns the ACLs that `acl add` creates.
    ///
    /// # Errors
    /// The flags lack a user, a resource or an operation, or an operation does not exist for a resource.
    pub(super) fn to_add(&self) -> Result<Vec<Acl>, CliError> {
        if self.principal.is_empty() {
            return Err(CliError::new("name the user with --principal; --user is the user who runs this command"));
        }
        let resources = self.resources()?;
        let any_host = [WILDCARD.to_owned()];
        if resources.is_empty() {
            return Err(CliError::new(
                "name a resource with --topic, --group, --transactional-id or --cluster, or a --role",
            ));
        }
        let hosts = if self.host.is_empty() { &any_host[..] } else { &self.host };
        let mut acls = BTreeSet::new();
        for (resource_type, name, pattern_type) in resources {
            for operation in self.checked_operations(resource_type)? {
                for (principal, host) in self.principal.iter().flat_map(|it| hosts.iter().map(move |host| (it, host))) {
                    let resource_name = name.to_owned();
                    let principal = principal.clone();
                    let host = host.clone();
                    let permission = if self.deny { Permission::Deny } else { Permission::Allow };
                    acls.insert(Acl {
                        resource_type,
                        resource_name,
                        pattern_type,
                        principal,
                        host,
                        operation,
                        permission,
                    });
                }
            }
        }
        Ok(acls.into_iter().collect())
    }

    /// Returns the test for the ACLs that the flags select. A missing flag selects everything. With `is_wide`, a user,
    /// host or resource also selects the wildcards and prefixes that cover it.
    ///
    /// # Errors
    /// The flags contradict each other.
    pub(super) fn selection(&self, is_wide: bool) -> Result<impl Fn(&Acl) -> bool + '_, CliError> {
        let resources = self.resources()?;
        let has_operations = self.producer || self.consumer || self.role.is_some() || !self.operation.is_empty();
        // The flags of an `acl add` without --deny must not delete an ACL that denies.
        let allows_only = has_operations && !is_wide;
        Ok(move |acl: &Acl| {
            let fits = |wanted: &[String], value: &String, wildcard: &str| {
                wanted.is_empty() || wanted.contains(value) || (is_wide && value == wildcard)
            };
            let is_named = |(kind, name, pattern): &(ResourceType, &str, PatternType)| {
                let is_exact = (acl.resource_name.as_str(), acl.pattern_type) == (name, *pattern);
                acl.resource_type == *kind && (is_exact || (is_wide && !self.prefix && acl.covers(name)))
            };
            let is_operation = self.operations(acl.resource_type).contains(&acl.operation);
            fits(&self.principal, &acl.principal, ANY_USER)
                && fits(&self.host, &canonical_host(&acl.host).into_owned(), WILDCARD)
                && (resources.is_empty() || resources.iter().any(is_named))
                && (!has_operations || is_operation || (is_wide && acl.operation == All))
                && if acl.permission == Permission::Deny { self.deny || !allows_only } else { !self.deny }
        })
    }

    fn resources(&self) -> Result<Vec<(ResourceType, &str, PatternType)>, CliError> {
        let cluster = (Cluster, CLUSTER, PatternType::Literal);
        if let Some(role) = self.role {
            let kinds = [Topic, Group, TransactionalId].into_iter().filter(|_| role != Role::Monitor);
            return Ok(kinds.map(|kind| (kind, WILDCARD, PatternType::Literal)).chain([cluster]).collect());
        }
        let pattern = if self.prefix { PatternType::Prefixed } else { PatternType::Literal };
        let named = [(Topic, &self.topic), (Group, &self.group), (TransactionalId, &self.transactional_id)];
        let mut resources: Vec<_> =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |it| (kind, &**it, pattern))).collect();
        if self.prefix && (resources.is_empty() || resources.iter().any(|(_, name, _)| name.ends_with('*'))) {
            return Err(CliError::new("--prefix needs the start of a name, without *, as in --prefix --topic orders."));
        }
        resources.extend(self.cluster.then_some(cluster));
        Ok(resources)
    }

    /// The operations that the flags name for a kind of resource.
    fn operations(&self, kind: ResourceType) -> Vec<Operation> {
        let mut operations = self.operation.clone();
        operations.extend_from_slice(match (self.role, kind) {
            (Some(Role::Admin), _) => &[All],
            (Some(Role::Viewer), Topic | Group | Cluster) => &[Describe, DescribeConfigs],
            (Some(_), _) => &[Describe],
            (None, Topic) if self.producer => &[Write, Describe, Create],
            (None, TransactionalId) if self.producer => &[Write, Describe],
            (None, _) => &[],
        });
        operations.extend_from_slice(match kind {
            Topic if self.consumer => &[Read, Describe],
            Group if self.consumer => &[Read],
            _ => &[],
        });
        // Both producers and consumers need to describe a topic, so denying that to one would stop the other too.
        operations.retain(|operation| !(self.deny && self.operation.is_empty() && *operation == Describe));
        operations
    }

    fn checked_operations(&self, kind: ResourceType) -> Result<Vec<Operation>, CliError> {
        let operations = self.operations(kind);
        let known = operations_of(kind);
        let problem = match operations.iter().find(|operation| !known.contains(operation)) {
            Some(unknown) => format!("{unknown} is not an operation on a {kind}"),
            None if operations.is_empty() => {
                format!("name an operation on the {kind} with --operation, or use --producer or --consumer if they fit")
            }
            None => return Ok(operations),
        };
        let names: Vec<&str> = known.iter().map(|operation| operation.name()).collect();
        Err(CliError::new(format!("{problem}\n  Its operations are {}.", names.join(", "))))
    }
}
