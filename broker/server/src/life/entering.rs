//! The first step of startup: determines the cluster and the broker id that the data directory belongs to (membership
//! J1, J2, J9).
//!
//! Seeds are the addresses in `--join`. An unformatted directory is one that belongs to no cluster yet.
//!
//! | the directory | without seeds | with seeds |
//! | --- | --- | --- |
//! | empty or unformatted | founds a cluster, alone or by the cluster file | joins or founds with the seeds, unless a file is given |
//! | has founded alone | starts | asks the seeds first, and may give up its cluster |
//! | was removed by healing | joins again | joins again |
//! | any other | starts | starts |

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use millrace_cluster::Contact;
use millrace_cluster::join::{Binding, JoinOptions, SoleBroker, SoleBrokerDecision};
use millrace_metadata::application::Missing;
use millrace_metadata::config::CLUSTER_ID;
use millrace_metadata::membership::Founder;
use millrace_metadata::{Broker, BrokerRole, Image};
use millrace_node::journals::preview;
use millrace_storage::joining::{self, Affiliation, CoFounder, Joined, Unformatted};
use millrace_storage::restored::{Evidence, clean_stop};
use millrace_storage::{
    DataDir, DataDirError, Disk, DiskError, Identity, LockedDir, NewIdentity, list_logs, metadata_remains,
};
use millrace_types::{DirectoryId, Incarnation};

use super::peer_port::{self, PeerPort};
use super::{banner, discovery_server, journals, restored, returning};
use crate::config::{Config, MemberRole, own_id};
use crate::error::StartError;
use crate::net::address::ListenerAddress;
use crate::random;

/// A data directory that belongs to a cluster.
pub(super) struct JoinedDirectory {
    pub(super) data_dir: DataDir,
    /// Whether this is the first start on a restored directory.
    pub(super) is_restored: bool,
    /// The last registered start of the original, if the directory may have been moved (rule M19).
    pub(super) copy_of: Option<Incarnation>,
    /// Whether the stored metadata have no other broker.
    pub(super) is_alone: bool,
    /// Whether it is a copy whose original may still use the remote store.
    pub(super) is_copy: bool,
    /// `None` if the peer port is turned off.
    pub(super) port: Option<PeerPort>,
    pub(super) role: BrokerRole,
    /// The other brokers' addresses, as learned while joining. Empty unless this broker has just joined.
    pub(super) contacts: Vec<Contact>,
}

/// Locks the data directory.
pub(super) fn lock(config: &Config) -> Result<LockedDir, StartError> {
    LockedDir::lock(&config.data_dir).map_err(|source| match advice(&config.absolute_data_dir(), &source) {
        Some(way_on) => StartError::File { source: Box::new(unusable(config, source)), way_on },
        None => unusable(config, source),
    })
}

/// Explains the two usual faults of a folder that was made for Kafka: its data and its owner.
fn advice(path: &Path, error: &DataDirError) -> Option<String> {
    match error {
        DataDirError::Foreign { .. } if path.join("meta.properties").exists() => Some(
            "These are Kafka's data, which have another format: use a new volume. `millrace adopt` copies the records \
             of a running Kafka"
                .to_owned(),
        ),
        DataDirError::Disk(DiskError::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
            let (folder, owner) = path.ancestors().find_map(|one| Some((one.display(), one.metadata().ok()?.uid())))?;
            let user = rustix::process::geteuid().as_raw();
            Some(format!(
                "The broker runs as user {user}, and {folder} belongs to user {owner}: let user {user} write to the data \
                 directory, or set `user: \"{owner}\"` in a Compose file"
            ))
        }
        _ => None,
    }
}

