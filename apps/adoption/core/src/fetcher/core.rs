//! Finds the mirrors that this broker leads, sends their requests within the limits, and hands out the responses.
//!
//! Each of our brokers has one request in flight to each broker of the source, in a fetch session. A request asks for
//! as many bytes as the connection has lately delivered in 2 s, up to 3 MiB. A slow response fails only if its bytes
//! stop arriving. Up to 16 MiB of copied records for a partition, and 64 MiB in all, may wait for their Raft commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_host::admin;
use millrace_metadata::adoption::AdoptionCommand;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Command, Image, Topic};
use millrace_replica::{Core, PartitionOp, PartitionView};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Timestamp, TopicPartition};

use super::partition::{Partition, Uncommitted};
use super::routes::Routes;
use super::session::{NextRequest, Session};
use super::space::Disks;
use super::{Effect, Event, Key, TICK, deletions};
use crate::report::Report;

/// No fetch is sent while this much waits for its commit.
const UNCOMMITTED: Uncommitted = Uncommitted { copies: 16_384, bytes: 64 << 20 };
/// The time for which the source may hold a fetch.
const WAIT: Duration = Duration::from_millis(250);
/// The same while copies wait for their commit, since a partition at its limit can join only the next fetch.
const BUSY_WAIT: Duration = Duration::from_millis(20);
/// The interval of Metadata requests, and of proposals of the same stop.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The interval of Metadata requests while a partition has no leader at the source.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(300);
/// The most jobs that a tick starts to load last batches.
const MAX_WARM_JOBS: usize = 64;
/// The most gaps in one command, so that its entry stays below 1 MiB.
const GAPS_PER_NOTE: usize = 2_000;

#[derive(Debug)]
enum PendingRequest {
    Metadata,
    Fetch(i32, Now),
    Lookup(i32, BTreeMap<Key, NextRequest>),
}

/// Copies the source's batches into the mirrors that this broker leads.
#[derive(Debug)]
pub struct MirrorFetcher {
    directory: Arc<Directory>,
    /// The directory's generation for which `partitions` is complete.
    generation: Option<u64>,
    now: Instant,
    wall: Timestamp,
    partitions: BTreeMap<Key, Partition>,
    sessions: Sessions,
    last_token: u64,
    asked: BTreeMap<u64, PendingRequest>,
    /// The partition, attempt and bytes of each copy that waits for its commit.
    copies: BTreeMap<u64, (Key, u64, usize)>,
    uncommitted: Uncommitted,
    /// The token and time of the last Metadata request.
    refreshed: Option<(u64, Instant)>,
    propose_at: Instant,
    bytes_per_second: Option<u64>,
    /// The rate that the disks allow.
    disk_rate: Option<u64>,
    /// The time until which the fetched bytes have used up the lower of both rates.
    paid_at: Instant,
}

/// The session with each broker of the source.
#[derive(Debug, Default)]
struct Sessions(BTreeMap<i32, Session>);

impl Sessions {
    /// Changes a partition, and moves its need to the right session.
    fn change<T>(&mut self, key: &Key, partition: &mut Partition, change: impl FnOnce(&mut Partition) -> T) -> T {
        let before = partition.need();
        let result = change(partition);
        let after = partition.need();
        if before != after {
            before.into_iter().for_each(|(broker, _)| self.of(broker).set(key, None));
            after.into_iter().for_each(|(broker, need)| self.of(broker).set(key, Some(need)));
        }
        result
    }

    fn of(&mut self, broker: i32) -> &mut Session {
        self.0.entry(broker).or_default()
    }
}

impl Core for MirrorFetcher {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        self.now = now.instant;
        self.wall = now.wall;
        match event {
            Event::Tick => {
                self.find_mirrors();
                self.tend(out);
                self.refresh(out);
            }
            Event::Answered(token, result) => self.answered(now, token, *result, out),
            Event::Copied(token, code) => self.copied(token, code),
        }
        self.send(now, out);
    }
}

impl MirrorFetcher {
    /// Creates the fetcher of the broker that has this directory.
    #[must_use]
    pub fn new(directory: Arc<Directory>) -> Self {
        Self {
            directory,
            generation: None,
            now: Instant::ZERO,
            wall: 0,
            partitions: BTreeMap::new(),
            sessions: Sessions::default(),
            last_token: 0,
            asked: BTreeMap::new(),
            copies: BTreeMap::new(),
            uncommitted: Uncommitted::default(),
            refreshed: None,
            propose_at: Instant::ZERO,
            bytes_per_second: None,
            disk_rate: None,
            paid_at: Instant::ZERO,
        }
    }

    /// The bytes that were handed to replicas, and wait for their commit.
    #[must_use]
    pub const fn uncommitted_bytes(&self) -> usize {
        self.uncommitted.bytes
    }

