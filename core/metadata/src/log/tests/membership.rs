//! Tests of the log while brokers join, leave and are upgraded.

use std::collections::BTreeSet;

use millrace_types::{BrokerId, DirectoryId, ErrorCode};

use super::create;
use super::fleet::{Fleet, broker, file};
use crate::broker::Broker;
use crate::command::Command;
use crate::config::DEFAULT_REPLICATION_FACTOR;
use crate::log::{Members, Message};
use crate::membership::{Applicant, FEATURE_LEVEL, Founder, MembershipCommand, MembershipResult};
use crate::mutation::{Mutation, with_broken};
use crate::outcome::CommandResult;
use crate::record::{Replay, snapshot_records};
use crate::{CONSUMER_OFFSETS, TRANSACTION_STATE, short_topics};

const DONE: CommandResult = CommandResult::Membership(MembershipResult::Done);

/// Runs the scenario `holds` twice. It must return true with the normal code, and false while `mutation` breaks the
/// rule under test.
fn notices(mutation: Mutation, holds: fn() -> bool) {
    assert!(holds(), "without {mutation:?}");
    assert!(!with_broken(Some(mutation), holds), "{mutation:?} goes unnoticed");
    println!("noticed {mutation:?}: log/tests/membership.rs");
}

fn code(result: &CommandResult) -> Option<ErrorCode> {
    if let CommandResult::Failed(error) = result { Some(error.code) } else { None }
}

fn old(id: i32) -> Broker {
    Broker { peer: None, feature_level: 0, ..broker(id) }
}

fn admit(directory: u128, id: Option<i32>) -> Command {
    let applicant =
        Applicant { directory: DirectoryId::from_u128(directory), id: id.map(BrokerId), peer: broker(9).peer.unwrap() };
    Command::Membership(MembershipCommand::Admit(applicant))
}

fn admitted(id: i32) -> CommandResult {
    CommandResult::Membership(MembershipResult::Admitted(BrokerId(id)))
}

fn forget(id: i32) -> Command {
    Command::Membership(MembershipCommand::Forget(BrokerId(id)))
}

/// Returns a cluster of three brokers that was founded with release 0.1.0 from a cluster file. The brokers in
/// `upgraded` have since restarted with the current release.
fn upgrading(upgraded: &[i32]) -> Fleet {
    let mut fleet = Fleet::default();
    for id in 1..=3 {
        fleet.start(old(id), file(3));
    }
    fleet.pass(2);
    for id in upgraded.iter() {
        fleet.start(broker(*id), file(3));
    }
    fleet.pass(2);
    fleet
}

#[test]
fn the_acceptors_follow_the_size_of_the_cluster() {
    for (brokers, acceptors) in [(1, 1), (2, 1), (3, 3), (6, 3), (7, 5)] {
        assert_eq!(Fleet::grown(brokers).acceptors(brokers), (1..=acceptors).collect::<Vec<_>>(), "of {brokers}");
    }
    let mut fleet = Fleet::grown(7);
    assert_eq!(fleet.ask(2, forget(7)), DONE);
    fleet.stop(7);
    fleet.pass(4);
    assert_eq!(fleet.acceptors(6).len(), 5, "the choice must be stable for five seconds");
    fleet.pass(2);
    assert_eq!(fleet.acceptors(6), [1, 2, 3]);
}

#[test]
fn the_acceptors_spread_over_racks() {
    let mut fleet = Fleet::default();
    for (id, rack) in (1..).zip(["a", "a", "a", "b", "c"]) {
        let members = if id == 1 { Members::alone(BrokerId(1)) } else { Members::joined() };
        fleet.start(Broker { rack: Some(rack.to_owned()), ..broker(id) }, members);
        fleet.pass(6);
    }
    assert_eq!(fleet.acceptors(2), [1, 4, 5]);
    let epoch = fleet.image(2).epoch();
    fleet.pass(60);
    assert_eq!(fleet.image(2).epoch(), epoch, "the choice stays");
}

#[test]
fn an_unreachable_acceptor_is_replaced_after_five_minutes_and_never_dropped() {
    let mut fleet = Fleet::grown(4);
    fleet.stop(1);
    fleet.pass(290);
    assert_eq!(fleet.acceptors(2), [1, 2, 3]);
    fleet.pass(20);
    assert_eq!(fleet.acceptors(2), [2, 3, 4]);
    fleet.stop(4);
    fleet.pass(400);
    assert_eq!(fleet.acceptors(2), [2, 3, 4], "no broker can take its place");
}

