//! Five brokers start at once and must form one cluster, despite late or lost messages and power losses. The test runs
//! the real cores on simulated disks.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::{Image, TopicIds, apply, plan};
use millrace_replica::Core;
use millrace_replica::testing::at_ms;
use millrace_storage::joining::{self, Affiliation, Joined, Unformatted};
use millrace_storage::{CrashKind, DiskError, FaultPlan, SimDisk};
use millrace_support::Scheduler;
use millrace_types::{BrokerId, DirectoryId, Random};

use super::super::{
    Answers, Binding, DiscoveryRequest, JoinBlocker, JoinEffect, JoinEvent, JoinOptions, Joiner, Member, Reply,
};
use super::model::open_clusters;
use super::{address, directory, founded};
use crate::directory::{Contact, Directory};

/// No fault begins after this time, in milliseconds.
const CALM: u64 = 800;

enum Event {
    Start,
    Crash,
    Wipe,
    /// An event for a `Joiner`. The number identifies the process start; events for an earlier start are dropped.
    Core(u64, JoinEvent),
    /// A discovery request arrives. The fields are the sender's machine, the sender's process start, its token, and the
    /// discovery request.
    DiscoveryRequest(usize, u64, u64, DiscoveryRequest),
}

enum Process {
    Down,
    Unformatted(Box<Joiner>, DirectoryId),
    Bound(Member),
}

struct Machine {
    disk: SimDisk,
    process: Process,
    start: u64,
}

struct World {
    random: Random,
    now: u64,
    events: Scheduler<(usize, Event)>,
    machines: Vec<Machine>,
    /// The metadata of each cluster. All members share one image, as if the metadata log replicated instantly.
    images: BTreeMap<String, Image>,
    /// Each data directory that has ever joined or founded a cluster.
    bound: BTreeMap<DirectoryId, Member>,
    reports: Vec<(u64, JoinBlocker)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let machine = |_| Machine { disk: SimDisk::new(seed, FaultPlan::default()), process: Process::Down, start: 0 };
        let machines = (0..5).map(machine).collect();
        let random = Random::new(seed);
        let events = Scheduler::default();
        let images = BTreeMap::new();
        let bound = BTreeMap::new();
        Self { random, now: 0, events, machines, images, bound, reports: Vec::new() }
    }

    fn at(&mut self, time: u64, place: usize, event: Event) {
        self.events.push(time, (place, event));
    }

    fn within(&mut self, millis: u64, place: usize, event: Event) {
        let time = self.now + self.random.number() % millis;
        self.at(time, place, event);
    }

    /// Delivers a message, which is sometimes very late.
    fn send(&mut self, place: usize, event: Event) {
        let millis = if self.now < CALM && self.random.below(20) == 0 { 400 } else { 20 };
        self.within(millis, place, event);
    }

    fn run(&mut self, until: u64) {
        while let Some((now, (place, event))) = self.events.pop_until(until) {
            self.now = now;
            if self.handle(place, event).is_err() {
                self.crash(place);
            }
        }
    }

    fn handle(&mut self, place: usize, event: Event) -> Result<(), DiskError> {
        match event {
            Event::Start => return self.start(place),
            Event::Core(start, event) if start == self.machines[place].start => return self.step(place, event),
            Event::Core(..) => {}
            Event::Crash | Event::Wipe if matches!(self.machines[place].process, Process::Down) => {}
            Event::Crash => self.crash(place),
            Event::Wipe => {
                self.machines[place].disk = SimDisk::new(self.now, FaultPlan::default());
                self.crash(place);
            }
            Event::DiscoveryRequest(from, start, token, discovery) => {
                let is_lost = self.now < CALM && self.random.below(20) == 0;
                let answers =
                    self.answer(place, &discovery).and_then(|all| if is_lost { Err("lost".into()) } else { Ok(all) });
                self.send(from, Event::Core(start, JoinEvent::Answered { token, answers }));
            }
        }
        Ok(())
    }

    fn crash(&mut self, place: usize) {
        let machine = &mut self.machines[place];
        *machine =
            Machine { disk: machine.disk.crash(CrashKind::Power), process: Process::Down, start: machine.start + 1 };
        self.within(200, place, Event::Start);
    }

    fn start(&mut self, place: usize) -> Result<(), DiskError> {
        let disk = self.machines[place].disk.clone();
        let unformatted = match joining::affiliation(&disk).unwrap() {
            Affiliation::Empty => Unformatted { directory_id: directory(self.random.number().into()), names: None },
            Affiliation::Unformatted(unformatted) => unformatted,
            Affiliation::Removed(_) => panic!("nobody is removed"),
            Affiliation::Bound(identity) => {
                let Joined { broker_id: broker, founder, .. } = identity.joined.unwrap();
                let contact =
                    Contact { broker, directory: identity.directory_id, incarnation: 1, address: address(place) };
                let me = Member { cluster_id: identity.cluster_id, founder, contact };
                self.images.entry(me.cluster_id.clone()).or_insert_with(|| founded(&me));
                assert_eq!(*self.bound.entry(identity.directory_id).or_insert_with(|| me.clone()), me, "I25");
                self.machines[place].process = Process::Bound(me);
                return Ok(());
            }
        };
        assert!(!self.bound.contains_key(&unformatted.directory_id), "I25: a bound directory is unformatted again");
        if self.now < CALM && self.random.below(4) == 0 {
            disk.set_power_off_after(Some(self.random.number() % 25));
        }
        joining::store_unformatted(&disk, unformatted)?;
        let seeds = (0..5).map(address).collect();
        let new_cluster_id = self.random.number().to_string();
        let Unformatted { directory_id: directory, names } = unformatted;
        let options = JoinOptions { directory, names, address: address(place), id: None, seeds, new_cluster_id };
        self.machines[place].process = Process::Unformatted(Box::new(Joiner::new(options)), directory);
        self.step(place, JoinEvent::Start)
    }

    fn step(&mut self, place: usize, event: JoinEvent) -> Result<(), DiskError> {
        let Machine { disk, process: Process::Unformatted(joiner, id), start } = &mut self.machines[place] else {
            return Ok(());
        };
        let disk = disk.clone();
        let directory_id = *id;
        let start = *start;
        let mut effects = Vec::new();
        joiner.step(at_ms(self.now), event, &mut effects);
        for effect in effects {
            match effect {
                JoinEffect::DiscoveryRequest { token, to, discovery } => {
                    self.send(to.port.into(), Event::DiscoveryRequest(place, start, token, discovery))
                }
                JoinEffect::Name(founder) => {
                    joining::store_unformatted(&disk, Unformatted { directory_id, names: Some(founder) })?
                }
                JoinEffect::Bind(Binding { cluster_id, broker: broker_id, founder, founders, .. }) => {
                    assert_eq!(founders.len(), if founder == directory_id { 5 } else { 0 });
                    joining::bind(
                        &disk,
                        directory_id,
                        cluster_id,
                        Joined { broker_id, founder, founders: Vec::new() },
                    )?;
                    disk.set_power_off_after(None);
                    self.start(place)?;
                }
                JoinEffect::GiveUp(why) => panic!("{why}"),
                JoinEffect::Report(wait) => self.reports.push((self.now, wait)),
                JoinEffect::Timer(at) => {
                    let time = u64::try_from(at.since(at_ms(0).instant).as_millis()).unwrap();
                    self.at(time, place, Event::Core(start, JoinEvent::Timer));
                }
            }
        }
        Ok(())
    }

    fn answer(&mut self, place: usize, discovery: &DiscoveryRequest) -> Answers {
        let me = match &mut self.machines[place].process {
            Process::Down => return Err("down".to_owned()),
            Process::Unformatted(joiner, _) => return Ok(vec![joiner.answer(discovery).unwrap()]),
            Process::Bound(me) => me,
        };
        let image = self.images.get_mut(&me.cluster_id).unwrap();
        let directory = Directory::new(image.clone());
        Ok(vec![match me.answer(&directory, discovery) {
            Reply::Answer { answer, .. } => answer,
            Reply::Submit(command) => {
                let planned = plan(image, &mut TopicIds::new(1), *command);
                planned.entry.iter().for_each(|entry| apply(image, entry).unwrap());
                me.admitted(&directory, &planned.result)
            }
        }])
    }

    /// Starts all five within 300 ms, and crashes some of them.
    fn disturbed(seed: u64) -> Self {
        let mut world = Self::new(seed);
        (0..5).for_each(|place| world.within(300, place, Event::Start));
        for _ in 0..world.random.below(10) {
            let place = world.random.below(5);
            world.within(CALM, place, Event::Crash);
        }
        world
    }

    fn members(&self) -> Vec<&Member> {
        let bound = self.machines.iter().map(|machine| match &machine.process {
            Process::Bound(me) => Some(me),
            _ => None,
        });
        bound.flatten().collect()
    }
}

