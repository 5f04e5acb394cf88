//! Injects the planned faults, and reverts them.
//!
//! The tool injects one fault of a process or file at a time, and network faults in parallel. Only one broker has
//! corrupt files at a time, so a majority is intact. That broker's metrics must show that it has found and repaired the
//! corruption. Two cases need not show in the metrics. One is the fault `tail`, which zeroes the end of a log and can
//! look like a torn write. The other is corruption that the broker overwrites with intact bytes when it replays the
//! shared journal at its start.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millrace_client::Admin;
use millrace_driver::error::BenchError;
use millrace_driver::watched::POLL;
use millrace_kit::http::metric;
use millrace_support::SeededRng;
use rustix::process::Signal;
use serde::Serialize;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::cluster::{Cluster, get};
use super::super::event::{Op, Phase};
use super::super::load::{GROUP, INJECTOR, Load, TOPIC};
use super::super::network::{CLIENTS, Node, Route};
use super::corruption::{Corruption, Damage, Segment, segments};
use super::{Kind, Planned, Target};

/// Time limit for the start of a broker, and for a repair.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

const FOUND: &str = "millrace_log_damage_found_total";
const REPAIRED: &str = "millrace_log_damage_repaired_total";
const WAITING: &str = "millrace_log_damaged_ranges";

/// Statistics of the injected faults.
#[derive(Debug, Default, Clone, Serialize)]
pub(crate) struct Tally {
    /// Number of faults by kind.
    pub(crate) faults: BTreeMap<Kind, u64>,
    /// Corrupted sealed segments.
    pub(crate) damaged: u64,
    /// Logs whose end was overwritten with zeros.
    pub(crate) tails: u64,
    /// Corrupt ranges that brokers have found, according to their metrics.
    pub(crate) found: u64,
    /// Ranges that brokers have repaired, according to their metrics.
    pub(crate) repaired: u64,
    /// Describes each injected corruption that its broker failed to find and repair in time.
    pub(crate) unrepaired: Vec<String>,
    /// The longest time from corruption to repair, in milliseconds. If a segment was corrupted while its broker was
    /// down, the time counts from when the broker is ready again.
    pub(crate) longest_repair_ms: u64,
}

/// Injects faults into a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Injector {
    cluster: Arc<Mutex<Cluster>>,
    load: Arc<Load>,
    admin: Arc<Admin>,
    tally: Arc<Mutex<Tally>>,
    brokers: Node,
}

