//! Plans the moves of one operation, a bounded amount of work at a time (membership P7).
//!
//! Each replica is charged 1 MiB extra, so empty partitions spread by number. The mean write rate counts as at least 1
//! MiB/s, so a trickle of writes moves nothing. A plan has these steps:
//!
//! 1. Replicas on leaving brokers, and replicas that a partition lacks, are placed first, beginning with the largest.
//!    Each goes to the rack with the fewest of the partition's voters, and there to the least full broker. A
//!    decommission has only this step.
//! 2. A rebalance moves replicas that share a rack with other voters to less crowded racks. It moves a witness if the
//!    partition then survives the loss of any rack.
//! 3. The fullest broker gives a replica to the emptiest broker that can take it, choosing the replica that lowers its
//!    fullness most per copied byte. This *levelling* repeats until brokers are within 5 %, or no move helps. No move
//!    reduces the number of racks that a partition spans.
//! 4. The replicas are reordered so that each broker is the preferred leader of about as many partitions as the others.
//!    With `auto.leader.rebalance.enable`, they take over at the end.
//!
//! An automatic rebalance levels only bytes, since the write rates of one second say little about the next. It plans no
//! move that might never end: none to a disk without room, and none of a partition that is written too fast for it.
//!
//! A rebalance levels the load in only one plan, unless the set of brokers changes. Loads keep changing, so it would
//! otherwise never end. The partitions' sizes and write rates are estimates, which the executor gets by asking the
//! leaders twice, a second apart. A test plans for 200 random clusters, and checks that the moved bytes and the highest
//! fullness stay within 1.1 times the optimum (`core/metadata/src/moves/tests.rs`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, TopicPartition};

use super::aim::{capacity, concerns, has_safer_witness, least_replicas, may_lower, successor_of};
use super::layout::{Item, Layout, Load, Shift};
use super::level::Balancer;
use super::refill::{ReplicaNeed, refill, spread_leader, spread_racks};
use super::traffic::MAX_MOVES_PER_BROKER;
use crate::image::Image;
use crate::membership::{Move, Operation, OperationKind};
use crate::topic::{Assignment, Topic};

/// The cost, in units of work, of reading, indexing or writing one partition. One unit is the cost of examining one
/// broker or one replica.
const PARTITION_WORK: usize = 16;

/// The brokers that the planning broker cannot reach.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnreachableBrokers {
    /// The brokers that get no new replica.
    pub avoided: BTreeSet<BrokerId>,
    /// The brokers that have been unreachable for so long that unfinished moves to them are redirected to other
    /// brokers.
    pub given_up: BTreeSet<BrokerId>,
}

/// The disk space that the brokers have reported (membership P10).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Space {
    /// The bytes that each broker can take. A broker that is not listed counts as having room for everything.
    pub rooms: BTreeMap<BrokerId, u64>,
    /// The size of each disk, which is above 0. Earlier releases report none.
    pub capacities: BTreeMap<BrokerId, u64>,
    /// The copies that wait for space, with the bytes that each lacks. They get another broker if one has room.
    pub waiting: BTreeMap<(TopicPartition, BrokerId), u64>,
}

/// A move and the bytes that it copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMove {
    /// The move.
    pub step: Move,
    /// The size of the partition, times the number of new replicas.
    pub bytes: u64,
}

/// The moves of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves, at most one for each partition, in the order in which they should begin.
    pub moves: VecDeque<PlannedMove>,
    /// The number of partitions for which too few brokers are available.
    pub unplaced: u64,
    /// The first of the partitions counted in `unplaced`.
    pub first_unplaced: Option<TopicPartition>,
    /// The brokers whose bytes the moves change.
    pub shifts: Vec<Shift>,
}

/// The current phase of planning. Each phase iterates over a list, and its numbers are the current position in that
/// list.
#[derive(Debug, Clone, Copy)]
enum Phase {
    Read { topic: usize, partition: usize },
    Refill(usize),
    Offer(usize),
    Level,
    Leaders { item: usize, has_changed: bool },
    Write(usize),
    Done,
}

/// Computes a `Plan` incrementally. The result depends only on the inputs, not on how the work is split over calls.
#[derive(Debug)]
pub struct Planner {
    image: Arc<Image>,
    operation: Operation,
    absent: UnreachableBrokers,
    space: Space,
    levels: bool,
    topics: Vec<Arc<Topic>>,
    layout: Layout,
    /// The bytes of each of the layout's brokers before the first move.
    before: Vec<u64>,
    needs: Vec<ReplicaNeed>,
    level: Balancer,
    phase: Phase,
    plan: Plan,
}

