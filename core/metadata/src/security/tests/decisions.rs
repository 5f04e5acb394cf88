//! Compares the authorizer and the filters with a model that scans all ACLs.

use std::collections::BTreeSet;

use millrace_types::acl::{Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType};
use millrace_types::{Principal, Random};

use super::acl;
use crate::config::BrokerConfig;
use crate::security::{Authorizer, AuthorizerClass, Security, SecurityChange, super_users};

/// Names that are prefixes of each other. `é` and `è` share their first byte.
const NAMES: [&str; 9] = ["*", "a", "aa", "ab", "abc", "b", "é", "è", "éa"];
const HOSTS: [&str; 3] = ["*", "10.0.0.1", "::1"];
const PRINCIPALS: [&str; 3] = ["User:*", "User:a", "User:b"];
const TYPES: [ResourceType; 2] = [ResourceType::Topic, ResourceType::Group];
const OPERATIONS: [Operation; 8] = {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    [Read, Write, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, All]
};

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len())]
}

fn maybe<T: Copy>(random: &mut Random, all: &[T]) -> Option<T> {
    (random.below(3) > 0).then(|| pick(random, all))
}

fn authorizer(settings: &[(&str, &str)]) -> Authorizer {
    let enabled = [("authorizer.class.name", "standard")];
    Authorizer::of(&BrokerConfig::new(enabled.iter().chain(settings).copied()).unwrap())
}

/// Decides about a request of `User:a` from 10.0.0.1.
fn model(acls: &BTreeSet<Acl>, is_open: bool, wanted: Operation, kind: ResourceType, name: &str) -> bool {
    let sufficient = match wanted {
        Operation::Describe => &OPERATIONS[..4],
        Operation::DescribeConfigs => &[Operation::AlterConfigs],
        _ => &[],
    };
    let of_resource: Vec<&Acl> = acls.iter().filter(|acl| acl.resource_type == kind && acl.covers(name)).collect();
    let has = |permission, further: &[Operation]| {
        let mut own = of_resource.iter().filter(|acl| acl.principal != "User:b" && acl.host != "::1");
        own.any(|acl| {
            acl.permission == permission
                && ([wanted, Operation::All].contains(&acl.operation) || further.contains(&acl.operation))
        })
    };
    if of_resource.is_empty() { is_open } else { !has(Permission::Deny, &[]) && has(Permission::Allow, sufficient) }
}

fn random_acl(random: &mut Random) -> Acl {
    Acl {
        resource_type: pick(random, &TYPES),
        resource_name: pick(random, &NAMES).to_owned(),
        pattern_type: pick(random, PatternType::EVERY),
        principal: pick(random, &PRINCIPALS).to_owned(),
        host: pick(random, &HOSTS).to_owned(),
        operation: pick(random, &OPERATIONS),
        permission: pick(random, Permission::EVERY),
    }
}

fn random_filter(random: &mut Random) -> AclFilter {
    AclFilter {
        resource_type: maybe(random, &TYPES),
        resource_name: maybe(random, &NAMES).map(str::to_owned),
        pattern: pick(random, PatternFilter::EVERY),
        principal: maybe(random, &PRINCIPALS).map(str::to_owned),
        host: maybe(random, &HOSTS).map(str::to_owned),
        ..AclFilter::default()
    }
}

/// `SECURITY_SEEDS` sets the number of seeds for a longer search.
#[test]
pub(super) fn decisions_agree_with_a_scan_of_all_acls() {
    #[expect(clippy::disallowed_methods, reason = "only the length of a test comes from the environment")]
    let seeds = std::env::var("SECURITY_SEEDS").map_or(24, |seeds| seeds.parse().unwrap());
    // Each name also has a continuation that no literal ACL names, and `z` has no ACL of its own.
    let names: Vec<String> = NAMES.iter().flat_map(|name| [name.to_string(), format!("{name}z")]).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).chain(["z", ""]).collect();
    let user = Principal::user("a");
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let is_open = seed % 2 == 0;
        let authorizer = authorizer(&[("allow.everyone.if.no.acl.found", &is_open.to_string())]);
        let mut security = Security::default();
        let mut acls = BTreeSet::new();
        for _ in 0..120 {
            let acl = random_acl(&mut random);
            match acls.iter().nth(random.below(150)).cloned() {
                Some(known) => {
                    acls.remove(&known);
                    security.apply(&SecurityChange::RemoveAcls(vec![known]));
                }
                None => {
                    acls.insert(acl.clone());
                    security.apply(&SecurityChange::AddAcls(vec![acl]));
                }
            }
            let wanted = pick(&mut random, &OPERATIONS[..7]);
            let kind = pick(&mut random, &TYPES);
            let mut any = false;
            for name in &names {
                let expected = model(&acls, is_open, wanted, kind, name);
                let allowed = authorizer.allows(&security, &user, "10.0.0.1", wanted, kind, name);
                assert_eq!(allowed, expected, "seed {seed}: {wanted} on {kind} {name}");
                any |= expected;
            }
            assert_eq!(authorizer.allows_any(&security, &user, "10.0.0.1", wanted, kind), any, "seed {seed}");
            let filter = random_filter(&mut random);
            let mut selected: Vec<&Acl> = security.acls().matching(&filter).collect();
            selected.sort();
            assert!(selected.into_iter().eq(acls.iter().filter(|acl| filter.matches(acl))), "seed {seed}: {filter:?}");
        }
        assert_eq!(security.check(), Ok(()), "seed {seed}");
    }
}

#[test]
fn no_acl_binds_a_super_user_a_broker_or_a_broker_without_authorizer() {
    let mut security = Security::default();
    security.apply(&SecurityChange::AddAcls(vec![acl(Permission::Deny, "User:*", Operation::All, "*")]));
    let may = |authorizer: &Authorizer, principal: Principal| {
        let operation = Operation::Write;
        let kind = ResourceType::Topic;
        let allowed = authorizer.allows(&security, &principal, "10.0.0.1", operation, kind, "t");
        assert_eq!(authorizer.allows_any(&security, &principal, "10.0.0.1", operation, kind), allowed);
        allowed
    };
    let enabled = authorizer(&[("super.users", "User:admin;User:*")]);
    assert!(may(&enabled, Principal::user("admin")) && may(&enabled, Principal::broker()));
    assert!(!may(&enabled, Principal::user("Admin")) && !may(&enabled, Principal::anonymous()));
    assert!(may(&Authorizer::of(&BrokerConfig::default()), Principal::anonymous()));
}

#[test]
fn the_keys_of_the_authorizer_are_read_in_ordinary_spellings() {
    let config = |key: &str, value: &str| BrokerConfig::new([(key, value)]).unwrap();
    for (text, expected) in [
        (" User:a ; user: b;;c; ", &["User:a", "User:b", "User:c"][..]),
        ("User:a, User:CN=b, O=c;CN=d,O=e", &["User:CN=b, O=c", "User:CN=d,O=e", "User:a"]),
        ("Group:a;User:spiffe://b;User:", &["Group:a", "User:spiffe://b"]),
    ] {
        assert!(super_users(&config("super.users", text)).iter().eq(expected), "{text}");
    }
    let class = |name| AuthorizerClass::of(&config("authorizer.class.name", name));
    assert_eq!([class(" "), class("com.example.AclAuthorizer")], [AuthorizerClass::None, AuthorizerClass::Unknown]);
    for name in ["Standard ", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"] {
        assert_eq!(class(name), AuthorizerClass::Standard);
    }
}
