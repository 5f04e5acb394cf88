//! `Fetch` (key 1): returns record batches from many partitions, with long poll and incremental sessions (KIP-227).
//!
//! A fetch sends no message to the replicas. It reads the read-only view that each replica publishes, and returns
//! slices of the memory-mapped segments. If it finds too few records, it sets watches and waits. A watch asks a replica
//! to report when its high watermark moves.
//!
//! In a fetch session, the watch of a partition without new records stays set. Later fetches skip that partition until
//! its high watermark moves, so idle partitions add nothing to the cost of a fetch.
//!
//! A `read_committed` fetch uses the same watches. New records become stable only when the high watermark passes them
//! or a marker, so the last stable offset needs no watch of its own.
//!
//! A fetch waits until it has `min_bytes` of records. It is answered sooner if it has an error, reaches a size limit,
//! or reads from a segment that is not the log's last. The first batch may exceed the size limits (KIP-74). Errors
//! follow Kafka (KIP-320, KIP-392, KIP-951), with these additions:
//!
//! - An offset that is corrupt, not durable after a failed flush, or fails to download gets KAFKA_STORAGE_ERROR.
//! - A replica id that is not negative gets INVALID_REQUEST, since followers use another protocol.
//!
//! A fetch in a session reads only the partitions that had records or an error in the last fetch, have not been in a
//! response yet, or have notified the connection of a change.
//!
//! | file | job |
//! | --- | --- |
//! | `open.rs` | applies the request to its session, and lists the partitions to read |
//! | `waiting.rs` | reads them, and decides whether to wait for more |
//! | `read.rs`, `reading.rs` | the read of one partition, and its result |
//! | `respond.rs` | builds the response, and notes in the session what it has sent |

mod open;
mod read;
mod reading;
mod respond;
mod waiting;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use self::open::Target;
use self::reading::Reading;
use self::waiting::PendingFetch;
use super::access::Resource;
use super::{Api, Context, Step};
use crate::fetch_session::{FINAL_EPOCH, INITIAL_EPOCH, NO_SESSION};
use crate::wire::{self, WireError};

/// The API `Fetch`.
pub(super) const API: Api = Api { key: ApiKey::Fetch, min: 4, advertised_min: 4, max: 18, handle };

/// First version with fetch sessions.
const SESSION_FROM: i16 = 7;
/// First version that can read from a follower, and has the consumer's rack (KIP-392).
const FOLLOWERS_FROM: i16 = 11;
/// First version that names topics by id.
const TOPIC_ID_FROM: i16 = 13;
/// First version that carries the replica's id in a tagged field.
const REPLICA_STATE_FROM: i16 = 15;
/// First version with the leaders' endpoints (KIP-951).
const LEADER_FROM: i16 = 16;

/// `READ_COMMITTED` on the wire.
const READ_COMMITTED: i8 = 1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let mut request: FetchRequest = wire::decode(body, cx.version)?;
    if is_follower(&request, cx.version) {
        return refuse_follower(cx, &request);
    }
    let Some(allowed) = cx.connection.throttle.fetch_bytes(&cx.shared.quotas, cx.now.instant) else {
        return answer_over_quota(cx, request);
    };
    request.max_bytes = request.max_bytes.min(i32::try_from(allowed).unwrap_or(i32::MAX));
    match open::open(cx, &request) {
        Ok(opened) => PendingFetch::begin(cx, &request, opened),
        Err(error) => respond::refusal(cx, error),
    }
}

/// Answers a client that is over its quota, without any partition. The request's changes to its session still apply.
///
/// No new session is created. Clients ignore the session id in such a response, so the session would stay unused.
fn answer_over_quota(cx: &mut Context<'_>, mut request: FetchRequest) -> Result<Step, WireError> {
    if request.session_epoch == INITIAL_EPOCH {
        request.session_epoch = FINAL_EPOCH;
    }
    match open::open(cx, &request) {
        Ok(opened) => {
            let session_id = if opened.session.is_some() { request.session_id } else { NO_SESSION };
            respond::with_partitions(cx, session_id, std::iter::empty(), false)
        }
        Err(error) => respond::refusal(cx, error),
    }
}

/// Whether the fetch comes from an Apache Kafka follower, which is the only sender of a non-negative replica id.
/// Consumers send a negative id, and Millrace's followers use their own protocol.
fn is_follower(request: &FetchRequest, version: i16) -> bool {
    let replica = if version >= REPLICA_STATE_FROM { request.replica_state.replica_id } else { request.replica_id };
    replica.0 >= 0
}

/// Rejects a Kafka follower's fetch with `INVALID_REQUEST` for every partition. A client that may not act as a broker
/// gets `TOPIC_AUTHORIZATION_FAILED` instead, as in Kafka.
fn refuse_follower(cx: &mut Context<'_>, request: &FetchRequest) -> Result<Step, WireError> {
    let is_broker = cx.may(Operation::ClusterAction, Resource::Cluster);
    let error = if is_broker { ErrorCode::InvalidRequest } else { ErrorCode::TopicAuthorizationFailed };
    let refused = Reading::refused(None, error);
    let targets = Target::of_request(request, cx.version);
    respond::with_partitions(cx, NO_SESSION, targets.iter().map(|target| (target, &refused)), false)
}
