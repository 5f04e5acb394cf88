//! Tracks for how long brokers have been unreachable, and proposes a *heal* for a lost one: an operation that moves its
//! replicas to other brokers and removes it (membership P6).
//!
//! Each broker tells the others when it has had no session with a peer for `broker.lost.timeout`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_metadata::membership::{MembershipCommand, OperationKind};
use millrace_metadata::moves::{self, UnreachableBrokers};
use millrace_metadata::{Command, CommandResult, TopicIds, plan};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use super::codec::Message;
use super::context::OperationContext;
use super::event::OperationsEffect;
use crate::directory::Liveness;

/// The least and the most time between two reports of unreachable brokers.
const REPORT_INTERVAL: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// Another broker's report of unreachable brokers expires after this many report intervals.
const REPORT_TTL_INTERVALS: u32 = 3;

/// A registered broker without a session.
#[derive(Debug)]
struct Absence {
    since: Instant,
    /// Identifies the broker's last registered process. If it changes, the broker has restarted and so is alive.
    start: Option<u64>,
    /// Whether a heal (the automatic replacement of this lost broker) is in progress.
    is_healed: bool,
    /// The last cause that was logged for not healing the broker.
    logged: Option<String>,
}

/// The unreachable brokers, as this broker and the others see them.
#[derive(Debug, Default)]
pub(super) struct LostBrokers {
    absent: BTreeMap<BrokerId, Absence>,
    /// For each reporting broker: the time of its report, and the brokers that it has not reached for the whole
    /// timeout.
    reports: BTreeMap<BrokerId, (Instant, BTreeSet<BrokerId>)>,
    next_report: Instant,
}

impl LostBrokers {
    /// Updates the unreachable brokers from the metadata and the sessions. A broker's timeout starts over if it has
    /// registered again, or if its heal was cancelled.
    pub(super) fn follow(&mut self, context: OperationContext<'_>) {
        let is_absent = |id: &BrokerId| context.image.broker(*id).is_some() && !context.is_reachable(*id);
        self.absent.retain(|id, _| is_absent(id));
        self.reports.retain(|id, _| context.is_reachable(*id));
        for id in context.image.brokers().keys().copied().filter(is_absent) {
            let operation = context.image.membership().operation_of(id);
            let is_healed = operation.is_some_and(|operation| matches!(operation.kind, OperationKind::Heal { .. }));
            let new = || Absence { since: context.now, start: context.image.start_of(id), is_healed, logged: None };
            let absence = self.absent.entry(id).or_insert_with(new);
            if absence.start != context.image.start_of(id) || (absence.is_healed && !is_healed) {
                *absence = new();
            }
            absence.is_healed = is_healed;
        }
    }

    fn absent_for(&self, now: Instant, time: Duration) -> BTreeSet<BrokerId> {
        self.absent.iter().filter(|(_, absence)| absence.since.after(time) <= now).map(|(id, _)| *id).collect()
    }

    /// The brokers that have been unreachable for so long that plans must not move replicas to them.
    pub(super) fn for_plans(&self, context: OperationContext<'_>) -> UnreachableBrokers {
        UnreachableBrokers {
            avoided: self
                .absent_for(context.now, context.settings.avoid_timeout.min(context.settings.receiver_timeout)),
            given_up: self.absent_for(context.now, context.settings.receiver_timeout),
        }
    }

    /// Stores the report of another broker.
    pub(super) fn note_report(
        &mut self,
        context: OperationContext<'_>,
        from: BrokerId,
        brokers: &[(BrokerId, Duration)],
    ) {
        if context.image.broker(from).is_none() {
            return;
        }
        let Some(timeout) = context.settings.lost_timeout else { return };
        let missed = brokers.iter().filter(|(id, time)| *time >= timeout && self.absent.contains_key(id));
        self.reports.insert(from, (context.now, missed.map(|(id, _)| *id).collect()));
    }