#[test]
fn the_acceptors_change_only_to_a_set_that_can_decide() {
    notices(Mutation::AcceptorsUnheard, || {
        // Removing broker 7 lowers the number of acceptors from five to three. By rack, the best three are 1, 2 and 3,
        // but 2 and 3 are stopped. The log must not switch to that set, so creating a topic must still succeed.
        let mut fleet = Fleet::default();
        for (id, rack) in (1..).zip(["a", "b", "c", "a", "a", "a", "a"]) {
            let members = if id == 1 { Members::alone(BrokerId(1)) } else { Members::joined() };
            fleet.start(Broker { rack: Some(rack.to_owned()), ..broker(id) }, members);
        }
        fleet.pass(6);
        for id in [2, 3, 7] {
            fleet.stop(id);
        }
        let ticket = fleet.submit(1, forget(7));
        fleet.pass(10);
        assert_eq!(fleet.answer(ticket), Some(DONE));
        let ticket = fleet.submit(1, create("t"));
        fleet.pass(1);
        fleet.answer(ticket).is_some_and(|result| code(&result).is_none())
    });
}

fn founded(founders: i32) -> Fleet {
    let founder = |id| Founder { directory: broker(id).directory, peer: broker(id).peer.unwrap() };
    let mut fleet = Fleet::default();
    fleet.start(broker(1), Members::named_by(BrokerId(1), (1..=founders).map(founder).collect()));
    fleet
}

#[test]
fn three_brokers_survive_the_loss_of_any_one_as_soon_as_they_serve() {
    notices(Mutation::OpenWithFewAcceptors, || {
        let mut fleet = founded(3);
        fleet.start(broker(2), Members::joined());
        fleet.pass(10);
        !fleet.image(2).membership().is_open()
    });
    for (mut fleet, lost) in (1..=3).flat_map(|lost| [(founded(3), lost), (Fleet::grown(1), lost)]) {
        for id in 2..=3 {
            fleet.start(broker(id), Members::joined());
        }
        fleet.stop(lost);
        let ticket = fleet.submit(lost % 3 + 1, create("t"));
        fleet.pass(1);
        assert_eq!(fleet.answer(ticket).map(|result| code(&result)), Some(None), "without broker {lost}");
    }
}

#[test]
fn the_internal_topics_get_their_replicas_when_three_brokers_are_reachable() {
    fn targets(fleet: &Fleet) -> Vec<usize> {
        let partitions = fleet.image(1).topics().flat_map(|topic| &topic.partitions);
        partitions.map(|known| known.target_replicas().len()).collect::<BTreeSet<_>>().into_iter().collect()
    }
    fn two() -> Fleet {
        let mut fleet = Fleet::grown(1);
        for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
            fleet.ask(1, Command::EnsureInternalTopic { name: name.to_owned() });
        }
        fleet.start(broker(2), Members::joined());
        fleet.pass(10);
        fleet
    }
    notices(Mutation::KeepInternalReplicas, || {
        let mut fleet = two();
        fleet.start(broker(3), Members::joined());
        targets(&fleet) == [3]
    });
    let mut fleet = two();
    fleet.ask(1, create("t"));
    assert_eq!((targets(&fleet), short_topics(fleet.image(2)).len()), (vec![1], 2), "two voters would need both");
    fleet.stop(2);
    fleet.start(broker(3), Members::joined());
    fleet.pass(10);
    assert_eq!(targets(&fleet), [1]);
    fleet.start(broker(2), Members::joined());
    fleet.pass(2);
    let epoch = fleet.image(1).epoch();
    fleet.pass(10);
    assert_eq!((targets(&fleet), fleet.image(1).epoch()), (vec![1, 3], epoch), "other topics keep their replicas");
}

#[test]
fn a_new_cluster_opens_when_most_founders_have_joined() {
    notices(Mutation::OpenWithoutMajority, || {
        let mut fleet = founded(5);
        for id in [2, 8, 9] {
            fleet.start(broker(id), Members::joined());
        }
        fleet.pass(2);
        code(&fleet.ask(1, create("t"))) == Some(ErrorCode::BrokerNotAvailable)
    });
    let mut fleet = founded(5);
    for id in 2..=3 {
        fleet.start(broker(id), Members::joined());
    }
    assert!(fleet.image(3).membership().is_open());
    assert_eq!(fleet.acceptors(3), [1, 2, 3]);
}

