//! Opens, continues and closes share sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{MAX_SHARE_MEMBER_ID, Refusal, ShareCall, ShareOrigin};
use millrace_pools::Kind;
use millrace_replica::ConnectionId;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::check_supported;
use super::part::Part;
use crate::api::access::Resource;
use crate::api::{Context, Outbox, groups};
use crate::call::Call;
use crate::connection_state::{ConnectionState, ShareSession, ShareSessionKey};
use crate::front_state::FrontState;

/// The session epoch that opens a session.
const OPEN_EPOCH: i32 = 0;
/// The session epoch that closes a session.
const CLOSE_EPOCH: i32 = -1;

/// The most partitions of one session, and of one request.
const MAX_PARTITIONS: usize = 10_000;

/// A partition that a request names, with its acknowledgements as first offset, last offset and types.
pub(in crate::api) type Named = (TopicPartition, Vec<(Offset, Offset, Vec<i8>)>);

/// The fields that `ShareFetch` and `ShareAcknowledge` have in common.
pub(in crate::api) struct Request {
    pub(in crate::api) group: Option<StrBytes>,
    pub(in crate::api) member: Option<StrBytes>,
    pub(in crate::api) epoch: i32,
    /// Whether the acknowledgements may renew locks (KIP-1222).
    pub(in crate::api) renews: bool,
    pub(in crate::api) named: Vec<Named>,
    pub(in crate::api) forgotten: Vec<TopicPartition>,
}

/// A request whose session is in order.
pub(super) struct Opened {
    pub(super) key: ShareSessionKey,
    pub(super) origin: ShareOrigin,
    pub(super) closes: bool,
    pub(super) parts: Vec<Part>,
}

/// Applies a request to its session. Only a `ShareFetch` may open a session or change its partitions.
pub(super) fn open(cx: &mut Context<'_>, request: Request, is_fetch: bool) -> Result<Opened, Refusal> {
    cx.injected(Resource::Cluster)?;
    check_supported(cx)?;
    let invalid = |why: &str| Refusal::new(ErrorCode::InvalidRequest, why);
    let id =
        |text: Option<StrBytes>, max| text.filter(|text| (1..=max).contains(&text.len())).map(|id| groups::text(&id));
    let group = id(request.group, i16::MAX as usize).ok_or_else(|| invalid("The group id is empty or too long."))?;
    let member =
        id(request.member, MAX_SHARE_MEMBER_ID).ok_or_else(|| invalid("The member id is empty or too long."))?;
    cx.require(Operation::Read, Resource::Group(&group))?;
    let (key, closes) = ((group, member), request.epoch == CLOSE_EPOCH);
    if request.epoch == OPEN_EPOCH {
        if !is_fetch {
            return Err(ErrorCode::InvalidShareSessionEpoch.into());
        }
        if request.named.iter().any(|(_, batches)| !batches.is_empty()) {
            return Err(invalid("The first request of a share session cannot acknowledge records."));
        }
        let account = cx.shared.pools.get(Kind::ShareSessions).account(&cx.connection.owner(&cx.directory.image()));
        let session = ShareSession::open(&cx.shared.share_sessions, &account, cx.out.token());
        cx.connection.share_sessions.insert(key.clone(), session);
    }
    let sessions = &mut cx.connection.share_sessions;
    let session = sessions.get_mut(&key).ok_or(ErrorCode::ShareSessionNotFound)?;
    if request.epoch != OPEN_EPOCH && !closes {
        session.advance(request.epoch)?;
    }
    let mut named: BTreeMap<TopicPartition, Vec<_>> = BTreeMap::new();
    for (partition, batches) in request.named {
        named.entry(partition).or_default().extend(batches);
    }
    let added = named.keys().filter(|partition| !session.partitions.contains_key(partition)).count();
    let reserved = if session.partitions.len() + added > MAX_PARTITIONS {
        Err(invalid("A share session has at most 10000 partitions."))
    } else {
        let kept = if is_fetch && !closes { added } else { 0 };
        let reserved = session.reserve(&key, kept, cx.settings);
        reserved.map_err(|full| Refusal::new(ErrorCode::ShareSessionLimitReached, &format!("Refused: {full}.")))
    };
    if let Err(refusal) = reserved {
        if request.epoch == OPEN_EPOCH {
            sessions.remove(&key);
        }
        return Err(refusal);
    }
    if is_fetch && !closes {
        named.keys().for_each(|partition| _ = session.partitions.entry(*partition).or_default());
        request.forgotten.iter().for_each(|partition| _ = session.partitions.remove(partition));
    }
    let part = |(at, batches): (_, Vec<_>)| (at, Part::named(at, &batches, request.renews));
    let mut parts: BTreeMap<_, _> = named.into_iter().map(part).collect();
    for (partition, last) in session.partitions.iter().filter(|_| is_fetch || closes) {
        let part = parts.entry(*partition).or_insert_with(|| Part::new(*partition));
        (part.fetches, part.position, part.told) = (!closes, last.position, last.error);
        part.plan.clone_from(&last.plan);
    }
    // Each fetch begins with another partition, so that a busy one cannot starve the others.
    let mut parts: Vec<Part> = parts.into_values().collect();
    let turn = session.fetches.checked_rem(parts.len());
    parts.rotate_left(turn.unwrap_or(0));
    session.fetches = session.fetches.wrapping_add(usize::from(is_fetch));
    let origin = origin(cx.shared, cx.connection.id, session);
    if closes {
        sessions.remove(&key);
    }
    Ok(Opened { key, origin, closes, parts })
}

fn origin(shared: &FrontState, connection: ConnectionId, session: &ShareSession) -> ShareOrigin {
    let (process, response) = (shared.process, session.response);
    ShareOrigin { process, connection: connection.0, response, is_repeat: false, is_cut: false }
}

/// Wraps a call to the coordinator of `group`.
pub(super) fn to_coordinator(group: &Arc<str>, call: &ShareCall) -> Call {
    Call::Routed(RoutedCall::Share { group: Arc::clone(group), body: call.encode() })
}

/// Ends the share sessions of a closed connection, and releases the records that their members hold. If such a call is
/// lost, the records are released when their locks expire.
pub(crate) fn close_share_sessions(shared: &FrontState, connection: &mut ConnectionState, out: &mut Outbox) {
    for ((group, member), session) in std::mem::take(&mut connection.share_sessions) {
        let origin = Some(ShareOrigin { is_cut: true, ..origin(shared, connection.id, &session) });
        let (directory, image) = (&shared.directory, shared.directory.image());
        let led = |at: &TopicPartition| Part::new(*at).survey(directory, &image).map(|(_, exchange)| exchange);
        let partitions = session.partitions.keys().filter_map(led).collect();
        let call = ShareCall::Exchange { member, origin, max_records: 0, is_exact: false, closes: true, partitions };
        let token = out.token();
        out.calls.push((token, to_coordinator(&group, &call)));
    }
}
