//! Runs an unformatted broker, whose data directory belongs to no cluster yet.
//!
//! Such a broker runs only `Joiner`, the state machine that joins a cluster. This module carries out its effects, and
//! starts the full broker once the directory has a cluster and a broker id.

use millrace_cluster::join::{Binding, JoinBlocker, JoinEffect, JoinEvent, JoinOptions, Joiner};
use millrace_metadata::membership::Founder;
use millrace_replica::Core;
use millrace_storage::joining::{self, Affiliation, CoFounder, Joined};
use millrace_storage::{DataDirError, DiskError};
use millrace_types::{DirectoryId, Instant};
use uuid::Uuid;

use crate::broker::{DiscoveryEvent, Entry, Happening};
use crate::world::World;
use crate::world::machine::Duty;

/// The process of a broker whose data directory belongs to no cluster yet.
pub(in crate::world) struct Unformatted {
    pub(in crate::world) number: u64,
    pub(super) core: Joiner,
    directory: DirectoryId,
    /// The time of the core's latest timer.
    timer: Instant,
}

impl Unformatted {
    pub(super) fn waits_for(&self) -> Option<&JoinBlocker> {
        self.core.waits_for()
    }
}

impl World {
    /// Starts the process `number` of a broker with `--join`.
    pub(in crate::world) fn start_joining(&mut self, at: usize, number: u64) {
        match self.read_affiliation(at) {
            Ok(Affiliation::Unformatted(unformatted)) => self.start_unformatted(at, number, unformatted),
            Ok(Affiliation::Bound(identity) | Affiliation::Removed(identity)) => {
                let machine = &mut self.brokers[at];
                machine.broker = identity.joined.map_or(machine.broker, |joined| joined.broker_id);
                self.start_bound(at, number, Vec::new());
            }
            Ok(Affiliation::Empty) => {
                self.history.violated("simulator", "an unformatted directory is empty".to_owned())
            }
            Err(error) => self.start_failed(at, &error.to_string()),
        }
    }

    /// Reads whether the disk of machine `at` belongs to a cluster. An empty disk first gets a directory id, and is
    /// then reported as `Affiliation::Unformatted`.
    fn read_affiliation(&mut self, at: usize) -> Result<Affiliation, DataDirError> {
        let affiliation = joining::affiliation(&self.brokers[at].disk)?;
        if affiliation != Affiliation::Empty {
            return Ok(affiliation);
        }
        let directory_id = DirectoryId(Uuid::from_u64_pair(self.rng.number(), self.rng.number()));
        let unformatted = joining::Unformatted { directory_id, names: None };
        joining::store_unformatted(&self.brokers[at].disk, unformatted)?;
        Ok(Affiliation::Unformatted(unformatted))
    }

    fn start_unformatted(&mut self, at: usize, number: u64, unformatted: joining::Unformatted) {
        let machine = &mut self.brokers[at];
        let Entry::Join { seeds, id } = machine.entry.clone() else { return };
        let directory = unformatted.directory_id;
        let names = unformatted.names;
        let address = machine.peer.clone();
        let new_cluster_id = format!("cluster-{:x}", self.rng.number());
        let core = Joiner::new(JoinOptions { directory, names, address, id, seeds, new_cluster_id });
        machine.unformatted = Some(Unformatted { number, core, directory, timer: Instant::NEVER });
        self.trace
            .line(self.micros(), format_args!("start {number} on machine {} is unformatted: {directory}", at + 1));
        self.step_unformatted(at, JoinEvent::Start);
    }

    pub(super) fn unformatted_timer(&mut self, at: usize, due: Instant) {
        if self.brokers[at].unformatted.as_ref().is_some_and(|unformatted| unformatted.timer == due) {
            self.step_unformatted(at, JoinEvent::Timer);
        }
    }

    pub(super) fn step_unformatted(&mut self, at: usize, event: JoinEvent) {
        let moment = self.micros();
        let machine = &mut self.brokers[at];
        let Some(unformatted) = &mut machine.unformatted else { return };
        let mut effects = Vec::new();
        unformatted.core.step(machine.clock.now(moment), event, &mut effects);
        for effect in effects {
            if let Err(error) = self.carry_out(at, effect) {
                return self.start_failed(at, &error.to_string());
            }
        }
    }

    fn carry_out(&mut self, at: usize, effect: JoinEffect) -> Result<(), DiskError> {
        let moment = self.micros();
        let machine = &mut self.brokers[at];
        let Some(unformatted) = &mut machine.unformatted else { return Ok(()) };
        match effect {
            JoinEffect::DiscoveryRequest { token, to, discovery } => self.discovery(at, token, to, discovery),
            JoinEffect::Name(founder) => {
                self.trace.line(moment, format_args!("{} names {founder}", machine.peer));
                let named = joining::Unformatted { directory_id: unformatted.directory, names: Some(founder) };
                joining::store_unformatted(&machine.disk, named)?;
            }
            JoinEffect::Bind(binding) => {
                let number = unformatted.number;
                let directory = unformatted.directory;
                self.bind(at, number, directory, binding)?;
            }
            JoinEffect::GiveUp(why) => self.history.violated("joined", format!("{} gives up: {why}", machine.peer)),
            JoinEffect::Report(wait) => self.trace.line(moment, format_args!("{} waits: {wait}", machine.peer)),
            JoinEffect::Timer(due) => {
                unformatted.timer = due;
                let timer = Happening::DiscoveryEvent(unformatted.number, Box::new(DiscoveryEvent::Timer(due)));
                self.queue.push(machine.clock.moment(due).max(moment + 1), timer);
            }
        }
        Ok(())
    }

    fn bind(&mut self, at: usize, number: u64, directory: DirectoryId, binding: Binding) -> Result<(), DiskError> {
        let Binding { cluster_id, broker, founder, founders, contacts } = binding;
        self.trace.line(self.micros(), format_args!("machine {} is broker {broker} of {cluster_id}", at + 1));
        if self.brokers[at].duty == Duty::Intruder {
            // This broker was started to ask for a running member's id, and has got it. If that member has left in the
            // meantime, this is allowed. If not, `watch_intruders` has already reported the violation. In both cases,
            // just switch this broker off.
            self.retire(at);
            return Ok(());
        }
        if !founders.is_empty() {
            self.cut_off_founder(at);
        }
        let stored = |one: Founder| CoFounder { directory_id: one.directory, host: one.peer.host, port: one.peer.port };
        let joined = Joined { broker_id: broker, founder, founders: founders.into_iter().map(stored).collect() };
        let machine = &mut self.brokers[at];
        joining::bind(&machine.disk, directory, cluster_id, joined)?;
        machine.broker = broker;
        machine.unformatted = None;
        machine.discovery_state.close();
        self.start_bound(at, number, contacts);
        Ok(())
    }
}
