//! One run: starts brokers and load, injects faults, waits for the recovery, and publishes the verdict.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millrace_client::admin::NewTopic;
use millrace_client::core::kv::TOPIC_SETTINGS;
use millrace_client::{Admin, PartitionDescription};
use millrace_driver::error::BenchError;
use millrace_driver::owned::interrupted;
use millrace_driver::watched::POLL;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::faults::inject::{Injector, locked};
use super::faults::{Shape, plan};
use super::file;
use super::keys::KeyFindings;
use super::load::{Load, Recorder, TOPIC, client, committed, drain_all, member, observer, user};
use super::network::Network;
use super::options::Run;
use super::verdict::Verdict;

/// Time limit for the start of the cluster, and for its recovery after all faults.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Duration of the load before and after the faults.
const UNDISTURBED: Duration = Duration::from_secs(2);
/// How long to wait for the clients to stop. It exceeds the producers' delivery timeout, so pending sends can finish.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The group's first join counts as complete once no assignment has changed for this long.
const JOIN_SETTLED: Duration = Duration::from_secs(4);

/// The process numbers in the history of the first group member, of the client that queries offsets, and of the
/// consumers that do the final reads. The ordinary client processes are numbered from 0.
const MEMBERS: u32 = 100;
const OBSERVER: u32 = 200;
const READERS: [u32; 2] = [300, 301];

/// Performs a run and publishes its verdict.
///
/// # Errors
/// The run has failed or was interrupted, or the cluster has not passed all checks.
pub(crate) fn run(options: &Run) -> Result<(), BenchError> {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().map_err(|_| BenchError::Worker)?;
    let outcome = runtime.block_on(async {
        tokio::select! {
            verdict = Experiment::run(options) => verdict,
            () = interrupted() => Err(BenchError::Options("interrupted".to_owned())),
        }
    });
    // Shutting down the runtime drops the remaining tasks, which hold the last references to the `Cluster`. Dropping
    // the `Cluster` kills its brokers, and removes its network and files.
    runtime.shutdown_timeout(Duration::from_secs(5));
    let is_good = outcome?;
    if is_good { Ok(()) } else { Err(BenchError::Anomalies) }
}

/// The brokers, clients and faults of a run.
struct Experiment<'a> {
    options: &'a Run,
    cluster: Arc<Mutex<Cluster>>,
    load: Arc<Load>,
    injector: Injector,
    admin: Admin,
    history: PathBuf,
}

type Clients = JoinSet<Result<(), BenchError>>;

impl<'a> Experiment<'a> {
    /// Performs the run. Returns whether the cluster has passed.
    async fn run(options: &'a Run) -> Result<bool, BenchError> {
        let experiment = Self::start(options).await?;
        let mut group = Clients::new();
        let joined = if options.keys { 0 } else { experiment.join_group(&mut group).await? };
        let clients = experiment.inject_faults(&mut group).await?;
        let mut faults = experiment.recover().await;
        experiment.stop(clients, &mut faults).await?;
        if options.keys {
            return experiment.judge(0, faults);
        }
        let later_rebalances = (experiment.load.recorder.rebalances().len() - joined) as u64;
        // Abort the members' tasks instead of closing their consumers: leaving the group would cause a rebalance.
        group.shutdown().await;
        if !drain_all(READERS, &experiment.load).await? {
            faults.push("the final reads did not reach every end".to_owned());
        }
        let is_readable = committed(OBSERVER, &experiment.load, &experiment.admin).await;
        if !is_readable {
            faults.push("the committed offsets of the group cannot be read".to_owned());
        }
        experiment.judge(later_rebalances, faults)
    }