    /// Describes the adopted partitions that this broker leads, also without a link.
    #[must_use]
    pub fn reports(&self) -> Vec<Report> {
        let image = self.directory.image();
        let report = |(topic, view, epoch): (&Arc<Topic>, Arc<PartitionView>, LeaderEpoch)| {
            let adopted = topic.adopted.as_ref()?;
            let number = view.partition.partition;
            let known = self.partitions.get(&(Arc::clone(&topic.name), number)).filter(|one| one.topic.id == topic.id);
            let progress = known.map(|one| &one.progress);
            let following = known.filter(|_| topic.is_mirror());
            let stop = adopted.stopped.get(&number).copied().or_else(|| following?.stop(self.now));
            let is_behind = |one: &&Partition| one.progress.source_end > Some(view.log.log_end());
            let pause = following.filter(is_behind).and_then(|one| one.lack_of_space.clone());
            let open = view.log.open_transactions().into_iter().filter(|_| topic.is_mirror());
            Some(Report {
                partition: view.partition,
                epoch,
                start: view.log.log_start(),
                stable: view.log.last_stable_offset(),
                end: view.log.high_watermark(),
                cut: view.cut(),
                aborted: view.aborted_at_cut(),
                open: open.map(|one| (one.producer.id, one.producer.epoch, one.first_offset)).collect(),
                source_end: progress.and_then(|progress| progress.source_end),
                equal_in: following.filter(|one| one.epoch == epoch).and_then(Partition::equal_in),
                level_at: progress.map_or(0, |progress| progress.level_at).max(adopted.level_at),
                copied_per_second: following.map_or(0, |one| one.progress.copied_per_second),
                added_per_second: following.map_or(0, |one| one.progress.added_per_second),
                stop: stop.filter(|_| topic.is_mirror()),
                is_paused: pause.is_some() && stop.is_none(),
                error: pause.or_else(|| following?.error.clone()).filter(|_| stop.is_none()),
                at: Some(self.wall),
                confirmed_at: following.and_then(|one| one.confirmed_at),
            })
        };
        led(&self.directory, &image).filter_map(report).collect()
    }

    fn find_mirrors(&mut self) {
        let generation = self.directory.generation();
        if self.generation.replace(generation) == Some(generation) {
            return;
        }
        let image = self.directory.image();
        if self.bytes_per_second != image.adopt_bytes_per_second() {
            // Under a very low limit, one batch uses up days.
            self.bytes_per_second = image.adopt_bytes_per_second();
            self.paid_at = self.now;
        }
        let source = image.link().map(|link| &link.cluster_id);
        let mut former = std::mem::take(&mut self.partitions);
        for (topic, view, epoch) in led(&self.directory, &image) {
            if topic.adopted.as_ref().map(|adopted| &adopted.source_cluster) != source {
                continue;
            }
            let key = (Arc::clone(&topic.name), view.partition.partition);
            let old = former.get(&key).filter(|old| Arc::ptr_eq(&old.view, &view));
            let is_same = old.is_some_and(|old| old.epoch == epoch);
            let stop = old.and_then(|old| old.final_stop);
            let kept = is_same.then(|| former.remove(&key)).flatten();
            let mut partition = kept.unwrap_or_else(|| Partition::new(Arc::clone(topic), view, epoch));
            self.sessions.change(&key, &mut partition, |one| {
                one.topic = Arc::clone(topic);
                one.final_stop = stop;
            });
            partition.notes_gaps = image.membership().supports(Feature::MirrorGaps);
            partition.delete_delay = deletions::delay(&image, topic);
            self.partitions.insert(key, partition);
        }
        for (key, mut partition) in former {
            self.sessions.change(&key, &mut partition, |partition| partition.route = None);
        }
    }

