//! Tests of the requests about users, ACLs and quotas.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Change, Entry};
use millrace_protocol::scram::Keys;
use millrace_types::ScramMechanism;

use super::*;
use crate::testing::admin::{Admin, CoreState};

const ACLS: (&str, &str) = ("authorizer.class.name", "standard");
const SUPER_USER: (&str, &str) = ("super.users", "User:ANONYMOUS");

fn finalized(config: &[(&str, &str)]) -> Admin {
    let admin = Admin::new(config);
    admin.apply(&Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))]));
    admin
}

/// The changes that the last request has written to the audit log.
fn changes(admin: &Admin) -> Vec<&str> {
    let changes = admin.audits.iter().filter_map(|event| match &event.decision {
        Decision::Changed { change } => Some(change.as_str()),
        _ => None,
    });
    changes.collect()
}

/// An ACL that allows alice to read the topic `name`.
fn acl(name: &str, host: &str) -> AclCreation {
    let acl = AclCreation::default().with_resource_type(2).with_resource_name(text(name)).with_resource_pattern_type(3);
    acl.with_principal(text("User:alice")).with_host(text(host)).with_operation(3).with_permission_type(3)
}

fn create(admin: &mut Admin, version: i16, acls: Vec<AclCreation>) -> Vec<i16> {
    let response = admin.request(version, &CreateAclsRequest::default().with_creations(acls));
    response.results.iter().map(|result| result.error_code).collect()
}

fn filter(host: Option<&str>) -> DeleteAclsFilter {
    let any = DeleteAclsFilter::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
    any.with_permission_type(1)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(host.map(text))
}

/// Returns the error code and the number of matching ACLs for each filter.
fn delete(admin: &mut Admin, version: i16, filters: Vec<DeleteAclsFilter>) -> Vec<(i16, usize)> {
    let response = admin.request(version, &DeleteAclsRequest::default().with_filters(filters));
    response.filter_results.iter().map(|result| (result.error_code, result.matching_acls.len())).collect()
}

/// Returns the error code, and each resource's name followed by the hosts of its ACLs.
fn list(admin: &mut Admin, version: i16, host: Option<&str>) -> (i16, Vec<String>) {
    let any = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
    let any = any.with_permission_type(1).with_resource_name_filter(None).with_principal_filter(None);
    let response = admin.request(version, &any.with_host_filter(host.map(text)));
    let lines = response.resources.iter().map(|resource| {
        resource.acls.iter().fold(resource.resource_name.to_string(), |line, acl| format!("{line} {}", acl.host))
    });
    (response.error_code, lines.collect())
}

fn upsertion(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    let user = ScramCredentialUpsertion::default().with_name(text(name)).with_mechanism(mechanism);
    let salted = vec![9; if mechanism == 2 { 64 } else { 32 }];
    user.with_iterations(iterations).with_salt(vec![1; 16].into()).with_salted_password(salted.into())
}

fn alter_users(admin: &mut Admin, deleted: &[(&str, i8)], set: Vec<ScramCredentialUpsertion>) -> Vec<String> {
    let deletion = |(name, mechanism): &(&str, i8)| {
        ScramCredentialDeletion::default().with_name(text(name)).with_mechanism(*mechanism)
    };
    let request = AlterUserScramCredentialsRequest::default().with_deletions(deleted.iter().map(deletion).collect());
    let response = admin.request(0, &request.with_upsertions(set));
    response.results.iter().map(|result| format!("{} {}", result.user, result.error_code)).collect()
}

fn describe_users(admin: &mut Admin, names: Option<&[&str]>) -> (i16, Vec<String>) {
    let users = names.map(|names| names.iter().map(|name| UserName::default().with_name(text(name))).collect());
    let response = admin.request(0, &DescribeUserScramCredentialsRequest::default().with_users(users));
    let lines = response.results.iter().map(|result| {
        let infos: Vec<_> = result.credential_infos.iter().map(|info| (info.mechanism, info.iterations)).collect();
        format!("{} {} {infos:?}", result.user, result.error_code)
    });
    (response.error_code, lines.collect())
}

