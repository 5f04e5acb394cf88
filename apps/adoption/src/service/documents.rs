//! The bodies of the requests that change an adoption, and of their responses. The command line uses them too.

use millrace_mirror::readiness::{self, Condition};
use millrace_mirror::{plan, promotion};
use millrace_services::error::ServiceError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most topics that a setting which is left out names.
const NAMED_MAX: usize = 10;

/// The cluster to follow.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLink {
    /// The source's bootstrap addresses, as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// A regular expression for the whole names of the topics. The default is that of the link, or all topics.
    pub pattern: Option<String>,
    /// A regular expression for the whole names of topics to leave out. The default is that of the link, or none. A
    /// vendor's own topics are always left out, unless `pattern` spells their prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude: Option<String>,
    /// The link's name in messages. The default is that of the link, or `source`.
    pub name: Option<String>,
}

/// The things that a link copies, and those that it cannot copy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AdoptionPlan {
    /// The source's cluster id.
    pub cluster_id: String,
    /// The number of the source's brokers.
    pub brokers: usize,
    /// The topics to mirror.
    pub topics: Vec<PlannedTopic>,
    /// The size of one replica of these topics; `null` if the source does not tell it.
    pub bytes: Option<u64>,
    /// The number of groups.
    pub groups: usize,
    /// The number of ACLs.
    pub acls: usize,
    /// The number of quotas.
    pub quotas: usize,
    /// The topics that are not mirrored, since their names exist here.
    pub existing: Vec<String>,
    /// The topics that are left out, as a vendor's own or by `exclude`.
    #[serde(default)]
    pub excluded: Vec<String>,
    /// The conditions that do not hold now. Their effect is that on a promotion.
    #[serde(default)]
    pub unmet: Vec<UnmetCondition>,
    /// The settings that are not copied.
    pub left_out: Vec<LeftOut>,
    /// The source's SCRAM users that do not exist here.
    pub missing_users: Vec<String>,
    /// The permissions that the link's user lacks at the source.
    pub missing_permissions: Vec<String>,
    /// The reasons why the link cannot start.
    pub obstacles: Vec<String>,
    /// Risks that do not prevent the start.
    pub warnings: Vec<String>,
    /// The things that no link carries.
    pub not_carried: Vec<String>,
}

/// A condition of the readiness check that does not hold, or could not be checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnmetCondition {
    /// Its name, by which it can be waived.
    pub name: String,
    /// Its effect on the step.
    pub effect: ConditionEffect,
    /// The fault, the cases and the remedy, for people.
    pub message: String,
}

/// The effect of an unmet condition on a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConditionEffect {
    /// It stops the step, until the operator acts.
    Stops,
    /// It stops the step, and may come to hold by itself.
    Delays,
    /// The request has waived it.
    Waived,
    /// The step only names it.
    Noted,
}

impl UnmetCondition {
    /// Whether the step may not go on.
    #[must_use]
    pub const fn blocks(&self) -> bool {
        matches!(self.effect, ConditionEffect::Stops | ConditionEffect::Delays)
    }
}

/// The conditions that a check may leave unmet.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CheckRequest {
    /// Their names.
    pub waive: Vec<String>,
}

/// The result of a readiness check.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AdoptionReadiness {
    /// Whether every condition has held, was waived, or is only noted.
    pub ready: bool,
    /// The conditions that do not hold.
    pub unmet: Vec<UnmetCondition>,
}

/// Reads the names of waived conditions.
pub(super) fn conditions<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Vec<Condition>, ServiceError> {
    let names = names.into_iter().filter(|name| !name.trim().is_empty());
    names.map(|name| name.parse().map_err(|error: String| ServiceError::bad(&error))).collect()
}

/// A topic of the source.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PlannedTopic {
    /// Its name.
    pub name: String,
    /// The number of its partitions.
    pub partitions: usize,
    /// The size of one replica; `null` if the source does not tell it.
    pub bytes: Option<u64>,
}

/// A setting of the source that is not copied.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LeftOut {
    /// The key.
    pub key: String,
    /// The value at the source.
    pub value: String,
    /// The reason.
    pub reason: String,
    /// The first 10 topics that have it.
    pub topics: Vec<String>,
    /// The number of topics that have it.
    pub topic_count: usize,
}

