//! The second part of a rebalance: moves replicas from full brokers to empty ones (membership P7).
//!
//! A broker's *share* is its load divided by the mean load, and for bytes also by the weight of its disk. Each move
//! lowers the weighted sum of the squared shares of all brokers, so the search must end.
//!
//! The search runs in passes. In one pass, each replica is considered once for each pair of brokers. The search stops
//! after a pass without a move, so planning again on the result finds no move either.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use millrace_types::Random;

use super::layout::{Layout, Load};

/// Two brokers count as equally full if their loads differ by at most this fraction of the mean load.
const TOLERANCE: f64 = 0.05;

/// The minimum improvement in balance for which a replica is moved. A smaller gain could be a rounding error, and two
/// such moves could undo each other forever.
const MIN_GAIN: f64 = 1e-14;

/// The sort key of a replica: (measure, hash, index in `Layout::items`). The measure is the replica's size, or its
/// write rate per stored byte.
///
/// The hash breaks ties, so that equal replicas are not all taken from one topic.
type Key = (u64, u64, usize);

/// The replicas that can be moved off one broker.
#[derive(Debug, Default)]
struct MovableReplicas {
    by_bytes: BTreeSet<Key>,
    /// The replicas that are written to, by their rate per stored byte.
    by_heat: BTreeSet<Key>,
}

/// The positions at which `Balancer::choose` resumes its scans for one pair of brokers in this pass.
///
/// Each field is the last replica that one scan has considered: replicas below the ideal size, replicas above it, and
/// replicas by write rate.
#[derive(Debug, Clone, Copy, Default)]
struct Cursors {
    smaller: Option<Key>,
    larger: Option<Key>,
    hot: Option<Key>,
}

/// The state of the search.
#[derive(Debug, Default)]
pub(super) struct Balancer {
    stocks: BTreeMap<usize, MovableReplicas>,
    cursors: BTreeMap<(usize, usize), Cursors>,
    /// The pairs (source broker, destination broker) for which this pass has found no further move.
    spent_pairs: BTreeSet<(usize, usize)>,
    /// The source brokers for which this pass has found no further move to any destination.
    spent: BTreeSet<usize>,
    has_moved: bool,
}

impl Balancer {
    /// Adds the replicas of the partition at index `item` to the candidates for moving.
    pub(super) fn offer(&mut self, layout: &Layout, item: usize) {
        for host in layout.items[item].hosts.iter() {
            self.stock(layout, item, *host);
        }
    }

    fn stock(&mut self, layout: &Layout, item: usize, host: usize) {
        let stock = self.stocks.entry(host).or_default();
        let (by_bytes, by_heat) = keys(layout, item, host);
        stock.by_bytes.insert(by_bytes);
        stock.by_heat.extend(by_heat);
    }

    /// Tries to move one replica from a full broker to an emptier one. Returns the units of work done, or `None` once
    /// the brokers are balanced.
    pub(super) fn advance(&mut self, layout: &mut Layout) -> Option<usize> {
        let fullness = |host: &usize| layout.fullness(*host, Load::default());
        let givers = layout.open().filter(|host| !self.spent.contains(host));
        let mut work = layout.hosts.len();
        let Some(giver) = givers.max_by_key(|host| fullness(host).to_bits()) else {
            self.cursors.clear();
            self.spent_pairs.clear();
            self.spent.clear();
            return std::mem::take(&mut self.has_moved).then_some(work);
        };
        // The giver is fuller either in bytes or in write rate. Compare the other brokers with it in that measure only.
        // A broker with a high write rate can thus still take idle replicas from a giver that stores too many bytes.
        let share = |host: &usize| share_that_fills(layout, giver, *host, layout.hosts[*host].load);
        let emptier = layout.open().filter(|host| fullness(&giver) - share(host) > TOLERANCE);
        let untried = emptier.filter(|host| !self.spent_pairs.contains(&(giver, *host)));
        let Some(receiver) = untried.min_by_key(|host| share(host).to_bits()) else {
            self.spent.insert(giver);
            return Some(work);
        };
        match self.choose(layout, giver, receiver, &mut work) {
            Some(item) => self.hand_over(layout, item, giver, receiver),
            None => drop(self.spent_pairs.insert((giver, receiver))),
        }
        Some(work)
    }

