//! A broker's part in a restore that copies the records (rule B25).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_host::Host;
use millrace_metadata::membership::Feature;
use millrace_metadata::tiering::{CopySource, StoreReport, TopicCopy, cluster_folder, is_cluster_folder};
use millrace_metadata::{Command, Image};
use millrace_tier::{Request, Response};
use serde::{Deserialize, Serialize};

use super::source::{RESTORES, Restore};
use crate::backup_folder::list_surely;
use crate::error::{Error, Result};
use crate::host::HostExt;

/// The most parts of one object.
const MAX_PARTS: u8 = 64;

/// The results of earlier restores in the new cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Present {
    /// Whether its upgrade is finalized, so that it takes copies.
    pub can_copy: bool,
    /// The topics that are restored, or being copied.
    pub topics: Vec<RestoredTopic>,
}

/// A topic that is restored, or being copied.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoredTopic {
    pub(super) name: String,
    pub(super) folder: String,
    /// `None` after a takeover.
    pub(super) source: Option<CopySource>,
    pub(super) generation: u32,
    pub(super) exists: bool,
}

/// The folder for the objects that a restore needs only while it runs.
#[must_use]
pub fn scratch_folder(cluster_id: &str) -> String {
    format!("{}restoring/", cluster_folder(cluster_id))
}

pub(super) fn present(image: &Image) -> Present {
    let topics = image.topics().filter_map(|topic| {
        let own = topic.tiering.folder.clone().filter(|folder| folder.is_restored)?;
        Some(RestoredTopic {
            name: topic.name.to_string(),
            folder: own.path,
            source: own.source,
            generation: topic.first_generation,
            exists: true,
        })
    });
    let copies = image.tiering().copies.clone().into_iter().filter(|(_, copy)| copy.undo.is_none());
    let copies = copies.map(|(name, TopicCopy { source, folder, generation, .. })| RestoredTopic {
        name,
        folder,
        source: Some(source),
        generation,
        exists: false,
    });
    Present { can_copy: image.membership().supports(Feature::Undo), topics: topics.chain(copies).collect() }
}

/// Returns a generation from `least` on that no other restore in this broker's store has. An unfinished one keeps its own.
pub(crate) async fn register(host: &dyn Host, from: String, least: u32) -> Result<u32> {
    let image = host.latest_image().await?;
    if image.tiering().is_restoring && image.tiering().generation >= least {
        return Ok(image.tiering().generation);
    }
    if !is_cluster_folder(&from) {
        return Err(Error::Refused(format!("{from} is not the folder of a cluster")));
    }
    let mut own = Restore {
        generation: least.max(image.tiering().generation + 1),
        into: cluster_folder(image.cluster_id()),
        from,
        is_copy: true,
    };
    for _ in 0..3 {
        let listed = list_surely(host, RESTORES).await?;
        let others = listed.keys().filter(|path| **path != own.path()).filter_map(|path| Restore::of(path));
        own.generation = others.map(|other| other.generation.saturating_add(1)).fold(own.generation, u32::max);
        if listed.contains_key(&own.path()) {
            return Ok(own.generation);
        }
        host.store(Request::Put(own.path(), Vec::new())).await?;
    }
    Err(Error::Interrupted(format!("a listing of the store lacks {}, which was just put", own.path())))
}

/// Returns the folder for the copy of the topic `name`.
pub(super) async fn begin(host: &dyn Host, name: String, source: CopySource, generation: u32) -> Result<String> {
    let copy = Box::new(TopicCopy { source, folder: String::new(), generation, undo: None });
    host.commit(Command::ReportStore(StoreReport::CopyBegins(name.clone(), copy))).await?;
    let folder = host.latest_image().await?.tiering().copies.get(&name).map(|copy| copy.folder.clone());
    folder.ok_or_else(|| Error::Interrupted("another command has ended the restore".to_owned()))
}

/// Refuses a path outside the folders that the command fills. It would reach the records of other topics and clusters.
pub(super) async fn check_path(host: &dyn Host, path: &str) -> Result<()> {
    let is_inside = |image: &Image| {
        let scratch = scratch_folder(image.cluster_id());
        let folders = image.tiering().copies.values().filter(|copy| copy.undo.is_none()).map(|copy| &copy.folder);
        let rest = folders.chain([&scratch]).find_map(|folder| path.strip_prefix(folder));
        let is_plain = |name: &str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
        rest.is_some_and(|rest| rest.split('/').all(is_plain))
    };
    if is_inside(&host.directory().image()) || is_inside(&*host.latest_image().await?) {
        return Ok(());
    }
    Err(Error::Refused(format!("{path} belongs to no restore that is under way")))
}

/// Puts the part `part` of `parts`. The earlier ones wait in the store for the last, since any broker may get it.
pub(super) async fn put(host: &dyn Host, path: String, data: &str, part: u8, parts: u8) -> Result<()> {
    check_path(host, &path).await?;
    let bytes = STANDARD.decode(data).ok().filter(|_| part < parts && parts <= MAX_PARTS);
    let bytes = bytes.ok_or_else(|| Error::Refused(format!("an object has up to {MAX_PARTS} parts in Base64")))?;
    let staged = |number| format!("{path}-part-{number}");
    if part + 1 < parts {
        return Ok(host.store(Request::Put(staged(part), vec![bytes.into()])).await.map(drop)?);
    }
    let mut all = Vec::new();
    for number in 0..part {
        let Some(Response::Bytes(bytes)) = host.get(staged(number), None).await? else {
            return Err(Error::Missing(format!("the store lacks {}", staged(number))));
        };
        all.push(bytes);
    }
    all.push(bytes.into());
    host.store(Request::Put(path.clone(), all)).await?;
    for number in 0..part {
        let _left = host.store(Request::Delete(staged(number))).await;
    }
    Ok(())
}
