//! Copies the records of a restore into the new cluster's store: directly if the command can, or else through a broker.
//!
//! If a point's object was lost and uploaded again, the copy reads the new object, as long as a later point or the
//! partition refers to it. That fails if the partition was compacted in between, and in a takeover.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_backup::restore::{OBJECT_MEBIBYTES, ParallelFor, Plan, Step, scratch_folder};
use millrace_backup::{Backup, SavedGroup};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_UNREACHABLE;
use millrace_tier::restore::Archive;
use millrace_tier::{Failure, Outcome, Request, Response, StoreError};

use super::target::Target;
use crate::commands::remote::failure;

/// A command has room for so many bytes in Base64, and so for an object of this size with its footer.
const PART_BYTES: usize = 5 << 19;
const RELAYED_MEBIBYTES: u8 = 2;

pub(super) fn run(
    plan: &mut Plan,
    archive: Archive<'_>,
    target: &Target,
    each: ParallelFor<'_>,
) -> Result<(), CliError> {
    let probe = format!("{}probe", scratch_folder(&target.cluster_id()?));
    let nonce = millrace_server::random::seed().to_string();
    put(target, &probe, nonce.as_bytes()).map_err(|error| {
        CliError::with_code(
            error.code,
            format!("{error}\n  The new cluster needs a remote.store.url that it may write to."),
        )
    })?;
    let is_same = archive.get(&probe, None).is_ok_and(|bytes| bytes == nonce);
    let is_direct = is_same && archive.call(&Request::Put(probe, Vec::new())).is_ok();
    plan.generation = target.take(&plan.register_step())?.generation;
    for at in 0..plan.topics.len() {
        if let Some(step) = plan.copy_step(at) {
            plan.topics[at].checked = target.take(&step)?;
        }
    }
    let relayed = Archive(&|request| relay(target, request));
    let (to, mebibytes) = if is_direct { (archive, OBJECT_MEBIBYTES) } else { (relayed, RELAYED_MEBIBYTES) };
    plan.copy(archive, to, mebibytes, each).map_err(failure)
}

/// Puts the settings, the users and the ACLs of `backup` where the brokers can read them, and returns the path.
pub(super) fn hand_over(backup: &Backup, target: &Target) -> Result<String, CliError> {
    let path = format!("{}backup", scratch_folder(&target.cluster_id()?));
    let Backup { settings, acls, quotas, users, credentials, .. } = backup.clone();
    let bytes = Backup { settings, acls, quotas, users, credentials, ..Backup::default() }.encode();
    put(target, &path, &bytes.map_err(std::io::Error::from)?).map(|()| path)
}

/// Restores a share group. One with very many unfinished jobs goes through the cluster's store.
pub(super) fn share_group(id: &str, saved: &SavedGroup, target: &Target) -> Result<(), CliError> {
    let mut group = saved.clone();
    let mut backup = None;
    if saved.offsets.iter().map(|(topic, .., state)| topic.len() + state.len() + 40).sum::<usize>() > PART_BYTES {
        let path = format!("{}group-{:x}", scratch_folder(&target.cluster_id()?), millrace_server::random::seed());
        let bytes =
            Backup { groups: [(id.to_owned(), std::mem::take(&mut group))].into(), ..Backup::default() }.encode();
        put(target, &path, &bytes.map_err(std::io::Error::from)?)?;
        backup = Some(path);
    }
    target.take(&Step::ShareGroup { id: id.to_owned(), group, backup }).map(drop)
}

fn put(target: &Target, path: &str, bytes: &[u8]) -> Result<(), CliError> {
    let parts = u8::try_from(bytes.len().div_ceil(PART_BYTES).max(1)).unwrap_or(u8::MAX);
    let mut chunks = bytes.chunks(PART_BYTES);
    (0..parts).try_for_each(|part| {
        let data = STANDARD.encode(chunks.next().unwrap_or_default());
        target.take(&Step::Put { path: path.to_owned(), data, part, parts }).map(drop)
    })
}

/// Makes the calls of a copy. Its gets only ask whether an object exists.
fn relay(target: &Target, request: &Request) -> Outcome {
    let response = match request {
        Request::Put(path, parts) => put(target, path, &parts.concat()).map(|()| Some(Response::Done)),
        Request::Get(path, _) => target
            .take(&Step::Has { path: path.clone() })
            .map(|found| found.exists.then(|| Response::Bytes(Vec::new().into()))),
        Request::List { .. } | Request::Delete(_) => Ok(None),
    };
    let failed = |error: CliError| StoreError {
        failure: if error.code == EXIT_UNREACHABLE { Failure::Unavailable } else { Failure::Refused },
        cause: error.to_string(),
    };
    response.map_err(failed)?.ok_or_else(|| StoreError { failure: Failure::NotFound, cause: request.to_string() })
}
