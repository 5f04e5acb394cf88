//! One simulation run, with its machines, brokers, clients and networks, from the first event to the final checks.

mod adoption;
mod carry;
mod clients;
mod corrupt_copies;
mod corruption;
mod crash;
mod degraded;
mod exactly_once;
mod faults;
mod greedy;
mod host;
mod images;
mod jobs;
mod journals;
mod keys;
mod line;
mod machine;
mod members;
mod membership;
mod network;
mod noise;
mod recreated;
mod replace;
mod report;
mod restore;
mod security;
mod services;
mod setup;
mod share;
mod space;
mod step;
mod tasks;
mod tiered;
mod upgrade;
mod verdict;
mod watch;
mod wire;

pub use report::{Changes, Counts, Report};
pub use setup::run;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_raft::ReplicaKey;
use millrace_storage::FaultPlan;
use millrace_support::SeededRng;
use millrace_types::{Now, TopicPartition};

use crate::broker::{Cluster, Happening};
use crate::ghost::Ghosts;
use crate::history::History;
use crate::invariant::chain::Chains;
use crate::invariant::epochs::Epochs;
use crate::observed::Part;
use crate::options::Options;
use crate::queue::{Micros, Queue};
use crate::trace::Trace;

use clients::ClientSlot;
use exactly_once::ExactlyOnce;
use machine::Machine;
use membership::Operator;
use network::Link;
use replace::Replacement;
use tiered::Tiering;
use wire::Wires;

/// The time of the first event.
const BEGIN: Micros = 1_000_000;
/// The time limit for the cluster to recover after the faults end, in virtual microseconds.
const HEAL: Micros = 180_000_000;
/// A run with more events than this is a liveness violation.
const MAX_EVENTS: u64 = 2_000_000;

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The topics are created, without faults.
    Setup,
    /// The clients work while faults are injected.
    Safety,
    /// The faults have ended, and all work in progress must finish.
    Healing,
    /// New clients read the final records and committed offsets.
    Comparison,
    /// The final checks have run.
    Done,
}

/// The whole state of a run.
struct World {
    options: Options,
    now: Now,
    /// How far the clients' wall clock is ahead, in milliseconds.
    ahead: i64,
    queue: Queue<Happening>,
    trace: Trace,
    rng: SeededRng,
    port_rng: SeededRng,
    fault_rng: SeededRng,
    net_rng: SeededRng,
    cluster: Cluster,
    brokers: Vec<Machine>,
    /// The fault plan for new simulated disks.
    plan: FaultPlan,
    replacement: Replacement,
    /// The replicas whose disks were replaced or destroyed, and which have therefore lost their votes and records.
    gone: BTreeSet<ReplicaKey>,
    /// The connections between brokers, and the blocked routes.
    wires: Wires,
    starts: u64,
    /// Maps each partition's topic id and number to its name. Cached here, so that it is available while no broker
    /// runs.
    names: BTreeMap<TopicPartition, Part>,
    seats: Vec<ClientSlot>,
    links: BTreeMap<u64, Link>,
    /// The index of the broker whose response is being delivered to a client.
    responding_broker: Option<usize>,
    next_link: u64,
    history: History,
    epochs: Epochs,
    ghosts: Ghosts,
    chains: Chains,
    /// The newest metadata that any broker has applied. `None` until the cluster is open to clients.
    newest: Option<Arc<Image>>,
    operator: Operator,
    exactly_once: ExactlyOnce,
    tiering: Tiering,
    adoption: adoption::Adoption,
    restore: restore::Restore,
    book: Rc<RefCell<carry::Book>>,
    degraded: degraded::Degraded,
    upgrade: upgrade::Upgrade,
    tasks: tasks::Tasks,
    /// The number of replicas that were deleted after a reassignment.
    retired: u64,
    /// The time since which each partition has had no leader. Tracked only after the faults end.
    leaderless: BTreeMap<Part, Micros>,
    phase: Phase,
    deadline: Micros,
    events: u64,
}
