//! The brokers of `millrace dev`: embedded brokers with one list of faults, and a control port.
//!
//! A broker can finish its start only when a majority of the brokers runs. A `start` request normally returns when its
//! broker serves clients. If you have stopped all three brokers, the first `start` request returns at once instead, and
//! its broker finishes starting when you start a second one.

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actix_rt::System;
use millrace_cli::dev::ClusterArgs;
use millrace_http::control::{self, Switch};
use millrace_metadata::config::{self as keys, Difference, Fidelity};
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, CreateTopics, ItemError, NewTopic};
use millrace_node::fault::Faults;
use millrace_node::warn_of_default_replicas;
use millrace_server::error::StartError;
use millrace_server::own_client::metadata::submit;
use millrace_server::state::ServerState;
use millrace_server::{descriptors, logging};
use millrace_types::TopicPartition;
use serde_json::{Value, json};

use crate::embedded::Broker;
use crate::ports::{ANY_PORT, ReservedPorts};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_INTERVAL: Duration = Duration::from_millis(2);

/// Starts brokers below `directory`, and returns their addresses once their topics have leaders. They run until the
/// process ends.
///
/// # Errors
/// When a setting or a topic is invalid, or a broker cannot start.
pub fn start(args: &ClusterArgs, directory: &Path) -> Result<Value, StartError> {
    let faults = Faults::default();
    let chosen: Vec<&str> = args.set.iter().map(|(key, _)| key.as_str()).collect();
    let fidelity = Fidelity::of_dev(args.strict, &chosen);
    let mut ports = ReservedPorts::default();
    let peer = if args.brokers == 1 { "off" } else { ANY_PORT };
    let peers = (0..args.brokers).map(|_| ports.fill(peer)).collect::<Result<Vec<_>, _>>()?;
    let prepared = (0..peers.len()).map(|at| prepare(args, directory, at, &peers, &faults, &fidelity));
    let brokers = prepared.collect::<Result<Vec<_>, _>>()?;
    logging::start(&brokers[0].config.broker, &brokers[0].config.notices)?;
    logging::abort_on_panic();
    descriptors::raise_limit();
    let brokers = start_together(brokers)?;
    let states: Vec<_> = brokers.iter().filter_map(Broker::state).collect();
    System::new().block_on(create_topics(&states, &args.topics, &fidelity))?;

    let listed =
        |(id, broker): (u8, &Broker)| json!({"id": id, "kafka": broker.bootstrap(), "admin": broker.admin_url()});
    let mut addresses = json!({
        "bootstrap": brokers.iter().map(Broker::bootstrap).collect::<Vec<_>>().join(","),
        "admin": brokers[0].admin_url(),
        "registry": brokers[0].registry_url(),
        "brokers": (1..=args.brokers).zip(&brokers).map(listed).collect::<Vec<_>>(),
    });
    let (url, server) = control::start(faults, switches(brokers))?;
    addresses["control"] = url.into();
    std::mem::forget((server, ports));
    Ok(addresses)
}