/// The mirrors to promote: either `topics` or `all`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PromotionRequest {
    /// Their names.
    pub topics: Vec<String>,
    /// Promotes every mirror.
    pub all: bool,
    /// First denies writes at the source, by an ACL. A failed check removes it again.
    pub fence: bool,
    /// Skips the check, and does not contact the source. Records that have not arrived are given up.
    pub accept_loss: bool,
    /// The names of the conditions that need not hold.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waive: Vec<String>,
    /// The time for which the source's ends must stand still, from 1 s to 15 s. The default is 10 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub still_ms: Option<u64>,
}

/// The result of a promotion.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Promoted {
    /// The partitions, which take writes now.
    pub partitions: Vec<PromotedPartition>,
    /// The conditions that were waived, skipped, or only noted.
    #[serde(default)]
    pub unmet: Vec<UnmetCondition>,
}

/// A partition that takes writes now.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PromotedPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset after the last copied record.
    pub cut: i64,
    /// The last known end of the source.
    pub source_end: Option<i64>,
    /// The source's transactions that were open at the cut.
    pub aborted: Vec<AbortedAtCut>,
}

/// A transaction that a promotion has aborted.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AbortedAtCut {
    /// Its producer.
    pub producer_id: i64,
    /// Its first offset in the partition.
    pub first_offset: i64,
}

/// The topic to delete and to copy anew.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecopyRequest {
    /// Its name.
    pub topic: String,
    /// Without it nothing changes, and the response only names the offsets that would be dropped.
    #[serde(default)]
    pub confirm: bool,
}

/// The result of a recopy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Recopied {
    /// Whether the topic was deleted.
    pub done: bool,
    /// The records that only this cluster has, or had.
    pub dropped: Vec<OffsetRange>,
}

/// Some offsets of a partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct OffsetRange {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub from: i64,
    /// The offset after the last one.
    pub to: i64,
}

impl From<plan::Plan> for AdoptionPlan {
    fn from(plan: plan::Plan) -> Self {
        let topic = |plan::PlannedTopic { name, partitions, bytes }| PlannedTopic { name, partitions, bytes };
        Self {
            cluster_id: plan.cluster_id,
            brokers: plan.brokers,
            topics: plan.topics.into_iter().map(topic).collect(),
            bytes: plan.bytes,
            groups: plan.groups,
            acls: plan.acls,
            quotas: plan.quotas,
            existing: plan.existing,
            excluded: plan.excluded,
            unmet: plan.unmet.into_iter().map(Into::into).collect(),
            left_out: plan.left_out.into_iter().map(LeftOut::from).collect(),
            missing_users: plan.missing_users,
            missing_permissions: plan.missing_permissions,
            obstacles: plan.obstacles,
            warnings: plan.warnings,
            not_carried: plan.not_carried,
        }
    }
}

impl From<plan::LeftOut> for LeftOut {
    fn from(plan::LeftOut { key, value, reason, topics }: plan::LeftOut) -> Self {
        Self { key, value, reason, topic_count: topics.len(), topics: topics.into_iter().take(NAMED_MAX).collect() }
    }
}

impl From<promotion::Cut> for PromotedPartition {
    fn from(promotion::Cut { topic, partition, cut, source_end, aborted }: promotion::Cut) -> Self {
        let aborted = aborted.into_iter().map(|(producer_id, first_offset)| AbortedAtCut { producer_id, first_offset });
        Self { topic, partition, cut, source_end, aborted: aborted.collect() }
    }
}

impl From<readiness::FailedCondition> for UnmetCondition {
    fn from(unmet: readiness::FailedCondition) -> Self {
        let effect = match unmet.effect {
            readiness::Effect::Stops => ConditionEffect::Stops,
            readiness::Effect::Delays => ConditionEffect::Delays,
            readiness::Effect::Waived => ConditionEffect::Waived,
            readiness::Effect::Noted => ConditionEffect::Noted,
        };
        Self { name: unmet.condition.name().to_owned(), effect, message: unmet.to_string() }
    }
}

impl From<Vec<readiness::FailedCondition>> for AdoptionReadiness {
    fn from(unmet: Vec<readiness::FailedCondition>) -> Self {
        Self {
            ready: !unmet.iter().any(readiness::FailedCondition::blocks),
            unmet: unmet.into_iter().map(Into::into).collect(),
        }
    }
}
