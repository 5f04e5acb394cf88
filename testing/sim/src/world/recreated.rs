//! Tracks the records of deleted and recreated topics by topic id, and checks them at the end of the run.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_replica::PartitionView;
use millrace_types::{Offset, TopicPartition};

use super::World;
use super::verdict::read_from;
use crate::invariant::recreated::Recreated;
use crate::observed::Part;
use crate::workload::{CHURNED, SECURED_TOPICS};

impl World {
    /// Adds a replica's newly committed records to the history, if its topic is a temporary one.
    pub(super) fn watch_recreated(&mut self, at: usize, view: &PartitionView) {
        let partition = view.partition;
        let known = self.history.recreated.end(partition);
        let is_watched = self.options.cluster.churned_clients && !self.names.contains_key(&partition);
        if !is_watched {
            return;
        }
        let now = self.history.tick();
        self.history.recreated.appended(partition, view.log.log_end(), now);
        if view.log.high_watermark() <= known {
            return;
        }
        let Some(process) = &self.brokers[at].process else { return };
        let image = process.image();
        let mut lasting = SECURED_TOPICS
            .into_iter()
            .chain([CONSUMER_OFFSETS, TRANSACTION_STATE])
            .filter_map(|name| image.topic(name));
        let is_lasting = lasting.any(|topic| topic.id == partition.topic);
        if let Some(log) = read_from(view, known, Vec::new()).ok().filter(|_| !is_lasting) {
            let result = self.history.recreated.committed(partition, log);
            self.history.check(result);
        }
    }

    /// Returns partition 0 of each recreated topic that exists now, with its leader's view if it has a leader.
    fn recreated(&self) -> BTreeMap<Part, (TopicPartition, Option<Arc<PartitionView>>)> {
        let Some(process) = self.first_process().filter(|_| self.options.cluster.churned_clients) else {
            return BTreeMap::new();
        };
        let image = process.image();
        let ids = CHURNED.iter().filter_map(|name| Some((Part::new(name, 0), image.topic(name)?.id)));
        let led = |partition: TopicPartition| {
            let processes = self.brokers.iter().filter_map(|machine| machine.process.as_deref());
            let views = processes.filter_map(|process| process.view(partition));
            views.filter(|view| view.leader_epoch().is_some()).max_by_key(|view| view.leader_epoch()).cloned()
        };
        ids.map(|(part, id)| (part, TopicPartition::new(id, 0)))
            .map(|(part, partition)| (part, (partition, led(partition))))
            .collect()
    }

    /// Returns the high watermarks of the recreated topics. Fails if a partition has no leader, or the leader does not
    /// know its high watermark yet.
    pub(super) fn recreated_ends(&self) -> Result<BTreeMap<Part, Offset>, String> {
        let end = |(part, (_, leader)): (Part, (_, Option<Arc<PartitionView>>))| match leader {
            Some(view) if view.reports_latest() => Ok((part, view.log.high_watermark())),
            Some(_) => Err(format!("the leader of {part} does not know its high watermark")),
            None => Err(format!("{part} has no leader")),
        };
        self.recreated().into_iter().map(end).collect()
    }

    /// Compares the logs of all deleted and recreated topics with the clients' results.
    pub(super) fn check_recreated(&mut self) {
        let mut existing = BTreeMap::new();
        for (part, (partition, leader)) in self.recreated() {
            match leader.map_or_else(|| Err("it has no leader".to_owned()), |view| self.read_all(&view)) {
                Ok(log) => drop(existing.insert(partition, log)),
                Err(why) => self.history.violated("final log", format!("{part}: {why}")),
            }
        }
        let result = Recreated::check_final(&mut self.history.recreated, &existing);
        self.history.check(result);
    }
}
