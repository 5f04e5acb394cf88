//! Tests of AlterConfigs and IncrementalAlterConfigs over the wire, at every version.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::incremental_alter_configs_request as incremental;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use millrace_types::ErrorCode;

use super::*;
use crate::api::config_resource::{BROKER, CLIENT_METRICS, TOPIC};
use crate::testing::admin::{Admin, CoreState, text};

fn replace(kind: i8, name: &str, configs: &[(&str, Option<&str>)]) -> AlterConfigsResource {
    let configs = configs
        .iter()
        .map(|(key, value)| AlterableConfig::default().with_name(text(key)).with_value(value.map(text)))
        .collect();
    AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name)).with_configs(configs)
}

fn step(kind: i8, name: &str, configs: &[(&str, i8, Option<&str>)]) -> incremental::AlterConfigsResource {
    let configs = configs
        .iter()
        .map(|(key, operation, value)| {
            incremental::AlterableConfig::default()
                .with_name(text(key))
                .with_config_operation(*operation)
                .with_value(value.map(text))
        })
        .collect();
    incremental::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs)
}

fn steps(resources: Vec<incremental::AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest::default().with_resources(resources)
}

fn codes(response: &IncrementalAlterConfigsResponse) -> Vec<i16> {
    response.responses.iter().map(|one| one.error_code).collect()
}

fn retention(admin: &Admin) -> i64 {
    admin.image().topic("a").unwrap().settings.retention_ms
}

#[test]
fn every_version_replaces_a_configuration() {
    for version in API.min..=API.max {
        let mut admin = Admin::new(&[]);
        admin.world.topic("a", 1, &[("segment.ms", "9")]);
        let request = |validate_only| {
            AlterConfigsRequest::default()
                .with_resources(vec![
                    replace(9, "a", &[]),
                    replace(TOPIC, "a", &[("retention.ms", Some("5"))]),
                    replace(TOPIC, "b", &[]),
                ])
                .with_validate_only(validate_only)
        };
        for validate_only in [true, false] {
            let response = admin.request(version, &request(validate_only));
            let shown: Vec<_> = response
                .responses
                .iter()
                .map(|one| (one.resource_type, one.resource_name.as_str(), one.error_code))
                .collect();
            let expected = [
                (9, "a", ErrorCode::InvalidRequest.code()),
                (TOPIC, "a", 0),
                (TOPIC, "b", ErrorCode::UnknownTopicOrPartition.code()),
            ];
            assert_eq!(shown, expected);
            assert_eq!(retention(&admin) == 5, !validate_only);
        }
        assert_eq!(admin.image().topic("a").unwrap().overrides.len(), 1);
    }
}

#[test]
fn an_incremental_request_changes_single_keys() {
    let mut admin = Admin::new(&[]);
    admin.world.topic("a", 1, &[]);
    for version in 0..=1 {
        let set = admin.request(version, &steps(vec![step(TOPIC, "a", &[("retention.ms", 0, Some("5"))])]));
        assert_eq!((codes(&set), retention(&admin)), (vec![0], 5));
        let delete = admin.request(version, &steps(vec![step(TOPIC, "a", &[("retention.ms", 1, None)])]));
        assert_eq!((codes(&delete), retention(&admin)), (vec![0], 604_800_000));
    }
    let compact = admin.request(1, &steps(vec![step(TOPIC, "a", &[("cleanup.policy", 2, Some("compact"))])]));
    assert_eq!(codes(&compact), [ErrorCode::InvalidConfig.code()]);
    assert!(compact.responses[0].error_message.as_ref().unwrap().contains("compaction"));
}

#[test]
fn client_metrics_subscriptions_are_stored() {
    let mut admin = Admin::new(&[]);
    for version in 0..=1 {
        let set = steps(vec![step(CLIENT_METRICS, "s", &[("metrics", 0, Some("*")), ("interval.ms", 0, Some("100"))])]);
        assert_eq!(codes(&admin.request(version, &set)), [0]);
        assert_eq!(admin.image().client_metrics()["s"].len(), 2);
        let delete = steps(vec![step(CLIENT_METRICS, "s", &[("metrics", 1, None), ("interval.ms", 1, None)])]);
        assert_eq!(codes(&admin.request(version, &delete)), [0]);
        assert!(admin.image().client_metrics().is_empty());
    }
    for version in API.min..=API.max {
        let replaced = vec![replace(CLIENT_METRICS, "t", &[("interval.ms", Some("100"))])];
        let response = admin.request(version, &AlterConfigsRequest::default().with_resources(replaced));
        assert_eq!(response.responses[0].error_code, 0);
    }
    assert_eq!(admin.image().client_metrics()["t"]["interval.ms"], "100");
    let nameless = steps(vec![step(CLIENT_METRICS, "", &[("metrics", 0, Some("*"))])]);
    assert_eq!(codes(&admin.request(1, &nameless)), [ErrorCode::InvalidRequest.code()]);
}

