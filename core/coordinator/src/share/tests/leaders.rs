//! Stories about leaders whose logs differ.

use millrace_types::{ErrorCode, LeaderEpoch, Offset};

use super::stage::{ACCEPT, Stage, offer, plain, thirty};
use crate::*;

type Epochs = &'static [(LeaderEpoch, Offset)];

/// Returns a group that has accepted the offsets 0 to 29 of a log with these epochs.
fn after_thirty(epochs: Epochs) -> Stage {
    let mut stage = Stage::new(|config| config.share.session_timeout *= 10);
    stage.epochs = epochs.to_vec();
    stage.fetch("a", 100, thirty());
    assert_eq!(stage.acknowledge("a", &[(0, 29, ACCEPT)]), ErrorCode::None);
    stage.restart();
    stage
}

fn forty() -> PartitionExchange {
    offer(0, 40, &[0..=39])
}

#[test]
pub(super) fn a_group_goes_back_to_where_the_logs_differ() {
    let cases: [(Epochs, Epochs, Offset); 7] = [
        // Nothing is lost, also if the previous leader has committed nothing.
        (&[(1, 0)], &[(1, 0), (2, 30)], 30),
        (&[(1, 0), (2, 30)], &[(1, 0), (3, 35)], 30),
        (&[(1, 0)], &[(1, 0), (1 << 20, 12)], 12),
        (&[(1, 0)], &[(1 << 20, 0)], 0),
        // The survivor has records that were never committed.
        (&[(1, 0), (2, 10), (3, 20)], &[(1, 0), (1 << 20, 25)], 10),
        (&[(1, 0), (3, 20)], &[(1, 0), (2, 15), (1 << 20, 25)], 15),
        // The only replica was restored, and has begun the same epoch again.
        (&[(1, 0), (2, 10)], &[(1, 0), (2, 10)], 10),
    ];
    for (old, new, first) in cases {
        let mut stage = after_thirty(old);
        stage.epochs = new.to_vec();
        stage.origin.process = 2;
        assert_eq!(stage.fetch("a", 100, forty()), [(first, 39, 1)], "{old:?} {new:?}");
    }
}

#[test]
pub(super) fn a_group_notices_a_log_that_has_passed_its_epochs_again() {
    // Each epoch is given by its number, its first offset and its nonce.
    type Log = &'static [(LeaderEpoch, Offset, u32)];
    let cases: [(Log, Log, Offset); 5] = [
        (&[(1, 0, 11)], &[(1, 0, 11), (2, 30, 12), (3, 35, 13)], 30),
        // The only replica was wiped, and has started three times.
        (&[(1, 0, 11)], &[(1, 0, 21), (2, 30, 22), (3, 35, 23)], 0),
        // It was put back to a snapshot of the first epoch.
        (&[(1, 0, 11), (2, 10, 12)], &[(1, 0, 11), (2, 10, 22), (3, 35, 23)], 10),
        // The group has no epoch from before the first one that differs.
        (&[(2, 10, 12)], &[(1, 0, 21), (2, 10, 22), (3, 35, 23)], 0),
        // The log has not reached the group's epochs yet.
        (&[(5, 10, 15)], &[(1, 0, 21), (2, 10, 22), (3, 35, 23)], 0),
    ];
    for (old, new, first) in cases {
        let mut stage = Stage::new(|config| config.share.session_timeout *= 10);
        let lead = |stage: &mut Stage, log: Log| {
            (stage.epochs, stage.nonces) =
                log.iter().map(|&(epoch, start, nonce)| ((epoch, start), (epoch, nonce))).unzip();
            stage.origin.process += 1;
        };
        lead(&mut stage, old);
        stage.fetch("a", 100, thirty());
        assert_eq!(stage.acknowledge("a", &[(0, 29, ACCEPT)]), ErrorCode::None);
        stage.restart();
        lead(&mut stage, new);
        stage.call("a", 0, false, plain());
        stage.pass(30_000);
        assert_eq!(stage.fetch("a", 100, forty()), [(first, 39, 1)], "{old:?} {new:?}");
    }
}