    /// Begins the attempts that are due, updates the progress, and proposes the findings that the metadata lack.
    fn tend(&mut self, out: &mut Vec<Effect>) {
        let now = self.now;
        let mut stops = Vec::new();
        let mut jobs = Vec::new();
        let mut disks = Disks::new(&self.directory);
        let mut gaps = Vec::new();
        for (key, partition) in &mut self.partitions {
            let lack = partition.follows().then(|| disks.lack(&partition.topic, key.1)).flatten();
            partition.set_lack_of_space(now, lack);
            if partition.has_overdue_deletion(now) {
                self.sessions.change(key, partition, |partition| partition.pause(now));
            }
            if let Some(before) = partition.released_start(now) {
                // The log start shows the outcome, so the token is not kept.
                self.last_token += 1;
                let deletion = PartitionOp::DeleteRecords { before, deadline: now.after(deletions::RETRY) };
                out.push(Effect::Copy(self.last_token, partition.view.partition, deletion));
            }
            gaps.extend(partition.unnoted_gap().map(|gap| (partition.view.partition, gap)));
            if jobs.len() < MAX_WARM_JOBS && partition.may_begin(now) {
                self.last_token += 1;
                jobs.extend(self.sessions.change(key, partition, |partition| partition.begin(now, self.last_token)));
            }
            let session = partition.route.and_then(|route| self.sessions.0.get(&route.broker));
            partition.measure(now, session.and_then(|session| session.heard_of(key)));
            let stop = partition.final_stop.filter(|_| partition.topic.is_mirror() && !partition.is_stop_stored());
            stops.extend(stop.map(|stop| (partition.view.partition, stop)));
        }
        out.extend(jobs.into_iter().map(Effect::Warm));
        self.disk_rate = disks.bytes_per_second();
        if !(stops.is_empty() && gaps.is_empty()) && self.propose_at <= now {
            self.propose_at = now.after(if gaps.is_empty() { REFRESH_INTERVAL } else { LEADERLESS_INTERVAL });
            gaps.truncate(GAPS_PER_NOTE);
            let stops = (!stops.is_empty()).then_some(AdoptionCommand::Stop(stops));
            let notes = stops.into_iter().chain((!gaps.is_empty()).then_some(AdoptionCommand::Gaps(gaps)));
            out.extend(notes.map(|note| Effect::Propose(Command::Adoption(note))));
        }
    }

    fn rate(&self) -> Option<u64> {
        self.bytes_per_second.into_iter().chain(self.disk_rate).min()
    }

    fn refresh(&mut self, out: &mut Vec<Effect>) {
        let following = || self.partitions.values().filter(|partition| partition.follows());
        if let Some((token, at)) = self.refreshed {
            let is_searching = || {
                !self.asked.contains_key(&token)
                    && following().any(|one| one.route.is_none() && one.stop(self.now).is_none())
            };
            // A request that hangs at a dead broker does not hold up the next one, which takes another connection.
            if self.now < at.after(LEADERLESS_INTERVAL) || (self.now < at.after(REFRESH_INTERVAL) && !is_searching()) {
                return;
            }
        }
        let names: BTreeSet<&str> = following().map(|partition| &*partition.topic.name).collect();
        if names.is_empty() {
            return;
        }
        let request = admin::metadata(&Vec::from_iter(names));
        self.last_token += 1;
        self.refreshed = Some((self.last_token, self.now));
        self.asked.insert(self.last_token, PendingRequest::Metadata);
        out.push(Effect::Ask(self.last_token, Target::Any, Box::new(request.into())));
    }

    fn send(&mut self, now: Now, out: &mut Vec<Effect>) {
        let is_paid = self.rate().is_none() || self.paid_at <= now.instant.after(TICK);
        if !is_paid || !self.uncommitted.is_below(UNCOMMITTED) {
            return;
        }
        let max_bytes = self.rate().and_then(|rate| i32::try_from(rate / 4).ok()).unwrap_or(i32::MAX);
        let wait = if self.copies.is_empty() { WAIT } else { BUSY_WAIT };
        for (&broker, session) in &mut self.sessions.0 {
            if session.is_busy || session.is_unused() || now.instant < session.not_before {
                continue;
            }
            let (request, asked) = match session.lookup() {
                Some((request, needs)) => (RequestKind::from(request), PendingRequest::Lookup(broker, needs)),
                None => (session.fetch(max_bytes, wait).into(), PendingRequest::Fetch(broker, now)),
            };
            session.is_busy = true;
            self.last_token += 1;
            self.asked.insert(self.last_token, asked);
            out.push(Effect::Ask(self.last_token, Target::Broker(broker), Box::new(request)));
        }
    }

    fn answered(&mut self, now: Now, token: u64, result: Result<ResponseKind, ClientError>, out: &mut Vec<Effect>) {
        let Some(asked) = self.asked.remove(&token) else { return };
        if let PendingRequest::Fetch(broker, _) | PendingRequest::Lookup(broker, _) = asked {
            self.sessions.of(broker).is_busy = false;
        }
        let cause = |result: Result<_, ClientError>| result.err().map(|error| error.to_string()).unwrap_or_default();
        match (asked, result) {
            (PendingRequest::Metadata, Ok(ResponseKind::Metadata(mut response))) => {
                let routes = Routes::new(&mut response);
                for (key, partition) in self.partitions.iter_mut().filter(|(_, partition)| partition.follows()) {
                    let Some(route) = routes.of(&partition.topic, key.1) else { continue };
                    self.sessions.change(key, partition, |partition| partition.routed(now.instant, route));
                }
            }
            (PendingRequest::Metadata, result) => {
                let cause = cause(result);
                let waiting = self.partitions.values_mut().filter(|partition| partition.route.is_none());
                waiting.for_each(|partition| partition.error = Some(cause.clone()));
            }
            (PendingRequest::Fetch(broker, sent_at), Ok(ResponseKind::Fetch(response))) => {
                match ErrorCode::from_code(response.error_code) {
                    ErrorCode::None => self.fetched(now, broker, sent_at, response, out),
                    ErrorCode::FetchSessionTopicIdError
                    | ErrorCode::FetchSessionIdNotFound
                    | ErrorCode::InvalidFetchSessionEpoch => self.end_session(broker),
                    code => self.lose(broker, &format!("the source answers {code}")),
                }
            }
            (PendingRequest::Lookup(broker, needs), Ok(ResponseKind::ListOffsets(response))) => {
                self.listed(broker, needs, &response);
            }
            (PendingRequest::Fetch(broker, _) | PendingRequest::Lookup(broker, _), result) => {
                self.lose(broker, &cause(result))
            }
        }
    }

