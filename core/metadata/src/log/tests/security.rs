//! Tests of commands for users and ACLs that several brokers propose at the same time.

use millrace_types::acl::AclFilter;

use super::fleet::Fleet;
use crate::command::Command;
use crate::log::Message;
use crate::outcome::CommandResult;
use crate::security::tests::initial;
use crate::security::{SecurityCommand, SecurityResult};

fn is_forwarded(fleet: &Fleet, is_wanted: fn(&SecurityCommand) -> bool) -> bool {
    let is_wanted = |command: &Command| matches!(command, Command::Security(command) if is_wanted(command));
    fleet.sent.iter().any(|sent| matches!(sent, Message::Forward { commands, .. } if commands.iter().any(is_wanted)))
}

#[test]
fn of_three_brokers_with_different_initial_users_one_wins() {
    let mut fleet = Fleet::grown(3);
    let create = |id: i32| Command::Security(SecurityCommand::CreateInitialUsers(initial(&format!("user-{id}"), 1)));
    let tickets = [3, 2, 1].map(|id| fleet.submit(id, create(id)));
    fleet.pass(2);
    let results = tickets.map(|ticket| fleet.answer(ticket).unwrap());
    let count = |created| {
        let wanted = CommandResult::Security(SecurityResult::InitialUsers { created });
        results.iter().filter(|result| **result == wanted).count()
    };
    assert_eq!((count(true), count(false)), (1, 2));
    assert_eq!(fleet.image(1).security().credential_count(), 1);
    assert!([2, 3].iter().all(|id| fleet.image(*id).security() == fleet.image(1).security()));
    assert!(is_forwarded(&fleet, |_| true));
    assert!(fleet.sent.iter().all(|sent| Message::decode(&sent.encode()).as_ref() == Ok(sent)));
}

#[test]
fn a_deletion_by_filter_is_decided_without_being_forwarded() {
    use millrace_types::acl::{Operation, Permission};
    let mut fleet = Fleet::grown(3);
    let acl = |id: i32| crate::security::tests::acl(Permission::Allow, "User:a", Operation::Read, &id.to_string());
    fleet.ask(1, Command::Security(SecurityCommand::CreateAcls((1..=3).map(acl).collect())));
    let delete = |id| Command::Security(SecurityCommand::DeleteAcls(vec![AclFilter::from(acl(id))]));
    let tickets = [3, 2, 1].map(|id| (id, fleet.submit(id, delete(id))));
    fleet.pass(3);
    for (id, ticket) in tickets {
        let deleted = CommandResult::Security(SecurityResult::DeletedAcls(vec![Ok(vec![acl(id)])]));
        assert_eq!(fleet.answer(ticket), Some(deleted));
    }
    assert!(!is_forwarded(&fleet, |command| matches!(command, SecurityCommand::DeleteAcls(_))));
}
