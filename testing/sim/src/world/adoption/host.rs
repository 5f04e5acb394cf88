//! Hosts the fetcher and the executor on each broker. Their tasks end with the broker's process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::{Brokers, Clock as _, ClusterAccess};
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_mirror::executor;
use millrace_mirror::fetcher::{Effect, Event, MirrorFetcher, TICK, outcome};
use millrace_mirror::host::{FenceLock, LocalCluster};
use millrace_mirror::report::{Reports, newest};
use millrace_mirror::timing::Timing;
use millrace_node::host::is_executor;
use millrace_node::{Answer, Call};
use millrace_replica::Core;
use millrace_types::{BrokerId, ErrorCode};

use crate::world::World;
use crate::world::host::Host;
use crate::world::line::{Line, Way};
use crate::world::tasks::Boxed;

pub(super) const TIMING: Timing = Timing {
    round: Duration::from_millis(400),
    still: Duration::from_millis(300),
    // Half of it must cover two waits of a fetch and a tick, or a source without topic ids is never confirmed.
    retry_budget: Duration::from_millis(1_400),
    poll: Duration::from_millis(100),
    note: Duration::from_millis(1_000),
    markers: Duration::from_millis(700),
};

impl Host {
    pub(super) async fn connect(&self) -> Line {
        Line::open(&self.handle, Way::Link).await
    }

    async fn until(&self, holds: impl Fn(&Directory) -> bool) {
        while !holds(&self.directory) {
            self.sleep(TICK).await;
        }
    }

    async fn follow(self) {
        let has_adopted = |image: &Image| image.link().is_some() || image.topics().any(|topic| topic.adopted.is_some());
        self.until(|directory| has_adopted(&directory.image())).await;
        self.spawn(self.clone().execute());
        let fetcher = RefCell::new(MirrorFetcher::new(Arc::clone(&self.directory)));
        let copier = Rc::new(Copier { fetcher, line: self.connect().await, host: self.clone() });
        let process = self.process;
        let weak = Rc::downgrade(&copier);
        self.handle.act(move |world| drop(world.adoption.fetchers.insert(process, weak)));
        loop {
            copier.step(Event::Tick);
            self.sleep(TICK).await;
        }
    }

    async fn execute(self) {
        loop {
            self.until(is_executor).await;
            let line = self.connect().await;
            let publish = |findings: &executor::Findings| self.note(format!("finds {:?}", findings.errors));
            let mut running = pin!(executor::run(&line, &self, TIMING, &publish));
            let mut deposed = pin!(self.until(|directory| !is_executor(directory)));
            poll_fn(|cx| {
                let _never_ready = running.as_mut().poll(cx);
                deposed.as_mut().poll(cx)
            })
            .await;
        }
    }
}

impl ClusterAccess for Host {
    fn image(&self) -> Arc<Image> {
        self.directory.image()
    }

    fn submit(&self, command: Command) -> Boxed<'_, CommandResult> {
        self.note(format!("proposes {command:?}"));
        if let Command::Adoption(AdoptionCommand::Promote(_, kind) | AdoptionCommand::Carry { kind, .. }) = command {
            let process = self.process;
            let checked_at = (kind == Promotion::Checked).then_some(self.since);
            self.handle.act(move |world| {
                world.adoption.checked_at = world.adoption.checked_at.or(checked_at);
                world.aim_at_order(process);
            });
        }
        Box::pin(self.send_command(command))
    }

    fn call(&self, call: RoutedCall) -> Boxed<'_, RoutedAnswer> {
        Box::pin(async { self.send(Call::Routed(call)).await.routed() })
    }
}

impl LocalCluster for Host {
    fn reports(&self) -> Boxed<'_, Reports> {
        let process = self.process;
        Box::pin(self.handle.wait(move |world, promise| {
            let reports = world.reports(world.machine_of(process).unwrap_or(0));
            let delay = world.wire_delay();
            world.later(1 + delay, |_| promise.keep(reports));
        }))
    }

    fn fence_lock(&self) -> &FenceLock {
        &self.fence_lock
    }

    fn is_returning(&self) -> Boxed<'_, bool> {
        Box::pin(self.handle.with(|world| world.adoption.is_returning))
    }

    fn rooms(&self) -> Boxed<'_, BTreeMap<BrokerId, u64>> {
        let room = |id: &BrokerId| Some((*id, self.directory.space_of(*id)?.room));
        Box::pin(std::future::ready(self.image().brokers().keys().filter_map(room).collect()))
    }
}

/// A fetcher with its connections.
pub(super) struct Copier {
    fetcher: RefCell<MirrorFetcher>,
    line: Line,
    host: Host,
}

impl Copier {
    fn step(self: &Rc<Self>, event: Event) {
        let mut effects = Vec::new();
        self.fetcher.borrow_mut().step(self.host.now(), event, &mut effects);
        effects.into_iter().for_each(|effect| self.host.spawn(Rc::clone(self).carry_out(effect)));
    }

    async fn carry_out(self: Rc<Self>, effect: Effect) {
        match effect {
            Effect::Ask(token, to, request) => {
                let response = self.line.ask(to, *request).await;
                if self.host.handle.with(World::has_problem).await {
                    self.host.handle.pause(900_000).await;
                }
                self.step(Event::Answered(token, Box::new(response)));
            }
            Effect::Copy(token, partition, op) => {
                let code = match self.host.send(Call::Partition(partition, op)).await {
                    Answer::Partition(answer) => outcome(&answer),
                    _ => ErrorCode::NotLeaderOrFollower,
                };
                self.host.note(format!("copies to {partition}: {code}"));
                self.step(Event::Copied(token, code));
            }
            Effect::Propose(command) => drop(self.host.submit(command).await),
            Effect::Warm(job) => job.run(),
        }
    }
}

impl World {
    /// Starts the tasks of the new process on machine `at`.
    pub(in crate::world) fn start_fetcher(&self, at: usize) {
        if let Some(host) = self.options.adopts().and_then(|_| self.host(at)) {
            host.spawn(host.clone().follow());
        }
    }

    /// The reports of the brokers that machine `at` reaches.
    pub(super) fn reports(&self, at: usize) -> Reports {
        let is_open = |other| !self.wires.is_blocked(at, other) && !self.wires.is_blocked(other, at);
        let reached = self.brokers.iter().enumerate().filter(|(other, one)| one.paused.is_none() && is_open(*other));
        let copiers = reached.filter_map(|(_, machine)| self.adoption.fetchers.get(&machine.number())?.upgrade());
        newest(copiers.flat_map(|copier| copier.fetcher.borrow().reports()))
    }
}
