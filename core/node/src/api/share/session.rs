//! Opens, continues and closes share sessions.
//!
//! A share session belongs to its connection, and has at most 10,000 partitions. A broker has a pool of
//! `group.share.max.share.sessions` slots for share sessions. Each slot stands for a part of the memory budget, so a
//! large session takes several. Clients without a login are normally limited to their owner's share of the slots. If
//! the operator has set `group.share.max.share.sessions` explicitly, they may take all slots, as in Kafka.
//!
//! During a long job, a client may close its idle connection, and later continue its share session on a new one. If the
//! broker had forgotten the session, the client would drop its pending acknowledgements. So when the connection of a
//! worker that holds jobs ends, the leader keeps its session. It does so for up to a day, and while half of the
//! broker's capacity for share sessions is free. If the session is gone all the same, acknowledgements that do arrive
//! are still applied. The broker does not apply `connections.max.idle.ms` to a worker that holds jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{Job, LeaseCall, MAX_SHARE_MEMBER_ID, Refusal, ShareCall, ShareOrigin};
use millrace_pools::Kind;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::check_supported;
use super::part::Part;
use crate::api::access::Resource;
use crate::api::{Context, Outbox, groups, lookup};
use crate::call::Call;
use crate::connection_state::{ConnectionState, ShareSession, ShareSessionKey};
use crate::fault;
use crate::front_state::FrontState;
use crate::policy::GroupPolicy;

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
    // The checks of permissions must not refuse such a request, since its records have to be released.
    let lost_locks = cx.connection.injected.take_if(|error| error.code == ErrorCode::InvalidRecordState);
    let key = permitted(cx, request.group, request.member)?;
    let closes = request.epoch == CLOSE_EPOCH;
    let image = cx.image();
    let has_long_locks = GroupPolicy::of(&image, &key.0).has_long_locks();
    let has_acks = request.named.iter().any(|(_, batches)| !batches.is_empty());
    find(cx, &key, request.epoch, is_fetch, has_acks)?;
    let mut named: BTreeMap<TopicPartition, Vec<_>> = BTreeMap::new();
    for (partition, batches) in request.named {
        named.entry(partition).or_default().extend(batches);
    }
    let group = key.0.clone();
    let part = |(at, batches): (_, Vec<_>)| {
        let mut part = Part::named(at, &batches, request.renews);
        part.relays = has_long_locks;
        if let Some(error) = &lost_locks
            && let Ok(topic) = lookup::topic_by_id(&image, part.partition.topic.0)
            && [fault::Part::Topic(&topic.name), fault::Part::Group(&group)].iter().any(|it| error.check(*it).is_err())
        {
            part.lose_locks();
        }
        (at, part)
    };
    let sessions = &mut cx.connection.share_sessions;
    let Some(session) = sessions.get_mut(&key) else {
        if !has_long_locks || !has_acks || named.len() > MAX_PARTITIONS {
            return Err(ErrorCode::ShareSessionNotFound.into());
        }
        // Finished jobs count without a session too. The worker learns of the loss when it only fetches.
        let origin = origin(cx.shared, cx.connection.id.0, cx.out.token());
        return Ok(Opened { key, origin, closes: false, parts: named.into_iter().map(|it| part(it).1).collect() });
    };
    if request.epoch != OPEN_EPOCH && !closes {
        session.advance(request.epoch)?;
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
        for partition in named.keys() {
            _ = session.partitions.entry(*partition).or_default();
        }
        for partition in &request.forgotten {
            _ = session.partitions.remove(partition);
        }
    }
    let mut parts: BTreeMap<_, _> = named.into_iter().map(part).collect();
    if is_fetch || closes {
        for (partition, last) in &session.partitions {
            let part = parts.entry(*partition).or_insert_with(|| Part::new(*partition));
            part.fetches = !closes;
            part.position = last.position;
            part.told = last.error;
            part.plan.clone_from(&last.plan);
        }
    }
    // Each fetch begins with another partition, so that a busy one cannot starve the others.
    let mut parts: Vec<Part> = parts.into_values().collect();
    // A holder fetches only once, so its random id chooses.
    let first = if LeaseCall::is_holder(&key.1) { (Job::hash(Some(key.1.as_bytes())) >> 16) as usize } else { 0 };
    let turn = session.fetches.wrapping_add(first).checked_rem(parts.len());
    parts.rotate_left(turn.unwrap_or(0));
    session.fetches = session.fetches.wrapping_add(usize::from(is_fetch));
    session.held = parts.iter().map(Part::decided).fold(session.held, u64::saturating_sub);
    session.worked_at = has_long_locks.then_some(cx.now.instant);
    let origin = origin(cx.shared, session.connection, session.response);
    if closes {
        sessions.remove(&key);
    }
    Ok(Opened { key, origin, closes, parts })
}

