//! The plan and the executor.

use millrace_cluster::calls::RoutedAnswer;
use millrace_fake::TopicAcl;
use millrace_host::ClusterAccess;
use millrace_protocol::{BatchBuilder, Codec};

use super::world::World;
use crate::executor::Stray;
use crate::mutation::{Mutation, assert_noticed};
use crate::plan::{check_addresses, plan, start};
use crate::promotion::force;
use crate::timing::Timing;

#[test]
fn offsets_wait_for_the_records_of_every_topic() {
    let holds: [fn(&World); 4] = [
        |world| world.ends("out", 20, 19),
        |world| {
            world.copied.borrow_mut().extend([("out", (9, 10))]);
            world.kafka.borrow_mut().committing.push("job");
        },
        |world| world.copied.borrow_mut().retain(|name, _| *name != "out"),
        |world| world.kafka.borrow_mut().set_ends("out", &[10, 1]),
    ];
    for hold in holds {
        let world = World::new();
        world.run(async {
            world.pass(5).await;
            assert!(world.adopted("out").is_copied);
            world.kafka.borrow_mut().commit("g", "t", 8);
            hold(&world);
            world.pass(20).await;
            assert_eq!(world.imported(), Some(4));
            assert!(world.findings.borrow().offsets_wait_for.as_ref().unwrap().starts_with("out-"));
            // The source has even lost the records that the offsets wait for.
            world.ends("out", 19, 19);
            world.kafka.borrow_mut().set_ends("out", &[19, 0]);
            world.pass(15).await;
            assert_eq!(world.imported(), Some(8));
        });
    }
}

#[test]
fn an_early_import_is_noticed() {
    let scenarios = [(Mutation::ImportBeforeRecords, offsets_wait_for_the_records_of_every_topic as fn())];
    assert_noticed("an_early_import_is_noticed", &scenarios);
}

#[test]
fn a_mirror_that_is_always_behind_ends_its_first_copy_and_gets_offsets() {
    let world = World::new();
    world.ends("t", 12, 0);
    world.run(async {
        for second in 1..=100 {
            world.ends("t", second + 12, second);
            world.kafka.borrow_mut().commit("g", "t", second + 12);
            world.pass(1).await;
        }
        assert!(world.adopted("t").is_copied && world.imported() > Some(80), "{:?}", world.imported());
    });
}

#[test]
fn a_first_copy_holds_back_no_other_topic_and_ends_only_with_the_records_of_all_imports() {
    let world = World::new();
    world.ends("out", 10, 0);
    world.run(async {
        world.ends("out", 50, 0);
        world.kafka.borrow_mut().commit("g", "t", 99);
        world.pass(5).await;
        assert_eq!(world.imported(), Some(10), "no import exceeds our end");
        for (ours, is_copied) in [(49, false), (50, true)] {
            world.ends("out", 50, ours);
            world.pass(10).await;
            assert_eq!(world.adopted("out").is_copied, is_copied);
        }
    });
}

#[test]
fn settings_and_acls_follow_until_the_promotion_and_a_failed_read_removes_nothing() {
    let world = World::new();
    world.kafka.borrow_mut().configure(&[("retention.ms", "5"), ("flush.messages", "7")]);
    world.kafka.borrow_mut().acls = ["t", "out"].map(|name| (name.to_owned(), TopicAcl::AllowAll)).into();
    let state = || {
        let image = world.image();
        (["t", "out"].map(|name| image.topic(name).unwrap().settings.retention_ms), image.security().acls().count())
    };
    world.run(async {
        assert_eq!(world.findings.borrow().left_out[0].key, "flush.messages");
        force(&world, Timing::default(), Some(&["t".to_owned()])).await.unwrap();
        world.kafka.borrow_mut().configure(&[("retention.ms", "6")]);
        world.kafka.borrow_mut().acls.clear();
        for (is_hidden, errors, expected) in [(true, 2, ([5, 5], 2)), (false, 0, ([5, 6], 1))] {
            world.kafka.borrow_mut().hides_configs_and_acls = is_hidden;
            world.pass(5).await;
            assert_eq!((world.findings.borrow().errors.len(), state()), (errors, expected));
        }
    });
}

#[test]
fn an_idle_link_writes_only_the_notes_of_compacted_topics() {
    for (policy, entries) in [("delete", 0), ("compact", 4)] {
        let world = World::new();
        world.kafka.borrow_mut().configure(&[("cleanup.policy", policy), ("delete.retention.ms", "80000")]);
        world.run(async {
            world.pass(5).await;
            let epoch = world.image().epoch();
            world.pass(85).await;
            assert_eq!(world.image().epoch() - epoch, entries);
        });
    }
}