fn prepare(
    args: &ClusterArgs,
    directory: &Path,
    at: usize,
    peers: &[String],
    faults: &Faults,
    fidelity: &Fidelity,
) -> Result<Broker, StartError> {
    let id = (at + 1).to_string();
    let defaults = fidelity.dev_defaults(peers.len());
    let data = directory.join(&id).display().to_string();
    let seeds = peers.join(",");
    let mut config = vec![
        (keys::NODE_ID.name, id.as_str()),
        (keys::LOG_DIR.name, data.as_str()),
        (keys::PEER_LISTENER.name, peers[at].as_str()),
        (keys::SCHEMA_REGISTRY_LISTENER.name, ANY_PORT),
        (keys::LOG_LEVEL.name, "warn"),
        // Test runners start about one cluster for each CPU.
        (keys::NUM_NETWORK_THREADS.name, "2"),
        (keys::STORAGE_FLUSH_THREADS.name, "4"),
    ];
    config.extend((peers.len() > 1).then_some((keys::CLUSTER_JOIN.name, seeds.as_str())));
    config.extend(defaults.iter().map(|(key, value)| (*key, value.as_str())));
    config.extend(args.set.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let mut broker = Broker::prepare(&config, faults.clone())?;
    broker.config.broker = broker.config.broker.clone().with_fidelity(fidelity.clone());
    Ok(broker)
}

/// Founders wait for each other. So each has a thread, and the first failure is returned without waiting for the rest.
fn start_together(brokers: Vec<Broker>) -> Result<Vec<Broker>, StartError> {
    let (report, reports) = sync_channel(brokers.len());
    for (at, mut broker) in brokers.into_iter().enumerate() {
        let report = report.clone();
        let run = move || drop(report.send(broker.start_again().map(|()| (at, broker))));
        std::thread::Builder::new().spawn(run).map_err(StartError::Thread)?;
    }
    drop(report);
    let mut started = reports.iter().collect::<Result<Vec<(usize, Broker)>, StartError>>()?;
    started.sort_by_key(|(at, _)| *at);
    Ok(started.into_iter().map(|(_, broker)| broker).collect())
}

/// Normally also creates the topic of groups. A client that finds no leader or no coordinator pauses for up to a
/// second.
async fn create_topics(
    brokers: &[Arc<ServerState>],
    topics: &[NewTopic],
    fidelity: &Fidelity,
) -> Result<(), StartError> {
    let failed =
        |name: &str, error: ItemError| StartError::Contradiction(format!("cannot create {name}: {}", error.message));
    // The default number of replicas is that of the registered brokers.
    until(brokers, "the other brokers", |one| one.node.directory.image().brokers().len() >= brokers.len()).await?;
    let first = &brokers[0];
    let missing = topics.iter().filter(|topic| first.node.directory.image().topic(&topic.name).is_none());
    for topic in missing.clone().filter(|topic| topic.replication_factor == -1) {
        warn_of_default_replicas(fidelity, &first.node.directory.image(), &topic.name);
    }
    let create = Command::CreateTopics(CreateTopics { topics: missing.cloned().collect(), validate_only: false });
    let mut commands = vec![create];
    if !fidelity.removes(Difference::InternalTopics) {
        commands.push(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    }
    for command in commands {
        match submit(first, command).await {
            CommandResult::CreatedTopics(outcomes) => {
                for (name, outcome) in outcomes {
                    outcome.map_err(|error| failed(&name, error))?;
                }
            }
            CommandResult::Failed(error) => return Err(failed("the topics", error)),
            _ => {}
        }
    }
    let image = first.node.directory.image();
    let knows_leaders = |broker: &ServerState| {
        let directory = &broker.node.directory;
        image.topics().all(|topic| {
            let is_led = |number| directory.leader(&TopicPartition::new(topic.id, number)).is_some();
            directory.image().topic(&topic.name).is_some() && (0..topic.partition_count()).all(is_led)
        })
    };
    until(brokers, "the leaders of the topics", knows_leaders).await
}

async fn until(
    brokers: &[Arc<ServerState>],
    what: &str,
    holds: impl Fn(&ServerState) -> bool,
) -> Result<(), StartError> {
    let everywhere = async {
        while !brokers.iter().map(Arc::as_ref).all(&holds) {
            tokio::time::sleep(READY_INTERVAL).await;
        }
    };
    let late = format!("a broker has waited {READY_TIMEOUT:?} for {what}; --set log.level=info shows its steps");
    tokio::time::timeout(READY_TIMEOUT, everywhere).await.map_err(|_| StartError::Contradiction(late))
}

fn switches(brokers: Vec<Broker>) -> Vec<Switch> {
    let count = brokers.len();
    let all = Arc::new(Mutex::new(brokers.into_iter().map(|broker| (broker, true)).collect::<Vec<_>>()));
    let one = |at: usize| -> Switch {
        let all = Arc::clone(&all);
        Box::new(move |runs| switch(all.lock().unwrap_or_else(PoisonError::into_inner).as_mut_slice(), at, runs))
    };
    (0..count).map(one).collect()
}

/// Starts or stops one of the `brokers`, each of which comes with whether it should run.
fn switch(brokers: &mut [(Broker, bool)], at: usize, runs: bool) -> Result<(), StartError> {
    brokers[at].1 = runs;
    if !runs {
        brokers[at].0.stop();
        return Ok(());
    }
    // A start waits for a majority, so its caller could never ask for the second broker.
    if brokers.iter().filter(|(_, runs)| *runs).count() <= brokers.len() / 2 {
        return Ok(());
    }
    std::thread::scope(|scope| {
        let mut starts = Vec::new();
        for (broker, _) in brokers.iter_mut().filter(|(_, runs)| *runs) {
            starts.push(scope.spawn(move || broker.start_again()));
        }
        starts.into_iter().try_for_each(|start| start.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