fn invalid(why: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

/// Checks the ids of a request, and that the client may read the group.
fn permitted(
    cx: &mut Context<'_>,
    group: Option<StrBytes>,
    member: Option<StrBytes>,
) -> Result<ShareSessionKey, Refusal> {
    cx.injected(Resource::Cluster)?;
    check_supported(cx)?;
    let id =
        |text: Option<StrBytes>, max| text.filter(|text| (1..=max).contains(&text.len())).map(|id| groups::text(&id));
    let group = id(group, i16::MAX as usize).ok_or_else(|| invalid("The group id is empty or too long."))?;
    let member = id(member, MAX_SHARE_MEMBER_ID).ok_or_else(|| invalid("The member id is empty or too long."))?;
    cx.require(Operation::Read, Resource::Group(&group))?;
    Ok((group, member))
}

/// Gives the connection the member's parked session, or a new one if `epoch` asks for that.
fn find(
    cx: &mut Context<'_>,
    key: &ShareSessionKey,
    epoch: i32,
    is_fetch: bool,
    has_acks: bool,
) -> Result<(), Refusal> {
    if !cx.connection.share_sessions.contains_key(key)
        && let Some(parked) = cx.shared.parked_sessions.take(key, &cx.connection.principal)
        && epoch != OPEN_EPOCH
    {
        cx.connection.share_sessions.insert(key.clone(), parked);
    }
    if epoch != OPEN_EPOCH {
        return Ok(());
    }
    if !is_fetch {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    if has_acks {
        return Err(invalid("The first request of a share session cannot acknowledge records."));
    }
    let mut connection = cx.connection.id.0;
    let mut response = cx.out.token();
    if let Some(mut replaced) = cx.connection.share_sessions.remove(key) {
        replaced.disown();
        connection = replaced.connection;
        response = response.max(replaced.response);
    }
    let places = cx.shared.pools.get(Kind::ShareSessions);
    cx.shared.parked_sessions.make_room(places, cx.now.instant);
    let account = places.account(&cx.connection.owner(&cx.directory.image()));
    let session = ShareSession::open(&cx.shared.share_sessions, &account, connection, response);
    cx.connection.share_sessions.insert(key.clone(), session);
    Ok(())
}

fn origin(shared: &FrontState, connection: u64, response: u64) -> ShareOrigin {
    ShareOrigin { process: shared.process, connection, response, is_repeat: false, is_cut: false }
}

/// Wraps a call to the coordinator of `group`.
pub(super) fn to_coordinator(group: &Arc<str>, call: &ShareCall) -> Call {
    Call::Routed(RoutedCall::Share { group: Arc::clone(group), body: call.encode() })
}

/// Ends the share sessions of a closed connection, and releases the records that their members hold. If such a call is
/// lost, the records are released when their locks expire. A session that is parked keeps its records.
pub(crate) fn close_share_sessions(shared: &FrontState, connection: &mut ConnectionState, out: &mut Outbox) {
    for (key, session) in std::mem::take(&mut connection.share_sessions) {
        // The locks of a holder belong to no connection, and it never resumes its session.
        if LeaseCall::is_holder(&key.1) {
            continue;
        }
        let (group, member) = key.clone();
        let origin = Some(ShareOrigin { is_cut: true, ..origin(shared, session.connection, session.response) });
        let directory = &shared.directory;
        let image = shared.directory.image();
        let led = |at: &TopicPartition| Part::new(*at).survey(directory, &image).map(|(_, exchange)| exchange);
        let partitions = session.partitions.keys().filter_map(led).collect();
        let call = ShareCall::Exchange { member, origin, max_records: 0, is_exact: false, closes: true, partitions };
        let token = out.token();
        out.calls.push((token, to_coordinator(&group, &call)));
        shared.parked_sessions.park(key, &connection.principal, session);
    }
}
