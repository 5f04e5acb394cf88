//! Explains in plain sentences why partitions are unavailable, under-replicated or slow.
//!
//! `gather.rs` collects facts from this broker and the others, so any broker can explain any partition. The explanation
//! is a pure function of these facts.
//!
//! An explanation names the partition's *voters*: the replicas that elect its leader. The command asks the reachable
//! replicas who the voters are. If no replica answers, it shows the brokers of the topic's replica assignment instead.
//!
//! `millrace explain` exits with 0 whatever the health of the partitions is.

mod facts;
mod findings;
mod gather;
mod mirror;
#[cfg(test)]
mod tests;
mod tiered;
mod with_leader;
mod without_leader;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures_util::future::join;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::facts::{PartitionFacts, TopicFacts};
use self::findings::Findings;
pub use self::findings::{Health, PartitionExplanation};
use self::gather::{GatheredFacts, gather};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError};

/// The most partitions that one response explains. The others are only counted.
const EXPLAINED_MAX: usize = 100;

/// The explanation of a topic, or of one of its partitions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The topic.
    pub topic: String,
    /// The broker that sent this response.
    pub(crate) broker_id: i32,
    /// The number of partitions of each health.
    pub counts: BTreeMap<Health, usize>,
    /// At most 100 partitions, the worst first.
    pub partitions: Vec<PartitionExplanation>,
    /// The number of partitions that are only counted.
    pub omitted: usize,
    /// A sentence for each running broker that is degraded, whose state is unknown or whose remote store fails, and
    /// for committed records that are set aside.
    pub notes: Vec<String>,
}

/// Explains the topic `name`, or one of its partitions.
pub fn explanation<'a>(caller: &'a Caller, name: &'a str, partition: Option<i32>) -> Reply<'a, Explanation> {
    Box::pin(async move {
        caller.require(Operation::Describe, ResourceType::Topic, name)?;
        let missing = |message| ServiceError::missing(ErrorCode::UnknownTopicOrPartition, message);
        let image = caller.node.directory.image();
        let topic = image.topic(name).ok_or_else(|| missing(format!("there is no topic {name}")))?;
        let count = topic.partition_count();
        let numbers = match partition {
            None => 0..count,
            Some(number) if (0..count).contains(&number) => number..number + 1,
            Some(number) => return Err(missing(format!("topic {name} has no partition {number}, only {count}"))),
        };
        let obstacle = async { caller.schemas()?.obstacle(caller, topic).await };
        let (facts, obstacle) = join(gather(caller, &image, topic, numbers), obstacle).await;
        Ok(explain_all(facts, obstacle))
    })
}

/// `obstacle` is a finding about the validation of schemas, with its advice.
fn explain_all(facts: GatheredFacts, obstacle: Option<(String, String)>) -> Explanation {
    let GatheredFacts { topic, partitions, notes } = facts;
    let mut partitions: Vec<PartitionExplanation> = partitions.iter().map(|one| explain(&topic, one)).collect();
    if let Some((finding, advice)) = obstacle {
        for one in &mut partitions {
            if one.health < Health::Unwritable {
                one.health = Health::Unwritable;
                one.summary = "It waits for a schema.".to_owned();
            }
            one.findings.push(finding.clone());
            one.advice.push(advice.clone());
        }
    }
    let mut counts = BTreeMap::new();
    partitions.iter().for_each(|one| *counts.entry(one.health).or_default() += 1);
    partitions.sort_by_key(|one| (Reverse(one.health), one.partition));
    let omitted = partitions.len().saturating_sub(EXPLAINED_MAX);
    partitions.truncate(EXPLAINED_MAX);
    Explanation { topic: topic.name, broker_id: topic.me.0, counts, partitions, omitted, notes }
}

/// Explains one partition.
fn explain(topic: &TopicFacts, partition: &PartitionFacts) -> PartitionExplanation {
    let mut findings = Findings::new(topic, partition);
    match partition.leader(topic) {
        Some(leader) => with_leader::explain(&mut findings, &leader),
        None => without_leader::explain(&mut findings),
    }
    findings.name_unmovable();
    if let Some(mirror) = &partition.mirror {
        mirror::explain(&mut findings, mirror);
    }
    if let Some(tiers) = &partition.tiers {
        tiered::explain(&mut findings, tiers);
    }
    findings.written
}

/// Returns the operator's steps after a violated invariant on the broker `id`.
pub(crate) fn advice_for_violation(id: millrace_types::BrokerId) -> String {
    format!(
        "This is a bug of Millrace: report it with the log of broker {id}, then restart that broker. If the replica \
         stops again, keep a copy of the data directory, and move the partition to another broker."
    )
}

/// Returns the operator's steps while a replica on the broker `id` opens again.
pub(crate) fn advice_for_reopening(id: millrace_types::BrokerId) -> String {
    format!(
        "Remove that cause. Broker {id} tries again at least every 10 s, and needs no restart. If its files are at \
         fault, stop it and run `millrace repair DIR`."
    )
}
