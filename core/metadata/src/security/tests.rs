//! Tests of users, ACLs and quotas, and the helpers that they share.

mod decisions;
mod plans;
mod sorted;

use millrace_types::ScramMechanism;
use millrace_types::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use super::{Credential, InitialUsers, UserCredential};
use crate::mutation::{Mutation, assert_noticed};

/// Returns an ACL on topics. A name that ends in `+` is a prefix.
pub(crate) fn acl(permission: Permission, principal: &str, operation: Operation, name: &str) -> Acl {
    let prefix = name.strip_suffix('+');
    Acl {
        resource_type: ResourceType::Topic,
        resource_name: prefix.unwrap_or(name).to_owned(),
        pattern_type: if prefix.is_some() { PatternType::Prefixed } else { PatternType::Literal },
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation,
        permission,
    }
}

/// Returns a SCRAM-SHA-256 credential whose keys consist of the byte `key`.
pub(crate) fn credential(key: u8) -> Credential {
    Credential { salt: vec![1], iterations: 4_096, stored_key: vec![key; 32].into(), server_key: vec![key; 32].into() }
}

pub(crate) fn initial(name: &str, key: u8) -> InitialUsers {
    let user = UserCredential { name: name.to_owned(), mechanism: ScramMechanism::Sha256, credential: credential(key) };
    InitialUsers { users: vec![user] }
}

#[test]
fn a_broken_rule_of_security_is_noticed() {
    assert_noticed(
        "security/tests.rs: a_broken_rule_of_security_is_noticed",
        &[
            (Mutation::AllowOverDeny, decisions::decisions_agree_with_a_scan_of_all_acls),
            (Mutation::EveryoneDespiteAcls, decisions::decisions_agree_with_a_scan_of_all_acls),
            (Mutation::LongestPrefixOnly, decisions::decisions_agree_with_a_scan_of_all_acls),
            (Mutation::ImpliedDeny, decisions::decisions_agree_with_a_scan_of_all_acls),
            (Mutation::HostAsSpelled, plans::every_spelling_of_an_address_is_the_same_host),
            (Mutation::SecurityBeforeFinalize, plans::nothing_is_written_before_the_upgrade_is_finalized),
            (Mutation::InitialUsersAgain, plans::initial_users_are_created_only_once),
        ],
    );
}
