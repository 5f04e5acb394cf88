//! The steps of `millrace restore --from` that only a broker can take. Each step can be repeated.

use millrace_host::Host;
use millrace_metadata::config::{REMOTE_STORAGE_ENABLE, derived};
use millrace_metadata::membership::{Feature, MembershipCommand};
use millrace_metadata::security::UserCredential;
use millrace_metadata::tiering::{CopySource, Folder, StoreReport, cluster_folder};
use millrace_metadata::{Command, CreateTopics, Image, NewTopic, RestoreTopic};
use millrace_tier::PartitionPath;
use millrace_tier::restore::pinned;
use millrace_types::{SchemaIdRanges, generation_above, restore_epoch};
use serde::{Deserialize, Serialize};

use super::copies::{self, Present};
use super::settings;
use crate::backup_folder;
use crate::error::{Error, Result};
use crate::format::{Backup, SavedGroup, SavedTopic, retention};
use crate::host::HostExt;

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
    /// Keeps the registry from choosing an id that the lost cluster may have given.
    SchemaIds {
        /// The ranges in which the lost cluster has had ids.
        ranges: SchemaIdRanges,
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
        /// The point from which it is copied, or nothing for the uploaded records; `None` for a takeover.
        #[serde(default)]
        copied_from: Option<String>,
    },
    /// Returns the results of earlier restores.
    Survey,
    /// Checks that the cluster key opens these credentials.
    Keys {
        /// The sealed credentials of a backup.
        sealed: Option<String>,
    },
    /// Chooses and returns the generation of a copy, and begins as `begin` does.
    Register {
        /// The folder of the lost cluster.
        from: String,
        /// The lowest generation.
        least: u32,
    },
    /// Returns the new folder of a topic.
    Copy {
        /// The name of the topic.
        name: String,
        /// Its records.
        source: CopySource,
        /// The generation of the restore.
        generation: u32,
    },
    /// Puts an object of a copy, for a command that cannot write to the cluster's store.
    Put {
        /// The path.
        path: String,
        /// One part of the bytes, in Base64.
        data: String,
        /// The index of that part.
        part: u8,
        /// The number of parts.
        parts: u8,
    },
    /// Returns whether such an object exists.
    Has {
        /// The path.
        path: String,
    },
    /// Gives a share group its settings, and its deliveries in restored topics.
    ShareGroup {
        /// The id.
        id: String,
        /// The offsets.
        group: SavedGroup,
        /// The path of a backup that has the group instead, if it is too large for a request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        backup: Option<String>,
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

/// The result of a step. A value that the step does not return is the default.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StepResult {
    /// Whether the topic was there before this step.
    pub exists: bool,
    /// The leader epoch under which the manifests are pinned.
    pub epoch: i32,
    /// The result of `register`.
    pub generation: u32,
    /// That of `copy`.
    pub folder: String,
    /// That of `survey`.
    pub present: Present,
}

