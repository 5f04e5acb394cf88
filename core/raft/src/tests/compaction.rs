//! Tests the rules for compacted logs on a leader and one follower. The test carries each message between them.

use millrace_types::{BrokerId, DirectoryId, Instant, Offset};

use crate::mutation::{Mutation, assert_noticed};
use crate::{
    BeginEpoch, Compacted, Configuration, Effect, Envelope, EpochStart, Event, FetchBody, FetchResponse, Message,
    Prefix, Raft, ReplicaInstance, ReplicaKey, Restored, RoleKind, Settings, Span, UncleanRecovery, Voter, VoterRole,
};

pub(super) const NOW: Instant = Instant::from_micros(1_000_000);
const PURGED: Compacted = Compacted { cleaned: 0, compared: 80, purged: 50, removals: 1 };

pub(super) fn instance(id: i32) -> ReplicaInstance {
    ReplicaInstance { key: ReplicaKey { broker: BrokerId(id), directory: DirectoryId::from_u128(1) }, incarnation: 1 }
}

/// Delivers `event`, completes all disk work at once, and returns the messages that the replica sends.
pub(super) fn step(raft: &mut Raft, event: Event) -> Vec<Message> {
    let mut effects = Vec::new();
    let mut sent = Vec::new();
    raft.step(NOW, event, &mut effects);
    assert_eq!(raft.violation(), None);
    for effect in effects {
        sent.extend(match effect {
            Effect::Write { token, .. } => step(raft, Event::WriteDone { token }),
            Effect::Append { upto, .. } => step(raft, Event::Appended { end: upto }),
            Effect::Truncate { to, .. } => step(raft, Event::TruncationDone { end: to }),
            Effect::Reset { start, .. } => {
                [step(raft, Event::Compacted(Compacted::default())), step(raft, Event::TruncationDone { end: start })]
                    .concat()
            }
            Effect::Send { message, .. } => vec![message],
            Effect::Serve { response, .. } => vec![Message::FetchResponse(response)],
            _ => Vec::new(),
        });
    }
    sent
}

/// Broker 1 is the only voter and leads. Broker 2 is a learner. All records are of epoch 1.
pub(super) struct Pair {
    pub(super) leader: Raft,
    pub(super) follower: Raft,
}

impl Pair {
    fn replica(id: i32, epoch: i32, log_start: Offset, log_end: Offset, compacted: Compacted) -> Raft {
        let voters = vec![Voter { key: instance(1).key, role: VoterRole::Data }];
        let configuration = Configuration { learners: vec![instance(2).key], ..Configuration::first(voters) };
        let epochs = vec![EpochStart { epoch: 1, start: 0, nonce: 0 }];
        let found =
            Restored { epoch, configuration, log_start, log_end, flushed: log_end, epochs, ..Restored::default() };
        let mut raft = Raft::new(instance(id), found, Settings::default(), 1);
        for event in [Event::Compacted(compacted), Event::SessionUp(instance(3 - id)), Event::Start] {
            step(&mut raft, event);
        }
        raft
    }

    /// The leader's log ends at 100. The follower's log has the given start and end.
    pub(super) fn new(leaders: Compacted, log_start: Offset, log_end: Offset, followers: Compacted) -> Self {
        let mut pair = Self {
            leader: Self::replica(1, 1, 0, 100, leaders),
            follower: Self::replica(2, 1, log_start, log_end, followers),
        };
        pair.announce();
        pair
    }

    fn behind() -> Self {
        Self::new(PURGED, 0, 20, Compacted::default())
    }

    fn announce(&mut self) {
        assert_eq!(self.leader.role(), RoleKind::Leader);
        self.deliver(Message::BeginEpoch(BeginEpoch { epoch: self.leader.epoch() }));
    }

    pub(super) fn deliver(&mut self, message: Message) {
        step(&mut self.follower, Event::Receive(Envelope { from: instance(1), to: instance(2).key, message }));
    }

    /// Sends the follower's fetch. Returns the leader's response, which has at most 10 records.
    pub(super) fn fetch(&mut self) -> Option<FetchResponse> {
        let (to, request) = self.follower.fetch().expect("it follows");
        let envelope = Envelope { from: instance(2), to, message: Message::Fetch(request) };
        let mut response =
            step(&mut self.leader, Event::Receive(envelope)).into_iter().find_map(|sent| match sent {
                Message::FetchResponse(response) => Some(response),
                _ => None,
            })?;
        let base = request.position.offset;
        response.limit(base + 10);
        if let FetchBody::Records { upto, spans, .. } = &mut response.body {
            spans.extend((*upto > base).then_some(Span { base, end: *upto, epoch: 1 }));
        }
        Some(response)
    }

    /// Exchanges `count` fetches and responses. Returns the follower's log end offset after each.
    fn ends(&mut self, count: usize) -> Vec<Offset> {
        let exchange = |_| {
            let response = self.fetch().expect("an answer");
            self.deliver(Message::FetchResponse(response));
            self.follower.status().position.offset
        };
        (0..count).map(exchange).collect()
    }
}

