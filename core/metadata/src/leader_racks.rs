//! The preferred leader of each partition, given `leader.preferred.racks` (membership P12).
//!
//! The choice is derived, and the order of the replicas stays as it is. So a rebalance has nothing to undo, and the
//! earlier leaders return when the setting is removed.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::{BrokerId, Random};

use crate::config::LEADER_PREFERRED_RACKS;
use crate::image::Image;
use crate::named::ByName;
use crate::topic::{Assignment, Topic};

/// The brokers in the racks that should lead.
#[derive(Debug, Default)]
pub struct LeaderRacks {
    brokers: BTreeSet<BrokerId>,
    /// The listed racks in which no broker holds data.
    pub unknown: Vec<String>,
}

impl LeaderRacks {
    /// Reads the setting. Names may be in brackets or quotes, and between commas, semicolons or spaces.
    #[must_use]
    pub fn of(image: &Image) -> Self {
        let within = |name: &str| -> Vec<BrokerId> {
            let name = name.to_lowercase();
            let is_named = |rack: &String| rack.trim().to_lowercase() == name;
            let holders = image.brokers().values().filter(|broker| broker.holds_data());
            holders.filter(|broker| broker.rack.as_ref().is_some_and(is_named)).map(|broker| broker.id).collect()
        };
        let listed = image.layers().get(LEADER_PREFERRED_RACKS);
        let mut racks = Self::default();
        for element in listed.iter().flat_map(|element| element.split(';')).map(bare) {
            // The name of a rack may itself contain a space.
            let names = if within(element).is_empty() { element.split_whitespace().collect() } else { vec![element] };
            for name in names.into_iter().map(bare).filter(|name| !name.is_empty()) {
                let brokers = within(name);
                racks.unknown.extend(brokers.is_empty().then(|| name.to_owned()));
                racks.brokers.extend(brokers);
            }
        }
        racks
    }

    /// Whether `broker` is in one of the racks.
    #[must_use]
    pub fn has(&self, broker: BrokerId) -> bool {
        self.brokers.contains(&broker)
    }

    /// The partition's target replicas in the racks.
    pub fn replicas<'a>(&'a self, assignment: &'a Assignment) -> impl Iterator<Item = BrokerId> + 'a {
        assignment.target_replicas().iter().copied().filter(|id| self.has(*id))
    }

    /// Whether `broker` is outside the racks, although the partition has a replica in them.
    #[must_use]
    pub fn passes_over(&self, assignment: &Assignment, broker: BrokerId) -> bool {
        !self.has(broker) && self.replicas(assignment).next().is_some()
    }

    /// The preferred leader of each partition of `topic`, chosen in three steps:
    ///
    /// 1. A partition keeps its first replica, unless that one is outside the racks and another one is in them.
    /// 2. Each other partition draws one of its replicas in the racks, by a hash that is the same on every broker.
    /// 3. A drawn leader gives way if another replica in the racks leads at least two partitions fewer of this topic.
    ///    This step repeats until nothing changes.
    ///
    /// So the move of one partition changes the leaders of few other partitions, and of none in another topic.
    #[must_use]
    pub fn leaders(&self, topic: &Topic) -> Vec<Option<BrokerId>> {
        let first = |assignment: &Assignment| assignment.target_replicas().first().copied();
        let kept = |assignment| first(assignment).filter(|id| !self.passes_over(assignment, *id));
        let mut leaders: Vec<_> = topic.partitions.iter().map(kept).collect();
        // The numbers of the partitions that draw their leader.
        let drawing: Vec<usize> = (0..leaders.len()).filter(|at| leaders[*at].is_none()).collect();
        for &at in &drawing {
            let hash =
                |id: &BrokerId| Random::seed(&[ByName::hash(&topic.name), at as u64, id.0.cast_unsigned().into()]);
            leaders[at] = self.replicas(&topic.partitions[at]).min_by_key(hash);
        }
        // The number of partitions of this topic that each broker in the racks leads.
        let mut counts: BTreeMap<BrokerId, usize> = self.brokers.iter().map(|id| (*id, 0)).collect();
        for id in leaders.iter().flatten() {
            counts.entry(*id).and_modify(|count| *count += 1);
        }
        // Each change lowers the sum of the squared counts, so the loop ends.
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for &at in &drawing {
                let least_loaded = self.replicas(&topic.partitions[at]).min_by_key(|id| counts[id]);
                let Some((from, to)) = leaders[at].zip(least_loaded).filter(|(from, to)| counts[to] + 1 < counts[from])
                else {
                    continue;
                };
                counts.entry(from).and_modify(|count| *count -= 1);
                counts.entry(to).and_modify(|count| *count += 1);
                leaders[at] = Some(to);
                has_changed = true;
            }
        }
        leaders
    }
}

