//! Tests of the link, its mirrors, and the ACLs and quotas that it copies.

use std::collections::BTreeMap;

use millrace_types::acl::{Operation, Permission};
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};
use millrace_types::{TopicId, TopicPartition};

use super::tiering::{at_level, reloaded, set};
use super::*;
use crate::adoption::{AdoptionCommand as Adopt, FenceOwner, Link, MirrorTopic, Origin, Promotion, Reading, Stop};
use crate::membership::FEATURE_LEVEL;
use crate::named::ByName;
use crate::security::tests::acl;
use crate::security::{Quota, QuotaChange, Rate, SecurityCommand};
use crate::{Change, CreatePartitions, DeleteTopics, Entry, NewPartitions, SCHEMAS, SettingsCopier, Topic, TopicRef};

fn link(cluster_id: &str) -> Link {
    Link {
        name: "old".into(),
        addresses: vec!["kafka:9092".into()],
        pattern: ".*".into(),
        exclude: String::new(),
        cluster_id: cluster_id.into(),
    }
}

fn pairs(text: &str) -> BTreeMap<String, String> {
    text.split(' ').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
}

fn source(name: &str, partitions: i32, configs: &str) -> MirrorTopic {
    let source_id = Some(TopicId(uuid::Uuid::from_u64_pair(1, ByName::hash(name))));
    MirrorTopic {
        name: name.into(),
        source_id,
        partitions,
        replication_factor: 3,
        leader_epoch: 7,
        configs: pairs(configs),
    }
}

/// A cluster with its own topic `t`, a link, and the mirror `m`.
pub(super) fn linked(config: &[(&str, &str)]) -> Cluster {
    let mut cluster = at_level(FEATURE_LEVEL, config);
    cluster.adopt(Adopt::Link(link("source"))).unwrap();
    cluster.mirror(source("m", 2, "retention.ms=5")).unwrap();
    cluster
}

impl Cluster {
    /// Returns the first refusal, or whether anything has changed. Also checks that a snapshot keeps the result.
    fn adopt(&mut self, command: Adopt) -> Result<bool, String> {
        let epoch = self.image.epoch();
        let result = self.run(Command::Adoption(command));
        let now = &self.image;
        let again = reloaded(&self.image, self.image.local().clone());
        assert!(now.topics().eq(again.topics()) && now.security == again.security);
        assert_eq!((&now.adoption, &now.by_source_id), (&again.adoption, &again.by_source_id));
        assert_eq!(now.promoted_level_at(), again.promoted_level_at());
        match result {
            CommandResult::Adoption(refused) if refused.is_empty() => Ok(now.epoch() > epoch),
            other => Err(format!("{other:?}")),
        }
    }

    fn reading(&self) -> Reading {
        Reading { cluster_id: "source".into(), epoch: self.image.epoch(), at: 100 }
    }

    fn mirror(&mut self, topic: MirrorTopic) -> Result<bool, String> {
        let is_due = SettingsCopier::new(&self.image).is_due(&topic);
        self.adopt(Adopt::Mirror(self.reading(), vec![topic])).inspect(|has_changed| assert_eq!(*has_changed, is_due))
    }

    fn named(&self, name: &str) -> &Topic {
        self.image.topic(name).unwrap()
    }
}

#[test]
fn a_link_names_its_obstacle() {
    assert!(at_level(1, &[]).adopt(Adopt::Link(link("source"))).unwrap_err().contains("finalize"));
    let mut cluster = linked(&[]);
    for (command, cause) in [
        (Adopt::Link(link("cluster")), "own id"),
        (Adopt::Link(link("third")), "another cluster"),
        (Adopt::Link(Link { addresses: Vec::new(), ..link("source") }), "addresses"),
        (Adopt::Link(Link { name: "x".repeat(301), ..link("source") }), "300"),
        (Adopt::End { keep_mirrors: false }, "1 mirror(s)"),
    ] {
        assert!(cluster.adopt(command).unwrap_err().contains(cause), "{cause}");
    }
    assert_eq!(cluster.adopt(Adopt::End { keep_mirrors: true }), Ok(true));
    assert!(cluster.mirror(source("n", 1, "")).unwrap_err().contains("no link"));
    cluster.adopt(Adopt::Link(link("source"))).unwrap();
    assert_eq!(cluster.mirror(source("m", 3, "")), Ok(true), "a new link feeds the mirror");
}

