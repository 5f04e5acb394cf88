//! The services of broker 1 on a fake host. The tests of applications use them through the feature `testing`.
#![allow(clippy::unwrap_used, reason = "tests stop at what they do not expect")]

mod fake;

pub use fake::Fake;

use std::sync::Arc;

use millrace_cluster::Directory;
use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipCommand};
use millrace_metadata::{
    Acceptor, Broker, BrokerRole, Change, Command, CreateTopics, Endpoint, Entry, Image, LocalState, NewTopic, SCHEMAS,
    TopicIds, apply, plan,
};
use millrace_node::{FrontState, Settings};
use millrace_types::BrokerId;

use self::fake::directory;
use crate::app::Service;
use crate::background;
use crate::caller::{Caller, Options};

/// Starts with the topics `t` and `_schemas`. Brokers 2 and 3 are down, and no partition has a leader.
pub fn start_with(host: &Arc<Fake>, apps: Vec<&'static dyn Service>) -> Caller {
    let config = BrokerConfig::new([("node.id", "1"), ("schema.registry.enable", "true")]).unwrap();
    let settings = Arc::new(Settings::new(&config, 1, "/data".to_owned()));
    let mut image = Image::new(LocalState { broker: Some(BrokerId(1)), config, ..LocalState::default() });
    let mut ids = TopicIds::new(1);
    let acceptors = vec![Acceptor { broker: BrokerId(1), directory: directory(1) }];
    apply(&mut image, &Entry::new(vec![Change::Genesis { cluster_id: "c".to_owned(), acceptors, level: 0 }])).unwrap();
    let register = |id| {
        Command::RegisterBroker(Broker {
            id: BrokerId(id),
            rack: None,
            endpoints: vec![Endpoint { listener: "L".to_owned(), host: format!("broker{id}.test"), port: 9092 }],
            directory: directory(id),
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: FEATURE_LEVEL,
            policy: [].into(),
        })
    };
    let topics = vec![NewTopic { partitions: 1, replication_factor: 3, ..NewTopic::with_defaults("t") }];
    let create = Command::CreateTopics(CreateTopics { topics, validate_only: false });
    let finalize = Command::Membership(MembershipCommand::Finalize);
    for command in [
        register(1),
        register(2),
        register(3),
        finalize,
        create,
        Command::EnsureInternalTopic { name: SCHEMAS.to_owned() },
    ] {
        let planned = plan(&image, &mut ids, command);
        apply(&mut image, &planned.entry.unwrap_or_else(|| panic!("{:?}", planned.result))).unwrap();
    }
    let node = Arc::new(FrontState::new(Arc::new(Directory::new(image)), settings, 1));
    background::create(host.clone(), node, Options { record_threads: 1, ..Options::default() }, apps)
}
