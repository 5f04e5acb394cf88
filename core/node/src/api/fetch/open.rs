//! Determines which partitions a fetch reads: those listed in the request, or those of its fetch session that may have
//! something new to report ("pending" partitions).

use std::sync::Arc;

use kafka_protocol::messages::FetchRequest;
use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::{SESSION_FROM, TOPIC_ID_FROM};
use crate::api::Context;
use crate::fetch_session::{
    FINAL_EPOCH, FetchPosition, FetchSession, INITIAL_EPOCH, NO_SESSION, PartitionKey, SharedSession, SlotId, TopicKey,
};

/// The longest name of a topic, in bytes.
const MAX_NAME_LEN: usize = 249;

/// One partition of a fetch.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) key: PartitionKey,
    pub(super) wanted: FetchPosition,
    /// The partition's slot in the fetch session.
    pub(super) slot: Option<SlotId>,
}

/// The session of a fetch.
#[derive(Debug)]
pub(super) struct InSession {
    pub(super) session: SharedSession,
    /// The session epoch that the client's next fetch must carry. If the session has a different epoch when this fetch
    /// ends, the client has already sent a later fetch.
    pub(super) next_epoch: i32,
}

/// A fetch that is ready to begin.
#[derive(Debug)]
pub(super) struct OpenedFetch {
    pub(super) session: Option<InSession>,
    /// Whether the response has every partition, not only changed ones.
    pub(super) is_full: bool,
    pub(super) targets: Vec<Target>,
}

impl Target {
    /// Returns the partitions that a request names.
    pub(super) fn of_request(request: &FetchRequest, version: i16) -> Vec<Self> {
        let mut targets = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
        for topic in &request.topics {
            let key = topic_key(version, &topic.topic, topic.topic_id);
            targets.extend(topic.partitions.iter().map(|partition| Self {
                key: PartitionKey { topic: key.clone(), partition: partition.partition },
                wanted: FetchPosition {
                    offset: partition.fetch_offset,
                    max_bytes: usize::try_from(partition.partition_max_bytes).unwrap_or(0),
                    leader_epoch: partition.current_leader_epoch,
                    last_epoch: partition.last_fetched_epoch,
                },
                slot: None,
            }));
        }
        targets
    }
}

fn topic_key(version: i16, name: &str, id: uuid::Uuid) -> TopicKey {
    if version >= TOPIC_ID_FROM { TopicKey::Id(id) } else { TopicKey::Name(Arc::from(name)) }
}

/// Finds, creates or closes the session according to KIP-227.
///
/// # Errors
/// The error code for the whole request: the session is unknown, or its epoch differs from the client's.
pub(super) fn open(cx: &mut Context<'_>, request: &FetchRequest) -> Result<OpenedFetch, ErrorCode> {
    let named = Target::of_request(request, cx.version);
    // A session keeps its topic names in memory, so a name longer than any valid topic name must not enter a session.
    let has_long_name = request.topics.iter().any(|topic| topic.topic.len() > MAX_NAME_LEN);
    match request.session_epoch {
        _ if cx.version < SESSION_FROM => Ok(sessionless(cx, named)),
        INITIAL_EPOCH if has_long_name => Ok(sessionless(cx, named)),
        INITIAL_EPOCH | FINAL_EPOCH => {
            if request.session_id != NO_SESSION && own_session(cx, request.session_id).is_some() {
                cx.shared.fetch_sessions.remove(request.session_id);
            }
            Ok(if request.session_epoch == INITIAL_EPOCH { new_session(cx, named) } else { sessionless(cx, named) })
        }
        _ if has_long_name => Err(ErrorCode::InvalidTopicException),
        _ => incremental(cx, request, named),
    }
}

/// Returns the session `id`, unless another client has opened it. Session ids can be guessed, and a session reveals
/// the partitions that its client reads.
fn own_session(cx: &Context<'_>, id: i32) -> Option<SharedSession> {
    let viewer = cx.viewer();
    cx.shared.fetch_sessions.get(id).filter(|session| viewer.is_none() || session.lock().viewer() == viewer.as_ref())
}

