//! Copies, gaps and the log start offset.

use millrace_storage::Walk;

use super::*;

fn offsets(cluster: &Cluster, at: usize) -> Vec<Offset> {
    records(&cluster.view(at), cluster.view(at).log.log_end()).into_keys().collect()
}

#[test]
fn batches_keep_their_offsets_and_bytes_across_gaps_of_any_size() {
    let mut cluster = mirror(3);
    let far = 5 << 31;
    let large = batch(&[&"larger than a segment".repeat(500)]);
    let placed = [(2, sequenced(7, 1, 40, &["a", "b"])), (9, large), (far, sequenced(7, 4, 9, &["c"]))];
    assert_eq!(copy_with(&mut cluster, &placed, |copy| copy.upto += 3), Ok(0));
    restart(&mut cluster);
    for at in 0..3 {
        assert_eq!((offsets(&cluster, at), cluster.view(at).log.high_watermark()), (vec![2, 3, 9, far], far + 4));
        for (offset, batch) in &placed {
            let stored = cluster.view(at).log.read(*offset, Offset::MAX, 1, true).unwrap().bytes;
            assert_eq!((BatchHeader::parse(&stored).unwrap().leader_epoch, &stored[16..]), (1 << 20, &batch[16..]));
        }
    }
}

#[test]
pub(super) fn a_mirror_takes_only_copies_that_continue_its_log() {
    let mut cluster = mirror(1);
    let placed = [(5, batch(&["a", "b"]))];
    assert_eq!(copy_with(&mut cluster, &placed, |copy| copy.at = 5), Err(ErrorCode::OffsetOutOfRange));
    assert_eq!(copy_with(&mut cluster, &placed, |copy| copy.leader_epoch -= 1), Err(ErrorCode::NotLeaderOrFollower));
    copy_with(&mut cluster, &placed, |copy| copy.batches.truncate(70)).unwrap_err();
    copy_with(&mut cluster, &placed, |copy| copy.upto = 6).unwrap_err();
    copy(&mut cluster, &[placed[0].clone(), (6, batch(&["b", "c"]))]).unwrap_err();
    assert_eq!(produce(&mut cluster, batch(&["own"])), Err(ErrorCode::PolicyViolation));
    let delete = PartitionOp::DeleteRecords { before: 0, deadline: Instant::NEVER };
    for op in [delete, crate::tests::transactions::abort(1)] {
        let call = cluster.call(0, op);
        assert_eq!(outcome(&mut cluster, call), Err(ErrorCode::PolicyViolation));
    }
    assert_eq!(copy(&mut cluster, &placed), Ok(0));
    assert_eq!(copy(&mut Cluster::led(1, 1, config(), 1), &placed), Err(ErrorCode::PolicyViolation));
}

#[test]
fn the_log_start_follows_the_sources_up_to_the_high_watermark() {
    let mut cluster = mirror(3);
    let start = 100 << 31;
    let to_start = |copy: &mut SourceBatches| {
        copy.upto = start;
        copy.source_start = start;
    };
    assert_eq!(copy_with(&mut cluster, &[], to_start), Err(ErrorCode::ThrottlingQuotaExceeded));
    cluster.work(0);
    assert_eq!(cluster.view(0).log.log_start(), 0);
    copy_with(&mut cluster, &[], to_start).unwrap();
    cluster.run_until("the start", |cluster| (0..3).all(|at| cluster.view(at).log.log_start() == start));
    copy(&mut cluster, &[(start, batch(&["a", "b"]))]).unwrap();
    copy_with(&mut cluster, &[], |copy| copy.source_start = start + 1).unwrap();
    cluster.run(1_000);
    restart(&mut cluster);
    assert!((0..3).all(|at| offsets(&cluster, at) == [start + 1]));
}

#[test]
fn a_transaction_whose_marker_the_source_has_deleted_holds_nothing_back() {
    for (start, left_open) in [(9, 0), (3, 1)] {
        let mut cluster = mirror(3);
        let next = [(start, batch(&["a"]))];
        copy(&mut cluster, &[(0, transactional(7)), (1, transactional(8))]).unwrap();
        let deleted = |copy: &mut SourceBatches| copy.source_start = start;
        assert_eq!(copy_with(&mut cluster, &next, deleted), Err(ErrorCode::OffsetNotAvailable));
        cluster.run(250);
        assert_eq!((cluster.view(1).log.log_start(), copy_with(&mut cluster, &next, deleted)), (2, Ok(2)));
        cluster.run(250);
        assert_eq!(cluster.view(0).log.known_last_stable_offset(), Some(start + 1));
        assert_eq!((cluster.view(1).log.open_transactions().len(), offsets(&cluster, 1)), (left_open, vec![start]));
    }
}

#[test]
fn consumers_get_no_run_of_the_sources_empty_batches() {
    let mut cluster = mirror(1);
    let emptied = BatchHeader::parse(&sequenced(7, 0, 0, &["gone"])).unwrap().emptied().to_vec().into();
    copy(&mut cluster, &[(0, batch(&["a"])), (4, emptied), (9, batch(&["b"]))]).unwrap();
    let log = &cluster.view(0).log;
    let slice = log.without_empty_runs(log.read_records(0, 10, 1 << 20, true).unwrap(), 10);
    assert!(Walk::new(&slice.bytes).map(|one| one.header.base_offset).eq([0, 9]));
}

#[test]
fn a_copy_goes_on_after_the_disk_was_full() {
    let mut cluster = mirror(1);
    copy(&mut cluster, &[(0, batch(&["a"]))]).unwrap();
    let placed = [(1, batch(&["fits"])), (2, batch(&[&"large".repeat(20_000)]))];
    let disk = cluster.nodes[0].storage.disk.clone();
    disk.set_capacity(Some(1));
    copy(&mut cluster, &placed).unwrap_err();
    disk.set_capacity(None);
    assert_eq!((copy(&mut cluster, &placed[1..]), offsets(&cluster, 0)), (Ok(2), vec![0, 1, 2]));
}

#[test]
fn a_copy_waits_for_room_for_its_new_producers() {
    let mut cluster = mirror(1);
    cluster.nodes[0].storage.pools.get(millrace_pools::Kind::Producers).sized(1_000);
    let [first, second] = [0, 1].map(|at| [(at, sequenced(at, 0, 0, &["a"]))]);
    assert_eq!((copy(&mut cluster, &first), copy(&mut cluster, &second)), (Ok(0), Err(ErrorCode::NotEnoughReplicas)));
    cluster.run(3 * crate::memory::IDLE_MS);
    assert_eq!(copy(&mut cluster, &second), Ok(1));
}
