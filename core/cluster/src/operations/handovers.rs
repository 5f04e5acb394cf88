//! Hands this broker's leaderships over. A broker that is being drained or is leaving hands over all of them. After a
//! rebalance, a broker hands over those whose preferred leader is another broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_metadata::LeaderRacks;
use millrace_metadata::membership::OperationKind;
use millrace_raft::ReplicaKey;
use millrace_types::{Instant, TopicPartition};

use super::context::OperationContext;
use super::event::OperationsEffect;
use crate::directory::Progress;

/// The most handovers at a time. Each pauses its partition until the successor is elected.
const MAX_HANDOVERS: usize = 16;

/// The leaderships that the broker gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandoverScope {
    /// All of them. Handovers are retried for as long as an operation drains or removes this broker.
    All,
    /// Those whose preferred leader is another broker. Each handover is tried only once, since the preferred leader
    /// also requests leadership by itself.
    Preferred,
}

/// The partitions that this broker still leads.
#[derive(Debug)]
pub(super) struct Handovers {
    pub(super) goal: HandoverScope,
    led: BTreeSet<TopicPartition>,
    /// The partitions of `led` for which no handover was tried yet in the current pass over `led`.
    untried: VecDeque<TopicPartition>,
    /// The handovers that have begun, each with the time at which it counts as refused.
    asked: BTreeMap<TopicPartition, Instant>,
    next_round: Instant,
}

impl Handovers {
    pub(super) fn new(context: OperationContext<'_>, goal: HandoverScope) -> Self {
        let hosted = context.image.unsorted_topics().flat_map(|topic| topic.partitions_on(context.me));
        let led: BTreeSet<TopicPartition> = hosted.filter(|partition| leads(context, *partition)).collect();
        Self { goal, untried: led.iter().copied().collect(), led, asked: BTreeMap::new(), next_round: context.now }
    }

    /// Whether handovers to preferred leaders remain to be tried after a rebalance.
    pub(super) fn has_preferred_left(&self) -> bool {
        self.goal == HandoverScope::Preferred && !self.untried.is_empty()
    }

    /// Notes that the leader of a local replica has changed.
    pub(super) fn note_leader(&mut self, context: OperationContext<'_>, partition: TopicPartition) {
        if leads(context, partition) {
            self.led.insert(partition);
        } else {
            self.led.remove(&partition);
            self.asked.remove(&partition);
        }
    }

    /// Begins the next handovers, and returns when to be called again.
    pub(super) fn advance(&mut self, context: OperationContext<'_>, out: &mut Vec<OperationsEffect>) -> Instant {
        if self.next_round <= context.now {
            self.next_round = context.now.after(context.settings.interval);
            self.asked.retain(|_, until| *until > context.now);
            if self.untried.is_empty() && self.goal == HandoverScope::All {
                self.untried.extend(&self.led);
            }
            let own = context.image.membership().operation_of(context.me);
            if let Some(drain) = own.filter(|own| matches!(own.kind, OperationKind::Drain { .. })) {
                context.report(drain.number, self.progress(context), out);
            }
        }
        while self.asked.len() < MAX_HANDOVERS
            && let Some(partition) = self.untried.pop_front()
        {
            if !self.asked.contains_key(&partition)
                && let Some(to) = self.successor(context, partition)
            {
                self.asked.insert(partition, context.now.after(context.settings.interval));
                out.push(OperationsEffect::Transfer { partition, to });
            }
        }
        self.next_round
    }

    fn progress(&self, context: OperationContext<'_>) -> Progress {
        let has_others = |partition: &TopicPartition| {
            context
                .find(*partition)
                .is_some_and(|(_, known)| known.target_replicas().iter().any(|id| *id != context.me))
        };
        let left: Vec<TopicPartition> = self.led.iter().copied().filter(has_others).collect();
        let has_successor = left.iter().any(|partition| self.successor(context, *partition).is_some());
        let stuck = if has_successor { None } else { left.first() };
        let waits_for = stuck.map(|partition| {
            let name = context.name(*partition);
            format!("Partition {name} has no other in-sync replica on a broker that is neither drained nor leaving.")
        });
        Progress { executor: context.me, partitions_left: left.len() as u64, bytes_left: 0, time_left: None, waits_for }
    }

    /// Chooses the next leader: the first in-sync replica of the target assignment whose broker is neither drained nor
    /// leaving. Those in `leader.preferred.racks` come first. `None` if there is none, or if this broker does not lead.
    fn successor(&self, context: OperationContext<'_>, partition: TopicPartition) -> Option<ReplicaKey> {
        let view = context.directory.partition(&partition).filter(|view| view.leader_epoch().is_some())?;
        let in_sync = view.in_sync_brokers();
        let (_, known) = context.find(partition)?;
        let racks = LeaderRacks::of(context.image);
        let mut wanted = known.target_replicas().to_vec();
        if self.goal == HandoverScope::Preferred {
            // If the racks prefer another replica than the first, that one asks by itself.
            wanted.truncate(1);
            wanted.retain(|id| !racks.passes_over(known, *id));
        }
        wanted.sort_by_key(|id| !racks.has(*id));
        let degraded = context.directory.vitals().drained();
        let mut able = wanted.iter().filter(|id| **id != context.me && Some(**id) != degraded && in_sync.contains(id));
        let broker = context.image.broker(*able.find(|id| context.image.membership().operation_of(**id).is_none())?)?;
        Some(ReplicaKey { broker: broker.id, directory: broker.directory })
    }
}

fn leads(context: OperationContext<'_>, partition: TopicPartition) -> bool {
    context.directory.partition(&partition).is_some_and(|view| view.leader_epoch().is_some())
}
