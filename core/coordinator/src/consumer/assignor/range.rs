//! The range assignor: each topic is split into consecutive ranges, one for each subscriber.
//!
//! Topics with equal subscribers and equally many partitions are split in the same way. Stream joins rely on that.

use millrace_types::TopicPartition;

use super::AssignorInput;
use crate::record::Partitions;

pub(super) fn assign(problem: &AssignorInput<'_>) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); problem.members.len()];
    for pool in problem.pools() {
        for (topic, count) in pool.topics {
            let mut rest = 0..count;
            let share = rest.len() / pool.members.len();
            let extra = rest.len() % pool.members.len();
            for (nth, member) in pool.members.iter().enumerate().take(rest.len()) {
                let range = rest.by_ref().take(share + usize::from(nth < extra));
                targets[*member].extend(range.map(|partition| TopicPartition::new(topic, partition)));
            }
        }
    }
    targets
}