    /// Once a broker has been unreachable for `lost_timeout`, reports that to the other brokers. If they cannot reach
    /// it either, proposes a heal (its automatic replacement). Returns when to be called again.
    pub(super) fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        let Some(timeout) = context.settings.lost_timeout else { return Instant::NEVER };
        let staying = |id: &BrokerId| !context.image.membership().is_leaving(*id);
        let first = self.absent.iter().filter(|(id, _)| staying(id)).map(|(_, absence)| absence.since).min();
        let due = first.map_or(Instant::NEVER, |since| since.after(timeout).max(self.next_report));
        if due > context.now {
            return due;
        }
        let interval = (timeout / 10).clamp(REPORT_INTERVAL.0, REPORT_INTERVAL.1);
        self.next_report = context.now.after(interval);
        self.reports.retain(|_, (at, _)| at.after(interval * REPORT_TTL_INTERVALS) > context.now);
        let times = self.absent.iter().map(|(id, absence)| (*id, context.now.since(absence.since)));
        context.broadcast(&Message::Unreachable(times.collect()), out);
        for broker in self.absent_for(context.now, timeout).into_iter().filter(staying) {
            self.consider(context, broker, out);
        }
        self.next_report
    }

    /// Proposes a heal if a majority of the brokers cannot reach `broker`. Only the broker with the lowest id in that
    /// majority proposes.
    fn consider(&mut self, context: OperationContext<'_>, broker: BrokerId, out: &mut Vec<OperationsEffect>) {
        let agreeing: Vec<BrokerId> =
            self.reports.iter().filter(|(_, (_, missed))| missed.contains(&broker)).map(|(id, _)| *id).collect();
        if !is_majority(agreeing.len() + 1, context.image.brokers().len()) || agreeing.iter().any(|id| *id < context.me)
        {
            return;
        }
        let gone: BTreeSet<BrokerId> = self.absent.keys().copied().collect();
        let Some(absence) = self.absent.get_mut(&broker) else { return };
        let kind = OperationKind::Heal { broker, start: absence.start.unwrap_or(0) };
        let command = MembershipCommand::Begin { kind, bytes_per_second: None };
        // The metadata log does not tell this core why it refuses a command. So plan the command locally as a dry run,
        // and log the cause of a refusal for the operator.
        let refusal = || {
            let image = context.image.with_unreachable(gone.clone());
            match plan(&image, &mut TopicIds::new(0), Command::Membership(command.clone())).result {
                CommandResult::Failed(error) => Some(error.message),
                _ => None,
            }
        };
        let cause = sign_of_cut(context, broker, &gone).or_else(refusal);
        match &cause {
            Some(_) if absence.logged == cause => {}
            Some(cause) => tracing::warn!(%broker, cause, "a broker is lost, but its replicas are not moved"),
            None => {
                tracing::warn!(%broker, "a broker is lost; moving its replicas to other brokers");
                out.push(OperationsEffect::Propose(command));
            }
        }
        absence.logged = cause;
    }
}

/// Whether the `agreeing` brokers, which cannot reach some broker, are a majority of the `registered` ones. If they are
/// a minority, the fault may be in their own network links.
#[mutation(HealOnOwnView => true)]
fn is_majority(agreeing: usize, registered: usize) -> bool {
    agreeing > registered / 2
}

/// Describes why the absence of `broker` looks like a network partition; `None` if it does not.
///
/// Replacing brokers during a partition would overload the few reachable ones with copying, and remove brokers that
/// still run.
#[mutation(HealInCut => None)]
fn sign_of_cut(context: OperationContext<'_>, broker: BrokerId, gone: &BTreeSet<BrokerId>) -> Option<String> {
    if context.directory.observed().gossip(broker).is_some_and(|gossip| gossip.liveness != Liveness::Down) {
        return Some("Gossip still reaches it.".to_owned());
    }
    let sign = moves::sign_of_cut(context.image, gone)?;
    Some(format!("This looks like a network partition: {sign}. `millrace cluster status` shows the remedies."))
}