#[test]
fn a_directory_gets_one_id_and_no_id_is_given_twice() {
    notices(Mutation::AdmitTwice, || {
        let mut fleet = Fleet::grown(2);
        [fleet.ask(1, admit(7, None)), fleet.ask(2, admit(7, None))] == [admitted(3), admitted(3)]
    });
    let mut fleet = Fleet::grown(2);
    assert_eq!(fleet.ask(1, forget(2)), DONE);
    assert_eq!(fleet.ask(1, admit(7, None)), admitted(3), "the id of a removed broker stays unused");
    assert_eq!(code(&fleet.ask(1, admit(7, Some(5)))), Some(ErrorCode::InvalidRegistration));
    assert_eq!(code(&fleet.ask(1, admit(8, Some(-1)))), Some(ErrorCode::InvalidRegistration));
    fleet.pass(601);
    assert!(fleet.image(1).membership().admitted.is_empty(), "it never registered");
    assert_eq!(fleet.ask(1, admit(8, None)), admitted(4));
}

#[test]
fn a_directory_that_registers_with_a_forgotten_id_gives_its_second_id_back() {
    let mut fleet = Fleet::grown(2);
    let directory = broker(3).directory;
    let peer = broker(3).peer.unwrap();
    let admit = || Command::Membership(MembershipCommand::Admit(Applicant { directory, id: None, peer: peer.clone() }));
    assert_eq!(fleet.ask(1, admit()), admitted(3));
    assert_eq!(fleet.ask(1, forget(3)), DONE);
    assert_eq!(fleet.ask(1, admit()), admitted(4));
    fleet.start(broker(3), Members::joined());
    assert!(fleet.image(1).broker(BrokerId(3)).is_some());
    assert!(fleet.image(1).membership().admitted.is_empty());
}

#[test]
fn an_id_passes_to_another_directory_only_while_its_broker_is_unreachable() {
    notices(Mutation::AdmitOverLiving, || {
        code(&Fleet::grown(2).ask(1, admit(7, Some(2)))) == Some(ErrorCode::DuplicateBrokerRegistration)
    });
    let mut fleet = Fleet::grown(2);
    fleet.stop(2);
    assert_eq!(fleet.ask(1, admit(7, Some(2))), admitted(2));
    assert_eq!(code(&fleet.ask(1, admit(8, Some(2)))), Some(ErrorCode::DuplicateBrokerRegistration));
}

#[test]
fn a_broker_with_a_duty_is_not_removed_and_a_removed_one_does_not_return() {
    notices(Mutation::RemoveNamed, || code(&Fleet::grown(3).ask(1, forget(3))) == Some(ErrorCode::InvalidRequest));
    notices(Mutation::RegisterRemoved, || {
        let mut fleet = Fleet::grown(2);
        assert_eq!(fleet.ask(1, forget(2)), DONE);
        assert_eq!(fleet.ask(1, admit(7, Some(2))), admitted(2));
        fleet.start(broker(2), Members::joined());
        fleet.pass(2);
        fleet.image(1).broker(BrokerId(2)).is_none()
    });
    let mut fleet = Fleet::grown(2);
    fleet.ask(1, forget(2));
    let earlier_disk = Command::RegisterBroker(Broker { directory: DirectoryId::from_u128(7), ..broker(2) });
    assert_eq!(code(&fleet.ask(1, earlier_disk.clone())), Some(ErrorCode::BrokerIdNotRegistered));
    fleet.ask(1, admit(7, Some(2)));
    assert_eq!(fleet.ask(1, earlier_disk), CommandResult::Registered);
    assert_eq!(code(&Fleet::grown(1).ask(1, forget(2))), Some(ErrorCode::BrokerIdNotRegistered));
}

#[test]
fn a_snapshot_restores_membership_and_the_starts_of_removed_brokers() {
    let mut fleet = Fleet::grown(2);
    fleet.ask(1, forget(2));
    fleet.ask(1, admit(7, None));
    let mut replay = Replay::new(crate::LocalState::default());
    for record in snapshot_records(fleet.image(1)).unwrap().iter() {
        replay.feed(record).unwrap();
    }
    let restored = replay.finish().unwrap();
    assert_eq!(restored.membership(), fleet.image(1).membership());
    assert_eq!((restored.start_of(BrokerId(2)), restored.acceptors()), (Some(1), fleet.image(1).acceptors()));
}

