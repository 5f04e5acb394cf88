//! Invariant L4 for reassignments: after the faults end, every reassignment finishes. Each broker then has exactly the
//! partitions that the metadata assigns to it, in memory and on disk.

use std::collections::BTreeSet;

use millrace_metadata::{Image, awaits_witness};
use millrace_types::{BrokerId, TopicPartition};

/// The partitions that a broker has in memory and on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Held {
    /// The partitions with a replica that is running or about to start.
    pub replicas: BTreeSet<TopicPartition>,
    /// The partitions for which the broker runs a witness, a voter without records.
    pub witnesses: BTreeSet<TopicPartition>,
    /// The partitions whose replica has records.
    pub written: BTreeSet<TopicPartition>,
    /// The partitions that have a directory. A log creates its directory on the first write.
    pub directories: BTreeSet<TopicPartition>,
}

/// Compares the partitions that `broker` has (`held`) with those that its metadata `image` assigns to it.
///
/// # Errors
/// A reassignment is still in progress, a witness is still due, or the broker has missing or leftover partitions.
pub fn check(image: &Image, broker: BrokerId, held: &Held) -> Result<(), String> {
    for topic in image.topics() {
        if let Some(at) = topic.partitions.iter().position(|assignment| assignment.reassignment.is_some()) {
            return Err(format!("{}-{at} is still being reassigned: {:?}", topic.name, topic.partitions[at]));
        }
        if let Some(at) = topic.partitions.iter().position(|assignment| awaits_witness(image, assignment)) {
            return Err(format!("{}-{at} has not got its witness: {:?}", topic.name, topic.partitions[at]));
        }
    }
    let replicas: BTreeSet<_> = image.topics().flat_map(|topic| topic.partitions_on(broker)).collect();
    let witnesses: BTreeSet<_> = image.topics().flat_map(|topic| topic.witnessed_on(broker)).collect();
    let same = |what, named: &BTreeSet<_>, held: &BTreeSet<_>| {
        same(what, named, held).map_err(|why| format!("broker {broker}: {why}"))
    };
    same("replicas", &replicas, &held.replicas)?;
    same("witnesses", &witnesses, &held.witnesses)?;
    let has = |partition: &&TopicPartition| held.written.contains(*partition) || held.directories.contains(*partition);
    let expected: BTreeSet<_> = replicas.iter().filter(has).copied().collect();
    same("directories", &expected, &held.directories)
}

fn same(what: &str, named: &BTreeSet<TopicPartition>, held: &BTreeSet<TopicPartition>) -> Result<(), String> {
    if named == held {
        return Ok(());
    }
    let difference = |some: &BTreeSet<TopicPartition>, others| {
        some.difference(others).map(ToString::to_string).collect::<Vec<_>>().join(", ")
    };
    Err(format!("leftover {what}: [{}], missing {what}: [{}]", difference(held, named), difference(named, held)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;
    use uuid::Uuid;

    #[test]
    fn missing_and_leftover_partitions_are_violations() {
        let partition = |number| TopicPartition::new(TopicId(Uuid::from_u128(1)), number);
        let of = |numbers: &[i32]| numbers.iter().map(|number| partition(*number)).collect::<BTreeSet<_>>();
        assert_eq!(same("replicas", &of(&[1, 2]), &of(&[2, 1])), Ok(()));
        for (named, held) in [(of(&[1]), of(&[1, 2])), (of(&[1, 2]), of(&[1])), (of(&[1]), of(&[2]))] {
            assert!(same("replicas", &named, &held).is_err());
        }
        let image = Image::new(millrace_metadata::LocalState::default());
        let held = Held { directories: of(&[1]), ..Held::default() };
        assert_eq!(check(&image, BrokerId(1), &Held::default()), Ok(()));
        assert!(check(&image, BrokerId(1), &held).is_err());
    }
}
