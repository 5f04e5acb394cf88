//! Tests of the verdict about brokers that run, but are degraded, silent or behind a cut link.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_cluster::Directory;
use millrace_cluster::concern::{Concern, Restart};
use millrace_cluster::leaders::Hint;
use millrace_cluster::vitals::{Degradation, Symptom};
use millrace_metadata::{Change, Entry, Image, PartitionTarget, TargetReached, TopicTargets, apply};
use millrace_types::{BrokerId, TopicPartition};
use serde_json::{Value, json};

use super::causes::verdict;
use super::report::{Report, led_by};
use super::stopping::{Effect, Effects, of_concerns};
use super::survey::{Survey, has_safe_spread};
use crate::explain::Health;
use crate::testing::Fake;

const THIRD: BrokerId = BrokerId(3);
const SLOW: Degradation = Degradation::new(THIRD, Symptom::SlowDisk(500, 2), true);

impl Survey {
    /// Returns the survey of a cluster whose last election is long ago.
    pub(super) fn of(
        directory: &Directory,
        reports: BTreeMap<BrokerId, Report>,
        degraded: Vec<Degradation>,
        has_majority: bool,
    ) -> Self {
        Self::at(millrace_types::Instant::NEVER, directory, reports, degraded, has_majority)
    }
}

/// Returns the directory of broker 1, which reaches 2 and 3. The first of `in_sync` leads all partitions.
fn cluster(in_sync: &[i32]) -> Arc<Directory> {
    let directory = Arc::clone(&crate::tests::start(&Fake::new()).node.directory);
    directory.hints().set_reachable(BrokerId(2), true);
    directory.hints().set_reachable(THIRD, true);
    let image = directory.image();
    let leader = BrokerId(in_sync[0]);
    for topic in image.topics() {
        let hint = Hint { leader, epoch: 1, in_sync: in_sync.iter().copied().map(BrokerId).collect() };
        directory.hints().put(TopicPartition::new(topic.id, 0), Some(hint));
    }
    directory
}

fn reports(last: i32) -> BTreeMap<BrokerId, Report> {
    (1..=last).map(|id| (BrokerId(id), Report::default())).collect()
}

fn causes(survey: &Survey) -> Value {
    verdict(survey, &|_| true).causes.iter().map(|one| json!([one.kind, one.status, one.broker])).collect()
}

#[test]
fn a_degraded_broker_is_named_first_even_without_its_report() {
    let survey = Survey::of(&cluster(&[2, 1]), reports(2), vec![SLOW], true);
    let kinds = ["broker-degraded", "no-report", "out-of-sync"];
    assert_eq!(causes(&survey), json!(kinds.map(|kind| (kind, "degraded", 3))));
    let summary = "Broker 3 is degraded: a flush of its disk takes 500 ms, and 2 ms on its peers. It is drained";
    assert_eq!(verdict(&survey, &|_| true).causes[0].summary, summary);
    assert_eq!(Survey::of(&cluster(&[3, 2, 1]), reports(3), vec![SLOW], true).health("t"), Health::Slow);
}

#[test]
fn a_past_symptom_and_held_deletions_are_only_notes() {
    let mut reports = reports(3);
    reports.entry(THIRD).or_default().clock_hold = Some("its clock has jumped".to_owned());
    let survey = Survey::of(&cluster(&[3, 2, 1]), reports, vec![Degradation { is_over: true, ..SLOW }], true);
    assert_eq!(causes(&survey), json!([["broker-degraded", "healthy", 3], ["deletions-held", "healthy", 3]]));
    assert_eq!(survey.health("t"), Health::Healthy);
}

#[test]
fn a_slow_disk_is_named_unless_its_broker_has_a_present_symptom() {
    let survey = |degraded| {
        let mut reports = reports(3);
        reports.entry(THIRD).or_default().slow_flush = Some(1_500);
        Survey::of(&cluster(&[3, 2, 1]), reports, degraded, true)
    };
    let slow = json!(["disk-slow", "degraded", 3]);
    assert_eq!(causes(&survey(Vec::new())), json!([slow]));
    assert_eq!(causes(&survey(vec![SLOW])), json!([["broker-degraded", "degraded", 3]]));
    for other in [Degradation { is_over: true, ..SLOW }, Degradation { broker: BrokerId(2), ..SLOW }] {
        assert!(causes(&survey(vec![other])).as_array().unwrap().contains(&slow));
    }
}

