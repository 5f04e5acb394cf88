//! Tests that the core creates the users of `initial.users.file` once, and only in a cluster without users.

use millrace_metadata::membership::{FEATURE_LEVEL, MembershipCommand};
use millrace_metadata::security::{Credential, InitialUsers, SecurityCommand, UserChange, UserCredential};
use millrace_types::ScramMechanism;

use super::*;

/// Starts a broker whose file has the user `name`. With `feature_level` 0, it founds a cluster that is not finalized.
fn start(journal: Vec<Bytes>, incarnation: u64, feature_level: u16, name: &str) -> Host {
    let credential =
        Credential { salt: vec![1], iterations: 4_096, stored_key: vec![2; 32].into(), server_key: vec![3; 32].into() };
    let users = vec![UserCredential { name: name.to_owned(), mechanism: ScramMechanism::Sha256, credential }];
    let mut options = options(7, incarnation);
    options.broker.feature_level = feature_level;
    let core = MetadataCore::new(options, &journal).unwrap().with_initial_users(Some(InitialUsers { users }));
    let mut host = Host { core, ..Host::open(journal, incarnation) };
    host.step(MetadataEvent::Start);
    host.write();
    host
}

fn users(host: &Host) -> Vec<&str> {
    host.core.image().security().credentials().map(|user| user.name.as_str()).collect()
}

#[test]
fn the_users_are_created_once() {
    let mut host = start(Vec::new(), 1, FEATURE_LEVEL, "admin");
    host.write();
    assert_eq!((users(&host), host.pending.len()), (vec!["admin"], 0));
    let restarted = start(host.journal.clone(), 2, FEATURE_LEVEL, "other");
    assert_eq!((users(&restarted), restarted.pending.len()), (vec!["admin"], 0));

    let deletion = UserChange { name: "admin".to_owned(), credentials: vec![(ScramMechanism::Sha256, None)] };
    host.send(Command::Security(SecurityCommand::AlterUsers(vec![deletion])));
    host.write();
    assert_eq!((users(&host), host.pending.len()), (vec![], 0), "a deleted user stays deleted");
    let restarted = start(host.journal, 2, FEATURE_LEVEL, "admin");
    assert_eq!((users(&restarted), restarted.pending.len()), (vec![], 0), "also after a restart");
}

#[test]
fn the_users_wait_until_the_upgrade_is_finalized() {
    let old = start(Vec::new(), 1, 0, "admin");
    let mut host = start(old.journal, 2, FEATURE_LEVEL, "admin");
    assert_eq!((users(&host), host.pending.len()), (vec![], 0));
    host.send(Command::Membership(MembershipCommand::Finalize));
    host.write();
    host.write();
    assert_eq!(users(&host), ["admin"]);
}

#[test]
fn a_failed_proposal_is_repeated() {
    let mut host = start(Vec::new(), 1, FEATURE_LEVEL, "admin");
    host.fail_write(full());
    assert!(host.pending.is_empty() && users(&host).is_empty());
    while host.pending.is_empty() {
        assert!(host.timer > host.now.instant && host.timer < Instant::NEVER);
        host.now.instant = host.timer;
        host.step(MetadataEvent::Timer);
    }
    host.write();
    assert_eq!(users(&host), ["admin"]);
}
