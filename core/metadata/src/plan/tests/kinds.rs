//! Walks the table of `docs/reference/topic_kinds.md`: every kind of topic against every request.

use super::adoption::linked;
use super::create_partitions::{grow, to};
use super::tiering::{at_level, reloaded, set};
use super::*;
use crate::kinds::{Request, check};
use crate::membership::FEATURE_LEVEL;
use crate::{CONSUMER_OFFSETS, DeleteTopics, SCHEMAS, TRANSACTION_STATE, TopicRef};

const PAGE: &str = include_str!("../../../../../docs/reference/topic_kinds.md");

const KEYS: &str = "conditional.append.enable=true";
const STORE: &str = "conditional.append.enable=true cleanup.policy=compact";
const TIER: &str = "remote.storage.enable=true";
const CONFIG: [(&str, &str); 2] = [("remote.store.url", "s3://bucket"), ("schema.registry.enable", "true")];

/// A cluster with a topic of the kind that heads a column, and the name of that topic.
fn with(kind: &str) -> (Cluster, &'static str) {
    let mut cluster = linked(&CONFIG);
    let (name, pairs) = match kind {
        "plain" => ("t", String::new()),
        "compacted" => ("t", "cleanup.policy=compact".to_owned()),
        "tiered" => ("t", TIER.to_owned()),
        "conditional" => ("t", KEYS.to_owned()),
        "store" => ("t", STORE.to_owned()),
        "tiered store" => ("t", format!("{STORE} {TIER}")),
        "scheduled" => ("t", "delivery.mode=scheduled".to_owned()),
        "letters" => ("t", "errors.deadletterqueue.group.enable=true".to_owned()),
        "mirror" => return (cluster, "m"),
        "groups" => (CONSUMER_OFFSETS, String::new()),
        "transactions" => (TRANSACTION_STATE, String::new()),
        "schemas" => (SCHEMAS, String::new()),
        _ => panic!("no such kind: {kind}"),
    };
    if name == "t" {
        set(&mut cluster, name, &pairs).unwrap();
    } else {
        cluster.run(Command::EnsureInternalTopic { name: name.to_owned() });
    }
    (cluster, name)
}

/// Makes the request that heads a row. Returns the reason of a refusal.
fn ask(cluster: &mut Cluster, name: &str, row: &str) -> Result<(), String> {
    let ask = |request| check(&cluster.image, cluster.image.topic(name).unwrap(), request);
    let outcome = match row {
        "produce" => ask(Request::Produce { is_broker: false }),
        "add to a transaction" => ask(Request::Transact),
        "delete records" => ask(Request::DeleteRecords { passes_corruption: false }),
        "give up corrupt records" => ask(Request::DeleteRecords { passes_corruption: true }),
        "add partitions" => return grow(cluster, vec![to(name, 99)]).remove(0).map(drop).map_err(|(_, text)| text),
        "delete the topic" => {
            let result = cluster.run(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.into())] }));
            let CommandResult::DeletedTopics(mut results) = result else { panic!("{result:?}") };
            results.remove(0).1.map(drop)
        }
        "restart with another `log.cleanup.policy`" => {
            let config =
                crate::config::BrokerConfig::new(CONFIG.into_iter().chain([("log.cleanup.policy", "compact")]));
            cluster.image = reloaded(
                &cluster.image,
                crate::LocalState { config: config.unwrap(), ..cluster.image.local().clone() },
            );
            Ok(())
        }
        _ => {
            let pair = row.trim_matches('`');
            assert!(pair.contains('='), "no such request: {row}");
            return set(cluster, if pair.starts_with("log.") { "" } else { name }, pair);
        }
    };
    outcome.map_err(|refusal| refusal.message)
}

