//! The partitions that currently have no leader, and the requests that wait for one.
//!
//! After `LEADER_NOT_AVAILABLE`, common clients pause for 0.1 to 5 seconds, but an election takes milliseconds. So the
//! broker delays its response to a leader lookup while an election is in progress. It does not do so for a partition
//! that has long been leaderless: that partition may lack a majority, and waiting would slow down every client.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_replica::ReplyTo;
use millrace_types::{BrokerId, Instant, TopicId, TopicPartition};
use parking_lot::Mutex;

/// How long requests wait for an election, counted from the loss of the leader. Most elections take less than 50 ms.
/// Each failed candidate or split vote adds about 300 ms.
pub const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// How long leader lookups wait, after a connection to a peer has closed, to learn whether the peer is still reachable.
/// The session layer reports that in far less than a millisecond, unless the machine is overloaded.
const DISCONNECT_WAIT: Duration = Duration::from_millis(100);

/// The maximum number of waiting requests. Further requests are answered at once.
const MAX_WAITING: usize = 100_000;

/// The partitions whose leaders a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderQuery {
    /// All partitions.
    All,
    /// All partitions of these topics.
    Topics(Vec<TopicId>),
    /// Only these partitions.
    Partitions(Vec<TopicPartition>),
}

/// The maximum size of `State::given_up`, the partitions whose elections took so long that requests no longer wait for
/// them. Deleted partitions may pile up there, so the set is cleared at this size. Requests may then wait for those
/// elections once more.
const MAX_GIVEN_UP: usize = 1_000_000;

/// The partitions without a leader. Any thread may query them. The leader table (`Leaders`) and the actors that run the
/// replicas update them.
#[derive(Debug, Default)]
pub struct LeaderlessPartitions {
    /// The latest time until which any request may wait for a leader, in microseconds. It lets readers skip the lock
    /// while no election is in progress.
    until: AtomicU64,
    state: Mutex<State>,
}

/// The elections and disconnects that requests wait for.
///
/// Invariants:
/// - `waiting` is the number of requests in `open` and `disconnected`.
/// - No partition is in both `open` (elections in progress) and `given_up` (elections past their deadline).
/// - `order` holds the deadline of each election in `open`.
#[derive(Debug, Default)]
struct State {
    open: BTreeMap<TopicPartition, Election>,
    order: VecDeque<(Instant, TopicPartition)>,
    given_up: BTreeMap<TopicPartition, Instant>,
    /// Peers whose connection has just closed. Every leader lookup waits until it is known whether these peers are
    /// still reachable.
    disconnected: BTreeMap<BrokerId, Election>,
    waiting: usize,
}

#[derive(Debug)]
struct Election {
    until: Instant,
    waiting: Vec<ReplyTo>,
}

impl LeaderlessPartitions {
    /// Marks the partition as leaderless, unless it is marked already.
    pub fn begin(&self, now: Instant, partition: TopicPartition) {
        let mut state = self.state.lock();
        state.expire(now);
        if state.given_up.contains_key(&partition) || state.open.contains_key(&partition) {
            return;
        }
        let until = now.after(ELECTION_WAIT);
        state.open.insert(partition, Election { until, waiting: Vec::new() });
        state.order.push_back((until, partition));
        self.until.fetch_max(until.as_micros(), Ordering::AcqRel);
    }

    /// Notes that the partition has a leader or was deleted. Returns the requests that waited for it.
    #[must_use = "the returned requests must be answered"]
    pub fn end(&self, partition: &TopicPartition) -> Vec<ReplyTo> {
        let mut state = self.state.lock();
        state.given_up.remove(partition);
        let waiting = state.open.remove(partition).map(|election| election.waiting).unwrap_or_default();
        state.waiting -= waiting.len();
        waiting
    }

    /// Makes leader lookups wait briefly, because a connection to `broker` has ended and it is not yet known whether
    /// the broker is still reachable.
    pub fn note_disconnect(&self, now: Instant, broker: BrokerId) {
        let until = now.after(DISCONNECT_WAIT);
        self.state.lock().disconnected.entry(broker).or_insert_with(|| Election { until, waiting: Vec::new() });
        self.until.fetch_max(until.as_micros(), Ordering::AcqRel);
    }

