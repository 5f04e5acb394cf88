//! Tests of the choice of the logs that begin with the records in the store (rule B22).

use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_raft::{Voter, VoterRole};
use millrace_storage::LogConfig;
use millrace_types::TierSettings;

use super::recorder::Recorder;
use super::*;
use crate::host::seeding::Seeding;
use crate::mutation::{Mutation, assert_noticed};

#[test]
fn only_a_replica_without_peers_that_may_have_lost_its_disk_asks_the_store() {
    for (is_adopted, is_promoted) in [(false, false), (true, false), (true, true)] {
        check_seeding(is_adopted, is_promoted);
    }
}

fn check_seeding(is_adopted: bool, is_promoted: bool) {
    let (mut world, topic) = world("t");
    if is_adopted {
        world.adopt(topic);
    }
    if is_promoted {
        world.change(millrace_metadata::Command::Adoption(AdoptionCommand::Promote(vec![topic], Promotion::Forced)));
    }
    let host = Recorder::new(&world);
    let me = world.storage.me().key;
    let tier = Arc::new(TierSettings {
        folder: 1,
        path: "c/t/".to_owned(),
        is_restored: false,
        copies: true,
        keeps_all_local: false,
        local_retention_ms: -1,
        local_retention_bytes: -1,
        segment_ms: 1,
        sweep_interval_ms: 1,
    });
    let is_seeded = |is_older, epoch, keys: &[ReplicaKey]| {
        let config = LogConfig { tier: Some(Arc::clone(&tier)), ..LogConfig::default() };
        let voters = keys.iter().map(|key| Voter { key: *key, role: VoterRole::Data }).collect();
        let mut remembered = StoredHardState::default();
        remembered.hard_state.epoch = epoch;
        let log = LogToOpen { partition: TopicPartition::new(topic, 0), config, voters, remembered };
        Seeding::default().admit(log, is_older, &world.shared.directory.image(), &host).is_none()
    };
    assert_eq!(is_seeded(true, 0, &[me]), is_promoted || !is_adopted);
    assert!(!is_seeded(false, 0, &[me]) && !is_seeded(true, 1, &[me]));
    assert!(!is_seeded(true, 0, &[me, ReplicaKey { broker: BrokerId(2), ..me }]));
}

#[test]
fn an_only_replica_that_begins_empty_is_noticed() {
    let scenario = only_a_replica_without_peers_that_may_have_lost_its_disk_asks_the_store;
    assert_noticed("host/tests/seeding.rs", &[(Mutation::BeginEmptyAlone, scenario)]);
}
