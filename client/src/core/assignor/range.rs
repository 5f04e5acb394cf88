//! The range assignor: splits each topic into ranges of consecutive partitions, one range per subscribed member.

use super::{Assignment, Member, PartitionCounts, empty, partitions_of};

pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignment {
    let mut assignment = empty(members);
    for (topic, count) in counts {
        let wanting: Vec<&&Member> = members.iter().filter(|member| member.wants(topic)).collect();
        if wanting.is_empty() {
            continue;
        }
        // If the partitions do not divide evenly, the first `more` members get one extra partition each.
        let share = count / wanting.len();
        let more = count % wanting.len();
        let mut partitions = partitions_of(topic, *count);
        for (at, member) in wanting.into_iter().enumerate() {
            if let Some(assigned) = assignment.get_mut(&member.id) {
                assigned.extend(partitions.by_ref().take(share + usize::from(at < more)));
            }
        }
    }
    assignment
}
