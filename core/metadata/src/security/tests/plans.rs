//! Tests of the commands for users, ACLs and quotas: their rules, their limits, and the entries that they write.

use millrace_types::acl::{Acl, AclFilter, Operation, Permission, ResourceType};
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};
use millrace_types::{ErrorCode, Principal, ScramMechanism};

use super::{acl, credential, initial};
use crate::config::BrokerConfig;
use crate::image::tests::image;
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::security::{
    Authorizer, Credential, InitialUsers, MAX_ITEMS, QuotaChange, Rate, SecurityCommand, SecurityResult, UserChange,
};
use crate::{
    Broker, Change, Command, CommandResult, Entry, Image, LocalState, Replay, TopicIds, apply, plan, snapshot_records,
};

fn finalized() -> Image {
    let mut image = image(1, &[]);
    apply(&mut image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))])).unwrap();
    image
}

/// Plans and applies a command. The seed differs for each epoch, as if another broker had planned each command.
fn run(image: &mut Image, command: SecurityCommand) -> CommandResult {
    let planned = plan(image, &mut TopicIds::new(image.epoch().into()), Command::Security(command));
    if let Some(entry) = &planned.entry {
        apply(image, entry).unwrap();
    }
    planned.result
}

/// Returns the error code of each item, or of the whole command.
fn codes(image: &mut Image, command: SecurityCommand) -> Vec<i16> {
    fn of<T>(outcomes: Vec<crate::Outcome<T>>) -> Vec<i16> {
        outcomes.into_iter().map(|outcome| outcome.err().map_or(0, |error| error.code.code())).collect()
    }
    match run(image, command) {
        CommandResult::Security(SecurityResult::Altered(outcomes)) => of(outcomes),
        CommandResult::Security(SecurityResult::DeletedAcls(outcomes)) => of(outcomes),
        CommandResult::Failed(error) => vec![error.code.code()],
        other => panic!("{other:?}"),
    }
}

fn read(name: &str) -> Acl {
    acl(Permission::Allow, "User:a", Operation::Read, name)
}

fn user(name: &str, credential: Option<Credential>) -> UserChange {
    UserChange { name: name.to_owned(), credentials: vec![(ScramMechanism::Sha256, credential)] }
}

/// Returns a change of one quota. The entity's user, client id and address are `-` if absent, and `*` for the default.
fn quota(parts: [&str; 3], key: QuotaKey, rate: Option<f64>) -> QuotaChange {
    let [user, client_id, ip] = parts.map(|part| match part {
        "-" => None,
        "*" => Some(EntityName::Default),
        name => Some(EntityName::Named(name.to_owned())),
    });
    QuotaChange { entity: QuotaEntity { user, client_id, ip }, rates: vec![(key, rate.map(Rate))] }
}

fn quotas(entities: Vec<QuotaChange>) -> SecurityCommand {
    SecurityCommand::AlterQuotas { entities, validate_only: false }
}

#[test]
pub(super) fn nothing_is_written_before_the_upgrade_is_finalized() {
    let mut image = image(1, &[]);
    let result = run(&mut image, SecurityCommand::CreateInitialUsers(initial("a", 1)));
    let CommandResult::Failed(error) = result else { panic!("{result:?}") };
    assert!(error.code == ErrorCode::UnsupportedVersion && error.message.contains("`millrace cluster finalize`"));
    assert!(!String::from_utf8(snapshot_records(&image).unwrap().concat()).unwrap().contains("Security"));
}

#[test]
fn a_user_stays_if_a_broker_has_listed_it_before_the_deletion_is_decided() {
    let mut image = finalized();
    run(&mut image, SecurityCommand::CreateInitialUsers(initial("a", 1)));
    for (names, stays) in [("b,a", true), ("b,aa", false)] {
        let policy = [(Broker::JAAS_USERS.to_owned(), names.to_owned())].into();
        let broker = Broker { policy, ..crate::image::tests::broker(2) };
        apply(&mut image, &Entry::new(vec![Change::RegisterBroker(broker)])).unwrap();
        assert_eq!(codes(&mut image, SecurityCommand::DeleteUnlistedUser("a".to_owned())), [0]);
        assert_eq!(image.security().credentials().next().is_some(), stays);
    }
}

