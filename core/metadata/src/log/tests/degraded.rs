//! Tests of the log while a broker has a hung disk, or restarts.

use millrace_types::BrokerId;

use super::create;
use super::fleet::{Fleet, broker, file};
use crate::config::DEFAULT_REPLICATION_FACTOR;
use crate::log::Message;
use crate::{Broker, CommandResult};

#[test]
fn an_acceptor_with_a_hung_disk_holds_up_no_command_of_another_broker() {
    let mut fleet = Fleet::grown(3);
    fleet.ask(2, create("first"));
    fleet.stalled.push(3);
    fleet.sent.clear();
    fleet.submit(3, create("winner"));
    let ticket = fleet.submit(1, create("loser"));
    fleet.pass(2);
    assert!(fleet.sent.iter().any(|sent| matches!(sent, Message::Forwarded { outcome: None, .. })));
    assert!(matches!(fleet.answer(ticket), Some(CommandResult::CreatedTopics(topics)) if topics[0].1.is_ok()));
    fleet.ask(2, create("later"));
    assert!(fleet.logs[&2].applied_everywhere() < fleet.image(2).epoch());
    fleet.logs.get_mut(&2).unwrap().set_degraded(vec![BrokerId(3)]);
    assert_eq!(fleet.logs[&2].applied_everywhere(), fleet.image(2).epoch());
}

#[test]
fn restarts_decide_neither_the_replication_factor_nor_the_acceptors() {
    let racked = |id: i32| Broker { rack: Some(format!("r{}", (id - 1) / 2)), ..broker(id) };
    let mut fleet = Fleet::default();
    for id in [1, 1, 2, 3, 4, 5] {
        fleet.start(racked(id), file(5));
    }
    fleet.pass(3);
    fleet.stop(5);
    fleet.pass(10);
    fleet.start(racked(5), file(5));
    fleet.pass(10);
    assert_eq!(fleet.image(1).replication_factor(DEFAULT_REPLICATION_FACTOR), 3);
    assert_eq!(fleet.acceptors(1), [1, 3, 5]);
}
