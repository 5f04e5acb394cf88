//! The readiness check behind each step, and the findings that it relies on.

use futures_util::future::join;
use kafka_protocol::messages::RequestKind;
use millrace_fake::TopicAcl::{AllowAll, DenyWrite};
use millrace_host::{Clock, ClusterAccess};
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, FenceOwner, Promotion, ReturnStage, Returned, Stop};
use millrace_metadata::{Command, DeleteTopics, TopicRef};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::acl::{Acl, ResourceType};
use millrace_types::{BrokerId, TopicPartition};

use super::world::World;
use crate::change::propose;
use crate::change::security::{fence_acl, would_lock_out};
use crate::error::Result;
use crate::executor::Findings;
use crate::mutation::{Mutation, assert_noticed};
use crate::plan::{Selection, plan, start};
use crate::promotion::{Promoted, PromotionOrder, end, force, promote};
use crate::readiness::{Condition, Effect, FailedCondition, level};
use crate::timing::Timing;

const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

async fn promote_all(world: &World, fence: bool, waived: &[Condition]) -> Result<Promoted> {
    promote(&world.kafka, world, Timing::default(), PromotionOrder { topics: None, fence, waived }).await
}

async fn wait(world: &World) -> Vec<FailedCondition> {
    level(&world.kafka, world, Timing::default(), &[]).await.unwrap()
}

#[track_caller]
fn assert_names(unmet: &[FailedCondition], condition: Condition, effect: Effect, case: &str) {
    let found =
        unmet.iter().any(|one| (one.condition, one.effect) == (condition, effect) && one.details.contains(case));
    assert!(found, "no {condition:?} with {case:?} in {unmet:?}");
}

fn partition(world: &World, topic: &str) -> TopicPartition {
    TopicPartition::new(world.image().topic(topic).unwrap().id, 0)
}

fn write(world: &World, topic: &str) {
    world.kafka.borrow_mut().log(topic, 0).append(&BatchBuilder::new(0, Codec::None).push(None, None).build().unwrap());
}

#[test]
fn each_condition_stops_a_promotion_until_it_alone_is_waived() {
    type Cause = fn(&World);
    let cases: [(Condition, Cause, &str); 8] = [
        (
            Condition::OpenTransactions,
            |world| world.kafka.borrow_mut().log("t", 0).open_at = Some(7),
            "t-0 from offset 7",
        ),
        (Condition::Behind, |world| world.ends("t", 12, 10), "t-0 is at offset 10 of 12"),
        (Condition::Members, |world| world.kafka.borrow_mut().group_state = Some("Stable"), "g reads t"),
        (Condition::Permissions, |world| world.kafka.borrow_mut().is_tenant = true, "DESCRIBE on the cluster"),
        (
            Condition::Values,
            |world| world.kafka.borrow_mut().configure(&[("retention.ms", "x")]),
            "t has retention.ms=x",
        ),
        (Condition::Stopped, |world| world.kafka.borrow_mut().delete("out"), "out (the source has deleted it"),
        (Condition::Gaps, |world| drop(world.submit(gap(world))), "t-0 lacks offsets 3 to 5"),
        (
            Condition::Fence,
            |world| world.kafka.borrow_mut().configure(&[("sasl.enabled.mechanisms", "AWS_MSK_IAM")]),
            "IAM",
        ),
    ];
    for (condition, cause, case) in cases {
        let world = World::new();
        let fence = condition == Condition::Fence;
        world.run(async {
            cause(&world);
            let others: Vec<Condition> = Condition::all().filter(|other| *other != condition).collect();
            let refusal = promote_all(&world, fence, &others).await.unwrap_err().to_string();
            assert!(refusal.contains(case) && refusal.contains(&format!("--waive {}", condition.name())), "{refusal}");
            assert_names(
                &promote_all(&world, fence, &[condition]).await.unwrap().unmet,
                condition,
                Effect::Waived,
                case,
            );
            assert_eq!(world.adopted("t").promotion, Some(Promotion::Checked));
        });
    }
}

fn gap(world: &World) -> Command {
    Command::Adoption(AdoptionCommand::Gaps(vec![(partition(world, "t"), 3..6)]))
}

