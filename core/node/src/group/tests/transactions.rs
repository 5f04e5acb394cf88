//! Tests of offsets in transactions, with the batches and markers in a real log.

use millrace_coordinator::CommitInTransaction;
use millrace_types::TransactionOutcome::{Abort, Commit};
use millrace_types::{Marker, Producer, TransactionFlow, TransactionOutcome, VerificationToken};

use super::*;

const PRODUCER: Producer = Producer { id: 7, epoch: 1 };

fn verified(host: &Host) -> VerificationToken {
    host.world.view(host.partition).verification_token(TransactionFlow::V1)
}

fn staging(producer: Producer, verified: VerificationToken, offsets: &[(i32, i64)]) -> GroupRequest {
    let GroupRequest::Commit(commit) = commit(offsets, "") else { panic!("a commit") };
    GroupRequest::CommitInTransaction(CommitInTransaction {
        commit,
        producer,
        verified,
        connection: None,
        knows_group_errors: false,
    })
}

fn stage(host: &mut Host, offsets: &[(i32, i64)]) {
    let request = staging(PRODUCER, verified(host), offsets);
    assert!(is_committed(&host.answer(request)));
}

fn marker(outcome: TransactionOutcome, decided_at: i64) -> GroupRequest {
    let flow = TransactionFlow::V1;
    let decided_at = Some(decided_at);
    GroupRequest::WriteMarker(Marker { producer: PRODUCER, outcome, flow, coordinator_epoch: 1, decided_at }, None)
}

#[test]
fn a_load_applies_the_markers_and_keeps_an_open_transaction() {
    let mut host = Host::new();
    stage(&mut host, &[(0, 1), (1, 1)]);
    assert!(matches!(host.answer(marker(Commit, 1)), GroupResponse::MarkerWritten(Some(_))));
    stage(&mut host, &[(0, 2)]);
    assert!(matches!(host.answer(marker(Abort, 2)), GroupResponse::MarkerWritten(Some(_))));
    stage(&mut host, &[(1, 3)]);
    stage(&mut host, &[(1, 4)]);

    let mut host = host.crash(CrashKind::Process);
    assert_eq!(host.offsets(), [(0, 1), (1, -1)].into(), "partition 1 is unstable");
    assert!(matches!(host.answer(marker(Abort, 2)), GroupResponse::MarkerWritten(Some(_))), "a late repetition");
    assert!(matches!(host.answer(marker(Commit, 3)), GroupResponse::MarkerWritten(Some(_))));
    assert_eq!(host.offsets(), [(0, 1), (1, 4)].into());
}

#[test]
fn writes_reach_the_log_in_the_order_of_their_requests() {
    let mut host = Host::new();
    host.world.hold = true;
    let staged = staging(PRODUCER, verified(&host), &[(0, 2), (1, 2)]);
    for request in [commit(&[(2, 1)], ""), commit(&[(0, 1)], ""), staged, commit(&[(1, 3)], ""), marker(Commit, 1)] {
        host.ask(request);
    }
    while host.work() {}
    host.world.hold = false;
    assert_eq!(host.responses.len(), 5);
    let expected = BTreeMap::from([(0, 2), (1, 3), (2, 1)]);
    assert_eq!(host.offsets(), expected);
    assert_eq!(host.crash(CrashKind::Process).offsets(), expected);
}

#[test]
fn offsets_behind_their_marker_and_those_of_a_fenced_producer_are_refused() {
    let mut host = Host::new();
    let before_marker = verified(&host);
    host.answer(marker(Abort, 1));
    let late = staging(PRODUCER, before_marker, &[(0, 1)]);
    assert_eq!(host.answer(late), GroupResponse::Failed(ErrorCode::ConcurrentTransactions));
    let fenced = staging(Producer { epoch: 0, ..PRODUCER }, verified(&host), &[(0, 1)]);
    assert_eq!(host.answer(fenced), GroupResponse::Failed(ErrorCode::InvalidProducerEpoch));
    host.answer(marker(Commit, 2));
    assert_eq!(host.offsets(), BTreeMap::new());
}

#[test]
fn the_writes_of_many_transactions_reach_the_log_without_waiting_for_a_flush() {
    let mut host = Host::new();
    host.world.hold = true;
    let token = verified(&host);
    for id in 0..5 {
        // The partition refuses the third write at once, while the first two are not committed yet.
        let token = VerificationToken { leader_epoch: token.leader_epoch + i32::from(id == 2), ..token };
        host.ask(staging(Producer { id: id.into(), epoch: 1 }, token, &[(id, 1)]));
    }
    assert_eq!((host.world.view(host.partition).log.log_end(), host.responses.len()), (4, 0));
    while host.work() {}
    assert_eq!(host.responses.values().map(is_committed).collect::<Vec<_>>(), [true, true, false, true, true]);
}

#[test]
fn after_a_failed_write_the_load_waits_for_the_other_writes() {
    let mut host = Host::new();
    host.world.hold = true;
    let token = verified(&host);
    host.ask(staging(PRODUCER, token, &[(0, 1)]));
    host.fault = Some(Fault::Refused(ErrorCode::RequestTimedOut));
    host.ask(staging(Producer { id: 8, epoch: 1 }, token, &[(1, 1)]));
    host.ask(staging(Producer { id: 9, epoch: 1 }, token, &[(2, 1)]));
    assert_eq!((host.appends, host.responses.len()), (2, 0), "no write follows the failed one");
    while host.work() {}
    host.world.hold = false;
    assert_eq!(host.responses.values().map(is_committed).collect::<Vec<_>>(), [true, false, false]);
    host.answer(marker(Commit, 1));
    assert_eq!(host.offsets(), [(0, 1)].into());
}