    /// Ends the wait that began when a connection to `broker` closed, now that it is known whether the broker is
    /// reachable. Returns the requests that waited.
    #[must_use = "the returned requests must be answered"]
    pub fn resolve(&self, broker: BrokerId) -> Vec<ReplyTo> {
        let mut state = self.state.lock();
        let waiting = state.disconnected.remove(&broker).map(|doubt| doubt.waiting).unwrap_or_default();
        state.waiting -= waiting.len();
        waiting
    }

    /// Returns the partitions that are electing a leader.
    #[must_use]
    pub fn open(&self) -> Vec<TopicPartition> {
        self.state.lock().open.keys().copied().collect()
    }

    /// Returns the end of the wait for a leaderless partition's election. It may have passed.
    #[must_use]
    pub fn deadline(&self, partition: &TopicPartition) -> Option<Instant> {
        let state = self.state.lock();
        state.open.get(partition).map(|election| election.until).or_else(|| state.given_up.get(partition).copied())
    }

    /// Whether a request may have to wait at `now`, for an election or after a peer's disconnect. Takes no lock.
    #[must_use]
    pub fn is_any(&self, now: Instant) -> bool {
        now.as_micros() < self.until.load(Ordering::Acquire)
    }

    /// Registers the request `from` as waiting if a partition in `asked` is electing a leader, or a peer has just
    /// disconnected. Returns the deadline of the wait, or `None` if the request should be answered now. A request waits
    /// for one election at a time, so the caller must call this again when woken.
    #[must_use]
    pub fn wait(&self, now: Instant, asked: &LeaderQuery, from: ReplyTo) -> Option<Instant> {
        if !self.is_any(now) {
            return None;
        }
        let mut state = self.state.lock();
        state.expire(now);
        if state.waiting >= MAX_WAITING {
            return None;
        }
        let partition = state.find(asked);
        let State { open, disconnected, .. } = &mut *state;
        let election = disconnected.values_mut().next().or_else(|| open.get_mut(&partition?))?;
        election.waiting.push(from);
        let until = election.until;
        state.waiting += 1;
        Some(until)
    }
}

impl State {
    /// Drops the waits whose deadline has passed. The waiting requests need no answer, because they time out at the
    /// same deadline.
    fn expire(&mut self, now: Instant) {
        let waiting = &mut self.waiting;
        self.disconnected.retain(|_, doubt| {
            let lasts = now < doubt.until;
            *waiting -= if lasts { 0 } else { doubt.waiting.len() };
            lasts
        });
        while let Some((until, partition)) = self.order.pop_front_if(|(until, _)| *until <= now) {
            // `order` also keeps the deadlines of finished elections. Ignore such a stale deadline, so that it does not
            // expire a later election of the same partition.
            if self.open.get(&partition).is_some_and(|election| election.until == until) {
                self.waiting -= self.open.remove(&partition).map_or(0, |election| election.waiting.len());
                if self.given_up.len() >= MAX_GIVEN_UP {
                    self.given_up.clear();
                }
                self.given_up.insert(partition, until);
            }
        }
    }

