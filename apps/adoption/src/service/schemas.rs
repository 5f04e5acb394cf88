//! Reads the `_schemas` of an adoption's source. It names the things in it that the registry would not serve, and the
//! ids that a copy of it would give to other schemas.

use std::sync::Arc;
use std::time::Duration;

use millrace_app_registry::service::pages::{self, PAGE_BYTES, max_bytes};
use millrace_host::{Brokers, EARLIEST, FetchLimits, LATEST, LeaderClient, Pool, Read, RetryBudget};
use millrace_metadata::SCHEMAS;
use millrace_mirror::source;
use millrace_protocol::legacy::upgrade;
use millrace_schemas::registry::{Position, Registry};
use millrace_services::caller::Caller;
use millrace_services::caller_client::CallerClient;
use millrace_services::error::{ServiceError, StatusCode};
use tokio::sync::Mutex;

/// The time after which the plan says that it has not checked all.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The most lines about single schemas and settings.
const LINES_MAX: usize = 30;

/// Held during a survey, which keeps all schemas in memory.
#[derive(Default)]
struct SurveyGuard(Mutex<()>);

/// Returns lines for the list of things that a link does not carry.
pub(super) async fn survey(caller: &Caller, source: &dyn Brokers) -> Vec<String> {
    let mut lines = Vec::new();
    let mut count = 0;
    let mut add = |line: String| {
        count += 1;
        lines.extend((count <= LINES_MAX).then_some(line));
    };
    let outcome = caller.host.within(TIME_LIMIT, look(caller, source, &mut add)).await;
    lines.extend((count > LINES_MAX).then(|| format!("{} more things in {SCHEMAS}", count - LINES_MAX)));
    let failure = outcome.unwrap_or_else(|| Err(format!("that takes more than {} s", TIME_LIMIT.as_secs()))).err();
    lines.extend(failure.map(|cause| format!("possibly more in {SCHEMAS}, which was not checked to its end: {cause}")));
    if !caller.has_registry() {
        lines.push("the registry's HTTP API, until the brokers have schema.registry.enable=true".to_owned());
    }
    lines
}

/// Refuses to replace this registry's topic by the source's, if records with its ids would then be decoded wrongly.
pub(super) async fn check_recopy(caller: &Caller, source: &dyn Brokers) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let Some(topic) = image.topic(SCHEMAS).filter(|topic| topic.partition_count() == 1) else { return Ok(()) };
    let remedy = if caller.has_registry() && !topic.is_mirror() {
        "these versions by `millrace schema delete SUBJECT VERSION --permanent`"
    } else {
        "this cluster's topic by `millrace topic delete _schemas`"
    };
    let compare = async {
        let _alone = caller.state::<SurveyGuard>().0.lock().await;
        let ours = load(caller, &CallerClient::new(&caller.as_broker()), &mut |_| {}).await?.view();
        // A registry without ids needs no comparison, so the source's may then be unreadable.
        if !ours.has_ids() {
            return Ok(Vec::new());
        }
        let theirs = load(caller, source, &mut |_| {}).await?.view();
        caller.host.work(Pool::Parser, move || ours.ids_contested_by(&theirs)).await.map_err(|error| error.to_string())
    };
    let text = match caller.host.within(TIME_LIMIT, compare).await.unwrap_or_else(|| Err("that takes too long".into()))
    {
        Ok(ids) if ids.is_empty() => return Ok(()),
        Ok(ids) => {
            let some: Vec<String> = ids.iter().take(10).map(|(id, subject)| format!("{id} of {subject}")).collect();
            format!(
                "the source gives {} of this registry's ids to other schemas, or will, such as {}. Records with them \
                 would be decoded wrongly. Delete these records, and then {remedy}",
                ids.len(),
                some.join(", ")
            )
        }
        Err(cause) => format!("the ids in {SCHEMAS} cannot be compared with those of the source: {cause}"),
    };
    Err(ServiceError::new(StatusCode::CONFLICT, "SCHEMA_IDS_DIFFER", text))
}

async fn look(caller: &Caller, source: &dyn Brokers, add: &mut dyn FnMut(String)) -> Result<(), String> {
    let _alone = caller.state::<SurveyGuard>().0.lock().await;
    let view = Arc::new(load(caller, source, add).await?.view());
    let mut from = Some(0);
    while let Some(first) = from {
        let view = Arc::clone(&view);
        let step =
            caller.host.work(Pool::Parser, move || view.survey(first)).await.map_err(|error| error.to_string())?;
        let (lines, next) = step.map_err(|error| error.to_string())?;
        lines.into_iter().for_each(&mut *add);
        from = next;
    }
    Ok(())
}

async fn load(caller: &Caller, brokers: &dyn Brokers, add: &mut dyn FnMut(String)) -> Result<Registry, String> {
    let cluster = source::cluster(brokers).await.map_err(|error| error.to_string())?;
    let topic = cluster.topics.get(SCHEMAS).filter(|topic| topic.leaders.len() == 1);
    let leader = topic.ok_or("the registry needs it with exactly one partition")?.leader(0);
    let ask = LeaderClient { brokers, leaders: &|_: &str, _| leader, retry_budget: RetryBudget::NONE };
    let offset =
        async |at| ask.list_offsets(&[(SCHEMAS, 0)], at, false).await.remove(0).map_err(|failure| failure.reason());
    let mut from = Position { offset: offset(EARLIEST).await?.0, epoch: -1 };
    let end = offset(LATEST).await?.0;
    let mut registry = Registry::default();
    let mut skipped = 0;
    let limit = max_bytes(caller);
    registry.within(limit);
    while from.offset < end {
        let reads = [Read { partition: 0, offset: from.offset, last_epoch: -1, max_bytes: PAGE_BYTES }];
        let limits = FetchLimits { max_bytes: PAGE_BYTES, wait: Duration::from_secs(1), is_committed: false };
        let fetched = ask.fetch(SCHEMAS, &reads, limits).await.answers.remove(0).map_err(|failure| failure.reason())?;
        let replay = move || {
            let page = pages::page(upgrade(fetched.records.unwrap_or_default()), from, end)
                .map_err(|error| error.to_string())?;
            let skipped = registry.replay(&page).map_err(|error| error.to_string())?;
            Ok::<_, String>((registry, page.next, skipped))
        };
        let more;
        (registry, from, more) = caller.host.work(Pool::Parser, replay).await.map_err(|error| error.to_string())??;
        skipped += more;
        if registry.bytes() > limit {
            return Err(format!("it needs more than the {} MiB of schema.registry.max.bytes", limit >> 20));
        }
    }
    if skipped > 0 {
        add(format!(
            "{skipped} records of {SCHEMAS} that have no meaning here, such as those of exporters and associations"
        ));
    }
    Ok(registry)
}