#[test]
fn five_brokers_always_become_one_cluster() {
    for seed in millrace_support::seeds(200) {
        let mut world = World::disturbed(seed);
        world.run(60_000);
        let ids: BTreeSet<BrokerId> = world.members().iter().map(|me| me.contact.broker).collect();
        assert_eq!((world.images.len(), ids), (1, (1..=5).map(BrokerId).collect()), "seed {seed}");
    }
}

#[test]
fn five_brokers_with_a_wiped_disk_open_one_cluster() {
    for seed in 0..50 {
        let mut world = World::disturbed(seed);
        let place = world.random.below(5);
        world.within(CALM, place, Event::Wipe);
        world.run(60_000);
        let founders: Vec<_> = world.bound.values().map(|me| Some(me.founder)).collect();
        assert_eq!((open_clusters(&founders, 5), world.members().len()), (1, 5), "seed {seed}");
    }
}

#[test]
fn a_seed_that_never_starts_is_named_after_three_seconds_and_then_rarely() {
    let mut world = World::new(1);
    world.now = CALM;
    (0..4).for_each(|place| world.at(CALM, place, Event::Start));
    world.run(CALM + 40_000);
    let expected = JoinBlocker::Silent(vec![(address(4), "down".to_owned())]);
    assert!(world.images.is_empty() && world.reports.iter().all(|(_, wait)| *wait == expected));
    let seconds: Vec<u64> = world.reports.iter().map(|(at, _)| (at - CALM) / 1_000).collect();
    assert_eq!(seconds, [3, 3, 3, 3, 33, 33, 33, 33]);
}
