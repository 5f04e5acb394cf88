//! Share groups with lost answers, lost records, and workers that die.

use super::*;

#[test]
fn an_acknowledgement_that_has_taken_effect_is_confirmed_although_the_leader_has_changed() {
    let mut scene = Scene::new(&[EARLIEST]);
    scene.produce(0, &["0", "1"]);
    scene.fetch("a", 1);
    scene.loses_answers = true;
    scene.send_acknowledgement("a", 0, 1, &[1, 2]);
    scene.loses_answers = false;
    assert_eq!(acquired(&scene.fetch("b", 1)), [(1, 1, 2)]);
    scene.world.follow(TopicPartition::new(scene.topic, 0), 7, None);
    scene.pass(100);
    assert_eq!(scene.acknowledged("a"), Some(ErrorCode::None));
}

#[test]
fn records_of_a_lost_answer_come_with_the_next_fetch() {
    let mut scene = Scene::new(&[EARLIEST]);
    scene.fetch("a", 1);
    scene.produce(0, &["0"]);
    scene.loses_answers = true;
    assert_eq!(acquired(&scene.fetch("a", 1)), []);
    scene.loses_answers = false;
    assert_eq!(acquired(&scene.fetch("a", 1)), [(0, 0, 1)]);
}

#[test]
fn the_end_of_an_old_connection_releases_only_its_own_records() {
    let mut scene = Scene::new(&[EARLIEST]);
    ["0", "1"].into_iter().for_each(|value| scene.produce(0, &[value]));
    assert_eq!(acquired(&scene.fetch("a", 1)), [(0, 0, 1)]);
    let (old, _) = scene.sessions.insert("a", (scene.world.connect(), 0)).unwrap();
    assert_eq!(acquired(&scene.fetch("a", 1)), [(1, 1, 1)]);
    scene.world.disconnect(old);
    scene.coordinate();
    assert_eq!(acquired(&scene.fetch("b", 100)), [(0, 0, 2)]);
}

#[test]
fn new_records_at_the_offsets_of_lost_ones_are_delivered() {
    for (is_lost, first) in [(false, 2), (true, 0)] {
        let mut scene = Scene::new(&[EARLIEST]);
        scene.produce(0, &["0", "1"]);
        assert_eq!(acquired(&scene.fetch("a", 100)), [(0, 1, 1)]);
        assert_eq!(scene.acknowledge("a", 0, 1, &[1]), ErrorCode::None);
        let before = if is_lost { Scene::new(&[EARLIEST]).world } else { scene.world };
        scene.world = before.crash(millrace_storage::CrashKind::Process);
        scene.sessions.values_mut().for_each(|session| *session = (scene.world.connect(), 0));
        scene.produce(0, &["a", "b", "c"]);
        assert_eq!(acquired(&scene.fetch("a", 100)), [(first, first + 2, 1)]);
    }
}

#[test]
fn a_fetch_does_not_hold_up_the_acknowledgement_that_it_waits_for() {
    let mut scene = Scene::new(&[EARLIEST, ("share.delivery.count.limit", "2")]);
    scene.produce(0, &["0", "1"]);
    scene.fetch("a", 100);
    scene.acknowledge("a", 0, 1, &[2]);
    assert_eq!(acquired(&scene.fetch("a", 100)), [(0, 0, 2)]);
    scene.send("a", |_| {});
    assert_eq!(scene.received("a"), None, "the client would ask again at once");
    scene.pass(100);
    assert_eq!(acquired(&scene.received("a").unwrap()), []);
    scene.acknowledge("a", 0, 0, &[1]);
    assert_eq!(acquired(&scene.fetch("a", 100)), [(1, 1, 2)]);
}

#[test]
fn an_adopted_topic_is_shared_under_its_public_id() {
    use millrace_metadata::adoption::{AdoptionCommand, Promotion};
    let mut scene = Scene::new(&[EARLIEST]);
    let promote = AdoptionCommand::Promote(vec![scene.topic], Promotion::Forced);
    scene.topic = scene.world.adopt(scene.topic);
    scene.world.change(millrace_metadata::Command::Adoption(promote));
    scene.send("a", |_| {});
    scene.produce(0, &["x"]);
    let response = scene.received("a").expect("the record ends the wait");
    assert_eq!((response.responses[0].topic_id, acquired(&response)), (scene.topic.0, vec![(0, 0, 1)]));
    assert_eq!(scene.acknowledge("a", 0, 0, &[1]), ErrorCode::None);
}
