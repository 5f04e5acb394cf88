//! The mirror fetcher between a real log and a source whose one partition the test edits.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse, RequestKind, ResponseKind};
use millrace_cluster::Directory;
use millrace_host::text;
use millrace_metadata::adoption::{AdoptionCommand, Link, MirrorTopic, Promotion, Reading, Stop};
use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Broker, BrokerRole, Change, Command, Entry, Image, LocalState, TopicIds, apply, plan};
use millrace_protocol::legacy::{is_legacy, legacy_message};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec};
use millrace_replica::{Core, Leadership, PartitionOp, PartitionView, SourceBatches};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk};
use millrace_types::{BrokerId, DirectoryId, ErrorCode, Now, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::session::{Ask, NextRequest, Session};
use super::{Effect, Event, MirrorFetcher, TICK};
use crate::mutation::{Mutation, assert_noticed};
use crate::report::Report;

const ID: Uuid = Uuid::from_u128(7);

/// A batch of two records.
fn batch(base: Offset, value: &str) -> Vec<u8> {
    let builder = BatchBuilder::new(1, Codec::None).push(Some(b"a"), Some(b"same"));
    let mut bytes = builder.push(Some(b"b"), Some(value.as_bytes())).build().unwrap().to_vec();
    bytes[..8].copy_from_slice(&base.to_be_bytes());
    bytes[12..16].fill(0);
    bytes
}

#[derive(Default)]
struct Source {
    id: Option<Uuid>,
    epoch: i32,
    start: Offset,
    batches: Vec<Vec<u8>>,
}

impl Source {
    /// Serves one batch for each fetch.
    fn answer(&self, request: &RequestKind) -> ResponseKind {
        let end_of = |batch: &Vec<u8>| batch.as_slice().get_i64() + if is_legacy(batch) { 1 } else { 2 };
        let end = self.batches.last().map_or(self.start, end_of);
        match request {
            RequestKind::Fetch(fetch) => {
                let at = fetch.topics[0].partitions[0].fetch_offset;
                let code = match fetch.topics[0].partitions[0].current_leader_epoch {
                    epoch if epoch != self.epoch => ErrorCode::FencedLeaderEpoch,
                    _ if (self.start..=end).contains(&at) => ErrorCode::None,
                    _ => ErrorCode::OffsetOutOfRange,
                };
                let data = PartitionData::default()
                    .with_error_code(code.code())
                    .with_log_start_offset(self.start)
                    .with_high_watermark(end)
                    .with_records(self.batches.iter().find(|batch| end_of(batch) > at).cloned().map(Bytes::from));
                let topic = FetchableTopicResponse::default().with_topic_id(ID).with_partitions(vec![data]);
                FetchResponse::default().with_responses(vec![topic]).into()
            }
            RequestKind::ListOffsets(list) => {
                let offset = if list.topics[0].partitions[0].timestamp == -2 { self.start } else { end };
                let rows = vec![ListOffsetsPartitionResponse::default().with_offset(offset)];
                let topic = ListOffsetsTopicResponse::default().with_name(text("t").into()).with_partitions(rows);
                ListOffsetsResponse::default().with_topics(vec![topic]).into()
            }
            _ => {
                let topic = MetadataResponseTopic::default()
                    .with_name(Some(text("t").into()))
                    .with_error_code(if self.id.is_some() { 0 } else { 3 })
                    .with_topic_id(self.id.unwrap_or_default())
                    .with_partitions(vec![MetadataResponsePartition::default().with_leader_epoch(self.epoch)]);
                MetadataResponse::default().with_topics(vec![topic]).into()
            }
        }
    }
}

struct World {
    now: Now,
    directory: Arc<Directory>,
    fetcher: MirrorFetcher,
    log: Log,
    /// The log start offset that the last copy has named.
    start: Offset,
    source: Source,
    events: VecDeque<Event>,
    /// With `Some`, the copies are not committed, and their tokens collect here.
    held: Option<Vec<u64>>,
}

fn decide(directory: &Directory, command: Command) {
    let mut image = Image::clone(&directory.image());
    let planned = plan(&image, &mut TopicIds::new(1), command);
    apply(&mut image, planned.entry.as_ref().unwrap_or_else(|| panic!("{planned:?}"))).unwrap();
    directory.publish_image(Arc::new(image));
}

/// A cluster with a link, and the mirror `t` of one partition.
///
/// Release 0.1.3 has finalized it, and its broker runs a release with a higher feature level than this one. So every
/// test of mirrors also shows that its feature does not wait for the next finalization.
pub(crate) fn mirrored(policy: &str) -> Arc<Directory> {
    mirrored_with(policy, BrokerConfig::default())
}

pub(crate) fn mirrored_with(policy: &str, config: BrokerConfig) -> Arc<Directory> {
    let id = BrokerId(1);
    let directory = DirectoryId::from_u128(1);
    let role = BrokerRole::Data;
    let endpoints = Vec::new();
    let feature_level = FEATURE_LEVEL + 1;
    let broker = Broker {
        id,
        rack: None,
        endpoints,
        directory,
        incarnation: 1,
        role,
        peer: None,
        feature_level,
        policy: [].into(),
    };
    let genesis = Change::Genesis { cluster_id: "ours".to_owned(), acceptors: Vec::new(), level: 0 };
    let finalize = Change::Membership(MembershipChange::SetFeature(3));
    let mut image = Image::new(LocalState { broker: Some(id), config, release_level: feature_level });
    apply(&mut image, &Entry::new(vec![genesis, Change::RegisterBroker(broker), finalize])).unwrap();
    assert!(image.has_upgrade_to_finalize());
    let directory = Arc::new(Directory::new(image));
    let link = Link {
        name: "k".into(),
        addresses: vec!["k:1".into()],
        pattern: ".*".into(),
        exclude: String::new(),
        cluster_id: "k".into(),
    };
    decide(&directory, Command::Adoption(AdoptionCommand::Link(link)));
    let configs = [("cleanup.policy", policy), ("delete.retention.ms", "60000")];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let name = "t".to_owned();
    let source_id = Some(TopicId(ID));
    let topic = MirrorTopic { name, source_id, partitions: 1, replication_factor: 1, leader_epoch: 0, configs };
    let reading = Reading { cluster_id: "k".into(), epoch: directory.image().epoch(), at: 0 };
    decide(&directory, Command::Adoption(AdoptionCommand::Mirror(reading, vec![topic])));
    directory
}

impl World {
    /// A compacted mirror that has copied batches at these offsets.
    fn new(bases: &[Offset]) -> Self {
        let mut world = Self::unstarted();
        world.source.batches = bases.iter().map(|base| batch(*base, "old")).collect();
        assert_eq!(world.run().end, bases.last().map_or(0, |base| base + 2));
        world
    }

    fn gaps(&self) -> Vec<(Offset, Offset)> {
        let adopted = self.directory.image().topic("t").unwrap().adopted.clone().unwrap();
        adopted.gaps.values().flatten().map(|gap| (gap.start, gap.end)).collect()
    }

    fn unstarted() -> Self {
        Self::of(mirrored("compact"))
    }

    fn of(directory: Arc<Directory>) -> Self {
        let id = BrokerId(1);
        let partition = TopicPartition::new(directory.image().topic("t").unwrap().id, 0);
        let now = Now::default();
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
        let known = RecoveryInput { clean: true, ..RecoveryInput::default() };
        let (log, _) = Log::open(&disk, Path::new("log"), partition, LogConfig::default(), &known, now).unwrap();
        let view = Arc::new(PartitionView::new(partition, log.view()));
        view.set_leadership(Leadership { epoch: 1, leader: Some(id), is_own: true });
        directory.publish(view);
        let source = Source { id: Some(ID), ..Source::default() };
        let fetcher = MirrorFetcher::new(Arc::clone(&directory));
        Self { now, directory, fetcher, log, start: 0, source, events: VecDeque::new(), held: None }
    }

    /// Runs for 8 s, in which a response takes one tick.
    fn run(&mut self) -> Report {
        for _ in 0..80 {
            self.now = Now { instant: self.now.instant.after(TICK), wall: self.now.wall + 100 };
            let mut effects = Vec::new();
            self.events
                .drain(..)
                .chain([Event::Tick])
                .for_each(|event| self.fetcher.step(self.now, event, &mut effects));
            for effect in effects {
                match effect {
                    Effect::Ask(token, _, request) => {
                        self.events.push_back(Event::Answered(token, Box::new(Ok(self.source.answer(&request)))));
                    }
                    Effect::Copy(token, _, PartitionOp::Copy(copy)) => self.copy(token, &copy),
                    Effect::Copy(_, _, PartitionOp::DeleteRecords { before, .. }) => self.start = before,
                    Effect::Copy(..) => unreachable!(),
                    Effect::Propose(command) => decide(&self.directory, command),
                    Effect::Warm(job) => job.run(),
                }
            }
        }
        self.fetcher.reports().remove(0)
    }

    fn copy(&mut self, token: u64, copy: &SourceBatches) {
        assert_eq!(copy.at, self.log.log_end());
        let gap = copy.at..BatchHeader::parse(&copy.batches).map_or(copy.upto, |header| header.base_offset);
        let filler = (!gap.is_empty()).then(|| BatchHeader::filler(&gap, 1).to_vec());
        for mut batch in filler.into_iter().chain([copy.batches.to_vec()]).filter(|batch| !batch.is_empty()) {
            batch[12..16].copy_from_slice(&1_i32.to_be_bytes());
            self.log.append_replicated(&batch.into(), self.now).unwrap();
        }
        self.start = copy.source_start;
        if let Some(held) = &mut self.held {
            return held.push(token);
        }
        self.log.view().set_high_watermark(copy.upto);
        self.events.push_back(Event::Copied(token, ErrorCode::None));
    }

    fn restart(&mut self) {
        self.fetcher = MirrorFetcher::new(Arc::clone(&self.directory));
        self.events.clear();
    }

    fn end_and_stop(&mut self) -> (Offset, Option<Stop>) {
        let report = self.run();
        (report.end, report.stop)
    }
}

#[test]
fn an_idle_mirror_stays_level_and_follows_the_log_start() {
    let mut world = World::new(&[0, 2, 10]);
    world.source.start = 3;
    let report = world.run();
    assert_eq!((world.start, report.source_end, report.equal_in), (3, Some(12), Some(0)));
    assert!(world.now.wall - report.level_at <= 200, "{report:?}");
}

#[test]
fn a_mirror_skips_deleted_records_to_the_middle_of_a_batch_or_to_an_empty_log() {
    let mut world = World::new(&[0]);
    world.source.start = 21;
    world.source.batches = vec![batch(20, "new")];
    assert_eq!((world.end_and_stop(), world.start), ((22, None), 21));
    for start in [22, 50] {
        world.restart();
        world.source.start = start;
        world.source.batches = Vec::new();
        assert_eq!((world.end_and_stop(), world.start), ((start, None), start));
    }
}

#[test]
fn a_truncation_stops_the_mirror_for_good() {
    let mut world = World::new(&[0, 2]);
    world.source.batches.pop();
    assert_eq!(world.end_and_stop(), (4, Some(Stop::Truncated(2))));
    world.restart();
    world.source.batches.extend([batch(2, "old"), batch(4, "new")]);
    assert_eq!(world.end_and_stop(), (4, Some(Stop::Truncated(2))));
}

#[test]
fn a_shorter_source_is_forgiven_only_if_its_leader_was_deposed() {
    for (epoch, expected) in [(1, (6, None)), (0, (4, Some(Stop::Truncated(2))))] {
        let mut world = World::new(&[0, 2]);
        world.restart();
        world.source.batches.pop();
        assert_eq!(world.end_and_stop(), (4, Some(Stop::Truncated(2))));
        world.source.epoch = epoch;
        world.source.batches.extend([batch(2, "old"), batch(4, "new")]);
        assert_eq!(world.end_and_stop(), expected);
    }
}

#[test]
fn a_new_leader_compares_its_last_batch() {
    let mut world = World::new(&[0]);
    world.restart();
    world.source.batches = vec![batch(0, "new"), batch(2, "new")];
    assert_eq!(world.end_and_stop(), (2, Some(Stop::Differs(1))));
}

#[test]
fn a_gap_stops_only_a_mirror_that_was_behind_for_long() {
    for (away, base, expected) in
        [(30_000, 4, (6, None)), (90_000, 2, (4, None)), (90_000, 4, (2, Some(Stop::Stale(2))))]
    {
        let mut world = World::new(&[0]);
        world.restart();
        world.now.wall += away;
        world.source.batches.push(batch(base, "new"));
        assert_eq!(world.end_and_stop(), expected);
    }
}

#[test]
fn the_metadata_of_the_source_stop_a_mirror_while_they_say_so() {
    let mut world = World::new(&[0]);
    let cases = [
        (None, 0, Some(Stop::Gone)),
        (Some(Uuid::from_u128(8)), 0, Some(Stop::Recreated)),
        (Some(ID), 1 << 20, Some(Stop::EpochsMet)),
        (Some(ID), 0, None),
    ];
    for (id, epoch, stop) in cases {
        world.source.id = id;
        world.source.epoch = epoch;
        assert_eq!(world.end_and_stop(), (2, stop));
    }
}

#[test]
fn a_corrupt_batch_is_not_copied_and_an_old_one_is_converted() {
    for (new, position, end) in [(batch(2, "new"), 70, 4), (legacy_message(2, (1, 0), 5, [Some(b"k"), None]), 20, 3)] {
        let mut world = World::new(&[0]);
        world.source.batches.push(new);
        world.source.batches[1][position] ^= 3;
        assert_eq!(world.end_and_stop(), (2, Some(Stop::Corrupt(2))));
        world.source.batches[1][position] ^= 3;
        assert_eq!(world.end_and_stop(), (end, None));
        world.restart();
        assert_eq!(world.run().equal_in, Some(0));
    }
}

#[test]
fn records_that_went_before_their_copy_are_noted_unless_they_went_before_the_link() {
    let mut world = World::new(&[0]);
    world.source.start = 20;
    world.source.batches = vec![batch(20, "new")];
    assert_eq!((world.end_and_stop(), world.gaps()), ((22, None), vec![(2, 20)]));

    let mut world = World::unstarted();
    world.source.start = 20;
    world.source.batches = vec![batch(20, "new")];
    assert_eq!((world.end_and_stop(), world.gaps()), ((22, None), vec![]));

    let mut world = World::unstarted();
    world.run();
    world.restart();
    world.source.start = 20;
    world.source.batches = vec![batch(20, "new")];
    assert_eq!((world.end_and_stop(), world.gaps()), ((22, None), vec![(0, 20)]), "an earlier leader saw offset 0");
}

#[test]
fn the_copy_pauses_at_the_reserve_and_still_follows_the_log_start() {
    let mut world = World::new(&[0, 2]);
    world.directory.space().refresh(1_000, 100);
    world.source.batches.push(batch(4, "new"));
    world.run();
    world.source.start = 2;
    let report = world.run();
    assert_eq!((report.end, report.source_end, report.is_paused, world.start), (4, Some(6), true, 2));
    assert!(report.error.unwrap().contains("broker 1 has reached its reserve"));
    world.directory.space().refresh(1_000, 500);
    let report = world.run();
    assert_eq!((report.end, report.is_paused, report.error), (6, false, None));
}

#[test]
fn a_fetch_asks_for_as_much_as_the_line_delivers_in_two_seconds() {
    let mut session = Session::default();
    for (bytes, ms, limit) in
        [(0, 250, 256 << 10), (256 << 10, 20_000, 26_214), (26_000, 10, 3 << 20), (0, 5_000, 3 << 20)]
    {
        session.took(bytes, Duration::from_millis(ms));
        assert_eq!(session.fetch(i32::MAX, Duration::ZERO).max_bytes, limit);
    }
}

#[test]
fn a_higher_rate_applies_at_once() {
    let mut world = World::new(&[0]);
    world.source.batches.extend([batch(2, "new"), batch(4, "new")]);
    for (rate, end) in [("1", 4), ("1000000", 6)] {
        let mut image = Image::clone(&world.directory.image());
        let overrides = [("adopt.bytes.per.second".to_owned(), rate.to_owned())].into();
        apply(&mut image, &Entry::new(vec![Change::SetBrokerConfig { broker: None, overrides }])).unwrap();
        world.directory.publish_image(Arc::new(image));
        assert_eq!(world.run().end, end);
    }
}

#[test]
fn a_partition_without_commits_fetches_up_to_its_limit() {
    let mut world = World::new(&[]);
    world.source.batches = (0..100).map(|at| batch(at * 2, "new")).collect();
    world.held = Some(Vec::new());
    world.run();
    let held = world.held.take().unwrap();
    assert_eq!(held.len(), 64);
    world.events.extend(held.into_iter().map(|token| Event::Copied(token, ErrorCode::RequestTimedOut)));
    assert_eq!((world.end_and_stop(), world.fetcher.uncommitted_bytes()), ((200, None), 0));
}

#[test]
fn a_session_lists_only_changes_and_forgets_a_partition_before_its_next_attempt() {
    let need = |attempt, at| Some(NextRequest { attempt, topic_id: ID, leader_epoch: 0, ask: Ask::Batches(at, None) });
    let mut session = Session::default();
    let mut fetch = |changes: &[(i32, Option<NextRequest>)]| {
        changes.iter().for_each(|(number, need)| session.set(&("t".into(), *number), *need));
        let request = session.fetch(1, Duration::ZERO);
        session.continue_with(5);
        let listed = request.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.partition);
        let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions);
        (request.session_epoch, listed.collect::<Vec<_>>(), forgotten.collect::<Vec<_>>())
    };
    assert_eq!(fetch(&[(0, need(1, 0)), (1, need(2, 0))]), (0, vec![0, 1], vec![]));
    assert_eq!(fetch(&[(1, need(2, 9))]), (1, vec![1], vec![]));
    assert_eq!(fetch(&[(0, need(3, 0))]), (2, vec![], vec![0]));
    assert_eq!(fetch(&[(1, None)]), (3, vec![0], vec![1]));
}