impl Planner {
    /// Creates a planner for `operation`. If `levels` is true, the plan also balances the load of the brokers.
    /// Otherwise it has only the moves that the operation requires.
    #[must_use]
    pub fn new(image: Arc<Image>, operation: Operation, absent: UnreachableBrokers, levels: bool) -> Self {
        Self {
            topics: image.unsorted_topics().cloned().collect(),
            layout: Layout::new(&image, &absent.avoided),
            image,
            operation,
            absent,
            space: Space::default(),
            levels,
            before: Vec::new(),
            needs: Vec::new(),
            level: Balancer::default(),
            phase: Phase::Read { topic: 0, partition: 0 },
            plan: Plan::default(),
        }
    }

    /// Creates the planner of an automatic rebalance that has not begun, to learn whether it is needed. It takes
    /// only clearer gains than a real one, so that a large partition which was almost worth its move begins no other.
    #[must_use]
    pub fn trial(image: Arc<Image>, bytes_per_second: Option<u64>) -> Self {
        let operation = Operation { number: 0, kind: OperationKind::AUTOMATIC_REBALANCE, bytes_per_second, moved: 0 };
        let mut planner = Self::new(image, operation, UnreachableBrokers::default(), true);
        planner.layout.largest_move = 0.6;
        planner
    }

    /// Makes the plan fill the disks by their sizes, and prefer brokers with room for the replicas that must go or are
    /// missing.
    #[must_use]
    pub fn with_space(mut self, space: Space) -> Self {
        for host in &mut self.layout.hosts {
            host.room = space.rooms.get(&host.id).copied().unwrap_or(u64::MAX);
        }
        self.layout.weigh(&space.capacities);
        self.layout.needs_room = self.operation.kind.is_automatic_rebalance();
        Self { space, ..self }
    }

    /// Does about `budget` units of work, and returns the plan once it is complete. One unit is the cost of examining
    /// one broker or replica. `loads` returns the size and write rate of a partition.
    pub fn advance(&mut self, mut budget: usize, loads: &dyn Fn(TopicPartition) -> Load) -> Option<Plan> {
        while budget > 0 {
            let (next, work) = match self.phase {
                Phase::Read { topic, partition } => (self.read(topic, partition, loads), PARTITION_WORK),
                Phase::Refill(at) => (self.refill(at), PARTITION_WORK + self.layout.hosts.len()),
                Phase::Offer(item) => (self.offer(item), 2 * PARTITION_WORK),
                Phase::Level => match self.level.advance(&mut self.layout) {
                    Some(work) => (Phase::Level, PARTITION_WORK + work),
                    None => (Phase::Leaders { item: 0, has_changed: false }, 0),
                },
                Phase::Leaders { item, has_changed } => (self.spread_leader(item, has_changed), 2),
                Phase::Write(at) => (self.write(at, loads), PARTITION_WORK),
                Phase::Done => {
                    return Some(Plan { shifts: self.layout.shifts(&self.before), ..std::mem::take(&mut self.plan) });
                }
            };
            self.phase = next;
            budget = budget.saturating_sub(work);
        }
        None
    }

    fn read(&mut self, at: usize, number: usize, loads: &dyn Fn(TopicPartition) -> Load) -> Phase {
        let Some(topic) = self.topics.get(at) else {
            self.layout.measure();
            self.before = self.layout.hosts.iter().map(|host| host.load.bytes).collect();
            self.needs.sort_by_key(|need| Reverse(self.layout.items[need.item].load.bytes));
            return Phase::Refill(0);
        };
        let Some(known) = topic.partitions.get(number) else { return Phase::Read { topic: at + 1, partition: 0 } };
        let partition = TopicPartition::new(topic.id, i32::try_from(number).unwrap_or(i32::MAX));
        let hosts: Vec<usize> = known.target_replicas().iter().filter_map(|id| self.layout.position(*id)).collect();
        let measured = loads(partition).charged();
        let load = Load { rate: if self.levels_rates() { measured.rate } else { 0 }, ..measured };
        self.layout.charge(&hosts, load);
        let need = self.need(topic, partition, known, &hosts);
        if need.is_some() || (self.levels && known.reassignment.is_none() && !self.is_outrun_by(measured)) {
            self.needs.extend(need);
            let staying = if self.moves_witness(known) { None } else { known.target_witness() };
            let witness = staying.and_then(|id| self.layout.position(id));
            let needs_witness = known.replicas.iter().any(|id| self.absent.avoided.contains(id));
            self.layout.items.push(Item { partition, hosts, witness, needs_witness, load, is_changed: false });
        }
        Phase::Read { topic: at, partition: number + 1 }
    }

    #[mutation(ChaseWriteRates => true)]
    fn levels_rates(&self) -> bool {
        !self.operation.kind.is_automatic_rebalance()
    }

    /// Whether this is an automatic rebalance whose copy of a partition with this `load` might never catch up.
    fn is_outrun_by(&self, load: Load) -> bool {
        self.operation.kind.is_automatic_rebalance()
            && self.operation.bytes_per_second.is_some_and(|rate| load.rate > rate / MAX_MOVES_PER_BROKER as u64)
    }