#[test]
fn a_wait_imports_the_offsets_of_its_own_time() {
    let world = World::new();
    world.run(async {
        world.kafka.borrow_mut().commit("g", "t", 8);
        let began = world.now().wall;
        assert_eq!((wait(&world).await, world.imported()), (vec![], Some(8)));
        assert!(world.now().wall - began < 1_000 && world.image().imported_offsets_at() >= Some(began));
        world.ends("out", 20, 19);
        assert_names(&wait(&world).await, Condition::Behind, Effect::Delays, "out-0 is at offset 19 of 20");
        world.ends("out", 20, 20);
        world.is_unconfirmed.set(true);
        assert_names(&wait(&world).await, Condition::Behind, Effect::Delays, "yet to compare");
    });
}

#[test]
fn a_hanging_transaction_is_named_and_holds_offsets_back_only_while_a_commit_lacks_markers() {
    let world = World::new();
    world.kafka.borrow_mut().log("out", 0).open_at = Some(9);
    world.kafka.borrow_mut().committing.push("job");
    world.run(async {
        world.copied.borrow_mut().insert("out", (9, 10));
        let planned = plan(&world.kafka, &world, ".*".into()).await.unwrap().unmet;
        assert_names(&planned, Condition::OpenTransactions, Effect::Delays, "out-0 from offset 9");
        world.kafka.borrow_mut().commit("g", "t", 8);
        assert_names(&wait(&world).await, Condition::Offsets, Effect::Delays, "out-0");
        assert_eq!(world.imported(), Some(4));
        world.kafka.borrow_mut().committing = vec!["another"];
        world.pass(5).await;
        world.kafka.borrow_mut().committing.clear();
        world.pass(20).await;
        assert_eq!(world.imported(), Some(8));
        world.kafka.borrow_mut().commit("g", "t", 9);
        assert_names(&wait(&world).await, Condition::OpenTransactions, Effect::Noted, "out-0 from offset 9");
        assert_eq!(world.imported(), Some(9));
    });
}

#[test]
fn a_forced_promotion_names_the_age_of_the_offsets_and_the_gaps() {
    let world = World::new();
    world.run(async {
        world.pass(20).await;
        world.kafka.borrow_mut().meanwhile =
            Some(|kafka, _| kafka.fault = Some((kafka.asked + 1, millrace_fake::Fault::ResponseLost)));
        world.pass(30).await;
        world.submit(gap(&world)).await;
        let unmet = force(&world, Timing::default(), None).await.unwrap().unmet;
        assert_names(&unmet, Condition::Offsets, Effect::Noted, "the last 32 s");
        assert_names(&unmet, Condition::Gaps, Effect::Noted, "offsets 3 to 5");
    });
}

#[test]
fn a_mirror_keeps_its_settings_unless_the_source_confirms_its_records() {
    let world = World::new();
    world.kafka.borrow_mut().configure(&[("retention.ms", "-1")]);
    let retention = || world.image().topic("out").unwrap().settings.retention_ms;
    world.run(async {
        world.is_unconfirmed.set(true);
        world.kafka.borrow_mut().configure(&[("retention.ms", "5")]);
        world.pass(20).await;
        assert_eq!(retention(), -1);
        propose(&world, AdoptionCommand::Stop(vec![(partition(&world, "out"), Stop::Truncated(1))])).await.unwrap();
        world.is_unconfirmed.set(false);
        world.pass(20).await;
        assert_eq!((retention(), world.image().topic("t").unwrap().settings.retention_ms), (-1, 5));
        assert_eq!(world.findings.borrow().errors, [""; 0]);
    });
}

