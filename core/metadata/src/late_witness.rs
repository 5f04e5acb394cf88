//! Finds a witness for the partitions that lack one (membership J17).
//!
//! While a witness is missing and a reachable broker could hold it, the reachable broker with the lowest id submits
//! `AddWitnesses`. The metadata log adds the witnesses by reassignments that keep the same replicas, at most 256 at a
//! time. It skips a partition that moves, or has an unreachable or leaving replica. The command waits for racks as in
//! J15.
//!
//! A replica assigned to a broker of role `witness` is refused with INVALID_REPLICA_ASSIGNMENT. A witness answers
//! requests for its partition with NOT_LEADER_OR_FOLLOWER. Metadata entries with a witness have version 3. Releases
//! without witnesses refuse them, because they would miscount the voters.

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::image::Image;
use crate::membership::Feature;
use crate::moves::{MAX_MOVES_PER_COMMAND, moving};
use crate::placement::{Witnesses, may_share_data_brokers};
use crate::reassignment::{PartitionTarget, TopicTargets};
use crate::topic::Assignment;

/// Whether the cluster will give the partition a witness, once it does not move and the brokers are reachable.
#[must_use]
pub fn awaits_witness(image: &Image, known: &Assignment) -> bool {
    let replicas = known.target_replicas();
    let mut spare = image.staying_brokers().filter(|broker| !replicas.contains(&broker.id));
    replicas.len().is_multiple_of(2)
        && known.target_witness().is_none()
        && image.membership().supports(Feature::AutomaticWitnesses)
        && spare.any(|broker| !broker.holds_data() || may_share_data_brokers(image))
}

/// Returns the next targets that add a witness. With those that advance, they are at most `MAX_MOVES_PER_COMMAND`.
pub(crate) fn late_witnesses(image: &Image, is_reachable: impl Fn(BrokerId) -> bool) -> Vec<TopicTargets> {
    let is_absent = |id: &BrokerId| !is_reachable(*id) || image.membership().is_leaving(*id);
    let is_due =
        |known: &Assignment| awaits_witness(image, known) && is_settled(known) && !known.replicas.iter().any(is_absent);
    let topics: Vec<_> = image.unsorted_topics().filter(|topic| topic.partitions.iter().any(is_due)).collect();
    if topics.is_empty() {
        return Vec::new();
    }
    let absent: Vec<BrokerId> = image.brokers().keys().copied().filter(is_absent).collect();
    // A witness that waits for an unreachable broker must not keep the other partitions from getting theirs.
    let advances = |known: &Assignment| !known.moves_replicas() && known.target_hosts().all(&is_reachable);
    let mut count = moving(image).filter(|(_, _, known)| advances(known)).count();
    let witnesses = Witnesses::of(image);
    let mut all = Vec::new();
    for topic in topics {
        let mut targets = Vec::new();
        for (partition, known) in (0..).zip(&topic.partitions) {
            if count >= MAX_MOVES_PER_COMMAND || !is_due(known) {
                continue;
            }
            let taken = [known.replicas.as_slice(), absent.as_slice()].concat();
            let witness = witnesses.choose(&known.replicas, &taken, count);
            if witness.is_some() {
                targets.push(PartitionTarget { partition, replicas: known.replicas.clone(), witness, operation: None });
                count += 1;
            }
        }
        all.extend((!targets.is_empty()).then_some(TopicTargets { id: topic.id, targets }));
    }
    all
}

/// Whether the partition does not move. A new target would undo the move, and could put the witness beside records.
#[mutation(WitnessDuringMove => true)]
fn is_settled(known: &Assignment) -> bool {
    known.reassignment.is_none()
}
