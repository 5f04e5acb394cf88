//! A pool, the accounts of its owners, and the rule that divides it.
//!
//! An owner may hold [`FACTOR`] times as much as it leaves free. So a lone owner gets eight ninths, the next one eight
//! ninths of the rest, and owners that all keep asking and releasing end with equal parts. Network switches divide
//! their buffers in this way (dynamic thresholds, by Choudhury and Hahne).
//!
//! A pool that serves a [single party](Pool::set_shared) keeps back only a little, for the broker's own work.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::kind::{Kind, Unit};
use crate::owner::Owner;

const FACTOR: usize = 8;

/// One of so many parts is reserved for the administrators.
const PARTS: usize = 64;

/// [`FACTOR`] and [`PARTS`] in a pool that is not shared. An owner then gets 97.7 %.
const LONE_FACTOR: usize = 64;
const LONE_PARTS: usize = 128;

/// A limited amount that owners share. Clones are the same pool.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Totals>);

/// Invariant: between calls, `used` is the sum of the balances.
#[derive(Debug)]
struct Totals {
    kind: Kind,
    size: AtomicUsize,
    is_shared: AtomicBool,
    used: AtomicUsize,
    /// The part of `used` by which owners exceed the most that they could have taken. It takes no room from the others.
    excess: AtomicUsize,
    /// The part of `used`, without `excess`, that prefixes hold.
    of_prefixes: AtomicUsize,
    refusals: AtomicU64,
    /// An entry lives as long as an [`Account`] or a [`Charge`] of its owner.
    accounts: Mutex<BTreeMap<Owner, Weak<Balance>>>,
}

/// One owner's part of a pool. Only opening and closing it takes a lock, so a busy path keeps its account.
#[derive(Debug, Clone)]
pub struct Account(Arc<Balance>);

#[derive(Debug)]
struct Balance {
    pool: Pool,
    owner: Owner,
    held: AtomicUsize,
    /// The owner's part of [`Totals::excess`].
    excess: AtomicUsize,
}

/// An amount that an owner holds until this is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Account,
    amount: usize,
}

/// A refusal. It names no other owner, so its text may go to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Full {
    /// The pool.
    pub kind: Kind,
    /// The refused owner.
    pub owner: Owner,
    /// The amount that it holds.
    pub held: usize,
    /// The size of the pool.
    pub size: usize,
}

/// The state of a pool, for health and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The size.
    pub size: usize,
    /// The amount in use. Stored data can make it exceed the size.
    pub used: usize,
    /// The number of refusals since the start.
    pub refusals: u64,
    /// The owner that holds the most, and its amount.
    pub largest: Option<(Owner, usize)>,
    /// Whether that owner has hardly any room left.
    pub is_full: bool,
}

impl Pool {
    /// An empty pool.
    #[must_use]
    pub fn new(kind: Kind, size: usize) -> Self {
        Self(Arc::new(Totals {
            kind,
            size: size.into(),
            is_shared: true.into(),
            used: 0.into(),
            excess: 0.into(),
            of_prefixes: 0.into(),
            refusals: 0.into(),
            accounts: Mutex::default(),
        }))
    }

    /// Sets the size, and returns the same pool. All charges stay.
    pub fn sized(&self, size: usize) -> Self {
        if self.0.size.swap(size, Relaxed) != size {
            self.accounts().iter().for_each(|account| account.add(0));
        }
        self.clone()
    }

    /// Sets whether the owners must be protected from each other, as they are in a new pool.
    pub fn set_shared(&self, is_shared: bool) {
        if self.0.is_shared.swap(is_shared, Relaxed) != is_shared {
            self.accounts().iter().for_each(|account| account.add(0));
        }
    }

