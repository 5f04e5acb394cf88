//! The requests of a Kafka Streams application with `group.protocol=streams`, against a lone broker.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use kafka_protocol::messages::{
    DescribeConfigsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, OffsetCommitRequest,
    OffsetFetchRequest, StreamsGroupHeartbeatRequest,
};

use super::{Broker, Client, text, until};

/// The id of the application, and so of its group.
pub const GROUP: &str = "counter";
/// The topic that the application reads. It must exist, and have one partition.
pub const INPUT: &str = "words";
/// The changelog of its store.
pub const CHANGELOG: &str = "counter-counts-changelog";

const STANDBYS: &str = "streams.num.standby.replicas";
/// The resource type of a group in the requests about settings.
const GROUP_RESOURCE: i8 = 32;

/// The only member of the group.
pub struct StreamsApp {
    client: Client,
    epoch: i32,
}

fn heartbeat(epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
}

impl StreamsApp {
    /// Joins the group, and waits for its task. The changelog exists by then.
    pub fn start(broker: &Broker) -> Self {
        let part = Subtopology::default()
            .with_subtopology_id(text("0"))
            .with_source_topics(vec![text(INPUT).into()])
            .with_state_changelog_topics(vec![TopicInfo::default().with_name(text(CHANGELOG).into())]);
        let join = heartbeat(0)
            .with_process_id(Some(text("p")))
            .with_rebalance_timeout_ms(60_000)
            .with_topology(Some(Topology::default().with_subtopologies(vec![part])))
            .with_active_tasks(Some(Vec::new()))
            .with_standby_tasks(Some(Vec::new()))
            .with_warmup_tasks(Some(Vec::new()));
        let mut client = broker.connect();
        let mut epoch = 0;
        until("the task", || {
            client.call(&FindCoordinatorRequest::default().with_key(text(GROUP)), 1);
            let request = if epoch == 0 { join.clone() } else { heartbeat(epoch) };
            let response = client.call(&request, 0);
            epoch = if response.error_code == 0 { response.member_epoch } else { 0 };
            response.active_tasks.filter(|tasks| !tasks.is_empty())
        });
        Self { client, epoch }
    }

    /// Commits an offset in the input, as a member.
    pub fn commit(&mut self, offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let topic = OffsetCommitRequestTopic::default().with_name(text(INPUT).into()).with_partitions(partitions);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(text("m"))
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic]);
        assert_eq!(self.client.call(&request, 9).topics[0].partitions[0].error_code, 0);
    }

    /// The committed offset in the input.
    pub fn position(&mut self) -> i64 {
        let topic = OffsetFetchRequestTopic::default().with_name(text(INPUT).into()).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(text(GROUP).into()).with_topics(Some(vec![topic]));
        self.client.call(&request, 7).topics[0].partitions[0].committed_offset
    }

    /// Sets the group's number of standby tasks.
    pub fn set_standbys(&mut self, count: &str) {
        let key = AlterableConfig::default().with_name(text(STANDBYS)).with_value(Some(text(count)));
        let group = AlterConfigsResource::default().with_resource_type(GROUP_RESOURCE).with_resource_name(text(GROUP));
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![group.with_configs(vec![key])]);
        assert_eq!(self.client.call(&request, 1).responses[0].error_code, 0);
    }

    /// The group's number of standby tasks.
    pub fn standbys(&mut self) -> String {
        let group = DescribeConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(GROUP))
            .with_configuration_keys(Some(vec![text(STANDBYS)]));
        let response = self.client.call(&DescribeConfigsRequest::default().with_resources(vec![group]), 4);
        response.results[0].configs[0].value.as_ref().expect("a value").to_string()
    }

    /// Leaves the group.
    pub fn stop(mut self) {
        assert_eq!(self.client.call(&heartbeat(-1), 0).error_code, 0);
    }
}