/// Takes one step of `millrace restore --from`. `changed` gets a text for the audit log after each change.
///
/// # Errors
/// The store or the metadata log fails, or the step is refused.
pub async fn take_step(host: &dyn Host, step: Step, changed: &dyn Fn(String)) -> Result<StepResult> {
    let image = || host.directory().image();
    let mut result = StepResult::default();
    let begin = |generation| {
        (vec![Command::ReportStore(StoreReport::Restored(generation))], format!("into generation {generation}"))
    };
    let (commands, change) = match step {
        Step::Topic { topic, claimed, dry_run, copied_from } => {
            return create(host, topic, (claimed, copied_from), dry_run, changed).await;
        }
        Step::Survey => return Ok(StepResult { present: copies::present(&*host.latest_image().await?), ..result }),
        Step::Keys { sealed } => {
            return unseal(host, &Backup { credentials: sealed, ..Backup::default() }).map(|_| result);
        }
        Step::Register { from, least } => {
            result.generation = copies::register(host, from, least).await?;
            begin(result.generation)
        }
        Step::Copy { name, source, generation } => {
            return Ok(StepResult { folder: copies::begin(host, name, source, generation).await?, ..result });
        }
        Step::Put { path, data, part, parts } => {
            return copies::put(host, path, &data, part, parts).await.map(|()| result);
        }
        Step::Has { path } => {
            copies::check_path(host, &path).await?;
            return Ok(StepResult { exists: host.get(path, Some(0..1)).await?.is_some(), ..result });
        }
        Step::ShareGroup { id, group, backup } => return share_group(host, &id, group, backup).await.map(|()| result),
        Step::Check { probe, backup, users } => {
            if host.get(probe, Some(0..1)).await?.is_none() {
                return Err(refuse("the brokers have another store. Start them with this one as remote.store.url"));
            }
            return read(host, &backup, users).await.map(|_| StepResult::default());
        }
        Step::Begin { generation } => begin(generation),
        Step::SchemaIds { mut ranges } => {
            if !host.latest_image().await?.tiering().is_restoring {
                return Err(refuse("schema ids are marked as lost only during a restore"));
            }
            ranges.lose_all();
            (vec![Command::Membership(MembershipCommand::AddSchemaIds(ranges))], "the ranges of schema ids".to_owned())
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
    Ok(result)
}

async fn share_group(host: &dyn Host, id: &str, mut group: SavedGroup, backup: Option<String>) -> Result<()> {
    if let Some(path) = backup {
        copies::check_path(host, &path).await?;
        group = read(host, &path, false).await?.0.groups.remove(id).unwrap_or_default();
    }
    if !group.is_share || !host.latest_image().await?.tiering().is_restoring {
        return Err(refuse("only a share group gets offsets in this way, and only during a restore"));
    }
    crate::groups::put_back(host, id, &group).await
}

fn refuse(message: &str) -> Error {
    Error::Refused(message.to_owned())
}

async fn read(host: &dyn Host, path: &str, users: bool) -> Result<(Backup, Vec<UserCredential>)> {
    let gone = || refuse("the backup is gone or corrupt. If the old cluster still runs, stop it");
    let backup = backup_folder::read(host, path).await?.ok_or_else(gone)?;
    let credentials = if users { unseal(host, &backup)? } else { Vec::new() };
    Ok((backup, credentials))
}

fn unseal(host: &dyn Host, backup: &Backup) -> Result<Vec<UserCredential>> {
    let advice = "no cluster key of the broker opens the users of the backup. Add the old cluster's key to \
        cluster.key.file, or use --without-users";
    backup.unseal(host.keys().as_deref()).ok_or_else(|| refuse(advice))
}

async fn create(
    host: &dyn Host,
    mut saved: SavedTopic,
    origin: (i32, Option<String>),
    validate_only: bool,
    changed: &dyn Fn(String),
) -> Result<StepResult> {
    // A broker that has not heard of the topic yet would let the command claim it again, and so stop its leaders.
    let image = host.latest_image().await?;
    let (claimed, copied_from) = origin;
    let is_own_point = copied_from.as_ref().is_some_and(|point| point.ends_with(&backup_folder::owner(&image)));
    if !is_own_point && saved.folder.as_ref().is_some_and(|path| path.starts_with(&cluster_folder(image.cluster_id())))
    {
        let advice = "a cluster with this cluster's id has written it, and their restore points would mix. Restore \
            into a new cluster with another id";
        return Err(refuse(advice));
    }
    let source = copied_from.zip(saved.folder.clone()).map(|(point, folder)| saved.source(folder, point));
    if let Some(topic) = image.topic(&saved.name) {
        let is_same = |own: &Folder| {
            if source.is_some() { own.source == source } else { Some(&own.path) == saved.folder.as_ref() }
        };
        if saved.folder.is_some() && !topic.tiering.folder.as_deref().is_some_and(is_same) {
            return Err(Error::NameTaken);
        }
        return Ok(StepResult { exists: true, epoch: restore_epoch(topic.first_generation), ..StepResult::default() });
    }
    if let Some(source) = source {
        let copy = image.tiering().copies.get(&saved.name).filter(|copy| copy.source == source && copy.undo.is_none());
        // A check comes before the copy, so any free folder serves.
        let free = validate_only
            .then(|| format!("{}ffffffff-ffff-4fff-bfff-ffffffffffff-1/", cluster_folder(image.cluster_id())));
        let folder = free.or_else(|| Some(copy?.folder.clone()));
        saved.folder = Some(folder.ok_or_else(|| refuse("its records are not copied. Use `millrace restore --from`"))?);
    }
    let topic = new_topic(&saved, &image);
    let generation = generation_above(claimed);
    // Only a user who may write to the store can take a folder over. It may belong to another cluster that runs.
    if let Some(folder) = saved.folder.as_ref().filter(|_| !validate_only) {
        let found =
            host.get(PartitionPath::new(folder, 0).manifest(pinned(restore_epoch(generation))), Some(0..1)).await?;
        found.ok_or_else(|| refuse("its folder is not claimed. Use `millrace restore --from`"))?;
    }
    let command = match saved.folder {
        Some(path) => Command::RestoreTopic(RestoreTopic { topic, path, generation, validate_only }),
        None if image.has_passable_limits() => {
            Command::RestoreTopic(RestoreTopic { topic, path: String::new(), generation: 0, validate_only })
        }
        None => Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only }),
    };
    host.commit(command).await?;
    if !validate_only {
        changed(format!("restored topic {}", saved.name));
    }
    Ok(StepResult { exists: false, epoch: restore_epoch(generation), ..StepResult::default() })
}

pub(crate) fn new_topic(saved: &SavedTopic, image: &Image) -> NewTopic {
    let defaults = retention(&image.defaults().topic, true);
    let mut configs = saved.overrides.clone();
    // A shorter default of this cluster would delete the restored records at once.
    for (key, value) in saved.retention.iter().filter(|(key, value)| defaults.get(*key) != Some(*value)) {
        derived::add(&mut configs, key, value);
    }
    if saved.folder.is_some() {
        derived::add(&mut configs, REMOTE_STORAGE_ENABLE.name, "false");
    }
    if REMOTE_STORAGE_ENABLE.is_true_in(&configs) {
        configs.remove(REMOTE_STORAGE_ENABLE.name);
    }
    if !image.membership().supports(Feature::DerivedSettings) {
        configs.remove(derived::ENTRY);
    }
    NewTopic {
        partitions: saved.partitions,
        replication_factor: saved.replication_factor,
        configs: configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        ..NewTopic::with_defaults(&saved.name)
    }
}
