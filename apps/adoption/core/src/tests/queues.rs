//! The settings of the share group `g` (rule E18).

use std::cell::Cell;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{DescribeShareGroupOffsetsResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, ClusterAccess, text};
use millrace_types::ErrorCode;

use super::world::World;
use crate::mutation::{Mutation, assert_noticed};
use crate::promotion::{PromotionOrder, promote};
use crate::timing::Timing;

/// A source that tells only start offsets, and whether `g` is a queue there. With `None`, the user may not know.
struct Source<'a>(&'a World, Cell<Option<bool>>);

impl Brokers for Source<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        if matches!(request, RequestKind::DescribeShareGroupOffsets(_)) {
            let topic = Topic::default().with_topic_name(text("t").into());
            let topics = vec![topic.with_partitions(vec![Partition::default().with_start_offset(4)])];
            let groups = vec![Group::default().with_group_id(text("g").into()).with_topics(topics)];
            let response = DescribeShareGroupOffsetsResponse::default().with_groups(groups);
            return Box::pin(std::future::ready(Ok(ResponseKind::DescribeShareGroupOffsets(response))));
        }
        let asks_no_topic = matches!(&request, RequestKind::Metadata(it) if it.topics == Some(Vec::new()));
        Box::pin(self.0.kafka.ask(to, request).map(move |mut answer| {
            match &mut answer {
                Ok(ResponseKind::Metadata(all)) if asks_no_topic => all.topics.clear(),
                Ok(ResponseKind::ListGroups(list)) if self.1.get() == Some(false) => list.groups.clear(),
                Ok(ResponseKind::ListGroups(list)) => list.groups[0].protocol_type = text("share"),
                Ok(ResponseKind::DescribeConfigs(all)) => {
                    for row in all.results.iter_mut().filter(|row| row.resource_name.as_str() == "g") {
                        let key = DescribeConfigsResourceResult::default().with_name(text("share.ordering"));
                        match self.1.get() {
                            Some(true) => row.configs = vec![key.with_value(Some(text("key"))).with_config_source(8)],
                            Some(false) => row.configs.clear(),
                            None => row.error_code = ErrorCode::GroupAuthorizationFailed.code(),
                        }
                    }
                }
                _ => {}
            }
            answer
        }))
    }
}

#[test]
fn a_queue_comes_and_goes_with_that_of_the_source() {
    let world = World::new();
    world.finalize();
    let source = Source(&world, Cell::new(Some(false)));
    world.run_with(&source, async {
        for (is_queue, names) in [(true, "g"), (false, "")] {
            source.1.set(Some(is_queue));
            world.kafka.borrow_mut().configure(&[("queue.names", names)]);
            world.pass(20).await;
            assert_eq!(world.image().is_queue("g"), is_queue);
            assert_eq!(world.image().topic("t").unwrap().settings.queues.len(), usize::from(is_queue));
        }
    });
}

#[test]
fn hidden_settings_stop_a_promotion_only_if_the_source_has_dead_letters() {
    for (value, is_refused) in [("false", false), ("true", true)] {
        let world = World::new();
        let keys = [("cleanup.policy", "delete"), ("errors.deadletterqueue.group.enable", value)];
        world.kafka.borrow_mut().configure(&keys);
        let source = Source(&world, Cell::new(None));
        world.run_with(&source, async {
            let unmet = crate::plan::plan(&source, &world, ".*".into()).await.unwrap().unmet;
            assert_eq!(unmet.iter().any(|one| one.condition.name() == "queues"), is_refused);
            let error = promote(&source, &world, Timing::default(), PromotionOrder::default()).await.err();
            assert_eq!(error.map(|error| error.to_string().contains("[queues]")), is_refused.then_some(true));
        });
    }
}

#[test]
fn the_tests_notice_their_mutations() {
    let scenario: fn() = a_queue_comes_and_goes_with_that_of_the_source;
    let scenarios = [(Mutation::QueueWithoutSettings, scenario), (Mutation::KeepDeletedQueue, scenario)];
    assert_noticed("the tests of queues on a standby", &scenarios);
}
