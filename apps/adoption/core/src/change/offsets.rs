//! Hands the source's offsets to our coordinators (rule E10).

use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{Deliveries, Import, ImportResult};
use millrace_host::{Failure, RetryBudget, routed, together};
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, Image, ItemError};
use millrace_types::{ErrorCode, Offset, TopicPartition};

use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::Group;
use crate::timing::Timing;

/// The codes with which a coordinator refuses an import for good.
const REFUSALS: [(ErrorCode, &str); 5] = [
    (ErrorCode::InconsistentGroupProtocol, "a group of another kind has its id here"),
    (ErrorCode::GroupMaxSizeReached, "its coordinator here is full"),
    (ErrorCode::PolicyViolation, "its coordinator here is full"),
    (ErrorCode::OffsetMetadataTooLarge, "their metadata do not fit into a record of __consumer_offsets"),
    (ErrorCode::FencedStateEpoch, "a later read has overtaken them"),
];

/// Imports the offsets of `groups`, and returns a result for each group that has any. The result has the group's id
/// if the group keeps an offset that it has committed here.
///
/// `image` is our metadata from before the offsets were read. `end` returns a partition's end here, which no import
/// exceeds, or `None` to hold its offsets back.
pub(crate) async fn import(
    here: &dyn LocalCluster,
    timing: Timing,
    image: &Image,
    groups: &[Group],
    end: impl Fn(TopicPartition) -> Option<Offset>,
) -> Vec<Result<Option<String>>> {
    let has_states = image.membership().supports(Feature::SlowJobs);
    let imports = groups.iter().map(|group| {
        let offsets = group.offsets.iter().filter_map(|((topic, index), committed)| {
            let partition = TopicPartition::new(image.topic(topic)?.id, *index);
            let end = end(partition)?;
            let text = match (group.is_share, has_states) {
                (false, _) => committed.metadata.clone(),
                (true, true) => Deliveries::cut(&committed.metadata, end),
                (true, false) => String::new(),
            };
            Some((partition, (committed.offset.min(end), text.into())))
        });
        let offsets = offsets.collect();
        (&group.id, Import { epoch: image.epoch(), is_share: group.is_share, is_restore: false, offsets })
    });
    let mut imports = imports.filter(|(_, import)| !import.offsets.is_empty()).peekable();
    if imports.peek().is_some()
        && here.image().topic(CONSUMER_OFFSETS).is_none()
        && let CommandResult::Failed(error) =
            here.submit(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() }).await
    {
        return vec![Err(error.into())];
    }
    let retry_budget = RetryBudget::new(here, timing.retry_budget);
    together(imports.map(|(group, import)| send(here, retry_budget, group, import))).await
}

pub(crate) async fn send(
    here: &dyn LocalCluster,
    retry_budget: RetryBudget<'_>,
    group: &str,
    import: Import,
) -> Result<Option<String>> {
    let call = RoutedCall::Import { group: group.into(), body: import.encode() };
    let refusals = REFUSALS.map(|(code, _)| code);
    let failure =
        match routed(&|call| here.call(call), retry_budget, call, &refusals, |body| ImportResult::decode(&body).ok())
            .await
        {
            Ok(imported) => return Ok((!imported.kept.is_empty()).then(|| group.to_owned())),
            Err(failure) => failure,
        };
    let (outcome, code) = match failure {
        Failure::Refused(code) => ("cannot be imported", code),
        Failure::Unknown(code) => ("may not have been imported", code),
    };
    let text = |cause: &str| format!("the offsets of group {group} {outcome}: {cause}");
    Err(match REFUSALS.iter().find(|(known, _)| *known == code) {
        Some((ErrorCode::FencedStateEpoch, cause)) => ItemError::new(code, text(cause)).into(),
        Some((_, cause)) => Error::refused(text(cause)),
        None => ItemError::new(code, text(&code.to_string())).into(),
    })
}
