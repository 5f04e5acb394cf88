//! The simulated cluster, its event queue, and the main loop of a run.

use std::collections::BTreeMap;

use millrace_raft::mutation::Mutation;
use millrace_raft::{Configuration, ConfigurationId, Envelope, Event, ReplicaKey, Voter, VoterRole};
use millrace_support::{Network, Scheduler, SeededRng};
use millrace_types::Offset;

use crate::host::Host;
use crate::invariant::Ghost;
use crate::network::Contact;
use crate::plan::{Plan, Profile};
use crate::store::LogRecord;

/// A scheduled simulation event.
#[derive(Debug)]
pub(crate) enum Planned {
    Deliver {
        envelope: Box<Envelope>,
        payload: Vec<LogRecord>,
    },
    WriteDone {
        at: usize,
        incarnation: u64,
        token: u64,
    },
    FlushDone {
        at: usize,
        incarnation: u64,
        upto: Offset,
        truncations: u64,
    },
    TruncationDone {
        at: usize,
        incarnation: u64,
        to: Offset,
        truncations: u64,
    },
    /// A raised log start offset is durable.
    StartDurable {
        at: usize,
        incarnation: u64,
        start: Offset,
    },
    Timer {
        at: usize,
        incarnation: u64,
    },
    /// A periodic tick that updates the sessions and lets the simulated operator act.
    Tick,
    Produce,
    Fault,
    Restart {
        at: usize,
    },
    Unblock {
        from: usize,
        to: usize,
    },
    Unstall {
        at: usize,
    },
    /// A follower that could not append fetches again.
    Refetch {
        at: usize,
        incarnation: u64,
    },
}

/// Raft messages, each with the log records that travel alongside it.
pub(crate) type Envelopes = Vec<(Envelope, Vec<LogRecord>)>;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Violated {
    pub(crate) invariant: &'static str,
    pub(crate) text: String,
}

/// A cluster under faults.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: SeededRng,
    pub(crate) now: u64,
    queue: Scheduler<Planned>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) contacts: Vec<Vec<Contact>>,
    pub(crate) network: Network<usize>,
    /// The messages that a script is holding back, by link `(sender, receiver)`.
    pub(crate) kept: BTreeMap<(usize, usize), Envelopes>,
    pub(crate) ghost: Ghost,
    pub(crate) violation: Option<Violated>,
    pub(crate) trace: Vec<String>,
    pub(crate) keeps_trace: bool,
    /// Whether the trace has every message.
    pub(crate) traces_messages: bool,
    pub(crate) steps: u64,
    pub(crate) healed: bool,
    /// The host that may have lost acknowledged records and has not recovered yet. Random faults let only one host at a
    /// time lose records.
    pub(crate) lossy: Option<usize>,
    pub(crate) next_value: u64,
    /// The active mutation. The simulated hosts read it too, since some mutations break a rule that the host enforces,
    /// not Raft.
    pub(crate) broken: Option<Mutation>,
}

impl World {
    /// A cluster whose processes have not started.
    pub(crate) fn new(plan: Plan, broken: Option<Mutation>) -> Self {
        let voters = plan.voters;
        let count = plan.voters + plan.spares;
        let witness = |at| plan.witness && at + 1 == voters;
        let mut hosts: Vec<Host> = (0..count).map(|at| Host::new(at, witness(at))).collect();
        let role = |host: &Host| if host.witness { VoterRole::Witness } else { VoterRole::Data };
        let configuration = Configuration {
            id: ConfigurationId { generation: 0, epoch: 0, version: 1 },
            voters: hosts[..voters].iter().map(|host| Voter { key: host.key, role: role(host) }).collect(),
            ..Configuration::default()
        };
        for host in &mut hosts[..voters] {
            host.store.configuration = configuration.clone();
        }
        Self {
            rng: SeededRng::modular(plan.seed ^ 0x5eed),
            plan,
            now: 0,
            queue: Scheduler::default(),
            hosts,
            contacts: vec![vec![Contact::default(); count]; count],
            network: Network::default(),
            kept: BTreeMap::new(),
            ghost: Ghost::default(),
            violation: None,
            trace: Vec::new(),
            keeps_trace: false,
            traces_messages: false,
            steps: 0,
            healed: false,
            lossy: None,
            next_value: 0,
            broken,
        }
    }

    pub(crate) fn at(&mut self, when: u64, planned: Planned) {
        self.queue.push(when, planned);
    }

    pub(crate) fn note(&mut self, line: String) {
        if self.keeps_trace {
            let millis = self.now as f64 / 1000.0;
            self.trace.push(format!("{millis:>8.1}  {line}"));
        }
    }

    pub(crate) fn violated(&mut self, invariant: &'static str, text: String) {
        self.note(format!("VIOLATED {invariant}: {text}"));
        self.violation.get_or_insert(Violated { invariant, text });
    }

    pub(crate) fn index(&self, key: ReplicaKey) -> usize {
        key.broker.0 as usize - 1
    }

