//! `ListOffsets` (key 2): returns the offset for a timestamp, or for one of the special timestamps.
//!
//! A lookup by timestamp has to read batches. If they are not in the page cache, a storage thread loads them first, for
//! a few partitions at a time. Remote batches are downloaded, for all partitions at once (rule B13).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ApiKey, ListOffsetsRequest, ListOffsetsResponse};
use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_storage::{ByTime, WarmJob};
use millrace_tier::Search;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset, Timestamp};

use super::access::Resource;
use super::answer::{LARGE_RESPONSE_ITEMS, Source};
use super::{Api, Context, Event, Progress, Step, Waiting, apps, lookup};
use crate::deadline;
use crate::remote::RemoteReadError;
use crate::wire::{self, WireError};

/// The API `ListOffsets`.
pub(super) const API: Api = Api { key: ApiKey::ListOffsets, min: 1, advertised_min: 1, max: 11, handle };

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// First version that knows [`MAX_TIMESTAMP`] (KIP-734).
const MAX_TIMESTAMP_FROM: i16 = 7;
/// First version that knows [`EARLIEST_LOCAL`] (KIP-405).
const EARLIEST_LOCAL_FROM: i16 = 8;
/// First version that knows [`LATEST_TIERED`] (KIP-1005).
const LATEST_TIERED_FROM: i16 = 9;
/// First version that knows [`EARLIEST_PENDING_UPLOAD`] (KIP-1023).
const PENDING_UPLOAD_FROM: i16 = 11;
/// First version with leader epochs (KIP-320).
const EPOCH_FROM: i16 = 4;
/// First version that knows `OFFSET_NOT_AVAILABLE` (KIP-207).
const NOT_AVAILABLE_FROM: i16 = 5;

/// `READ_COMMITTED` on the wire.
const READ_COMMITTED: i8 = 1;

/// The maximum number of partitions per request whose batches are loaded into the page cache at the same time.
const MAX_COLD: usize = 16;
/// How many times a lookup tries to load a partition's batches into the page cache before it tells the client to retry.
/// One try may not be enough, because the pages can be evicted before the lookup reads them.
const MAX_WARM_ROUNDS: u32 = 3;
/// How long a request without a timeout waits for the store. This is the default of Kafka's
/// `remote.list.offsets.request.timeout.ms`.
pub(super) const DEFAULT_TIMEOUT_MS: i32 = 30_000;
/// How long a search goes on after a failure of the store, so that clients do not retry in a tight loop (rule B16).
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ListOffsetsRequest = wire::decode(body.clone(), cx.version)?;
    if let Some(step) = apps::handle_list_offsets(cx, &request) {
        return step;
    }
    cx.audit_refusals(Operation::Describe, request.topics.iter().map(|topic| Resource::Topic(&topic.name)));
    let partitions = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let size = partitions().count();
    // A request for only earliest and latest offsets reads no records. So if it is large, a worker thread can build its
    // response. The response cache cannot detect that a log has grown. With `Source::Moment`, a cached response is
    // therefore reused only for requests that arrived before the broker began to build it.
    if size >= LARGE_RESPONSE_ITEMS
        && partitions().all(|wanted| matches!(wanted.timestamp, LATEST | EARLIEST | EARLIEST_LOCAL))
    {
        return cx.answer(
            API.key,
            size,
            Source::Moment,
            || Bytes::copy_from_slice(&body),
            move |cx| PendingListOffsets::new(request).ends(cx),
        );
    }
    let mut listing = PendingListOffsets::new(request);
    listing.begin(cx);
    if listing.is_done() { listing.reply(cx) } else { Ok(Step::Wait(Box::new(listing))) }
}

/// The position of a partition entry: `(i, j)` means `topics[i].partitions[j]`, in both request and response.
type ResponseIndex = (usize, usize);

/// A request in progress.
///
/// Invariants: `response` lists the same partitions as `request`, in the same order. If `warming` is empty, `cold` is
/// empty too.
struct PendingListOffsets {
    request: ListOffsetsRequest,
    response: ListOffsetsResponse,
    /// The page-cache reads in progress, by token. Each value is the partition's place in the request, and the number
    /// of reads started for that partition.
    warming: BTreeMap<u64, (ResponseIndex, u32)>,
    /// Partitions queued for a page-cache read.
    cold: VecDeque<ResponseIndex>,
    /// The searches that wait for the store. After a failure, each has the time at which it ends with an error.
    remote: BTreeMap<ResponseIndex, (Search, Option<Instant>)>,
    /// The end of the wait for the store (KIP-1075).
    timeout: Instant,
}