#[test]
fn a_mirror_follows_only_the_newest_read_of_its_own_topic() {
    let mut cluster = linked(&[]);
    let late = cluster.reading();
    set(&mut cluster, "m", "flush.messages=9").unwrap();
    assert_eq!(cluster.mirror(source("m", 3, "retention.ms=6")), Ok(true));
    assert_eq!(cluster.adopt(Adopt::Mirror(late, vec![source("m", 2, "retention.ms=5")])), Ok(false));
    let recreated = MirrorTopic { name: "m".into(), ..source("other", 9, "") };
    for unchanged in [source("m", 3, "retention.ms=6"), source("t", 9, ""), recreated] {
        assert_eq!(cluster.mirror(unchanged), Ok(false));
    }
    set(&mut cluster, "", "adopt.bytes.per.second=7").unwrap();
    let mirror = cluster.named("m");
    assert_eq!((mirror.partition_count(), &mirror.overrides), (3, &pairs("flush.messages=9 retention.ms=6")));
    assert_eq!((mirror.settings.origin, cluster.image.adopt_bytes_per_second()), (Origin::Mirror, Some(7)));
    assert!(set(&mut cluster, "m", "retention.ms=1").unwrap_err().contains("link 'old'"));
    let topics = vec![NewPartitions { name: "m".into(), count: 9, assignments: None }];
    let grown = cluster.run(Command::CreatePartitions(CreatePartitions { topics, validate_only: false }));
    assert!(format!("{grown:?}").contains("PolicyViolation"));
}

#[test]
fn a_new_mirror_gets_its_replicas_and_epochs_or_a_reason() {
    let mut cluster = linked(&[("schema.registry.enable", "true")]);
    apply(&mut cluster.image, &Entry::new(vec![Change::RegisterBroker(crate::image::tests::broker(2))])).unwrap();
    cluster.mirror(MirrorTopic { leader_epoch: 3 << 20, ..source(SCHEMAS, 1, "") }).unwrap();
    let mirror = cluster.named(SCHEMAS);
    assert_eq!(mirror.replication_factor(), 2);
    assert_eq!([-1, 0, (4 << 20) - 1, 4 << 20].map(|epoch| mirror.is_foreign(epoch)), [false, true, true, false]);
    for (topic, cause) in [
        (MirrorTopic { leader_epoch: i32::MAX, ..source("n", 1, "") }, "epochs"),
        (MirrorTopic { name: "n".into(), ..source("m", 1, "") }, "same topic id"),
        (source("__consumer_offsets", 1, ""), "internal"),
        (source("n", -1, ""), "non-positive"),
    ] {
        assert!(SettingsCopier::new(&cluster.image).check(&topic).is_err());
        assert!(cluster.mirror(topic).unwrap_err().contains(cause), "{cause}");
    }
    assert!(
        cluster.adopt(Adopt::Mirror(cluster.reading(), vec![source("n", 1, ""); 2])).unwrap_err().contains("twice")
    );
}

#[test]
fn settings_are_carried_left_out_or_refused() {
    let mut cluster = linked(&[("message.max.bytes", "9000")]);
    let effective = pairs(
        "cleanup.policy=delete segment.ms=604800000 max.message.bytes=1048588 flush.messages=9 preallocate=false odd=1 \
         unclean.leader.election.enable=true min.insync.replicas=2 compression.type=lz4 compression.lz4.level=3",
    );
    let wanted = "cleanup.policy=delete max.message.bytes=1048588 min.insync.replicas=1 compression.type=lz4";
    for is_new in [true, false] {
        let carried = SettingsCopier::new(&cluster.image).carry("n", 3, &effective);
        assert_eq!(carried.configs, pairs(wanted));
        let keys = |refused| carried.left_out.iter().filter(move |one| one.is_refused == refused).map(|one| &*one.key);
        assert!(keys(false).eq(["flush.messages", "odd"]));
        assert!(keys(true).eq(["unclean.leader.election.enable", "min.insync.replicas", "compression.lz4.level"]));
        assert_eq!(cluster.mirror(source("n", 1, wanted)), Ok(is_new));
    }
}

