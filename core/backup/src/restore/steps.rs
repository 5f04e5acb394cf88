//! The steps of `millrace restore --from` that only a broker can take. Each step can be repeated.

use millrace_metadata::config::REMOTE_STORAGE_ENABLE;
use millrace_metadata::security::UserCredential;
use millrace_metadata::tiering::{StoreReport, cluster_folder};
use millrace_metadata::{Command, CreateTopics, Image, NewTopic, RestoreTopic};
use millrace_tier::PartitionPath;
use millrace_tier::restore::pinned;
use millrace_types::{generation_above, restore_epoch};
use serde::{Deserialize, Serialize};

use super::settings;
use crate::backup_folder;
use crate::error::{Error, Result};
use crate::format::{Backup, SavedTopic, retention};
use crate::host::Host;

/// A step of a restore.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// Checks that the broker has the same store as the command, and can read the backup.
    Check {
        /// The path of an object that the command has just put.
        probe: String,
        /// The path of the backup.
        backup: String,
        /// Whether the cluster key must open the credentials.
        users: bool,
    },
    /// Lets new stores and the registry begin above all that the lost cluster can have given.
    Begin {
        /// The generation of the restore.
        generation: u32,
    },
    /// Adds the dynamic settings.
    Settings {
        /// The path of the backup.
        backup: String,
    },
    /// Creates a topic. The manifests of a tiered one must be pinned first.
    Topic {
        /// The topic.
        topic: SavedTopic,
        /// The greatest leader epoch in its folder.
        claimed: i32,
        /// Only checks the topic.
        dry_run: bool,
    },
    /// Lets the cluster take restore points again.
    End,
    /// Adds the ACLs, the quotas and the users.
    Security {
        /// The path of the backup.
        backup: String,
        /// Whether the users are restored.
        users: bool,
    },
}

/// The result of the step `topic`. The other steps return the default values.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct StepResult {
    /// Whether the topic was there before this step.
    pub exists: bool,
    /// The leader epoch under which the manifests are pinned.
    pub epoch: i32,
}

/// Takes one step of `millrace restore --from`. `changed` gets a text for the audit log after each change.
///
/// # Errors
/// The store or the metadata log fails, or the step is refused.
pub async fn take_step(host: &dyn Host, step: Step, changed: &dyn Fn(String)) -> Result<StepResult> {
    let image = || host.directory().image();
    let (commands, change) = match step {
        Step::Topic { topic, claimed, dry_run } => return create(host, topic, claimed, dry_run, changed).await,
        Step::Check { probe, backup, users } => {
            if host.get(probe, Some(0..1)).await?.is_none() {
                return Err(refuse("the brokers have another store. Start them with this one as remote.store.url"));
            }
            return read(host, &backup, users).await.map(|_| StepResult::default());
        }
        Step::Begin { generation } => {
            (vec![Command::ReportStore(StoreReport::Restored(generation))], format!("into generation {generation}"))
        }
        Step::End => (vec![Command::ReportStore(StoreReport::RestoreEnded)], "all that is to be restored".to_owned()),
        Step::Settings { backup: path } => {
            (settings::configs(&read(host, &path, false).await?.0, &image()), format!("the settings of {path}"))
        }
        Step::Security { backup: path, users } => {
            let (backup, credentials) = read(host, &path, users).await?;
            (settings::security(&backup, &credentials, &image()), format!("ACLs, quotas or users of {path}"))
        }
    };
    for command in commands {
        host.commit(command).await?;
        changed(format!("restored {change}"));
    }
    Ok(StepResult::default())
}

fn refuse(message: &str) -> Error {
    Error::Refused(message.to_owned())
}

async fn read(host: &dyn Host, path: &str, users: bool) -> Result<(Backup, Vec<UserCredential>)> {
    let gone = || refuse("the backup is gone or corrupt. If the old cluster still runs, stop it");
    let backup = backup_folder::read(host, path).await?.ok_or_else(gone)?;
    let credentials =
        if users { backup.unseal(host.keys().as_ref().map(|(keys, _)| &**keys)) } else { Some(Vec::new()) };
    let advice = "no cluster key of the broker opens the users of the backup. Add the old cluster's key to \
        cluster.key.file, or use --without-users";
    Ok((backup, credentials.ok_or_else(|| refuse(advice))?))
}

async fn create(
    host: &dyn Host,
    saved: SavedTopic,
    claimed: i32,
    validate_only: bool,
    changed: &dyn Fn(String),
) -> Result<StepResult> {
    // A broker that has not heard of the topic yet would let the command claim it again, and so stop its leaders.
    let image = if validate_only { host.latest_image().await? } else { host.directory().image() };
    if saved.folder.as_ref().is_some_and(|path| path.starts_with(&cluster_folder(image.cluster_id()))) {
        let advice = "a cluster with this cluster's id has written it, and their producer ids would collide. Restore \
            into a new cluster with another id";
        return Err(refuse(advice));
    }
    if let Some(topic) = image.topic(&saved.name) {
        if saved.folder.is_some() && topic.tiering.folder.as_ref().map(|own| &own.path) != saved.folder.as_ref() {
            return Err(Error::NameTaken);
        }
        return Ok(StepResult { exists: true, epoch: restore_epoch(topic.first_generation) });
    }
    let (topic, generation) = (new_topic(&saved, &image), generation_above(claimed));
    // Only a user who may write to the store can take a folder over. It may belong to another cluster that runs.
    if let Some(folder) = saved.folder.as_ref().filter(|_| !validate_only) {
        let found =
            host.get(PartitionPath::new(folder, 0).manifest(pinned(restore_epoch(generation))), Some(0..1)).await?;
        found.ok_or_else(|| refuse("its folder is not claimed. Use `millrace restore --from`"))?;
    }
    let command = match saved.folder {
        Some(path) => Command::RestoreTopic(RestoreTopic { topic, path, generation, validate_only }),
        None => Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only }),
    };
    host.commit(command).await?;
    if !validate_only {
        changed(format!("restored topic {}", saved.name));
    }
    Ok(StepResult { exists: false, epoch: restore_epoch(generation) })
}

fn new_topic(saved: &SavedTopic, image: &Image) -> NewTopic {
    let (defaults, mut configs) = (retention(&image.defaults().topic), saved.retention.clone());
    // A shorter default of this cluster would delete the restored records at once.
    configs.retain(|key, value| defaults.get(key) != Some(value));
    configs.extend(saved.overrides.clone());
    configs.remove(REMOTE_STORAGE_ENABLE.name);
    NewTopic {
        partitions: saved.partitions,
        replication_factor: saved.replication_factor,
        configs: configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        ..NewTopic::with_defaults(&saved.name)
    }
}
