//! The runs in which whole clusters are lost. Each successor is a new [`World`] with the same store.
//!
//! | file | content |
//! | --- | --- |
//! | `host.rs` | the backups and restore points of a broker |
//! | `listings.rs` | listings that lag or end early |
//! | `operator.rs` | the loss, and the restore |
//! | `careless.rs` | the mistakes in a running cluster, and their undo |
//! | `points.rs` | the content of each point, and the drills |
//! | `client.rs`, `jobs.rs`, `numbers.rs`, `queue.rs` | the applications: transactions, schemas, locks and a queue |
//! | `verdict.rs` | the checks of the last cluster's records |

mod careless;
pub(super) mod client;
mod host;
mod jobs;
mod listings;
mod numbers;
mod operator;
mod points;
mod queue;
mod verdict;

pub(super) use careless::err_through_upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use millrace_schemas::registry::Id;
use millrace_support::SeededRng;
use millrace_types::Offset;

use self::listings::Listings;
use self::points::Points;
use super::carry::Book;
use super::{Report, World};
use crate::broker::Happening;
use crate::observed::Value;
use crate::queue::Micros;
use crate::trace::Trace;

/// The ids of the clusters, in their order.
const CLUSTERS: [&str; 3] = ["simulated", "restored", "restored-again"];

/// Something that a cluster has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    /// The transaction of an order is committed.
    Order(Value),
    /// The counter in the store of keys has this value, or a higher one.
    Counter(Value),
}

/// The knowledge that outlives the clusters.
#[derive(Debug, Default)]
struct Truth {
    /// The number of clusters that were lost.
    losses: usize,
    /// The cluster to restore: the last one that has a restore point.
    source: usize,
    /// The ids that a second cluster has had.
    reused: BTreeSet<&'static str>,
    points: Points,
    /// The points from which the applications can go on, by their paths, and the facts that each must have.
    promises: BTreeMap<String, Vec<Fact>>,
    /// The queue's jobs at each of these points.
    books: BTreeMap<String, Book>,
    /// The objects with records after a restored point.
    later: BTreeSet<String>,
    /// The last value of a record.
    value: Value,
    /// The schema of each id that was given.
    ids: BTreeMap<Id, Value>,
    /// Each lock that was granted, with its token.
    tokens: Vec<(String, Offset)>,
}

/// The state that only these runs have.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Restore {
    pub(super) is_lost: bool,
    pub(super) listings: Listings,
    /// The sum of the lost clusters.
    pub(super) earlier: Report,
    truth: Truth,
    /// Whether this cluster has the id of the lost one, and restores nothing.
    reuses_id: bool,
    /// Whether its restore takes the old folders over. Otherwise it copies them.
    takes_over: bool,
    /// The point that the operator names in each run of the restore.
    named: Option<String>,
    /// The paths of the points that this cluster has tried to put.
    own_points: BTreeSet<String>,
    /// The facts of this cluster with their times. Those of its restore point have the time 0.
    facts: Vec<(Micros, Fact)>,
    /// Whether the applications are to end.
    is_closing: bool,
    /// Whether the source has ended, and its last transaction too.
    has_all_orders: bool,
}

impl World {
    pub(super) fn prepare_restore(&self) {
        if let Some(own) = self.options.restore {
            self.start_restorer(own);
        }
    }

    /// Ends this cluster with all its disks, and returns an empty one. Calls that are on their way still reach the store.
    pub(super) fn successor(mut self, print: bool) -> Self {
        self.run_drills(100);
        let is_careless = self.options.restore.is_some_and(|own| own.is_careless);
        let reuses_id = is_careless && !self.restore.reuses_id && self.rng.chance(15);
        let takes_over = !reuses_id && self.rng.chance(50);
        let seed = self.rng.number();
        let earlier = self.report(0);
        let mut next = Self::new(seed, SeededRng::new(seed), self.options.clone(), Trace::new(print));
        let Restore { mut truth, listings, .. } = take(&mut self.restore);
        truth.losses += usize::from(!reuses_id);
        truth.reused.extend(reuses_id.then_some(self.cluster.id));
        // The new cluster begins an hour later.
        next.ahead = self.ahead + 3_600_000;
        next.brokers.iter_mut().for_each(|machine| machine.clock.ahead = next.ahead);
        next.cluster.id = CLUSTERS[truth.losses];
        next.tiering.store = take(&mut self.tiering.store);
        next.restore = Restore { listings, earlier, truth, reuses_id, takes_over, ..Restore::default() };
        next.history.check(self.history.violation().cloned().map_or(Ok(()), Err));
        while let Some((_, happening)) = self.queue.pop() {
            let request = match happening {
                Happening::StoreCall(_, call) => call.request,
                Happening::LateCall(request) => request,
                _ => continue,
            };
            let delay = next.rng.pick(&[1, 300_000, 2_000_000]);
            let delay = next.rng.below(delay);
            next.after(delay, Happening::LateCall(request));
        }
        next.prepare();
        next.prepare_restore();
        next
    }

    fn acknowledge(&mut self, fact: Fact) {
        self.history.acks += 1;
        self.restore.facts.push((self.micros(), fact));
    }
}
