//! Tests of offsets in transactions: stories, and a random walk against a model that reads only the log.

use std::time::Duration;

use millrace_types::{Instant, LogPlace, MarkerSpan, Producer, Random, TopicId, TransactionFlow};

use super::*;
use crate::config::GroupConfig;
use crate::mutation::{Mutation, assert_noticed};
use crate::outcome::Record;
use crate::request::{CommitOffset, CommitTopic, DeleteOffsets, FetchOffsets, GroupRequest, TopicPartitions};
use TransactionOutcome::{Abort, Commit};

const PARTITIONS: i32 = 3;

/// The value that [`offsets`] reports for `UNSTABLE_OFFSET_COMMIT`.
const UNSTABLE: i64 = -88;

#[derive(Debug, Clone)]
enum Logged {
    /// A record, with its producer if it is part of a transaction.
    Record(Option<ProducerId>, Record),
    Marker(ProducerId, TransactionOutcome),
}

/// A shard with one group, its log, and the writes that are queued for the log.
struct Stage {
    shard: GroupShard,
    now: Now,
    log: Vec<Logged>,
    queue: VecDeque<Result<Record, TransactionalWrite>>,
    replies: Vec<GroupResponse>,
}

fn commit(offsets: &[(i32, i64)]) -> CommitOffsets {
    let offset = |&(partition, offset): &(i32, i64)| CommitOffset {
        partition,
        offset,
        leader_epoch: -1,
        metadata: "".into(),
        commit_timestamp: None,
    };
    CommitOffsets {
        group: "g".into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention: None,
        knows_missing_group: true,
        topics: vec![CommitTopic { name: "t".into(), partitions: offsets.iter().map(offset).collect() }],
    }
}

fn all_partitions() -> Vec<TopicPartitions> {
    vec![TopicPartitions { name: "t".into(), partitions: (0..PARTITIONS).collect() }]
}

/// Fetches the offsets of all partitions.
fn offsets(shard: &mut GroupShard, require_stable: bool) -> Vec<i64> {
    let fetch = FetchOffsets { member: None, group: "g".into(), topics: Some(all_partitions()), require_stable };
    let mut out = Outcome::default();
    shard.handle(Now { instant: Instant::ZERO, wall: 0 }, 0, GroupRequest::Fetch(fetch), &mut out);
    let Some((_, GroupResponse::Fetch(fetched))) = out.replies.pop() else { panic!("a fetch is answered at once") };
    let offsets = fetched.topics.into_iter().flat_map(|topic| topic.partitions);
    offsets
        .map(|offset| if offset.error == ErrorCode::UnstableOffsetCommit { UNSTABLE } else { offset.offset })
        .collect()
}

fn replayed<'a>(log: impl IntoIterator<Item = &'a Logged>) -> GroupShard {
    let mut shard = GroupShard::new(GroupConfig::default(), 1);
    for logged in log {
        match logged {
            Logged::Record(None, Record { key, value }) => shard.replay(key, value.as_deref()).unwrap(),
            Logged::Record(Some(id), Record { key, value }) => {
                shard.replay_in_transaction(*id, key, value.as_deref()).unwrap();
            }
            Logged::Marker(id, outcome) => shard.replay_marker(*id, *outcome),
        }
    }
    shard
}

impl Stage {
    fn new() -> Self {
        let mut shard = replayed([]);
        let now = Now { instant: Instant::from_micros(1), wall: 1_000 };
        shard.loaded(now, &mut Outcome::default());
        Self { shard, now, log: Vec::new(), queue: VecDeque::new(), replies: Vec::new() }
    }

    fn act(&mut self, act: impl FnOnce(&mut GroupShard, Now, &mut Outcome)) {
        let mut out = Outcome::default();
        act(&mut self.shard, self.now, &mut out);
        self.queue.extend(out.records.into_iter().map(Ok).chain(out.transactional.into_iter().map(Err)));
        self.replies.extend(out.replies.into_iter().map(|(_, reply)| reply));
    }