    /// See [`Pool::set_shared`].
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.0.is_shared.load(Relaxed)
    }

    fn factor(&self) -> usize {
        if self.is_shared() { FACTOR } else { LONE_FACTOR }
    }

    /// The kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// The size.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.size.load(Relaxed)
    }

    /// The amount that all owners hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    /// The account of `owner`.
    #[must_use]
    pub fn account(&self, owner: &Owner) -> Account {
        let mut accounts = self.0.accounts.lock();
        Account(accounts.get(owner).and_then(Weak::upgrade).unwrap_or_else(|| {
            let balance =
                Arc::new(Balance { pool: self.clone(), owner: owner.clone(), held: 0.into(), excess: 0.into() });
            accounts.insert(owner.clone(), Arc::downgrade(&balance));
            balance
        }))
    }

    /// Dropping the last handle of an account takes the lock, so callers get a copy of the list.
    fn accounts(&self) -> Vec<Account> {
        self.0.accounts.lock().values().filter_map(Weak::upgrade).map(Account).collect()
    }

    /// The account that holds the most, unless the pool is empty. This visits all accounts.
    #[must_use]
    pub fn largest(&self) -> Option<Account> {
        self.accounts().into_iter().max_by_key(Account::held).filter(|account| account.held() > 0)
    }

    /// The current state. This visits all accounts.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let largest = self.largest();
        let size = self.size();
        Usage {
            size,
            used: self.used(),
            refusals: self.0.refusals.load(Relaxed),
            is_full: largest.as_ref().is_some_and(|account| account.room() <= size / PARTS),
            largest: largest.map(|account| (account.owner().clone(), account.held())),
        }
    }
}

impl Account {
    /// The pool.
    #[must_use]
    pub fn pool(&self) -> &Pool {
        &self.0.pool
    }

    /// The owner.
    #[must_use]
    pub fn owner(&self) -> &Owner {
        &self.0.owner
    }

    /// The sum of the owner's charges.
    #[must_use]
    pub fn held(&self) -> usize {
        self.0.held.load(Relaxed)
    }

    /// The largest amount that the owner may add now.
    #[must_use]
    pub fn room(&self) -> usize {
        self.room_at(self.pool().used())
    }

    /// The first unit does not count as held, so that a newcomer gets the last place.
    fn room_at(&self, used: usize) -> usize {
        let size = self.pool().size();
        // One client can invent any number of names, so all of them together leave a part to the users too.
        let parts = match self.owner() {
            _ if !self.pool().is_shared() => LONE_PARTS,
            Owner::Prefix(_) => PARTS / 4,
            Owner::Topic(name) if &**name != "*" => PARTS / 4,
            _ => PARTS,
        };
        let reserve = if self.owner().is_privileged() || size < 3 { 0 } else { size.div_ceil(parts) };
        // A load gives the prefixes the names that their clients had paid for. That must not use up the users' part.
        let moved = self.pool().0.of_prefixes.load(Relaxed).saturating_sub(size - size / (PARTS / 4));
        let counted = used.saturating_sub(self.pool().0.excess.load(Relaxed)).saturating_sub(moved);
        let free = (size - reserve).saturating_sub(counted);
        let factor = self.pool().factor();
        let room = free.saturating_mul(factor).saturating_add(1).saturating_sub(self.held()) / (factor + 1);
        // The stored data of several owners can exceed the size, and an administrator must still be able to mend that.
        let is_mending = counted > size && matches!(self.owner(), Owner::Administrator(_));
        if is_mending { (size / PARTS).saturating_sub(self.held()) } else { room }
    }

    /// Adds a `change` that wraps around if it is negative.
    fn add(&self, change: usize) {
        let held = self.0.held.fetch_add(change, Relaxed).wrapping_add(change);
        let size = self.pool().size();
        let excess = held.saturating_sub(size - size / (self.pool().factor() + 1));
        let mut more = 0;
        if excess != self.0.excess.load(Relaxed) {
            more = excess.wrapping_sub(self.0.excess.swap(excess, Relaxed));
            self.pool().0.excess.fetch_add(more, Relaxed);
        }
        if matches!(self.owner(), Owner::Prefix(_)) {
            self.pool().0.of_prefixes.fetch_add(change.wrapping_sub(more), Relaxed);
        }
    }

