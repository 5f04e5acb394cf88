//! Tracks local replicas and witnesses (voters without a log) from the time they are unassigned from this broker until
//! they have retired, that is, stopped and had their data removed.
//!
//! A replica can retire only once it has left the Raft group, which may be long after the metadata changed. Until then
//! this broker starts no new replica or witness of the same partition, because the new one would not know how the old
//! one has voted.
//!
//! A replica that was removed from the Raft group receives no more messages, so it has to ask the leader about its
//! membership. Each request to retire therefore names the current leader. Since the leader may be unknown, unreachable
//! or already replaced, the core repeats the request until the replica has retired.
//!
//! A broker removes a replica that is no longer assigned to it once the replica knows a Raft configuration without
//! itself. Leaders send nothing to a non-member on their own, so the broker makes the replica fetch from its last known
//! leader each second. The answer has the configuration. The replica keeps its records until a leader has checked its
//! log.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_mutation::mutation;
use millrace_replica::ReplicaKind;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::event::MetadataEffect;
use super::replicas;

/// The interval at which the request to retire is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks the local replicas and witnesses that were told to retire and have not done so yet.
#[derive(Debug)]
pub(super) struct RetiringReplicas {
    parts: BTreeMap<TopicPartition, ReplicaKind>,
    /// When to repeat the requests to retire; `Instant::NEVER` while no replica is retiring.
    again: Instant,
}

impl Default for RetiringReplicas {
    fn default() -> Self {
        Self { parts: BTreeMap::new(), again: Instant::NEVER }
    }
}

impl RetiringReplicas {
    /// Starts tracking the unassigned replicas and witnesses that were found on disk at startup.
    pub(super) fn left_behind(left: impl IntoIterator<Item = (TopicPartition, ReplicaKind)>) -> Self {
        Self { parts: left.into_iter().collect(), ..Self::default() }
    }

    /// Adds replicas and witnesses that retire unless the metadata still assign them when the broker begins to serve.
    pub(super) fn add(&mut self, parts: impl Iterator<Item = (TopicPartition, ReplicaKind)>) {
        for (partition, part) in parts {
            self.parts.entry(partition).or_insert(part);
        }
    }

    /// Periodically repeats the request to retire. A replica needs the leader to confirm its removal, and may have
    /// failed to reach the leader. Skips those that `image` assigns to `broker` again.
    #[mutation(RetireOnce)]
    pub(super) fn remind(&mut self, now: Instant, image: &Image, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
        if self.parts.is_empty() {
            self.again = Instant::NEVER;
        } else if self.again == Instant::NEVER {
            self.again = now.after(RETRY_INTERVAL);
        } else if self.again <= now {
            self.again = now.after(RETRY_INTERVAL);
            let goes = |(partition, part): &(&TopicPartition, &ReplicaKind)| {
                replicas::part(image, **partition, broker) != Some(**part)
            };
            let going = self.parts.iter().filter(goes).map(|(partition, _)| *partition);
            out.extend(going.map(|partition| MetadataEffect::RetireReplica { partition, retire: true }));
        }
    }

    /// Returns when the requests to retire must next be repeated.
    pub(super) const fn deadline(&self) -> Instant {
        self.again
    }

    /// Starts the unassigned replicas and witnesses that were found on disk at startup, and tells them to retire.
    /// Deletes those whose topic was deleted while the broker caught up.
    pub(super) fn start(&mut self, image: &Image, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
        self.forget_deleted(image, out);
        self.parts.retain(|partition, part| replicas::part(image, *partition, broker) != Some(*part));
        for (partition, part) in &self.parts {
            replicas::create_one(image, *partition, *part, out);
            out.push(MetadataEffect::RetireReplica { partition: *partition, retire: true });
        }
    }

    /// Starts those of the `found` replicas and witnesses that `image` does not assign to `broker`, so that they retire.
    pub(super) fn start_found(
        &mut self,
        found: Vec<(TopicPartition, ReplicaKind)>,
        image: &Image,
        broker: BrokerId,
        out: &mut Vec<MetadataEffect>,
    ) {
        for (partition, part) in found {
            if replicas::part(image, partition, broker) != Some(part) {
                self.parts.insert(partition, part);
                replicas::create_one(image, partition, part, out);
                out.push(MetadataEffect::RetireReplica { partition, retire: true });
            }
        }
    }

    /// Copies `changes` to `out`, but leaves out the creation of a replica or witness while an old one of the same
    /// partition is still retiring on this broker.
    ///
    /// If the old one has the same role as the new one (replica or witness), its retirement is cancelled and it is
    /// reused. Otherwise the new one is created only after the old one has retired. `before` is the metadata before the
    /// changes.
    pub(super) fn filter(
        &mut self,
        before: &Image,
        changes: Vec<MetadataEffect>,
        broker: BrokerId,
        out: &mut Vec<MetadataEffect>,
    ) {
        for change in changes {
            match &change {
                MetadataEffect::CreateReplica { partition, config, .. } => match self.parts.get(partition) {
                    Some(ReplicaKind::Replica) => {
                        let partition = *partition;
                        let config = config.clone();
                        out.push(MetadataEffect::RetireReplica { partition, retire: false });
                        out.push(MetadataEffect::ConfigureReplica { partition, config });
                        out.push(MetadataEffect::RetargetReplica { partition });
                        continue;
                    }
                    Some(ReplicaKind::Witness) => continue,
                    None => {}
                },
                MetadataEffect::CreateWitness { partition, .. } => match self.parts.get(partition) {
                    Some(ReplicaKind::Witness) => {
                        out.push(MetadataEffect::RetireReplica { partition: *partition, retire: false });
                        continue;
                    }
                    Some(ReplicaKind::Replica) => continue,
                    None => {}
                },
                MetadataEffect::RetireReplica { partition, retire: true } => {
                    let part = replicas::part(before, *partition, broker).unwrap_or(ReplicaKind::Replica);
                    self.parts.entry(*partition).or_insert(part);
                }
                MetadataEffect::DeleteReplica { partition } => self.done(*partition),
                _ => {}
            }
            out.push(change);
        }
    }

    /// Deletes retiring replicas and witnesses whose topic is deleted.
    pub(super) fn forget_deleted(&mut self, image: &Image, out: &mut Vec<MetadataEffect>) {
        self.parts.retain(|partition, _| {
            let stays = image.topic_by_id(partition.topic).is_some();
            if !stays {
                out.push(MetadataEffect::DeleteReplica { partition: *partition });
            }
            stays
        });
    }

    /// Stops tracking `partition`, once its replica or witness has retired or been deleted.
    pub(super) fn done(&mut self, partition: TopicPartition) {
        self.parts.remove(&partition);
    }
}
