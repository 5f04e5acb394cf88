//! The brokers of `millrace dev`: embedded brokers with one list of faults, and a control port.

mod layout;
mod switchboard;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use actix_rt::System;
use millrace_cli::dev::ClusterArgs;
use millrace_http::control;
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

use self::layout::Place;
use self::switchboard::Switchboard;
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
    millrace_storage::platform::make_temporary();
    let places = layout::places(args.brokers, &args.set)?;
    let faults = Faults::default();
    let chosen: Vec<&str> = args.set.iter().map(|(key, _)| key.as_str()).collect();
    let fidelity = Fidelity::of_dev(args.strict, &chosen);
    let mut ports = ReservedPorts::default();
    let peer = if args.brokers == 1 { "off" } else { ANY_PORT };
    let peers = (0..args.brokers).map(|_| ports.fill(peer)).collect::<Result<Vec<_>, _>>()?;
    let prepared = (0..peers.len()).map(|at| prepare(&places[at], directory, at, &peers, &faults, &fidelity));
    let brokers = prepared.collect::<Result<Vec<_>, _>>()?;
    logging::start(&brokers[0].config.broker, &brokers[0].config.notices)?;
    logging::abort_on_panic();
    descriptors::raise_limit();
    let brokers = start_together(brokers)?;
    let states: Vec<_> = brokers.iter().filter_map(Broker::state).collect();
    System::new().block_on(create_topics(&states, &args.topics, &fidelity))?;

    let ids: Vec<i32> = places.iter().map(|place| place.id).collect();
    let listed =
        |(id, broker): (&i32, &Broker)| json!({"id": id, "kafka": broker.bootstrap(), "admin": broker.admin_url()});
    let mut addresses = json!({
        "bootstrap": brokers.iter().map(Broker::bootstrap).collect::<Vec<_>>().join(","),
        "admin": brokers[0].admin_url(),
        "registry": brokers[0].registry_url(),
        "brokers": ids.iter().zip(&brokers).map(listed).collect::<Vec<_>>(),
    });
    let (url, server) = control::start(faults, Arc::new(Switchboard::new(ids, brokers)))?;
    addresses["control"] = url.into();
    std::mem::forget((server, ports));
    Ok(addresses)
}

fn prepare(
    place: &Place,
    directory: &Path,
    at: usize,
    peers: &[String],
    faults: &Faults,
    fidelity: &Fidelity,
) -> Result<Broker, StartError> {
    let id = place.id.to_string();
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
        // The journal only saves flushes.
        (keys::STORAGE_JOURNAL_MAX_BYTES.name, "0"),
    ];
    config.extend((peers.len() > 1).then_some((keys::CLUSTER_JOIN.name, seeds.as_str())));
    config.extend(defaults.iter().map(|(key, value)| (*key, value.as_str())));
    config.extend(place.settings.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let mut broker = Broker::prepare(&config, faults.clone())?;
    if place.settings.iter().all(|(key, _)| !key.eq_ignore_ascii_case(keys::SCHEMA_REGISTRY_LISTENER.name)) {
        broker.config.default_hosts.insert(keys::SCHEMA_REGISTRY_LISTENER.name);
    }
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
