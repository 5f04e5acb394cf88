//! Charges the memory of groups to their owners (`docs/design/groups.md`).
//!
//! The sizes include the allocator's overhead, and B-tree nodes that are half full.
//!
//! A broker limits the memory of all its groups with two pools, `groups` and `group_members`, which count the use of
//! each *owner*. A group's owner is the user to whom the ACLs give the group. If there is no such user, the groups
//! whose names begin with the same letters share an owner. The owner thus follows from the name and the ACLs, so each
//! coordinator that loads the group finds the same one, and no record stores it.
//!
//! A request beyond a limit gets these errors:
//!
//! - `group.max.size`: GROUP_MAX_SIZE_REACHED.
//! - A join or new offsets without room in `groups` or `group_members`: POLICY_VIOLATION.
//! - 200,000 waiting requests; 64 MiB of waiting records; staged offsets without room in `group_members`:
//!   COORDINATOR_NOT_AVAILABLE.
//! - `max.message.bytes` for the offsets of one `TxnOffsetCommit`: INVALID_COMMIT_OFFSET_SIZE.
//!
//! A full memory pool does not stop a group from committing, because replacing existing state needs no room. Loading a
//! partition and importing offsets need no room either, so a failover can overfill a pool. Until the pool holds twice
//! its size, existing groups may still grow in two ways:
//!
//! - A group with committed offsets may use 4 KiB for each of them, plus 16 KiB, for its members and the offsets of its
//!   open transactions. So its consumers can restart, and its transactions go on.
//! - A group with members may commit offsets for further partitions of its topics.

use std::collections::BTreeMap;

use millrace_pools::{Account, Charge, Full, Kind, Owner, Pool, Pools};

/// The memory of a group without its name, members and offsets.
pub(crate) const GROUP_BYTES: usize = 1_536;
/// The first node of a topic's offsets.
pub(crate) const TOPIC_BYTES: usize = 1_024;
/// The memory of an offset beyond the size of its record.
pub(crate) const OFFSET_ENTRY_BYTES: usize = 128;
/// The memory of a partition that the coordinator has assigned, beyond its records.
pub(crate) const ASSIGNED_BYTES: usize = 128;
/// The same for one copy of a task of a streams group.
pub(crate) const TASK_BYTES: usize = 256;
/// The memory for each byte of a member or a staged offset, which is kept decoded, indexed and as a record.
pub(crate) const COPIES: usize = 3;

/// The memory of `count` members of one group, without their data. The first one allocates a node in each table.
pub(crate) const fn members_memory(count: usize) -> usize {
    if count == 0 { 0 } else { 4_096 + count * 768 }
}

/// The memory that one more member adds to `count` others, without its data.
pub(crate) const fn next_member_memory(count: usize) -> usize {
    members_memory(count + 1) - members_memory(count)
}

/// Checks that `account` has room for `bytes`. The caller charges them after the change.
pub(crate) fn check_room(account: &Account, bytes: usize) -> Result<(), Full> {
    if bytes <= account.room() { Ok(()) } else { Err(account.refuse()) }
}

/// Whether running groups may still exceed their owners' room. A failover can bring more than a pool holds.
pub(crate) fn may_overdraw(pool: &Pool) -> bool {
    pool.used() / 2 < pool.size()
}

/// Whether a new name is charged to its `client`, in place of the owner `named` that follows from the name.
///
/// Anybody can use up the room of names that belong to no user. Each client then has a small part for itself. A load
/// forgets the clients, so that part is a single name in a full pool, and ends at a quarter above its size.
pub(crate) fn is_charged_to_client(pools: [&Pool; 2], named: &Owner, client: &Owner) -> bool {
    let mut short = pools.into_iter().filter(|pool| pool.account(named).room() < pool.size() / 16).peekable();
    matches!(named, Owner::Prefix(_))
        && short.peek().is_some()
        && short.all(|pool| {
            let part = if pool.used() < pool.size() { pool.size() / 64 } else { 1 };
            pool.account(client).held() < part && pool.used().saturating_sub(pool.size()) < pool.size() / 4
        })
}

/// The owner of a name that is `charged` to somebody. Only a user's ACL moves it.
pub(crate) fn current_owner(named: Owner, charged: Option<&Owner>) -> Owner {
    match (&named, charged) {
        (Owner::Prefix(_), Some(charged)) => charged.clone(),
        _ => named,
    }
}

/// Frees the node that a map keeps after its last entry is removed.
pub(crate) fn shrink<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}

/// The pools that all group coordinators of a broker share. The default has no limits.
#[derive(Debug, Clone)]
pub struct GroupPools {
    /// Groups and their offsets, which outlast their clients.
    pub stored: Pool,
    /// Members, staged offsets and records in flight. With a pool of their own, abandoned groups stop no rebalance.
    pub members: Pool,
    /// Delayed jobs.
    pub delayed: Pool,
    /// The client that pays for the group which the current request creates.
    pub(crate) creator: Option<Owner>,
}

impl GroupPools {
    /// Gives the broker's pools their sizes.
    #[must_use]
    pub fn new(pools: &Pools, group_bytes: usize, delayed_bytes: usize) -> Self {
        Self {
            stored: pools.get(Kind::Groups).sized(group_bytes / 2),
            members: pools.get(Kind::GroupMembers).sized(group_bytes / 2),
            delayed: pools.get(Kind::Delayed).sized(delayed_bytes),
            creator: None,
        }
    }

    /// Whether a request that can create a group must [name its client](crate::GroupRequest::OfClient).
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        [&self.stored, &self.members].into_iter().any(|pool| pool.used() > pool.size() / 2)
    }

    /// The owner of a group whose name gives the owner `named`. A new group has no `charges`.
    pub(crate) fn owner(&self, named: Owner, charges: Option<&Charges>) -> Owner {
        current_owner(named, charges.map(|it| it.stored.account().owner()).or(self.creator.as_ref()))
    }

    /// Returns a group's charges under the metadata of `version`, whose ACLs may name another `owner`.
    pub(crate) fn renew(&self, known: Option<Charges>, version: i64, owner: impl FnOnce() -> Owner) -> Charges {
        let Some(mut charges) = known else {
            let owner = self.owner(owner(), None);
            let open = |pool: &Pool| pool.account(&owner).charge(0);
            let stored = open(&self.stored);
            let members = open(&self.members);
            let delayed = open(&self.delayed);
            return Charges { version, stored, members, delayed };
        };
        if std::mem::replace(&mut charges.version, version) != version {
            let owner = self.owner(owner(), Some(&charges));
            for charge in [&mut charges.stored, &mut charges.members, &mut charges.delayed] {
                charge.move_to(&owner);
            }
        }
        charges
    }
}

impl Default for GroupPools {
    fn default() -> Self {
        Self::new(&Pools::default(), usize::MAX, usize::MAX)
    }
}

/// One group's part of each of the [`GroupPools`].
#[derive(Debug)]
pub(crate) struct Charges {
    version: i64,
    pub(crate) stored: Charge,
    pub(crate) members: Charge,
    pub(crate) delayed: Charge,
}

impl Charges {
    /// The memory for members that a group with so many `offsets` may add without room. It suffices for a member and a
    /// staged offset in each partition, so a full pool stops neither the group's restarts nor its transactions.
    pub(crate) fn allowance(&self, offsets: usize) -> usize {
        let is_granted = offsets > 0 && may_overdraw(self.members.account().pool());
        if is_granted { ((offsets + 4) * 4_096).saturating_sub(self.members.amount()) } else { 0 }
    }
}
