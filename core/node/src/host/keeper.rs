//! Runs the keeper of the remote store. It shares its thread and its timer with the metadata core.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::Command;
use millrace_metadata::config::REMOTE_SWEEP_INTERVAL_MS;
use millrace_metadata::membership::Feature;
use millrace_metadata::tiering::{StoreReport, cluster_folder};
use millrace_tier::keeper::{CallPurpose, Effect, KeeperContext, StoreKeeper};
use millrace_tier::{Call, Outcome};
use millrace_types::{BrokerId, Instant, Now};

use super::{Host, Message, MetadataInput};
use crate::metadata_core::MetadataEvent;
use crate::tiers::needs_store;

#[derive(Debug, Default)]
pub(super) struct HostedKeeper {
    /// `None` until the broker first needs the store.
    core: Option<StoreKeeper>,
    deadline: Option<Instant>,
    /// The milliseconds by which the wall clock may be ahead (rule V10).
    pub(super) clock_doubt: i64,
}

/// The broker that does the cluster's work in the store: the reachable data broker with the lowest id. A stuck one
/// comes last, after one with a wrong clock.
#[must_use]
pub fn executor(directory: &Directory) -> Option<BrokerId> {
    let image = directory.image();
    let reachable = image.data_brokers().filter(|broker| directory.is_reachable(broker.id));
    // Brokers of 0.1.3 know no verdicts, and would not take the work over.
    let wrong_clock =
        if image.membership().supports(Feature::ClockVerdicts) { directory.vitals().wrong_clock() } else { None };
    let stuck = directory.vitals().stuck();
    let first = reachable.min_by_key(|broker| (stuck == Some(broker.id), wrong_clock == Some(broker.id)));
    first.map(|broker| broker.id)
}

/// Whether this broker is the [`executor`].
#[must_use]
pub fn is_executor(directory: &Directory) -> bool {
    executor(directory).is_some_and(|id| Some(id) == directory.image().local().broker)
}

impl HostedKeeper {
    pub(super) fn deadline(&self) -> Instant {
        self.deadline.unwrap_or(Instant::NEVER)
    }

    /// Passes the current metadata to the keeper, with the outcome of a call if one has ended.
    pub(super) fn step(&mut self, now: Now, ended: Option<(CallPurpose, Outcome)>, host: &mut impl Host) {
        let directory = Arc::clone(&host.context().front.directory);
        let image = directory.image();
        let is_needed = needs_store(&image);
        let tiering = image.tiering();
        self.deadline = None;
        if !is_needed && ended.is_none() {
            return;
        }
        let core = self.core.get_or_insert_with(|| {
            let grace = image.local().config.get(REMOTE_SWEEP_INTERVAL_MS).unsigned_abs();
            StoreKeeper::new(cluster_folder(image.cluster_id()), host.seed(), Duration::from_millis(grace))
        });
        let is_executor = is_executor(&directory);
        let health = directory.store();
        let certain = Now { wall: now.wall.saturating_sub(self.clock_doubt), ..now };
        let context =
            KeeperContext { now: certain, store_id: tiering.store_id, purges: &tiering.purges, is_executor, health };
        let mut effects = Vec::new();
        if let Some((duty, outcome)) = ended {
            core.done(context, duty, outcome, &mut effects);
        }
        self.deadline = is_needed.then(|| core.advance(context, &mut effects));
        for effect in effects {
            carry_out(now, effect, host);
        }
    }
}

fn carry_out(now: Now, effect: Effect, host: &mut impl Host) {
    let report = match effect {
        Effect::Call(duty, lane, request) => {
            let complete = host.completer();
            let done = move |outcome| complete(Message::Metadata(MetadataInput::Keeper(duty, outcome)));
            return host.call_store(Call::new(lane, request, done));
        }
        Effect::Marked(id) => StoreReport::Marked(id),
        Effect::Emptied(folder) => StoreReport::Emptied(folder, now.wall),
        Effect::Purged(folder) => StoreReport::Purged(folder),
    };
    host.send(MetadataEvent::Propose(Command::ReportStore(report)).into());
}