#[test]
pub(super) fn initial_users_are_created_only_once() {
    let mut image = finalized();
    let create = |image: &mut Image, key| run(image, SecurityCommand::CreateInitialUsers(initial("a", key)));
    let result = |created| CommandResult::Security(SecurityResult::InitialUsers { created });
    assert_eq!([create(&mut image, 1), create(&mut image, 2)], [result(true), result(false)]);
    assert_eq!(image.security().credential("a", ScramMechanism::Sha256), Some(&credential(1)));
    let secret = image.security().decoy_secret().to_vec();
    assert_eq!(codes(&mut image, SecurityCommand::AlterUsers(vec![user("a", None)])), [0]);
    assert_eq!(create(&mut image, 2), result(false), "the deleted administrator stays deleted");
    assert_eq!(codes(&mut image, SecurityCommand::AlterUsers(vec![user("b", Some(credential(1)))])), [0]);
    assert!(secret.len() == 32 && image.security().decoy_secret() == secret, "the secret never changes");
    let twice = InitialUsers { users: [initial("a", 1).users, initial("a", 2).users].concat() };
    assert_eq!(codes(&mut finalized(), SecurityCommand::CreateInitialUsers(twice)), [93]);
}

#[test]
pub(super) fn every_spelling_of_an_address_is_the_same_host() {
    let authorizer = Authorizer::of(&BrokerConfig::new([("authorizer.class.name", "standard")]).unwrap());
    let spellings = [["10.0.0.1", "/10.0.0.1", "::FFFF:10.0.0.1"], ["fe80:0:0:0:0:0:0:1", "[FE80::1]", "/fe80::1%2"]];
    for (own, other) in [(0, 1), (1, 0)] {
        for stored in spellings[own] {
            let mut image = finalized();
            run(&mut image, SecurityCommand::CreateAcls(vec![Acl { host: stored.to_owned(), ..read("t") }]));
            run(&mut image, quotas(vec![quota(["-", "-", stored], QuotaKey::ConnectionCreationRate, Some(5.0))]));
            let security = image.security();
            let user = Principal::user("a");
            let may = |host| authorizer.allows(security, &user, host, Operation::Read, ResourceType::Topic, "t");
            let found = |host| (may(host), security.ip_quota(host));
            assert_eq!(spellings[own].map(found), [(true, Some(5.0)); 3], "{stored}");
            assert_eq!(spellings[other].map(found), [(false, None); 3], "{stored}");
            let filter = AclFilter { host: Some(spellings[own][2].to_owned()), ..AclFilter::default() };
            run(&mut image, SecurityCommand::DeleteAcls(vec![filter]));
            assert_eq!(image.security().acls().count(), 0);
        }
    }
}