fn a_follower_behind_removed_tombstones_copies_the_log_once() {
    assert_eq!(Pair::behind().ends(8), [0, 10, 20, 30, 40, 50, 60, 70]);
    assert_eq!(Pair::new(PURGED, 0, 50, Compacted::default()).ends(1), [60], "it has every removed tombstone");
    assert_eq!(Pair::new(PURGED, 5, 20, Compacted::default()).ends(2), [5, 15], "deleted records stay deleted");
}

fn a_further_removal_restarts_the_copy() {
    let mut pair = Pair::behind();
    assert_eq!(pair.ends(3), [0, 10, 20]);
    step(&mut pair.leader, Event::Compacted(Compacted { removals: 2, ..PURGED }));
    assert_eq!(pair.ends(2), [0, 10]);
    assert_eq!(pair.follower.counters().log_resets, 2);
}

fn another_leader_restarts_the_copy() {
    let mut pair = Pair::behind();
    assert_eq!(pair.ends(3), [0, 10, 20]);
    pair.leader = Pair::replica(1, 2, 0, 100, PURGED);
    pair.announce();
    assert_eq!(pair.ends(2), [0, 10]);
}

fn a_response_for_an_earlier_copy_is_dropped() {
    let mut pair = Pair::behind();
    assert_eq!(pair.ends(2), [0, 10]);
    let delayed = pair.fetch().expect("records");
    step(&mut pair.leader, Event::Compacted(Compacted { removals: 2, ..PURGED }));
    assert_eq!(pair.ends(2), [0, 10]);
    pair.deliver(Message::FetchResponse(delayed));
    assert_eq!(pair.follower.status().position.offset, 10);
}

fn tombstones_stay_for_reachable_members() {
    let mut pair = Pair::new(PURGED, 0, 80, Compacted::default());
    assert_eq!(pair.leader.removal_limit(), 0, "the member has not fetched yet");
    assert_eq!((pair.ends(2), pair.leader.removal_limit()), (vec![90, 100], 90));
    step(&mut pair.leader, Event::SessionDown { broker: BrokerId(2), last_frame: NOW });
    assert_eq!(pair.leader.removal_limit(), Offset::MAX);
}

fn all_replicas_keep_tombstones_until_a_copy_is_complete() {
    let mut pair = Pair::behind();
    let limits = |pair: &Pair| (pair.leader.removal_limit(), pair.follower.removal_limit());
    assert_eq!((pair.ends(7).last(), limits(&pair)), (Some(&60), (0, 0)));
    step(&mut pair.leader, Event::SessionDown { broker: BrokerId(2), last_frame: NOW });
    assert_eq!(limits(&pair), (0, 0), "the member only pauses");
    step(&mut pair.leader, Event::SessionUp(instance(2)));
    assert_eq!((pair.ends(5), limits(&pair)), (vec![70, 80, 90, 100, 100], (100, Offset::MAX)));
    assert_eq!(pair.fetch(), None, "the follower is told once");
}

fn no_tombstone_stays_for_ever_for_a_member_that_is_stuck() {
    let timeout = Settings::default().copy_timeout;
    for (fetches, is_reachable) in [(0, false), (3, false), (3, true)] {
        let mut pair = Pair::behind();
        pair.ends(fetches);
        if !is_reachable {
            step(&mut pair.leader, Event::SessionDown { broker: BrokerId(2), last_frame: NOW });
        }
        let mut now = NOW;
        while pair.leader.removal_limit() == 0 && now <= NOW.after(timeout) {
            now = pair.leader.deadline();
            pair.leader.step(now, Event::Timer, &mut Vec::new());
        }
        assert_eq!((now, pair.leader.removal_limit()), (NOW.after(timeout), Offset::MAX));
    }
}

/// Returns the next two log end offsets of a copy that has reached 20 when another leader takes over.
fn resumed(prefix: Prefix, leaders: Compacted) -> Vec<Offset> {
    let mut pair = Pair::behind();
    assert_eq!(pair.ends(3), [0, 10, 20]);
    step(&mut pair.follower, Event::Prefix(Some(prefix)));
    pair.leader = Pair::replica(1, 2, 0, 100, leaders);
    pair.announce();
    let first = pair.ends(1);
    // The copy has an open transaction from here on.
    step(&mut pair.follower, Event::Prefix(None));
    [first, pair.ends(1)].concat()
}

fn a_copy_resumes_if_it_needs_no_removed_tombstone() {
    let prefix = Prefix { clean_to: 60, epoch: 2 };
    assert_eq!(resumed(prefix, Compacted { purged: 60, removals: 8, ..PURGED }), [30, 40]);
    assert_eq!(resumed(prefix, Compacted { purged: 61, ..PURGED }), [0, 10]);
}

fn a_copy_does_not_resume_on_records_of_a_later_epoch() {
    assert_eq!(resumed(Prefix { clean_to: 60, epoch: 0 }, PURGED), [0, 10]);
}

fn a_corrupt_leader_resets_no_follower() {
    let mut pair = Pair::behind();
    step(&mut pair.leader, Event::Corrupt(true));
    assert_eq!(pair.fetch(), None);
    step(&mut pair.leader, Event::Corrupt(false));
    assert_eq!(pair.ends(1), [0]);
}

