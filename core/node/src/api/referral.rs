//! Refers clients to other brokers while this one is degraded or cut off (rule V8), or can take no replica.
//!
//! A broker that is cut off acts as follows:
//!
//! - Its Metadata responses list all brokers, including those that it cannot reach.
//! - It closes a connection whose client has asked for two seconds for a leader, coordinator or topic that the broker
//!   does not know. Once some broker is drained, a request for a missing coordinator closes the connection at once.
//! - It answers a Produce request for a partition without a known leader with NOT_LEADER_OR_FOLLOWER, before any other
//!   check.
//!
//! A broker that is drained for its disk or links closes such connections too. It also does not create a topic
//! automatically when a client looks it up, since the client would wait too long.
//!
//! In the following states, a broker is also a poor choice for clients that read or change the metadata, so it steers
//! them to other brokers. The last three states are called *handicaps*.
//!
//! - It is drained for its disk or links. Its Metadata responses name another broker as the controller. They also have
//!   its own id (4 bytes) in the tagged field 10,006, which makes Millrace's client avoid the named broker.
//! - It has a wrong clock. Brokers in none of the other states put the id of the broker with the wrong clock into field
//!   10,006, since a cloud store may refuse that broker's signatures. Once an upgrade from 0.1.3 is finalized, another
//!   broker becomes the executor, which does the purges and the applications' work for the cluster.
//! - It is *isolated*: it has been without a majority of the acceptors for 4 s. It puts its own id into field 10,006.
//!   If a peer has fallen silent without closing its connections, that peer may still have a majority. The broker then
//!   names that peer as the controller, and disconnects all clients once.
//! - It is *stuck*: drained for a failed disk, or for flushes or several links that take a second or more. It reacts
//!   like any broker that is drained for its disk or links, and disconnects all clients once. Unless it leads a
//!   partition, all brokers omit it from Metadata. A change of the metadata gets NOT_CONTROLLER, or a closed
//!   connection.
//! - It is *stale*: stuck, and a peer has newer metadata. It reacts like a stuck broker, and answers a connection's
//!   first Metadata request with LEADER_NOT_AVAILABLE for each topic. Later requests that allow topic creation, as a
//!   producer's do, get the same error for 2 s, and then close the connection.
//!
//! An isolated broker cannot know whether its peers run, so its Metadata responses still describe the topics that it
//! knows. If a broker is stuck, other brokers take over its work for the whole cluster: changes of the acceptors,
//! operations, purges and the work of the applications.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::leaders::LeaderQuery;
use millrace_cluster::vitals::Handicap;
use millrace_metadata::{Command, Image, Topic};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, TopicPartition};

use super::Context;
use super::elections::{NeededLeaders, Read};
use crate::connection_state::Library;
use crate::wire::WireError;

/// A broker that is cut off answers for this long, so that a new client learns the other brokers, and a tool the state.
const MAX_STRANDED: Duration = Duration::from_secs(2);

/// Whether other brokers would probably serve this client better.
pub(super) fn is_unfit(cx: &Context<'_>) -> bool {
    let vitals = cx.directory.vitals();
    vitals.is_slow(cx.settings.broker_id) || vitals.handicap().is_some()
}

/// Whether a client may wait here in vain for a leader that other brokers know.
pub(super) fn strands_clients(cx: &Context<'_>) -> bool {
    cx.directory.vitals().is_cut_off() || is_unfit(cx)
}

/// The broker to which clients send admin requests. Any broker can serve them, so a fit and listed one names itself:
/// the client is known to reach it.
pub(super) fn controller(cx: &Context<'_>) -> BrokerId {
    let me = cx.settings.broker_id;
    let image = cx.image();
    let unlisted = cx.directory.observed().unlisted(&image);
    let listening = image.brokers().values().filter(|it| it.endpoint(&cx.connection.origin.listener).is_some());
    let mut others = listening.map(|it| it.id).filter(|id| *id != me);
    let other = match cx.directory.vitals().handicap() {
        Some(Handicap::Isolated(silent)) => others.find(|id| Some(*id) == silent),
        _ if is_unfit(cx) => others.filter(|id| cx.directory.is_reachable(*id)).min_by_key(|id| unlisted.contains(id)),
        _ if unlisted.contains(&me) => lowest_fit(cx),
        _ => None,
    };
    other.unwrap_or(me)
}

/// The controller that `DescribeCluster` shows to monitors. All fit brokers name the same one.
pub(super) fn shown_controller(cx: &Context<'_>) -> BrokerId {
    if is_unfit(cx) { controller(cx) } else { lowest_fit(cx).unwrap_or_else(|| controller(cx)) }
}

/// The first data broker that is reachable, not degraded, and has the client's listener.
fn lowest_fit(cx: &Context<'_>) -> Option<BrokerId> {
    let image = cx.image();
    let drained = cx.directory.vitals().drained();
    let listening = image.data_brokers().filter(|it| it.endpoint(&cx.connection.origin.listener).is_some());
    listening.map(|it| it.id).find(|id| cx.directory.is_reachable(*id) && Some(*id) != drained)
}