    /// Finds a requested partition that is electing a leader. In a range of partitions it picks the last one: elections
    /// run in ascending order, so that partition should be the last to get a leader.
    fn find(&self, asked: &LeaderQuery) -> Option<TopicPartition> {
        match asked {
            LeaderQuery::All => self.open.last_key_value().map(|(partition, _)| *partition),
            LeaderQuery::Topics(topics) => topics.iter().find_map(|topic| {
                let all = TopicPartition::new(*topic, 0)..=TopicPartition::new(*topic, i32::MAX);
                self.open.range(all).next_back().map(|(partition, _)| *partition)
            }),
            LeaderQuery::Partitions(partitions) => {
                partitions.iter().find(|partition| self.open.contains_key(partition)).copied()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_replica::testing::at_ms;
    use millrace_replica::{Caller, ConnectionId};
    use uuid::Uuid;

    use super::*;

    fn tp(topic: u128, number: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(topic)), number)
    }

    fn at(ms: u64) -> Instant {
        at_ms(ms).instant
    }

    fn from(token: u64) -> ReplyTo {
        ReplyTo { caller: Caller::Connection(ConnectionId(1)), token }
    }

    #[test]
    fn an_election_is_waited_for_until_it_ends_or_has_taken_long() {
        let leaderless = LeaderlessPartitions::default();
        assert_eq!(leaderless.wait(at(0), &LeaderQuery::All, from(1)), None, "all partitions have a leader");
        leaderless.begin(at(0), tp(1, 0));
        leaderless.begin(at(10), tp(1, 0));
        assert_eq!(leaderless.wait(at(20), &LeaderQuery::All, from(1)), Some(at(1_000)));
        assert_eq!(
            leaderless.wait(at(20), &LeaderQuery::Topics(vec![tp(2, 0).topic, tp(1, 0).topic]), from(2)),
            Some(at(1_000))
        );
        assert_eq!(leaderless.wait(at(20), &LeaderQuery::Topics(vec![tp(2, 0).topic]), from(3)), None);
        assert_eq!(leaderless.wait(at(20), &LeaderQuery::Partitions(vec![tp(1, 1)]), from(4)), None);
        assert_eq!(leaderless.end(&tp(1, 0)), [from(1), from(2)]);
        assert_eq!(leaderless.wait(at(20), &LeaderQuery::All, from(5)), None);
        leaderless.begin(at(500), tp(1, 0));
        assert_eq!(leaderless.wait(at(1_200), &LeaderQuery::All, from(6)), Some(at(1_500)), "a new deadline");
        assert_eq!(leaderless.wait(at(1_500), &LeaderQuery::All, from(7)), None);
    }

    #[test]
    fn a_partition_that_has_had_no_leader_for_long_is_not_waited_for_again() {
        let leaderless = LeaderlessPartitions::default();
        leaderless.begin(at(0), tp(1, 0));
        // Partition 0 is reported as leaderless again, as happens each time that a replica requests votes. Its wait of
        // one second has expired by then, and must not start over.
        leaderless.begin(at(1_100), tp(1, 0));
        leaderless.begin(at(1_200), tp(1, 1));
        assert_eq!(leaderless.wait(at(1_300), &LeaderQuery::Partitions(vec![tp(1, 0)]), from(1)), None);
        assert_eq!(leaderless.open(), [tp(1, 1)]);
        assert!(leaderless.end(&tp(1, 0)).is_empty());
        leaderless.begin(at(1_400), tp(1, 0));
        assert_eq!(leaderless.wait(at(1_500), &LeaderQuery::Partitions(vec![tp(1, 0)]), from(2)), Some(at(2_400)));
    }

    #[test]
    fn requests_for_leaders_wait_while_a_broker_may_be_gone() {
        let leaderless = LeaderlessPartitions::default();
        leaderless.note_disconnect(at(0), BrokerId(2));
        leaderless.note_disconnect(at(50), BrokerId(2));
        assert_eq!(leaderless.wait(at(50), &LeaderQuery::Topics(Vec::new()), from(1)), Some(at(100)));
        leaderless.begin(at(51), tp(1, 0));
        assert_eq!(leaderless.resolve(BrokerId(2)), [from(1)]);
        assert_eq!(leaderless.wait(at(52), &LeaderQuery::All, from(2)), Some(at(1_051)), "waits for the election");
        leaderless.note_disconnect(at(60), BrokerId(3));
        assert_eq!(
            leaderless.wait(at(160), &LeaderQuery::Partitions(vec![tp(1, 1)]), from(3)),
            None,
            "the wait has expired"
        );
        assert!(leaderless.resolve(BrokerId(3)).is_empty());
    }

    #[test]
    fn requests_beyond_the_limit_do_not_wait() {
        let leaderless = LeaderlessPartitions::default();
        leaderless.begin(at(0), tp(1, 0));
        for token in 0..MAX_WAITING as u64 {
            assert!(leaderless.wait(at(1), &LeaderQuery::All, from(token)).is_some());
        }
        assert_eq!(leaderless.wait(at(1), &LeaderQuery::All, from(0)), None);
        assert_eq!(leaderless.end(&tp(1, 0)).len(), MAX_WAITING);
        leaderless.begin(at(1), tp(1, 0));
        assert!(leaderless.wait(at(1), &LeaderQuery::All, from(0)).is_some());
    }
}