fn a_truncation_below_the_compared_offset_empties_the_log() {
    let compared = |compared| Compacted { compared, ..Compacted::default() };
    assert_eq!(Pair::new(Compacted::default(), 0, 130, compared(100)).ends(1), [100]);
    assert_eq!(Pair::new(Compacted::default(), 0, 130, compared(101)).ends(2), [0, 10]);
}

#[test]
fn a_compacted_log_that_may_lose_a_committed_epoch_marker_is_emptied() {
    let none = Compacted::default();
    for (compared, left) in [(0, 55), (20, 0)] {
        // A fetch tells the follower that its records are committed. Without one, only the epoch tells.
        for (end, fetches, epoch) in [(50, 1, 3), (60, 0, millrace_types::restore_epoch(1) + 1)] {
            let mut pair = Pair::new(none, 0, end, Compacted { compared, ..none });
            pair.ends(fetches);
            let response = pair.fetch().expect("an answer");
            pair.deliver(Message::BeginEpoch(BeginEpoch { epoch }));
            let body = FetchBody::Diverging { epoch: 1, end: 55 };
            pair.deliver(Message::FetchResponse(FetchResponse { epoch, body, ..response }));
            assert_eq!(pair.follower.status().position.offset, left, "{compared} in epoch {epoch}");
        }
    }
}

fn a_partial_copy_of_a_log_that_is_lost_is_dropped() {
    let compared = |compared| Compacted { compared, ..Compacted::default() };
    assert_eq!(Pair::new(Compacted::default(), 0, 30, compared(100)).ends(1), [40]);
    assert_eq!(Pair::new(Compacted::default(), 0, 30, compared(101)).ends(2), [0, 10]);
}

/// Broker 1 is forced to be a voter, with the `others`. Its log ends at 30, and is compacted up to `compared`.
fn campaigns_after_force(compared: Offset, others: &[i32], unclean_recovery: UncleanRecovery) -> bool {
    let voters = [1].iter().chain(others).map(|id| Voter { key: instance(*id).key, role: VoterRole::Data });
    let mut configuration = Configuration::first(voters.collect());
    configuration.id.generation = 1;
    let epochs = vec![EpochStart { epoch: 1, start: 0, nonce: 0 }];
    let restored = Restored { epoch: 1, configuration, log_end: 30, flushed: 30, epochs, ..Restored::default() };
    let mut raft = Raft::new(instance(1), restored, Settings { unclean_recovery, ..Settings::default() }, 1);
    step(&mut raft, Event::Compacted(Compacted { compared, ..Compacted::default() }));
    others.iter().for_each(|id| drop(step(&mut raft, Event::SessionUp(instance(*id)))));
    step(&mut raft, Event::Start);
    if raft.role() == RoleKind::Unattached && raft.deadline() != Instant::NEVER {
        raft.step(raft.deadline(), Event::Timer, &mut Vec::new());
    }
    raft.role() != RoleKind::Unattached
}

fn a_recovery_elects_a_partial_copy_only_if_an_operator_leaves_no_choice() {
    assert!(campaigns_after_force(30, &[2], UncleanRecovery::Unanimous), "the copy is complete");
    assert!(!campaigns_after_force(31, &[2], UncleanRecovery::Unanimous));
    assert!(campaigns_after_force(31, &[], UncleanRecovery::Unanimous));
    assert!(campaigns_after_force(31, &[2], UncleanRecovery::After(std::time::Duration::ZERO)));
}

#[test]
fn each_rule_for_compacted_logs_has_a_story() {
    let stories: [(Mutation, fn()); 13] = [
        (Mutation::ResumeAnyCopy, a_copy_resumes_if_it_needs_no_removed_tombstone),
        (Mutation::ResumeAfterRecovery, a_copy_does_not_resume_on_records_of_a_later_epoch),
        (Mutation::RemoveDuringCopy, all_replicas_keep_tombstones_until_a_copy_is_complete),
        (Mutation::AwaitForEver, no_tombstone_stays_for_ever_for_a_member_that_is_stuck),
        (Mutation::KeepLogAfterAbsence, a_follower_behind_removed_tombstones_copies_the_log_once),
        (Mutation::CopyAcrossRemovals, a_further_removal_restarts_the_copy),
        (Mutation::CopyAcrossLeaders, another_leader_restarts_the_copy),
        (Mutation::TakeEarlierCopy, a_response_for_an_earlier_copy_is_dropped),
        (Mutation::RemoveAheadOfMembers, tombstones_stay_for_reachable_members),
        (Mutation::ResetWhileCorrupt, a_corrupt_leader_resets_no_follower),
        (Mutation::TruncateCompacted, a_truncation_below_the_compared_offset_empties_the_log),
        (Mutation::ElectPartialCopy, a_recovery_elects_a_partial_copy_only_if_an_operator_leaves_no_choice),
        (Mutation::KeepCompactedLog, a_partial_copy_of_a_log_that_is_lost_is_dropped),
    ];
    stories.iter().for_each(|(_, story)| story());
    assert_noticed("each_rule_for_compacted_logs_has_a_story", &stories);
}