#[test]
fn answers_do_not_wait_for_a_broker_that_is_fetching_the_log() {
    notices(Mutation::WaitForNewcomers, || {
        let mut fleet = Fleet::grown(3);
        fleet.stalled.push(4);
        fleet.start(broker(4), Members::joined());
        fleet.ask(1, create("t"));
        fleet.logs[&1].applied_everywhere() == fleet.image(1).epoch()
    });
}

#[test]
fn an_upgrade_is_finalized_only_when_all_brokers_have_it() {
    notices(Mutation::FinalizeEarly, || {
        let result = upgrading(&[1, 2]).ask(1, Command::Membership(MembershipCommand::Finalize));
        matches!(result, CommandResult::Failed(error) if error.message.contains("yet: 3."))
    });
    let mut fleet = upgrading(&[1, 2, 3]);
    assert_eq!(code(&fleet.ask(1, admit(7, None))), Some(ErrorCode::UnsupportedVersion));
    let snapshot = snapshot_records(fleet.image(1)).unwrap().concat();
    assert!(!String::from_utf8(snapshot).unwrap().contains("Membership"), "the first release can read it");
    assert_eq!(fleet.ask(2, Command::Membership(MembershipCommand::Finalize)), DONE);
    assert_eq!(fleet.ask(1, admit(7, None)), admitted(4));
}

#[test]
fn an_operator_finalizes_an_upgrade_without_a_lost_broker_but_not_without_a_running_one() {
    let without = |id| Command::Membership(MembershipCommand::FinalizeWithout(vec![BrokerId(id)]));
    let mut fleet = upgrading(&[1, 2]);
    assert_eq!(code(&fleet.ask(1, without(3))), Some(ErrorCode::FeatureUpdateFailed));
    fleet.stop(3);
    assert_eq!(code(&fleet.ask(1, without(2))), Some(ErrorCode::FeatureUpdateFailed));
    assert_eq!(fleet.ask(1, without(3)), DONE);
    fleet.start(broker(3), file(3));
    fleet.pass(2);
    assert!(fleet.logs[&3].is_member() && fleet.image(3).membership().feature_level == FEATURE_LEVEL);
}

#[test]
fn an_upgrade_finalizes_itself_after_its_delay_and_a_new_cluster_at_once() {
    let mut fleet = upgrading(&[1, 2]);
    for log in fleet.logs.values_mut() {
        log.settings.finalize_after = Some(std::time::Duration::from_secs(30));
    }
    fleet.pass(60);
    fleet.start(broker(3), file(3));
    fleet.pass(28);
    assert_eq!(fleet.image(3).membership().feature_level, 0);
    fleet.pass(4);
    assert_eq!(fleet.image(3).membership().feature_level, FEATURE_LEVEL);

    let mut new = Fleet::default();
    for id in 1..=3 {
        new.start(broker(id), file(5));
    }
    new.pass(10);
    assert_eq!(new.image(3).membership().feature_level, FEATURE_LEVEL);
    assert_eq!(new.acceptors(3), [1, 2, 3]);
}

#[test]
fn a_cluster_of_an_earlier_level_keeps_that_level_until_the_delay_has_passed() {
    for feature_level in 1..FEATURE_LEVEL {
        let mut fleet = Fleet::default();
        for id in 1..=3 {
            fleet.start(Broker { feature_level, ..broker(id) }, file(3));
        }
        fleet.pass(10);
        for id in 1..=3 {
            fleet.start(broker(id), file(3));
        }
        let delay = Some(std::time::Duration::from_secs(30));
        for log in fleet.logs.values_mut() {
            log.settings.finalize_after = delay;
        }
        fleet.pass(28);
        assert_eq!(fleet.image(3).membership().feature_level, feature_level);
        fleet.pass(4);
        assert_eq!(fleet.image(3).membership().feature_level, FEATURE_LEVEL);
    }
}

