//! The mirror fetcher's thread. It runs only while the cluster has a link, and keeps TLS and checksums off the
//! arbiters.

use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use metrics::{counter, gauge};
use millrace_host::Brokers;
use millrace_metadata::adoption::Link;
use millrace_mirror::fetcher::{Effect, Event, MirrorFetcher, TICK, outcome};
use millrace_node::{Answer, Call};
use millrace_replica::{Core, PartitionOp};
use millrace_server::metrics::fetcher::{BYTES, UNCOMMITTED};
use millrace_server::own_client::cores::call;
use millrace_server::state::ServerState;
use millrace_types::ErrorCode;
use tokio::time::MissedTickBehavior;

use super::Fetcher;
use super::source::Source;

/// The most jobs that load last batches at a time. The mirror fetcher asks again for the others.
const MAX_WARM_JOBS: usize = 256;

/// Starts the thread if the cluster has a link, unless it runs.
pub(super) fn start_if_linked(fetcher: &Arc<Fetcher>) {
    let Some(shared) = fetcher.server.upgrade() else { return };
    let mut is_running = fetcher.is_running.lock();
    if *is_running || shared.node.directory.image().link().is_none() {
        return;
    }
    let own = Arc::clone(fetcher);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(16).build();
    match runtime.and_then(|runtime| millrace_server::metrics::spawn("mirror", move || runtime.block_on(run(&own)))) {
        Ok(_) => *is_running = true,
        Err(error) => tracing::error!(%error, "cannot start a thread: the mirrors that this broker leads stand still"),
    }
}

async fn run(fetcher: &Fetcher) {
    while let Some((link, source)) = fetcher.server.upgrade().and_then(|shared| next_link(fetcher, &shared)) {
        follow(fetcher, &link, &Rc::new(source)).await;
    }
}

/// Lets the mirror fetcher begin anew with the current link. Without one, the thread counts as ended.
fn next_link(fetcher: &Fetcher, shared: &ServerState) -> Option<(Link, Source)> {
    *fetcher.core.lock() = MirrorFetcher::new(Arc::clone(&shared.node.directory));
    gauge!(UNCOMMITTED).set(0);
    let mut is_running = fetcher.is_running.lock();
    let link = shared.node.directory.image().link().cloned();
    *is_running = link.is_some();
    let source = link.as_ref().map(|link| Source::new(shared, &link.addresses, Some(&link.cluster_id)));
    link.zip(source)
}

/// Steps the mirror fetcher until the link leads elsewhere, or the broker is gone.
async fn follow(fetcher: &Fetcher, link: &Link, source: &Rc<Source>) {
    let mut pending = FuturesUnordered::new();
    let mut effects = Vec::new();
    let warming = Arc::new(());
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let event = tokio::select! {
            Some(event) = pending.next() => event,
            _ = ticks.tick() => Some(Event::Tick),
        };
        let Some(event) = event else { continue };
        let Some(shared) = fetcher.server.upgrade() else { return };
        if matches!(event, Event::Tick) {
            let is_same = |new: &Link| (&new.addresses, &new.cluster_id) == (&link.addresses, &link.cluster_id);
            if !shared.node.directory.image().link().is_some_and(is_same) {
                return;
            }
            gauge!(UNCOMMITTED).set(fetcher.core.lock().uncommitted_bytes() as f64);
        }
        let now = shared.node.directory.clock().correct(shared.clock.now());
        fetcher.core.lock().step(now, event, &mut effects);
        pending.extend(effects.drain(..).map(|effect| carry_out(&shared, source, &warming, effect)));
    }
}

/// Each job that loads pages holds a clone of `warming`.
fn carry_out(
    shared: &ServerState,
    source: &Rc<Source>,
    warming: &Arc<()>,
    effect: Effect,
) -> LocalBoxFuture<'static, Option<Event>> {
    match effect {
        Effect::Ask(token, to, request) => {
            let source = Rc::clone(source);
            Box::pin(async move { Some(Event::Answered(token, Box::new(source.ask(to, *request).await))) })
        }
        // A stopping broker waits for its calls, so new ones would hold it up.
        Effect::Copy(token, ..) if !shared.is_ready() => {
            Box::pin(async move { Some(Event::Copied(token, ErrorCode::BrokerNotAvailable)) })
        }
        Effect::Copy(token, partition, op) => {
            let bytes = if let PartitionOp::Copy(copy) = &op { copy.batches.len() as u64 } else { 0 };
            Box::pin(call(shared, Call::Partition(partition, op)).map(move |answer| {
                let code = match answer {
                    Answer::Partition(answer) => outcome(&answer),
                    Answer::Gone(code) => code,
                    _ => ErrorCode::UnknownServerError,
                };
                counter!(BYTES).increment(if code == ErrorCode::None { bytes } else { 0 });
                Some(Event::Copied(token, code))
            }))
        }
        Effect::Propose(command) => Box::pin(call(shared, Call::Metadata(command)).map(|_| None)),
        Effect::Warm(job) => {
            if Arc::strong_count(warming) <= MAX_WARM_JOBS {
                let held = Arc::clone(warming);
                tokio::task::spawn_blocking(move || {
                    job.run();
                    drop(held);
                });
            }
            Box::pin(async { None })
        }
    }
}
