//! Reads and writes the files of `millrace secure`.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use millrace_types::Secret;

use crate::error::CliError;

/// The users of the machine who may read a file.
#[derive(Debug, Clone, Copy)]
pub(super) enum FileAccess {
    Owner,
    Everybody,
}

/// Returns the error for an operation on `path` that has failed.
pub(super) fn failed(verb: &str, path: &Path, error: &dyn std::fmt::Display) -> CliError {
    CliError::new(format!("cannot {verb} {}: {error}", path.display()))
}

/// Reads a file. Returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Secret>, CliError> {
    match millrace_server::config::text::read(path, |_| false) {
        Ok(text) => Ok(Some(text.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path, &error)),
    }
}

/// Returns the text of a secret file, after creating the file if it does not exist.
pub(super) fn keep_or_create(
    path: &Path,
    create: impl FnOnce() -> Result<Secret, CliError>,
) -> Result<Secret, CliError> {
    if let Some(text) = read(path)? {
        return Ok(text);
    }
    let text = create()?;
    write(path, text.expose(), FileAccess::Owner)?;
    Ok(text)
}

/// Replaces a file in one step, so that neither a crash nor a running broker finds half of it.
pub(super) fn write(path: &Path, text: &str, access: FileAccess) -> Result<(), CliError> {
    let replace = || {
        let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let temporary = path.with_added_extension("new");
        // A file that an interrupted run has left could have wider permissions, so it is not reused.
        let _absent = fs::remove_file(&temporary);
        let mode = match access {
            FileAccess::Owner => 0o600,
            FileAccess::Everybody => 0o644,
        };
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(folder)?.sync_all()
    };
    replace().map_err(|error: io::Error| failed("write", path, &error))
}
