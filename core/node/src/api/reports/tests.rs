//! Tests of the reports: their encoding, and the responses that carry them.

use kafka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};
use millrace_metadata::membership::{MembershipChange, Operation, OperationKind};
use millrace_metadata::{Change, Entry};
use millrace_types::TopicPartition;

use super::*;
use crate::testing::admin::Admin;

fn progress() -> Progress {
    Progress {
        executor: BrokerId(2),
        partitions_left: 7,
        bytes_left: 1 << 40,
        time_left: Some(Duration::from_millis(1_500)),
        waits_for: Some("Broker 4 is unreachable.".to_owned()),
    }
}

/// Returns copies of the report field in `tags`, cut off at every length from one byte to all but one byte.
fn truncations(tags: &Tags) -> impl Iterator<Item = Tags> {
    (1..tags[&TAG].len()).map(|length| tagged(tags[&TAG][..length].to_vec()))
}

#[test]
fn truncated_reports_and_false_counts_are_refused() {
    let replica = ReplicaReport { in_sync: vec![BrokerId(1), BrokerId(3)], ..ReplicaReport::default() }.write();
    assert!(truncations(&replica).all(|tags| ReplicaReport::read(&tags).is_none()));
    let operation = OperationReport { number: 1, ended: None, moved: 2, progress: Some(progress()) };
    let operations = OperationReport::write_all(&[operation]);
    assert!(truncations(&operations).all(|tags| OperationReport::read_all(&tags).is_none()));
    assert_eq!(read_unreachable(&tagged(vec![0xff; 12])), None);
}

#[test]
fn log_dirs_report_replicas_and_unreachable_brokers_only_on_request() {
    let mut admin = Admin::new(&[]);
    admin.world.neighbour(2, None);
    admin.world.neighbour(3, None);
    admin.world.set_reachable(3, false);
    let id = admin.world.placed("t", &[&[1, 2, 3], &[1, 2, 3]]);
    let led = TopicPartition::new(id, 0);
    let followed = TopicPartition::new(id, 1);
    admin.world.lead(led, 4, &[1, 2]);
    admin.world.view(led).set_held_by_all(Some(-9));
    admin.world.lead(followed, 4, &[1, 2]);
    admin.world.follow(followed, 5, Some(2));
    admin.world.view(followed).set_disk(false, true);
    admin.world.view(followed).limit_reads(0);
    admin.world.view(followed).set_violation(millrace_replica::Invariant::FlushedBelowEnd.require(2, 1).unwrap_err());

    let request = DescribeLogDirsRequest::default().with_topics(None);
    let plain = admin.request(4, &request);
    assert!(plain.unknown_tagged_fields.is_empty());
    assert!(plain.results[0].topics[0].partitions.iter().all(|one| one.unknown_tagged_fields.is_empty()));

    let response = admin.request(4, &request.with_unknown_tagged_fields(asking()));
    assert_eq!(read_unreachable(&response.unknown_tagged_fields), Some(vec![BrokerId(3)]));
    let whole = |at: usize| ReplicaReport::read(&response.results[0].topics[0].partitions[at].unknown_tagged_fields);
    assert_eq!(whole(0).unwrap().voters.unwrap().keys, [(BrokerId(1), crate::testing::DIRECTORY)]);
    let report = |at: usize| whole(at).map(|report| ReplicaReport { voters: None, ..report });
    let leader = Some(BrokerId(1));
    let in_sync = vec![BrokerId(1), BrokerId(2)];
    assert_eq!(report(0), Some(ReplicaReport { epoch: 4, leader, max_lag: 9, in_sync, ..ReplicaReport::default() }));
    let leader = Some(BrokerId(2));
    let faults = BTreeSet::from([DiskFault::Full, DiskFault::Failed]);
    let violation = Some("flushed <= log end (2 > 1)".to_owned());
    assert_eq!(report(1), Some(ReplicaReport { epoch: 5, leader, faults, violation, ..ReplicaReport::default() }));
}

#[test]
fn the_voters_read_back_from_a_tag_of_their_own() {
    let keys = vec![(BrokerId(2), DirectoryId::from_u128(5))];
    let voters = Some(ReportedVoters { generation: 1, epoch: 7, version: 3, keys });
    let report = ReplicaReport { voters, ..ReplicaReport::default() };
    assert_eq!(report.write()[&TAG], ReplicaReport::default().write()[&TAG]);
    assert_eq!(ReplicaReport::read(&report.write()), Some(report));
}

#[test]
fn the_cluster_reports_operations_only_on_request() {
    let mut admin = Admin::new(&[]);
    let kind = OperationKind::Rebalance { replicas: None };
    let begin = |number| MembershipChange::BeginOperation(Operation { number, kind, bytes_per_second: None, moved: 3 });
    let ends = [MembershipChange::EndOperation(3, Ended::Done), MembershipChange::EndOperation(4, Ended::Cancelled)];
    admin.apply(&Entry::new((1..=4).map(begin).chain(ends).map(Change::Membership).collect()));
    admin.world.shared.directory.observed().set_progress(2, progress());

    assert!(admin.request(2, &DescribeClusterRequest::default()).unknown_tagged_fields.is_empty());
    let response = admin.request(2, &DescribeClusterRequest::default().with_unknown_tagged_fields(asking()));
    let report = |number, ended, progress| OperationReport { number, ended, moved: 3, progress };
    let expected = vec![
        report(1, None, None),
        report(2, None, Some(progress())),
        report(3, Some(Ended::Done), None),
        report(4, Some(Ended::Cancelled), None),
    ];
    assert_eq!(OperationReport::read_all(&response.unknown_tagged_fields), Some(expected));
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    let leader = Some(BrokerId(3));
    let faults = [DiskFault::Full].into();
    let in_sync = vec![BrokerId(5)];
    let replica =
        ReplicaReport { log_end: 1, epoch: 2, leader, max_lag: 4, faults, in_sync, ..ReplicaReport::default() }.write();
    let report = |ended, progress| OperationReport { number: 1, ended, moved: 2, progress };
    let operations = OperationReport::write_all(&[report(None, Some(progress())), report(Some(Ended::Done), None)]);
    let samples = [replica, operations].map(|tags| tags[&TAG].clone());
    let recode = |bytes: &[u8]| {
        let tags = tagged(bytes.to_vec());
        let operations = OperationReport::read_all(&tags).map(|all| OperationReport::write_all(&all));
        operations.or_else(|| Some(ReplicaReport::read(&tags)?.write()))?.remove(&TAG)
    };
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0xe0d7_3802_ede4_c036);
}
