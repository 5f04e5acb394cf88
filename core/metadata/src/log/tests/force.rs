//! Tests of the forced recovery of a lost or split majority (M16, M18).

use millrace_types::BrokerId;

use super::fleet::{Fleet, broker, file};
use super::{create, step, writes};
use crate::ballot::Ballot;
use crate::broker::Broker;
use crate::command::Command;
use crate::force::{ForceOrder, ForceRefusal, ForceResult, GENERATION_EPOCHS};
use crate::log::{Event, HaltReason, Members, Message};
use crate::membership::{MembershipCommand, MembershipResult};
use crate::mutation::{Mutation, with_broken};
use crate::outcome::CommandResult;

fn notices(mutation: Mutation, holds: fn() -> bool) {
    assert!(holds(), "without {mutation:?}");
    assert!(!with_broken(Some(mutation), holds), "{mutation:?} goes unnoticed");
    println!("noticed {mutation:?}: log/tests/force.rs");
}

fn order(survivors: &[i32], history_of: Option<i32>) -> Command {
    let survivors = survivors.iter().copied().map(BrokerId).collect();
    Command::Force(Some(ForceOrder { survivors, history_of: history_of.map(BrokerId), keeps_deleting: false }))
}

/// Sends an order to broker `at`. Returns the new generation.
fn force(fleet: &mut Fleet, at: i32, survivors: &[i32], history_of: Option<i32>) -> Result<u64, ForceRefusal> {
    match fleet.ask(at, order(survivors, history_of)) {
        CommandResult::Force(ForceResult::Forced { generation, .. }) => Ok(generation),
        CommandResult::Force(ForceResult::Refused(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn start(fleet: &mut Fleet, ids: &[i32]) {
    for id in ids {
        fleet.start(broker(*id), Members::joined());
        fleet.pass(1);
    }
}

/// Stops brokers, and waits until they count as lost.
fn lose(fleet: &mut Fleet, ids: &[i32]) {
    for id in ids.iter() {
        fleet.stop(*id);
    }
    fleet.pass(11);
}

/// Checks that all brokers take part in one history, and returns its topics.
fn agreed_topics(fleet: &mut Fleet) -> Vec<String> {
    fleet.pass(3);
    let last = *fleet.logs.keys().next_back().unwrap();
    fleet.submit(last, create("last"));
    fleet.pass(3);
    assert!(fleet.image(last).topic("last").is_some());
    for (id, log) in &fleet.logs {
        assert!(log.is_member() && log.halted().is_none(), "broker {id}: {:?}", log.halted());
        assert_eq!(log.image().hash(), fleet.image(last).hash(), "broker {id}");
    }
    fleet.image(last).topics().map(|topic| topic.name.to_string()).filter(|name| name != "last").collect()
}

#[test]
fn a_survivor_continues_alone_and_the_acceptors_grow_again() {
    let mut fleet = Fleet::grown(3);
    fleet.ask(1, create("kept"));
    for id in [1, 2] {
        fleet.stop(id);
    }
    assert!(matches!(force(&mut fleet, 3, &[3], None), Err(ForceRefusal::Recent(_))));
    fleet.pass(11);
    assert_eq!(force(&mut fleet, 3, &[2, 3], None), Err(ForceRefusal::Unknown(BrokerId(2))));
    assert_eq!(force(&mut fleet, 3, &[3], None), Ok(1));
    assert_eq!(force(&mut fleet, 3, &[3], None), Err(ForceRefusal::MajorityReachable(BrokerId(3))));
    start(&mut fleet, &[3]);
    assert_eq!((fleet.acceptors(3), fleet.image(3).generation()), (vec![3], 1));
    start(&mut fleet, &[4, 5]);
    assert_eq!(agreed_topics(&mut fleet), ["kept"]);
    assert_eq!(fleet.acceptors(5), [3, 4, 5]);
    lose(&mut fleet, &[3, 4]);
    assert_eq!(force(&mut fleet, 5, &[5], None), Ok(2));
}

#[test]
fn a_forced_log_deletes_by_its_last_known_retention_only_on_request() {
    for (keeps_deleting, retention_ms) in [(false, -1), (true, 604_800_000)] {
        let mut fleet = Fleet::grown(3);
        fleet.ask(1, create("t"));
        lose(&mut fleet, &[1, 2]);
        let order = ForceOrder { survivors: vec![BrokerId(3)], history_of: None, keeps_deleting };
        let result = fleet.ask(3, Command::Force(Some(order)));
        let CommandResult::Force(ForceResult::Forced { held, .. }) = result else { panic!("{result:?}") };
        assert_eq!(held.concat().contains("retention.ms=604800000"), !keeps_deleting);
        start(&mut fleet, &[3]);
        assert_eq!(fleet.image(3).topic("t").unwrap().settings.retention_ms, retention_ms);
    }
}

#[test]
fn a_reachable_majority_refuses_the_order() {
    notices(Mutation::ForceBesideMajority, || {
        let mut fleet = Fleet::grown(4);
        lose(&mut fleet, &[3]);
        // Broker 4 is cut off from the acceptor 2, which the acceptor 1 reaches.
        step(fleet.logs.get_mut(&4).unwrap(), Event::SessionDown(BrokerId(2)));
        fleet.pass(11);
        force(&mut fleet, 4, &[1, 4], None) == Err(ForceRefusal::MajorityReachable(BrokerId(1)))
    });
}

#[test]
fn an_order_names_all_survivors_and_no_empty_broker() {
    notices(Mutation::ForceWithoutSurvivor, || {
        let mut fleet = Fleet::grown(4);
        lose(&mut fleet, &[2, 3]);
        start(&mut fleet, &[5]);
        force(&mut fleet, 5, &[1, 4], None) == Err(ForceRefusal::NotHere)
            && force(&mut fleet, 1, &[1], None) == Err(ForceRefusal::LeftOut(BrokerId(4)))
            && force(&mut fleet, 1, &[1, 4, 5], None) == Err(ForceRefusal::Unknown(BrokerId(5)))
            && force(&mut fleet, 4, &[1, 4], None) == Ok(1)
    });
}

#[test]
fn a_survivor_that_does_not_answer_refuses_the_order() {
    let mut fleet = Fleet::grown(4);
    fleet.may_halt = true;
    lose(&mut fleet, &[2, 3]);
    step(fleet.logs.get_mut(&4).unwrap(), Event::Poisoned);
    let ticket = fleet.submit(1, order(&[1, 4], None));
    assert_eq!(force(&mut fleet, 1, &[1, 4], None), Err(ForceRefusal::UnderWay));
    fleet.pass(11);
    let refusal = ForceResult::Refused(ForceRefusal::Silent(BrokerId(4)));
    assert_eq!(fleet.answer(ticket), Some(CommandResult::Force(refusal)));
}

/// Whether no number of a start or of a range repeats, although broker 1 has missed some, and the join of broker 4.
fn numbers_grow() -> bool {
    let reserve =
        |fleet: &mut Fleet, at| match fleet.ask(at, Command::Membership(MembershipCommand::ReserveProducerIds)) {
            CommandResult::Membership(MembershipResult::Reserved(number)) => number,
            other => panic!("{other:?}"),
        };
    let mut fleet = Fleet::grown(3);
    fleet.stop(1);
    start(&mut fleet, &[2, 2, 4, 4]);
    let range = reserve(&mut fleet, 2);
    let lost = fleet.image(2).clone();
    for id in 2..=4 {
        fleet.stop(id);
    }
    start(&mut fleet, &[1]);
    fleet.pass(11);
    assert_eq!(force(&mut fleet, 1, &[1], None), Ok(1));
    for id in [2, 4] {
        fleet.wipe(id);
        fleet.start(Broker { directory: broker(id + 10).directory, ..broker(id) }, Members::joined());
        fleet.pass(1);
    }
    let has_grown = |id| fleet.image(1).start_of(BrokerId(id)) > lost.start_of(BrokerId(id));
    has_grown(2) && has_grown(4) && reserve(&mut fleet, 1) > range
}

#[test]
fn producer_ids_do_not_repeat_after_lost_entries() {
    notices(Mutation::ForceRepeatsNumbers, numbers_grow);
    notices(Mutation::NewcomerRepeatsStarts, numbers_grow);
}

#[test]
fn a_broker_that_has_heard_of_a_later_generation_votes_no_more() {
    notices(Mutation::VoteInGivenUpHistory, || {
        let mut fleet = Fleet::grown(3);
        let forced = fleet.logs[&1].me;
        let lost = fleet.logs[&3].me;
        let log = fleet.logs.get_mut(&2).unwrap();
        let status = Message::Status { applied: GENERATION_EPOCHS, hash: log.image().hash() };
        let prepare = Message::Prepare { slot: log.image().epoch() + 1, ballot: Ballot { n: 9, by: lost } };
        step(log, Event::Receive { from: forced, message: status });
        writes(&step(log, Event::Receive { from: lost, message: prepare })).is_empty()
    });
}

/// Returns a cluster in which broker 1 has the topic "one", and the other brokers have "other".
fn split() -> Fleet {
    let mut fleet = Fleet::grown(3);
    fleet.may_halt = true;
    let snapshot = fleet.journals[&2].clone();
    fleet.stop(3);
    fleet.ask(1, create("one"));
    for id in [1, 2] {
        fleet.stop(id);
    }
    fleet.journals.insert(2, snapshot);
    start(&mut fleet, &[2, 3]);
    fleet.ask(3, create("other"));
    start(&mut fleet, &[1]);
    assert!(fleet.logs.values().all(|log| log.halted().is_some()));
    fleet
}

#[test]
fn a_split_log_continues_with_the_named_history_without_a_restart() {
    for (kept, topic) in [(1, "one"), (3, "other")] {
        let mut fleet = split();
        let CommandResult::Force(ForceResult::Compared(logs)) = fleet.ask(2, Command::Force(None)) else { panic!() };
        assert!(logs.len() == 3 && logs.iter().all(|log| log.end.as_ref().is_some_and(|end| end.is_split)), "{logs:?}");
        assert_eq!(force(&mut fleet, kept, &[1, 2, 3], None), Err(ForceRefusal::Split));
        assert_eq!(force(&mut fleet, 2, &[1, 2, 3], Some(kept)), Err(ForceRefusal::OtherHistory(BrokerId(kept))));
        assert_eq!(force(&mut fleet, kept, &[1, 2, 3], Some(kept)), Ok(1));
        assert_eq!(agreed_topics(&mut fleet), [topic]);
    }
}

#[test]
fn a_halted_broker_gives_way_to_a_longer_history_and_to_a_working_majority() {
    let halt = |fleet: &mut Fleet| {
        let log = fleet.logs.get_mut(&3).unwrap();
        log.halt(HaltReason::Entry { epoch: log.image().epoch() + 1, reason: String::new() });
        log.out.clear();
    };
    let mut fleet = Fleet::grown(3);
    halt(&mut fleet);
    assert_eq!(force(&mut fleet, 3, &[1, 2, 3], Some(3)), Err(ForceRefusal::MajorityReachable(BrokerId(1))));
    fleet.ask(1, create("later"));
    fleet.stop(1);
    assert_eq!(force(&mut fleet, 3, &[2, 3], Some(3)), Err(ForceRefusal::LongerHistory(BrokerId(2))));
    assert_eq!(force(&mut fleet, 2, &[2, 3], Some(2)), Ok(1));
    assert_eq!(agreed_topics(&mut fleet), ["later"]);
}

#[test]
fn two_sides_that_were_both_forced_stop_and_can_be_joined() {
    let mut fleet = Fleet::grown(3);
    fleet.may_halt = true;
    lose(&mut fleet, &[2, 3]);
    assert_eq!(force(&mut fleet, 1, &[1], None), Ok(1));
    fleet.ask(1, create("one"));
    fleet.stop(1);
    start(&mut fleet, &[2]);
    fleet.pass(11);
    assert_eq!(force(&mut fleet, 2, &[2], None), Ok(1));
    fleet.ask(2, create("other"));
    start(&mut fleet, &[1]);
    assert!(fleet.logs.values().all(|log| log.halted().is_some()));
    assert_eq!(force(&mut fleet, 2, &[1, 2], Some(2)), Ok(2));
    start(&mut fleet, &[3]);
    assert_eq!(agreed_topics(&mut fleet), ["other"]);
}

#[test]
fn a_restored_broker_that_has_stopped_alone_follows_the_named_history() {
    let mut fleet = Fleet::grown(2);
    fleet.may_halt = true;
    let snapshot = fleet.journals[&1].clone();
    fleet.ask(1, create("late"));
    for id in [1, 2] {
        fleet.stop(id);
    }
    fleet.journals.insert(1, snapshot);
    start(&mut fleet, &[1]);
    fleet.stop(1);
    fleet.declare_restored(1);
    start(&mut fleet, &[2, 1]);
    assert!(fleet.logs[&1].halted().is_some() && fleet.logs[&2].halted().is_none());
    assert_eq!(force(&mut fleet, 2, &[1, 2], Some(2)), Ok(1));
    assert_eq!(agreed_topics(&mut fleet), ["late"]);
}

#[test]
fn restored_brokers_give_up_a_lost_one_without_a_restart() {
    let mut fleet = Fleet::grown(3);
    fleet.ask(1, create("kept"));
    for id in 1..=3 {
        fleet.stop(id);
    }
    for id in [1, 2] {
        fleet.declare_restored(id);
    }
    start(&mut fleet, &[1, 2]);
    fleet.pass(11);
    assert!(fleet.logs.values().all(|log| log.is_restored()));
    assert_eq!(force(&mut fleet, 2, &[1, 2], None), Ok(1));
    assert_eq!(agreed_topics(&mut fleet), ["kept"]);
}

#[test]
fn a_restored_broker_gives_up_one_that_only_its_write_ahead_log_knows() {
    let mut fleet = Fleet::grown(1);
    fleet.stop(1);
    fleet.declare_restored(1);
    fleet.met = vec![BrokerId(2)];
    start(&mut fleet, &[1]);
    fleet.pass(11);
    assert!(fleet.logs[&1].is_restored());
    assert_eq!(force(&mut fleet, 1, &[1], None), Ok(1));
    assert!(agreed_topics(&mut fleet).is_empty());
}

#[test]
fn a_log_is_forced_before_an_upgrade_is_finalized_and_keeps_the_way_back() {
    for feature_level in [0, 3] {
        let earlier = |id| Broker { feature_level, ..broker(id) };
        let mut fleet = Fleet::default();
        for id in 1..=3 {
            fleet.start(earlier(id), file(3));
        }
        fleet.pass(10);
        fleet.ask(1, create("kept"));
        fleet.start(broker(1), file(3));
        lose(&mut fleet, &[2, 3]);
        assert_eq!(force(&mut fleet, 1, &[1], None), Ok(1));
        assert_eq!(fleet.image(1).membership().feature_level, feature_level);
        let journal = String::from_utf8(fleet.journals[&1].concat()).unwrap();
        assert_eq!(journal.contains("Membership"), feature_level > 0, "the first release can read it");
        for id in 1..=3 {
            fleet.start(earlier(id), file(3));
        }
        assert_eq!(agreed_topics(&mut fleet), ["kept"]);
    }
}
