//! The users, ACLs, topic, groups and transaction that a broker has while it is asked.

use std::net::SocketAddr;

use kafka_protocol::messages::*;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};

use super::requests::{Subjects, acl, alter_share_offset, heartbeat, make, name, share_heartbeat, streams_heartbeat};
use crate::common::{Client, commit, text, until};

pub(super) const PASSWORD: &str = "secret";

const TYPES: [ResourceType; 4] =
    [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId, ResourceType::Cluster];

/// The users whose whole answers are in the table, with their operations on the resources of each of [`TYPES`].
pub(super) const LIMITED: [(&str, [&str; 4]); 3] =
    [("nobody", [""; 4]), ("viewer", ["Describe"; 4]), ("member", ["Create", "Read+Delete", "Write", ""])];

/// The users that may perform the operations in their names on all resources. `Delete` comes last, because this user
/// deletes the topic.
pub(super) const SINGLE: [&str; 10] = [
    "Read",
    "Write",
    "Read+Write",
    "Create",
    "Alter",
    "DescribeConfigs",
    "AlterConfigs",
    "ClusterAction",
    "IdempotentWrite",
    "Delete",
];

/// Opens a connection, and logs in with the mechanism PLAIN.
pub(super) fn log_in(address: SocketAddr, user: &str) -> Client {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&make!(SaslHandshakeRequest { mechanism: text("PLAIN") }), 1).error_code, 0);
    let token = make!(SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{PASSWORD}").into() });
    assert_eq!(client.call(&token, 1).error_code, 0, "{user} logs in");
    client
}

/// Creates everything. Returns the resources, and the texts by which a response would reveal them.
pub(super) fn prepare(admin: &mut Client) -> (Subjects, Vec<(&'static str, String)>) {
    grant(admin);
    // A broker applies the metadata in order, so it knows all ACLs once it knows this topic.
    assert_eq!(admin.create_topic("orders", 1, &[]), 0);
    admin.await_leaders("orders");
    until("a record", || admin.produce("orders", 0, &["confidential"]).ok());
    let topics = admin.call(&make!(MetadataRequest { topics: None }), 12).topics;
    let subjects = Subjects {
        topic: "orders",
        id: topics.iter().find(|topic| topic.name == Some(name("orders"))).expect("the topic").topic_id,
        classic: "readers",
        consumer: "moderns",
        streams: "counters",
        share: "sharers",
        transaction: "payments",
    };
    commit(admin, subjects.classic, subjects.topic, 0, 4242);
    join(admin, &subjects);
    until("a share group's offset", || {
        let response = admin.call(&alter_share_offset(&subjects), 0);
        response.responses.first().filter(|topic| topic.partitions[0].error_code == 0).map(drop)
    });
    begin_transaction(admin, &subjects);
    let secrets = [
        ("topic", subjects.topic),
        ("topic-id", &subjects.id.to_string()),
        ("record", "confidential"),
        ("offset", "offset: 4242"),
        ("group", subjects.classic),
        ("member", "insider"),
        ("transaction", subjects.transaction),
        ("config", "retention.ms"),
        ("acl", "User:viewer"),
        ("broker", r#"host: "127.0.0.1""#),
    ];
    let secrets = secrets.map(|(word, text)| (word, text.to_owned())).to_vec();
    (subjects, secrets)
}

fn grant(admin: &mut Client) {
    let mut creations = Vec::new();
    for (user, operations) in LIMITED.into_iter().chain(SINGLE.map(|user| (user, [user; 4]))) {
        for (kind, operations) in TYPES.into_iter().zip(operations) {
            let resource = if kind == ResourceType::Cluster { CLUSTER } else { "*" };
            let operations = operations.split_terminator('+').map(|one| one.parse::<Operation>().expect("known"));
            creations.extend(operations.map(|operation| acl(user, operation, kind, resource)));
        }
    }
    let results = admin.call(&make!(CreateAclsRequest { creations: creations }), 3).results;
    assert!(results.iter().all(|result| result.error_code == 0), "{results:?}");
}

/// Gives the consumer group, the share group and the streams group one member each, which reads the topic.
fn join(admin: &mut Client, subjects: &Subjects) {
    let mut request = heartbeat(subjects, "insider");
    until("a consumer's assignment", || {
        let response = admin.call(&request, 1);
        request.member_epoch = response.member_epoch;
        response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty())
    });
    let mut request = share_heartbeat(subjects, "insider");
    until("a share consumer's assignment", || {
        let response = admin.call(&request, 1);
        request.member_epoch = response.member_epoch;
        response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty())
    });
    // The group's description names the topic in its topology, so the member needs no tasks.
    let request = streams_heartbeat(subjects, "insider");
    until("a member of a streams group", || (admin.call(&request, 0).error_code == 0).then_some(()));
}

fn begin_transaction(admin: &mut Client, subjects: &Subjects) {
    let find = make!(FindCoordinatorRequest { key_type: 1, key: text(subjects.transaction) });
    until("a coordinator", || (admin.call(&find, 3).error_code == 0).then_some(()));
    let id = || name(subjects.transaction);
    let init = make!(InitProducerIdRequest { transactional_id: Some(id()), transaction_timeout_ms: 600_000 });
    let producer = until("a producer", || Some(admin.call(&init, 4)).filter(|response| response.error_code == 0));
    let topic = make!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: name(subjects.topic),
        partitions: vec![0]
    });
    let add = make!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic],
    });
    until("a transaction", || {
        let results = admin.call(&add, 3).results_by_topic_v3_and_below;
        (results[0].results_by_partition[0].partition_error_code == 0).then_some(())
    });
}
