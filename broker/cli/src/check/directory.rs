//! Goes through a data directory in the order of a start, and reports and repairs each file.

use std::path::Path;
use std::sync::Arc;

use millrace_node::journals::{IDENTITY_FILE, IdentityFault, preview};
use millrace_server::config::Config;
use millrace_server::error::chain;
use millrace_server::life::identity;
use millrace_storage::joining::{self, Affiliation};
use millrace_storage::small_files::{replace_identity, set_unreadable_aside, stored_identity};
use millrace_storage::{DataDirError, Disk, LockedDir, OverlayDisk, Severity};

use super::report::{REFUSES, Report};
use super::{Failure, journals, logs, topics};

/// Checks all files, and changes none. Also returns whether the check has reached its end, so that a repair can.
pub(super) fn check(config: &Config, locked: &LockedDir) -> (Report, bool) {
    let mut report = Report::new(&config.data_dir);
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(locked.disk())));
    let Err(error) = walk(config, locked, Some(overlay), &mut report) else { return (report, true) };
    report.add(Severity::Corruption, Path::new("."), chain(&*error), REFUSES);
    report.repairs.clear();
    let way = "if a later release has written the directory, use that release. Otherwise restore a backup, or start \
               on an empty directory and let the other brokers fill it";
    report.left.push(way.to_owned());
    (report, false)
}

/// Repairs the directory, which `locked` must hold exclusively.
///
/// # Errors
/// The disk fails or is full. Each file is then the old or the new one.
pub(super) fn repair(config: &Config, locked: &LockedDir) -> Result<Report, Failure> {
    let mut report = Report::new(&config.data_dir);
    walk(config, locked, None, &mut report).map(|()| report)
}

/// With an `overlay`, all changes go there, and the logs are only read.
fn walk(
    config: &Config,
    locked: &LockedDir,
    overlay: Option<Arc<dyn Disk>>,
    report: &mut Report,
) -> Result<(), Failure> {
    let is_real = overlay.is_none();
    let disk = overlay.unwrap_or_else(|| Arc::clone(locked.disk()));
    if !small_files(config, &disk, report)? {
        return Ok(());
    }
    let data_dir = locked.open_existing(disk)?;
    if is_real {
        locked.notice_copy(data_dir.identity().directory_id)?;
    }
    let is_unclean = !data_dir.was_clean() && !data_dir.is_fresh();
    if is_unclean {
        let what = "the last process did not stop cleanly";
        report.add(Severity::Recovery, Path::new("clean"), what, "checks the records that may not have been flushed");
    }
    let mut opened = journals::open(config, &data_dir, report)?;
    topics::recreate(config, &data_dir, &mut opened, report)?;
    let has_recovered_all = logs::check(&data_dir, &mut opened, is_real, report)?;
    logs::check_set_aside(&data_dir, &opened.image, report)?;
    if is_unclean && has_recovered_all {
        report.repair(Path::new("clean"), "flushes all logs, as a clean stop does");
    } else if is_unclean {
        report.left.push("the last process did not stop cleanly; the next start recovers its logs".to_owned());
    }
    if data_dir.was_clean() || has_recovered_all {
        data_dir.mark_clean(None)?;
    }
    Ok(())
}

/// Repairs the identity and the files beside it. Returns whether the directory belongs to a cluster.
fn small_files(config: &Config, disk: &Arc<dyn Disk>, report: &mut Report) -> Result<bool, Failure> {
    for (file, fault) in set_unreadable_aside(&**disk)? {
        report.add(Severity::Corruption, Path::new(file), fault.to_string(), "sets it aside, and does without it");
        report.repair(Path::new(file), "sets it aside");
    }
    let file = Path::new(IDENTITY_FILE);
    let image = preview(disk);
    if let Some(IdentityFault { error, derived, heals }) = identity::judge(config, &**disk, image.as_ref()) {
        let Some(identity) = derived else { return Err(error.into()) };
        report.add(Severity::Corruption, file, error.to_string(), if heals { "writes it again" } else { REFUSES });
        report.repair(file, "writes it again from the other files");
        if matches!(error, DataDirError::UnknownVersion { .. }) {
            report.lose(
                "One wrong bit explains the version. If a later release has written it, use that release instead.",
            );
        }
        let has_id = stored_identity(&**disk).is_ok() || image.as_ref().is_some_and(|image| image.epoch() > 0);
        if !has_id && config.members.is_none() {
            report.lose("No file tells the id of the cluster, so it gets a new one.");
        }
        report.originals.extend(replace_identity(&**disk, &identity)?);
    }
    let (identity, is_marked) = match joining::affiliation(&**disk)? {
        Affiliation::Bound(identity) => (identity, false),
        Affiliation::Removed(identity) => (identity, true),
        Affiliation::Empty | Affiliation::Unformatted(_) => return Ok(false),
    };
    if is_marked || image.is_some_and(|image| image.membership().has_removed(identity.directory_id)) {
        let what = "the cluster has removed this broker";
        let next_start = "refuses to start, unless healing has removed it";
        report.add(Severity::Corruption, Path::new("removed.json"), what, next_start);
        report.left.push("a removed broker joins again on an empty directory".to_owned());
    }
    Ok(true)
}
