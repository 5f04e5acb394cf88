//! Users, ACLs and quotas in a cluster of real processes.

use std::os::unix::fs::PermissionsExt;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest, DescribeUserScramCredentialsRequest};

use crate::common::cluster::Cluster;
use crate::common::users::initial_users;
use crate::common::{Broker, text, until};

fn users(broker: &Broker) -> Vec<String> {
    let response = broker.connect().call(&DescribeUserScramCredentialsRequest::default(), 0);
    response.results.iter().map(|result| result.user.to_string()).collect()
}

fn acl_count(broker: &Broker) -> usize {
    let any = DescribeAclsRequest::default().with_resource_type_filter(1).with_pattern_type_filter(1).with_operation(1);
    let any = any.with_permission_type(1).with_resource_name_filter(None).with_principal_filter(None);
    broker.connect().call(&any.with_host_filter(None), 3).resources.len()
}

#[test]
fn a_new_broker_has_its_initial_users_when_it_is_ready_and_ignores_a_later_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let data = tempfile::tempdir().expect("a folder");
    for name in ["first", "second"] {
        let broker = Broker::start(data.path(), &[&initial_users(folder.path(), &[(name, "password")])]);
        assert_eq!(users(&broker), ["first"]);
        broker.kill();
    }
    let journal = std::fs::metadata(data.path().join("metadata")).expect("a folder");
    assert_eq!(journal.permissions().mode() & 0o007, 0, "the credentials are not for other users");
}

#[test]
fn every_broker_of_a_cluster_reads_its_own_changes_and_keeps_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = initial_users(folder.path(), &[("admin", "password")]);
    let mut cluster = Cluster::start(3, &[], &[&file, "authorizer.class.name=standard", "super.users=ANONYMOUS"]);
    for id in 1..=3 {
        until("the initial user exists", || (users(cluster.broker(id)) == ["admin"]).then_some(()));
        let acl = AclCreation::default().with_resource_type(2).with_resource_name(text(&format!("topic-{id}")));
        let acl = acl.with_resource_pattern_type(3).with_principal(text("User:a")).with_host(text("*"));
        let request = CreateAclsRequest::default().with_creations(vec![acl.with_operation(3).with_permission_type(3)]);
        assert_eq!(cluster.broker(id).connect().call(&request, 3).results[0].error_code, 0);
        assert_eq!(acl_count(cluster.broker(id)), id);
    }
    cluster.kill(3);
    cluster.restart(3);
    assert_eq!((users(cluster.broker(3)), acl_count(cluster.broker(3))), (vec!["admin".to_owned()], 3));
}
