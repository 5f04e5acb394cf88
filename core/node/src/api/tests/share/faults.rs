//! Share groups with lost answers, lost records, and workers that die.

use super::*;

#[test]
fn an_acknowledgement_that_has_taken_effect_is_confirmed_although_the_leader_has_changed() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.produce(0, &["0", "1"]);
    fixture.fetch("a", 1);
    fixture.loses_answers = true;
    fixture.send_acknowledgement("a", 0, 1, &[1, 2]);
    fixture.loses_answers = false;
    assert_eq!(acquired(&fixture.fetch("b", 1)), [(1, 1, 2)]);
    fixture.world.follow(TopicPartition::new(fixture.topic, 0), 7, None);
    fixture.pass(100);
    assert_eq!(fixture.acknowledged("a"), Some(ErrorCode::None));
}

#[test]
fn records_of_a_lost_answer_come_with_the_next_fetch() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.fetch("a", 1);
    fixture.produce(0, &["0"]);
    fixture.loses_answers = true;
    assert_eq!(acquired(&fixture.fetch("a", 1)), []);
    fixture.loses_answers = false;
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
}

#[test]
fn the_end_of_an_old_connection_releases_only_its_own_records() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    for value in ["0", "1"] {
        fixture.produce(0, &[value]);
    }
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(0, 0, 1)]);
    let (old, _) = fixture.sessions.insert("a", (fixture.world.connect(), 0)).unwrap();
    assert_eq!(acquired(&fixture.fetch("a", 1)), [(1, 1, 1)]);
    fixture.world.disconnect(old);
    fixture.coordinate();
    assert_eq!(acquired(&fixture.fetch("b", 100)), [(0, 0, 2)]);
}

#[test]
fn new_records_at_the_offsets_of_lost_ones_are_delivered() {
    for (is_lost, first) in [(false, 2), (true, 0)] {
        let mut fixture = Fixture::new(&[EARLIEST]);
        fixture.produce(0, &["0", "1"]);
        assert_eq!(acquired(&fixture.fetch("a", 100)), [(0, 1, 1)]);
        assert_eq!(fixture.acknowledge("a", 0, 1, &[1]), ErrorCode::None);
        let before = if is_lost { Fixture::new(&[EARLIEST]).world } else { fixture.world };
        fixture.world = before.crash(millrace_storage::CrashKind::Process);
        for session in fixture.sessions.values_mut() {
            *session = (fixture.world.connect(), 0);
        }
        fixture.produce(0, &["a", "b", "c"]);
        assert_eq!(acquired(&fixture.fetch("a", 100)), [(first, first + 2, 1)]);
    }
}

#[test]
fn a_fetch_does_not_hold_up_the_acknowledgement_that_it_waits_for() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.delivery.count.limit", "2")]);
    fixture.produce(0, &["0", "1"]);
    fixture.fetch("a", 100);
    fixture.acknowledge("a", 0, 1, &[2]);
    assert_eq!(acquired(&fixture.fetch("a", 100)), [(0, 0, 2)]);
    fixture.send("a", |_| {});
    assert_eq!(fixture.received("a"), None, "the client would ask again at once");
    fixture.pass(100);
    assert_eq!(acquired(&fixture.received("a").unwrap()), []);
    fixture.acknowledge("a", 0, 0, &[1]);
    assert_eq!(acquired(&fixture.fetch("a", 100)), [(1, 1, 2)]);
}

#[test]
fn an_adopted_topic_is_shared_under_its_public_id() {
    use millrace_metadata::adoption::{AdoptionCommand, Promotion};
    let mut fixture = Fixture::new(&[EARLIEST]);
    let promote = AdoptionCommand::Promote(vec![fixture.topic], Promotion::Forced);
    fixture.topic = fixture.world.adopt(fixture.topic);
    fixture.world.change(millrace_metadata::Command::Adoption(promote));
    fixture.send("a", |_| {});
    fixture.produce(0, &["x"]);
    let response = fixture.received("a").expect("the record ends the wait");
    assert_eq!((response.responses[0].topic_id, acquired(&response)), (fixture.topic.0, vec![(0, 0, 1)]));
    assert_eq!(fixture.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
}
