//! Hands the source's offsets to our coordinators (rule E10).

use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{Import, Imported};
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, Image, ItemError};
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use crate::error::{Error, Result};
use crate::host::Here;
use crate::source::{Group, together};
use crate::timing::Timing;

/// Imports the offsets of `groups`, and returns a result for each group that has any. The result has the group's id
/// if the group keeps an offset that it has committed here.
///
/// `image` is our metadata from before the offsets were read. `end` returns a partition's end here, which no import
/// exceeds, or `None` to hold its offsets back.
pub(crate) async fn import(
    here: &dyn Here,
    timing: Timing,
    image: &Image,
    groups: &[Group],
    end: impl Fn(TopicPartition) -> Option<Offset>,
) -> Vec<Result<Option<String>>> {
    let imports = groups.iter().map(|group| {
        let offsets = group.offsets.iter().filter_map(|((topic, index), committed)| {
            let partition = TopicPartition::new(image.topic(topic)?.id, *index);
            Some((partition, (committed.offset.min(end(partition)?), committed.metadata.as_str().into())))
        });
        (&group.id, Import { epoch: image.epoch(), is_share: group.is_share, offsets: offsets.collect() })
    });
    let mut imports = imports.filter(|(_, import)| !import.offsets.is_empty()).peekable();
    if imports.peek().is_some()
        && here.image().topic(CONSUMER_OFFSETS).is_none()
        && let CommandResult::Failed(error) =
            here.command(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() }).await
    {
        return vec![Err(error.into())];
    }
    let deadline = here.now().instant.after(timing.patience);
    together(imports.map(|(group, import)| send(here, timing, deadline, group, import))).await
}

pub(super) async fn send(
    here: &dyn Here,
    timing: Timing,
    deadline: Instant,
    group: &str,
    import: Import,
) -> Result<Option<String>> {
    let call = RoutedCall::Import { group: group.into(), body: import.encode() };
    let failure = |cause: &str| format!("the offsets of group {group} cannot be imported: {cause}");
    loop {
        let code = match here.call(call.clone()).await {
            RoutedAnswer::Failed(code) => code,
            RoutedAnswer::Data(body) if Imported::decode(&body).is_ok_and(|done| !done.kept.is_empty()) => {
                return Ok(Some(group.to_owned()));
            }
            _ => return Ok(None),
        };
        let cause = match code {
            ErrorCode::InconsistentGroupProtocol => "a group of another kind has its id here",
            ErrorCode::GroupMaxSizeReached | ErrorCode::PolicyViolation => "its coordinator here is full",
            ErrorCode::OffsetMetadataTooLarge => "their metadata do not fit into a record of __consumer_offsets",
            ErrorCode::FencedStateEpoch => {
                return Err(ItemError::new(code, failure("a later read has overtaken them")).into());
            }
            _ if here.now().instant >= deadline => return Err(ItemError::new(code, failure(&code.to_string())).into()),
            _ => {
                here.sleep(timing.poll).await;
                continue;
            }
        };
        return Err(Error::refused(failure(cause)));
    }
}
