//! Tests of acceptors whose journal is put back to an earlier state (M15).

use millrace_types::BrokerId;

use super::create;
use super::fleet::{Fleet, broker};
use crate::log::{Event, HaltReason, Log, LogOptions, Members, Settings};
use crate::mutation::{Mutation, with_broken};
use crate::{Broker, LocalState, Replay};

fn start(fleet: &mut Fleet, ids: &[i32]) {
    for id in ids {
        fleet.start(broker(*id), if *id == 1 { Members::alone(BrokerId(1)) } else { Members::joined() });
        fleet.pass(1);
    }
}

/// Returns stopped brokers. The topic "late" was created while `away` were down, and `restored` have forgotten it.
fn after_outage(count: i32, away: &[i32], restored: &[i32]) -> Fleet {
    let mut fleet = Fleet::grown(count);
    fleet.may_halt = true;
    let snapshots = fleet.journals.clone();
    for id in away.iter() {
        fleet.stop(*id);
    }
    fleet.ask(1, create("late"));
    for id in 1..=count {
        fleet.stop(id);
    }
    fleet.journals.extend(restored.iter().map(|id| (*id, snapshots[id].clone())));
    fleet
}

fn is_whole(fleet: &Fleet) -> bool {
    fleet.logs.values().all(|log| log.is_member() && log.halted().is_none() && log.image().topic("late").is_some())
}

/// Whether no entry is lost when the brokers start in this `order`.
fn survives(away: &[i32], restored: &[i32], order: &[i32]) -> bool {
    let mut fleet = after_outage(i32::try_from(order.len()).unwrap(), away, restored);
    for id in restored.iter() {
        fleet.declare_restored(*id);
    }
    start(&mut fleet, order);
    fleet.pass(12);
    is_whole(&fleet)
}

#[test]
fn a_restored_acceptor_forms_no_majority_with_one_that_was_away() {
    let holds = || survives(&[3], &[2], &[2, 3, 1]);
    assert!(holds());
    assert!(!with_broken(Some(Mutation::CountRestoredAcceptor), holds));
    println!("noticed CountRestoredAcceptor: log/tests/restored.rs");
}

#[test]
fn without_an_intact_majority_every_broker_is_heard() {
    let holds = || survives(&[], &[1], &[1, 2]) && survives(&[], &[1, 2, 3], &[1, 2, 3, 4]);
    assert!(holds() && survives(&[], &[1, 2], &[1, 2, 3]));
    assert!(!with_broken(Some(Mutation::RestoredHearsNobody), holds));
    println!("noticed RestoredHearsNobody: log/tests/restored.rs");
}

/// Copies the journals of three stopped brokers, lets `rerun` start again on the originals, and starts all on the
/// copies except `intact`. Returns which brokers count as moved.
fn moved(rerun: &[i32], intact: &[i32]) -> Vec<i32> {
    let mut fleet = Fleet::grown(3);
    let image = fleet.image(1).clone();
    let copies = fleet.journals.clone();
    for id in 1..=3 {
        fleet.stop(id);
    }
    start(&mut fleet, rerun);
    fleet.pass(12);
    for id in 1..=3 {
        fleet.stop(id);
    }
    for id in 1..=3 {
        let mut process = broker(id);
        if !intact.contains(&id) {
            fleet.journals.insert(id, copies[&id].clone());
            fleet.declare_restored(id);
            process
                .policy
                .insert(Broker::COPY_OF.to_owned(), image.broker(process.id).unwrap().incarnation.to_string());
        }
        fleet.start(process, Members::joined());
    }
    fleet.pass(12);
    let epoch = fleet.image(1).epoch();
    fleet.pass(12);
    assert_eq!(fleet.image(1).epoch(), epoch, "a broker keeps registering");
    fleet.image(1).brokers().values().filter(|one| one.has_moved()).map(|one| one.id.0).collect()
}

#[test]
fn a_copy_has_moved_unless_another_broker_knows_a_later_start_of_its_original() {
    assert_eq!(moved(&[], &[]), [1, 2, 3]);
    assert_eq!(moved(&[], &[1, 3]), [2]);
    let holds = || moved(&[1, 2], &[1]) == [3];
    assert!(holds());
    assert!(!with_broken(Some(Mutation::OldCopyHasMoved), holds));
    println!("noticed OldCopyHasMoved: log/tests/restored.rs");
}

#[test]
fn a_split_by_an_unnoticed_snapshot_stops_both_sides() {
    let mut fleet = after_outage(3, &[3], &[2]);
    start(&mut fleet, &[2, 3, 1]);
    assert!(fleet.logs.values().all(|log| matches!(log.halted(), Some(HaltReason::Hash { .. }))));
}

#[test]
fn a_restored_broker_with_entries_of_its_own_stops_alone_until_it_gets_the_journal_of_another() {
    let mut fleet = after_outage(2, &[], &[1]);
    start(&mut fleet, &[1]);
    fleet.stop(1);
    fleet.declare_restored(1);
    start(&mut fleet, &[2, 1]);
    assert!(fleet.logs[&1].halted().is_some() && fleet.logs[&2].halted().is_none());
    fleet.stop(1);
    fleet.journals.insert(1, fleet.journals[&2].clone());
    start(&mut fleet, &[1]);
    fleet.pass(12);
    assert!(is_whole(&fleet));
}

/// Starts broker 1 on an empty journal, as a founder.
fn founder(incarnation: u64, prepare: impl FnOnce(&mut Log)) -> Log {
    let broker = Broker { incarnation, ..broker(1) };
    let members = Members::alone(BrokerId(1));
    let options = LogOptions { cluster_id: "c".to_owned(), broker, members, settings: Settings::default(), seed: 7 };
    let mut log = Log::new(options, Replay::new(LocalState::default()).restore().unwrap());
    prepare(&mut log);
    log.step(millrace_types::Instant::ZERO, Event::Start, &mut Vec::new());
    log
}

#[test]
fn a_founder_that_has_lost_its_journal_waits_for_the_brokers_that_it_has_met() {
    let restored = 1 << millrace_types::START_BITS;
    let waits = || founder(restored, |log| log.remember_peers([BrokerId(2)])).head.epoch() == 0;
    assert!(waits() && founder(restored, |_| ()).head.epoch() == 1);
    assert!(!with_broken(Some(Mutation::DecideWithoutForgottenBrokers), waits));
    println!("noticed DecideWithoutForgottenBrokers: log/tests/restored.rs");
}

#[test]
fn a_process_that_is_held_decides_nothing_until_it_is_released() {
    let mut log = founder(1, |log| log.hold_registration(true));
    assert_eq!(log.head.epoch(), 0);
    log.hold_registration(false);
    log.step(millrace_types::Instant::ZERO, Event::Timer, &mut Vec::new());
    assert_eq!(log.head.epoch(), 1);
}