    fn ask(&mut self, request: GroupRequest) {
        self.act(|shard, now, out| shard.handle(now, 0, request, out));
    }

    fn stage(&mut self, id: ProducerId, commit: CommitOffsets) {
        self.stage_on(None, id, commit);
    }

    fn stage_on(&mut self, connection: Option<u64>, id: ProducerId, commit: CommitOffsets) {
        let verified = VerificationToken { leader_epoch: 1, log_end: 0, flow: TransactionFlow::V1 };
        let request = CommitInTransaction {
            commit,
            producer: Producer { id, epoch: 0 },
            verified,
            connection,
            knows_group_errors: false,
        };
        self.ask(GroupRequest::CommitInTransaction(request));
    }

    fn end(&mut self, id: ProducerId, outcome: TransactionOutcome) {
        let producer = Producer { id, epoch: 0 };
        let flow = TransactionFlow::V1;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 0, decided_at: None };
        self.ask(GroupRequest::WriteMarker(marker, None));
    }

    /// Handles the oldest queued write. `written` is the result if it belongs to a transaction.
    fn write(&mut self, written: WriteResult) {
        match self.queue.pop_front() {
            None => return,
            Some(Ok(record)) => return self.log.push(Logged::Record(None, record)),
            Some(Err(_)) if written != WriteResult::Committed => {}
            Some(Err(TransactionalWrite::Offsets { producer, records, .. })) => {
                self.log.extend(records.into_iter().map(|record| Logged::Record(Some(producer.id), record)));
            }
            Some(Err(TransactionalWrite::Marker(marker, _))) => {
                self.log.push(Logged::Marker(marker.producer.id, marker.outcome));
            }
        }
        self.act(|shard, _, out| shard.on_written(written, out));
    }

    /// Writes everything, and returns the stable offsets.
    fn settle(&mut self) -> Vec<i64> {
        while !self.queue.is_empty() {
            self.write(WriteResult::Committed);
        }
        offsets(&mut self.shard, true)
    }

    fn expire(&mut self) {
        let config = GroupConfig::default();
        let later = config.offsets_retention + Duration::from_secs(1);
        self.now = Now {
            instant: self.now.instant.after(later),
            wall: self.now.wall + i64::try_from(later.as_millis()).unwrap(),
        };
        self.act(GroupShard::on_timer);
    }
}

#[test]
fn offsets_are_unstable_until_their_marker_is_committed() {
    let mut stage = Stage::new();
    stage.ask(GroupRequest::Commit(commit(&[(0, 1), (1, 1)])));
    stage.stage(7, commit(&[(0, 2)]));
    stage.stage(8, commit(&[(1, 2)]));
    assert_eq!(stage.settle(), [UNSTABLE, UNSTABLE, -1]);
    stage.replies.clear();
    stage.end(7, Commit);
    stage.end(8, Abort);
    assert_eq!((offsets(&mut stage.shard, false), stage.replies.len()), (vec![1, 1, -1], 0));
    assert_eq!(stage.settle(), [2, 1, -1]);
    assert_eq!(stage.replies, [GroupResponse::MarkerWritten(None), GroupResponse::MarkerWritten(None)]);
}

#[test]
fn the_later_record_wins_whenever_its_transaction_ends() {
    let mut stage = Stage::new();
    stage.stage(7, commit(&[(0, 1), (1, 1)]));
    stage.ask(GroupRequest::Commit(commit(&[(0, 2)])));
    stage.stage(8, commit(&[(1, 3)]));
    stage.end(8, Commit);
    stage.end(7, Commit);
    assert_eq!(stage.settle(), [2, 3, -1]);
}

#[test]
fn a_marker_does_not_end_the_offsets_behind_it() {
    let mut stage = Stage::new();
    stage.stage(7, commit(&[(0, 1)]));
    stage.end(7, Commit);
    stage.stage(7, commit(&[(0, 2)]));
    stage.end(7, Abort);
    assert_eq!(stage.settle(), [1, -1, -1]);
}