#[test]
fn a_cluster_is_still_new_after_its_founders_have_restarted() {
    let mut fleet = Fleet::default();
    fleet.start(broker(3), file(3));
    fleet.logs.get_mut(&3).unwrap().register_at = millrace_types::Instant::NEVER;
    for id in 1..=2 {
        fleet.start(broker(id), file(3));
    }
    fleet.pass(10);
    fleet.stop(3);
    for id in 1..=2 {
        fleet.start(broker(id), file(3));
    }
    fleet.pass(10);
    assert_eq!((fleet.image(1).brokers().len(), fleet.image(1).membership().feature_level), (2, 0));
    let mut replay = Replay::new(crate::LocalState::default());
    for record in snapshot_records(fleet.image(1)).unwrap().iter() {
        replay.feed(record).unwrap();
    }
    assert_eq!(replay.restore().unwrap().image.founding_level, broker(1).feature_level);
    fleet.start(broker(3), file(3));
    fleet.pass(10);
    assert_eq!(fleet.image(3).membership().feature_level, FEATURE_LEVEL);
    assert_eq!(fleet.image(3).replication_factor(DEFAULT_REPLICATION_FACTOR), 3);
}

#[test]
fn a_restart_before_the_founding_keeps_its_effect_in_old_journals_until_the_finalization() {
    for (feature_level, factor) in [(2, 1), (3, 3)] {
        let mut fleet = Fleet::default();
        for id in [1, 1, 2, 3] {
            fleet.start(Broker { feature_level, ..broker(id) }, file(3));
        }
        fleet.pass(10);
        for id in 1..=3 {
            fleet.start(broker(id), file(3));
        }
        fleet.pass(2);
        assert_eq!(fleet.image(1).replication_factor(DEFAULT_REPLICATION_FACTOR), 1);
        assert_eq!(fleet.ask(1, Command::Membership(MembershipCommand::Finalize)), DONE);
        assert_eq!(fleet.image(1).replication_factor(DEFAULT_REPLICATION_FACTOR), factor);
    }
}

#[test]
fn a_cluster_keeps_its_way_back_once_an_earlier_release_has_registered() {
    let mut fleet = Fleet::default();
    for one in [old(3), broker(1), broker(2)] {
        fleet.start(one, file(3));
    }
    fleet.pass(10);
    fleet.start(broker(3), file(3));
    fleet.pass(10);
    assert_eq!((fleet.image(1).brokers().len(), fleet.image(1).membership().feature_level), (3, 0));
}

#[test]
fn a_new_command_is_not_forwarded_before_the_upgrade_is_finalized() {
    notices(Mutation::ForwardUnknownCommand, || {
        let mut fleet = upgrading(&[1, 2, 3]);
        // All three brokers propose `Finalize` at once. A proposer with a lower ballot normally forwards its commands
        // to the winner. It must not forward `Finalize`, because a broker on the old release could not decode it.
        let tickets = [3, 2, 1].map(|id| fleet.submit(id, Command::Membership(MembershipCommand::Finalize)));
        fleet.pass(2);
        assert!(tickets.iter().all(|ticket| fleet.answer(*ticket) == Some(DONE)));
        let is_new = |command: &Command| matches!(command, Command::Membership(_));
        !fleet.sent.iter().any(|sent| matches!(sent, Message::Forward { commands, .. } if commands.iter().any(is_new)))
    });
}

#[test]
fn without_a_majority_a_command_fails_and_names_the_unreachable_acceptors() {
    let mut fleet = Fleet::grown(3);
    fleet.stop(1);
    fleet.stop(3);
    let ticket = fleet.submit(2, create("t"));
    fleet.pass(11);
    let late = fleet.answer(ticket).unwrap();
    for (result, outcome) in [(late, "may still take effect"), (fleet.ask(2, create("u")), "was not made")] {
        let CommandResult::Failed(error) = result else { panic!("{result:?}") };
        assert_eq!(error.code, ErrorCode::RequestTimedOut);
        assert!(error.message.contains("cannot reach 1, 3.") && error.message.contains(outcome), "{error}");
    }
    fleet.start(broker(3), Members::joined());
    fleet.pass(1);
    let ticket = fleet.submit(2, create("u"));
    fleet.pass(1);
    assert_eq!(code(&fleet.answer(ticket).unwrap()), None);
}

#[test]
fn pairs_get_a_witness_when_a_third_broker_joins() {
    use crate::command::{CreateTopics, NewTopic};
    let mut fleet = Fleet::grown(2);
    let topics = vec![NewTopic { partitions: 1, replication_factor: 2, ..NewTopic::with_defaults("t") }];
    fleet.ask(1, Command::CreateTopics(CreateTopics { topics, validate_only: false }));
    fleet.start(broker(3), Members::joined());
    fleet.pass(5);
    assert_eq!(fleet.image(2).topic("t").unwrap().partitions[0].target_witness(), Some(BrokerId(3)));
}
