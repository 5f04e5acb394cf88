//! The series of the cluster, a broker, a topic or a group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, ErrorCode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::latest;
use super::points::{Points, SeriesQuery};
use super::series::{SLOT_MS, Slot, Span};
use super::state::History;
use super::tables::Subject;
use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::missing::Missing;

/// A slot is shown this long after its time. Earlier, a sum would lack the brokers that are still sampling.
const SETTLING_MS: i64 = 2_000;

/// The series that a request asks for; that of the cluster without `topic`, `group` and `broker`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub struct HistoryOptions {
    /// `1h`, the default, or `24h`.
    #[serde(default)]
    #[param(value_type = Option<String>)]
    range: Span,
    /// The name of a topic.
    topic: Option<String>,
    /// The id of a group.
    group: Option<String>,
    /// The id of a broker.
    broker: Option<i32>,
}

/// Figures over time.
#[derive(Debug, Serialize, ToSchema)]
pub struct HistoryPoints {
    /// The time of the first point.
    start_ms: i64,
    /// The time between two points.
    step_ms: i64,
    /// The points of each figure, oldest first. An unknown point is `null`.
    series: BTreeMap<String, Vec<Option<f64>>>,
    /// The brokers that have not answered. Their part of a group is missing, and a topic has no points from
    /// before their end.
    missing: Vec<Missing>,
}

/// Traffic, latency, sizes or lag in the last hour or day.
pub fn series(caller: Caller, options: HistoryOptions) -> Reply<'static, HistoryPoints> {
    Box::pin(async move {
        let (subject, sources) = sources(&caller, &options).await?;
        let caller = &caller;
        let span = options.range;
        let steps = &span.until(Slot::try_from((caller.host.now().wall - SETTLING_MS) / SLOT_MS).unwrap_or(0));
        let image = &caller.node.directory.image();
        let read = |(broker, key): (BrokerId, String)| async move {
            let wanted = SeriesQuery { subject, key, span, steps: steps.clone() };
            let answer =
                if image.broker(broker).is_some() { wanted.ask(caller, broker).await } else { Ok(Points::new()) };
            let missing =
                answer.as_ref().err().map(|error| Missing { broker: Some(broker.0), reason: error.message().into() });
            let totals = SeriesQuery { subject: Subject::Broker, key: broker.to_string(), ..wanted };
            let copy = totals.read(&caller.state::<History>().tables.lock());
            let (copy, lost) = match subject {
                Subject::Broker => (copy, Points::new()),
                Subject::Topic if missing.is_some() => (Points::new(), copy),
                _ => (Points::new(), Points::new()),
            };
            ([answer.unwrap_or_default(), copy], missing, lost)
        };
        let (parts, missing, lost): (Vec<_>, Vec<_>, Vec<_>) =
            join_all(sources.into_iter().map(read)).await.into_iter().collect();
        let series = subject.columns().iter().enumerate().map(|(at, column)| {
            let points = (0..steps.clone().count())
                .map(|step| combine(&parts, step, at, column.is_peak).filter(|_| !is_lost(&lost, step)));
            (column.name.to_owned(), points.collect())
        });
        let step_ms = i64::from(span.slots()) * SLOT_MS;
        let start_ms = i64::from(*steps.start()) * step_ms;
        let missing = missing.into_iter().flatten().collect();
        Ok(HistoryPoints { start_ms, step_ms, series: series.collect(), missing })
    })
}

/// Whether a broker that does not answer was running at `step` or later, by the copies of its totals. A sum without its part would
/// be too low, and the traffic that the others have taken over since would look like a surge.
fn is_lost(totals: &[Points], step: usize) -> bool {
    totals.iter().any(|points| points.iter().skip(step).flatten().any(Option::is_some))
}

/// Combines one point of all brokers. Each part has a broker's own points, and a copy that fills their gaps.
fn combine(parts: &[[Points; 2]], step: usize, column: usize, is_peak: bool) -> Option<f64> {
    let values = parts.iter().filter_map(|part| part.iter().find_map(|points| *points.get(step)?.get(column)?));
    let value = values.reduce(|all, one| if is_peak { all.max(one) } else { all + one })?;
    Some((value * 1_000.0).round() / 1_000.0)
}

/// Checks the permission. Returns the brokers that may have a part of the series, each with the key of that part.
async fn sources(
    caller: &Caller,
    options: &HistoryOptions,
) -> Result<(Subject, Vec<(BrokerId, String)>), ServiceError> {
    let image = caller.node.directory.image();
    let of_all = |key: &str| -> Vec<_> { image.brokers().keys().map(|broker| (*broker, key.to_owned())).collect() };
    match (&options.topic, &options.group, options.broker) {
        (Some(name), None, None) => {
            caller.require(Operation::Describe, ResourceType::Topic, name)?;
            let missing =
                || ServiceError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}"));
            Ok((Subject::Topic, of_all(&image.topic(name).ok_or_else(missing)?.id.to_string())))
        }
        (None, Some(id), None) => {
            caller.require(Operation::Describe, ResourceType::Group, id)?;
            // The series is a total, from which the topics that the user may not describe cannot be taken out.
            let is_whole = caller.may_do_everything()
                || latest::groups(caller, |other| other == id).await.0.values().any(|group| group.is_whole);
            Ok((Subject::Group, if is_whole { of_all(id) } else { Vec::new() }))
        }
        (None, None, wanted) => {
            caller.require_on_cluster(Operation::Describe)?;
            // The past of a removed broker still belongs to the past of the cluster.
            let tables = caller.state::<History>().tables.lock();
            let copied = tables.of(Subject::Broker).keys().filter_map(|key| key.parse().ok().map(BrokerId));
            let mut brokers: BTreeSet<BrokerId> = image.brokers().keys().copied().chain(copied).collect();
            brokers.retain(|broker| wanted.is_none_or(|wanted| wanted == broker.0));
            if let Some(id) = wanted.filter(|_| brokers.is_empty()) {
                return Err(ServiceError::missing(
                    ErrorCode::BrokerIdNotRegistered,
                    format!("there is no broker {id}"),
                ));
            }
            Ok((Subject::Broker, brokers.into_iter().map(|broker| (broker, broker.to_string())).collect()))
        }
        _ => Err(ServiceError::bad(&"name only one of topic, group and broker")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_are_added_up_and_a_copy_fills_only_gaps() {
        let points = |values: &[Option<f64>]| -> Points { values.iter().map(|value| vec![*value]).collect() };
        let alive = [points(&[Some(1.0), None, None]), points(&[Some(50.0), Some(2.0), None])];
        let parts = [alive, [Points::new(), points(&[Some(10.0), None, None])]];
        assert_eq!([0, 1, 2].map(|step| combine(&parts, step, 0, false)), [Some(11.0), Some(2.0), None]);
        assert_eq!(combine(&parts, 0, 0, true), Some(10.0));
        assert_eq!([0, 1, 2].map(|step| is_lost(&[points(&[None, Some(1.0), None])], step)), [true, true, false]);
    }
}