#[test]
fn each_fetch_of_a_session_by_names_lists_a_topic_without_an_id() {
    let need = NextRequest { attempt: 1, topic_id: Uuid::nil(), leader_epoch: 0, ask: Ask::Batches(0, None) };
    let mut session = Session::default();
    session.set(&("t".into(), 0), Some(need));
    for _ in 0..2 {
        assert_eq!(session.fetch(1, Duration::ZERO).topics.len(), 1);
        session.continue_with(5);
    }
}

#[test]
fn the_tests_notice_their_mutations() {
    let scenarios: [(Mutation, fn()); 2] = [
        (Mutation::TrustLastBatch, a_new_leader_compares_its_last_batch),
        (Mutation::IgnoreStaleGap, a_gap_stops_only_a_mirror_that_was_behind_for_long),
    ];
    assert_noticed("the follower's tests", &scenarios);
}

#[test]
fn records_outlast_their_deletion_at_the_source_unless_a_gap_may_hide_tombstones() {
    for (policy, start, kept_from) in
        [("delete", 4, 0), ("delete", 9, 0), ("", 4, 0), ("", 9, 0), ("compact,delete", 4, 0), ("compact,delete", 9, 9)]
    {
        let config = BrokerConfig::new([("adopt.delete.delay.ms", "10000")]).unwrap();
        let mut world = World::of(mirrored_with(policy, config));
        world.source.batches = vec![batch(0, "old"), batch(2, "old")];
        world.run();
        world.source.start = start;
        world.source.batches = Vec::new();
        for expected in [kept_from, start] {
            assert_eq!((world.end_and_stop(), world.start), ((start, None), expected), "{policy}");
        }
    }
}

