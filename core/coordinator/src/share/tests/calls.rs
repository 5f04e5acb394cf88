//! Stories about calls that are repeated or late.

use millrace_types::ErrorCode;

use super::stage::{ACCEPT, RELEASE, Stage, plain, thirty};

#[test]
pub(super) fn acknowledgements_whose_answer_was_lost_succeed_again() {
    let mut stage = Stage::new(|_| {});
    let acks = [(0, 4, ACCEPT), (5, 9, RELEASE)];
    stage.fetch("a", 1, thirty());
    assert_eq!(stage.acknowledge("a", &acks), ErrorCode::None);
    stage.restart();
    assert_eq!(stage.acknowledge("a", &acks), ErrorCode::None);
    assert_eq!(stage.fetch("b", 1, thirty()), [(5, 9, 2)]);
    assert_eq!(stage.acknowledge("a", &acks), ErrorCode::InvalidRecordState);
    stage.origin.is_repeat = true;
    assert_eq!(stage.acknowledge("a", &acks), ErrorCode::None);
    assert_eq!(stage.fetch("a", 1, thirty()), [(10, 19, 1)], "the other member keeps its locks");
}

#[test]
pub(super) fn records_whose_answer_was_lost_come_with_the_next_call() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 1, thirty());
    let origin = stage.origin;
    for _ in 0..10 {
        stage.origin = origin;
        assert_eq!(stage.fetch("a", 1, thirty()), [(10, 19, 1)]);
        stage.restart();
    }
}

#[test]
pub(super) fn a_late_close_leaves_the_locks_of_the_next_connection() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 1, thirty());
    stage.origin.connection = 2;
    assert_eq!(stage.fetch("a", 1, thirty()), [(10, 19, 1)]);
    stage.restart();
    stage.origin.connection = 1;
    stage.call("a", 0, true, plain());
    assert_eq!(stage.fetch("b", 100, thirty()), [(0, 9, 2), (20, 29, 1)]);
    assert_eq!(stage.acknowledge("a", &[(10, 19, ACCEPT)]), ErrorCode::None);
}
