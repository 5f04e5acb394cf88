//! The streams group `g`, which reads `t`, and has the changelog `out` and the repartition topic `keyed` (rule E19).

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology, TopicInfo, Topology};
use kafka_protocol::messages::{RequestKind, ResponseKind, StreamsGroupDescribeResponse};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, ClusterAccess, text};
use millrace_types::ErrorCode;

use super::world::World;
use crate::mutation::{Mutation, assert_noticed};
use crate::plan::plan;
use crate::promotion::{PromotionOrder, promote};
use crate::readiness::Condition;
use crate::timing::Timing;

struct Source<'a> {
    world: &'a World,
    /// The settings of the group.
    settings: Cell<&'static [(&'static str, &'static str)]>,
    /// The group's error in StreamsGroupDescribe.
    error: Cell<ErrorCode>,
}

impl<'a> Source<'a> {
    fn of(world: &'a World) -> Self {
        Self { world, settings: Cell::new(&[]), error: Cell::new(ErrorCode::None) }
    }

    fn describe(&self) -> StreamsGroupDescribeResponse {
        let internal = |name: &str| vec![TopicInfo::default().with_name(text(name).into())];
        let part = Subtopology::default()
            .with_source_topics(vec![text("t").into()])
            .with_state_changelog_topics(internal("out"))
            .with_repartition_source_topics(internal("keyed"));
        let group = DescribedGroup::default().with_group_id(text("g").into());
        let group = match self.error.get() {
            ErrorCode::None => group.with_topology(Some(Topology::default().with_subtopologies(Some(vec![part])))),
            error => group.with_error_code(error.code()),
        };
        StreamsGroupDescribeResponse::default().with_groups(vec![group])
    }

    /// Promotes the topics `names`. Returns the refusal, or an empty text.
    async fn refusal(&self, names: &[&str], waived: &[Condition]) -> String {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let order = PromotionOrder { topics: Some(&names), fence: false, waived };
        promote(self, self.world, Timing::default(), order).await.err().map(|it| it.to_string()).unwrap_or_default()
    }
}

impl Brokers for Source<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        if matches!(request, RequestKind::StreamsGroupDescribe(_)) {
            return Box::pin(std::future::ready(Ok(ResponseKind::StreamsGroupDescribe(self.describe()))));
        }
        let setting = |&(key, value): &(&str, &str)| {
            let row = DescribeConfigsResourceResult::default().with_config_source(8);
            row.with_name(text(key)).with_value(Some(text(value)))
        };
        Box::pin(self.world.kafka.ask(to, request).map(move |mut answer| {
            match &mut answer {
                Ok(ResponseKind::ListGroups(list)) => list.groups[0].protocol_type = text("streams"),
                Ok(ResponseKind::DescribeConfigs(all)) => {
                    for row in all.results.iter_mut().filter(|row| row.resource_name.as_str() == "g") {
                        row.configs = self.settings.get().iter().map(setting).collect();
                    }
                }
                _ => {}
            }
            answer
        }))
    }
}

fn finalized() -> World {
    let world = World::new();
    world.finalize();
    world
}

#[test]
fn a_running_application_stops_a_promotion_although_it_has_committed_nothing() {
    let world = finalized();
    world.kafka.borrow_mut().groups.insert("g".to_owned(), BTreeMap::new());
    world.kafka.borrow_mut().group_state = Some("NotReady");
    let source = Source::of(&world);
    world.run_with(&source, async {
        let refusal = source.refusal(&["t", "out"], &[]).await;
        assert!(refusal.contains("g reads t at") && refusal.contains("g reads out at"), "{refusal}");
        world.kafka.borrow_mut().group_state = None;
        assert_eq!(source.refusal(&["t", "out"], &[]).await, "");
    });
}

#[test]
fn a_source_topic_is_promoted_only_with_the_internal_topics_or_after_them() {
    let world = finalized();
    let source = Source::of(&world);
    world.run_with(&source, async {
        let refusal = source.refusal(&["t"], &[]).await;
        assert!(refusal.contains("[streams]") && refusal.contains("g needs topic out"), "{refusal}");
        assert!(!refusal.contains("keyed"), "the source lacks that topic: {refusal}");
        for name in ["out", "t"] {
            assert_eq!(source.refusal(&[name], &[]).await, "");
        }
        assert_eq!(world.imported(), Some(4));
    });
}

#[test]
fn a_lost_changelog_is_noticed() {
    let scenario: fn() = a_source_topic_is_promoted_only_with_the_internal_topics_or_after_them;
    assert_noticed("a_lost_changelog_is_noticed", &[(Mutation::PromoteWithoutChangelog, scenario)]);
}

#[test]
fn the_plan_names_the_internal_topics_that_its_pattern_leaves_out() {
    let world = finalized();
    let source = Source::of(&world);
    world.run_with(&source, async {
        world.kafka.borrow_mut().set_ends("keyed", &[0]);
        for (pattern, expected) in [("t|out", Some("streams group g needs topic keyed")), (".*", None)] {
            let unmet = plan(&source, &world, pattern.into()).await.unwrap().unmet;
            let found = unmet.iter().find(|one| one.condition == Condition::Streams && one.blocks());
            assert_eq!(found.map(|one| one.details.as_str()), expected);
        }
    });
}

#[test]
fn a_hidden_topology_and_an_unfinished_upgrade_stop_a_promotion_until_they_are_waived() {
    for (world, error, case) in [
        (finalized(), ErrorCode::TopicAuthorizationFailed, "may not describe all topics of streams group g"),
        (World::new(), ErrorCode::None, "streams group g can run only after"),
    ] {
        let source = Source::of(&world);
        source.error.set(error);
        world.run_with(&source, async {
            let refusal = source.refusal(&["t", "out"], &[]).await;
            assert!(refusal.contains(case), "{refusal}");
            assert_eq!(source.refusal(&["t", "out"], &[Condition::Streams]).await, "");
        });
    }
}

#[test]
fn the_settings_follow_the_source_until_the_promotion_which_names_the_refused_ones() {
    const STANDBYS: &str = "streams.num.standby.replicas";
    let world = finalized();
    world.kafka.borrow_mut().configure(&[("group.streams.max.standby.replicas", "5")]);
    let source = Source::of(&world);
    let own = || world.image().group_configs().get("g").cloned();
    let expected = Some(BTreeMap::from([(STANDBYS.to_owned(), "1".to_owned())]));
    world.run_with(&source, async {
        source.settings.set(&[(STANDBYS, "1"), ("streams.session.timeout.ms", "1"), ("share.ordering", "key")]);
        world.pass(20).await;
        assert_eq!(own(), expected);
        assert_eq!(world.findings.borrow().errors, [""; 0]);

        let promoted = promote(&source, &world, Timing::default(), PromotionOrder::default()).await.unwrap();
        let limits = promoted.unmet.iter().find(|one| one.condition == Condition::Limits).unwrap();
        for case in ["group g has streams.session.timeout.ms=1", "standby.replicas is 5 there and 2 here"] {
            assert!(limits.details.contains(case), "{limits}");
        }
        source.settings.set(&[(STANDBYS, "2")]);
        world.pass(20).await;
        assert_eq!(own(), expected);
    });
}