#[test]
fn a_repeated_marker_does_not_end_the_next_transaction() {
    let mut stage = Stage::new();
    stage.stage(7, commit(&[(0, 1)]));
    stage.settle();
    stage.end(7, Commit);
    let place = LogPlace { topic: TopicId::from_u128(1), epoch: 1, nonce: 0, offset: 0 };
    let span = MarkerSpan { first: place, marker: place };
    stage.write(WriteResult::Marked { span, is_repeated: true });
    assert_eq!(stage.replies.last(), Some(&GroupResponse::MarkerWritten(Some(span))));
    assert_eq!(stage.settle(), [UNSTABLE, -1, -1]);
}

#[test]
fn a_delayed_commit_does_not_join_the_next_transaction() {
    let mut stage = Stage::new();
    // The producer's request on connection 1 is delayed, so it repeats the request on connection 2.
    stage.stage_on(Some(2), 7, commit(&[(0, 1), (1, 1)]));
    stage.end(7, Abort);
    stage.settle();
    let mut previous = std::mem::replace(&mut stage.shard, replayed(&stage.log));
    stage.shard.inherit(&mut previous);
    stage.stage_on(Some(1), 7, commit(&[(0, 1), (1, 1)]));
    assert_eq!(stage.replies.last(), Some(&GroupResponse::Superseded));
    stage.stage_on(Some(2), 7, commit(&[(0, 2)]));
    stage.stage_on(Some(1), 8, commit(&[(2, 3)]));
    stage.end(7, Commit);
    stage.end(8, Commit);
    assert_eq!(stage.settle(), [2, -1, 3]);
}

#[test]
fn expiry_and_deletion_spare_staged_offsets() {
    let mut stage = Stage::new();
    stage.ask(GroupRequest::Commit(commit(&[(0, 1), (1, 1)])));
    stage.stage(7, commit(&[(0, 2), (2, 2)]));
    stage.expire();
    assert_eq!(offsets(&mut stage.shard, false), [1, -1, -1]);
    stage.ask(GroupRequest::DeleteOffsets(DeleteOffsets { group: "g".into(), topics: all_partitions() }));
    stage.ask(GroupRequest::DeleteGroups(vec!["g".into()]));
    let unstable = ErrorCode::UnstableOffsetCommit;
    let refused =
        CommittedTopic { name: "t".into(), partitions: vec![(0, unstable), (1, ErrorCode::None), (2, unstable)] };
    let not_empty = GroupResponse::DeleteGroups(vec![("g".into(), ErrorCode::NonEmptyGroup)]);
    assert_eq!(stage.replies[1..], [GroupResponse::DeleteOffsets(vec![refused]), not_empty]);
    stage.end(7, Commit);
    assert_eq!(stage.settle(), [2, -1, 2]);
}

#[test]
fn a_commit_is_refused_if_it_names_a_missing_member_or_is_too_large() {
    let mut stage = Stage::new();
    stage.stage(7, CommitOffsets { generation: 3, member_id: "m".into(), ..commit(&[(0, 1)]) });
    stage.shard.set_max_record_bytes(100);
    stage.stage(7, commit(&[(0, 1), (1, 1)]));
    let codes = |reply: &GroupResponse| match reply {
        GroupResponse::Commit(topics) => topics[0].partitions[0].1,
        other => panic!("{other:?}"),
    };
    let codes: Vec<_> = stage.replies.iter().map(codes).collect();
    assert_eq!(codes, [ErrorCode::IllegalGeneration, ErrorCode::InvalidCommitOffsetSize]);
    assert!(stage.queue.is_empty() && stage.shard.is_empty());
}