fn bare(name: &str) -> &str {
    name.trim_matches(|c: char| c.is_whitespace() || "[]\"'".contains(c))
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;

    use super::*;
    use crate::entry::{Change, Entry, TopicRecord};
    use crate::image::tests::{broker, image};
    use crate::{Broker, Placement, apply, place};

    /// One broker in each of `racks`, and a topic of 60 partitions.
    fn cluster(racks: &[&str], listed: &str, replication_factor: i16) -> Image {
        let mut image = image(0, &[("leader.preferred.racks", listed)]);
        let racked = |(id, rack): (i32, &&str)| Broker { rack: Some((*rack).to_owned()), ..broker(id) };
        apply(&mut image, &Entry::new((1..).zip(racks).map(racked).map(Change::RegisterBroker).collect())).unwrap();
        let partitions =
            place(&image, Placement { first: 0, partitions: 60, replication_factor, min_in_sync: 1, seed: 0 });
        let id = TopicId(uuid::Uuid::from_u128(1));
        let topic = TopicRecord { id, name: "t".to_owned(), partitions, overrides: BTreeMap::new() };
        apply(&mut image, &Entry::new(vec![Change::CreateTopic(topic)])).unwrap();
        image
    }

    fn leads(racks: &[&str], listed: &str, replication_factor: i16) -> Vec<usize> {
        let image = cluster(racks, listed, replication_factor);
        let leaders = LeaderRacks::of(&image).leaders(image.topic("t").unwrap());
        image.brokers().keys().map(|id| leaders.iter().filter(|one| **one == Some(*id)).count()).collect()
    }

    #[test]
    fn racks_are_found_in_any_usual_spelling() {
        let read = |listed| {
            let racks = LeaderRacks::of(&cluster(&["eu-1a", "EU-1b", "Hall 2"], listed, 1));
            (racks.brokers.iter().map(|id| id.0).collect::<Vec<_>>(), racks.unknown)
        };
        for listed in ["eu-1a,EU-1b", " EU-1A , eu-1b,", "eu-1b eu-1a", "eu-1a; eu-1b", r#"["eu-1a", 'eu-1b']"#] {
            assert_eq!(read(listed), (vec![1, 2], Vec::new()), "{listed}");
        }
        assert_eq!(read("hall 2,eu-1c"), (vec![3], vec!["eu-1c".to_owned()]));
        assert_eq!([read(""), read("[]")], [(Vec::new(), Vec::new()), (Vec::new(), Vec::new())]);
    }

    #[test]
    fn leaders_are_even_within_the_racks_and_stay_where_these_have_no_replica() {
        assert_eq!(leads(&["a", "b", "c"], "", 3), [20, 20, 20]);
        assert_eq!(leads(&["a", "b", "c"], "nowhere", 3), [20, 20, 20]);
        assert_eq!(leads(&["a", "b", "c"], "b", 3), [0, 60, 0]);
        assert_eq!(leads(&["a", "b", "c"], "a,b", 3), [30, 30, 0]);
        assert_eq!(leads(&["a", "b", "c", "a", "b", "c"], "a,c", 3), [15, 0, 15, 15, 0, 15]);
        assert_eq!(leads(&["a", "b", "c"], "a", 1), [20, 20, 20]);
    }

    #[test]
    fn a_move_changes_the_leaders_of_few_other_partitions() {
        let image = cluster(&["a", "b", "c"], "a,b", 3);
        let racks = LeaderRacks::of(&image);
        let topic = image.topic("t").unwrap();
        for at in 0..topic.partitions.len() {
            let mut moved = Topic::clone(topic);
            moved.partitions[at].replicas.rotate_left(1);
            let changed = racks.leaders(topic).into_iter().zip(racks.leaders(&moved)).filter(|(old, new)| old != new);
            assert!(changed.count() <= 2, "partition {at}");
        }
    }
}
