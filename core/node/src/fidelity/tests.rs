//! Walks the list of differences from Kafka, with a broker of `millrace dev` and a strict one.

use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_metadata::config::{DEFAULT_REPLICATION_FACTOR, OFFSETS_TOPIC_NUM_PARTITIONS};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{ErrorCode, TopicPartition};

use super::*;
use crate::testing::admin::{Admin, text, topic};
use crate::testing::{START_WALL, World, produce};

fn broker(fidelity: &Fidelity) -> Admin {
    let defaults = fidelity.dev_defaults(1);
    let config: Vec<(&str, &str)> = defaults.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let mut admin = Admin::new(&[]);
    admin.world = World::with_fidelity(1, &config, fidelity.clone());
    admin
}

fn new_topic(name: &str) -> CreatableTopic {
    CreatableTopic::default().with_name(topic(name)).with_num_partitions(1).with_replication_factor(-1)
}

fn create(admin: &mut Admin, configs: &[(&str, &str)]) -> CreatableTopicResult {
    let mut new = new_topic("t");
    for (key, value) in configs {
        new.configs.push(CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    }
    admin.request(7, &m::CreateTopicsRequest::default().with_topics(vec![new])).topics.remove(0)
}

fn refuses(admin: &mut Admin, key: &str, value: &str) -> bool {
    create(admin, &[(key, value)]).error_code == ErrorCode::InvalidConfig.code()
}

/// Sets a key of the resource `name`, whose type has the code `kind`. Returns the error code.
fn alter(admin: &mut Admin, kind: i8, name: &str, key: &str, value: &str) -> i16 {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    let request =
        m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    admin.request(1, &request).responses[0].error_code
}

/// Validates the creation of a small topic together with `other`, and returns the small one's error code.
fn code_beside(admin: &mut Admin, other: CreatableTopic) -> i16 {
    let request = m::CreateTopicsRequest::default().with_topics(vec![new_topic("small"), other]);
    let results = admin.request(7, &request.with_validate_only(true)).topics;
    results.iter().find(|result| result.name.as_str() == "small").unwrap().error_code
}

/// Sends each request that changes topics with a timeout of 0, and returns the error codes. The topic `t` exists.
fn codes_without_a_timeout(admin: &mut Admin) -> [i16; 5] {
    let creation = m::CreateTopicsRequest::default().with_topics(vec![new_topic("other")]);
    let wider = CreatePartitionsTopic::default().with_name(topic("t")).with_count(2).with_assignments(None);
    let growth = m::CreatePartitionsRequest::default().with_topics(vec![wider]);
    let deletion = m::DeleteTopicsRequest::default().with_topic_names(vec![topic("t")]);
    [
        admin.request(7, &creation.with_timeout_ms(0)).topics[0].error_code,
        admin.request(3, &growth.with_timeout_ms(0)).results[0].error_code,
        admin.request(1, &m::AlterPartitionReassignmentsRequest::default().with_timeout_ms(0)).error_code,
        admin.request(2, &m::ElectLeadersRequest::default().with_timeout_ms(0)).error_code,
        admin.request(5, &deletion.with_timeout_ms(0)).responses[0].error_code,
    ]
}

/// Writes a record to a new topic, and waits 29.5 s. The broker's clock has then passed 30 s, but the log is younger.
fn idle_partition(admin: &mut Admin, configs: &[(&str, &str)]) -> TopicPartition {
    let world = &mut admin.world;
    let id = world.topic("t", 1, configs);
    let image = world.shared.directory.image();
    check_topic(&world.shared.settings.fidelity, image.topic("t").unwrap());
    let records = BatchBuilder::new(START_WALL, Codec::None).push(Some(&b"k"[..]), Some(&b"v"[..])).build().unwrap();
    let client = world.connect();
    world.request(client, 9, &produce(-1, "t", &[(0, records)]));
    world.advance(29_500);
    TopicPartition::new(id, 0)
}

/// Relies on `difference`, and returns whether the outcome is Kafka's.
fn acts_like_kafka(admin: &mut Admin, difference: Difference) -> bool {
    if difference == Difference::DefaultReplicas {
        admin.broker(2);
    }
    admin.world.finalize();
    match difference {
        Difference::OwnKey => refuses(admin, "ack.policy", "quorum"),
        Difference::SmallSegments => refuses(admin, "segment.bytes", "1048575"),
        Difference::EmptyPolicy => refuses(admin, "cleanup.policy", "compact,"),
        Difference::TieredStorage => {
            let message = create(admin, &[("remote.storage.enable", "true")]).error_message;
            message.is_some_and(|message| message.contains(difference.on_kafka()))
        }
        Difference::BrokerSetting => {
            let changes = [("num.partitions", "3"), ("log.retention.ms", "0")];
            changes.iter().all(|(key, value)| alter(admin, 4, "", key, value) == ErrorCode::InvalidRequest.code())
        }
        Difference::LongLocalRetention => {
            for (key, value) in [("log.local.retention.bytes", "-1"), ("log.local.retention.ms", "3600000")] {
                assert_eq!(alter(admin, 4, "", key, value), 0);
            }
            let changes = [
                ("log.retention.ms", "3599999"),
                ("log.local.retention.ms", "-1"),
                ("log.local.retention.ms", "604800001"),
                ("log.retention.bytes", "1000000"),
            ];
            changes.iter().all(|(key, value)| alter(admin, 4, "1", key, value) == ErrorCode::InvalidRequest.code())
        }
        Difference::BrokerMinInSync => {
            assert_eq!(alter(admin, 4, "", "min.insync.replicas", "1"), 0);
            let cluster = m::alter_configs_request::AlterConfigsResource::default().with_resource_type(4);
            let emptied = admin.request(2, &m::AlterConfigsRequest::default().with_resources(vec![cluster]));
            [emptied.responses[0].error_code, alter(admin, 4, "1", "min.insync.replicas", "1")]
                == [ErrorCode::InvalidConfig.code(); 2]
        }
        Difference::TwoCredentials => {
            let credential = |mechanism, length| {
                let one = ScramCredentialUpsertion::default().with_name(text("u")).with_mechanism(mechanism);
                one.with_iterations(4096).with_salt(vec![1; 16].into()).with_salted_password(vec![2; length].into())
            };
            let both = vec![credential(1, 32), credential(2, 64)];
            let response = admin.request(0, &m::AlterUserScramCredentialsRequest::default().with_upsertions(both));
            response.results[0].error_code == ErrorCode::DuplicateResource.code()
        }
        Difference::HugeChange => {
            create(admin, &[]);
            assert_eq!(code_beside(admin, new_topic("t").with_num_partitions(9_999)), 0, "t exists");
            code_beside(admin, new_topic("b").with_num_partitions(9_998)) == ErrorCode::PolicyViolation.code()
        }
        Difference::ZeroTimeout => {
            create(admin, &[]);
            let codes = codes_without_a_timeout(admin);
            codes == [ErrorCode::RequestTimedOut.code(); 5] && admin.image().topics().count() == 1
        }
        Difference::ManyRecordLocks => {
            alter(admin, 32, "g", "share.partition.max.record.locks", "4001") == ErrorCode::InvalidConfig.code()
        }
        Difference::AutoCreation => {
            let topics = vec![MetadataRequestTopic::default().with_name(Some(topic("t")))];
            let request = m::MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(true);
            let code = admin.request(12, &request).topics[0].error_code;
            assert!(admin.image().topic("t").is_some());
            code == ErrorCode::UnknownTopicOrPartition.code()
        }
        Difference::DefaultReplicas => {
            create(admin, &[]);
            // Only a value that is set overrides the factor that follows from the number of brokers.
            admin.image().layers().is_set(DEFAULT_REPLICATION_FACTOR)
        }
        Difference::InternalTopics => {
            admin.request(12, &m::MetadataRequest::default().with_topics(None));
            admin.image().layers().get(OFFSETS_TOPIC_NUM_PARTITIONS) == 50
        }
        Difference::FirstRebalance => {
            admin.request(9, &m::JoinGroupRequest::default().with_group_id(m::GroupId(text("g"))));
            admin.world.shared.settings.group.initial_rebalance_delay == Duration::from_secs(3)
        }
        Difference::ConsumerRebalance => {
            admin.request(1, &m::ConsumerGroupHeartbeatRequest::default().with_group_id(m::GroupId(text("g"))));
            let config = &admin.world.shared.settings.consumer_group;
            !config.shortens_heartbeats && config.timing.assignment_interval == Duration::from_secs(1)
        }
        Difference::StreamsRebalance => {
            admin.request(0, &m::StreamsGroupHeartbeatRequest::default().with_group_id(m::GroupId(text("g"))));
            let config = &admin.world.shared.settings.streams_group;
            !config.shortens_heartbeats && config.initial_delay == Duration::from_secs(3)
        }
        Difference::TransactionTimeout => {
            let id = Some(m::TransactionalId(text("tx")));
            let request = m::InitProducerIdRequest::default().with_transactional_id(id);
            admin.request(4, &request.with_transaction_timeout_ms(2_000));
            admin.world.shared.settings.transaction_timeout_check == Some(Duration::from_secs(10))
        }
        Difference::RetentionChecks => {
            let partition = idle_partition(admin, &[("retention.ms", "1000")]);
            admin.world.view(partition).log.log_start() == 1
        }
        Difference::IdleCompaction => {
            let partition = idle_partition(admin, &[("cleanup.policy", "compact"), ("segment.ms", "1000")]);
            admin.world.view(partition).log.sealed_segments() == 0
        }
    }
}

#[test]
fn each_difference_is_warned_of_once_or_removed() {
    for &difference in Difference::ALL {
        let unused = Fidelity::of_dev(false, &[]);
        assert!(unused.take_warning(difference) && !unused.take_warning(difference), "{difference:?}");

        let warning = Fidelity::of_dev(false, &[]);
        assert!(!acts_like_kafka(&mut broker(&warning), difference), "{difference:?}");
        let warned: Vec<Difference> =
            Difference::ALL.iter().copied().filter(|one| !warning.take_warning(*one)).collect();
        assert_eq!(warned, [difference]);

        assert!(acts_like_kafka(&mut broker(&Fidelity::of_dev(true, &[])), difference), "{difference:?}");

        let ordinary = Fidelity::default();
        assert!(!ordinary.removes(difference) && !ordinary.take_warning(difference), "{difference:?}");
    }
}

#[test]
fn a_strict_broker_lists_only_the_keys_that_it_accepts() {
    for is_strict in [false, true] {
        let mut admin = broker(&Fidelity::of_dev(is_strict, &[]));
        let created = create(&mut admin, &[]).configs.unwrap();
        assert_eq!(created.iter().any(|row| row.name.as_str() == "ack.policy"), !is_strict);
        let resource = DescribeConfigsResource::default().with_resource_type(2).with_resource_name(text("t"));
        let described = admin.request(4, &m::DescribeConfigsRequest::default().with_resources(vec![resource]));
        assert_eq!(described.results[0].configs.iter().any(|row| row.name.as_str() == "ack.policy"), !is_strict);
    }
}

#[test]
fn a_strict_broker_limits_the_settings_and_the_deletions_of_a_request() {
    let mut admin = broker(&Fidelity::of_dev(true, &[]));
    let names = || (0..=MAX_CHANGES).map(|number| format!("n{number}"));
    let topics = || names().take(MAX_CHANGES / 10 + 1);
    admin.request(7, &m::CreateTopicsRequest::default().with_topics(topics().map(|name| new_topic(&name)).collect()));
    let keys = "retention.ms retention.bytes segment.ms segment.bytes segment.jitter.ms segment.index.bytes flush.ms \
                flush.messages delete.retention.ms max.message.bytes";
    let set = |admin: &mut Admin, topics: &mut dyn Iterator<Item = String>, value: &str| {
        let config = |key| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let resource = AlterConfigsResource::default().with_configs(keys.split(' ').map(config).collect());
        let resources = topics.map(|name| resource.clone().with_resource_type(2).with_resource_name(text(&name)));
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
        admin.request(1, &request).responses[0].error_code
    };
    assert_eq!(set(&mut admin, &mut topics().take(1), "2000000"), 0);
    assert_eq!(set(&mut admin, &mut topics(), "3000000"), ErrorCode::PolicyViolation.code());
    assert_eq!(set(&mut admin, &mut topics(), "2000000"), 0, "the settings of one topic do not change");
    let deletion = m::DeleteTopicsRequest::default().with_topic_names(names().map(|name| topic(&name)).collect());
    let deleted = admin.request(5, &deletion.with_timeout_ms(1_000));
    assert_eq!(deleted.responses[0].error_code, ErrorCode::PolicyViolation.code());
}

#[test]
fn a_strict_broker_counts_the_default_number_of_partitions() {
    let mut admin = Admin::new(&[]);
    admin.world = World::with_fidelity(1, &[("num.partitions", "9998")], Fidelity::of_dev(true, &[]));
    assert_eq!(code_beside(&mut admin, new_topic("b").with_num_partitions(-1)), ErrorCode::PolicyViolation.code());
}

#[test]
fn a_strict_broker_reports_a_new_topic_as_missing_for_a_moment() {
    let mut world = broker(&Fidelity::of_dev(true, &[])).world;
    let client = world.connect();
    let topics = vec![MetadataRequestTopic::default().with_name(Some(topic("t")))];
    let request = m::MetadataRequest::default().with_topics(Some(topics));
    let ask = |world: &mut World| world.request_change(client, 12, &request).topics[0].error_code;
    assert_eq!([ask(&mut world), ask(&mut world)], [ErrorCode::UnknownTopicOrPartition.code(); 2]);
    world.advance(20);
    assert_eq!(ask(&mut world), 0);
}
