//! `/metrics`: renders the counters, and samples values such as queue lengths at scrape time.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use actix_web::{HttpResponse, get};
use metrics::{counter, gauge};
use millrace_node::PartitionCounts;
use millrace_node::metadata_core::MAX_QUEUED;
use millrace_server::actor::arbiter::CALL_BOUND;
use millrace_server::inbox::countdown::countdown;
use millrace_server::inbox::message::ArbiterMessage;
use millrace_server::inbox::{COMPLETION_BOUND, MESSAGE_BOUND};
use millrace_server::metrics::{self as names, gauge_value};
use millrace_server::peer::handoff::SOCKET_QUEUE_BOUND;
use millrace_server::state::{ArbiterStats, PeerState, ServerState, StorageState};
use millrace_services::history::Scrape;
use millrace_services::mirrors::{Alarm, Alarms};
use millrace_services::verdict::{self, Status};
use millrace_storage::{DetectedBy, mapped_bytes, mapped_count};
use millrace_types::acl::Operation;

use super::caller::Caller;
use crate::exposition;
use crate::route::{Route, RouteAccess};

/// How long to wait until the arbiters have updated their statistics.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest forecast. The exporter would print infinity as `inf`, which is not the spelling of the text format.
const YEAR: Duration = Duration::from_hours(365 * 24);

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(render, RouteAccess::Cluster(Operation::Describe))]
}

/// Prometheus metrics.
#[utoipa::path(tag = "health", responses((status = 200, content_type = "text/plain", body = String)))]
#[get("/metrics")]
async fn render(caller: Caller) -> HttpResponse {
    // Ask each arbiter thread to publish its queue lengths. If one does not answer in time, its values from the
    // previous scrape are shown.
    let (pending, done) = countdown();
    for arbiter in 0..caller.state.shared.arbiters.placement.arbiters() {
        caller.state.shared.arbiters.inbox(arbiter).send(ArbiterMessage::Sample(pending.clone()));
    }
    drop(pending);
    let health = tokio::time::timeout(2 * SAMPLE_TIMEOUT, verdict::status(&caller));
    let (_late, health) = tokio::join!(tokio::time::timeout(SAMPLE_TIMEOUT, done.wait()), health);
    // A scrape cannot wait for a silent broker, which makes the cluster at least degraded.
    let health = health.ok().and_then(Result::ok).unwrap_or(Status::Degraded);
    for (status, name) in
        [(Status::Healthy, "healthy"), (Status::Degraded, "degraded"), (Status::Unavailable, "unavailable")]
    {
        gauge!(names::process::CLUSTER_HEALTH, "status" => name).set(u8::from(health == status));
    }
    sample(&caller.state.shared);
    sample_storage(&caller.state.shared.storage);
    sample_integrity(&caller.state.shared);
    sample_compaction(&caller.state.shared.storage);
    sample_peers(&caller.state.shared.peers);
    names::remote_reads::sample(&caller.node.remote);
    names::quotas::sample(&caller.node.quotas, caller.state.shared.clients.in_flight.waits());
    sample_replication(&caller.state.shared);
    sample_adoption(&caller.mirror_alarms());
    let scrape = Scrape::of(&caller);
    gauge!(names::LOG_DAMAGED_RANGES).set(gauge_value(scrape.corrupt_ranges));
    names::keys::sample(&caller.node);
    names::vitals::sample(&caller.node);
    names::tiers::sample(&caller.node, caller.state.shared.clock.instant());
    // Operators wait for this gauge to be 0, so it must exist even if there has never been such a connection.
    gauge!(names::peer_tls::PEER_PLAIN_CONNECTIONS).increment(0);
    counter!(names::PROCESS_STALLS).absolute(caller.state.shared.arbiters.watchdog.stalls());
    for (kind, count) in caller.records.readers() {
        gauge!(names::audit::HTTP_RECORD_READERS, "kind" => kind).set(gauge_value(count));
    }
    gauge!(names::audit::HTTP_SESSIONS).set(gauge_value(millrace_services::console_sessions::count(&caller.user)));
    let mut text = caller.state.recorder.render();
    exposition::write(&caller.state.shared, &scrape, &mut text);
    HttpResponse::Ok().content_type("text/plain; version=0.0.4; charset=utf-8").body(text)
}

