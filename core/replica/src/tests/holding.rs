//! Holds and cuts for restore points (rule B19).

use std::time::Duration;

use millrace_storage::LogConfig;
use millrace_tier::point::PointAnswer;
use millrace_types::{ErrorCode, Instant, Offset};

use super::transactions::{abort, answer};
use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::testing::{Cluster, batch};

struct Leader {
    cluster: Cluster,
    at: usize,
}

impl Leader {
    fn of(brokers: usize) -> Self {
        let cluster = Cluster::led(1, brokers, LogConfig::default(), 1);
        Self { at: cluster.leader().unwrap(), cluster }
    }

    fn hold(&mut self, stamp: u64) {
        let call = self.cluster.call(self.at, PartitionOp::Hold { stamp, limit: Duration::from_secs(9) });
        let held = self.cluster.answers.remove(&call);
        assert!(matches!(held, Some(PartitionAnswer::Point(held)) if *held == PointAnswer::Held));
    }

    /// Returns the measured end, or `None` if the cut is overtaken.
    fn cut(&mut self, stamp: u64) -> Option<Offset> {
        let cut = answer(&mut self.cluster, self.at, PartitionOp::Cut(stamp));
        let PartitionAnswer::Point(cut) = cut else { panic!("{cut:?}") };
        if let PointAnswer::Measured(extent) = *cut { Some(extent.end) } else { None }
    }

    fn send(&mut self, value: &str) -> u64 {
        self.cluster.produce(self.at, batch(&[value]), Acks::All, Instant::NEVER)
    }

    fn values(&self) -> String {
        self.cluster.values(self.at).concat()
    }

    fn hand_over(&mut self, to: usize) {
        self.cluster.step(self.at, ReplicaEvent::Transfer { to: self.cluster.nodes[to].storage.me().key });
        self.cluster.run_until("the handover", |cluster| cluster.leader() == Some(to));
        self.cluster.run(200);
        self.at = to;
    }
}

#[test]
fn records_wait_in_order_for_the_cut_and_repeated_calls_change_nothing() {
    let mut leader = Leader::of(3);
    leader.send("a");
    leader.hold(1);
    leader.send("b");
    leader.send("c");
    assert_eq!(leader.cut(2), None);
    assert_eq!(leader.values(), "a");
    let cut = leader.cluster.call(leader.at, PartitionOp::Cut(1));
    assert_eq!(leader.values(), "abc");
    assert!(!leader.cluster.answers.contains_key(&cut), "the end is not committed yet");
    leader.hold(1);
    leader.send("d");
    assert_eq!(leader.values(), "abcd");
    assert_eq!(leader.cut(1), Some(1));
}

#[test]
fn only_the_records_of_clients_overtake_an_expired_hold() {
    let mut leader = Leader::of(1);
    leader.hold(1);
    leader.cluster.call(leader.at, abort(1));
    leader.cluster.run(2_100);
    assert_eq!(leader.cut(1), Some(1));
    leader.hold(2);
    let call = leader.send("a");
    leader.cluster.run(2_100);
    assert_eq!(leader.cluster.acknowledged(call), 1);
    leader.hold(2);
    assert_eq!(leader.cut(2), None);
}

#[test]
fn a_series_of_holds_starves_no_record() {
    let mut leader = Leader::of(1);
    leader.hold(1);
    leader.send("a");
    leader.cluster.run(1_500);
    leader.hold(2);
    assert_eq!(leader.cut(1), None);
    assert_eq!(leader.values(), "");
    // The next record arrives after the time limit, but before the timer.
    leader.cluster.now.instant = leader.cluster.now.instant.after(Duration::from_millis(600));
    leader.send("b");
    assert_eq!(leader.values(), "ab");
}

#[test]
fn a_short_timeout_or_a_full_queue_ends_the_hold_and_fails_no_produce() {
    let mut leader = Leader::of(1);
    leader.hold(1);
    let deadline = leader.cluster.now.instant.after(Duration::from_millis(200));
    let call = leader.cluster.produce(leader.at, batch(&["a"]), Acks::All, deadline);
    leader.cluster.run(200);
    assert_eq!(leader.cluster.acknowledged(call), 0);
    leader.hold(2);
    let calls = [(); 1_002].map(|()| leader.send("b"));
    leader.cluster.run(200);
    assert!(calls.iter().map(|call| leader.cluster.acknowledged(*call)).eq(1..=1_002));
    assert_eq!(leader.cut(2), None);
}

#[test]
fn a_hold_ends_with_the_leadership() {
    let mut leader = Leader::of(3);
    let first = leader.at;
    leader.cluster.write("a");
    leader.hold(1);
    let call = leader.send("b");
    leader.hand_over((first + 1) % 3);
    assert!(matches!(leader.cluster.answers[&call], PartitionAnswer::Failed(ErrorCode::NotLeaderOrFollower)));
    leader.hand_over(first);
    assert_eq!(leader.cut(1), None);
    leader.send("c");
    assert_eq!(leader.values(), "ac");
}

#[test]
fn a_confirmation_needs_a_majority_but_no_committed_end() {
    let Leader { mut cluster, at } = Leader::of(3);
    cluster.produce(at, batch(&["committed"]), Acks::All, Instant::NEVER);
    cluster.run(200);
    for follower in (0..3).filter(|other| *other != at) {
        cluster.nodes[follower].hold = true;
    }
    let produce = cluster.produce(at, batch(&["a"]), Acks::All, Instant::NEVER);
    cluster.run(20);
    let confirmation = cluster.call(at, PartitionOp::Confirm);
    cluster.run(200);
    assert!(matches!(cluster.answers.get(&confirmation), Some(PartitionAnswer::Point(_))));
    assert!(!cluster.answers.contains_key(&produce), "the followers have not flushed the record");

    cluster.isolate(at, false);
    let confirmation = cluster.call(at, PartitionOp::Confirm);
    cluster.run(200);
    assert!(!matches!(cluster.answers.get(&confirmation), Some(PartitionAnswer::Point(_))));
}
