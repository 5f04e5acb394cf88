//! Gives a group here the settings that it has at the source.

use std::collections::BTreeMap;

use millrace_metadata::{
    Command, CommandResult, ConfigOperation, ConfigResource, Image, ItemError, ResourceChange, SetConfigs, TopicIds,
};
use millrace_mutation::mutation;

use crate::error::{Error, Result};
use crate::host::LocalCluster;

type Values = BTreeMap<String, String>;

/// Sets as many of `theirs` as this cluster takes. A queue loses its other keys, and any other group keeps them.
#[mutation(QueueWithoutSettings => Ok(()))]
pub(super) async fn set(
    here: &dyn LocalCluster,
    id: &str,
    mirror: &str,
    theirs: &Values,
    is_queue: bool,
) -> Result<()> {
    let image = here.image();
    let present = image.group_configs().get(id).cloned().unwrap_or_default();
    let mut kept = present.clone();
    kept.retain(|key, _| !is_queue || theirs.contains_key(key));
    let mut wanted = kept.clone();
    wanted.extend(theirs.clone());
    if wanted == present || image.topic(mirror).is_none_or(|topic| !topic.is_mirror()) {
        return Ok(());
    }
    if let Some(own) = image.queue_topics(id).into_iter().find(|topic| !topic.is_mirror()) {
        return Err(Error::refused(format!("queue {id} has other settings here, where it reads topic {}", own.name)));
    }
    let mut refused = Vec::new();
    if check(&image, id, &wanted).is_err() {
        // After a forced promotion, a queue with a lower limit is better than one without dead letters.
        wanted = kept;
        for (key, value) in theirs {
            let mut next = wanted.clone();
            next.insert(key.clone(), value.clone());
            match check(&image, id, &next) {
                Ok(_) => wanted = next,
                Err(error) => refused.push(format!("group {id} has {key}={value}: {}", error.message)),
            }
        }
    }
    if check(&image, id, &wanted).map_err(|error| Error::refused(format!("group {id}: {}", error.message)))? {
        outcome(here.submit(command(id, &wanted)).await)?;
    }
    if refused.is_empty() { Ok(()) } else { Err(Error::Refused(refused)) }
}

/// Whether `values` change the group's settings.
fn check(image: &Image, id: &str, values: &Values) -> std::result::Result<bool, ItemError> {
    let planned = millrace_metadata::plan(image, &mut TopicIds::new(0), command(id, values));
    outcome(planned.result)?;
    Ok(planned.entry.is_some())
}

fn command(id: &str, values: &Values) -> Command {
    let values = values.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    let resource = ConfigResource::Group(id.to_owned());
    let operation = ConfigOperation::Replace(values);
    Command::SetConfigs(SetConfigs { resources: vec![ResourceChange { resource, operation }], validate_only: false })
}

fn outcome(result: CommandResult) -> std::result::Result<(), ItemError> {
    match result {
        CommandResult::Failed(error) => Err(error),
        CommandResult::SetConfigs(items) => items.into_iter().try_for_each(|(_, outcome)| outcome),
        _ => Ok(()),
    }
}
