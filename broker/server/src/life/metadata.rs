//! Opens the metadata core at a start, and refuses a data directory that cannot run with this configuration.

use std::time::Duration;

use millrace_metadata::config::{BROKER_RACK, CLUSTER_FINALIZE_DELAY_MS};
use millrace_metadata::log::{Members, Settings};
use millrace_metadata::membership::{FEATURE_LEVEL, Feature, Founder};
use millrace_metadata::{Broker, Image, PeerAddress};
use millrace_node::metadata_core::{MetadataCore, MetadataOptions};
use millrace_storage::joining::CoFounder;
use millrace_storage::wal::Wal;
use millrace_storage::{Identity, Journal, JournalOptions};
use millrace_types::BrokerId;

use super::entering::JoinedDirectory;
use crate::config::{self, Config, own_id};
use crate::error::StartError;
use crate::net::address::ListenerAddress;
use crate::random;

/// Opens the metadata core and its journal.
pub(super) fn open(
    config: &Config,
    entered: &JoinedDirectory,
    wal: &Wal,
    bound: &[ListenerAddress],
) -> Result<(MetadataCore, Journal), StartError> {
    let data_dir = &entered.data_dir;
    // Create a missing journal in a fresh data directory, and also if the write-ahead log has no partitions yet. In the
    // second case, the very first start may have been interrupted before it created the journal.
    let create = data_dir.is_fresh() || wal.partitions().next().is_none();
    let options = JournalOptions { create, ..JournalOptions::default() };
    let (journal, records, report) = data_dir.open_metadata(options)?;
    super::modes::close_folders(config);
    tracing::debug!(records = records.len(), ?report, "opened the metadata journal");
    let copy_of = entered.copy_of.map(|start| (Broker::COPY_OF.to_owned(), start.to_string()));
    let broker = Broker {
        id: own_id(&config.broker),
        rack: config.broker.get(BROKER_RACK).filter(|rack| !rack.is_empty()),
        endpoints: config.advertised.endpoints(bound, &crate::net::address::host_name()),
        directory: data_dir.identity().directory_id,
        incarnation: wal.starts().current.incarnation,
        role: entered.role,
        peer: entered.port.as_ref().map(|port| port.address.clone()),
        feature_level: FEATURE_LEVEL,
        policy: config
            .broker
            .policy()
            .into_iter()
            .chain(super::declared::registration(config))
            .chain(copy_of)
            .collect(),
    };
    let delay = u64::try_from(config.broker.get(CLUSTER_FINALIZE_DELAY_MS)).ok();
    let options = MetadataOptions {
        cluster_id: data_dir.identity().cluster_id.clone(),
        members: founders(config, data_dir.identity()),
        broker,
        config: config.broker.clone(),
        log: Settings { finalize_after: delay.map(Duration::from_millis), ..Settings::default() },
        seed: random::uuid().as_u128(),
    };
    let core = MetadataCore::new(options, &records)?.with_initial_users(config.initial_users()?);
    check_reach(config, entered, &core)?;
    Ok((core, journal))
}

/// Returns the cluster's founding brokers. The metadata core uses them only if its journal is empty.
fn founders(config: &Config, identity: &Identity) -> Members {
    let founder = |one: &CoFounder| Founder {
        directory: one.directory_id,
        peer: PeerAddress { host: one.host.clone(), port: one.port },
    };
    match &identity.joined {
        Some(joined) if joined.founders.is_empty() => Members::joined(),
        Some(joined) => Members::named_by(joined.broker_id, joined.founders.iter().map(founder).collect()),
        None => config.members.as_ref().map_or_else(|| Members::alone(own_id(&config.broker)), config::Members::of_log),
    }
}

/// Fails if the broker was removed, or would wait forever for members that it cannot connect to.
fn check_reach(config: &Config, entered: &JoinedDirectory, core: &MetadataCore) -> Result<(), StartError> {
    let image = core.image();
    let me = own_id(&config.broker);
    let identity = entered.data_dir.identity();
    let path = config.absolute_data_dir();
    if image.membership().has_removed(identity.directory_id) {
        return Err(StartError::Removed { path });
    }
    if let Some(deciders) = deciders_without_address(image, me).filter(|_| config.members.is_none()) {
        return Err(StartError::NoClusterFile { path, me, deciders });
    }
    if let Some(port) = &entered.port {
        port.check_for_cluster(config, image)?;
    }
    let has_others = core.started_with_others() || (identity.joined.is_some() && image.epoch() == 0);
    if entered.port.is_none() && has_others {
        let text = "`peer.listener` is off, but the data directory belongs to a cluster with other brokers";
        return Err(StartError::Contradiction(text.to_owned()));
    }
    Ok(())
}

/// Returns the acceptors (the voters of the metadata log) if this broker needs a cluster file to reach them, and `None`
/// otherwise.
///
/// Once the upgrade from release 0.1.0 is finalized, the metadata journal holds all brokers' addresses. No cluster file
/// is needed from then on (membership J13).
fn deciders_without_address(image: &Image, me: BrokerId) -> Option<Vec<BrokerId>> {
    let mut deciders: Vec<BrokerId> = image.acceptors().iter().map(|acceptor| acceptor.broker).collect();
    deciders.sort();
    (!image.membership().supports(Feature::DynamicMembership) && deciders.iter().any(|id| *id != me))
        .then_some(deciders)
}

#[cfg(test)]
mod tests {
    use millrace_metadata::membership::MembershipChange;
    use millrace_metadata::{Acceptor, Change, Entry, LocalState, apply};
    use millrace_types::DirectoryId;

    use super::*;

    #[test]
    fn the_cluster_file_is_needed_until_the_upgrade_is_finalized() {
        let acceptors = vec![Acceptor { broker: BrokerId(1), directory: DirectoryId(random::uuid()) }];
        let mut image = Image::new(LocalState::default());
        apply(&mut image, &Entry::new(vec![Change::Genesis { cluster_id: "c".into(), acceptors, level: 0 }]))
            .expect("founded");
        assert_eq!(deciders_without_address(&image, BrokerId(1)), None);
        assert_eq!(deciders_without_address(&image, BrokerId(2)), Some(vec![BrokerId(1)]));
        let level = Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
        apply(&mut image, &Entry::new(vec![level])).expect("finalized");
        assert_eq!(deciders_without_address(&image, BrokerId(2)), None);
    }
}