    /// Counts a refusal that the caller has decided by [`Account::room`], and describes it.
    pub fn refuse(&self) -> Full {
        let pool = self.pool();
        pool.0.refusals.fetch_add(1, Relaxed);
        Full { kind: pool.kind(), owner: self.owner().clone(), held: self.held(), size: pool.size() }
    }

    /// Takes `amount`.
    ///
    /// # Errors
    /// If the owner lacks the room.
    pub fn take(&self, amount: usize) -> Result<Charge, Full> {
        let mut charge = self.charge(0);
        charge.grow(amount).map(|()| charge)
    }

    /// Counts an `amount` that cannot be refused, such as stored data or the records of a leader.
    #[must_use]
    pub fn charge(&self, amount: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), amount: 0 };
        charge.set(amount);
        charge
    }
}

impl Drop for Balance {
    fn drop(&mut self) {
        self.pool.0.excess.fetch_sub(*self.excess.get_mut(), Relaxed);
        if matches!(self.owner, Owner::Prefix(_)) {
            self.pool.0.of_prefixes.fetch_add(*self.excess.get_mut(), Relaxed);
        }
        let mut accounts = self.pool.0.accounts.lock();
        // Another thread may have opened a new account meanwhile.
        if accounts.get(&self.owner).is_some_and(|entry| entry.strong_count() == 0) {
            accounts.remove(&self.owner);
        }
    }
}

impl Charge {
    /// The account.
    #[must_use]
    pub const fn account(&self) -> &Account {
        &self.account
    }

    /// The amount.
    #[must_use]
    pub const fn amount(&self) -> usize {
        self.amount
    }

    /// Adds `more`.
    ///
    /// # Errors
    /// If the owner lacks the room. The charge then stays as it is.
    pub fn grow(&mut self, more: usize) -> Result<(), Full> {
        let add = |used| (more <= self.account.room_at(used)).then(|| used + more);
        self.account.pool().0.used.fetch_update(Relaxed, Relaxed, add).map_err(|_| self.account.refuse())?;
        self.account.add(more);
        self.amount += more;
        Ok(())
    }

    /// Sets the amount, whether it fits or not.
    pub fn set(&mut self, amount: usize) {
        let change = amount.wrapping_sub(std::mem::replace(&mut self.amount, amount));
        if change != 0 {
            self.account.add(change);
            self.account.pool().0.used.fetch_add(change, Relaxed);
        }
    }

    /// Charges the amount to `owner` from now on, whether it fits or not.
    pub fn move_to(&mut self, owner: &Owner) {
        if owner != self.account.owner() {
            let account = self.account.pool().account(owner);
            account.add(self.amount);
            std::mem::replace(&mut self.account, account).add(self.amount.wrapping_neg());
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, owner, held, size } = self;
        let unit = if kind.unit() == Unit::Bytes { "bytes" } else { "places" };
        write!(
            f,
            "the broker's pool `{}` has no room for {owner}, which holds {held} of its {size} {unit}",
            kind.name()
        )
    }
}

impl std::error::Error for Full {}

/// One pool of each kind. Each is without a limit until its user [sets the size](Pool::sized).
#[derive(Debug, Clone)]
pub struct Pools(Vec<Pool>);

impl Default for Pools {
    fn default() -> Self {
        Self(Kind::EVERY.iter().map(|kind| Pool::new(*kind, usize::MAX)).collect())
    }
}

impl Pools {
    /// The pool of `kind`.
    #[must_use]
    pub fn get(&self, kind: Kind) -> &Pool {
        &self.0[kind as usize]
    }

    /// All pools.
    pub fn iter(&self) -> impl Iterator<Item = &Pool> {
        self.0.iter()
    }
}