fn sample(shared: &ServerState) {
    for arbiter in 0..shared.arbiters.placement.arbiters() {
        let label = arbiter.to_string();
        let (messages, completions) = shared.arbiters.inbox(arbiter).depth();
        let connections = shared.arbiters.load(arbiter).load(Relaxed);
        let counted = shared.arbiters.counted(arbiter);
        gauge!(names::ARBITER_EVENTS, "arbiter" => label.clone()).set(gauge_value(counted.events.load(Relaxed)));
        gauge!(names::ARBITER_TIMERS, "arbiter" => label.clone()).set(gauge_value(counted.timers.load(Relaxed)));
        gauge!(names::ARBITER_MESSAGES, "arbiter" => label.clone()).set(gauge_value(messages));
        gauge!(names::ARBITER_COMPLETIONS, "arbiter" => label.clone()).set(gauge_value(completions));
        gauge!(names::ARBITER_CONNECTIONS, "arbiter" => label).set(gauge_value(connections));
    }
    sample_requests(shared);
    let directory = &shared.node.directory;
    let settings = &shared.node.settings;
    let image = directory.image();
    gauge!(names::ARBITERS_HUNG).set(gauge_value(shared.arbiters.watchdog.silent()));
    gauge!(names::REPLICAS_HUNG).set(gauge_value(shared.arbiters.watchdog.hung()));
    gauge!(names::ARBITER_EVENTS_BOUND).set(gauge_value(CALL_BOUND));
    gauge!(names::ARBITER_MESSAGES_BOUND).set(gauge_value(MESSAGE_BOUND));
    gauge!(names::ARBITER_COMPLETIONS_BOUND).set(gauge_value(COMPLETION_BOUND));
    gauge!(names::BROKER_READY).set(if shared.is_ready() { 1.0 } else { 0.0 });
    gauge!(names::CONNECTIONS).set(gauge_value(shared.clients.limits.total()));
    gauge!(names::CONNECTIONS_BOUND)
        .set(gauge_value(settings.limits.max_connections().min(shared.clients.memory.connections())));
    let (unauthenticated_clients, unauthenticated_client_bytes) = shared.clients.unauthenticated_clients.load();
    gauge!(names::tls::UNAUTHENTICATED_CONNECTIONS).set(gauge_value(unauthenticated_clients));
    gauge!(names::tls::UNAUTHENTICATED_BYTES).set(gauge_value(unauthenticated_client_bytes));
    gauge!(names::MAPPED_BYTES).set(gauge_value(mapped_bytes()));
    gauge!(names::MAPPED_FILES).set(gauge_value(mapped_count()));
    gauge!(names::METADATA_COMMANDS_BOUND).set(gauge_value(MAX_QUEUED));
    gauge!(names::METADATA_EPOCH).set(gauge_value(usize::try_from(image.epoch()).unwrap_or(usize::MAX)));
    gauge!(names::REPLICAS).set(gauge_value(directory.len()));
    gauge!(names::TOPICS).set(gauge_value(image.topic_count()));
    sample_disk(shared);
    let space = directory.space().report().unwrap_or_default();
    gauge!(names::DISK_RESERVE).set(gauge_value(usize::try_from(space.reserve).unwrap_or(usize::MAX)));
    let operations = image.membership().operations.keys().filter_map(|number| directory.observed().progress(*number));
    gauge!(names::OPERATIONS_WAITING).set(gauge_value(operations.filter(|one| one.waits_for.is_some()).count()));
    gauge!(names::REPLICAS_WAITING_FOR_SPACE).set(gauge_value(usize::try_from(space.waiting).unwrap_or(usize::MAX)));
    gauge!(names::INTERNAL_TOPICS_SHORT).set(gauge_value(millrace_metadata::short_topics(&image).len()));
    gauge!(names::METADATA_STOPPED).set(if directory.observed().halt().is_some() { 1.0 } else { 0.0 });
}