#[test]
fn a_producer_that_knows_the_errors_of_groups_learns_that_the_group_is_missing() {
    let mut stage = Stage::new();
    stage.ask(GroupRequest::CommitInTransaction(CommitInTransaction {
        commit: CommitOffsets { generation: 3, member_id: "m".into(), ..commit(&[(0, 1)]) },
        producer: Producer { id: 7, epoch: 0 },
        verified: VerificationToken { leader_epoch: 1, log_end: 0, flow: TransactionFlow::V2 },
        connection: None,
        knows_group_errors: true,
    }));
    let Some(GroupResponse::Commit(topics)) = stage.replies.last() else { panic!("{:?}", stage.replies) };
    assert_eq!(topics[0].partitions[0].1, ErrorCode::GroupIdNotFound);
}

/// Returns the log as compaction may leave it: without aborted records, and with only the last committed record of each
/// key. Records of open transactions and markers stay.
fn compacted(log: &[Logged]) -> Vec<&Logged> {
    let mut outcomes = BTreeMap::new();
    let mut keys = BTreeSet::new();
    let mut kept = Vec::new();
    for logged in log.iter().rev() {
        let stays = match logged {
            Logged::Marker(id, outcome) => {
                outcomes.insert(*id, *outcome);
                true
            }
            Logged::Record(producer, record) => match producer.map_or(Some(&Commit), |id| outcomes.get(&id)) {
                Some(Commit) => keys.insert(record.key.clone()),
                Some(Abort) => false,
                None => true,
            },
        };
        kept.extend(stays.then_some(logged));
    }
    kept.reverse();
    kept
}

#[test]
fn a_running_shard_a_replay_and_a_replay_after_compaction_agree() {
    for seed in 0..150 {
        let mut random = Random::new(seed);
        let mut stage = Stage::new();
        for value in 0..150 {
            let id = random.number().cast_signed().rem_euclid(3);
            let partition = i32::try_from(random.below(3)).unwrap();
            match random.below(24) {
                0..5 => stage.stage(id, commit(&[(partition, value), (1, value + 1_000)])),
                5..7 => stage.ask(GroupRequest::Commit(commit(&[(partition, value)]))),
                7..11 => stage.end(id, [Commit, Commit, Abort][random.below(3)]),
                11 => stage
                    .ask(GroupRequest::DeleteOffsets(DeleteOffsets { group: "g".into(), topics: all_partitions() })),
                12 if partition == 0 => {
                    stage.act(|shard, now, out| shard.forget_topics(now, &["t".into()].into(), out))
                }
                12 => stage.expire(),
                13..15 => stage.write(WriteResult::Refused(ErrorCode::InvalidProducerEpoch)),
                15..21 => stage.write(WriteResult::Committed),
                _ => {
                    stage.settle();
                    let mut loaded = replayed(&stage.log);
                    for require_stable in [false, true] {
                        let running = offsets(&mut stage.shard, require_stable);
                        assert_eq!(running, offsets(&mut loaded, require_stable), "seed {seed}");
                        assert_eq!(
                            running,
                            offsets(&mut replayed(compacted(&stage.log)), require_stable),
                            "seed {seed}"
                        );
                    }
                    assert_eq!(stage.shard.usage, loaded.usage, "seed {seed}");
                }
            }
        }
        (0..3).for_each(|id| stage.end(id, Abort));
        assert!(!stage.settle().contains(&UNSTABLE), "seed {seed}");
        assert_eq!((stage.shard.usage.staged_bytes, stage.shard.transactions.groups.len()), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_broken_rule_of_staged_offsets_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_staged_offsets_is_noticed",
        &[
            (Mutation::StagedOffsetWinsByMarker, the_later_record_wins_whenever_its_transaction_ends),
            (Mutation::MarkerEndsLaterOffsets, a_marker_does_not_end_the_offsets_behind_it),
            (Mutation::ApplyRepeatedMarker, a_repeated_marker_does_not_end_the_next_transaction),
            (Mutation::DeleteStagedOffset, expiry_and_deletion_spare_staged_offsets),
        ],
    );
}