#[test]
fn only_a_checked_promotion_ends_the_delay_of_deletions() {
    for (kind, cut, start) in [(Promotion::Checked, 4, 3), (Promotion::Checked, 2, 2), (Promotion::Forced, 4, 0)] {
        let mut world = World::of(mirrored("delete"));
        world.source.batches = vec![batch(0, "old"), batch(2, "old")];
        world.run();
        world.source.start = 3;
        let at = world.run().partition;
        decide(&world.directory, Command::Adoption(AdoptionCommand::Promote(vec![at.topic], kind)));
        world.directory.partition(&at).unwrap().set_cut(Some(cut));
        world.run();
        assert_eq!(world.start, start, "{kind:?}");
    }
}

#[test]
fn a_new_leader_keeps_no_keys_from_before_a_gap() {
    let mut world = World::of(mirrored("compact,delete"));
    world.source.batches = vec![batch(0, "old")];
    world.run();
    world.source.start = 8;
    world.source.batches = vec![batch(8, "new")];
    world.run();
    world.restart();
    world.start = 0;
    assert_eq!((world.end_and_stop(), world.start), ((10, None), 8));
}

#[test]
fn an_untimely_deletion_is_noticed() {
    let scenarios: [(_, fn()); 2] = [
        (Mutation::DeleteWithSource, records_outlast_their_deletion_at_the_source_unless_a_gap_may_hide_tombstones),
        (Mutation::PromoteDeletedRecords, only_a_checked_promotion_ends_the_delay_of_deletions),
    ];
    assert_noticed("an_untimely_deletion_is_noticed", &scenarios);
}