#[test]
fn findings_only_grow_and_stay_bounded() {
    let mut cluster = linked(&[]);
    let at = TopicPartition::new(cluster.named("m").id, 0);
    for start in [10, 20, 30, 40, 50, 55] {
        assert_eq!(cluster.adopt(Adopt::Gaps(vec![(at, start..start + 5)])), Ok(true));
    }
    assert_eq!(cluster.adopt(Adopt::Gaps(vec![(at, 31..33)])), Ok(false));
    assert_eq!(cluster.adopt(Adopt::Stray(vec![(at, 60..70)])), Ok(false), "a mirror copies such records");
    cluster.adopt(Adopt::Promote(vec![at.topic], Promotion::Forced)).unwrap();
    assert_eq!([70, 65].map(|end| cluster.adopt(Adopt::Stray(vec![(at, 60..end)])).unwrap()), [true, false]);
    let adopted = cluster.named("m").adopted.clone().unwrap();
    assert_eq!((&adopted.gaps[&0][..], &adopted.stray[&0]), (&[10..25, 30..35, 40..45, 50..60][..], &(60..70)));
    let times = [("source", 9), ("source", 8), ("third", 10)];
    assert_eq!(times.map(|(id, at)| cluster.adopt(Adopt::OffsetsAt(id.into(), at)).unwrap()), [true, false, false]);
}

#[test]
fn a_partition_that_is_younger_than_its_mirror_counts_from_zero() {
    let mut cluster = linked(&[]);
    cluster.mirror(source("m", 3, "retention.ms=5")).unwrap();
    let adopted = cluster.named("m").adopted.clone().unwrap();
    assert_eq!([0, 1, 2].map(|number| adopted.counts_from_zero(number)), [false, false, true]);
}

#[test]
fn a_fence_has_one_owner_until_its_claim_ends() {
    let mut cluster = linked(&[]);
    let ids = vec![cluster.named("m").id];
    let [one, two] = [1, 2].map(|id| FenceOwner { broker: BrokerId(id), until: 1_000 * i64::from(id) });
    assert_eq!(cluster.adopt(Adopt::Claim(ids.clone(), one, 0)), Ok(true));
    assert!(cluster.adopt(Adopt::Claim(ids.clone(), two, 999)).unwrap_err().contains("Broker 1 holds"));
    assert_eq!(cluster.adopt(Adopt::Claim(ids.clone(), two, 1_000)), Ok(true));
    assert_eq!([one, two].map(|owner| cluster.adopt(Adopt::Release(ids.clone(), owner)).unwrap()), [false, true]);
}

#[test]
fn brokers_of_level_2_get_no_entry_that_they_cannot_read() {
    let mut cluster = at_level(2, &[]);
    assert_eq!(cluster.adopt(Adopt::Link(link("source"))), Ok(true));
    for command in [Adopt::Link(Link { exclude: "x".into(), ..link("source") }), Adopt::OffsetsAt("source".into(), 1)] {
        assert!(cluster.adopt(command).unwrap_err().contains("finalize"));
    }
}

#[test]
fn a_promotion_is_final() {
    let mut cluster = linked(&[]);
    let id = cluster.named("m").id;
    let public = cluster.named("m").public_id();
    let own = cluster.named("t").id;
    let stop = |partition, at| Adopt::Stop(vec![(TopicPartition::new(id, partition), Stop::Differs(at))]);
    assert_eq!([stop(0, 4), stop(0, 5), stop(2, 4)].map(|stop| cluster.adopt(stop).unwrap()), [true, false, false]);
    assert_eq!([101, 100].map(|at| cluster.adopt(Adopt::Level(vec![(id, at)])).unwrap()), [true, false]);
    assert!(cluster.adopt(Adopt::Promote(vec![id], Promotion::Checked)).unwrap_err().contains("m-0 has stopped"));
    assert!(cluster.adopt(Adopt::Promote(vec![id, own], Promotion::Forced)).is_err());
    assert_eq!(cluster.image.promoted_level_at(), None);
    assert_eq!(cluster.adopt(Adopt::Promote(vec![id], Promotion::Forced)), Ok(true));
    assert_eq!(cluster.named("m").settings.origin, Origin::Promoted);
    assert_eq!((cluster.adopt(stop(1, 4)), cluster.mirror(source("m", 9, ""))), (Ok(false), Ok(false)));
    set(&mut cluster, "m", "retention.ms=1").unwrap();
    assert_eq!(cluster.image.promoted_level_at(), Some(101));
    cluster.run(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Id(public)] }));
    assert_eq!((cluster.mirror(source("m", 2, "")), cluster.image.topic("m")), (Ok(false), None));
}

