//! Scenes of a cluster whose upgrade is not finalized.

use std::path::Path;

use millrace_metadata::membership::MembershipChange;
use millrace_metadata::{Broker, Change, Entry, apply, snapshot_records};
use millrace_storage::{DataDir, JournalOptions, NewIdentity};
use millrace_types::DirectoryId;

use super::Operator;

const MANUAL: &str = "cluster.finalize.delay.ms=-1";

/// Lets the metadata of a stopped broker say that all brokers have last run a release with the feature `level`.
fn age(directory: &Path, level: u16) {
    let unused = NewIdentity { directory_id: DirectoryId::from_u128(0), cluster_id: String::new() };
    let dir = DataDir::open(directory, unused).expect("opens");
    let mut image = millrace_node::journals::preview(dir.disk()).expect("metadata");
    let older = |broker: &Broker| Change::RegisterBroker(Broker { feature_level: level, ..broker.clone() });
    let level = Change::Membership(MembershipChange::SetFeature(level));
    let entry = Entry::new(image.brokers().values().map(older).chain([level]).collect());
    apply(&mut image, &entry).expect("applied");
    let records = snapshot_records(&image).expect("encoded");
    let (mut journal, ..) = dir.open_metadata(JournalOptions::default()).expect("opens");
    journal.snapshot(&records.iter().map(Vec::as_slice).collect::<Vec<_>>()).expect("written");
}

/// Commands that wait for the finalization, each with a part of its refusal.
const GATED: &[(&str, &str)] = &[
    ("topic create compacted --set cleanup.policy=compact", "ompaction needs"),
    ("kv create store", "a finalized upgrade"),
    ("topic create checked --set confluent.value.schema.validation=false", "validation of schemas needs"),
    ("topic create tiered --set remote.storage.enable=true", "Tiered storage needs"),
    ("topic create later --set delivery.mode=scheduled", "settings of queues need"),
    ("cluster config --set broker.lost.timeout=1h", "Cannot update these configs"),
    ("backup create", "restore points need"),
    ("topic create endless --set retention.bytes=-2", "below -1, need"),
    ("user add someone --generate", "Users, ACLs and quotas need"),
    ("queue create jobs", "cluster finalize"),
    ("queue purge jobs --yes", "cluster finalize"),
    ("queue work jobs --exit-when-empty -- true", "cluster finalize"),
];

pub(super) fn unfinalized(me: &mut Operator) {
    assert!(me.start("data", &[]).stop().success());
    age(&me.site.path("data"), 0);
    let _broker = me.start("data", &[MANUAL]);
    let status = me.awaits("cluster status", "ends the upgrade");
    let refusals = Vec::from_iter(GATED.iter().map(|(line, text)| me.awaits(line, text)));
    for output in refusals.iter().chain([&status]) {
        me.follow(output, "cluster finalize");
    }
    for (line, _) in GATED {
        me.run(line, 0);
    }
}

/// The first of two brokers is the only acceptor. It stops for its upgrade, and the second one is lost before its own.
pub(super) fn lost_in_upgrade(me: &mut Operator) {
    let mut joined = super::cluster::start(me, &[&[]]);
    me.feed("a\n", "produce t", 0);
    me.run("consume t --group g --from-beginning --max 1", 0);
    joined.grow(&[]);
    joined.await_sessions();
    joined.take(1).kill();
    me.turn_to(joined.broker(2));
    let replicas = me.follow(&me.awaits("group describe g --timeout 1", "keeps the group"), "topic describe");
    assert!(replicas.contains("topic __consumer_offsets"), "{replicas}");
    let brokers = me.follow(&me.awaits("topic create u --timeout 1", "majority of its brokers"), "broker list");
    assert!(brokers.lines().any(|row| row.starts_with("1 ") && row.contains(" no ")), "{brokers}");

    joined.take(2).kill();
    age(&joined.directory(1), 3);
    joined.run(1, &[], &["--set", MANUAL]);
    me.turn_to(joined.broker(1));
    let refusal = me.awaits("cluster finalize", "this release yet: 2.");
    me.copy(&refusal, "cluster finalize").with("BROKERS", "2").succeeds_after("this release yet: 2.");
    me.awaits("cluster status", ": finalized");
}
