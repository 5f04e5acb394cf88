//! Plans the moves of a change that has not been made, with the sizes that the brokers have reported.

use std::sync::Arc;

use millrace_host::Pool;
use millrace_metadata::membership::{MembershipCommand, MembershipResult, Move, OperationKind};
use millrace_metadata::moves::{PlannedMove, Planner, UnreachableBrokers};
use millrace_metadata::{Command, CommandResult, TopicIds};
use millrace_types::TopicPartition;

use super::holdings::Estimates;
use super::survey::{Survey, survey};
use crate::caller::Caller;
use crate::error::ServiceError;
use crate::moves::MovesPreview;

/// Returns the moves that an operation would make if it began now, or the refusal that it would get.
pub async fn preview_operation(
    caller: &Caller,
    kind: OperationKind,
    bytes_per_second: Option<u64>,
) -> Result<MovesPreview, ServiceError> {
    let survey = survey(caller).await?;
    let mut image = caller.node.directory.image();
    let plan = move || {
        let command = Command::Membership(MembershipCommand::Begin { kind, bytes_per_second });
        let planned = millrace_metadata::plan(&image, &mut TopicIds::new(0), command);
        let number = match planned.result {
            CommandResult::Membership(MembershipResult::Begun(number)) => number,
            CommandResult::Failed(error) => return Err(ServiceError::of_membership(error)),
            _ => return Err(ServiceError::unexpected_result()),
        };
        if let Some(entry) = &planned.entry {
            let applied = millrace_metadata::apply(Arc::make_mut(&mut image), entry);
            applied.map_err(|error| ServiceError::internal(error.to_string()))?;
        }
        let operation = match image.membership().operations.get(&number) {
            Some(operation) if !matches!(kind, OperationKind::Drain { .. }) => operation.clone(),
            _ => return Ok(MovesPreview::default()),
        };
        let estimates = estimates(&survey);
        let avoided = survey.brokers.down.iter().copied().collect();
        let absent = UnreachableBrokers { avoided, ..UnreachableBrokers::default() };
        let levels = matches!(kind, OperationKind::Rebalance { .. });
        let mut planner = Planner::new(Arc::clone(&image), operation, absent, levels).with_space(estimates.space());
        let plan = planner.advance(usize::MAX, &|at| estimates.load(&image, at)).unwrap_or_default();
        Ok(MovesPreview::new(&image, &plan.moves, plan.unplaced))
    };
    caller.host.work(Pool::Blocking, plan).await?
}

/// Adds to each move the bytes that it would copy.
pub(crate) async fn preview_moves(caller: &Caller, steps: Vec<Move>) -> Result<MovesPreview, ServiceError> {
    let survey = survey(caller).await?;
    let image = caller.node.directory.image();
    let estimates = estimates(&survey);
    let planned = steps.into_iter().map(|step| {
        let copies = step.to.iter().filter(|id| !step.from.contains(id)).count() as u64;
        let bytes = estimates.load(&image, TopicPartition::new(step.topic, step.partition)).bytes;
        PlannedMove { step, bytes: bytes.saturating_mul(copies) }
    });
    Ok(MovesPreview::new(&image, &planned.collect(), 0))
}

fn estimates(survey: &Survey) -> Estimates<'_> {
    let reports = survey.brokers.reports.iter();
    Estimates::new(reports.filter_map(|(id, report)| Some((*id, report.holdings.as_ref()?))).collect())
}