    /// Starts the brokers and creates the topic.
    async fn start(options: &'a Run) -> Result<Self, BenchError> {
        let network = Network::make(options.network, options.brokers, options.seed).await?;
        eprintln!("{}", network.name());
        let temporary = || std::env::temp_dir().join(format!("millrace-history-{}", std::process::id()));
        let folder = options.folder.clone().unwrap_or_else(temporary);
        let cluster = Cluster::start(network, &options.millrace, &folder, options.keep, options.brokers)?;
        let history = options.history.clone().unwrap_or_else(|| folder.join("history.jsonl"));
        let written = |source| BenchError::Report { path: history.display().to_string(), source };
        let load = Load {
            bootstrap: cluster.bootstrap(),
            partitions: options.partitions,
            rate: options.rate,
            record_bytes: usize::try_from(options.record_size).unwrap_or(32),
            is_weak: options.weak,
            seed: options.seed,
            recorder: Recorder::create(&history).map_err(written)?,
            stop: AtomicBool::new(false),
        };
        let cluster = Arc::new(Mutex::new(cluster));
        let load = Arc::new(load);
        let injector = Injector::new(Arc::clone(&cluster), Arc::clone(&load)).await?;
        let admin = Admin::connect(load.settings()).await?;
        let experiment = Self { options, cluster, load, injector, admin, history };
        for broker in 1..=options.brokers {
            experiment.injector.await_ready(broker).await?;
        }
        experiment.create().await?;
        Ok(experiment)
    }

    async fn create(&self) -> Result<(), BenchError> {
        let in_sync = (self.options.brokers / 2 + 1).to_string();
        let topic = NewTopic {
            replication_factor: i16::from(self.options.brokers),
            ..NewTopic::new(TOPIC, self.options.partitions)
        };
        let topic = topic.config("min.insync.replicas", in_sync);
        let topics = [if self.options.keys {
            TOPIC_SETTINGS.into_iter().fold(topic, |topic, (key, value)| topic.config(key, value))
        } else {
            topic.config("segment.bytes", self.options.segment_bytes.to_string())
        }];
        let begun = Instant::now();
        loop {
            let created = self.admin.create_topics(&topics, false).await;
            let created = created.and_then(|topics| topics.into_iter().next().map_or(Ok(()), |(_, created)| created));
            match created {
                Ok(()) => break,
                Err(error) if error.code() == Some(millrace_types::ErrorCode::TopicAlreadyExists) => break,
                Err(error) if begun.elapsed() > TIMEOUT => return Err(error.into()),
                // Retry, because creating the topic fails until all brokers are registered.
                Err(_) => sleep(POLL).await,
            }
        }
        self.await_healthy(&[TOPIC]).await.map_err(|what| BenchError::Timeout { what, seconds: TIMEOUT.as_secs() })
    }

    /// Starts the members of the group and waits until they have joined. Returns the number of assignments so far.
    async fn join_group(&self, group: &mut Clients) -> Result<usize, BenchError> {
        for number in 0..self.options.members {
            group.spawn(member(MEMBERS + number, Arc::clone(&self.load)));
        }
        let members = usize::try_from(self.options.members).unwrap_or(0);
        let begun = Instant::now();
        let mut known = 0;
        let mut changed = Instant::now();
        loop {
            let assignments = self.load.recorder.rebalances();
            if assignments.len() != known {
                known = assignments.len();
                changed = Instant::now();
            }
            if known >= members && changed.elapsed() > JOIN_SETTLED {
                return Ok(known);
            }
            if begun.elapsed() > TIMEOUT {
                let what = format!("{members} members have not joined the group; assignments so far: {assignments:?}");
                return Err(BenchError::Timeout { what, seconds: TIMEOUT.as_secs() });
            }
            failed(group)?;
            sleep(POLL).await;
        }
    }

    /// Starts the clients and injects the faults. Returns the tasks of the clients, which are still running.
    async fn inject_faults(&self, group: &mut Clients) -> Result<Clients, BenchError> {
        let mut clients = Clients::new();
        for process in 0..self.options.processes {
            let load = Arc::clone(&self.load);
            if self.options.keys {
                clients.spawn(user(process, load))
            } else {
                clients.spawn(client(process, load))
            };
        }
        if !self.options.keys {
            clients.spawn(observer(OBSERVER, Arc::clone(&self.load)));
        }
        sleep(UNDISTURBED).await;
        let length = self.options.seconds;
        let shape = Shape { brokers: self.options.brokers, partitions: self.options.partitions, length };
        let begun = Instant::now();
        let mut lanes = Clients::new();
        for lane in plan(self.options.seed, &self.options.faults, shape) {
            lanes.spawn(self.injector.clone().lane(lane, begun, length));
        }
        while let Some(lane) = lanes.join_next().await {
            lane.map_err(|_| BenchError::Worker)??;
        }
        tokio::time::sleep_until(begun + length).await;
        failed(group)?;
        failed(&mut clients)?;
        Ok(clients)
    }

