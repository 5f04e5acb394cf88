//! Tests of DescribeCluster over the wire, at every version.

use super::*;
use crate::testing::admin::Admin;

#[test]
fn every_version_names_the_brokers() {
    let mut admin = Admin::new(&[]);
    admin.broker(2);
    admin.world.set_reachable(2, true);
    for version in API.min..=API.max {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = admin.request(version, &request);
        assert_eq!((response.error_code, response.controller_id.0), (0, 1));
        let brokers: Vec<_> = response
            .brokers
            .iter()
            .map(|broker| (broker.broker_id.0, broker.host.as_str(), broker.port, broker.rack.as_deref()))
            .collect();
        assert_eq!(brokers, [(1, "broker.test", 9092, None), (2, "broker-2.test", 9092, Some("r"))]);
        assert_eq!(response.cluster_authorized_operations, 8096);
        let plain = admin.request(version, &DescribeClusterRequest::default());
        assert_eq!(plain.cluster_authorized_operations, i32::MIN);
    }
}

#[test]
fn only_metadata_lists_a_broker_that_has_just_stopped() {
    let mut admin = Admin::new(&[]);
    for id in [2, 3] {
        admin.broker(id);
        admin.world.set_reachable(id, id == 2);
    }
    admin.world.shared.directory.hints().set_just_lost(millrace_types::BrokerId(3), true);
    let described = admin.request(2, &DescribeClusterRequest::default());
    assert_eq!(described.brokers.iter().map(|broker| broker.broker_id.0).collect::<Vec<_>>(), [1, 2]);
    let listed = admin.request(12, &kafka_protocol::messages::MetadataRequest::default());
    assert_eq!(listed.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn controllers_cannot_be_described() {
    let mut admin = Admin::new(&[]);
    let mut code = |endpoint_type| {
        admin.request(1, &DescribeClusterRequest::default().with_endpoint_type(endpoint_type)).error_code
    };
    assert_eq!(code(2), ErrorCode::MismatchedEndpointType.code());
    assert_eq!(code(3), ErrorCode::UnsupportedEndpointType.code());
    assert_eq!(code(1), 0);
}

#[test]
fn only_brokers_with_the_clients_listener_are_named() {
    let mut admin = Admin::new(&[]);
    admin.listener = "OTHER";
    assert!(admin.request(1, &DescribeClusterRequest::default()).brokers.is_empty());
}
