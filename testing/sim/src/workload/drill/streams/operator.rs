//! The operator of the application. It creates the source, adds partitions to it, and watches the group.
//!
//! It asks more often than the threads do, so it is often the first to reach a new coordinator.

use std::rc::Rc;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{CreatePartitionsRequest, GroupId, StreamsGroupDescribeRequest, TopicName};
use millrace_types::ErrorCode;

use super::Application;
use super::topology::{CHANGELOG, INTERNAL_PARTITIONS, REPARTITION, SOURCE, all_tasks};
use crate::workload::admin::{CREATE, create};
use crate::workload::drill::desk::{Desk, Line, Stop, is_among, only, succeeded};
use crate::workload::security::requests::text;

/// The partition counts of the source at its creation, and at most.
const FIRST_PARTITIONS: i32 = 2;
const MAX_PARTITIONS: i32 = 5;

pub(super) struct Operator {
    desk: Desk,
    application: Rc<Application>,
    /// The partition count that the operator has last asked for, or `None` until the source exists.
    partitions: Option<i32>,
    /// The highest group epoch in which the group was ready.
    ready_epoch: Option<i32>,
}

impl Operator {
    pub(super) const fn new(desk: Desk, application: Rc<Application>) -> Self {
        Self { desk, application, partitions: None, ready_epoch: None }
    }

    /// Ends when the group has settled after the faults, or with a violation.
    pub(super) async fn run(mut self) -> Result<(), Stop> {
        loop {
            match self.watch().await {
                Err(Stop::Disturbed) => self.pause().await,
                ended => return ended,
            }
        }
    }

    async fn pause(&self) {
        self.desk.sleep(if self.application.is_calm.get() { 100 } else { 15 }).await;
    }

    /// Works with one coordinator over one connection, until a request fails.
    async fn watch(&mut self) -> Result<(), Stop> {
        self.desk.find_coordinator(Line::Main).await?;
        loop {
            self.change_source().await?;
            let group = self.describe().await?;
            if self.application.is_calm.get() {
                let unsettled = self.unsettled(&group).await?;
                let is_settled = unsettled.is_none();
                self.application.unsettled.replace(unsettled);
                if is_settled {
                    return Ok(());
                }
            }
            self.pause().await;
        }
    }

    async fn change_source(&mut self) -> Result<(), Stop> {
        let Some(partitions) = self.partitions else {
            let request = create(SOURCE, FIRST_PARTITIONS, self.desk.options.replicas_min(), &[]);
            let error = only(self.desk.ask(Line::Main, CREATE, &request).await?.topics)?.error_code;
            if !is_among(error, &[ErrorCode::TopicAlreadyExists]) {
                self.check("CreateTopics", error)?;
            }
            self.partitions = Some(FIRST_PARTITIONS);
            return Ok(());
        };
        if partitions < MAX_PARTITIONS && !self.application.is_calm.get() && self.desk.below(60) == 0 {
            self.partitions = Some(partitions + 1);
            self.application.note(&self.desk, "the operator adds a partition");
            let topic = CreatePartitionsTopic::default().with_name(TopicName(text(SOURCE))).with_count(partitions + 1);
            let request = CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)]);
            // The outcome does not matter, since the final check asks for the partition count.
            self.desk.ask(Line::Main, 3, &request.with_timeout_ms(200)).await?;
        }
        Ok(())
    }

    /// Describes the group. It cannot stop being ready without a new group epoch (streams A14).
    async fn describe(&mut self) -> Result<DescribedGroup, Stop> {
        let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![GroupId(self.desk.name())]);
        let group = only(self.desk.ask(Line::Main, 0, &request).await?.groups)?;
        self.check("StreamsGroupDescribe", group.error_code)?;
        let epoch = Some(group.group_epoch);
        match group.group_state.as_str() {
            "NotReady" if epoch == self.ready_epoch => {
                let text = format!("the group was ready in its epoch {}, but is not any more", group.group_epoch);
                return Err(self.application.violated(&text));
            }
            "NotReady" | "Empty" => {}
            _ => self.ready_epoch = self.ready_epoch.max(epoch),
        }
        Ok(group)
    }

    /// Describes the group unless it is stable, its topics exist, and its threads run every copy of every task.
    async fn unsettled(&self, group: &DescribedGroup) -> Result<Option<String>, Stop> {
        let options = self.application.options;
        let state = group.group_state.as_str();
        let members = group.members.len();
        let source = self.partitions_of(SOURCE).await?;
        let repartition = self.partitions_of(REPARTITION).await?;
        let changelog = self.partitions_of(CHANGELOG).await?;
        let running = self.application.owners.borrow().running();
        let expected = all_tasks(options, source);
        let has_topics = repartition == INTERNAL_PARTITIONS && changelog == INTERNAL_PARTITIONS;
        if state == "Stable" && members == options.threads && has_topics && running == expected {
            return Ok(None);
        }
        Ok(Some(format!(
            "it is {state} in epoch {} with {members} members of {options:?}, the topics have {source}, {repartition} \
             and {changelog} partitions, and the threads run {running:?} of {expected:?}",
            group.group_epoch
        )))
    }

    /// A missing topic has no partitions.
    async fn partitions_of(&self, topic: &str) -> Result<i32, Stop> {
        Ok(i32::try_from(self.desk.describe(topic).await?.partitions.len()).unwrap_or(i32::MAX))
    }

    /// Ends the work with this coordinator unless `request` has succeeded.
    fn check(&self, request: &str, error: i16) -> Result<(), Stop> {
        if error != 0 {
            self.application.unsettled.replace(Some(format!("{request} has failed with error {error}")));
        }
        succeeded(error)
    }
}