impl PendingListOffsets {
    fn new(request: ListOffsetsRequest) -> Self {
        let topics = request.topics.iter().map(|topic| {
            let partitions = vec![ListOffsetsPartitionResponse::default(); topic.partitions.len()];
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions)
        });
        let response = ListOffsetsResponse::default().with_topics(topics.collect());
        Self {
            request,
            response,
            warming: BTreeMap::new(),
            cold: VecDeque::new(),
            remote: BTreeMap::new(),
            timeout: Instant::NEVER,
        }
    }

    /// Looks up the requested offset of every partition.
    fn begin(&mut self, cx: &mut Context<'_>) {
        let timeout_ms = Some(self.request.timeout_ms).filter(|ms| *ms > 0).unwrap_or(DEFAULT_TIMEOUT_MS);
        self.timeout = deadline::after_ms(cx.now, timeout_ms);
        let image = cx.image();
        for response_index in self.refuse(cx) {
            self.look(cx, &image, response_index, 0);
        }
    }

    /// Builds the response to a request that asks only for earliest and latest offsets.
    fn ends(mut self, cx: &Context<'_>) -> ListOffsetsResponse {
        let image = cx.image();
        for response_index in self.refuse(cx) {
            let answer = self.find(cx, &image, response_index).map(|found| match found {
                Ok(Lookup::Known(found)) => Ok(found),
                Ok(Lookup::Search { .. }) => Err(ErrorCode::OffsetNotAvailable),
                Err(error) => Err(error),
            });
            if let Some(answer) = answer {
                self.put(cx.version, response_index, answer);
            }
        }
        self.response
    }

    /// Refuses the partitions that the client may not describe, and those that the request lists more than once.
    /// Returns the positions of the remaining partitions.
    fn refuse(&mut self, cx: &Context<'_>) -> Vec<ResponseIndex> {
        let twice = named_twice(&self.request);
        let mut refused = Vec::new();
        let mut valid = Vec::new();
        for (index, topic) in self.request.topics.iter().enumerate() {
            let is_allowed = cx.allows(Operation::Describe, Resource::Topic(&topic.name));
            for (at, wanted) in topic.partitions.iter().enumerate() {
                if !is_allowed {
                    refused.push(((index, at), ErrorCode::TopicAuthorizationFailed));
                } else if let Err(error) = cx.injected_in(&topic.name, wanted.partition_index) {
                    refused.push(((index, at), error));
                } else if twice.contains(&(&topic.name[..], wanted.partition_index)) {
                    refused.push(((index, at), ErrorCode::InvalidRequest));
                } else {
                    valid.push((index, at));
                }
            }
        }
        for (response_index, error) in refused {
            self.put(cx.version, response_index, Err(error));
        }
        valid
    }

    /// Looks up the requested offset for the partition at `response_index`; `None` if `response_index` is out of
    /// bounds.
    fn find(
        &self,
        cx: &Context<'_>,
        image: &Image,
        response_index: ResponseIndex,
    ) -> Option<Result<Lookup, ErrorCode>> {
        let topic = self.request.topics.get(response_index.0)?;
        Some(find(cx, image, &topic.name, topic.partitions.get(response_index.1)?, &self.request))
    }

    /// Looks up the offset of one partition. `rounds` counts the page-cache reads already done for it.
    fn look(&mut self, cx: &mut Context<'_>, image: &Image, response_index: ResponseIndex, rounds: u32) {
        let Some(found) = self.find(cx, image, response_index) else { return };
        let waited = self.remote.remove(&response_index);
        let (view, since, end) = match found {
            Ok(Lookup::Search { view, since, end }) => (view, since, end),
            Ok(Lookup::Known(found)) => return self.put(cx.version, response_index, Ok(found)),
            Err(error) => return self.put(cx.version, response_index, Err(error)),
        };
        let (mut search, fails_at) = waited.unwrap_or_else(|| (Search::new(since), None));
        let now = cx.now.instant;
        let answer = match cx.tiers(&view).search(&mut search, end.min(view.readable_end())) {
            Ok(ByTime::Cold(_)) if rounds >= MAX_WARM_ROUNDS => Err(ErrorCode::OffsetNotAvailable),
            Ok(ByTime::Cold(job)) => return self.warm(cx, response_index, rounds, job),
            // No readable record matches, but corruption hides a part of the log. The matching record may be there.
            Ok(ByTime::Found(None)) if view.hides(end) => Err(ErrorCode::KafkaStorageError),
            Ok(ByTime::Found(found)) => Ok(found),
            Err(RemoteReadError::Failed(error)) => Err(error.error_code()),
            Err(RemoteReadError::Remote { has_failed }) => {
                match fails_at.or_else(|| has_failed.then(|| now.after(FAILURE_PAUSE))) {
                    Some(at) if now >= at.min(self.timeout) => Err(ErrorCode::KafkaStorageError),
                    None if now >= self.timeout => Err(ErrorCode::RequestTimedOut),
                    fails_at => {
                        self.remote.insert(response_index, (search, fails_at));
                        return;
                    }
                }
            }
        };
        self.put(cx.version, response_index, answer);
    }

    fn is_done(&self) -> bool {
        self.warming.is_empty() && self.remote.is_empty()
    }

    /// Starts a page-cache read for a partition, or queues the partition if too many reads are pending.
    fn warm(&mut self, cx: &mut Context<'_>, response_index: ResponseIndex, rounds: u32, job: WarmJob) {
        if self.warming.len() < MAX_COLD {
            self.warming.insert(cx.warm(job), (response_index, rounds + 1));
        } else {
            self.cold.push_back(response_index);
        }
    }

    /// Stores the answer of a partition in the response.
    fn put(&mut self, version: i16, response_index: ResponseIndex, answer: Result<FoundOffset, ErrorCode>) {
        let topic = self.request.topics.get(response_index.0);
        let Some(index) =
            topic.and_then(|topic| topic.partitions.get(response_index.1)).map(|wanted| wanted.partition_index)
        else {
            return;
        };
        let topic = self.response.topics.get_mut(response_index.0);
        if let Some(slot) = topic.and_then(|topic| topic.partitions.get_mut(response_index.1)) {
            *slot = partition_response(version, index, answer);
        }
    }

    fn reply(&self, cx: &Context<'_>) -> Result<Step, WireError> {
        wire::encode_body(&self.response, cx.version).map(Step::Reply)
    }

    /// Looks up the partition whose batches are loaded, and then those that have waited for their turn.
    fn warmed(&mut self, cx: &mut Context<'_>, token: u64) {
        let Some((response_index, rounds)) = self.warming.remove(&token) else {
            unreachable!("the request has started this job")
        };
        let image = cx.image();
        self.look(cx, &image, response_index, rounds);
        while self.warming.len() < MAX_COLD
            && let Some(response_index) = self.cold.pop_front()
        {
            self.look(cx, &image, response_index, 0);
        }
    }

    /// Continues the searches that wait for the store. Each notices by itself that its time is over.
    fn search_store_again(&mut self, cx: &mut Context<'_>) {
        let image = cx.image();
        for response_index in self.remote.keys().copied().collect::<Vec<_>>() {
            self.look(cx, &image, response_index, 0);
        }
    }
}

