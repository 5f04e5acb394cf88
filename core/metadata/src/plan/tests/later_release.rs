//! Tests of a cluster that release 0.1.3 has finalized, and whose broker runs a release with a higher feature level.

use super::tiering::{at_level, reloaded, set};
use super::*;
use crate::config::DEAD_LETTER_TOPIC;
use crate::membership::{FEATURE_LEVEL, MembershipCommand};
use crate::plan::{group_config, outdated_brokers};
use crate::tiering::StoreReport;
use crate::{Broker, ConfigOperation, LocalState};

const LEVEL_OF_0_1_3: u16 = 3;
const LATER_LEVEL: u16 = FEATURE_LEVEL + 1;

/// Starts the later release on the cluster's metadata. The broker has not registered again.
fn upgraded(config: &[(&str, &str)]) -> Cluster {
    let mut cluster = at_level(LEVEL_OF_0_1_3, config);
    register(&mut cluster, LEVEL_OF_0_1_3);
    cluster.image =
        reloaded(&cluster.image, LocalState { release_level: LATER_LEVEL, ..cluster.image.local().clone() });
    assert!(cluster.image.has_upgrade_to_finalize());
    cluster
}

fn register(cluster: &mut Cluster, feature_level: u16) {
    let policy = [("num.partitions".to_owned(), "7".to_owned())].into();
    let broker = Broker { feature_level, policy, ..crate::image::tests::broker(1) };
    assert_eq!(cluster.run(Command::RegisterBroker(broker)), CommandResult::Registered);
}

#[test]
fn the_settings_of_queues_are_accepted_before_the_finalization() {
    let mut cluster = upgraded(&[]);
    assert_eq!(set(&mut cluster, "t", "delivery.mode=scheduled"), Ok(()));
    for (key, value) in [("share.ordering", "key"), (DEAD_LETTER_TOPIC.name, "")] {
        let operation = ConfigOperation::Replace(vec![(key.to_owned(), Some(value.to_owned()))]);
        assert_eq!(group_config::plan(&cluster.image, "g", &operation, &mut None).err(), None);
    }
}

#[test]
fn schema_validation_is_accepted_before_the_finalization() {
    let mut cluster = upgraded(&[("schema.registry.enable", "true")]);
    assert_eq!(set(&mut cluster, "t", "confluent.value.schema.validation=true"), Ok(()));
}

#[test]
fn shared_defaults_throttled_rates_and_restores_work_before_the_finalization() {
    let mut cluster = upgraded(&[("remote.store.url", "s3://bucket")]);
    cluster.create_one(NewTopic::with_defaults("shared")).unwrap();
    assert_eq!(cluster.image.topic("shared").unwrap().partition_count(), 7);
    assert_eq!(set(&mut cluster, "", "num.partitions=2 leader.replication.throttled.rate=1000000"), Ok(()));
    cluster.run(Command::ReportStore(StoreReport::Restored(1)));
    assert_eq!(cluster.image.tiering().generation, 1);
}

#[test]
fn the_finalization_waits_for_the_later_release_and_sets_its_level() {
    let mut cluster = upgraded(&[]);
    let finalize = || Command::Membership(MembershipCommand::Finalize);
    assert_eq!(outdated_brokers(&cluster.image), [BrokerId(1)]);
    assert!(matches!(cluster.run(finalize()), CommandResult::Failed(error) if error.message.contains("yet: 1.")));
    register(&mut cluster, LATER_LEVEL);
    cluster.run(finalize());
    let image = &cluster.image;
    assert_eq!((image.membership().feature_level, image.has_upgrade_to_finalize()), (LATER_LEVEL, false));
}
