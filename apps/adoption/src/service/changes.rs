//! Plans, starts and ends a link, and promotes or recopies its topics.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::SCHEMAS;
use millrace_mirror::plan::{self, Selection};
use millrace_mirror::promotion::{self, Dropped, PromotionOrder};
use millrace_mirror::readiness::{self, Condition};
use millrace_mirror::timing::Timing;
use millrace_services::caller::Caller;
use millrace_services::caller_client::CallerClient;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::Deserialize;
use tokio::sync::{Mutex, oneshot};
use utoipa::IntoParams;

use super::connect::{connect, source, source_or_cause};
use super::documents::{
    AdoptionPlan, AdoptionReadiness, CheckRequest, NewLink, OffsetRange, Promoted, PromotionRequest, Recopied,
    RecopyRequest, conditions,
};
use super::error::refusal;
use super::executor::Here;

/// The most changes that run on a broker at a time.
const CHANGES_MAX: usize = 16;

/// The milliseconds for which a promotion can let the source stand still. Clients expect an answer within 70 s.
const STILL_MS: RangeInclusive<u64> = 1_000..=15_000;

#[derive(Default)]
struct Changes {
    /// Each change in progress holds a clone.
    slots: Arc<()>,
    /// Held during a catch-up, so that many of them do not burden the source.
    catching_up: Mutex<()>,
}

/// The options of the end of a link.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub struct EndOptions {
    /// Ends the link although mirrors exist. They stay readable.
    #[serde(default)]
    keep_mirrors: bool,
    /// The names of the conditions that need not hold, separated by commas.
    #[serde(default)]
    waive: String,
    /// Answers with the conditions that were waived or noted, and not with 204.
    #[serde(default)]
    pub report: bool,
}

/// Runs `change` to its end although the client may leave. So it reaches the audit log, and leaves no fence behind.
async fn detached<T: 'static>(
    caller: Caller,
    change: impl AsyncFnOnce(&Caller) -> Result<T, ServiceError> + 'static,
) -> Result<T, ServiceError> {
    let slot = Arc::clone(&caller.state::<Changes>().slots);
    if Arc::strong_count(&slot) > CHANGES_MAX + 1 {
        let message = format!("this broker already runs {CHANGES_MAX} changes of the adoption; try again shortly");
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNDER_WAY", message));
    }
    let host = Arc::clone(&caller.host);
    let (reply, task) = oneshot::channel();
    host.spawn(Box::pin(async move {
        let _slot = slot;
        let log = |error: &ServiceError| tracing::info!(request = caller.request, %error, "a request has failed");
        let _has_left = reply.send(change(&caller).await.inspect_err(log));
    }));
    task.await.map_err(|error| ServiceError::internal(error.to_string()))?
}

/// Checks the addresses, and returns the link's name, its pattern, and that of the topics to leave out.
fn complete(caller: &Caller, wanted: &NewLink) -> Result<[String; 3], ServiceError> {
    plan::check_addresses(&wanted.addresses).map_err(refusal)?;
    let image = caller.host.image();
    let known = image
        .link()
        .map_or(["source", ".*", ""], |link| [&link.name, &link.pattern, &link.exclude].map(String::as_str));
    let wanted = [&wanted.name, &wanted.pattern, &wanted.exclude];
    Ok(std::array::from_fn(|at| wanted[at].as_deref().unwrap_or(known[at]).to_owned()))
}

/// The part of a line of the audit log about `waived`.
pub(super) fn waiving(waived: &[Condition]) -> String {
    let names: Vec<&str> = waived.iter().map(|one| one.name()).collect();
    if names.is_empty() { String::new() } else { format!(", waiving {}", names.join(", ")) }
}

/// Reads another cluster, and lists the things that a link would copy or leave out.
pub fn plan_link(caller: Caller, wanted: NewLink) -> Reply<'static, AdoptionPlan> {
    Box::pin(async move {
        let [_, pattern, exclude] = &complete(&caller, &wanted)?;
        let source = connect(&caller, &wanted.addresses, None)?;
        let mut plan = plan::plan(&*source, &Here(&caller), Selection { pattern, exclude }).await.map_err(refusal)?;
        if plan.topics.iter().map(|topic| &topic.name).chain(&plan.existing).any(|name| name == SCHEMAS) {
            plan.not_carried.extend(super::schemas::survey(&caller, &*source).await);
        }
        Ok(plan.into())
    })
}

/// Starts to follow another cluster, or changes the addresses or the pattern of the link to it.
pub fn start(caller: Caller, wanted: NewLink) -> Reply<'static, AdoptionPlan> {
    Box::pin(async move {
        let [name, pattern, exclude] = complete(&caller, &wanted)?;
        let addresses = wanted.addresses;
        let change = async move |caller: &Caller| {
            let topics = Selection { pattern: &pattern, exclude: &exclude };
            let plan = plan::start(&*connect(caller, &addresses, None)?, &Here(caller), &name, &addresses, topics)
                .await
                .map_err(refusal)?;
            caller.changed(format!(
                "linked the topics {pattern} of cluster {} at {}",
                plan.cluster_id,
                addresses.join(",")
            ));
            Ok(plan.into())
        };
        detached(caller, change).await
    })
}