    /// Repairs the network and waits until all replicas are in sync again. Returns the remaining problems.
    async fn recover(&self) -> Vec<String> {
        locked(&self.cluster).network().routes.heal();
        let topics: &[&str] = if self.options.keys { &[TOPIC] } else { &[TOPIC, "__consumer_offsets"] };
        let mut faults: Vec<String> = self.await_healthy(topics).await.err().into_iter().collect();
        for broker in 1..=self.options.brokers {
            faults.extend(self.injector.is_running(broker).err().map(|error| error.to_string()));
        }
        sleep(UNDISTURBED).await;
        faults
    }

    /// Stops the clients. If some do not stop in time, adds a description of that problem to `faults`.
    async fn stop(&self, mut clients: Clients, faults: &mut Vec<String>) -> Result<(), BenchError> {
        self.load.stop.store(true, Ordering::Release);
        let all = async {
            while let Some(client) = clients.join_next().await {
                client.map_err(|_| BenchError::Worker)??;
            }
            Ok(())
        };
        let ended = tokio::time::timeout(STOP_TIMEOUT, all).await;
        ended.unwrap_or_else(|_| {
            faults.push(format!("{} clients have not stopped", clients.len()));
            Ok(())
        })
    }

    /// Waits until every partition of the topics has a leader and all its replicas are in sync. After a timeout, the
    /// error lists the unhealthy partitions.
    async fn await_healthy(&self, topics: &[&str]) -> Result<(), String> {
        let begun = Instant::now();
        let brokers = usize::from(self.options.brokers);
        let is_healthy = |it: &PartitionDescription| it.leader >= 0 && it.in_sync.len() == brokers;
        loop {
            let described = self.admin.describe_topics(topics).await;
            let missing: Vec<String> = match described {
                Ok(topics) => {
                    let faulty = topics.into_iter().flat_map(|(name, topic)| match topic {
                        Ok(topic) => {
                            let faulty = topic.partitions.into_iter().filter(|it| !is_healthy(it));
                            faulty.map(|it| format!("{name}: {it:?}")).collect()
                        }
                        Err(error) => vec![format!("{name}: {error}")],
                    });
                    faulty.collect()
                }
                Err(error) => vec![error.to_string()],
            };
            if missing.is_empty() {
                return Ok(());
            }
            if begun.elapsed() > TIMEOUT {
                return Err(missing.join("; "));
            }
            sleep(POLL).await;
        }
    }

    fn judge(&self, later_rebalances: u64, mut faults: Vec<String>) -> Result<bool, BenchError> {
        let mut cluster = locked(&self.cluster);
        faults.extend(cluster.stop_and_check()?);
        let network = cluster.network().name();
        let written = |source| BenchError::Report { path: self.history.display().to_string(), source };
        self.load.recorder.finish().map_err(written)?;
        let (findings, keys) = if self.options.keys {
            (None, Some(KeyFindings::of(&self.history, &file::events(&self.history)?, &self.options.checker)?))
        } else {
            (Some(file::findings(&self.history, self.options.stale)?), None)
        };
        let injected = self.injector.tally();
        let verdict = Verdict { options: self.options, network, injected, findings, keys, later_rebalances, faults };
        verdict.publish()?;
        if !verdict.is_good() {
            cluster.keep();
            println!("files kept in {}, history in {}", cluster.folder().display(), self.history.display());
        }
        Ok(verdict.is_good())
    }
}

/// Returns the error of a client task that has failed, if there is one. Does not wait for running tasks.
fn failed(clients: &mut Clients) -> Result<(), BenchError> {
    match clients.try_join_next() {
        Some(ended) => ended.map_err(|_| BenchError::Worker)?,
        None => Ok(()),
    }
}