#[test]
fn invalid_items_are_refused_with_the_codes_of_kafka() {
    let mut image = finalized();
    let cluster = Acl { resource_type: ResourceType::Cluster, ..read("other") };
    let untyped = Acl { principal: "alice".to_owned(), ..read("t") };
    let acls = vec![cluster, read(""), read("+"), untyped, read(&"t".repeat(1_025)), read("t")];
    assert_eq!(codes(&mut image, SecurityCommand::CreateAcls(acls)), [42, 42, 42, 42, 42, 0]);

    let with = |name, credential| user(name, Some(credential));
    let users = vec![
        with("a", Credential { salt: Vec::new(), ..credential(1) }),
        with("b", Credential { salt: vec![0; 257], ..credential(1) }),
        with("c", Credential { server_key: vec![0; 64].into(), ..credential(1) }),
        user(&"d".repeat(256), Some(credential(1))),
        with("e", credential(1)),
        with("e", credential(2)),
        user("f", None),
    ];
    assert_eq!(codes(&mut image, SecurityCommand::AlterUsers(users)), [93, 93, 93, 93, 92, 92, 91]);

    use QuotaKey::{ConnectionCreationRate, ProducerByteRate, RequestPercentage};
    for (parts, key, rate) in [
        (["-", "-", "-"], ProducerByteRate, 1.0),
        (["", "-", "-"], ProducerByteRate, 1.0),
        (["a", "-", "*"], ConnectionCreationRate, 1.0),
        (["-", "-", "localhost"], ConnectionCreationRate, 1.0),
        (["-", "-", "*"], ProducerByteRate, 1.0),
        (["-", "-", "*"], ConnectionCreationRate, 3e9),
        (["a", "-", "-"], ConnectionCreationRate, 1.0),
        (["a", "-", "-"], ProducerByteRate, 1.5),
        (["a", "-", "-"], ProducerByteRate, 0.0),
        (["a", "-", "-"], RequestPercentage, f64::NAN),
        (["a", "-", "-"], RequestPercentage, f64::INFINITY),
    ] {
        assert_eq!(codes(&mut image, quotas(vec![quota(parts, key, Some(rate))])), [42], "{parts:?} {key} {rate}");
    }
    let twice = ["::1", "0::1"].map(|ip| quota(["-", "-", ip], ConnectionCreationRate, Some(1.0)));
    assert_eq!(codes(&mut image, quotas(twice.to_vec())), [42, 42]);
    assert!(!image.security().has_quotas() && !image.security().has_users());
}

#[test]
fn the_most_specific_entity_with_the_key_applies() {
    let order = [["a", "c"], ["a", "*"], ["a", "-"], ["*", "c"], ["*", "*"], ["*", "-"], ["-", "c"], ["-", "*"]];
    let key = QuotaKey::ProducerByteRate;
    let mut image = finalized();
    for (rate, [user, client]) in (1..).zip(order) {
        run(&mut image, quotas(vec![quota([user, client, "-"], key, Some(rate.into()))]));
    }
    run(&mut image, quotas(vec![quota(["a", "c", "-"], QuotaKey::RequestPercentage, Some(0.1))]));
    assert_eq!(image.security().quota(key, "b", "d").unwrap().0, 5.0);
    for (rate, [user, client]) in (1..).zip(order) {
        let removal = quota([user, client, "-"], key, None);
        assert_eq!(image.security().quota(key, "a", "c"), Some((rate.into(), &removal.entity)));
        run(&mut image, quotas(vec![removal]));
    }
    assert_eq!((image.security().quota(key, "a", "c"), image.security().quota_count()), (None, 1));
}

#[test]
fn a_deletion_is_bounded_and_a_large_snapshot_has_small_parts() {
    let mut image = finalized();
    let acls: Vec<Acl> = (0..=MAX_ITEMS).map(|number| read(&format!("t{number}"))).collect();
    assert_eq!(codes(&mut image, SecurityCommand::CreateAcls(acls.clone())), [44]);
    for part in acls.chunks(MAX_ITEMS) {
        run(&mut image, SecurityCommand::CreateAcls(part.to_vec()));
    }
    let records = snapshot_records(&image).unwrap();
    assert!(records.len() > 5 && records.iter().all(|record| record.len() < 512 * 1024));
    let mut replay = Replay::new(LocalState::default());
    for record in records.iter() {
        replay.feed(record).unwrap();
    }
    assert!(replay.finish().unwrap().security() == image.security());

    assert_eq!(codes(&mut image, SecurityCommand::DeleteAcls(vec![AclFilter::default(), read("t1").into()])), [42, 0]);
    assert_eq!(image.security().acls().count(), MAX_ITEMS);
    let scan = AclFilter { operation: Some(Operation::Write), ..AclFilter::default() };
    assert_eq!(codes(&mut image, SecurityCommand::DeleteAcls(vec![scan; 201]))[199..], [0, 42]);
}

