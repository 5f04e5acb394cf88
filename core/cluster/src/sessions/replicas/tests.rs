//! The order and the pace of the news.

use millrace_metadata::{Image, LocalState};
use millrace_replica::{Leadership, PartitionView};

use super::*;
use crate::sessions::tests::{key, log_view, tp};

const NOW: Instant = Instant::ZERO;

/// The replicas of broker 1, which runs two elections at a time.
struct Broker(LocalReplicas);

impl Broker {
    fn new() -> Self {
        let image = Image::new(LocalState { broker: Some(BrokerId(1)), ..LocalState::default() });
        let settings = PeerSettings { elections: 2, ..PeerSettings::default() };
        Self(LocalReplicas::new(Arc::new(Directory::new(image)), &settings))
    }

    /// Hosts five replicas that follow broker 2, with sessions to the brokers 2 and 3.
    fn following() -> Self {
        let mut broker = Self::new();
        (0..5).for_each(|number| drop(broker.add(number, Some(2))));
        (2..=3).for_each(|peer| drop(broker.up(peer)));
        broker
    }

    /// Returns the notifications that `act` causes.
    fn run(&mut self, act: impl FnOnce(&mut LocalReplicas, &mut Vec<SessionsEffect>)) -> String {
        let mut out = Vec::new();
        act(&mut self.0, &mut out);
        let shown = out.into_iter().filter_map(|effect| {
            let SessionsEffect::Notify { partitions, notice } = effect else { return None };
            let numbers: String = partitions.iter().map(|one| one.partition.to_string()).collect();
            Some(match notice {
                SessionNotice::Up(peer) => format!("{numbers}: {} up", peer.key.broker),
                SessionNotice::Down { broker, .. } => format!("{numbers}: {broker} down"),
                SessionNotice::Refetch => format!("{numbers}: refetch"),
                SessionNotice::Permit => format!("{numbers}: permit"),
                SessionNotice::Conditions => format!("{numbers}: conditions"),
            })
        });
        shown.collect::<Vec<_>>().join(", ")
    }

    fn publish(&self, number: usize, leader: Option<i32>) {
        let view = Arc::new(PartitionView::new(tp(number), log_view()));
        view.set_leadership(Leadership { epoch: 1, leader: leader.map(BrokerId), is_own: false });
        self.0.directory.publish(view);
    }

    fn add(&mut self, number: usize, leader: Option<i32>) -> String {
        self.publish(number, leader);
        self.run(|replicas, out| replicas.add(NOW, tp(number), out))
    }

    fn lead(&mut self, number: usize, leader: Option<i32>) -> String {
        self.publish(number, leader);
        self.run(|replicas, out| replicas.leader_changed(NOW, tp(number), out))
    }

    fn up(&mut self, peer: i32) -> String {
        self.run(|replicas, out| replicas.session_up(NOW, ReplicaInstance { key: key(peer), incarnation: 1 }, out))
    }

    fn down(&mut self, peer: i32) -> String {
        self.run(|replicas, out| replicas.session_down(NOW, BrokerId(peer), NOW, out))
    }
}

#[test]
fn replicas_learn_of_a_lost_leader_in_their_turn() {
    let mut broker = Broker::following();
    broker.add(5, Some(3));
    assert_eq!(broker.down(2), "5: 2 down, 01: 2 down");
    assert_eq!(broker.lead(4, Some(3)), "4: 2 down", "it has a new leader, and need not wait");
    assert_eq!(broker.lead(0, None), "", "losing the old leader does not end the election");
    assert_eq!(broker.lead(0, Some(1)), "2: 2 down");
    assert_eq!(broker.run(|replicas, out| replicas.start_campaigns(replicas.deadline(), out)), "3: 2 down");
    assert_eq!((broker.0.waiting(), broker.0.deadline()), (0, Instant::NEVER));
}

#[test]
fn a_waiting_replica_gets_session_down_before_session_up() {
    let mut broker = Broker::following();
    broker.down(2);
    assert_eq!(broker.up(2), "234: 2 down, 01234: 2 up");
    assert_eq!(broker.0.waiting(), 0);
}

#[test]
fn no_news_of_a_lost_leader_waits_when_the_last_session_ends() {
    let mut broker = Broker::following();
    broker.down(2);
    assert_eq!(broker.down(3), "01234: 3 down, 234: 2 down");
}

#[test]
fn new_replicas_learn_of_the_sessions_in_their_turn_or_with_a_message() {
    let mut broker = Broker::new();
    (0..5).for_each(|number| assert_eq!(broker.add(number, None), ""));
    assert_eq!(broker.0.deadline(), Instant::NEVER, "no turn begins without a session");
    assert_eq!(broker.up(2), "01: 2 up");
    assert_eq!(broker.up(3), "01: 3 up");
    assert_eq!(broker.run(|replicas, out| replicas.addressed([1, 4].map(tp).into_iter(), out)), "4: 2 up, 4: 3 up");
    assert_eq!(broker.down(3), "014: 3 down");
    assert_eq!(broker.lead(0, Some(1)), "2: 2 up");
    assert_eq!(broker.lead(3, Some(1)), "3: 2 up", "the only voter has elected itself");
    assert_eq!(broker.0.waiting(), 0);
}

#[test]
fn a_retry_gets_the_permit_of_a_partition_that_has_found_a_leader() {
    let mut broker = Broker::following();
    broker.add(5, Some(3));
    broker.down(2);
    broker.publish(5, None);
    assert!(!broker.0.directory.campaigns().request(NOW, tp(5)));
    assert_eq!(broker.0.waiting(), 4);
    assert_eq!(broker.lead(0, Some(1)), "5: permit");
    assert_eq!(broker.lead(1, Some(1)), "2: 2 down");
}