#[test]
fn the_plan_names_the_things_that_clients_would_notice() {
    let world = World::with(&[("authorizer.class.name", "standard"), ("super.users", "User:admin")]);
    world.kafka.borrow_mut().acls.insert(("t".to_owned(), AllowAll));
    world.kafka.borrow_mut().configure(&[
        ("transaction.max.timeout.ms", "3600000"),
        ("group.max.session.timeout.ms", "1"),
        ("message.timestamp.difference.max.ms", "7200000"),
        ("message.format.version", "0.10.2-IV0"),
        ("listeners", "CLIENT://:9093"),
        ("listener.security.protocol.map", "CLIENT:SASL_SSL"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        (ALLOW_EVERYONE, "hidden"),
    ]);
    world.run(async {
        let unmet = plan(&world.kafka, &world, ".*".into()).await.unwrap().unmet;
        assert_names(
            &unmet,
            Condition::Limits,
            Effect::Noted,
            "transaction.max.timeout.ms is 3600000 there and 900000 here",
        );
        assert_names(&unmet, Condition::Formats, Effect::Noted, "out, t");
        assert_names(&unmet, Condition::Mechanisms, Effect::Noted, "SASL PLAIN");
        assert_names(&unmet, Condition::OpenAccess, Effect::Stops, "topic out, group g");
        assert!(!format!("{unmet:?}").contains("session.timeout") && !format!("{unmet:?}").contains("SCRAM"));
        assert_eq!(world.image().topic("t").unwrap().overrides["message.timestamp.after.max.ms"], "7200000");
    });
}

#[test]
fn a_key_of_kafka_4_4_reaches_a_mirror_only_after_the_finalization_and_blocks_nothing() {
    const KEY: &str = "max.decompressed.message.bytes";
    for (value, is_carried) in [("2147483639", true), ("1000", false)] {
        let world = World::new();
        world.raise_level(4);
        world.kafka.borrow_mut().configure(&[("cleanup.policy", "delete"), (KEY, value)]);
        let has_key = || world.image().topic("out").unwrap().overrides.contains_key(KEY);
        world.run(async {
            world.pass(15).await;
            let planned = plan(&world.kafka, &world, ".*".into()).await.unwrap();
            assert!(!has_key() && !planned.unmet.iter().any(FailedCondition::blocks), "{planned:?}");
            assert_eq!(planned.left_out.iter().any(|one| one.key == KEY), !is_carried);
            assert_eq!(world.findings.borrow().errors, [""; 0]);
            world.finalize();
            world.pass(15).await;
            assert_eq!(has_key(), is_carried);
            promote_all(&world, false, &[]).await.unwrap();
        });
    }
}

#[test]
fn the_first_acl_of_the_cluster_is_not_copied_unless_a_super_user_stays_in() {
    let of_cluster = Acl { resource_type: ResourceType::Cluster, ..fence_acl("kafka-cluster", FenceAcl::AllowAll) };
    let authorizer = ("authorizer.class.name", "standard");
    let of_topic = fence_acl("t", FenceAcl::AllowAll);
    let locks_out = |config: &[(&str, &str)], acl| would_lock_out(&World::with(config).image(), [acl].into_iter());
    assert!(locks_out(&[authorizer], &of_cluster));
    assert!(!locks_out(&[authorizer], &of_topic) && !locks_out(&[], &of_cluster));
    assert!(!locks_out(&[authorizer, ("super.users", "User:admin")], &of_cluster));
}

#[test]
fn the_plan_counts_the_bytes_in_the_remote_store_of_the_source() {
    for (tiered, bytes, fits) in [("false", 2 * 68, true), ("true", 20 * 68, false)] {
        let world = World::new();
        world.kafka.borrow_mut().broker.0 = 1;
        world.run(async {
            world.kafka.borrow_mut().set_ends("new", &[0]);
            world.kafka.borrow_mut().configure(&[("remote.storage.enable", tiered)]);
            (0..20).for_each(|_| write(&world, "new"));
            world.kafka.borrow_mut().log("new", 0).local_start = 18;
            let plan = plan(&world.kafka, &world, "new".into()).await.unwrap();
            assert_eq!(plan.topics[0].bytes, Some(bytes));
            assert_eq!(plan.unmet.iter().all(|one| one.condition != Condition::Space), fits);
        });
    }
}

#[test]
fn a_link_leaves_out_the_topics_of_vendors_unless_its_pattern_spells_them() {
    let world = World::new();
    world.run(async {
        for name in ["__amazon_msk_canary", "_confluent-ksql-app", "tmp.a"] {
            world.kafka.borrow_mut().set_ends(name, &[0]);
        }
        let named = plan(&world.kafka, &world, "__amazon_msk.*".into()).await.unwrap();
        assert!(named.excluded.is_empty() && named.topics[0].name == "__amazon_msk_canary");
        let topics = Selection { pattern: ".*", exclude: r"tmp\..*" };
        let plan = start(&world.kafka, &world, "k", &["k:1".into()], topics).await.unwrap();
        assert_eq!(plan.excluded, ["__amazon_msk_canary", "tmp.a"]);
        world.pass(5).await;
        assert_eq!(
            Vec::from_iter(world.image().topics().map(|topic| &*topic.name))[1..],
            ["_confluent-ksql-app", "out", "t"]
        );
    });
}

#[test]
fn a_fence_locks_no_reader_out_and_opens_no_topic() {
    let cases = [
        (Some("true"), true, 4),
        (Some("hidden"), true, 4),
        (None, true, 4),
        (None, false, 2),
        (Some("hidden"), false, 0),
    ];
    for (setting, allows_everyone, acls) in cases {
        let world = World::new();
        let mut kafka = world.kafka.borrow_mut();
        kafka.configure(setting.map(|value| (ALLOW_EVERYONE, value)).as_slice());
        kafka.allows_everyone = allows_everyone;
        kafka.meanwhile = Some(|kafka, _| assert!(!kafka.is_hidden("t")));
        drop(kafka);
        world.run(async {
            let refusal = promote_all(&world, true, &[]).await.err();
            assert_eq!(refusal.map(|error| error.to_string().contains("its super user")), (acls == 0).then_some(true));
        });
        assert_eq!((world.kafka.borrow().acls.len(), world.image().security().acls().count()), (acls, 0));
    }
}

#[test]
fn the_fence_of_another_broker_is_left_alone_until_its_claim_ends() {
    let world = World::new();
    world.run(async {
        let id = partition(&world, "t").topic;
        let now = world.now().wall;
        let owner = FenceOwner { broker: BrokerId(2), until: now + 60_000 };
        propose(&world, AdoptionCommand::Claim(vec![id], owner, now)).await.unwrap();
        propose(&world, AdoptionCommand::Fence(vec![(id, [FenceAcl::DenyWrite].into())])).await.unwrap();
        world.kafka.borrow_mut().acls.insert(("t".to_owned(), DenyWrite));
        world.kafka.borrow_mut().group_state = Some("Stable");
        for fence in [false, true] {
            assert!(
                promote_all(&world, fence, &[]).await.unwrap_err().to_string().contains("Broker 2 holds the fence")
            );
            assert_eq!(world.kafka.borrow().acls.len(), 1);
        }
        world.pass(60).await;
        promote_all(&world, false, &[]).await.unwrap_err();
        assert_eq!((world.kafka.borrow().acls.len(), world.adopted("t").fence_owner), (0, None));
    });
}

#[test]
fn a_fence_that_is_gone_at_the_last_look_stops_the_promotion() {
    let world = World::new();
    let lift = async {
        world.pass(5).await;
        world.kafka.borrow_mut().acls.remove(&("t".to_owned(), DenyWrite));
    };
    world.run(async {
        let refusal = join(promote_all(&world, true, &[]), lift).await.0.unwrap_err().to_string();
        assert!(refusal.contains("no fence around t."), "{refusal}");
    });
}

#[test]
fn a_second_promotion_raises_the_fence_and_names_stray_writes() {
    let world = World::new();
    world.run(async {
        promote_all(&world, false, &[]).await.unwrap();
        write(&world, "t");
        let unmet = promote_all(&world, true, &[]).await.unwrap().unmet;
        assert_names(&unmet, Condition::Stray, Effect::Noted, "t-0 has offsets 10 to 10");
        assert!(world.kafka.borrow().acls.contains(&("t".to_owned(), DenyWrite)));
    });
}

#[test]
fn a_waived_stop_forces_only_its_own_topic() {
    let world = World::new();
    world.run(async {
        let stop = AdoptionCommand::Stop(vec![(partition(&world, "out"), Stop::Differs(3))]);
        propose(&world, stop).await.unwrap();
        promote_all(&world, false, &[Condition::Stopped]).await.unwrap();
        let kinds = ["t", "out"].map(|topic| world.adopted(topic).promotion);
        assert_eq!(kinds, [Some(Promotion::Checked), Some(Promotion::Forced)]);
    });
}

#[test]
fn the_end_names_new_topics_an_unfinished_return_and_the_fence_of_a_deleted_topic() {
    let world = World::new();
    let end = async |waived| end(&world.kafka, &world, Timing::default(), false, waived).await;
    world.run(async {
        promote_all(&world, true, &[]).await.unwrap();
        let topics = vec![TopicRef::Name("out".into())];
        world.submit(Command::DeleteTopics(DeleteTopics { topics })).await;
        let note = Returned { upto: 4, source_end: 10, ..Returned::default() };
        propose(&world, AdoptionCommand::Returned(vec![(partition(&world, "t"), note)])).await.unwrap();
        write(&world, "t");
        world.kafka.borrow_mut().set_ends("late", &[1]);
        let refusal = end(&[]).await.unwrap_err().to_string();
        assert!(refusal.contains("late is new") && refusal.contains("t-0 has offsets 10 to 10"), "{refusal}");
        let unmet = end(&[Condition::Behind, Condition::Stray]).await.unwrap();
        assert_names(&unmet, Condition::LeftBehind, Effect::Noted, "offsets 4 to 9 of t-0, which have not returned");
        assert_names(&unmet, Condition::LeftBehind, Effect::Noted, "the fence around out");
    });
}

#[test]
fn the_end_names_the_stray_writes_during_a_return_once() {
    let world = World::new();
    world.finalize();
    world.run(async {
        promote_all(&world, false, &[]).await.unwrap();
        let at = partition(&world, "t");
        let sending = Some((10, 11));
        propose(&world, AdoptionCommand::Stage(vec![at.topic], ReturnStage::Begun)).await.unwrap();
        let note = Returned { upto: 9, source_end: 10, producer: Some(7), sending };
        propose(&world, AdoptionCommand::Returned(vec![(at, note)])).await.unwrap();
        (0..2).for_each(|_| write(&world, "t"));
        let refusal = end(&world.kafka, &world, Timing::default(), false, &[]).await.unwrap_err().to_string();
        assert!(refusal.contains("lacks: t-0 has offsets 10 to 11. "), "{refusal}");
    });
}

#[test]
fn a_stray_write_outlasts_the_executor_and_stops_the_end() {
    let world = World::new();
    let end = async |waived| end(&world.kafka, &world, Timing::default(), false, waived).await;
    world.run(async {
        promote_all(&world, true, &[]).await.unwrap();
        write(&world, "t");
        assert!(end(&[]).await.unwrap_err().to_string().contains("t-0 has offsets 10 to 10"));
        world.pass(5).await;
        let mut successor = Findings::default();
        successor.add_noted(&world.image());
        assert_eq!(successor.stray, world.findings.borrow().stray);
        world.kafka.borrow_mut().meanwhile =
            Some(|kafka, request| kafka.is_silent = matches!(request, RequestKind::Metadata(_)));
        assert!(end(&[Condition::Stray]).await.unwrap_err().to_string().starts_with("[source]"));
        let unmet = end(&[Condition::Stray, Condition::Source]).await.unwrap();
        assert_names(&unmet, Condition::Stray, Effect::Waived, "offsets 10 to 10");
        assert_names(&unmet, Condition::LeftBehind, Effect::Noted, "the fence around t");
    });
}

#[test]
fn the_tests_notice_their_mutations() {
    let scenarios: [(Mutation, fn()); 5] = [
        (Mutation::SettingsOfAnyTopic, a_mirror_keeps_its_settings_unless_the_source_confirms_its_records),
        (Mutation::LiftAnyFence, the_fence_of_another_broker_is_left_alone_until_its_claim_ends),
        (Mutation::WaitWithoutImport, a_wait_imports_the_offsets_of_its_own_time),
        (Mutation::FenceWithoutProof, a_fence_locks_no_reader_out_and_opens_no_topic),
        (Mutation::EndWithoutLook, a_stray_write_outlasts_the_executor_and_stops_the_end),
    ];
    assert_noticed("the tests of the readiness check", &scenarios);
}