#[test]
pub(super) fn a_deposed_leader_changes_nothing() {
    let mut stage = after_thirty(&[(1, 0)]);
    stage.epochs = vec![(1, 0), (2, 20)];
    assert_eq!(stage.fetch("a", 100, thirty()), [(20, 29, 1)]);
    stage.epochs.pop();
    let result = stage.call("a", 100, false, PartitionExchange { log_start: 35, ..forty() });
    assert_eq!((result.acquired, result.position), (vec![], SharePosition::Fenced));
    assert_eq!(stage.acknowledge("a", &[(20, 29, ACCEPT)]), ErrorCode::NotLeaderOrFollower);
    assert_eq!(stage.acknowledge("a", &[(0, 19, ACCEPT)]), ErrorCode::None, "it may repeat its earlier call");
    assert_eq!(stage.start(), 20);
}

#[test]
fn a_log_that_begins_again_with_a_lower_epoch_is_followed_when_the_old_leader_stays_silent() {
    let mut stage = after_thirty(&[(1, 0), (5, 20)]);
    let old = std::mem::replace(&mut stage.epochs, vec![(1, 0)]);
    assert_eq!(stage.fetch("a", 100, forty()), []);
    stage.pass(30_000);
    let new = std::mem::replace(&mut stage.epochs, old);
    stage.call("a", 0, false, plain());
    stage.epochs = new;
    assert_eq!(stage.fetch("a", 100, forty()), []);
    stage.pass(30_000);
    assert_eq!(stage.fetch("a", 100, forty()), [(0, 39, 1)]);
}

#[test]
fn an_administrators_offset_refers_to_the_log_of_its_time() {
    for (epoch, first) in [(1, 5), (2, 25), (0, 25)] {
        let mut stage = after_thirty(&[(1, 0)]);
        assert!(stage.beat("a", -1).is_ok() && stage.beat("b", -1).is_ok());
        stage.share(ShareRequest::AlterOffsets("g".into(), vec![("t".into(), vec![(0, 25, epoch)])]));
        assert!(stage.beat("a", 0).is_ok());
        stage.epochs.push((2, 5));
        assert_eq!(stage.fetch("a", 100, forty()), [(first, 39, 1)]);
    }
}

#[test]
fn a_leader_without_an_origin_is_served_and_its_successor_is_asked_for_its_epochs() {
    let mut stage = Stage::new(|_| {});
    let mut call = |origin, leader_epoch| {
        let partitions = vec![PartitionExchange { leader_epoch, epochs: Vec::new(), ..thirty() }];
        let member = "a".into();
        let call = ShareCall::Exchange { member, origin, max_records: 1, is_exact: false, closes: false, partitions };
        stage.exchange(&call).remove(0)
    };
    assert_eq!(call(None, 1).acquired, [(0..=9, 1)]);
    assert_eq!(call(None, 1).acquired, [(10..=19, 1)]);
    let origin = ShareOrigin { process: 1, connection: 1, response: 1, is_repeat: false, is_cut: false };
    assert_eq!(call(Some(origin), 2).position, SharePosition::Unverified);
    stage.epochs.push((2, 0));
    assert_eq!(stage.fetch("a", 1, thirty()), [(0, 9, 1)]);
}

#[test]
fn a_backlog_holds_for_the_log_of_the_leader_that_asks() {
    let mut stage = after_thirty(&[(1, 0)]);
    stage.fetch("a", 100, forty());
    assert_eq!(stage.acknowledge("a", &[(32, 39, ACCEPT)]), ErrorCode::None);
    let cases: [(&str, u64, Epochs, [i64; 3]); 5] = [
        ("g", 2, &[(1, 0), (2, 12)], [12, 12, 0]),
        ("g", 2, &[(1, 0), (2, 40)], [30, 40, 2]),
        ("g", 2, &[(1, 0)], [0; 3]),
        ("g", 1, &[(1, 0)], [30, 40, 2]),
        ("unknown", 1, &[(1, 0)], [0; 3]),
    ];
    for (group, process, epochs, [start, next, between]) in cases {
        let partition = plain().partition;
        let leader_epoch = epochs[epochs.len() - 1].0;
        let bytes =
            BacklogQuery { partition, leader_epoch, process, epochs: epochs.to_vec(), nonces: vec![], unread: [0; 3] }
                .encode();
        assert!(ShareCall::decode(&bytes).is_err());
        let request = ShareRequest::Backlog(group.into(), Box::new(BacklogQuery::decode(&bytes).unwrap()));
        let ShareResponse::Backlog(found) = stage.share(request) else { panic!() };
        assert_eq!(Backlog::decode(&found.encode()).unwrap(), Backlog { start, next, between, ..found });
    }
}
