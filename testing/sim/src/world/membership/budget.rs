//! Decides whether a disk may be destroyed.
//!
//! A cluster must survive the loss of one of three copies. It must survive another loss only after the first disk has
//! been replaced in all partitions and in the metadata log.

use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, Topic};
use millrace_raft::{Configuration, ReplicaKey};
use millrace_types::TopicPartition;

use crate::world::World;

impl World {
    /// Whether the cluster survives the loss of any one disk now.
    pub(super) fn may_destroy(&self) -> bool {
        let Some(newest) =
            self.newest.as_deref().filter(|image| image.membership().supports(Feature::DynamicMembership))
        else {
            return false;
        };
        // Check every broker's metadata, not only the newest. A broker that has not learned of a change of the metadata
        // log's voters still depends on the old voters.
        let mut images = self.members().filter_map(|machine| machine.image.as_deref()).chain([newest]);
        let is_gone = |broker, directory| self.gone.contains(&ReplicaKey { broker, directory });
        let has_acceptors = |image: &Image| {
            image.acceptors().len() >= 3 && !image.acceptors().iter().any(|one| is_gone(one.broker, one.directory))
        };
        images.all(has_acceptors)
            && newest.staying_brokers().count() >= 3
            && !newest.brokers().values().any(|broker| is_gone(broker.id, broker.directory))
            && newest.topics().all(|topic| self.has_spare_copies(topic))
    }

    /// Whether every partition of `topic` has at least three data voters and no voter with a destroyed disk.
    ///
    /// This must hold in the newest configuration, and in the configuration that each of its voters has stored.
    fn has_spare_copies(&self, topic: &Topic) -> bool {
        let is_whole = |members: &Configuration| {
            members.data_voters().count() >= 3 && !members.voters.iter().any(|voter| self.gone.contains(&voter.key))
        };
        (0..topic.partition_count()).all(|number| {
            let ghost = self.ghosts.get(&TopicPartition::new(topic.id, number));
            let Some((ghost, newest)) = ghost.and_then(|ghost| Some((ghost, ghost.newest.as_ref()?))) else {
                return false;
            };
            is_whole(newest) && newest.voters.iter().all(|voter| ghost.held.get(&voter.key).is_some_and(is_whole))
        })
    }
}