impl Injector {
    /// Creates an injector for a cluster under load.
    ///
    /// # Errors
    /// The client library refuses the settings.
    pub(crate) async fn new(cluster: Arc<Mutex<Cluster>>, load: Arc<Load>) -> Result<Self, BenchError> {
        let mut settings = load.settings();
        settings.api_timeout = Duration::from_secs(2);
        let admin = Arc::new(Admin::connect(settings).await?);
        let brokers = locked(&cluster).ids().last().unwrap_or(0);
        Ok(Self { cluster, load, admin, tally: Arc::default(), brokers })
    }

    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        locked(&self.cluster)
    }

    /// Statistics of the faults so far.
    pub(crate) fn tally(&self) -> Tally {
        locked(&self.tally).clone()
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        change(&mut locked(&self.tally));
    }

    fn record(&self, phase: Phase, what: &str) {
        self.load.recorder.record(INJECTOR, phase, Op::Fault { what: what.to_owned() });
    }

    /// Injects `faults` one at a time, each at its planned time after `begun`. Starts no new fault once `until` has
    /// elapsed.
    ///
    /// # Errors
    /// A broker does not start, or its process cannot be signalled.
    pub(crate) async fn lane(self, faults: Vec<Planned>, begun: Instant, until: Duration) -> Result<(), BenchError> {
        for fault in faults {
            sleep_until(begun + fault.at).await;
            if begun.elapsed() >= until {
                return Ok(());
            }
            let broker = self.broker(&fault).await;
            self.count(|tally| *tally.faults.entry(fault.kind).or_default() += 1);
            let what = format!("{:?} of broker {broker}", fault.kind);
            self.record(Phase::Invoke, &what);
            let injected = match fault.kind {
                Kind::Kill => self.restart(broker, Signal::KILL, &fault, None).await,
                Kind::Term => self.restart(broker, Signal::TERM, &fault, None).await,
                Kind::Stop => self.pause(broker, fault.lasts).await,
                Kind::Partition | Kind::OneWay | Kind::Delay | Kind::Loss => {
                    self.network(broker, &fault).await;
                    Ok(())
                }
                Kind::Rot if fault.bits & 1 == 0 => self.flip_while_running(broker, &fault).await,
                Kind::Rot => self.corrupt_while_stopped(broker, Corruption::Flip, &fault).await,
                Kind::Truncate => self.corrupt_while_stopped(broker, Corruption::Truncate, &fault).await,
                Kind::Zero => self.corrupt_while_stopped(broker, Corruption::Zero, &fault).await,
                Kind::Tail => self.corrupt_while_stopped(broker, Corruption::Tail, &fault).await,
            };
            injected?;
            self.record(Phase::Ok, &what);
        }
        Ok(())
    }

    /// Returns the broker into which the fault is injected.
    async fn broker(&self, fault: &Planned) -> Node {
        let any = 1 + (fault.bits >> 8) as Node % self.brokers;
        let found = match fault.target {
            Target::Broker(broker) => Some(broker),
            Target::Leader(partition) => self.leader(partition).await,
            Target::Coordinator => {
                let described = self.admin.describe_groups(&[GROUP]).await.ok();
                let group = described.and_then(|groups| groups.into_iter().next()?.1.ok());
                group.and_then(|group| Node::try_from(group.coordinator).ok())
            }
        };
        found.filter(|broker| (1..=self.brokers).contains(broker)).unwrap_or(any)
    }

    async fn leader(&self, partition: i32) -> Option<Node> {
        let topics = self.admin.describe_topics(&[TOPIC]).await.ok()?;
        let topic = topics.into_iter().next()?.1.ok()?;
        let found = topic.partitions.into_iter().find(|it| it.partition == partition)?;
        Node::try_from(found.leader).ok()
    }

    /// Stops or kills a broker and starts it again. In between, it corrupts a segment if `corruption` is set.
    async fn restart(
        &self,
        broker: Node,
        signal: Signal,
        fault: &Planned,
        corruption: Option<Corruption>,
    ) -> Result<(), BenchError> {
        self.cluster().signal(broker, signal)?;
        self.await_exit(broker).await?;
        let corrupted = corruption.map(|kind| self.corrupt(broker, kind, fault)).transpose()?.flatten();
        if corruption.is_none() {
            sleep(fault.lasts).await;
        }
        self.cluster().launch(broker)?;
        self.await_ready(broker).await?;
        // If the end of a log was overwritten with zeros, do not wait for a repair. Above the flushed offset, zeroed
        // records look like records that were never written, so the broker may never report corruption.
        let Some(damage) = corrupted.filter(|_| corruption != Some(Corruption::Tail)) else { return Ok(()) };
        // After a kill, the start writes recent records again from the shared journal, before anything checks them.
        if damage.is_undone() && self.metrics(broker).await.is_some_and(|text| metric(&text, FOUND) == 0.0) {
            self.record(Phase::Info, &format!("broker {broker}: its start has overwritten the corruption"));
            self.count(|tally| tally.damaged -= 1);
            return Ok(());
        }
        self.await_repair(broker, damage.description, 0).await
    }

    async fn pause(&self, broker: Node, lasts: Duration) -> Result<(), BenchError> {
        self.cluster().signal(broker, Signal::STOP)?;
        sleep(lasts).await;
        self.cluster().signal(broker, Signal::CONT)
    }

    async fn corrupt_while_stopped(&self, broker: Node, kind: Corruption, fault: &Planned) -> Result<(), BenchError> {
        let signal = if fault.bits & 2 == 0 { Signal::KILL } else { Signal::TERM };
        self.restart(broker, signal, fault, Some(kind)).await
    }

    /// Flips a bit while the broker is running, and waits for the repair.
    async fn flip_while_running(&self, broker: Node, fault: &Planned) -> Result<(), BenchError> {
        let before = self.metrics(broker).await.map_or(0, |text| metric(&text, FOUND) as u64);
        let Some(damage) = self.corrupt(broker, Corruption::Flip, fault)? else { return Ok(()) };
        self.await_repair(broker, damage.description, before).await
    }

    /// Corrupts a random segment of `broker`. Returns `None` if no segment is suitable.
    fn corrupt(&self, broker: Node, kind: Corruption, fault: &Planned) -> Result<Option<Damage>, BenchError> {
        let data = self.cluster().data(broker);
        let mut rng = SeededRng::xorshift(fault.bits, 0);
        let done = segments(&data, kind != Corruption::Tail).and_then(|segments: Vec<Segment>| {
            rng.choose(&segments).cloned().map(|segment| Damage::inflict(kind, segment, &mut rng)).transpose()
        });
        let done = done.map_err(|source| BenchError::Io {
            address: data.display().to_string(),
            operation: "corrupt",
            source,
        })?;
        if let Some(Damage { description, .. }) = &done {
            self.record(Phase::Info, &format!("broker {broker}: {description}"));
            let is_tail = kind == Corruption::Tail;
            self.count(|tally| *if is_tail { &mut tally.tails } else { &mut tally.damaged } += 1);
        }
        Ok(done)
    }

    /// Waits until the broker has found a new corrupt range, and has repaired all that it has found. `before` is the
    /// number of ranges that it had found before the injection.
    ///
    /// A timeout is not returned as an error. Instead, `description` is added to `Tally::unrepaired`.
    async fn await_repair(&self, broker: Node, description: String, before: u64) -> Result<(), BenchError> {
        let begun = Instant::now();
        loop {
            let text = self.metrics(broker).await.unwrap_or_default();
            let found = metric(&text, FOUND) as u64;
            let repaired = metric(&text, REPAIRED) as u64;
            let is_repaired = found > before && repaired >= found && metric(&text, WAITING) == 0.0;
            if is_repaired || begun.elapsed() > TIMEOUT {
                self.count(|tally| {
                    tally.found += found.saturating_sub(before);
                    tally.repaired += repaired.saturating_sub(before);
                    if is_repaired {
                        tally.longest_repair_ms = tally.longest_repair_ms.max(begun.elapsed().as_millis() as u64);
                    } else {
                        let state = format!("found {found}, repaired {repaired}, {before} of them before");
                        tally.unrepaired.push(format!("broker {broker}: {description}: {state}"));
                    }
                });
                return Ok(());
            }
            self.is_running(broker)?;
            sleep(POLL * 5).await;
        }
    }

    async fn metrics(&self, broker: Node) -> Option<String> {
        let cluster = Arc::clone(&self.cluster);
        let response = tokio::task::spawn_blocking(move || get(locked(&cluster).network(), broker, "/metrics"));
        response.await.ok()?.ok()
    }

    /// Waits until a broker serves clients.
    ///
    /// # Errors
    /// The broker exits, or is not ready in time.
    pub(crate) async fn await_ready(&self, broker: Node) -> Result<(), BenchError> {
        let begun = Instant::now();
        loop {
            // Use the metric `millrace_broker_ready` instead of `/health/ready`. That endpoint also requires that the
            // broker can reach a majority of the brokers, and a concurrent network fault may prevent that.
            let serves = |text: String| text.lines().any(|line| line == "millrace_broker_ready 1");
            if self.metrics(broker).await.is_some_and(serves) {
                return Ok(());
            }
            self.is_running(broker)?;
            if begun.elapsed() > TIMEOUT {
                let what = format!("broker {broker} is not ready");
                return Err(BenchError::Timeout { what, seconds: TIMEOUT.as_secs() });
            }
            sleep(POLL).await;
        }
    }

    /// Checks that a broker's process is running.
    ///
    /// # Errors
    /// The process has exited.
    pub(crate) fn is_running(&self, broker: Node) -> Result<(), BenchError> {
        let mut cluster = self.cluster();
        match cluster.ended(broker)? {
            None => Ok(()),
            Some(status) => {
                // Keep the run's folder, because the broker's log file in it shows why the broker exited.
                cluster.keep();
                let log = cluster.log(broker);
                Err(BenchError::Options(format!(
                    "broker {broker} has exited unexpectedly with {status}; see {}",
                    log.display()
                )))
            }
        }
    }

    async fn await_exit(&self, broker: Node) -> Result<(), BenchError> {
        let begun = Instant::now();
        while self.cluster().ended(broker)?.is_none() {
            if begun.elapsed() > STOP_TIMEOUT {
                let what = format!("broker {broker} has not exited");
                return Err(BenchError::Timeout { what, seconds: STOP_TIMEOUT.as_secs() });
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Disturbs the network connections of a broker for some time.
    async fn network(&self, broker: Node, fault: &Planned) {
        let mut rng = SeededRng::xorshift(fault.bits, 1);
        let (pairs, route) = self.affected(broker, fault.kind, &mut rng);
        self.record(Phase::Info, &format!("{route:?} on {pairs:?}"));
        let routes = Arc::clone(&self.cluster().network().routes);
        for (from, to) in pairs {
            routes.set(from, to, route);
        }
        sleep(fault.lasts).await;
        routes.heal();
    }

    /// Returns the (from, to) pairs of nodes that a network fault affects, and the cut, delay or loss to apply to them.
    fn affected(&self, broker: Node, kind: Kind, rng: &mut SeededRng) -> (Vec<(Node, Node)>, Route) {
        let mut others: Vec<Node> = (1..=self.brokers).filter(|other| *other != broker).collect();
        rng.shuffle(&mut others);
        if rng.one_in(3) {
            others.truncate(1);
        }
        // If client traffic also passes through the faulty network, one fault in three affects the clients too.
        if rng.one_in(3) && self.cluster().network().carries_clients() {
            others.push(CLIENTS);
        }
        let route = match kind {
            Kind::Delay => Route { delay: Duration::from_millis(rng.between(5, 149)), ..Route::default() },
            Kind::Loss => Route { loss: rng.between(2, 24) as f64 / 100.0, ..Route::default() },
            _ => Route { is_cut: true, ..Route::default() },
        };
        let is_out = rng.one_in(2);
        let pairs = others.into_iter().flat_map(|other| [(broker, other), (other, broker)]);
        let pairs = pairs.filter(|(from, _)| kind != Kind::OneWay || (*from == broker) == is_out);
        (pairs.collect(), route)
    }
}

/// Locks a mutex, even if a thread has panicked while holding it.
pub(crate) fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}