fn sample_disk(shared: &ServerState) {
    let directory = &shared.node.directory;
    let bytes = |bytes: u64| gauge_value(usize::try_from(bytes).unwrap_or(usize::MAX));
    if let (Some(total), Some(free)) = (directory.space().total(), directory.space().free()) {
        gauge!(names::DISK_TOTAL).set(bytes(total));
        gauge!(names::DISK_FREE).set(bytes(free));
    }
    if let Some(reserve) = shared.storage.disk.reserve() {
        gauge!(names::DISK_EMERGENCY).set(bytes(reserve.held_bytes()));
        gauge!(names::DISK_EMERGENCY_MISSING).set(bytes(reserve.missing_bytes()));
    }
    let (records, used) = directory.stored_bytes();
    gauge!(names::DISK_RECORDS).set(bytes(records));
    if let Some(used) = used {
        gauge!(names::DISK_USED).set(bytes(used));
    }
    let mut refused = 0;
    if let Some(outlook) = shared.node.logs.outlook() {
        gauge!(names::DISK_ROOM).set(bytes(outlook.room));
        gauge!(names::DISK_FULL_IN).set(outlook.full_in.unwrap_or(YEAR).min(YEAR).as_secs_f64());
        refused =
            directory.partitions_where(|view| !view.is_full() && outlook.refused.contains(&view.partition.topic)).len();
    }
    gauge!(names::REPLICAS_FULL).set(gauge_value(shared.arbiters.watchdog.full() + refused));
}

/// Publishes the requests in flight summed over all arbiters, since per-arbiter values mean nothing to an operator.
fn sample_requests(shared: &ServerState) {
    let sum = |of: fn(&ArbiterStats) -> &AtomicUsize| {
        gauge_value(
            (0..shared.arbiters.placement.arbiters())
                .map(|arbiter| of(shared.arbiters.counted(arbiter)).load(Relaxed))
                .sum(),
        )
    };
    names::memory::sample(&shared.clients.memory);
    gauge!(names::REQUESTS_IN_FLIGHT).set(sum(|counted| &counted.requests));
    gauge!(names::REQUESTS_IN_FLIGHT_BYTES).set(sum(|counted| &counted.request_bytes));
    gauge!(names::PRODUCE_WAITING).set(sum(|counted| &counted.produces));
    gauge!(names::PRODUCE_WAITING_BYTES).set(sum(|counted| &counted.produce_bytes));
    gauge!(names::FETCH_WAITING).set(sum(|counted| &counted.fetches));
}

fn sample_storage(storage: &StorageState) {
    let stats = storage.threads.stats().snapshot();
    gauge!(names::STORAGE_QUEUE, "queue" => "flush").set(gauge_value(stats.flushes_waiting));
    gauge!(names::STORAGE_QUEUE, "queue" => "put").set(gauge_value(stats.wal_writes_waiting));
    gauge!(names::STORAGE_QUEUE, "queue" => "job").set(gauge_value(stats.jobs_waiting));
    gauge!(names::STORAGE_QUEUE_BOUND).set(gauge_value(storage.bound));
    gauge!(names::STORAGE_STORE_CLOSED).set(if stats.wal_closed { 1.0 } else { 0.0 });
    counter!(names::STORAGE_COMMITS).absolute(stats.wal_flushes);
    counter!(names::STORAGE_FLUSH_GROUPS).absolute(stats.groups);
    counter!(names::STORAGE_FLUSH_GROUPS_FAILED).absolute(stats.failed_groups);
    counter!(names::STORAGE_FLUSH_MICROS).absolute(stats.flush_micros);
    counter!(names::STORAGE_FLUSHED_FILES).absolute(stats.grouped_files);
    let (journaled, checkpoints) = storage.threads.journal().counts();
    counter!(names::STORAGE_JOURNAL_BYTES).absolute(journaled);
    counter!(names::STORAGE_CHECKPOINTS).absolute(checkpoints);
    gauge!(names::STORAGE_BUFFERED).set(gauge_value(storage.threads.journal().buffered_bytes()));
    gauge!(names::STORAGE_ENTRY_LIMIT).set(gauge_value(storage.threads.journal().max_entry()));
    counter!(names::STORAGE_FLUSHES).absolute(stats.grouped_jobs);
}

fn sample_compaction(storage: &StorageState) {
    let stats = storage.integrity.cleaner().stats();
    let size = |count: u64| gauge_value(usize::try_from(count).unwrap_or(usize::MAX));
    counter!(names::COMPACTION_FAILURES).absolute(stats.failures);
    gauge!(names::COMPACTION_MAP_BYTES).set(size(stats.map_bytes));
    counter!(names::COMPACTION_PASSES).absolute(stats.passes);
    gauge!(names::COMPACTION_QUEUED_LOGS).set(size(stats.queued_logs));
    counter!(names::COMPACTION_READ_BYTES).absolute(stats.read_bytes);
    counter!(names::COMPACTION_REMOVED_RECORDS).absolute(stats.removed_records);
    counter!(names::COMPACTION_WRITTEN_BYTES).absolute(stats.written_bytes);
}

