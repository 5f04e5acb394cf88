//! Tests that the policy of a topic follows the image.

use super::*;
use crate::command::RestoreTopic;
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::name::apps::SCHEMAS;
use crate::tiering::{CopySource, StoreReport, TopicCopy, Undo};
use crate::{Change, Entry, TopicPolicy};

fn change(cluster: &mut Cluster, change: MembershipChange) {
    apply(&mut cluster.image, &Entry::new(vec![Change::Membership(change)])).unwrap();
    cluster.image.check().unwrap();
}

fn policy(cluster: &Cluster, name: &str) -> TopicPolicy {
    cluster.image.topic(name).unwrap().policy
}

#[test]
fn a_topic_is_replacing_from_its_restore_to_the_end_of_the_undo() {
    let mut cluster = Cluster::new(1, &[("remote.store.url", "s3://bucket")]);
    change(&mut cluster, MembershipChange::SetFeature(FEATURE_LEVEL));
    let replaces = Some(cluster.create_one(topic("t", 1, 1)).unwrap().id);
    let undo = Some(Undo { topic: topic("t", 1, 1), replaces, is_numbered: false, failure: None });
    let copy = Box::new(TopicCopy { source: CopySource::default(), folder: String::new(), generation: 1, undo });
    cluster.run(Command::ReportStore(StoreReport::CopyBegins("t".to_owned(), copy)));
    assert_eq!(policy(&cluster, "t"), TopicPolicy::default(), "the old topic is a plain one until it is replaced");

    let path = cluster.image.tiering().copies["t"].folder.clone();
    let restore = RestoreTopic { topic: topic("t", 1, 1), path: path.clone(), generation: 1, validate_only: false };
    cluster.run(Command::RestoreTopic(restore));
    assert!(policy(&cluster, "t").is_replacing);

    cluster.run(Command::ReportStore(StoreReport::UndoEnded(path, None)));
    assert_eq!(policy(&cluster, "t"), TopicPolicy::default());
}

#[test]
fn an_existing_topic_belongs_to_the_registry_once_the_cluster_switches_that_on() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.create_one(topic(SCHEMAS, 1, 1)).unwrap();
    assert!(!policy(&cluster, SCHEMAS).is_of_registry);

    let switches = [("schema.registry.enable".to_owned(), "true".to_owned())].into();
    change(&mut cluster, MembershipChange::SetSwitches(switches));
    assert!(policy(&cluster, SCHEMAS).is_of_registry);
}
