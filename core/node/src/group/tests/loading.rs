//! Tests of how the coordinator loads its log, at startup and after a failed append.

use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_replica::{Acks, Leadership};
use millrace_storage::Operation;

use super::*;

#[test]
fn requests_wait_at_a_start_until_the_whole_log_is_committed() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    host.world.hold = true;
    host.ask(commit(&[(0, 6)], ""));
    // A new coordinator starts while the commit of offset 6 is in the log but not yet flushed. The coordinator must not
    // answer until that record is committed, and must then return offset 6.
    let Host { world, partition, .. } = host;
    let mut host = Host::over(world, partition);
    assert!(host.core.stats().loading);
    let early = host.ask(fetch());
    assert!(host.responses.is_empty());
    while host.work() {}
    assert!(matches!(host.responses.remove(&early), Some(GroupResponse::Fetch(_))));
    assert_eq!(host.offset(0), 6);
}

#[test]
fn a_coordinator_with_a_corrupt_log_returns_no_older_offset() {
    let mut host = Host::new();
    for offset in [5, 10, 15] {
        assert!(is_committed(&host.answer(commit(&[(0, offset)], ""))));
    }
    let size = host.world.replica(host.partition).view().log.size_bytes() / 3;
    let file = millrace_storage::partition_dir(host.partition).join(format!("{:020}.log", 0));
    let world = host.world.crash_after(CrashKind::Power, |disk| {
        disk.flip_bit(&file, size + 9, 0).expect("the file is there");
    });
    let mut host = Host::over(world, host.partition);
    while host.work() {}
    let early = host.ask(fetch());
    assert!(host.responses.is_empty());
    host.advance(1_000);
    let refused = GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable);
    assert_eq!(host.responses.remove(&early), Some(refused.clone()));
    assert_eq!(host.answer(fetch()), refused, "later requests do not wait again");
    assert!(host.core.stats().loading);
}

#[test]
fn a_load_waits_at_a_corrupt_batch_and_goes_on_after_its_repair() {
    let story = || {
        let mut host = Host::new();
        for offset in [5, 777] {
            assert!(is_committed(&host.answer(commit(&[(0, offset)], ""))));
        }
        let view = host.world.replica(host.partition).view();
        let bytes = view.log.read(0, 2, 1_000, true).expect("intact").bytes;
        let position = bytes.windows(8).rposition(|field| field == 777_i64.to_be_bytes()).expect("the offset") + 6;
        let file = millrace_storage::partition_dir(host.partition).join(format!("{:020}.log", 0));
        let flip =
            |host: &Host| host.world.storage.disk.flip_bit(&file, position as u64, 2).expect("the file is there");
        flip(&host);
        let mut host = Host::over(host.world, host.partition);
        let early = host.ask(fetch());
        assert!(host.responses.is_empty() && view.refuses_load());
        assert_eq!(view.log.take_suspect(), Some(1));
        flip(&host);
        host.advance(1_000);
        assert!(host.responses.contains_key(&early) && !view.refuses_load());
        assert_eq!(host.offset(0), 777);
    };
    story();
    assert_noticed(
        "a_load_waits_at_a_corrupt_batch_and_goes_on_after_its_repair",
        &[(Mutation::LoadUnverified, story)],
    );
}

#[test]
fn a_sole_replica_serves_its_committed_state_after_a_failed_write() {
    for operation in [Operation::Write, Operation::Flush] {
        let mut host = Host::new();
        host.core.may_probe = true;
        assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
        host.world.storage.disk.inject(millrace_storage::Fault::new(operation, 1).on(".log"));
        for offset in [6, 7] {
            assert_eq!(host.answer(commit(&[(0, offset)], "")), GroupResponse::Failed(ErrorCode::NotCoordinator));
            host.advance(100);
            assert_eq!(host.offset(0), 5, "{operation:?}");
        }
    }
}

#[test]
fn a_log_that_fails_before_its_epoch_is_committed_is_not_reported_as_loading() {
    for is_elected in [true, false] {
        let Host { world, partition, .. } = Host::new();
        let view = world.shared.directory.partition(&partition).expect("the replica is there");
        view.limit_reads(0);
        view.set_reports_latest(false);
        if !is_elected {
            view.set_leadership(Leadership { epoch: 1, leader: None, is_own: false });
        }
        let mut host = Host::over(world, partition);
        let waiting = host.ask(fetch());
        host.advance(1_000);
        assert_eq!(host.responses[&waiting], GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
    }
}

#[test]
fn after_a_failed_append_requests_fail_and_the_log_is_loaded_again() {
    for (fault, code, offset) in [
        (Fault::Refused(ErrorCode::KafkaStorageError), ErrorCode::NotCoordinator, 5),
        (Fault::Refused(ErrorCode::NotEnoughReplicas), ErrorCode::CoordinatorNotAvailable, 5),
        (Fault::Refused(ErrorCode::RecordListTooLarge), ErrorCode::UnknownServerError, 5),
        (Fault::TimedOut, ErrorCode::CoordinatorNotAvailable, 6),
    ] {
        let mut host = Host::new();
        assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
        let joining = host.ask(join());
        host.fault = Some(fault);
        let response = host.answer(commit(&[(0, 6)], ""));
        assert_eq!(response, GroupResponse::Failed(code), "{fault:?}");
        assert_eq!(host.responses.remove(&joining), Some(GroupResponse::Failed(code)), "a waiting join, {fault:?}");
        assert_eq!(host.offset(0), offset, "{fault:?}");
        assert!(is_committed(&host.answer(commit(&[(0, 7)], ""))));
        assert_eq!(host.offset(0), 7);
    }
}

#[test]
fn unknown_records_are_skipped() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    let foreign = BatchBuilder::new(0, Codec::Gzip)
        .push(Some(b"\x00\x07of a later version"), Some(b"?"))
        .push(Some(b"no key of ours"), None)
        .push(Some(b"\x00\x02\x00\x01g"), Some(b"\x00\x03\x7f"));
    let batches = foreign.build().expect("it is built");
    let batches = ValidBatches::check(batches, &BatchLimits::default(), 0).expect("it is valid");
    let op = PartitionOp::Produce { batches, token: None, at: None, acks: Acks::All, deadline: Instant::NEVER };
    host.world.call(host.partition, 1_000_000, op);
    host.world.answers.clear();
    assert!(is_committed(&host.answer(commit(&[(1, 6)], ""))));
    assert_eq!(host.crash(CrashKind::Power).offsets(), BTreeMap::from([(0, 5), (1, 6)]));
}

#[test]
fn repeated_failures_of_appends_slow_the_loads_down() {
    let mut host = Host::new();
    for offset in [1, 2] {
        host.fault = Some(Fault::Refused(ErrorCode::KafkaStorageError));
        assert!(!is_committed(&host.answer(commit(&[(0, offset)], ""))));
    }
    let waiting = host.ask(commit(&[(0, 3)], ""));
    host.advance(99);
    assert_eq!(host.appends, 2, "the second load has not begun");
    host.advance(1);
    assert!(is_committed(&host.responses[&waiting]));
}