fn sample_integrity(shared: &ServerState) {
    let integrity = shared.storage.integrity.snapshot();
    counter!(names::LOG_LINES_LOST).absolute(millrace_server::logging::lost());
    counter!(names::LOG_SCRUBBED_BYTES).absolute(integrity.scrubbed_bytes);
    let tallies = integrity.found.into_iter().zip(integrity.repaired).zip(integrity.given_up);
    for (cause, (((found, found_bytes), (repaired, repaired_bytes)), given_up)) in
        DetectedBy::ALL.into_iter().zip(tallies)
    {
        let cause = cause.name();
        counter!(names::LOG_DAMAGE_GIVEN_UP, "cause" => cause).absolute(given_up);
        counter!(names::LOG_DAMAGE_FOUND, "cause" => cause).absolute(found);
        counter!(names::LOG_DAMAGE_FOUND_BYTES, "cause" => cause).absolute(found_bytes);
        counter!(names::LOG_DAMAGE_REPAIRED, "cause" => cause).absolute(repaired);
        counter!(names::LOG_DAMAGE_REPAIRED_BYTES, "cause" => cause).absolute(repaired_bytes);
    }
}

fn sample_peers(peers: &PeerState) {
    let Some((orders, arrivals)) = &peers.queues else { return };
    gauge!(names::PEER_ORDERS).set(gauge_value(orders.len()));
    gauge!(names::PEER_ORDERS_BOUND).set(gauge_value(SOCKET_QUEUE_BOUND));
    gauge!(names::PEER_ARRIVALS).set(gauge_value(arrivals.len()));
    let report = peers.report();
    gauge!(names::PEER_WAITING_REPLICAS).set(gauge_value(report.waiting));
    for (broker, status) in &report.sessions {
        let broker = broker.to_string();
        gauge!(names::PEER_UP, "broker" => broker.clone()).set(if status.session.is_some() { 1.0 } else { 0.0 });
        gauge!(names::PEER_QUEUED, "broker" => broker.clone()).set(gauge_value(status.queued_messages));
        gauge!(names::PEER_QUEUED_BYTES, "broker" => broker.clone()).set(gauge_value(status.queued_bytes));
        counter!(names::PEER_SESSIONS, "broker" => broker.clone()).absolute(status.sessions);
        counter!(names::PEER_RESETS, "broker" => broker.clone()).absolute(status.resets);
        counter!(names::PEER_DROPPED, "broker" => broker.clone()).absolute(status.dropped);
        counter!(names::PEER_OVERFLOWS, "broker" => broker).absolute(status.overflows);
    }
}

fn sample_replication(shared: &ServerState) {
    let counts = PartitionCounts::of(&shared.node.directory);
    gauge!(names::LAST_STABLE_OFFSET_LAG).set(gauge_value(counts.max_unstable));
    gauge!(names::PARTITIONS_LED).set(gauge_value(counts.led));
    gauge!(names::PARTITIONS_LED_ELSEWHERE).set(gauge_value(counts.led_elsewhere));
    gauge!(names::PARTITIONS_LEADERLESS).set(gauge_value(counts.leaderless));
    gauge!(names::PARTITIONS_UNDER_REPLICATED).set(gauge_value(counts.under_replicated));
    gauge!(names::PARTITIONS_UNDER_MIN_IN_SYNC).set(gauge_value(counts.under_min_in_sync));
    gauge!(names::PARTITIONS_AT_MIN_IN_SYNC).set(gauge_value(counts.at_min_in_sync));
    gauge!(names::PARTITIONS_REASSIGNING).set(gauge_value(counts.reassigning));
    gauge!(names::REPLICA_MAX_LAG).set(gauge_value(usize::try_from(counts.max_lag).unwrap_or(usize::MAX)));
}

fn sample_adoption(alarms: &Alarms) {
    let count = |alarm| alarms.partitions.get(&alarm).map_or(0, |topics| topics.len() as u64);
    for (name, value) in [
        (names::adoption::LAG, alarms.lag),
        (names::adoption::LAG_SECONDS, alarms.lag_seconds),
        (names::adoption::LINK_FAILING, alarms.is_link_failing.into()),
        (names::adoption::OFFSETS_AGE, alarms.offsets_age_seconds),
        (names::adoption::PARTITIONS, alarms.mirrors),
        (names::adoption::STOPPED, count(Alarm::Stopped)),
        (names::adoption::STRAY, count(Alarm::StrayWrite)),
    ] {
        gauge!(name).set(value as f64);
    }
}