impl Waiting for PendingListOffsets {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Warmed(token) => self.warmed(cx, token),
            Event::Downloaded | Event::Expired => self.search_store_again(cx),
            other => debug_assert!(false, "the request does not wait for {other:?}"),
        }
        if self.is_done() { self.reply(cx).map(Poll::Ready) } else { Ok(Poll::Pending) }
    }

    fn deadline(&self) -> Instant {
        let ends = self.remote.values().map(|(_, fails_at)| fails_at.map_or(self.timeout, |at| at.min(self.timeout)));
        ends.min().unwrap_or(Instant::NEVER)
    }
}

/// Returns the partitions that the request names more than once; Kafka answers each of them with `INVALID_REQUEST`.
fn named_twice(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let mut twice = BTreeSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (&topic.name[..], partition.partition_index);
            if !seen.insert(key) {
                twice.insert(key);
            }
        }
    }
    twice
}

/// The timestamp, the offset and the leader epoch of a record; `None` when no record matches the timestamp.
type FoundOffset = Option<(Timestamp, Offset, LeaderEpoch)>;

/// The answer for one partition, or the search that finds it.
enum Lookup {
    Known(FoundOffset),
    Search { view: Arc<PartitionView>, since: Option<Timestamp>, end: Offset },
}

fn find(
    cx: &Context<'_>,
    image: &Image,
    topic: &str,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
) -> Result<Lookup, ErrorCode> {
    let topic = lookup::topic_by_name(image, topic)?;
    let view = lookup::hosted(cx.directory, topic, wanted.partition_index)?;
    let asks_follower = request.replica_id.0 == lookup::DEBUGGING_REPLICA && view.leader_epoch().is_none();
    let epoch = if asks_follower {
        lookup::known(&view, wanted.current_leader_epoch).map(|()| view.epoch())?
    } else {
        lookup::led(&view, wanted.current_leader_epoch)?
    };
    let committed_only = request.isolation_level == READ_COMMITTED;
    let log = &view.log;
    // The replica sets this flag after it has moved the offsets, so it is read before them.
    let reports_latest = asks_follower || view.reports_latest();
    let latest = if committed_only { log.known_last_stable_offset() } else { Some(log.high_watermark()) };
    let end = latest.unwrap_or_else(|| log.log_start());
    let hidden = view.hides(end);
    let epoch_at = |offset: Offset| log.epoch_at(offset).unwrap_or(epoch);
    // The log start offset is always known. All other lookups depend on the high watermark. A new leader's high
    // watermark may be too low until the start of its epoch is committed (KIP-207). The last stable offset is also
    // unknown until a deletion of an open transaction's batches is replicated.
    if (!reports_latest || latest.is_none()) && !matches!(wanted.timestamp, EARLIEST | EARLIEST_LOCAL) {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let known = |offset: Option<Offset>| Ok(Lookup::Known(offset.map(|offset| (-1, offset, epoch_at(offset)))));
    let tiered = || {
        Some(log.tiered().offset_in(topic.settings.tier.as_ref()?.folder)).filter(|end| *end > 0 && topic.is_tiered())
    };
    match wanted.timestamp {
        LATEST if hidden => Err(ErrorCode::KafkaStorageError),
        LATEST => Ok(Lookup::Known(Some((-1, end, epoch)))),
        EARLIEST => known(Some(log.log_start())),
        EARLIEST_LOCAL if cx.version >= EARLIEST_LOCAL_FROM => known(Some(log.local_start())),
        LATEST_TIERED if cx.version >= LATEST_TIERED_FROM => {
            Ok(Lookup::Known(tiered().map(|end| (-1, end - 1, log.epoch_at(end - 1).unwrap_or(-1)))))
        }
        EARLIEST_PENDING_UPLOAD if cx.version >= PENDING_UPLOAD_FROM => {
            known(tiered().map(|end| end.max(log.log_start())))
        }
        MAX_TIMESTAMP if cx.version >= MAX_TIMESTAMP_FROM && hidden => Err(ErrorCode::KafkaStorageError),
        MAX_TIMESTAMP if cx.version >= MAX_TIMESTAMP_FROM => Ok(Lookup::Search { view, since: None, end }),
        timestamp if timestamp >= 0 => Ok(Lookup::Search { view, since: Some(timestamp), end }),
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

fn partition_response(
    version: i16,
    partition: i32,
    answer: Result<FoundOffset, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(partition);
    match answer {
        Ok(Some((timestamp, offset, epoch))) => {
            let response = response.with_timestamp(timestamp).with_offset(offset);
            if version >= EPOCH_FROM { response.with_leader_epoch(epoch) } else { response }
        }
        Ok(None) => response.with_timestamp(-1).with_offset(-1),
        Err(ErrorCode::OffsetNotAvailable) if version < NOT_AVAILABLE_FROM => {
            response.with_error_code(ErrorCode::LeaderNotAvailable.code()).with_timestamp(-1).with_offset(-1)
        }
        Err(error) => response.with_error_code(error.code()).with_timestamp(-1).with_offset(-1),
    }
}