    /// Chooses the replica to move from `giver` to `receiver`: the one that relieves `giver` most per byte copied.
    /// Returns its index in `Layout::items`, and adds the number of replicas examined to `work`.
    fn choose(&mut self, layout: &Layout, giver: usize, receiver: usize, work: &mut usize) -> Option<usize> {
        let stock = self.stocks.get(&giver)?;
        let cursors = self.cursors.entry((giver, receiver)).or_default();
        let (bytes, rate) = layout.shares_on(giver, layout.hosts[giver].load);
        let mut fits = |key: &Key, cursor: &mut Option<Key>| {
            *work += 1;
            *cursor = Some(*key);
            may_move(layout, key.2, giver, receiver)
        };
        if rate > bytes {
            let mut hottest = stock.by_heat.range((Unbounded, cursors.hot.map_or(Unbounded, Excluded))).rev();
            return hottest.find(|key| fits(key, &mut cursors.hot)).map(|key| key.2);
        }
        // A replica that is too large would push the giver below the mean or the receiver above it, which causes
        // further moves. So try replicas up to the `ideal` size first, and larger ones only as a last resort.
        let theirs = layout.shares_on(receiver, layout.hosts[receiver].load).0;
        let own = layout.hosts[giver].weight;
        let other = layout.hosts[receiver].weight;
        // A move of half the gap makes the two equally full.
        let gap = (bytes - theirs) * 2.0 * own * other / (own + other);
        let ideal = ((bytes - 1.0) * own).min((1.0 - theirs) * other);
        let ideal = ideal.max(TOLERANCE / 2.0 * own.min(other)).min(gap / 2.0);
        let ideal = (layout.bytes_of(ideal), u64::MAX, usize::MAX);
        let mut smaller = stock.by_bytes.range(..cursors.smaller.map_or(ideal, |last| last.min(ideal))).rev();
        let found = smaller.find(|key| fits(key, &mut cursors.smaller)).or_else(|| {
            let after = cursors.larger.map_or(ideal, |last| last.max(ideal));
            let gap = layout.bytes_of(gap);
            let mut larger = stock.by_bytes.range((Excluded(after), Unbounded)).take_while(|key| key.0 < gap);
            larger.find(|key| fits(key, &mut cursors.larger))
        });
        found.map(|key| key.2)
    }

    fn hand_over(&mut self, layout: &mut Layout, item: usize, giver: usize, receiver: usize) {
        let stock = self.stocks.entry(giver).or_default();
        let (by_bytes, by_heat) = keys(layout, item, giver);
        stock.by_bytes.remove(&by_bytes);
        by_heat.map(|key| stock.by_heat.remove(&key));
        self.stock(layout, item, receiver);
        let hosts = layout.items[item].hosts.iter().map(|host| if *host == giver { receiver } else { *host });
        layout.assign(item, hosts.collect());
        self.has_moved = true;
    }
}

/// Returns the share that `load` has on `host`, in the measure in which `giver` is fuller: bytes or write rate.
fn share_that_fills(layout: &Layout, giver: usize, host: usize, load: Load) -> f64 {
    let (bytes, rate) = layout.shares_on(giver, layout.hosts[giver].load);
    let shares = layout.shares_on(host, load);
    if rate > bytes { shares.1 } else { shares.0 }
}

/// Whether moving the replica from `giver` to `receiver` is allowed and worthwhile. The replica must not end up in a
/// more crowded rack.
///
/// The move must clearly narrow the gap between the two brokers in the measure (bytes or write rate) in which `giver`
/// is fuller. That gain must outweigh any loss in the other measure.
fn may_move(layout: &Layout, item: usize, giver: usize, receiver: usize) -> bool {
    let hosts = &layout.items[item].hosts;
    let load = layout.items[item].load;
    let others = || hosts.iter().copied().filter(|host| *host != giver);
    if hosts.contains(&receiver) || layout.crowd(item, receiver, others()) > layout.crowd(item, giver, others()) {
        return false;
    }
    if layout.needs_room && layout.hosts[receiver].room_after(load).is_none() {
        return false;
    }
    let held = |host: usize| (host, layout.hosts[host].load);
    let loads = [held(giver), held(receiver), (giver, load), (receiver, load)];
    let [from, to, lost, won] = loads.map(|(host, load)| share_that_fills(layout, giver, host, load));
    let is_narrower = lost.midpoint(won) < layout.largest_move * (from - to) && to + won < from;
    let [from, to, lost, won] = loads.map(|(host, load)| layout.shares_on(host, load));
    let moved = layout.shares(load);
    let gain = moved.0 * (from.0 - to.0 - lost.0.midpoint(won.0)) + moved.1 * (from.1 - to.1 - moved.1);
    is_narrower && gain > MIN_GAIN
}

/// The keys of a replica in [`MovableReplicas::by_bytes`] and [`MovableReplicas::by_heat`].
fn keys(layout: &Layout, item: usize, host: usize) -> (Key, Option<Key>) {
    let Load { bytes, rate } = layout.items[item].load;
    let mixed = Random::seed(&[item as u64, host as u64]);
    ((bytes, mixed, item), (rate > 0).then(|| ((rate as f64 / bytes as f64).to_bits(), mixed, item)))
}