/// Whether the client is the HTTP interface, or the Rust client or command line of any release. These also manage
/// unlisted brokers, and can address only those that they see.
pub(super) fn manages_brokers(cx: &Context<'_>) -> bool {
    cx.connection.origin.is_local || cx.connection.library == Library::Millrace
}

/// The brokers that clients do not see, because tools put replicas on every listed broker. The controller stays.
pub(super) fn unlisted(cx: &Context<'_>, image: &Image) -> Vec<BrokerId> {
    let mut unlisted = cx.directory.observed().unlisted(image);
    unlisted.retain(|id| *id != controller(cx));
    unlisted
}

/// The running broker that Metadata omits. Clients then drop it, whereas they return after a closed connection.
pub(super) fn hidden(cx: &Context<'_>) -> Option<BrokerId> {
    cx.directory.vitals().hidden().filter(|id| !cx.connection.origin.is_local && *id != controller(cx))
}

/// Notes a Metadata request, and withholds its topics if they are stale. A client would take a missing partition as
/// final. After the first request only producers, which `may_create` topics, are refused: librdkafka's consumer would
/// not ask again.
pub(super) fn refuse_topics(cx: &mut Context<'_>, may_create: bool) -> Option<Refusal> {
    let is_meant = may_create || cx.connection.first_metadata_at.is_none();
    let is_new = cx.now.instant < cx.connection.first_metadata_at.get_or_insert(cx.now.instant).after(MAX_STRANDED);
    let is_stale = !cx.connection.origin.is_local && cx.directory.vitals().handicap() == Some(Handicap::Stale);
    (is_meant && is_stale).then_some(if is_new { Refusal::Error } else { Refusal::Close })
}

fn is_stuck(cx: &Context<'_>) -> bool {
    !cx.connection.origin.is_local
        && matches!(cx.directory.vitals().handicap(), Some(Handicap::Stuck | Handicap::Stale))
}

/// The way in which a broker refuses a request.
pub(super) enum Refusal {
    Error,
    Close,
}

/// Refuses a change that would get stuck. Clients look for the controller only for some commands, and librdkafka only
/// after a closed connection.
pub(super) fn refuse_change(cx: &mut Context<'_>, command: &Command) -> Option<Refusal> {
    if !is_stuck(cx) {
        return None;
    }
    let is_for_controller = matches!(
        command,
        Command::CreateTopics(_)
            | Command::DeleteTopics(_)
            | Command::CreatePartitions(_)
            | Command::AlterReassignments(_)
    );
    let is_first = cx.connection.stranded_since.replace(cx.now.instant).is_none();
    Some(if is_for_controller && is_first { Refusal::Error } else { Refusal::Close })
}

/// Whether a topic that a lookup would create must be reported as missing, since the client would wait too long here.
pub(super) fn leaves_creation_to_others(cx: &Context<'_>) -> bool {
    !cx.connection.origin.is_local && cx.directory.vitals().is_slow(cx.settings.broker_id)
}

/// Whether to close the connection, so that the client asks another broker (rule V8).
#[mutation(KeepClientsWhenCutOff => Ok(false))]
pub(super) fn sends_away(cx: &mut Context<'_>, body: &Bytes, read: Read) -> Result<bool, WireError> {
    let vitals = cx.directory.vitals();
    if cx.connection.origin.is_local || !strands_clients(cx) {
        cx.connection.stranded_since = None;
        return Ok(false);
    }
    let NeededLeaders { asked, changes_nothing: knows_all } = read(cx, body.clone())?;
    let image = cx.image();
    let is_led = |partition: &TopicPartition| cx.directory.leader(partition).is_some();
    let is_all_led = |topic: &Topic| (0..topic.partition_count()).all(|at| is_led(&TopicPartition::new(topic.id, at)));
    // The client knows the brokers by now, and librdkafka leaves a broker only after several connections have failed.
    let has_better = vitals.is_slow(cx.settings.broker_id) || (knows_all && vitals.drained().is_some());
    let is_final = matches!(asked, LeaderQuery::Partitions(_)) && has_better;
    let wait = if is_final { Duration::ZERO } else { MAX_STRANDED };
    let can_help = knows_all
        && match asked {
            LeaderQuery::All => image.unsorted_topics().all(|topic| is_all_led(topic)),
            LeaderQuery::Topics(ids) => BTreeSet::from_iter(ids)
                .into_iter()
                .filter_map(|id| image.topic_by_id(id))
                .all(|topic| is_all_led(topic)),
            LeaderQuery::Partitions(partitions) => partitions.iter().all(is_led),
        };
    Ok(!can_help && cx.connection.stranded_since.get_or_insert(cx.now.instant).after(wait) <= cx.now.instant)
}