/// Reads the source afresh, waits for its records, and imports the offsets of its groups.
pub fn catch_up(caller: Caller, wanted: CheckRequest) -> Reply<'static, AdoptionReadiness> {
    Box::pin(async move {
        let waived = conditions(wanted.waive.iter().map(String::as_str))?;
        let _alone = caller.state::<Changes>().catching_up.lock().await;
        let unmet = readiness::level(&*source_or_cause(&caller), &Here(&caller), Timing::default(), &waived)
            .await
            .map_err(refusal)?;
        let mut outcome = AdoptionReadiness::from(unmet);
        // The texts name topics and groups, which the user may not be allowed to see.
        if !caller.may(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            for one in &mut outcome.unmet {
                one.message = format!("[{}] does not hold; ALTER on the cluster shows the cases", one.name);
            }
        }
        Ok(outcome)
    })
}

/// Ends the link.
pub fn end(caller: Caller, options: EndOptions) -> Reply<'static, AdoptionReadiness> {
    Box::pin(async move {
        let keep_mirrors = options.keep_mirrors;
        let waived = conditions(options.waive.split(','))?;
        let change = async move |caller: &Caller| {
            let unmet =
                promotion::end(&*source_or_cause(caller), &Here(caller), Timing::default(), keep_mirrors, &waived)
                    .await
                    .map_err(refusal)?;
            caller.changed(format!("ended the link to the source{}", waiving(&waived)));
            Ok(unmet.into())
        };
        detached(caller, change).await
    })
}

/// Makes mirrors writable, for good.
pub fn promote(caller: Caller, wanted: PromotionRequest) -> Reply<'static, Promoted> {
    Box::pin(async move {
        let PromotionRequest { topics, all, fence, accept_loss, waive, still_ms } = wanted;
        let waived = conditions(waive.iter().map(String::as_str))?;
        let mut timing = Timing::default();
        if still_ms.is_some_and(|ms| !STILL_MS.contains(&ms)) {
            return Err(ServiceError::bad(&"the source must stand still for 1 s to 15 s"));
        }
        timing.still = still_ms.map_or(timing.still, Duration::from_millis);
        if all != topics.is_empty() {
            return Err(ServiceError::bad(&"name either `topics` or `all`"));
        }
        if fence && accept_loss {
            return Err(ServiceError::bad(
                &"a promotion that accepts a loss does not contact the source, so it cannot fence",
            ));
        }
        let change = async move |caller: &Caller| {
            let chosen = (!all).then_some(&topics[..]);
            let before = caller.host.image();
            let (done, manner) = if accept_loss {
                (promotion::force(&Here(caller), timing, chosen).await, "accepting a loss")
            } else {
                let done = promotion::promote(
                    &*source(caller)?,
                    &Here(caller),
                    timing,
                    PromotionOrder { topics: chosen, fence, waived: &waived },
                )
                .await;
                (done, if fence { "with a fence and a check" } else { "with a check" })
            };
            // An order holds although the wait for its cuts may have failed.
            let after = caller.host.image();
            let named = topics.iter().filter_map(|name| before.topic(name));
            let mirrors = named.chain(before.topics().filter(|_| all)).filter(|topic| topic.is_mirror());
            let ordered = mirrors.filter_map(|topic| after.topic_by_id(topic.id)).filter(|topic| !topic.is_mirror());
            let names: Vec<&str> = ordered.map(|topic| &*topic.name).collect();
            if !names.is_empty() {
                caller.changed(format!("promoted, {manner}{}: {}", waiving(&waived), names.join(", ")));
            }
            let promotion::Promoted { partitions, unmet, .. } =
                review(caller, done.map_err(refusal)?, accept_loss).await;
            Ok(Promoted {
                partitions: partitions.into_iter().map(Into::into).collect(),
                unmet: unmet.into_iter().map(Into::into).collect(),
            })
        };
        detached(caller, change).await
    })
}

async fn review(caller: &Caller, mut done: promotion::Promoted, is_forced: bool) -> promotion::Promoted {
    let broker = caller.as_broker();
    let source = (!is_forced).then(|| source_or_cause(caller));
    let unmet = promotion::review(source.as_deref(), &CallerClient::new(&broker), &Here(caller), &done).await;
    done.unmet.extend(unmet);
    done
}

/// Deletes a topic here, and mirrors it anew.
pub fn recopy(caller: Caller, wanted: RecopyRequest) -> Reply<'static, Recopied> {
    Box::pin(async move {
        let RecopyRequest { topic, confirm } = wanted;
        caller.require(Operation::Delete, ResourceType::Topic, &topic)?;
        let change = async move |caller: &Caller| {
            if confirm && topic == SCHEMAS {
                super::schemas::check_recopy(caller, &*source(caller)?).await?;
            }
            let outcome = promotion::recopy(
                &*source(caller)?,
                &Here(caller),
                &topic,
                &CallerClient::new(&caller.as_broker()),
                confirm,
            )
            .await
            .map_err(refusal)?;
            if outcome.done {
                caller.changed(format!("deleted topic {topic}, to copy it anew"));
            }
            let range = |Dropped { partition, from, to }| OffsetRange { topic: topic.clone(), partition, from, to };
            Ok(Recopied { done: outcome.done, dropped: outcome.dropped.into_iter().map(range).collect() })
        };
        detached(caller, change).await
    })
}