/// A change of one quota. A value of `None` removes it.
fn quota(entity: &[(&str, Option<&str>)], key: &str, value: Option<f64>) -> EntryData {
    let part = |(kind, name): &(&str, Option<&str>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    let op = OpData::default().with_key(text(key)).with_value(value.unwrap_or(f64::NAN)).with_remove(value.is_none());
    EntryData::default().with_entity(entity.iter().map(part).collect()).with_ops(vec![op])
}

fn alter_quotas(admin: &mut Admin, validate_only: bool, entries: Vec<EntryData>) -> Vec<i16> {
    let request = AlterClientQuotasRequest::default().with_entries(entries).with_validate_only(validate_only);
    let response = admin.request(1, &request);
    for (asked, answered) in request.entries.iter().zip(&response.entries) {
        let asked = asked.entity.iter().map(|part| (&part.entity_type, &part.entity_name));
        assert!(asked.eq(answered.entity.iter().map(|part| (&part.entity_type, &part.entity_name))));
    }
    response.entries.iter().map(|entry| entry.error_code).collect()
}

/// Returns the error code, and the first value of each entity that the components select.
fn describe_quotas(admin: &mut Admin, strict: bool, components: &[(&str, i8, Option<&str>)]) -> (i16, Vec<f64>) {
    let component = |(kind, match_type, name): &(&str, i8, Option<&str>)| {
        ComponentData::default().with_entity_type(text(kind)).with_match_type(*match_type).with_match(name.map(text))
    };
    let request = DescribeClientQuotasRequest::default().with_components(components.iter().map(component).collect());
    let response = admin.request(i16::from(strict), &request.with_strict(strict));
    let mut values: Vec<f64> = response.entries.iter().flatten().map(|entry| entry.values[0].value).collect();
    values.sort_by(f64::total_cmp);
    (response.error_code, values)
}

#[test]
fn without_an_authorizer_each_acl_and_filter_gets_security_disabled() {
    let mut admin = finalized(&[]);
    for version in 1..=3 {
        assert_eq!(list(&mut admin, version, None), (54, vec![]));
        assert_eq!(create(&mut admin, version, vec![acl("a", "*"); 2]), [54; 2]);
        assert_eq!(delete(&mut admin, version, vec![filter(None); 3]), [(54, 0); 3]);
    }
    assert_eq!(admin.commands, 0);
}

#[test]
fn a_denial_for_a_host_that_matches_no_client_is_refused() {
    let mut admin = finalized(&[ACLS, SUPER_USER]);
    let denials =
        ["*", "10.0.0.1", "[::1]", "db.example", "10.0.0.0/8", ""].map(|host| acl("a", host).with_permission_type(2));
    assert_eq!(create(&mut admin, 3, denials.to_vec()), [0, 0, 0, 42, 0, 42]);
    assert_eq!(create(&mut admin, 3, vec![acl("a", "db.example")]), [0], "an ALLOW without effect opens nothing");
}

#[test]
fn acls_are_created_listed_and_deleted() {
    let mut admin = finalized(&[ACLS, SUPER_USER]);
    for version in 1..=3 {
        let acls = vec![acl("a", "*"), acl("b", "*").with_operation(1), acl("a", "::ffff:10.0.0.1"), acl("", "*")];
        assert_eq!(
            create(&mut admin, version, [acls, vec![acl("b", "*"), acl("a", "*")]].concat()),
            [0, 42, 0, 42, 0, 0]
        );
        assert_eq!(changes(&admin).len(), 3, "refused and repeated ACLs change nothing");
        assert_eq!(changes(&admin)[0], r#"created the ACL ALLOW READ for "User:alice" from "*" on LITERAL TOPIC "a""#);
        assert_eq!(list(&mut admin, version, None), (0, vec!["a * ::ffff:10.0.0.1".to_owned(), "b *".to_owned()]));
        assert_eq!(list(&mut admin, version, Some("::FFFF:a00:1")).1, ["a ::ffff:10.0.0.1"]);
        assert_eq!(delete(&mut admin, version, vec![filter(None).with_operation(99)]), [(42, 0)]);
        let filters = vec![filter(Some("[::ffff:10.0.0.1]")), filter(None).with_pattern_type_filter(0), filter(None)];
        assert_eq!(delete(&mut admin, version, filters), [(0, 1), (42, 0), (0, 3)]);
        assert_eq!(changes(&admin).len(), 3);
        assert_eq!(list(&mut admin, version, None), (0, vec![]));
    }
    assert_eq!(create(&mut admin, 3, (0..1_200).map(|number| acl(&format!("t{number}"), "*")).collect()), [0; 1_200]);
    assert_eq!(list(&mut admin, 3, None).1.len(), 1_200, "a worker builds this response");
    assert_eq!(create(&mut admin, 3, vec![acl("new", "*")]), [0]);
    assert_eq!(list(&mut admin, 3, None).1.len(), 1_201, "the cached response is outdated");
}

#[test]
fn each_request_needs_its_operation_on_the_cluster() {
    use millrace_metadata::security::SecurityChange;
    use millrace_types::acl::{Acl, CLUSTER, PatternType, Permission, ResourceType};
    for (operation, allowed) in [
        (Operation::ClusterAction, [false; 7]),
        (Operation::Describe, [true, false, false, false, false, true, false]),
        (Operation::Alter, [true, true, true, false, false, true, true]),
        (Operation::DescribeConfigs, [false, false, false, true, false, false, false]),
        (Operation::AlterConfigs, [false, false, false, true, true, false, false]),
    ] {
        let mut admin = finalized(&[ACLS]);
        let granted = Acl {
            resource_type: ResourceType::Cluster,
            resource_name: CLUSTER.to_owned(),
            pattern_type: PatternType::Literal,
            principal: "User:ANONYMOUS".to_owned(),
            host: "127.0.0.1".to_owned(),
            operation,
            permission: Permission::Allow,
        };
        admin.apply(&Entry::new(vec![Change::Security(SecurityChange::AddAcls(vec![granted]))]));
        let codes = [
            list(&mut admin, 3, None).0,
            create(&mut admin, 3, vec![acl("a", "*")])[0],
            delete(&mut admin, 3, vec![filter(Some("*"))])[0].0,
            describe_quotas(&mut admin, false, &[]).0,
            alter_quotas(&mut admin, false, vec![quota(&[("user", None)], "request_percentage", Some(1.0))])[0],
            describe_users(&mut admin, Some(&["a"])).0,
            alter_users(&mut admin, &[], vec![upsertion("a", 1, 4_096)])[0][2..].parse().unwrap(),
        ];
        assert_eq!(codes, allowed.map(|is_allowed| if is_allowed { 0 } else { 31 }), "{operation}");
        assert_eq!(admin.commands, [1, 2, 4, 6].into_iter().filter(|at| allowed[*at]).count(), "{operation}");
    }
}

#[test]
fn users_are_stored_as_keys_and_described_without_them() {
    let mut admin = finalized(&[]);
    let set = vec![upsertion("a", 1, 4_096), upsertion("a", 2, 16_384), upsertion("b", 2, 5_000)];
    assert_eq!(alter_users(&mut admin, &[], set), ["a 0", "b 0"]);
    assert_eq!(changes(&admin)[1], r#"set the SCRAM-SHA-512 credential of "a""#);
    let image = admin.image();
    let stored = image.security().credential("a", ScramMechanism::Sha256).unwrap().clone();
    let keys = Keys { stored_key: stored.stored_key, server_key: stored.server_key };
    assert_eq!(keys, Keys::of(ScramMechanism::Sha256, &[9; 32]));
    for all in [None, Some(&[][..])] {
        assert_eq!(describe_users(&mut admin, all).1, ["a 0 [(1, 4096), (2, 16384)]", "b 0 [(2, 5000)]"]);
    }
    assert_eq!(describe_users(&mut admin, Some(&["a", "b", "c", "a"])).1, ["a 92 []", "b 0 [(2, 5000)]", "c 91 []"]);

    let short = upsertion("g", 1, 4_096).with_salted_password(vec![9; 31].into());
    let set = [("", 1, 4_096), ("b", 2, 4_096), ("c", 1, 4_096), ("c", 3, 4_096), ("d", 1, -1), ("e", 1, 16_385)];
    let set = set.into_iter().map(|(name, mechanism, iterations)| upsertion(name, mechanism, iterations));
    let results = alter_users(&mut admin, &[("a", 1), ("b", 2), ("f", 1)], set.chain([short]).collect());
    assert_eq!(results, [" 93", "a 0", "b 92", "c 33", "d 93", "e 93", "f 91", "g 93"]);
    assert_eq!(changes(&admin), [r#"deleted the SCRAM-SHA-256 credential of "a""#]);
    assert_eq!(describe_users(&mut admin, None).1, ["a 0 [(2, 16384)]", "b 0 [(2, 5000)]"]);
}

#[test]
fn a_missing_credential_is_reported_before_a_repetition() {
    let mut admin = finalized(&[]);
    assert_eq!(alter_users(&mut admin, &[("a", 1)], vec![upsertion("a", 1, 4_096)]), ["a 91"]);
    assert_eq!(alter_users(&mut admin, &[], vec![upsertion("a", 1, 4_096)]), ["a 0"]);
    assert_eq!(alter_users(&mut admin, &[("a", 1), ("a", 1)], Vec::new()), ["a 92"]);
}

#[test]
fn the_iterations_are_checked_before_the_length_of_the_password() {
    let short = upsertion("a", 1, 1).with_salted_password(vec![9; 3].into());
    let response = finalized(&[]).request(0, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![short]));
    assert_eq!(response.results[0].error_message.as_deref(), Some("Too few iterations"));
}

#[test]
fn quotas_are_set_and_selected_by_filters() {
    let mut admin = finalized(&[]);
    let entries = vec![
        quota(&[("user", Some("a"))], "producer_byte_rate", Some(1.0)),
        quota(&[("user", None)], "controller_mutation_rate", Some(2.5)),
        quota(&[("client-id", None), ("user", Some("a"))], "consumer_byte_rate", Some(3.0)),
        quota(&[("ip", Some("0:0:0:0:0:0:0:1"))], "connection_creation_rate", Some(4.0)),
        quota(&[("group", Some("a"))], "producer_byte_rate", Some(1.0)),
        quota(&[("user", Some("b")), ("user", Some("c"))], "producer_byte_rate", Some(1.0)),
        quota(&[("user", Some("b"))], "Producer-Byte-Rate", Some(1.0)),
        quota(&[("user", Some("c"))], "unknown", None),
    ];
    assert_eq!(alter_quotas(&mut admin, true, entries.clone()), [0, 0, 0, 0, 42, 42, 42, 0]);
    assert!(changes(&admin).is_empty() && !admin.image().security().has_quotas());
    assert_eq!(alter_quotas(&mut admin, false, entries), [0, 0, 0, 0, 42, 42, 42, 0]);
    assert_eq!(changes(&admin)[2], r#"set the quota consumer_byte_rate of user "a" with the default client-id to 3"#);
    assert_eq!(describe_quotas(&mut admin, false, &[]), (0, vec![1.0, 2.5, 3.0, 4.0]));
    assert_eq!(describe_quotas(&mut admin, true, &[]), (0, vec![]));
    assert_eq!(describe_quotas(&mut admin, false, &[("user", 0, Some("a"))]).1, [1.0, 3.0]);
    assert_eq!(describe_quotas(&mut admin, true, &[("user", 2, None)]).1, [1.0, 2.5]);
    assert_eq!(describe_quotas(&mut admin, true, &[("user", 1, None)]).1, [2.5]);
    assert_eq!(describe_quotas(&mut admin, true, &[("ip", 0, Some("0::1"))]).1, [4.0]);
    for wrong in [("user", 0, None), ("user", 1, Some("a")), ("user", 3, None), ("", 2, None), ("ip", 2, None)] {
        assert_eq!(describe_quotas(&mut admin, false, &[("client-id", 2, None), wrong]).0, 42, "{wrong:?}");
    }
    assert_eq!(describe_quotas(&mut admin, false, &[("user", 2, None); 2]).0, 42);
    assert_eq!(describe_quotas(&mut admin, false, &[("group", 2, None)]).0, 35);
    assert_eq!(alter_quotas(&mut admin, false, vec![quota(&[("user", Some("a"))], "producer_byte_rate", None)]), [0]);
    assert_eq!(describe_quotas(&mut admin, false, &[]).1, [2.5, 3.0, 4.0]);
}

#[test]
fn a_failure_of_the_command_is_the_result_of_each_valid_item() {
    let mut admin = Admin::new(&[ACLS, SUPER_USER]);
    let acls = vec![acl("a", "*").with_resource_type(0), acl("a", "*")];
    assert_eq!(create(&mut admin, 3, acls.clone()), [42, 35], "the upgrade is not finalized");
    assert!(changes(&admin).is_empty());
    assert_eq!(create(&mut admin, 3, vec![acl("a", "*"); MAX_ITEMS + 1]), [44; MAX_ITEMS + 1]);
    admin.core = CoreState::Silent;
    assert_eq!(create(&mut admin, 3, acls), [42, 7]);
    assert!(matches!(changes(&admin)[..], [change] if change.starts_with("may have created the ACL")));
    assert_eq!(delete(&mut admin, 3, vec![filter(None)]), [(7, 0)]);
    assert_eq!(changes(&admin), ["may have deleted ACLs"]);
}

#[test]
fn a_change_is_audited_if_its_client_leaves_before_the_answer() {
    let mut admin = finalized(&[ACLS, SUPER_USER]);
    let connection = admin.world.connect();
    admin.world.send(connection, 3, 1, &CreateAclsRequest::default().with_creations(vec![acl("a", "*")]));
    admin.world.disconnect(connection);
    admin.audits = std::mem::take(&mut admin.world.audits);
    assert!(matches!(changes(&admin)[..], [change] if change.starts_with("may have created the ACL")));
}

#[test]
fn a_new_credential_ends_the_other_only_if_both_had_one_password() {
    let mut admin = finalized(&[]);
    let salt = vec![1_u8; millrace_types::ScramMechanism::PAIRED_SALT_LEN];
    let pair = [1, 2].map(|mechanism| upsertion("a", mechanism, 4_096).with_salt(salt.clone().into()));
    assert_eq!(alter_users(&mut admin, &[], pair.to_vec()), ["a 0"]);
    for (mechanism, iterations, left) in [
        (1, 4_096, "a 0 [(1, 4096)]"),
        (2, 4_096, "a 0 [(1, 4096), (2, 4096)]"),
        (1, 5_000, "a 0 [(1, 5000), (2, 4096)]"),
        (2, 5_000, "a 0 [(1, 5000), (2, 5000)]"),
    ] {
        assert_eq!(alter_users(&mut admin, &[], vec![upsertion("a", mechanism, iterations)]), ["a 0"]);
        assert_eq!(describe_users(&mut admin, None).1, [left]);
    }
}

#[test]
fn users_acls_and_quotas_read_back_as_they_were_set() {
    let mut admin = finalized(&[ACLS, SUPER_USER]);
    let quotas = |admin: &mut Admin| -> Vec<String> {
        let entries = admin.request(1, &DescribeClientQuotasRequest::default()).entries.unwrap();
        let name = |at: usize| entries[at].entity[0].entity_name.as_deref().unwrap().to_owned();
        (0..entries.len()).map(|at| format!("{} {}", name(at), entries[at].values[0].value)).collect()
    };
    let hosts = ["10.0.0.1", "::1", "0:0:0:0:0:0:0:1", "2001:DB8::00a", "::ffff:10.0.0.1"];
    let names = ["CN=a b,O=\u{e4}", "%41", "<default>", " a"];
    for host in hosts {
        assert_eq!(create(&mut admin, 3, vec![acl("a", host)]), [0]);
        assert_eq!(list(&mut admin, 3, Some(host)).1, [format!("a {host}")]);
        assert_eq!(delete(&mut admin, 3, vec![filter(Some(host))]), [(0, 1)]);
    }
    for name in names {
        alter_users(&mut admin, &[], vec![upsertion(name, 2, 8_192)]);
        assert_eq!(describe_users(&mut admin, None).1, [format!("{name} 0 [(2, 8192)]")]);
        alter_users(&mut admin, &[(name, 2)], Vec::new());
    }
    for (kind, all, key, value) in [
        ("ip", &hosts[..], "connection_creation_rate", 7.0),
        ("user", &names[..], "producer_byte_rate", 9e18),
        ("user", &names[..], "controller_mutation_rate", 10.1),
        ("client-id", &names[..], "consumer_byte_rate", 1.0),
        ("client-id", &names[..], "request_percentage", 1e-5),
    ] {
        for &name in all {
            for value in [Some(value), None] {
                assert_eq!(alter_quotas(&mut admin, false, vec![quota(&[(kind, Some(name))], key, value)]), [0]);
                assert_eq!(quotas(&mut admin), Vec::from_iter(value.map(|value| format!("{name} {value}"))));
            }
        }
    }
}