#[test]
fn a_recopy_replaces_the_named_topic_once() {
    let mut cluster = linked(&[("remote.store.url", "s3://bucket")]);
    for (name, generation) in [("t", 1), ("m", 2)] {
        set(&mut cluster, name, "remote.storage.enable=true").unwrap();
        let old = cluster.named(name).clone();
        let epoch = cluster.image.epoch();
        let topic = MirrorTopic { source_id: Some(old.public_id()), ..source(name, 1, "") };
        let recopy = Adopt::Recopy { reading: cluster.reading(), replaces: Some(old.id), topic };
        cluster.adopt(recopy.clone()).unwrap();
        assert!(cluster.adopt(recopy).unwrap_err().contains("meantime"));
        let new = cluster.image.topic_by_public_id(old.public_id()).unwrap();
        assert!(new.id != old.id && new.is_mirror() && new.settings.tier.is_some());
        assert_eq!((new.first_generation, cluster.image.epoch()), (generation, epoch + 1));
    }
}

#[test]
fn the_promotion_of_15_000_topics_fits_into_an_entry() {
    use crate::adoption::{AdoptionChange, TopicUpdate};
    let updates = vec![(TopicId(uuid::Uuid::nil()), TopicUpdate::Promote(Promotion::Checked)); 15_000];
    assert!(Entry::new(vec![Change::Adoption(AdoptionChange::Update(updates))]).encode().unwrap().len() < 1_000_000);
}

#[test]
fn the_link_removes_only_its_own_acls() {
    let mut cluster = linked(&[]);
    let all = ["before", "claimed", "copied"].map(|name| acl(Permission::Allow, "User:a", Operation::Read, name));
    let create = |at: usize| Command::Security(SecurityCommand::CreateAcls(vec![all[at].clone()]));
    let add = |reading| Adopt::Acls { reading, add: all.to_vec(), remove: Vec::new() };
    cluster.run(create(0));
    assert_eq!(cluster.adopt(add(cluster.reading())), Ok(true));
    cluster.run(create(1));
    assert_eq!(cluster.adopt(add(cluster.reading())), Ok(false));
    cluster.adopt(Adopt::Acls { reading: cluster.reading(), add: Vec::new(), remove: all.to_vec() }).unwrap();
    assert!(cluster.image.security().acls().iter().eq(&all[..2]));
    cluster.adopt(add(cluster.reading())).unwrap();
    cluster.adopt(Adopt::End { keep_mirrors: true }).unwrap();
    assert_eq!((cluster.image.security().acls().count(), cluster.image.security().copied_acls().count()), (3, 0));
}

#[test]
fn an_operators_edit_takes_a_quota_from_the_link() {
    let mut cluster = linked(&[]);
    let entity = QuotaEntity { user: Some(EntityName::Default), ..Default::default() };
    let key = QuotaKey::ProducerByteRate;
    let copy = |cluster: &mut Cluster, rate: Option<f64>| {
        let quota = Quota { entity: entity.clone(), rates: rate.map(|rate| (key, Rate(rate))).into_iter().collect() };
        cluster.adopt(Adopt::Quotas(cluster.reading(), vec![quota]))
    };
    let changed = [Some(1.0), None, Some(2.0), Some(3.0), Some(3.0)].map(|rate| copy(&mut cluster, rate).unwrap());
    assert_eq!(changed, [true, true, true, true, false]);
    assert!(copy(&mut cluster, Some(-1.0)).unwrap_err().contains("greater than 0"));
    let entities = vec![QuotaChange { entity: entity.clone(), rates: vec![(key, Some(Rate(3.0)))] }];
    cluster.run(Command::Security(SecurityCommand::AlterQuotas { entities, validate_only: false }));
    assert_eq!([Some(4.0), None].map(|rate| copy(&mut cluster, rate)), [Ok(false), Ok(false)]);
}