    fn end_session(&mut self, broker: i32) {
        let session = self.sessions.of(broker);
        session.continue_with(0);
        session.not_before = self.now.after(TICK);
    }

    /// Lets the partitions of `broker` look for their leaders again.
    fn lose(&mut self, broker: i32, cause: &str) {
        self.end_session(broker);
        for key in self.sessions.of(broker).keys() {
            let Some(partition) = self.partitions.get_mut(&key) else { continue };
            self.sessions.change(&key, partition, |partition| partition.lose_route(self.now, cause.to_owned()));
        }
    }

    fn fetched(&mut self, now: Now, broker: i32, sent: Now, response: FetchResponse, out: &mut Vec<Effect>) {
        let session = self.sessions.of(broker);
        let sent_at = sent.wall;
        session.continue_with(response.session_id);
        // A throttled response is empty whatever the partitions hold.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return;
        }
        session.heard(sent_at);
        let mut received = 0;
        for topic in response.responses {
            let Some(name) = self.sessions.of(broker).name_of(&topic) else { continue };
            for data in topic.partitions {
                let key = (Arc::clone(&name), data.partition_index);
                let size = data.records.as_ref().map_or(0, |bytes| bytes.len());
                received += size as u64;
                let Some(need) = self.sessions.of(broker).answered(&key, size > 0) else { continue };
                let Some(partition) = self.partitions.get_mut(&key).filter(|one| one.need() == Some((broker, need)))
                else {
                    continue;
                };
                let Some(copy) = self.sessions.change(&key, partition, |one| one.fetched(now, sent_at, need, data))
                else {
                    continue;
                };
                self.last_token += 1;
                self.uncommitted.add(copy.batches.len());
                self.copies.insert(self.last_token, (key, need.attempt, copy.batches.len()));
                out.push(Effect::Copy(self.last_token, partition.view.partition, PartitionOp::Copy(Box::new(copy))));
            }
        }
        self.sessions.of(broker).took(received, now.instant.since(sent.instant));
        if let Some(rate) = self.rate() {
            self.paid_at =
                self.paid_at.max(now.instant).after(Duration::from_micros(received * 1_000_000 / rate.max(1)));
        }
    }

    fn listed(&mut self, broker: i32, needs: BTreeMap<Key, NextRequest>, response: &ListOffsetsResponse) {
        let rows = response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|row| ((topic.name.as_str(), row.partition_index), (row.error_code, row.offset)))
        });
        let rows: BTreeMap<_, _> = rows.collect();
        for (key, need) in needs {
            let Some(partition) = self.partitions.get_mut(&key).filter(|one| one.need() == Some((broker, need))) else {
                continue;
            };
            let (code, offset) = rows.get(&(&*key.0, key.1)).copied().unwrap_or((0, -1));
            self.sessions.change(&key, partition, |one| one.listed(self.now, need, ErrorCode::from_code(code), offset));
        }
    }

    fn copied(&mut self, token: u64, code: ErrorCode) {
        let Some((key, attempt, bytes)) = self.copies.remove(&token) else { return };
        self.uncommitted.remove(bytes);
        if let Some(partition) = self.partitions.get_mut(&key).filter(|partition| partition.attempt == attempt) {
            self.sessions.change(&key, partition, |partition| partition.copied(self.now, bytes, code));
        }
    }
}

/// The partitions of adopted topics that this broker leads, each with its epoch.
fn led<'a>(
    directory: &'a Directory,
    image: &'a Image,
) -> impl Iterator<Item = (&'a Arc<Topic>, Arc<PartitionView>, LeaderEpoch)> {
    image.topics().filter(|topic| topic.adopted.is_some()).flat_map(move |topic| {
        (0..topic.partition_count()).filter_map(move |number| {
            let view = directory.partition(&TopicPartition::new(topic.id, number))?;
            let epoch = view.leader_epoch()?;
            Some((topic, view, epoch))
        })
    })
}