    /// Describes the change that the partition needs, if any. The replicas of all leaving brokers are placed together,
    /// so that several operations fill the remaining brokers evenly.
    fn need(
        &self,
        topic: &Topic,
        partition: TopicPartition,
        known: &Assignment,
        hosts: &[usize],
    ) -> Option<ReplicaNeed> {
        let image = &*self.image;
        let is_ours = known.reassignment.as_ref().map(|target| target.operation.is_some());
        let is_stuck = |id| self.absent.given_up.contains(&id) || self.space.waiting.contains_key(&(partition, id));
        let is_given_up = |id: BrokerId| is_ours == Some(true) && is_stuck(id) && !known.replicas.contains(&id);
        let going = hosts.iter().filter_map(|at| {
            let host = &self.layout.hosts[*at];
            let named = || successor_of(image, host.id).filter(|new| new.holds_data());
            let is_named =
                || known.replicas.iter().any(|old| successor_of(image, *old).is_some_and(|new| new.id == host.id));
            let goes = host.is_leaving || (is_given_up(host.id) && !is_named());
            goes.then(|| (*at, named().and_then(|new| self.layout.position(new.id))))
        });
        let going: Vec<_> = going.collect();
        let raised = if is_ours == Some(false) { 0 } else { least_replicas(image, self.operation.kind, topic) };
        if going.is_empty() && !self.moves_witness(known) && hosts.len() >= raised {
            return None;
        }
        let lowers = image.membership().operations.values().any(|one| may_lower(one.kind, topic));
        let least = if lowers { hosts.len().min(capacity(image, known.target_replicas())) } else { hosts.len() };
        Some(ReplicaNeed { item: self.layout.items.len(), going, wanted: least.max(raised), least })
    }

    /// Whether the witness needs another broker: its own leaves, or a rebalance can take it out of a fatal rack.
    fn moves_witness(&self, known: &Assignment) -> bool {
        known.target_witness().is_some_and(|id| self.image.membership().is_leaving(id))
            || (self.levels && has_safer_witness(&self.image, known, |id| !self.absent.avoided.contains(&id)))
    }

    fn refill(&mut self, at: usize) -> Phase {
        let Some(need) = self.needs.get(at) else {
            self.layout.measure();
            return if self.levels { Phase::Offer(0) } else { Phase::Write(0) };
        };
        let partition = self.layout.items[need.item].partition;
        if !refill(&mut self.layout, need) && self.own(partition).is_some() {
            self.plan.unplaced += 1;
            self.plan.first_unplaced.get_or_insert(partition);
        }
        Phase::Refill(at + 1)
    }

    fn offer(&mut self, item: usize) -> Phase {
        if item >= self.layout.items.len() {
            return Phase::Level;
        }
        spread_racks(&mut self.layout, item);
        self.level.offer(&self.layout, item);
        Phase::Offer(item + 1)
    }

    fn spread_leader(&mut self, item: usize, has_changed: bool) -> Phase {
        if item < self.layout.items.len() {
            return Phase::Leaders {
                item: item + 1,
                has_changed: spread_leader(&mut self.layout, item) || has_changed,
            };
        }
        if has_changed { Phase::Leaders { item: 0, has_changed: false } } else { Phase::Write(0) }
    }

    /// The partition's assignment, if this operation is responsible for the partition. A rebalance leaves those of a
    /// leaving broker to that broker's operation, which may be unable to move them.
    fn own(&self, partition: TopicPartition) -> Option<&Assignment> {
        let topic = self.image.topic_by_id(partition.topic)?;
        let is_rebalance = matches!(self.operation.kind, OperationKind::Rebalance { .. });
        let stays = |known: &Assignment| !known.target_hosts().any(|id| self.image.membership().is_leaving(id));
        let is_own = |known: &&Assignment| {
            if is_rebalance { stays(known) } else { concerns(&self.image, &self.operation, topic, known) }
        };
        topic.assignment(partition.partition).filter(is_own)
    }

    fn write(&mut self, at: usize, loads: &dyn Fn(TopicPartition) -> Load) -> Phase {
        let Some(item) = self.layout.changed.get(at).map(|item| &self.layout.items[*item]) else { return Phase::Done };
        let Some(known) = self.own(item.partition) else { return Phase::Write(at + 1) };
        let from = known.target_replicas().to_vec();
        let to: Vec<BrokerId> = item.hosts.iter().map(|host| self.layout.hosts[*host].id).collect();
        if from != to || self.moves_witness(known) {
            let copies = to.iter().filter(|id| !known.replicas.contains(id)).count() as u64;
            let step = Move { topic: item.partition.topic, partition: item.partition.partition, from, to };
            self.plan.moves.push_back(PlannedMove { step, bytes: loads(item.partition).bytes.saturating_mul(copies) });
        }
        Phase::Write(at + 1)
    }
}
