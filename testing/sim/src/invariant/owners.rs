//! Invariant I34: a partition has one consumer in its group, from its assignment until its revocation (groups A3).
//!
//! Invariant I21: a group accepts offsets only from its members, and a classic group only from its live generation.
//!
//! A member that the group has removed may not know that yet. Its partitions go to other members at once, so the first
//! invariant does not count it. The second invariant keeps it from doing harm.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::{Record, Roster};
use crate::observed::Value;

/// The members of one group, as its log and its consumers see them.
#[derive(Debug, Default)]
pub struct Owners {
    /// The members according to the committed log.
    pub roster: Roster,
    /// The member id with which each client has been assigned each partition, by partition and client name.
    assigned: BTreeMap<(i32, String), String>,
    /// The member id and generation with which each offset was sent, by the offset's record id.
    senders: BTreeMap<Value, (String, i32)>,
}

impl Owners {
    /// Records that `client`, whose member id is `member`, has been assigned `partition`.
    ///
    /// # Errors
    /// Another member still has the partition.
    pub fn assigned(&mut self, partition: i32, client: &str, member: &str) -> Result<(), String> {
        self.assigned.insert((partition, client.to_owned()), member.to_owned());
        let owners = self.assigned.iter().filter(|((known, _), id)| *known == partition && self.roster.has(id));
        let owners: Vec<_> = owners.collect();
        if owners.len() > 1 { Err(format!("a partition is assigned to two members: {owners:?}")) } else { Ok(()) }
    }

    /// Records that `client` has given up the partitions that `is_revoked` selects.
    pub fn revoked(&mut self, client: &str, is_revoked: impl Fn(i32) -> bool) {
        self.assigned.retain(|(partition, owner), _| owner != client || !is_revoked(*partition));
    }

    /// Records that `member` has sent the offset with the record id `id` in `generation`.
    pub fn sent(&mut self, id: Value, member: &str, generation: i32) {
        self.senders.insert(id, (member.to_owned(), generation));
    }

    /// Applies the `records` of one batch of `__consumer_offsets`.
    ///
    /// # Errors
    /// The batch has an offset from outside the group, or gives a partition to two members.
    pub fn apply(&mut self, group: &str, records: &[Record]) -> Result<(), String> {
        for record in records {
            self.roster.apply(group, record).ok_or_else(|| format!("{record:?} is malformed"))?;
            let Some((member, sent)) = record.id.and_then(|id| self.senders.get(&id)) else { continue };
            let live = self.roster.classic.as_ref().map(|(generation, _)| *generation);
            if !self.roster.has(member) || live.is_some_and(|live| *sent < live) {
                let Self { roster, .. } = self;
                return Err(format!("offset {} is from {member} of generation {sent}: {roster:?}", record.offset));
            }
        }
        let mut owned = BTreeSet::new();
        match self.roster.owned.values().flatten().find(|partition| !owned.insert(**partition)) {
            Some(partition) => Err(format!("partition {partition} has two owners: {:?}", self.roster.owned)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &[u8], value: Option<&[u8]>, id: Option<Value>) -> [Record; 1] {
        [Record { offset: 0, key: Some(key.to_vec().into()), value: value.map(|value| value.to_vec().into()), id }]
    }

    /// Returns the record of a KIP-848 member of the group `g`, which still has to give up `partition`.
    fn member(id: u8, partition: Option<u8>) -> [Record; 1] {
        let value = partition.map(|last| [&[0; 11][..], &[1, 2], &[9; 16], &[2, 0, 0, 0, last, 0, 0]].concat());
        record(&[0, 8, 0, 1, b'g', 0, 1, id], value.as_deref(), None)
    }

    #[test]
    fn two_members_with_one_partition_are_a_violation() {
        let mut owners = Owners::default();
        assert_eq!(owners.apply("g", &[member(b'a', Some(0)), member(b'b', Some(1))].concat()), Ok(()));
        assert!(owners.assigned(0, "first", "a").is_ok() && owners.assigned(0, "second", "b").is_err());
        assert!(owners.apply("g", &member(b'b', Some(0))).is_err());
        assert_eq!(owners.apply("g", &member(b'a', None)), Ok(()));
        assert_eq!(owners.assigned(0, "second", "b"), Ok(()), "the first client is no longer a member");
    }

    #[test]
    fn an_offset_from_a_former_member_or_generation_is_a_violation() {
        let mut owners = Owners::default();
        owners.apply("g", &record(b"\0\x02\0\x01g", Some(b"\0\x03\0\x01c\0\0\0\x05 member-a"), None)).unwrap();
        for (member, generation, passes) in [("member-a", 5, true), ("member-a", 4, false), ("member-b", 5, false)] {
            owners.sent(1, member, generation);
            assert_eq!(owners.apply("g", &record(b"\0\x01", Some(b""), Some(1))).is_ok(), passes);
        }
    }
}
