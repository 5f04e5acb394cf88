//! Serves the copies on this broker: asks their leaders how large they will be, and tells the other brokers which of
//! them wait for disk space (membership P10). This covers moves that belong to no operation too. While the cluster has
//! a link, each broker tells its space, since the leaders of mirrors pause for the disks of all replicas (adoption E16).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_replica::SpaceReport;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::{MAX_ENTRIES, Message};
use super::context::OperationContext;
use super::event::OperationsEffect;

/// The token of the `Ask` messages about this broker's copies.
pub(super) const COPIES_TOKEN: u64 = u64::MAX;

/// The time between two questions to the leaders, and between two reports.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long another broker's report counts.
const REPORT_TTL: Duration = Duration::from_secs(3);

/// How often the warning about waiting copies is repeated.
const REMINDER: Duration = Duration::from_secs(60);

/// The state of questions and reports.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The copies that have a new leader, which is asked at once.
    fresh: BTreeSet<TopicPartition>,
    next_round: Instant,
    /// When the warning is repeated; `None` if the last report named no waiting copy.
    next_warning: Option<Instant>,
    /// When the reports that name waiting copies expire.
    expiring: BTreeMap<BrokerId, Instant>,
}

impl Copies {
    /// Notes that a local copy has a new leader.
    pub(super) fn note_leader(&mut self, partition: TopicPartition) {
        self.fresh.insert(partition);
    }

    /// Stores the report of another broker. Returns when to call [`Self::advance`].
    pub(super) fn note_report(
        &mut self,
        context: OperationContext<'_>,
        from: BrokerId,
        report: SpaceReport,
    ) -> Instant {
        let until = (report.waiting > 0 || context.image.link().is_some()).then(|| context.now.after(REPORT_TTL));
        self.expiring.remove(&from);
        self.expiring.extend(until.map(|until| (from, until)));
        context.directory.observed().set_space(from, Some(report));
        until.unwrap_or(Instant::NEVER)
    }

    /// Sends the questions and the report that are due. Returns when to be called again.
    pub(super) fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        let expired = self.expiring.extract_if(.., |_, until| *until <= context.now);
        expired.for_each(|(broker, _)| context.directory.observed().set_space(broker, None));
        let expiry = self.expiring.values().copied().min().unwrap_or(Instant::NEVER);
        let mut asked = std::mem::take(&mut self.fresh);
        if !context.directory.space().has_copies() && self.next_warning.is_none() && context.image.link().is_none() {
            return expiry;
        }
        if self.next_round <= context.now {
            self.next_round = context.now.after(INTERVAL);
            asked.extend(context.directory.space().copies());
            self.report(context, out);
        }
        ask(context, asked, out);
        expiry.min(self.next_round)
    }

    /// Reports the waiting copies to all brokers and to the log, and once more when none waits any longer.
    fn report(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) {
        match (context.directory.waiting_copies(context.me), self.next_warning) {
            (None, None) if context.image.link().is_none() => return,
            (None, None) => {}
            (None, Some(_)) => {
                self.next_warning = None;
                tracing::info!("no move waits for disk space any longer");
            }
            (Some(_), Some(at)) if at > context.now => {}
            (Some(cause), _) => {
                self.next_warning = Some(context.now.after(REMINDER));
                tracing::warn!(cause, "a move waits for disk space");
            }
        }
        let space = context.directory.space().report();
        context.broadcast(&Message::Sizes { token: COPIES_TOKEN, sizes: Vec::new(), space }, out);
    }
}

/// Asks the leaders of `partitions` for the sizes of their logs.
fn ask(context: OperationContext<'_>, partitions: BTreeSet<TopicPartition>, out: &mut Vec<OperationsEffect>) {
    let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for partition in partitions {
        if let Some(leader) = context.directory.leader(&partition).filter(|leader| leader.broker != context.me) {
            by_leader.entry(leader.broker).or_default().push(partition);
        }
    }
    for (to, partitions) in by_leader {
        let question =
            |page: &[TopicPartition]| Message::Ask { token: COPIES_TOKEN, partitions: page.to_vec() }.encode();
        out.extend(partitions.chunks(MAX_ENTRIES).map(|page| OperationsEffect::Send { to, message: question(page) }));
    }
}