#[test]
fn a_plan_warns_of_tombstones_that_may_not_outlast_the_copy() {
    for (retention, warns) in [("100", true), ("86400000", false)] {
        let world = World::new();
        world.kafka.borrow_mut().configure(&[("cleanup.policy", "compact"), ("delete.retention.ms", retention)]);
        world.run(async {
            let warnings = plan(&world.kafka, &world, ".*".into()).await.unwrap().warnings;
            assert_eq!(warnings.iter().any(|text| text.contains("delete.retention.ms")), warns);
        });
    }
}

#[test]
fn a_write_after_the_promotion_is_named() {
    let world = World::new();
    world.run(async {
        force(&world, Timing::default(), None).await.unwrap();
        let batch = BatchBuilder::new(0, Codec::None).push(None, None).push(None, None).push(None, None);
        world.kafka.borrow_mut().log("t", 0).append(&batch.build().unwrap());
        world.pass(5).await;
        assert_eq!(world.findings.borrow().stray, [Stray { topic: "t".to_owned(), partition: 0, from: 10, to: 13 }]);
    });
}

#[test]
fn a_plan_changes_nothing_and_a_refused_link_names_the_cause() {
    let world = World::new();
    let refusal = async |pattern: &str| {
        start(&world.kafka, &world, "k", &["k:2".into()], pattern.into()).await.unwrap_err().to_string()
    };
    world.run(async {
        let epoch = world.image().epoch();
        for name in ["_schemas", "__transaction_state", "a_b"] {
            world.kafka.borrow_mut().set_ends(name, &[0]);
        }
        let plan = plan(&world.kafka, &world, "_.*".into()).await.unwrap();
        assert_eq!(plan.topics.iter().map(|topic| &topic.name).collect::<Vec<_>>(), ["_schemas", "out", "t"]);
        assert!(plan.groups == 1 && plan.warnings[0].contains("not enforced"), "{plan:?}");
        assert!(refusal("a)(b").await.contains("no regular expression"));
        world.kafka.borrow_mut().hides_configs_and_acls = true;
        assert!(refusal("t").await.contains("DESCRIBE_CONFIGS on topic out, topic t"));
        world.kafka.borrow_mut().id = "ours".to_owned();
        assert!(refusal("t").await.contains("cannot adopt itself"));
        assert_eq!(world.image().epoch(), epoch);
    });
}

#[test]
fn a_plan_warns_of_a_fence_that_was_left_behind() {
    let world = World::new();
    world.kafka.borrow_mut().acls.insert(("t".to_owned(), TopicAcl::DenyWrite));
    world.run(async {
        let warnings = plan(&world.kafka, &world, ".*".into()).await.unwrap().warnings;
        assert!(warnings.iter().any(|text| text.contains("to write to t,")), "{warnings:?}");
    });
}

#[test]
fn a_plan_warns_of_a_pattern_in_the_form_of_a_shell() {
    let world = World::new();
    world.run(async {
        for (pattern, warns) in [("out*", true), ("t,out", true), ("out.*|t", false), ("[a-z]*", false)] {
            let warnings = plan(&world.kafka, &world, pattern.into()).await.unwrap().warnings;
            assert_eq!(warnings.iter().any(|text| text.contains("regular expression")), warns, "{pattern}");
        }
    });
}

#[test]
fn a_pattern_has_the_syntax_and_the_limit_of_earlier_releases() {
    let world = World::new();
    world.run(async {
        assert!(plan(&world.kafka, &world, "(?x) out | (a{1000}){100}".into()).await.is_ok());
        assert!(plan(&world.kafka, &world, "out)(".into()).await.is_err());
    });
}

#[test]
fn an_import_without_a_readable_answer_does_not_count() {
    for answer in [RoutedAnswer::Data("?".into()), RoutedAnswer::Done] {
        let world = World::new();
        world.import_answer.replace(answer);
        world.run(world.pass(20));
        let findings = world.findings.borrow();
        assert_eq!(findings.imported_at, None);
        assert!(findings.errors.concat().contains("group g may not have been imported"), "{:?}", findings.errors);
    }
}

#[test]
fn each_address_is_one_host_with_its_port() {
    assert_eq!(check_addresses(&["k:1".into(), "[::1]:2".into()]), Ok(()));
    for (address, count) in [("k:1", 0), ("k:1", 101), ("k", 1), (":1", 1), ("k:1,l:1", 1), ("SSL://k:1", 1)] {
        assert!(check_addresses(&vec![address.to_owned(); count]).is_err(), "{count} of {address}");
    }
}