#[test]
fn a_third_broker_names_the_leaders_behind_a_cut_link() {
    let directory = cluster(&[3, 2, 1]);
    let mut reports = reports(2);
    reports.entry(BrokerId(2)).or_default().leaders = led_by(&directory, &[THIRD]);
    reports.entry(BrokerId(1)).or_default().unreachable = vec![THIRD];
    directory.hints().set_reachable(THIRD, false);
    assert_eq!(causes(&Survey::of(&directory, reports, Vec::new(), true)), json!([["no-session", "degraded", null]]));
}

#[test]
fn a_degraded_broker_may_stop_despite_the_lag_that_it_causes() {
    let may_stop = |in_sync: &[i32], symptom| {
        let directory = cluster(in_sync);
        let survey = Survey::of(&directory, reports(3), vec![Degradation { symptom, ..SLOW }], true);
        Effects::of(&directory, &survey.brokers, THIRD).partitions.is_empty()
    };
    assert!(may_stop(&[2, 1], SLOW.symptom));
    assert!(may_stop(&[3], Symptom::SlowLinks(900)));
    assert!(may_stop(&[3, 2], Symptom::CutLink(BrokerId(1))));
    assert!(!may_stop(&[3, 1], Symptom::CutLink(BrokerId(1))), "the lag of broker 2 has another cause");
    assert!(!may_stop(&[2, 3], Symptom::SlowLinks(900)), "the lag of broker 1 has another cause");
}

#[test]
fn a_safe_spread_needs_enough_racks() {
    let is_safe = |racks: &str, voters| has_safe_spread(racks.split(' '), voters);
    assert!(is_safe("a a b b c", 3) && is_safe("a a b b c", 5));
    assert!(!is_safe("a a b b", 3) && !is_safe("a a b b c", 4) && !is_safe("a a a b c", 5));
}

#[test]
fn a_concern_degrades_the_cluster_and_holds_only_the_brokers_that_would_not_return() {
    for (restart, may_stop) in [
        (Restart::Unaffected, [true, true]),
        (Restart::Risky, [true, true]),
        (Restart::Fails, [true, false]),
        (Restart::LosesPeers, [false, false]),
    ] {
        let mut reports = reports(3);
        let concern = Concern::new("any", "Topic:t holds all".to_owned(), "");
        reports.entry(THIRD).or_default().concerns = vec![Concern { restart, topic: Some("t".to_owned()), ..concern }];
        let survey = Survey::of(&cluster(&[3, 2, 1]), reports, Vec::new(), true);
        assert_eq!(causes(&survey), json!([["any", "degraded", 3]]));
        assert_eq!(verdict(&survey, &|_| false).causes[0].summary, "On broker 3, a topic holds all");
        assert_eq!([BrokerId(1), THIRD].map(|id| of_concerns(&survey.brokers, Some(id)).may_stop), may_stop);
    }
}

#[test]
fn a_broker_of_a_pair_may_stop_only_while_the_witness_votes() {
    let directory = cluster(&[1, 2, 3]);
    let mut image = Image::clone(&directory.image());
    let pair = [BrokerId(1), BrokerId(2)];
    let id = image.topic("t").unwrap().id;
    let hint = Hint { leader: pair[0], epoch: 2, in_sync: pair.into_iter().collect() };
    directory.hints().put(TopicPartition::new(id, 0), Some(hint));
    let effects = |image: &Image| {
        directory.publish_image(Arc::new(image.clone()));
        let survey = Survey::of(&directory, reports(3), Vec::new(), true);
        Effects::of(&directory, &survey.brokers, pair[1]).partitions.into_keys().collect::<Vec<_>>()
    };
    for (witness, after) in [(None, vec![Effect::Avoidable]), (Some(THIRD), Vec::new())] {
        let targets = vec![PartitionTarget { partition: 0, replicas: pair.to_vec(), witness, operation: None }];
        apply(&mut image, &Entry::new(vec![Change::SetTarget(TopicTargets { id, targets })])).unwrap();
        assert_eq!(effects(&image), [Effect::Avoidable], "on the way to {witness:?}");
        let known = &image.topic("t").unwrap().partitions[0];
        let directories = known.target_hosts().map(|host| image.broker(host).unwrap().directory).collect();
        let reached =
            TargetReached { id, partition: 0, epoch: known.reassignment.as_ref().unwrap().epoch, directories };
        apply(&mut image, &Entry::new(vec![Change::TargetDone(reached)])).unwrap();
        assert_eq!(effects(&image), after, "with {witness:?}");
    }
}
