//! Keeps the core up to date with the log: once a second, and before an answer that must be current.
//!
//! Each broker replays `_schemas` in rounds, each of which fetches up to the leader's latest offset. In three cases it
//! cannot continue from its position. It then builds a new state from the whole log, and answers from the present state
//! until that is done:
//!
//! - the fetched offsets have a gap, since compaction may have removed a tombstone;
//! - the leader's log diverges, as after `partition force`;
//! - the topic has another id, or is gone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::{EARLIEST, LATEST, RetryBudget};
use millrace_schemas::registry::{Code, Page, Position, Registry, View};
use millrace_services::caller::Caller;

use super::log::{Fetched, Log};
use super::refusal::Refusal;
use super::worker::{Certainty, Round, Worker};
use super::{id_ranges, memory, pages};

/// The time between two rounds that no request has asked for.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two steps of the index of fingerprints.
const INDEX_PAUSE: Duration = Duration::from_millis(250);

/// How long a round waits for a leader. An election takes a fraction of this.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Follows the log for as long as the broker runs, while the registry is on. It does not create the topic.
pub(crate) async fn run(broker: Caller) {
    let index = async {
        loop {
            broker.host.sleep(INDEX_PAUSE).await;
            if let Some(worker) = Worker::of(&broker) {
                let _busy = worker.parse(View::prepare).await;
            }
        }
    };
    futures_util::future::join3(follow(&broker), index, id_ranges::watch(&broker)).await;
}

async fn follow(broker: &Caller) {
    // Metrics show the size before the first schema.
    memory::pool(broker);
    let mut had_failed = false;
    loop {
        if let Some(worker) = Worker::of(broker).filter(|_| Log::exists(broker)) {
            let outcome = take_round(broker, worker, Certainty::LeadersWord).await;
            if let (Err(cause), false) = (&outcome, had_failed) {
                tracing::warn!(%cause, "the schema registry cannot read its topic");
            }
            had_failed = outcome.is_err();
            let _stopping = memory::count(broker, worker).await;
        }
        broker.host.sleep(INTERVAL).await;
    }
}

/// Returns when the core has all records that were committed before the call. Concurrent calls share a round.
pub(super) async fn catch_up(caller: &Caller, worker: Worker<'_>) -> Result<(), Refusal> {
    take_round(caller, worker, Certainty::Confirmed).await
}

async fn take_round(caller: &Caller, worker: Worker<'_>, certainty: Certainty) -> Result<(), Refusal> {
    let begun_before = worker.state.rounds.load(Ordering::Acquire);
    let mut round = worker.state.round.lock().await;
    let is_too_weak = round.failure.is_none() && round.certainty < certainty;
    if round.number <= begun_before || is_too_weak {
        let number = worker.state.rounds.fetch_add(1, Ordering::AcqRel) + 1;
        let read = async || read_to_end(caller, worker, &mut round, certainty).await;
        let outcome = RetryBudget::new(caller, TIMEOUT).read(read).await;
        if outcome.as_ref().is_err_and(Refusal::is_unavailable) {
            worker.run(|registry| registry.is_loading().then(|| registry.reload())).await?;
        }
        round.number = number;
        round.certainty = certainty;
        round.failure = outcome.err();
    }
    round.failure.clone().map_or(Ok(()), Err)
}

async fn read_to_end(
    caller: &Caller,
    worker: Worker<'_>,
    round: &mut Round,
    certainty: Certainty,
) -> Result<(), Refusal> {
    let log = Log::find(caller).await?;
    if round.source.is_some_and(|(topic, _)| log.as_ref().is_none_or(|log| log.topic != topic)) {
        if log.as_ref().is_some_and(|log| log.is_mirror) {
            tracing::info!("_schemas was copied anew from the source; the schema registry reads it again");
        } else {
            tracing::error!("_schemas was deleted through a broker whose registry was off, and its schemas are lost");
        }
        worker.run(Registry::reload).await?;
        round.source = None;
    }
    let Some(log) = log else {
        let empty = Page { records: Vec::new(), next: Position::default(), end: 0 };
        replay(caller, worker, empty).await?;
        return Ok(());
    };
    let source = Some((log.topic, log.leader.epoch));
    let end = log.offset(LATEST).await?;
    loop {
        let (from, is_loading) = worker.run(|registry| (registry.position(), registry.is_loading())).await?;
        // After a loss of committed records, a new leader's log may end at the same offset with other records.
        if !is_loading && from.offset >= end && round.source == source {
            return if certainty == Certainty::Confirmed { log.confirm_leader().await } else { Ok(()) };
        }
        let page = match log.fetch(from).await? {
            Fetched::Batches(batches) => {
                let page = worker.run(move |_| pages::page(batches, from, end)).await?;
                page.map_err(|error| Refusal::of(Code::Log, format!("The topic _schemas is corrupt: {error}")))?
            }
            Fetched::Elsewhere if from.offset == 0 => {
                Page { records: Vec::new(), next: Position { offset: log.offset(EARLIEST).await?, ..from }, end }
            }
            Fetched::Elsewhere => {
                tracing::warn!(offset = from.offset, "_schemas has lost records; the schema registry reads it again");
                worker.run(Registry::reload).await?;
                return Err(Refusal::unavailable("its leader has other records than this broker has read"));
            }
        };
        if page.next.offset <= from.offset && from.offset < end {
            return Err(Refusal::unavailable("its leader has sent no records"));
        }
        round.source = source;
        let skipped = replay(caller, worker, page).await?;
        if skipped > 0 {
            tracing::warn!(skipped, "the schema registry skips records that it cannot read");
        }
    }
}

/// Applies a page. It may delete a version that a topic's validation has confirmed, also if this future is dropped.
async fn replay(caller: &Caller, worker: Worker<'_>, page: Page) -> Result<usize, Refusal> {
    let node = Arc::clone(&caller.node);
    let job = move |registry: &mut Registry| {
        let may_change = registry.is_loading() || !page.records.is_empty();
        let skipped = registry.replay(&page);
        may_change.then(|| node.apps.registered.forget());
        skipped
    };
    Ok(worker.run(job).await??)
}