/// Binds the peer port, and waits until the data directory belongs to a cluster. Sets `node.id` to the broker id stored
/// in that directory. `bound` holds the addresses of the client listeners.
pub(super) async fn enter(
    config: &mut Config,
    locked: LockedDir,
    bound: &[ListenerAddress],
    missing: Missing<'_>,
) -> Result<JoinedDirectory, StartError> {
    let disk = locked.disk();
    let stored = preview(disk);
    // A refusal must precede the first write, which ends the mark of a clean stop.
    if let Some(image) = &stored {
        missing.check_image(image).map_err(StartError::MissingApplication)?;
    }
    super::identity::heal(config, &**disk, stored.as_ref())?;
    let affiliation = joining::affiliation(&**disk).map_err(|source| unusable(config, source))?;
    let own = if let Affiliation::Bound(identity) = &affiliation { Some(identity.directory_id) } else { None };
    super::declared::settle_users(config, stored.as_ref(), own)?;
    let is_removed = matches!(affiliation, Affiliation::Removed(_));
    let (identity, unformatted) = match affiliation {
        Affiliation::Bound(identity) | Affiliation::Removed(identity) => (Some(identity), None),
        Affiliation::Unformatted(unformatted) => (None, Some(unformatted)),
        Affiliation::Empty => (None, None),
    };
    let image = identity.as_ref().filter(|_| config.members.is_none()).and(stored);
    let own = identity.as_ref().zip(image.as_ref());
    let is_removed = is_removed || own.is_some_and(|(it, image)| image.membership().has_removed(it.directory_id));
    let mut registered = own.and_then(|(identity, image)| image.broker_on(identity.directory_id));
    let port = peer_port::bind(config, bound, registered.and_then(|own| Some(own.peer.as_ref()?.port)))?;
    let mut contacts = Vec::new();
    let mut role = registered.map(|own| own.role);
    if let Some(old) = identity.as_ref().filter(|_| is_removed) {
        let port = port.as_ref().ok_or_else(|| StartError::Removed { path: config.absolute_data_dir() })?;
        contacts = returning::rejoin(config, disk, old, image.as_ref(), port).await?;
    } else if let Some(port) = port.as_ref().filter(|_| config.members.is_none() && !config.peering.seeds.is_empty()) {
        let unformatted = match (&identity, unformatted) {
            (Some(identity), _) => give_up_false_start(config, &**disk, identity, image.as_ref(), port).await?,
            (None, Some(unformatted)) => Some(unformatted),
            (None, None) => Some(Unformatted { directory_id: DirectoryId(random::uuid()), names: None }),
        };
        if let Some(unformatted) = unformatted {
            registered = None;
            role = None;
            contacts = join(config, &**disk, unformatted, port).await?;
        }
    }
    let stop = clean_stop(&**disk);
    let data_dir = open(config, locked)?;
    settle_id(config, data_dir.identity(), registered)?;
    let is_founder = data_dir.identity().joined.is_none();
    let is_alone = image.as_ref().is_some_and(|image| is_founder && image.brokers().len() <= 1) || data_dir.is_fresh();
    // The repairs below replace the evidence.
    let is_copy = super::store_hold::note_copy(config, &data_dir)?;
    repair_journals(config, &data_dir, is_alone)?;
    let evidence = data_dir.restored()?;
    // Damaged metadata may have lost the other brokers.
    let is_restored = evidence.is_some();
    let is_alone = is_alone && evidence != Some(Evidence::DamagedJournal);
    restored::announce(config, &data_dir, is_alone)?;
    let stop = stop.filter(|_| evidence == Some(Evidence::Copied) && data_dir.was_clean());
    let may_have_moved = stop.is_some_and(restored::announce_stop) && !is_alone;
    let copy_of = registered.filter(|_| may_have_moved).map(|own| own.incarnation);
    if let Some(port) = &port {
        port.tls.become_member(own_id(&config.broker), &data_dir.identity().cluster_id)?;
    }
    let role = config.peering.role.map(MemberRole::of_log).or(role);
    Ok(JoinedDirectory {
        data_dir,
        is_restored,
        copy_of,
        is_alone,
        is_copy,
        port,
        role: role.unwrap_or_default(),
        contacts,
    })
}

/// Repairs the journals. The directory is marked as restored if one of them has lost records.
fn repair_journals(config: &Config, data_dir: &DataDir, is_alone: bool) -> Result<(), StartError> {
    if !is_alone {
        for fault in data_dir.rescue_journal(&mut Vec::new()).map_err(StartError::SharedJournal)? {
            tracing::error!(%fault, "a file of the shared journal is set aside; its intact batches are replayed");
        }
    }
    journals::heal(config, data_dir)?;
    data_dir.examine_journal().map_err(StartError::SharedJournal)?;
    Ok(())
}