#[test]
fn every_cell_works_or_is_refused_with_its_reason() {
    let cells = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
    let table: Vec<_> = PAGE
        .lines()
        .skip_while(|line| !line.starts_with("| request"))
        .take_while(|line| !line.is_empty())
        .map(cells)
        .collect();
    let reason = |number: &str| {
        let row = PAGE.lines().map(cells).find(|row| row[0] == number).unwrap();
        row[1].trim_matches('"')
    };
    assert!(table.len() > 15 && table[0].len() > 10, "the table is read");
    let mut wrong = Vec::new();
    for (row, (kind, column)) in
        table[2..].iter().flat_map(|row| table[0].iter().zip(0..).skip(1).map(move |kind| (row, kind)))
    {
        let (mut cluster, name) = with(kind);
        let guarantees = |cluster: &Cluster| {
            let settings = &cluster.image.topic(name)?.settings;
            let is_remote = settings.tier.as_ref().is_some_and(|tier| !tier.keeps_all_local);
            let is_scheduled = settings.is_scheduled && !settings.compact && settings.retention_bytes < 0;
            let takes_dead_letters = settings.takes_dead_letters && !settings.compact;
            let has_keys = settings.conditional_bytes > Some(0) && !is_remote;
            Some([
                has_keys,
                has_keys && settings.compact,
                is_remote && !settings.compact,
                is_scheduled,
                takes_dead_letters,
            ])
        };
        let before = guarantees(&cluster).unwrap();
        let outcome = ask(&mut cluster, name, row[0]);
        let is_kept = guarantees(&cluster).is_none_or(|after| before.iter().zip(after).all(|(had, has)| has || !had));
        let is_right = match (row[column], &outcome) {
            ("yes", Ok(())) => is_kept,
            ("ends", Ok(())) => !is_kept,
            ("yes" | "ends", Err(_)) | (_, Ok(())) => false,
            (number, Err(text)) => text.contains(reason(number)) && is_kept,
        };
        wrong.extend((!is_right).then(|| format!("{kind}, {}: {outcome:?}, is_kept={is_kept}", row[0])));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn only_compaction_alone_refuses_a_deletion_of_records() {
    for (policy, is_allowed) in [("", true), ("delete", true), ("compact,delete", true), ("compact", false)] {
        let (mut cluster, name) = with("plain");
        assert_eq!(set(&mut cluster, name, &format!("cleanup.policy={policy}")), Ok(()));
        assert_eq!(ask(&mut cluster, name, "delete records").is_ok(), is_allowed, "{policy}");
    }
}

#[test]
fn conditions_on_keys_are_given_up_with_a_change() {
    for (kind, change) in [("store", "cleanup.policy=delete"), ("conditional", TIER)] {
        let (mut cluster, name) = with(kind);
        assert_eq!(set(&mut cluster, name, &format!("{change} conditional.append.max.bytes=0")), Ok(()));
        assert!(grow(&mut cluster, vec![to(name, 2)])[0].is_ok());
    }
}

#[test]
fn a_store_keeps_the_compaction_that_it_has_inherited() {
    let mut cluster = at_level(FEATURE_LEVEL, &[("log.cleanup.policy", "compact")]);
    set(&mut cluster, "t", KEYS).unwrap();
    let restarted = reloaded(&cluster.image, at_level(FEATURE_LEVEL, &[]).image.local().clone());
    assert!(restarted.topic("t").unwrap().settings.compact);

    // An earlier release has left the policy to the brokers.
    let id = restarted.topic("t").unwrap().id;
    let overrides = [("conditional.append.enable".into(), "true".into())].into();
    apply(&mut cluster.image, &crate::Entry::new(vec![crate::Change::SetTopicConfig { id, overrides }])).unwrap();
    assert!(set(&mut cluster, "", "log.cleanup.policy=delete").unwrap_err().contains("is a store"));
}

#[test]
fn queues_need_a_finalized_upgrade_and_a_legal_name_for_their_dead_letters() {
    let refusal = |level, key: &str, value: &str| {
        let operation = crate::ConfigOperation::Replace(vec![(key.to_owned(), Some(value.to_owned()))]);
        crate::plan::group_config::plan(&at_level(level, &[]).image, "g", &operation, &mut None)
            .err()
            .map(|it| it.message)
    };
    let has = |text: Option<String>, cause| text.is_some_and(|text| text.contains(cause));
    assert!(has(refusal(2, "share.ordering", "key"), "finalized"));
    assert!(has(set(&mut at_level(2, &[]), "t", "delivery.mode=scheduled").err(), "finalized"));
    assert!(has(refusal(FEATURE_LEVEL, crate::config::DEAD_LETTER_TOPIC.name, "__consumer_offsets"), "'__'"));
    assert!(has(refusal(FEATURE_LEVEL, crate::config::DEAD_LETTER_TOPIC.name, "dlq. x"), "topic.name"));
    assert_eq!(refusal(FEATURE_LEVEL, crate::config::DEAD_LETTER_TOPIC.name, ""), None);
}

#[test]
fn one_owner_cannot_take_all_places_for_the_configuration_of_groups() {
    let cluster = at_level(FEATURE_LEVEL, &[]);
    let mut places = None;
    let operation = crate::ConfigOperation::Replace(vec![("share.ordering".to_owned(), Some("key".to_owned()))]);
    let mut fits = |name: &str| crate::plan::group_config::plan(&cluster.image, name, &operation, &mut places).is_ok();
    assert_eq!((0..10_000).find(|number| !fits(&format!("red-{number}"))), Some(8_333));
    assert!(fits("blue"));
}