#[test]
fn results_are_in_the_order_of_the_request() {
    let mut admin = Admin::new(&[]);
    admin.world.topic("a", 1, &[]);
    let resources = vec![
        step(TOPIC, "a", &[("retention.ms", 7, Some("5"))]),
        step(TOPIC, "a", &[("retention.ms", 0, Some("5"))]),
        step(8, "2", &[("root", 0, Some("DEBUG"))]),
        step(BROKER, "", &[("log.retention.ms", 0, Some("6"))]),
        step(BROKER, "1", &[("node.id", 0, Some("6"))]),
        step(TOPIC, "", &[]),
    ];
    let response = admin.request(1, &steps(resources));
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(codes(&response), [invalid, 0, invalid, 0, invalid, invalid]);
    assert_eq!(response.responses[0].error_message.as_deref(), Some("Unknown operations type 7"));
    assert_eq!(admin.image().defaults().topic.retention_ms, 6);
}

#[test]
fn a_time_out_of_the_metadata_core_fails_the_resources_that_were_sent() {
    let mut admin = Admin::new(&[]);
    admin.core = CoreState::Silent;
    let resources = vec![step(9, "x", &[]), step(TOPIC, "a", &[]), step(TOPIC, "b", &[])];
    let response = admin.request(1, &steps(resources));
    let timed_out = ErrorCode::RequestTimedOut.code();
    assert_eq!(codes(&response), [ErrorCode::InvalidRequest.code(), timed_out, timed_out]);
    let nothing = admin.request(1, &steps(vec![step(9, "x", &[])]));
    assert_eq!(codes(&nothing), [ErrorCode::InvalidRequest.code()]);
    assert_eq!(admin.commands, 1, "an invalid resource causes no command");
}

#[test]
fn log_levels_can_be_described_and_changed() {
    use std::sync::mpsc::channel;

    use crate::loggers::{Level, ROOT};

    let mut admin = Admin::new(&[]);
    let (sender, changes) = channel();
    let levels = [(ROOT, Some(Level::Warn)), ("node", None)].map(|(name, level)| (name.to_owned(), level));
    let apply = move |levels: &crate::loggers::Levels| sender.send(levels.clone()).unwrap();
    admin.world.shared.loggers.serve(levels.into(), Box::new(apply));
    let shown = |admin: &mut Admin| {
        let resource = kafka_protocol::messages::describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(8)
            .with_resource_name(text("1"))
            .with_configuration_keys(None);
        let request = kafka_protocol::messages::DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = admin.request(4, &request);
        let rows = response.results[0].configs.iter();
        rows.map(|row| format!("{}={}/{}", row.name.as_str(), row.value.as_deref().unwrap(), row.config_source))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(shown(&mut admin), "node=WARN/6 root=WARN/6");
    let set = |operations: &[(&str, i8, Option<&str>)]| steps(vec![step(8, "1", operations)]);
    let dry = set(&[("node", 0, Some("DEBUG"))]).with_validate_only(true);
    assert_eq!(codes(&admin.request(1, &dry)), [0]);
    assert!(changes.try_recv().is_err(), "validate_only changes nothing");
    assert_eq!(codes(&admin.request(1, &set(&[("node", 0, Some("DEBUG")), ("root", 0, Some("FATAL"))]))), [0]);
    assert_eq!(changes.recv().unwrap()["node"], Some(Level::Debug));
    assert_eq!(shown(&mut admin), "node=DEBUG/6 root=FATAL/6");
    assert_eq!(codes(&admin.request(1, &set(&[("node", 1, None), ("node::replica", 0, Some("TRACE"))]))), [0]);
    assert_eq!(shown(&mut admin), "node=FATAL/6 node::replica=TRACE/6 root=FATAL/6");
    for level in ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"] {
        assert_eq!(codes(&admin.request(1, &set(&[("node", 0, Some(level))]))), [0]);
        assert!(shown(&mut admin).starts_with(&format!("node={level}/6")));
    }
    let refused = ErrorCode::InvalidConfig.code();
    let invalid = ErrorCode::InvalidRequest.code();
    for (operation, code) in [
        (("node", 0, Some("debug")), refused),
        (("nonsense", 0, Some("DEBUG")), refused),
        (("root", 1, None), invalid),
        (("node", 2, Some("DEBUG")), invalid),
        (("node", 0, None), invalid),
    ] {
        assert_eq!(codes(&admin.request(1, &set(&[operation]))), [code], "{operation:?}");
    }
    assert_eq!(codes(&admin.request(1, &steps(vec![step(8, "", &[]), step(8, "2", &[])]))), [invalid, invalid]);
    let replaced = AlterConfigsRequest::default().with_resources(vec![replace(8, "1", &[("root", Some("INFO"))])]);
    assert_eq!(admin.request(1, &replaced).responses[0].error_code, invalid, "as in Kafka");
}

#[test]
fn no_client_marks_a_setting_as_derived() {
    let mut admin = Admin::new(&[]);
    let refused = ErrorCode::InvalidConfig.code();
    admin.world.topic("a", 1, &[]);
    for kind in [TOPIC, crate::api::config_resource::GROUP] {
        let replaced = vec![replace(kind, "a", &[("derived.keys", Some("retention.ms"))])];
        let response = admin.request(1, &AlterConfigsRequest::default().with_resources(replaced));
        assert_eq!(response.responses[0].error_code, refused);
        for operation in 0..4 {
            let request = steps(vec![step(kind, "a", &[("derived.keys", operation, Some("retention.ms"))])]);
            assert_eq!(codes(&admin.request(1, &request)), [refused]);
        }
    }
    assert_eq!(admin.commands, 0);
}