/// Abandons this directory's cluster if the broker founded it alone and it has no topics (membership J9).
///
/// It does so only if the seeds (the brokers in `--join`) belong to another cluster, or if this directory is a copy of
/// one in their cluster. Returns the directory's new state, without a cluster, or `None` if the broker keeps its
/// cluster.
async fn give_up_false_start(
    config: &Config,
    disk: &dyn Disk,
    identity: &Identity,
    image: Option<&Image>,
    port: &PeerPort,
) -> Result<Option<Unformatted>, StartError> {
    let Identity { directory_id, cluster_id, joined, .. } = identity;
    // Giving up removes all data, so the cluster must be known to be empty (rule W11).
    let logs = list_logs(disk)?;
    let is_intact = metadata_remains(disk, *directory_id).is_ok_and(|left| left.is_whole);
    let knows_logs = |image: &Image| image.topic_count() > 0 || logs.iter().all(|log| image.has_deleted(log.topic));
    let image = image.filter(|image| joined.is_none() && is_intact && knows_logs(image));
    let Some(sole_broker) =
        image.and_then(|image| SoleBroker::of(image, cluster_id, *directory_id, port.address.clone()))
    else {
        return Ok(None);
    };
    match discovery_server::ask_seeds(config, port, &sole_broker).await? {
        SoleBrokerDecision::Yield => {
            tracing::warn!(cluster_id, "giving up this broker's own empty cluster to join the cluster of its seeds");
            Ok(Some(joining::give_up_cluster(disk, *directory_id, DirectoryId(random::uuid()))?))
        }
        SoleBrokerDecision::Refuse(seed, _) if config.has_implied_seeds => {
            tracing::warn!(%seed, "this broker has topics of a separate cluster, so it stays alone");
            Ok(None)
        }
        SoleBrokerDecision::Refuse(seed, other) => {
            let path = config.absolute_data_dir();
            let own = cluster_id.clone();
            Err(StartError::SeedOfOtherCluster { path, own, seed: seed.to_string(), other })
        }
        SoleBrokerDecision::RefuseCopy(seed) => {
            Err(StartError::CopiedDirectory { path: config.absolute_data_dir(), seed: seed.to_string() })
        }
        SoleBrokerDecision::Start | SoleBrokerDecision::Wait(_) => Ok(None),
    }
}

/// Founds or joins a cluster, and records the cluster id and broker id in the data directory. Returns the members'
/// addresses.
async fn join(
    config: &Config,
    disk: &dyn Disk,
    unformatted: Unformatted,
    port: &PeerPort,
) -> Result<Vec<Contact>, StartError> {
    joining::store_unformatted(disk, unformatted)?;
    let options = JoinOptions {
        directory: unformatted.directory_id,
        names: unformatted.names,
        address: port.address.clone(),
        id: config.configured_id(),
        seeds: config.peering.seeds.clone(),
        new_cluster_id: new_cluster_id(config),
    };
    tracing::info!(address = %port.address, "looking for the cluster of the seeds");
    let Binding { cluster_id, broker, founder, founders, contacts } =
        discovery_server::join(disk, port, options).await?;
    let is_founder = !founders.is_empty();
    let stored = |one: Founder| CoFounder { directory_id: one.directory, host: one.peer.host, port: one.peer.port };
    let joined = Joined { broker_id: broker, founder, founders: founders.into_iter().map(stored).collect() };
    joining::bind(disk, unformatted.directory_id, cluster_id.clone(), joined)?;
    tracing::info!(cluster_id, id = %broker, is_founder, "this broker has entered a cluster");
    Ok(contacts)
}

/// Opens the directory. If it belongs to no cluster yet, it gets the cluster id from the cluster file, or else a new
/// one.
fn open(config: &Config, locked: LockedDir) -> Result<DataDir, StartError> {
    let named = config.members.as_ref().map(|members| members.cluster_id.clone());
    let cluster_id = named.clone().unwrap_or_else(|| new_cluster_id(config));
    let identity = NewIdentity { directory_id: DirectoryId(random::uuid()), cluster_id };
    let data_dir = locked.open(identity).map_err(|source| unusable(config, source))?;
    let found = &data_dir.identity().cluster_id;
    if let Some(expected) = named.filter(|named| named != found) {
        return Err(StartError::WrongCluster { path: config.absolute_data_dir(), found: found.clone(), expected });
    }
    if let Some(configured) = config.broker.configured(CLUSTER_ID).filter(|configured| configured != found) {
        tracing::warn!(configured, found, "`cluster.id` has no effect, since the cluster has an id already");
    }
    Ok(data_dir)
}

/// Returns the id for a cluster that this broker founds.
fn new_cluster_id(config: &Config) -> String {
    config.broker.get(CLUSTER_ID).unwrap_or_else(|| banner::cluster_id(random::uuid()))
}

/// Takes the broker id from the directory, unless the configuration has one.
fn settle_id(config: &mut Config, identity: &Identity, registered: Option<&Broker>) -> Result<(), StartError> {
    let joined = identity.joined.as_ref().map(|joined| joined.broker_id);
    let configured = own_id(&config.broker);
    let is_fixed = config.configured_id().is_some() || config.members.is_some();
    match joined.or_else(|| registered.map(|own| own.id)).filter(|stored| *stored != configured) {
        Some(stored) if !is_fixed => config.set_id(stored),
        Some(stored) if joined.is_some() => {
            Err(StartError::WrongBroker { path: config.absolute_data_dir(), stored, configured })
        }
        // Either the stored and configured ids agree, or only the metadata journal has a different id. That mismatch is
        // reported later, when the journal is replayed.
        _ => Ok(()),
    }
}

fn unusable(config: &Config, source: DataDirError) -> StartError {
    StartError::DataDir { path: config.absolute_data_dir(), source }
}