/// Opens a fetch outside a session.
fn sessionless(cx: &mut Context<'_>, targets: Vec<Target>) -> OpenedFetch {
    assign_watches(cx, NO_SESSION);
    cx.connection.watches.take_fired();
    OpenedFetch { session: None, is_full: true, targets }
}

/// Opens a full fetch and creates a session for it. Falls back to a sessionless fetch if the session cache is full.
fn new_session(cx: &mut Context<'_>, targets: Vec<Target>) -> OpenedFetch {
    let uses_topic_ids = cx.version >= TOPIC_ID_FROM;
    let owner = cx.connection.owner(&cx.image());
    let sessions = &cx.shared.fetch_sessions;
    let created = sessions.create(cx.now.instant, uses_topic_ids, cx.connection.id, cx.viewer(), &owner, targets.len());
    let Some(session) = created else { return sessionless(cx, targets) };
    let mut locked = session.lock();
    assign_watches(cx, locked.id());
    follow_acls(cx, &mut locked);
    for target in targets {
        locked.want(target.key, target.wanted);
    }
    let targets = pending(&locked);
    let next_epoch = locked.epoch();
    drop(locked);
    OpenedFetch { session: Some(InSession { session, next_epoch }), is_full: true, targets }
}

/// Opens an incremental fetch: applies the request's changes to the session, and returns the session's partitions that
/// need to be read.
fn incremental(cx: &mut Context<'_>, request: &FetchRequest, named: Vec<Target>) -> Result<OpenedFetch, ErrorCode> {
    let session = own_session(cx, request.session_id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
    let mut locked = session.lock();
    if locked.epoch() != request.session_epoch {
        return Err(ErrorCode::InvalidFetchSessionEpoch);
    }
    if locked.uses_topic_ids() != (cx.version >= TOPIC_ID_FROM) {
        return Err(ErrorCode::FetchSessionTopicIdError);
    }
    if locked.owner() != cx.connection.id || cx.connection.watches.session() != locked.id() {
        assign_watches(cx, locked.id());
        locked.take_over(cx.connection.id);
    }
    follow_acls(cx, &mut locked);
    // An injected error must reach idle partitions too.
    if cx.connection.injected.is_some() {
        locked.set_all_pending();
    }
    for partition in cx.connection.watches.take_fired() {
        locked.fired(&partition);
    }
    for target in named {
        locked.want(target.key, target.wanted);
    }
    for topic in &request.forgotten_topics_data {
        let topic_key = topic_key(cx.version, &topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            let key = PartitionKey { topic: topic_key.clone(), partition: *partition };
            if let Some(partition) = locked.forget(&key) {
                cx.unwatch(partition);
            }
        }
    }
    if locked.len() == 0 {
        cx.shared.fetch_sessions.remove(locked.id());
        return Ok(sessionless(cx, Vec::new()));
    }
    if !cx.shared.fetch_sessions.touch(locked.id(), cx.now.instant, locked.len()) {
        return Err(ErrorCode::FetchSessionIdNotFound);
    }
    locked.advance_epoch();
    let targets = pending(&locked);
    let next_epoch = locked.epoch();
    drop(locked);
    Ok(OpenedFetch { session: Some(InSession { session, next_epoch }), is_full: false, targets })
}

/// Makes the fetch read all partitions of its session if the metadata have changed. A fetch skips idle partitions, so
/// its client would not learn otherwise that it has lost the permission to read them.
#[mutation(TrustIdlePartitions)]
fn follow_acls(cx: &Context<'_>, session: &mut FetchSession) {
    if cx.authorizer().is_enabled() {
        session.check_again_unless(cx.image().epoch());
    }
}

fn pending(session: &FetchSession) -> Vec<Target> {
    let target = |(slot, key, wanted)| Target { key, wanted, slot: Some(slot) };
    session.pending().into_iter().map(target).collect()
}

/// Records that the connection's high watermark watches now belong to the fetch session with the id `session`. If they
/// belonged to a different session, cancels them.
fn assign_watches(cx: &mut Context<'_>, session: i32) {
    if cx.connection.watches.session() != session {
        let cancelled = cx.connection.watches.assign(session);
        cx.out.cancelled.extend(cancelled);
    }
}