#[test]
fn the_totals_of_a_cluster_are_bounded() {
    /// Runs commands of 1,000 new items until an item is refused, and returns the number of accepted items.
    fn fill<T>(item: impl Fn(String) -> T, command: fn(Vec<T>) -> SecurityCommand) -> usize {
        let mut image = finalized();
        let mut ids = TopicIds::new(1);
        let mut count = 0;
        loop {
            let items = (count..count + 1_000).map(|number| item(format!("{number:06}"))).collect();
            let planned = plan(&image, &mut ids, Command::Security(command(items)));
            // This skips the encoding and hashing of the entry, which would take most of the test's time.
            for change in planned.entry.iter().flat_map(|entry| &entry.changes) {
                crate::apply::apply_change(&mut image, change).unwrap();
            }
            let CommandResult::Security(SecurityResult::Altered(outcomes)) = planned.result else { panic!() };
            if let Some(at) = outcomes.iter().position(Result::is_err) {
                assert_eq!(outcomes[at].as_ref().unwrap_err().code, ErrorCode::PolicyViolation);
                return count + at;
            }
            count += 1_000;
        }
    }
    let long = |name: String| Acl { principal: format!("User:{}", "a".repeat(1_012)), ..read(&name) };
    assert_eq!(fill(long, SecurityCommand::CreateAcls), 24 << 10);
    assert_eq!(fill(|name| user(&name, Some(credential(1))), SecurityCommand::AlterUsers), 50_000);
    assert_eq!(fill(|name| quota([&name, "-", "-"], QuotaKey::ProducerByteRate, Some(1.0)), quotas), 20_000);
}

#[test]
fn debug_shows_no_key() {
    let mut image = image(1, &[("ssl.keystore.key", "hunter2"), ("listener.name.a.ssl.keystore.key", "hunter2")]);
    apply(&mut image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))])).unwrap();
    let command = SecurityCommand::CreateInitialUsers(initial("a", 251));
    run(&mut image, command.clone());
    let described = crate::config::describe_broker(&image.layers());
    let shown = format!("{image:?} {command:?} {described:?}");
    assert!(!shown.contains("hunter2") && !shown.contains("251, 251"));
}

#[test]
fn a_request_neither_stores_nor_repeats_a_secret() {
    use crate::{ConfigOperation, ConfigResource, ResourceChange, SetConfigs};
    for key in ["ssl.keystore.key", "ssl.key.password", "listener.name.a.ssl.keystore.key", "sasl.jaas.config"] {
        for resource in [ConfigResource::Broker(None), ConfigResource::Group("g".to_owned())] {
            let operation = ConfigOperation::Replace(vec![(key.to_owned(), Some("hunter2".to_owned()))]);
            let command = SetConfigs { resources: vec![ResourceChange { resource, operation }], validate_only: false };
            let planned = plan(&finalized(), &mut TopicIds::new(1), Command::SetConfigs(command));
            let result = format!("{:?}", planned.result);
            assert!(planned.entry.is_none() && result.contains(key) && !result.contains("hunter2"), "{result}");
        }
    }
}

#[test]
fn an_address_keeps_its_spelling_only_after_the_finalization() {
    let mut image = image(1, &[]);
    let java = "0:0:0:0:0:0:0:1";
    let from = |name, host: &str| Acl { host: host.to_owned(), ..read(name) };
    for (level, stored) in [(3, "::1"), (FEATURE_LEVEL, java)] {
        apply(&mut image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))])).unwrap();
        let rate = |ip| quota(["-", "-", ip], QuotaKey::ConnectionCreationRate, Some(5.0));
        run(&mut image, SecurityCommand::CreateAcls(vec![from("t", java), from("u", java)]));
        run(&mut image, quotas(vec![rate(java)]));
        assert!(image.security().acls().contains(&from("t", stored)));
        assert!(image.security().quotas().map(|one| &one.entity).eq([&rate(stored).entity]));
    }
    for (name, left) in [("t", 2), ("u", 0)] {
        run(&mut image, SecurityCommand::DeleteAcls(vec![from(name, "0::1").into()]));
        assert_eq!(image.security().acls().count(), left, "a revocation takes all spellings");
    }
    assert_eq!(*image.security().acls(), crate::security::Acls::default());
}