    /// The hosts that lead, in the order of their epochs.
    pub(crate) fn leaders(&self) -> Vec<usize> {
        let mut leaders: Vec<usize> = (0..self.hosts.len()).filter(|at| self.hosts[*at].is_leader()).collect();
        leaders.sort_by_key(|at| self.hosts[*at].raft.as_ref().map(|raft| raft.status().epoch));
        leaders
    }

    /// Processes all events scheduled up to the time `until`.
    pub(crate) fn run_until(&mut self, until: u64) {
        while self.violation.is_none()
            && let Some((when, planned)) = self.queue.pop_until(until)
        {
            self.now = self.now.max(when);
            self.carry_out_planned(planned);
        }
        self.now = self.now.max(until);
    }

    fn carry_out_planned(&mut self, planned: Planned) {
        let (owner, incarnation) = match &planned {
            Planned::Deliver { envelope, .. } => (Some(self.index(envelope.to)), None),
            Planned::WriteDone { at, incarnation, .. }
            | Planned::FlushDone { at, incarnation, .. }
            | Planned::TruncationDone { at, incarnation, .. }
            | Planned::StartDurable { at, incarnation, .. }
            | Planned::Timer { at, incarnation }
            | Planned::Refetch { at, incarnation } => (Some(*at), Some(*incarnation)),
            _ => (None, None),
        };
        if let Some(at) = owner {
            let host = &self.hosts[at];
            if incarnation.is_some_and(|incarnation| incarnation != host.incarnation) || host.raft.is_none() {
                return;
            }
            let is_held_write =
                matches!(planned, Planned::WriteDone { .. } | Planned::StartDurable { .. }) && host.held.0;
            let is_held_flush = matches!(planned, Planned::FlushDone { .. }) && host.held.1;
            if host.paused_until > self.now || is_held_write || is_held_flush {
                let when = if is_held_write || is_held_flush { self.now + 1_000 } else { host.paused_until };
                return self.at(when, planned);
            }
        }
        match planned {
            Planned::Deliver { envelope, payload } => self.deliver(*envelope, &payload),
            Planned::WriteDone { at, token, .. } => self.write_done(at, token),
            Planned::FlushDone { at, upto, truncations, .. } => self.flush_done(at, upto, truncations),
            Planned::TruncationDone { at, to, truncations, .. } => {
                if self.hosts[at].raft.is_some() && truncations > 0 {
                    self.truncation_done(at, to);
                }
            }
            Planned::StartDurable { at, start, .. } => {
                self.raise_start(at, start);
                self.step(at, Event::LogStart { start });
            }
            Planned::Timer { at, .. } => self.timer(at),
            Planned::Refetch { at, .. } => self.step(at, Event::Refetch),
            Planned::Tick => self.tick(),
            Planned::Produce => self.produce_somewhere(),
            Planned::Fault => self.fault(),
            Planned::Restart { at } => self.boot(at),
            Planned::Unblock { from, to } => self.network.unblock((from, to)),
            Planned::Unstall { at } => {
                self.hosts[at].stalled = false;
                self.step(at, Event::Ineligible(false));
            }
        }
    }

    fn tick(&mut self) {
        self.at(self.now + 20_000, Planned::Tick);
        self.update_sessions();
        if self.plan.produce_every != u64::MAX && self.rng.per_mille(300) {
            self.refetch();
        }
        if self.healed {
            self.replace_wiped();
        }
    }

    fn produce_somewhere(&mut self) {
        let pause = self.rng.between(1_000, self.plan.produce_every * 2);
        self.at(self.now + pause, Planned::Produce);
        let leaders = self.leaders();
        if !leaders.is_empty() {
            let at = self.rng.pick(&leaders);
            let count = self.rng.between(1, 3);
            if self.hosts[at].paused_until <= self.now && !self.hosts[at].stalled {
                self.produce(at, count);
            }
        }
    }

    /// Starts every process and schedules the periodic events.
    pub(crate) fn begin(&mut self) {
        for at in 0..self.hosts.len() {
            self.boot(at);
        }
        self.at(1_000, Planned::Tick);
        if self.plan.produce_every != u64::MAX {
            self.at(50_000, Planned::Produce);
        }
    }

    /// Runs one seed to completion: first with faults, then without. The cluster must be healthy at the end.
    pub(crate) fn run(&mut self) {
        self.begin();
        self.at(100_000, Planned::Fault);
        self.run_until(self.plan.faults_until);
        self.heal();
        for _ in 0..100 {
            if self.violation.is_some() || self.unhealed().is_none() {
                break;
            }
            self.run_until(self.now + 100_000);
        }
        if let Some(why) = self.unhealed() {
            for host in 0..self.hosts.len() {
                self.note(format!("{:?}", self.hosts[host].raft));
            }
            self.violated("L1", why);
        }
        if self.plan.profile == Profile::Calm {
            self.check_calm();
        }
    }
}
