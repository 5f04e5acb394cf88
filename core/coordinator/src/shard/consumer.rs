//! Dispatches the requests of the consumer protocol (KIP-848).

use std::sync::Arc;

use millrace_types::{ErrorCode, Now};

use super::GroupShard;
use crate::catalog::Catalog;
use crate::consumer::check_heartbeat;
use crate::group::Group;
use crate::outcome::Outcome;
use crate::request::ConsumerHeartbeat;
use crate::response::{ConsumerHeartbeatResult, DescribedConsumerGroup, Refusal};

impl GroupShard {
    /// Replaces the shard's view of the cluster's topics. Each group follows the change at its next heartbeat.
    pub fn set_catalog(&mut self, catalog: Arc<dyn Catalog>) {
        self.catalog = catalog;
    }

    /// The version of the catalog in use.
    #[must_use]
    pub fn catalog_version(&self) -> i64 {
        self.catalog.version()
    }

    /// The number of groups that use the consumer protocol.
    #[must_use]
    pub fn consumer_groups(&self) -> usize {
        self.usage.consumer_groups
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        now: Now,
        mut request: ConsumerHeartbeat,
        out: &mut Outcome,
    ) -> Result<ConsumerHeartbeatResult, Refusal> {
        check_heartbeat(&request, &self.config.consumer)?;
        if self.refuses_consumers(&request.group) {
            return Err(Refusal::new(
                ErrorCode::GroupIdNotFound,
                &format!("Group {} is a share group.", request.group),
            ));
        }
        if request.member_id.is_empty() {
            request.member_id = self.ids.draw(&request.client_id);
        }
        if request.epoch == 0 && !self.groups.contains_key(&request.group) {
            self.check_new_group(&request.group)?;
            self.groups.insert(request.group.clone(), Group::new(request.group.clone()));
        }
        self.with_group(now, &request.group, out, |group, work| group.consumer_heartbeat(&request, work))
            .unwrap_or_else(|| Err(ErrorCode::UnknownMemberId.into()))
    }

    pub(super) fn describe_consumer_group(&self, id: &str) -> Result<DescribedConsumerGroup, Refusal> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        // Admin clients fall back to `DescribeGroups` after `GROUP_ID_NOT_FOUND`.
        let missing = |what: &str| Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {id} {what}."));
        let group = self.groups.get(id).ok_or_else(|| missing("not found"))?;
        let consumer = group.consumer().ok_or_else(|| missing("is not a consumer group"))?;
        Ok(consumer.describe(&self.config.consumer, &*self.catalog))
    }
}
